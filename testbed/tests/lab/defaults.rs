//! Commands that replace the files of a standby lose none by accident.

use crate::health::Site;
use crate::watcher::site;

#[test]
#[ignore = "needs a lab"]
fn regression_the_files_of_a_standby_are_not_replaced_unasked() {
    let site = site();
    an_empty_directory_does_not_replace_a_full_one(&site);
    resync_saves_what_it_replaces(&site);
}

fn an_empty_directory_does_not_replace_a_full_one(site: &Site) {
    site.shell("s1", "mkdir -p /srv/uploads/empty");
    site.shell("s2", "mkdir /srv/uploads; echo photo >/srv/uploads/photo");
    let add = "module add web --dir /srv/uploads --yes";
    site.refuses(
        add,
        "uploads is empty on s1, whose files count, but has files on s2",
    );
    site.run("module switchover web --wait 30");
    site.wait_for(&[]);
    site.run(add);
    site.wait_for(&[]);
    site.run("module switchover web --wait 30");
    site.wait_for(&[]);
    site.shell("s1", "grep photo /srv/uploads/photo");
}

fn resync_saves_what_it_replaces(site: &Site) {
    site.shell("s1", "echo primary >web/page; sync web/page");
    let below = site.arena.lab().data_below("s2");
    std::fs::write(below.join("web/page"), "only on the standby\n").unwrap();
    site.prints("module resync web --save --dry-run", "saved and replaced");
    site.run("module resync web --save --wait 30");
    site.wait_for(&["files_replaced:web:s2"]);
    let places = format!(
        "{} {}",
        below.display(),
        site.arena.lab().root("s2").join("var/lib").display()
    );
    site.shell(
        "s2",
        &format!("grep -rqs 'only on the standby' {places}; grep -x primary web/page"),
    );
}
