//! Maintenance modes, disks, changed directories, the lease profile and backups, on real daemons with a web server.

use std::time::Duration;

use testbed::wait;

use crate::health::{DEADLINE, PROBE, START, Site};

/// Any failure that is counted moves the module.
const STRICT: &str = r#"maxloop="0""#;
const HANG: &str = "skcli module backup web -- sh -c \"touch $PWD/began; trap '' TERM; sleep 987\" >/dev/null 2>&1 &
    until rm began 2>/dev/null; do sleep 0.1; done";
/// Holds the lock of dpkg while the file `updating` exists.
const UPDATE: &str = r#"mkdir -p $root/var/lib/dpkg
python3 -c "import fcntl, os, time
lock = open('$root/var/lib/dpkg/lock', 'w'); fcntl.lockf(lock, fcntl.LOCK_EX); open('updating', 'w')
while os.path.exists('updating'): time.sleep(0.1)" >/dev/null 2>&1 &
until [ -e updating ]; do sleep 0.1; done; skcli package-hook"#;

impl Site {
    /// Kills the application on s1, which must stay down for `seconds`.
    fn stays_down(&self, seconds: u64) {
        let pid = self.shell("s1", "kill $(cat pid); cat pid");
        let look = || Ok(self.shell("s1", "touch web/work; cat pid"));
        wait::stays(
            "the stopped application",
            Duration::from_secs(seconds),
            look,
            |now| {
                anyhow::ensure!(*now == pid, "it was started");
                Ok(())
            },
        )
        .unwrap();
    }

    fn begin_update(&self, server: &str) {
        self.shell(
            server,
            &format!("root={}; {UPDATE}", self.arena.lab().root(server).display()),
        );
    }
}

#[test]
#[ignore = "needs a lab"]
fn an_application_in_maintenance_is_left_alone_and_still_fenced() {
    let mut site = Site::with(STRICT, PROBE, START);
    site.run("module maintenance on web --dry-run");
    site.wait_for(&[]);
    site.run("module maintenance on web --reason vacuum --by ops");
    assert_eq!(
        site.wait_for(&["module_maintenance:web"])["maintenance"]["author"],
        "ops"
    );
    site.refuses("module swap web", "vacuum");
    site.shell(
        "s1",
        "SK_MODULE=web skcli module restart web --by check 2>&1 | grep 'is in maintenance'",
    );
    site.stays_down(10);
    site.shell("s2", "[ -e web/work ]");
    site.run("module maintenance off web");
    assert_eq!(site.wait_for(&[])["primary"], "s1");

    site.run("module maintenance on web");
    site.arena.lab().isolate("s1").unwrap();
    site.until("s2", "touch web/more && skcli status | grep -q critical");
    site.until("s1", "! kill -0 $(cat pid)");
    site.shell("s2", "[ ! -e pid ]");
    site.arena.mend().unwrap();
    site.run("module maintenance on web --for 1s");
    site.wait_served_by("s2");
    site.wait_for(&[]);
}

#[test]
#[ignore = "needs a lab"]
fn a_package_update_changes_no_standby_and_is_no_failure() {
    let mut site = Site::with(STRICT, PROBE, START);
    site.shell("s1", "echo 1 >web/orders");
    let epoch = site.wait_for(&[])["epoch"].take();
    site.begin_update("s2");
    site.shell(
        "s2",
        "chown -R 7 web; echo 2 >>web/orders; sleep 987 >web/flag 2>&1 & sleep 0.2; rm updating",
    );
    site.begin_update("s1");
    site.stays_down(3);
    site.shell("s1", "rm updating");
    site.until("s2", "! touch web/flag && ! pgrep -xf 'sleep 987'");
    site.wait_served_by("s1");
    site.discard_replaced("s2", "grep -x 2 update/orders");
    assert_eq!(site.wait_for(&[])["epoch"], epoch);
    site.run("module verify web");

    site.begin_update("s2");
    site.arena.lab_mut().kill_daemon("s2").unwrap();
    site.arena.lab_mut().start_daemon("s2").unwrap();
    site.until("s2", "skcli cluster check");
    site.shell("s2", "skcli package-hook; echo 3 >web/orders");
    site.shell("s2", "rm updating");
    site.run("module swap web --wait 30");
    assert_eq!(site.shell("s2", "cat web/orders"), "1\n");
}

#[test]
#[ignore = "needs a lab"]
fn a_server_in_maintenance_releases_its_disk_across_a_reboot() {
    needs::programs(&["mkfs.xfs"]);
    let mut site = Site::with(r#"boot="on""#, PROBE, START);
    site.shell("s1", "echo 1 >web/orders");
    site.run("node maintenance on s1 --dry-run");
    assert_eq!(site.wait_for(&[])["primary"], "s1");
    site.run("node maintenance on s1 --reason disks");
    site.wait_served_by("s2");
    site.refuses("node maintenance on s2", "no other server");
    site.refuses("module start web --server s1", "node maintenance off s1");
    site.power_cycle("s1");
    site.prints("module start web --all", "skipped");
    assert_eq!(
        site.wait_for(&["server_maintenance:s1"])["servers"][0]["wanted"],
        "stopped"
    );
    site.run("node maintenance off s1");
    site.prints("module state web --json", r#""from_journals": true"#);

    site.run("node maintenance on s1");
    site.shell(
        "s1",
        "truncate -s 300M disk; mkfs.xfs -q disk; mount -o loop disk web",
    );
    site.refuses(
        "node maintenance off s1",
        "skcli module adopt web --server s1",
    );
    site.run("module adopt web --server s1");
    site.run("node maintenance off s1");
    site.shell("s1", "skcli node maintenance on; umount web; truncate -s 400M disk; mount -o loop disk web; xfs_growfs web; fstrim web; skcli node maintenance off");
    site.run("node maintenance on s2");
    site.wait_served_by("s1");
    assert_eq!(site.shell("s1", "cat web/orders"), "1\n");
}

#[test]
#[ignore = "needs a lab"]
fn off_cancels_an_on_that_is_still_switching_over() {
    let site = Site::with("", "", START);
    site.shell(
        "s1",
        "kill -STOP $(cat pid); (skcli node maintenance on || touch cancelled) >/dev/null 2>&1 &",
    );
    site.until("s1", "skcli module state web | grep -q stopping");
    site.refuses("node maintenance off s1 --wait 1", "stopping");
    site.shell("s1", "kill -CONT $(cat pid)");
    site.until("s1", "[ -e cancelled ]");
    site.wait_for(&[]);
}

#[test]
#[ignore = "needs a lab"]
fn a_moved_directory_is_adopted_and_a_differing_one_needs_consent() {
    let site = Site::with("", PROBE, START);
    site.shell(
        "s1",
        "echo good >web/orders; tar -cf backup.tar web; echo damaged >web/orders",
    );
    site.run("module stop web --all --wait 30");
    site.shell("s2", "mv web old; mkdir web");
    site.refuses("module adopt web", "missing: orders");
    site.shell("s2", "cp -a old/. web");
    site.run("module adopt web --dry-run");
    site.prints("module adopt web", "the same as on s1");
    site.prints("module adopt web", "nothing to do");
    site.run("module start web --all --wait 30");
    assert_eq!(site.wait_for(&[])["primary"], "s1");

    site.run("module stop web --all --wait 30");
    site.shell("s1", "mv web old; tar -xf backup.tar");
    site.shell("s2", "mv web kept; mkdir web");
    site.refuses("module adopt web --server s1", "replaced too");
    site.shell("s2", "rmdir web; mv kept web");
    site.refuses("module start web --all", "skcli module adopt web");
    site.refuses("module adopt web --server s1", "changed: orders");
    site.run("module adopt web --server s1 --accept-differences");
    site.run("module start web --all --wait 30");
    site.shell(
        "s2",
        "grep good web/orders; grep -r damaged .web.sidekick-diverged",
    );
}

#[test]
#[ignore = "needs a lab"]
fn directories_are_added_and_removed_with_one_restart() {
    let mut site = Site::with(STRICT, PROBE, &format!("{START}echo >>starts\n"));
    site.shell("s1", "mkdir logs; echo 1 >web/orders; echo 2 >logs/log");
    let add = site.configure(&["logs", "web"]);
    site.refuses(&add, "mkdir");
    site.shell("s2", "mkdir logs; echo other >logs/log");
    site.shell("s2", "mkdir export; mount --bind logs export");
    site.refuses(&add, "umount");
    site.shell("s2", "umount export");
    site.prints(&format!("{add} --dry-run"), "restarts once on s1");
    site.run(&add);
    site.wait_for(&[]);
    assert_eq!(site.shell("s1", "wc -l <starts"), "2\n");
    assert_eq!(
        site.shell(
            "s2",
            "grep -rq other .logs.sidekick-diverged; cat web/orders logs/log"
        ),
        "1\n2\n"
    );

    site.run(&site.configure(&["logs"]));
    site.wait_for(&[]);
    site.shell("s2", "rm web/orders");
    site.shell(
        "s1",
        "rm -r web; mkdir web; echo 3 >web/orders; sleep 987 >web/held 2>&1 & echo $! >holder",
    );
    let again = site.configure(&["logs", "web"]);
    site.refuses(&again, "sleep");
    site.wait_for(&[]);
    site.shell("s1", "kill $(cat holder)");
    site.run(&again);
    site.wait_for(&[]);
    site.power_cycle("s1");
    site.wait_for(&[]);
    assert_eq!(site.shell("s2", "cat web/orders logs/log"), "3\n2\n");
    site.run("module verify web");
}

#[test]
#[ignore = "needs a lab"]
fn a_change_of_directories_that_loses_its_daemon_leaves_the_module_running() {
    let mut site = Site::with("", "", START);
    site.shell("s1", "mkdir logs; kill -STOP $(cat pid)");
    site.shell(
        "s2",
        &format!(
            "mkdir logs; skcli {} >/dev/null 2>&1 &",
            site.configure(&["web", "logs"])
        ),
    );
    site.until("s1", "skcli module state web | grep -q stopping");
    site.arena.lab_mut().power_cut("s2").unwrap();
    site.shell("s1", "kill -CONT $(cat pid); rm pid");
    site.until("s1", "[ -e pid ]");
    site.power_on("s2");
    site.wait_for(&[]);
}

#[test]
#[ignore = "needs a lab"]
fn the_lease_profile_of_a_running_cluster_is_changed() {
    let mut site = Site::with("", PROBE, START);
    site.prints("cluster lease default", "nothing to do");
    site.prints("cluster lease wide --dry-run", "10000 ms");
    site.run("cluster lease wide --settle 0");
    site.power_cycle("w");
    let remaining = |member| {
        site.arena
            .cluster()
            .cluster_state(member)
            .unwrap()
            .lease_remaining_ms
    };
    wait::until("long leases", DEADLINE, || {
        ["s1", "s2", "w"]
            .iter()
            .all(|it| remaining(it) > 5000)
            .then_some(())
            .ok_or("one is short".to_owned())
    })
    .unwrap();
    site.wait_for(&[]);
}

#[test]
#[ignore = "needs a lab"]
fn a_backup_sees_all_directories_as_of_one_moment() {
    let site = Site::with("", PROBE, START);
    for server in ["s1", "s2"] {
        site.shell(server, "mkdir logs");
    }
    site.run(&site.configure(&["web", "logs"]));
    site.wait_for(&[]);
    site.shell("s1", "touch web/n logs/n; (while echo >>web/n && echo >>logs/n; do sleep 0.001; done) >/dev/null 2>&1 &");
    site.prints(
        "module backup web --dry-run --pause-replication -- true",
        "leaves the in-sync set",
    );
    let before: u64 = site.shell("s1", "wc -c <logs/n").trim().parse().unwrap();
    let output = site.shell("s1", "skcli module backup web -- sh -c 'for it in $SK_DIRECTORIES; do wc -c <$it/n; sleep 1; done; ! touch $it/x'");
    let sizes = Vec::from_iter(output.lines().take(2).map(|it| it.parse::<u64>().unwrap()));
    assert!(
        sizes[1] >= before && (sizes[1]..=sizes[1] + 1).contains(&sizes[0]),
        "{output}"
    );
    assert!(site.wait_for(&[])["backup"]["last_success_unix_ms"].is_u64());
    site.run("module verify web");
}

#[test]
#[ignore = "needs a lab"]
fn a_backup_that_fails_or_hangs_raises_an_alert_and_leaves_nothing() {
    let mut site = Site::with("", PROBE, START);
    site.refuses("module backup web", "no scheduled command");
    site.refuses(
        "module backup web --schedule daily -- true",
        "cron expression",
    );
    site.refuses("module backup web --timeout 1 -- sleep 987", "within 1 s");
    site.wait_for(&["backup_failed:web"]);
    site.run("module backup web --cancel");
    site.wait_for(&[]);

    site.shell("s2", HANG);
    site.refuses("module backup web -- true", "another backup");
    site.refuses("node maintenance on s2", "--cancel");
    site.run("module backup web --cancel");
    site.wait_for(&[]);
    site.shell("s2", &format!("if pgrep -x sleep; then exit 1; fi; {HANG}"));
    site.power_cycle("s2");
    site.wait_for(&["backup_failed:web"]);

    site.until("s2", "skcli module swap web --wait 30");
    site.shell("s2", "skcli module backup web --schedule \"$(date -d '3 seconds' '+%-S %-M') * * * *\" -- echo saved");
    site.wait_event("backed up on s1", DEADLINE);
    site.prints("module backup web --show", "\nsaved");
    site.wait_for(&[]);
}
