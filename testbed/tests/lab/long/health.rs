//! The probes raise no false alarm and cost little. `--no-capture` shows the figures.

use std::fs;
use std::time::{Duration, Instant};

use testbed::lab::CLIENT;

use crate::health::{self, Site};

fn from_template(site: &Site, name: &str, template: &str, words: &str) {
    let lab = site.arena.lab();
    let (packages, data) = (lab.site().directory().display(), lab.data_path());
    site.run(&format!(
        "module new {name} --template {template} -o {packages}/{name} --set DIR={}/{name} {words}",
        data.display()
    ));
    site.install(name);
}

#[test]
fn a_drill_runs_by_schedule() {
    health::scheduled_drill();
}

/// `SIDEKICK_LOAD_MINUTES` sets the duration.
#[test]
fn alone_pgbench_on_saturated_cores_causes_no_restart_and_no_failover() {
    needs::programs(&["pgbench"]);
    let minutes: u64 = std::env::var("SIDEKICK_LOAD_MINUTES").map_or(5, |it| it.parse().unwrap());
    let site = Site::empty();
    from_template(&site, "db", "postgresql", "ADDRESS=10.77.1.100");
    let pgbench = format!(
        "PGDATABASE=postgres PGPASSWORD={} pgbench -h 10.77.1.100 -U postgres",
        site.shell("s1", "cat db/password")
    );
    site.shell(CLIENT, &format!("{pgbench} -iq -s 5"));
    let run = || {
        (
            site.wait_for(&[])["epoch"].take(),
            site.shell("s1", "head -n 3 db/data/postmaster.pid"),
        )
    };
    let before = run();
    for _ in 0..2 * minutes {
        site.shell(CLIENT, &format!("for _ in $(seq $(nproc)); do timeout 30 sha256sum /dev/zero & done; {pgbench} -n -c 16 -T 30 && wait"));
    }
    assert_eq!(run(), before);
    assert!(
        !site
            .run("cluster events")
            .contains("service was interrupted")
    );
}

/// It judges the programs of `SIDEKICK_BIN_DIR`, or else the release build.
#[test]
fn alone_a_hundred_idle_modules_cost_a_tenth_of_a_core() {
    if std::env::var_os("SIDEKICK_BIN_DIR").is_none() {
        let mut again = std::process::Command::new(std::env::current_exe().unwrap());
        again.args(std::env::args().skip(1)).env(
            "SIDEKICK_BIN_DIR",
            super::built("release/sknode").parent().unwrap(),
        );
        return assert!(again.status().unwrap().success());
    }
    needs::programs(&["nginx"]);
    let site = Site::empty();
    for number in 100..200 {
        from_template(
            &site,
            &format!("m{number}"),
            "nginx",
            &format!("ADDRESS=10.77.1.{number} PORT=8{number}"),
        );
    }
    site.wait_for(&[]);
    let seconds = |server: &str| {
        let pid = fs::read_to_string(
            site.arena
                .lab()
                .site()
                .directory()
                .join(server)
                .join("sknode.pid"),
        )
        .unwrap();
        let stat = fs::read_to_string(format!("/proc/{}/stat", pid.trim())).unwrap();
        stat.split(' ')
            .skip(13)
            .take(4)
            .map(|ticks| ticks.parse::<f64>().unwrap())
            .sum::<f64>()
            / 100.0
    };
    // Probes are more frequent just after a start.
    std::thread::sleep(Duration::from_secs(20));
    let (began, before) = (Instant::now(), ["s1", "s2"].map(|it| (it, seconds(it))));
    std::thread::sleep(Duration::from_secs(60));
    let percents = before
        .map(|(server, before)| 100.0 * (seconds(server) - before) / began.elapsed().as_secs_f64());
    println!("percent of a core on the primary and the standby: {percents:.1?}");
    assert!(percents.iter().all(|it| *it <= 10.0));
}
