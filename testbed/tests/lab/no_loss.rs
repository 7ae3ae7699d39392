//! Commands and layouts that once cost data while the status said that all was well.

use crate::health::{PROBE, START, Site};

const STOP: &str = "module stop web --all --wait 30";
const START_ALL: &str = "module start web --all --wait 30";

fn site() -> Site {
    Site::with("", PROBE, START)
}

impl Site {
    pub(crate) fn package(&self) -> String {
        self.arena
            .lab()
            .site()
            .directory()
            .join("web")
            .display()
            .to_string()
    }
}

#[test]
#[ignore = "needs a lab"]
fn a_restore_beside_a_change_of_directories_keeps_the_newer_files() {
    let site = site();
    site.shell(
        "s1",
        "mkdir reports; echo newest | tee web/orders >web/invoice",
    );
    site.shell("s2", "mkdir reports");
    site.run(STOP);
    site.run(&site.configure(&["web", "reports"]));
    site.shell("s1", "rm web/*");
    site.refuses(START_ALL, "all its files were removed");
    site.shell("s1", "echo old >web/orders");
    site.run(START_ALL);
    site.discard_replaced(
        "s2",
        "grep newest overwritten/orders; grep newest removed/invoice",
    );
    site.wait_for(&[]);
}

#[test]
#[ignore = "needs a lab"]
fn the_standby_can_be_forced_while_an_added_directory_is_copied() {
    let mut site = site();
    site.shell(
        "s1",
        "echo 1 >web/orders; mkdir reports; head -c 20M /dev/urandom >reports/all",
    );
    site.shell("s2", "mkdir reports");
    let add = site.configure(&["web", "reports"]);
    site.shell(
        "s1",
        &format!(
            r#"sed -i 's/<rfs>/<rfs reiallowedbw="200">/' {}/conf/userconfig.xml"#,
            site.package()
        ),
    );
    site.run(&add);
    site.arena.lab_mut().power_cut("s1").unwrap();
    let epoch = site.wait_for(&["server_down:s1"])["epoch"].take();
    site.run(&format!(
        "module prim web --force --epoch {epoch} --reason dead --wait 30"
    ));
    assert_eq!(site.shell("s2", "cat web/orders"), "1\n");
}

#[test]
#[ignore = "needs a lab"]
fn adopt_notices_other_content_acls_and_links() {
    needs::programs(&["setfacl"]);
    let site = site();
    site.shell(
        "s1",
        "cd web; echo 1 >wages; setfacl -m u:1234:r wages; echo 2 >a; ln a b; ln -s a c",
    );
    site.run(STOP);
    site.shell("s1", "tar --acls -cf backup.tar web; mv web old");
    for (change, difference) in [
        (
            "echo 3 >wages; touch -r ../old/wages wages",
            "changed: wages",
        ),
        ("rm b; cp -p a b", "hard links"),
        ("ln -sf b c", "changed: c"),
        ("setfacl -b wages", "changed: wages"),
    ] {
        site.shell(
            "s1",
            "rm -rf web; tar --acls -xf backup.tar; skcli module adopt web --dry-run",
        );
        site.shell("s1", &format!("cd web; {change}"));
        site.refuses("module adopt web --server s1", difference);
    }
    site.run("module adopt web --server s1 --accept-differences");
    site.run(START_ALL);
    site.discard_replaced("s2", "getfacl -n attributes/wages | grep user:1234:r");
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_local_mount_that_the_mirror_hides_is_reported() {
    let site = site();
    let package = site.package();
    site.run(STOP);
    site.run("module uninstall web");
    site.shell("s1", &format!(r#"sed -i 's|/web"/>|/web"><notreplicated path="spool"/></replicated>|' {package}/conf/userconfig.xml
        mkdir web/spool; mount -t tmpfs none web/spool; touch web/spool/job; cp $(command -v mount) real
        printf '#!/bin/sh\ncase "$*" in *rslave*) exit 1; esac\nexec %s/real "$@"\n' $PWD | install /dev/stdin fails
        mount --bind fails $(command -v mount)"#));
    site.run(&format!("module install {package} --servers s1,s2"));
    site.run("module promote web --server s1 --wait 30");
    site.run("module second web --server s2 --wait 30");
    site.wait_for(&["mount_inside:web:s1"]);
    site.shell(
        "s1",
        "test ! -e web/spool/job; umount --lazy $(command -v mount)",
    );
    site.shell(
        "s1",
        r#"eval "$(skcli status | grep -o 'skcli module stop .*')""#,
    );
    site.wait_for(&[]);
    site.run("module switchover web --wait 30");
    site.wait_for(&[]);
    site.shell("s1", "test -e web/spool/job");
}

#[test]
#[ignore = "needs a lab"]
fn a_volume_inside_a_directory_is_reported_and_then_replicated() {
    let mut site = site();
    site.shell("s1", "mkdir web/wal; truncate -s 64M disk; mkfs.ext4 -q disk; mount -o loop disk web/wal; echo 1 >web/wal/log");
    site.wait_for(&["mount_inside:web:s1"]);
    site.run(&site.configure(&["web", "web/wal"]));
    site.wait_for(&[]);
    site.run("module backup web -- sh -c grep\t1\t$(echo\t\"$SK_DIRECTORIES\"|tail\t-1)/log");
    site.shell(
        "s1",
        "echo 2 >>web/wal/log; umount web/wal; if echo lost >web/wal/lost; then exit 1; fi",
    );
    site.until("s1", "test -e web/wal/log");
    site.wait_for(&[]);
    for (primary, row) in [("s2", 3), ("s1", 4)] {
        site.run("module swap web --wait 30");
        site.shell(primary, &format!("echo {row} >>web/wal/log"));
        site.wait_for(&[]);
    }
    site.arena.lab_mut().kill_daemon("s2").unwrap();
    site.arena.lab_mut().start_daemon("s2").unwrap();
    site.wait_for(&[]);

    // The boot does not mount the volume, and its empty mount point is no copy.
    site.power_cycle("s1");
    site.wait_served_by("s2");
    site.shell("s2", "echo 5 >>web/wal/log");
    site.until("s1", "skcli module state web | grep 'mount its disk'");
    site.shell("s1", "mount -o loop disk web/wal");
    assert_eq!(site.wait_for(&[])["saved"], serde_json::json!([]));
    site.run("module verify web");
    site.run(STOP);
    site.shell("s1", "seq 5 | cmp - web/wal/log");
    site.until("s1", "umount web/wal");
}

#[test]
#[ignore = "needs a lab"]
fn a_restart_keeps_the_volume_of_an_operator_but_not_that_of_a_script() {
    needs::programs(&["bindfs"]);
    let site = site();
    let data = site.shell(
        "s1",
        "mkdir web/wal web/own disk own; echo old >web/wal/log; echo new >disk/log; pwd",
    );
    site.shell(
        "s1",
        &format!(
            "sed -i '1a mount --bind {0}/own {0}/web/own || exit 1' {1}/bin/start_prim",
            data.trim(),
            site.package()
        ),
    );
    site.run(STOP);
    site.run(&format!("module config web {}", site.package()));
    site.run(START_ALL);
    site.shell("s1", "mountpoint web/own; mount --bind disk web/wal");
    site.shell(
        "s1",
        "mkdir web/share; cp -r disk nas:share; bindfs nas:share web/share",
    );
    site.run(STOP);
    site.shell(
        "s1",
        "grep new web/wal/log && grep new web/share/log && ! mountpoint web/own",
    );
    site.run(START_ALL);
    site.shell("s1", "! grep old web/wal/log");
    site.until("s1", "skcli status | grep 'not replicated: .*web/wal'");
}

#[test]
#[ignore = "needs a lab"]
fn a_volume_that_vanishes_in_a_crash_keeps_its_alert_and_its_data() {
    let mut site = site();
    site.shell("s1", "mkdir web/wal disk; mount --bind disk web/wal");
    let modules = site.arena.lab().root("s1").join("var/lib/sidekick/modules");
    let find = format!("find {} -name volumes", modules.display());
    let record = site.shell(
        "s1",
        &format!(
            "echo 1 >web/wal/log; sync; timeout 2 sh -c 'until {find} | grep .; do sleep 0.1; done'"
        ),
    );
    site.arena.lab_mut().power_cut("s1").unwrap();
    site.wait_served_by("s2");
    site.power_on("s1");
    site.until(
        "s2",
        "skcli status | grep 'web/wal (unmounted by a failure'",
    );
    site.until("s1", "skcli module state -q web --server s1 | grep SECOND");
    let add = site.configure(&["web", "web/wal"]);
    site.refuses(&add, "would get older files");
    site.shell(
        "s2",
        "skcli status | sed -n 's/.*next: \\(.*switchover\\)/\\1/p' >advice; . ./advice",
    );
    site.refuses(&add, "would get older files");
    site.shell("s1", "mount --bind disk web/wal");
    site.run(&add);
    site.run(START_ALL);
    site.wait_for(&[]);
    site.shell("s2", "grep 1 web/wal/log");
    site.shell("s1", &format!("echo damage >>{record}"));
    site.until(
        "s2",
        "skcli status | grep 'could not check for lost volumes: .*volumes is damaged'",
    );
}

#[test]
#[ignore = "needs a lab"]
fn a_volume_can_be_given_up() {
    let site = site();
    site.shell(
        "s1",
        "mkdir web/wal disk; mount --bind disk web/wal; echo 1 >web/wal/log",
    );
    site.run(&site.configure(&["web", "web/wal"]));
    site.wait_for(&[]);
    site.refuses(&site.configure(&["web"]), "would restart without the files");
    site.run(STOP);
    site.run(&site.configure(&["web"]));
    site.until("s1", "umount web/wal");
    site.shell("s1", "cp -a disk/. web/wal");
    site.run(START_ALL);
    site.wait_for(&[]);
    site.shell("s2", "grep 1 web/wal/log");
    site.run("module verify web");
}

#[test]
#[ignore = "needs a lab"]
fn a_removed_directory_keeps_its_saved_files_listed_and_outdates_the_backup() {
    let site = site();
    site.shell("s1", "mkdir reports; echo 1 >reports/kept");
    site.shell("s2", "mkdir reports; echo 1 >reports/only");
    site.run(&site.configure(&["web", "reports"]));
    site.wait_for(&[]);
    site.shell(
        "s1",
        "skcli module backup web --schedule '0 2 29 2 *' -- ls $PWD/reports",
    );
    site.run(&site.configure(&["web"]));
    site.wait_for(&["backup_outdated:web"]);
    site.until("s1", "skcli status | grep 'saved files: .*reports'");
    site.shell("s2", "skcli module diverged web | sed -n 's/.*permanently: //p' >discard; . ./discard; test ! -e .reports.sidekick-diverged");
}

#[test]
#[ignore = "needs a lab"]
fn a_change_through_a_shared_mapping_survives_a_failover() {
    let mut site = site();
    site.shell("s1", r#"python3 -c "import mmap, os, time
file = os.open('web/state', os.O_RDWR | os.O_CREAT); os.write(file, b'old')
view = mmap.mmap(file, 3); view[:] = b'new'; open('written', 'w'); time.sleep(100)" >/dev/null 2>&1 &"#);
    site.until("s1", "test -e written");
    // The kernel alone would take 30 s.
    site.shell(
        "s2",
        "timeout 3 sh -c 'until grep new web/state; do sleep 0.1; done'",
    );
    site.arena.lab_mut().power_cut("s1").unwrap();
    site.wait_served_by("s2");
    assert_eq!(site.shell("s2", "cat web/state"), "new");
}

#[test]
#[ignore = "needs a lab"]
fn the_standby_releases_removed_files_that_it_has_listed() {
    let site = site();
    let is_held =
        |name: &str| format!("ls -l /proc/[0-9]*/fd 2>/dev/null | grep -q 'web/{name} (deleted)'");
    site.shell(
        "s1",
        "for name in removed replaced open new; do echo $name >web/$name; done",
    );
    site.shell("s2", "du web; (touch reading; while [ -e reading ]; do sleep 0.1; done; cat) <web/open >read 2>&1 &");
    site.until("s2", "test -e reading");
    site.shell("s1", "cd web; rm removed open; mv new replaced");
    site.until("s2", &format!("! {}", is_held("re.*")));
    site.shell(
        "s2",
        &format!("{}; grep new web/replaced; rm reading", is_held("open")),
    );
    site.until("s2", &format!("grep -x open read && ! {}", is_held("open")));
}

#[test]
#[ignore = "needs a lab"]
fn a_backup_schedule_outlasts_its_module() {
    let site = site();
    let schedule = "skcli module backup web --schedule '0 2 29 2 *'";
    site.shell(
        "s1",
        &format!("mkdir reports; {schedule} -- touch $PWD/backed-up"),
    );
    site.shell("s2", "mkdir reports");
    site.run(STOP);
    site.prints("module uninstall web", "does not run until");
    site.wait_for(&["backup_orphaned:web"]);
    site.configure(&["web", "reports"]);
    site.run(&format!(
        "module install {} --servers s1,s2",
        site.package()
    ));
    site.run("module prim web --server s1 --wait 30");
    site.run(START_ALL);
    site.wait_for(&["backup_outdated:web"]);
    site.shell("s1", schedule);
    site.wait_for(&[]);
    site.shell("s2", "skcli module backup web; test -e backed-up");
    site.run(STOP);
    site.run("module uninstall web");
    site.run("module backup web --schedule none");
    site.wait_for(&[]);
}
