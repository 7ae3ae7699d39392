//! Backups of PostgreSQL under pgbench. `--no-capture` shows the longest commit.

use testbed::lab::CLIENT;

use crate::health::Site;

const BACKUPS: usize = 20;
const COUNT: &str = "psql -Atc 'select count(*) from pgbench_history'";
/// Prints the number of rows of a database whose indexes and balances are consistent.
const RESTORE: &str = r#"PATH=$(echo /usr/lib/postgresql/*/bin | tr ' ' :):$PATH
work=$(mktemp -d -p /dev/shm); trap 'rm -r $work' EXIT; tar -xf $archive -C $work data; rm $archive; chown postgres $work; cd $work; rm data/postmaster.pid
runuser -u postgres -- env PATH=$PATH PGHOST=$work sh -ec "pg_ctl start -s -D data -l log -o '-k $work -c listen_addresses='
trap 'pg_ctl stop -s -m immediate -D data' EXIT
pg_amcheck --install-missing --heapallindexed postgres
psql -Atc 'select count(*) from pgbench_history having coalesce(sum(delta), 0) = (select sum(abalance) from pgbench_accounts)'""#;

/// The standby has the module `db` on a file system of its own. Returns the environment for clients.
fn database(mkfs: &str) -> (Site, String) {
    needs::programs(&["pgbench", mkfs]);
    let site = Site::empty();
    site.shell("s1", "mkdir -p disk/db");
    site.shell("s2", &format!("truncate -s 4G image; {mkfs} -q image; mkdir disk; mount -o loop image disk; mkdir disk/db"));
    let package = site.arena.lab().site().directory().join("db");
    site.shell("s1", &format!("skcli module new db --template postgresql -o {} --set DIR=$PWD/disk/db ADDRESS=10.77.1.100", package.display()));
    site.install("db");
    let client = format!(
        "export PGHOST=10.77.1.100 PGUSER=postgres PGDATABASE=postgres PGPASSWORD={}",
        site.shell("s1", "cat disk/db/password").trim()
    );
    site.shell(CLIENT, &format!("{client}; pgbench -iq -s 5"));
    site.until("s1", "skcli cluster check || { skcli cluster check | sed -n 's/.*or: *skcli cluster accept \\([^ ]*\\).*/\\1/p' | while read it; do skcli cluster accept $it --reason lab; done; false; }");
    (site, client)
}

fn under_pgbench(mkfs: &str, stays_in_sync: bool) {
    let (site, client) = database(mkfs);
    let number = |text: String| text.trim().parse::<u64>().unwrap();
    let (epoch, mut longest_us) = (site.wait_for(&[])["epoch"].take(), Vec::new());
    // Each server has its own /dev/shm.
    let archive = std::path::Path::new("/dev/shm/db.tar");
    for _ in 0..BACKUPS {
        // SIGALRM ends pgbench in order.
        site.shell(CLIENT, &format!("{client}; (pgbench -n -c 4 -T 600 -l & echo $! >pid; wait $! && touch ended) >/dev/null 2>&1 & sleep 2"));
        let before = number(site.shell(CLIENT, &format!("{client}; {COUNT}")));
        site.shell(
            "s1",
            &format!(
                "skcli module backup db -- tar -cf {} -C $PWD/disk/db data",
                archive.display()
            ),
        );
        site.shell(CLIENT, "kill -ALRM $(cat pid)");
        site.until(CLIENT, "rm ended");
        longest_us.push(number(site.shell(
            CLIENT,
            "cut -d' ' -f3 pgbench_log.* | sort -n | tail -n 1; rm pgbench_log.*",
        )));
        let restored = number(site.shell(
            "s2",
            &format!("{client}; archive={}; {RESTORE}", archive.display()),
        ));
        assert!(
            before > 0 && restored >= before,
            "{restored} of {before} rows"
        );
    }
    eprintln!("{mkfs}: the longest commit of each backup, in microseconds: {longest_us:?}");
    assert_eq!(site.wait_for(&[])["epoch"] == epoch, stays_in_sync);
    site.run("module verify db");
    assert!(longest_us.iter().all(|it| *it <= 500_000));
}

#[test]
#[ignore = "needs a lab"]
fn alone_on_ext4() {
    under_pgbench("mkfs.ext4", false);
}

#[test]
#[ignore = "needs a lab"]
fn alone_on_xfs() {
    under_pgbench("mkfs.xfs", true);
}

#[test]
#[ignore = "needs a lab"]
fn power_cuts_and_a_killed_command_leave_nothing_stuck() {
    let (mut site, client) = database("mkfs.xfs");
    for option in ["", "--pause-replication"] {
        for victim in ["command", "s2", "s1"] {
            site.shell("s2", &format!("skcli module backup db {option} --timeout 15 -- sh -c \"touch $PWD/began; exec sleep 987\" >/dev/null 2>&1 &"));
            site.until("s2", "rm began");
            site.shell(CLIENT, &format!("{client}; pgbench -n -t 20"));
            let rows = site.shell(CLIENT, &format!("{client}; {COUNT}"));
            match victim {
                "command" => _ = site.shell("s2", "kill -KILL $(pgrep -xf 'sleep 987')"),
                server => site.power_cycle(server),
            }
            site.shell("s2", "mountpoint disk || mount -o loop image disk");
            site.wait_for(&["backup_failed:db"]);
            site.run("module backup db --cancel");
            let has_failed_over = site.wait_for(&[])["primary"] == "s2";
            assert_eq!(has_failed_over, (option, victim) == ("", "s1"));
            assert_eq!(site.shell(CLIENT, &format!("{client}; {COUNT}")), rows);
            site.until(
                "s2",
                "[ ! -e disk/.db.sidekick-backup ] && ! pgrep -xf 'sleep 987'",
            );
            if has_failed_over {
                site.run("module swap db --wait 50");
            }
        }
    }
}
