//! Commands that replace the files of a standby lose none by accident.

use crate::health::{START, Site};

#[test]
#[ignore = "needs a lab"]
fn regression_the_files_of_a_standby_are_not_replaced_unasked() {
    let site = Site::with("", "", START);
    resync_saves_what_it_replaces(&site);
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
