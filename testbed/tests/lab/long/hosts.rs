//! Faults of the machine and its network that users of comparable products have reported.

use crate::health::Site;

impl Site {
    fn restart(&mut self, server: &str) {
        let lab = self.arena.lab_mut();
        lab.terminate_daemon(server, crate::health::DEADLINE)
            .unwrap();
        lab.start_daemon(server).unwrap();
        self.arena.cluster().wait_answers(server).unwrap();
    }

    /// Waits until `primary` serves `files` and its writes reach the other copy.
    fn wait_replicated(&self, primary: &str) {
        self.until(
            primary,
            "skcli module state files | grep -q 'SECOND (Ready)' && date 2>/dev/null >>files/a",
        );
        self.run("module verify files");
    }
}

/// Goal: logs that fill `/var` on both servers stop neither a restart nor a failover. Method: the disk is filled again before each step.
#[test]
#[ignore = "needs a lab"]
fn regression_roles_change_while_the_state_disks_are_full() {
    let mut site = Site::with_files();
    let states = ["s1", "s2"].map(|it| (it, site.arena.lab().root(it).join("var/lib/sidekick")));
    let on_both = |site: &Site, script: &str| {
        for (server, state) in &states {
            site.shell(server, &format!("cd {}; {script}", state.display()));
        }
    };
    site.run("module stop files --all --wait 50");
    for (server, _) in &states {
        site.arena.lab_mut().kill_daemon(server).unwrap();
    }
    on_both(
        &site,
        "rm -rf space-reserve; mount -t tmpfs -o size=160m none $PWD; cp -a . $PWD",
    );
    for (server, _) in &states {
        site.arena.lab_mut().start_daemon(server).unwrap();
    }
    site.arena.wait_members().unwrap();
    site.run("module start files --all --wait 50");
    site.wait_replicated("s1");

    let fill = "! cat /dev/zero >>filler";
    on_both(&site, fill);
    site.restart("s2");
    site.wait_replicated("s1");
    on_both(&site, fill);
    site.run("module swap files --wait 50");
    site.wait_replicated("s2");
    on_both(&site, fill);
    site.arena.lab_mut().power_cut("s2").unwrap();
    site.until("s1", "date 2>/dev/null >>files/a");
}

/// Goal: an isolated standby does not call its outdated copy up to date, before or after a restart.
#[test]
#[ignore = "needs a lab"]
fn regression_a_standby_without_a_quorum_is_not_ready() {
    let mut site = Site::with_files();
    site.arena.lab().isolate("s2").unwrap();
    site.shell("s1", "date >>files/a");
    site.until(
        "s2",
        "skcli module state files 2>&1 | grep -qF 'SECOND (Transient)'",
    );
    site.arena.lab_mut().kill_daemon("s2").unwrap();
    site.arena.lab_mut().start_daemon("s2").unwrap();
    site.until("s2", "skcli module state files 2>&1 | grep -q SECOND");
    let state = site.shell("s2", "skcli module state files 2>&1 || true");
    assert!(state.contains("SECOND (Transient)"), "{state}");
    site.arena.lab().heal().unwrap();
    site.wait_replicated("s1");
}

/// Goal: a switch that silently drops jumbo frames does not stall the resync. Method: only the servers get a large MTU, without offload.
#[test]
#[ignore = "needs a lab"]
fn regression_a_resync_passes_a_switch_that_drops_jumbo_frames() {
    let mut site = Site::with_files();
    for server in ["s1", "s2"] {
        site.shell(
            server,
            "for lan in $(ip -o link show type veth | grep -oP '^\\d+: \\K[^@]+'); do ip link set $lan mtu 9000 gso_max_segs 1; done",
        );
    }
    site.arena.lab_mut().kill_daemon("s2").unwrap();
    site.shell("s1", "head -c 4M /dev/urandom >files/large");
    site.arena.lab_mut().start_daemon("s2").unwrap();
    site.wait_replicated("s1");
}

/// Goal: a standby whose `/var` is mounted with `noexec` is not reported as ready, and the suggested command fixes that.
#[test]
#[ignore = "needs a lab"]
fn regression_a_standby_that_cannot_run_scripts_is_reported() {
    let site = Site::with_files();
    let state = site.arena.lab().root("s2").join("var/lib/sidekick");
    let state = state.display();
    site.shell(
        "s2",
        &format!("mount --bind {state} {state}; mount -o remount,bind,noexec {state}"),
    );
    site.wait_for(&["scripts_forbidden:files:s2"]);
    site.shell(
        "s2",
        r#"eval "$(skcli status | sed -n 's/^ *next: mount/mount/p')""#,
    );
    site.wait_for(&[]);
}
