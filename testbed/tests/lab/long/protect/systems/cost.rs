//! What a system costs. `--no-capture` prints the figures, and `SIDEKICK_BIN_DIR` selects the release build.

use std::time::Duration;

use testbed::guest::Image;
use testbed::lab::CLIENT;

use super::{DEADLINE, INSIDE, Pair};

const ROUNDS: usize = 5;
const BOOT_MAX: Duration = Duration::from_secs(8);
const SETUP: &str = "runuser -u postgres -- pgbench -qi -s 50";
/// The stop must not grow with the number or the size of the files.
const MAIL: &str = "mkdir /srv/mail; cd /srv/mail; head -c 100000000 /dev/zero | split -a 6 -b 1000; head -c 3G /dev/zero >attachments";
/// Does now what autovacuum would do in the first minutes after a start.
const SETTLE: &str =
    "runuser -u postgres -- sh -ec 'vacuumdb --quiet --all --analyze; psql -qc checkpoint'";
/// Lists the files that PostgreSQL has written within a round of autovacuum, which visits each database once a minute. Its next two rounds
/// analyze the catalogs and rewrite their caches, at 200 KB for each database.
const STILL_WRITTEN: &str = "find /var/lib/postgresql /sidekick-systems/*/files/var/lib/postgresql -type f -newermt '70 seconds ago' 2>/dev/null || true";
const SETTLE_MAX: Duration = Duration::from_secs(480);
/// What autovacuum has changed is still in PostgreSQL's buffers, and the next timed checkpoint would write it over several minutes.
const FLUSH: &str = "runuser -u postgres -- psql -qc checkpoint; journalctl --sync; sync -f /";
/// PostgreSQL's checkpoints and journald's syncs recur at this interval.
const IDLE_MINUTES: usize = 5;
const BENCH: &str = "runuser -u postgres -- pgbench -n -c 8 -T 10 | awk '/^tps/ { print $3 }'";
const RECEIVED: &str =
    "cat /sys/class/net/lan?/statistics/rx_bytes | awk '{ sum += $1 } END { print sum }'";
const BOOT_MICROSECONDS: &str = "systemctl is-system-running --wait >/dev/null
    echo $(($(systemctl show -P FinishTimestampMonotonic) - $(systemctl show -P UserspaceTimestampMonotonic)))";
/// Prints the seconds from the last connection at the host's address to the first at the system's.
const WATCH_STOP: &str = "until pg_isready -qt 1 -h 10.77.1.1; do sleep 0.1; done; while pg_isready -qt 1 -h 10.77.1.1; do sleep 0.1; done
    SECONDS=0; until pg_isready -qt 1 -h 10.77.1.100; do sleep 0.1; done; echo $SECONDS";

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

#[test]
#[ignore = "needs a lab"]
fn release_optimized_a_whole_server_stops_briefly_and_rests_quietly() {
    needs::programs(&["pg_isready"]);
    let number = |text: String| text.lines().last().unwrap().parse::<f64>().unwrap();
    let listen = "pg_conftool set listen_addresses '*'; systemctl restart postgresql";
    let whole = Pair::of_office("postgresql", &format!("{listen}; {SETUP}; {MAIL}"));
    let stop_s = std::thread::scope(|scope| {
        let watcher = scope.spawn(|| {
            whole
                .lab
                .shell_within(CLIENT, &format!("bash -c '{WATCH_STOP}'"), 2 * DEADLINE)
        });
        whole.convert("10.77.1.100");
        number(watcher.join().unwrap().unwrap())
    });
    let service = Pair::boot(Image::Whole, "postgresql", &format!("{listen}; {SETUP}"));
    service.run("s1", "skcli protect postgresql --address 10.77.1.100 --yes");
    let received =
        || [&whole, &service].map(|pair| number(pair.run("s2", RECEIVED)) / f64::from(1 << 20));
    whole.inside("s1", SETTLE);
    service.run("s1", SETTLE);
    let is_idle = || {
        let written = String::from_iter(
            [&whole, &service].map(|pair| pair.attempt("s1", STILL_WRITTEN).unwrap()),
        );
        written.trim().is_empty().then_some(()).ok_or(written)
    };
    testbed::wait::until("idle databases", SETTLE_MAX, is_idle).unwrap();
    whole.inside("s1", FLUSH);
    service.run("s1", FLUSH);
    let minute = |_| {
        let before = received();
        std::thread::sleep(Duration::from_secs(60));
        let after = received();
        (after[0] - before[0], after[1] - before[1])
    };
    let (of_system, of_service): (Vec<_>, Vec<_>) = (0..IDLE_MINUTES).map(minute).unzip();
    println!("the idle system sends {of_system:.2?} MiB in consecutive minutes");
    let mean = |minutes: Vec<f64>| minutes.iter().sum::<f64>() / IDLE_MINUTES as f64;
    let (idle_mib, service_mib) = (mean(of_system), mean(of_service));
    let round = |_| {
        (
            number(whole.inside("s1", BENCH)),
            number(service.run("s1", BENCH)),
        )
    };
    let (inside, outside): (Vec<_>, Vec<_>) = (0..ROUNDS).map(round).unzip();
    drop(service);

    let boot_s = |restart: &str, enter: &str| {
        let round = |_| {
            whole.run("s1", restart);
            // Polling would take processor time from the boot.
            std::thread::sleep(BOOT_MAX);
            number(whole.run("s1", &format!("{enter} sh -ec '{BOOT_MICROSECONDS}'"))) / 1e6
        };
        median((0..ROUNDS).map(round).collect())
    };
    let mirrored_s = boot_s("skcli module restart office --wait 60", INSIDE);
    whole.run("s1", "skcli unprotect office --yes");
    let init = "$(head -n 1 /sys/fs/cgroup/system.slice/sidekick-system-office.service/payload/init.scope/cgroup.procs)";
    let plain_s = boot_s(
        "systemctl restart sidekick-system-office",
        &format!("nsenter --all --target {init}"),
    );

    println!(
        "the stop takes {stop_s} s, and an idle host sends {idle_mib:.2} MiB a minute with a system, and {service_mib:.2} with a service"
    );
    println!(
        "pgbench has {:.0} transactions a second inside, and {:.0} as a service",
        median(inside),
        median(outside)
    );
    println!(
        "a boot takes {mirrored_s:.2} s from the mirror, and {plain_s:.2} s from a plain directory"
    );
    // The other figures vary too much on a shared machine.
    assert!(stop_s < 30.0 && idle_mib < 1.0);
}
