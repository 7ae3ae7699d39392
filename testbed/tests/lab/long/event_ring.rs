//! Decisions about one module after another has pushed all its events out of the cluster state.

use crate::health::{PROBE, START, Site};

#[test]
#[ignore = "needs a lab"]
fn the_last_primary_starts_although_its_events_are_gone() {
    let site = Site::with("", PROBE, START);
    site.run("module swap web --wait 30");
    site.run("module stop web --all --wait 30");
    site.shell("s1", "skcli module new busy --template mirror --set ADDRESS=none DIR=none; skcli module install busy --servers s1,s2");
    // Each command is at least one event.
    for _ in 0..consensus::state::EVENTS_MAX / 2 {
        site.run("module start busy --server s1");
        site.run("module stop busy --server s1");
    }
    for server in ["s1", "s2"] {
        site.shell(server, &format!("echo {server} >web/origin"));
    }
    site.run("module start web --all --wait 30");
    assert_eq!(site.shell("s1", "cat web/origin"), "s2\n");
}
