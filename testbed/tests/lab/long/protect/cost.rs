//! What the plan and the watcher cost. `--no-capture` prints the figures.

use std::time::{Duration, Instant};

use testbed::guest::Image;

use super::Pair;

/// The speed of a shared machine drifts by more than the limit, so the result is the median of many short pairs.
const PAIRS: usize = 21;
const COST_MAX: f64 = 1.03;
/// Each prints its time.
const LOADS: [(&str, &str); 2] = [
    (
        "pgbench",
        "sudo -u postgres pgbench -n -c 4 -T 1 | sed -n 's/^latency average = \\(.*\\) ms/\\1/p'",
    ),
    (
        "tar -x",
        "cd $(mktemp -d -p /srv); sync -f .; TIMEFORMAT=%R; time tar -xf /var/tmp/share.tar",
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

#[test]
#[ignore = "needs a lab"]
fn release_optimized_protection_watches_cheaply() {
    let pair = Pair::with_packages(Image::Debian13, "postgresql");
    pair.run("s1", "dpkg -i /vagrant/sidekick.deb; systemctl stop sidekick; sudo -u postgres pgbench -qi -s 10; tar -cf /var/tmp/share.tar usr/share");
    let costs = LOADS.map(|(name, load)| {
        let time = |start: &str| pair.attempt("s1", &format!("{start}\n{load}")).unwrap().parse::<f64>().unwrap();
        let mut ratios = Vec::from_iter((0..PAIRS).map(|number| match number % 2 {
            0 => time(START_WATCHER) / time(""),
            _ => time("").recip() * time(START_WATCHER),
        }));
        ratios.sort_by(f64::total_cmp);
        let [low, median, high] = [1, 2, 3].map(|it| ratios[it * PAIRS / 4]);
        println!("{name} takes {median:.3} times as long with the watcher; the quartiles are {low:.3} and {high:.3}");
        median
    });
    assert!(costs.iter().all(|it| *it < COST_MAX));
}
