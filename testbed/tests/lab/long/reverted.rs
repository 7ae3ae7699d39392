//! A server of a pair is reverted to a snapshot of its state and data.

use std::process::Command;

use crate::health::{PROBE, START, Site};

const SNAPSHOT: &str = "cp -a $1/var $1/snapshot";

impl Site {
    /// Runs `script` while `server` is off. `$1` is its root directory, and `$2` its data.
    fn while_off(&mut self, server: &str, script: &str) {
        let lab = self.arena.lab_mut();
        lab.power_cut(server).unwrap();
        let status = Command::new("sh")
            .args(["-ec", script, "sh"])
            .args([lab.root(server), lab.data_below(server)])
            .status();
        assert!(status.unwrap().success());
        lab.power_on(server).unwrap();
        lab.start_daemon(server).unwrap();
    }

    /// s2 is the primary, and has changed `page` since the snapshot.
    fn with_snapshot() -> Site {
        let mut site = Site::pair().with_mirror("", PROBE, START);
        site.shell("s1", "echo old >web/page; skcli module swap web --wait 30");
        site.while_off("s1", SNAPSHOT);
        site.until("s1", "skcli cluster check");
        site.shell("s2", "echo new >web/page");
        site
    }

    fn revert(&mut self, server: &str) {
        self.while_off(
            server,
            "rm -r $1/var; mv $1/snapshot $1/var; echo old >$2/web/page",
        );
    }

    fn wait_rejoined(&self) {
        self.until("s1", "skcli module swap web --wait 30");
        self.wait_served_by("s1");
        self.shell(
            "s1",
            "grep new web/page; grep -rx old .web.sidekick-diverged",
        );
    }
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_reverted_server_rejoins_without_a_command() {
    let mut site = Site::with_snapshot();
    site.revert("s1");
    site.wait_rejoined();
    site.wait_for(&[]);
    site.arena.lab_mut().power_cut("s1").unwrap();
    site.wait_served_by("s2");
}

#[test]
#[ignore = "needs a lab"]
fn both_servers_print_the_command_if_the_only_current_copy_was_reverted() {
    let mut site = Site::with_snapshot();
    site.run("module stop web --server s2 --wait 30");
    site.wait_served_by("s1");
    site.shell("s1", "echo lost >web/page");
    site.revert("s1");
    let force = "module promote web --server s2 --force";
    for server in ["s1", "s2"] {
        site.until(
            server,
            &format!("skcli status | grep 'next: skcli {force} '"),
        );
    }
    site.shell("s2", &format!("skcli {force} $(skcli {force} 2>&1 | grep -om 1 -e '--epoch [0-9][0-9]*') --reason reverted --wait 30"));
    site.wait_rejoined();
}

#[test]
#[ignore = "needs a lab"]
fn regression_both_servers_are_reverted_in_turn_during_their_maintenance() {
    let mut site = Site::with_snapshot();
    site.while_off("s2", SNAPSHOT);
    for server in ["s1", "s2"] {
        site.wait_for(&[]);
        site.shell(server, "skcli node maintenance on");
        site.revert(server);
        site.until(
            server,
            &format!("skcli status | grep '{server} is in maintenance'"),
        );
        site.shell(server, "skcli node maintenance off");
    }
    site.wait_for(&[]);
    site.shell("s2", "grep new web/page");
}
