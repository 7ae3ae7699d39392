//! What the plan and the watcher cost. `--no-capture` prints the figures.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use testbed::guest::Image;

use super::Pair;

const SHARE_MAX: f64 = 3.0;
/// The programs of each load, and its command.
const LOADS: [(&[&str], &str); 2] = [
    (
        &["pgbench", "postgres"],
        "sudo -u postgres pgbench -n -c 4 -T 15",
    ),
    (
        &["tar"],
        "for _ in {1..15}; do tar -C $(mktemp -d -p /srv) -xf /var/tmp/share.tar; done",
    ),
];
const START_WATCHER: &str = r#"coproc sknode --watch; echo '{"owners": [], "written": []}' >&${COPROC[1]}; head -n 1 <&${COPROC[0]} >/tmp/reply; grep -q '"unwatched":null' /tmp/reply"#;

#[test]
#[ignore = "needs a lab"]
fn release_optimized_protection_plans_beside_a_million_files() {
    let pair = Pair::boot(Image::Debian13, "postgresql", "");
    for parent in ["home", "opt", "srv", "var/lib"] {
        pair.run("s1", &format!("for directory in /{parent}/t{{1..50}}/{{1..10}}; do mkdir -p $directory; cd $directory; truncate -s 100 {{1..500}}; done"));
    }
    // The program itself is shared with the daemon.
    let private = pair.run("s1", "awk '/^Private/ { sum += $2 } END { print sum }' /proc/$(pgrep -fx 'sknode --watch')/smaps_rollup; sync -f /");
    std::fs::write("/proc/sys/vm/drop_caches", "3").unwrap();
    let began = Instant::now();
    let plan = pair.run(
        "s1",
        "skcli protect postgresql --address 10.77.1.100 --dry-run",
    );
    let time = began.elapsed();
    println!("the plan takes {time:.1?}, and the watcher {private} KiB");
    assert!(plan.contains("more, which `skcli module coverage` lists"));
    assert!(time < Duration::from_secs(30) && private.parse::<u64>().unwrap() <= 16 << 10);
}

/// The speed of a shared machine varies by far more than the limit, so this counts the samples of a profile instead of comparing times.
#[test]
#[ignore = "needs a lab"]
fn release_optimized_protection_watches_cheaply() {
    needs::programs(&["perf"]);
    let pair = Pair::with_packages(Image::Debian13, "postgresql");
    pair.run("s1", "dpkg -i /vagrant/sidekick.deb; systemctl stop sidekick; sudo -u postgres pgbench -qi -s 10; tar -cf /var/tmp/share.tar usr/share");
    let profile = pair.lab.site().directory().join("profile");
    for (programs, load) in LOADS {
        // It ends with the input of `cat`.
        let mut recorder = Command::new("perf")
            .args(["record", "-qag", "-o"])
            .arg(&profile)
            .arg("cat")
            .stdin(Stdio::piped())
            .spawn()
            .unwrap();
        pair.run("s1", &format!("{START_WATCHER}; {load}"));
        assert!(recorder.wait().unwrap().success());
        let stacks = Command::new("perf")
            .args(["script", "-F", "comm,ip,sym", "-i"])
            .arg(&profile)
            .output()
            .unwrap()
            .stdout;
        let stacks = String::from_utf8_lossy(&stacks);
        let count = |programs: &[&str], symbol| {
            stacks
                .split("\n\n")
                .filter(|it| {
                    it.split_whitespace()
                        .next()
                        .is_some_and(|it| programs.contains(&it))
                        && it.contains(symbol)
                })
                .count() as f64
        };
        let [delay, watcher] = [count(programs, "fsnotify"), count(&["sknode"], "")]
            .map(|it| 100.0 * it / count(programs, ""));
        println!(
            "{} spends {delay:.1} % of its processor time on notifications, and the watcher takes {watcher:.1} % beside it",
            programs[0]
        );
        // A profile without the symbols of the kernel would show no cost.
        assert!(delay < SHARE_MAX && (delay > 0.0 || programs != ["tar"]));
    }
}
