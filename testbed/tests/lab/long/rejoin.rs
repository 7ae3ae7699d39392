//! A server discards its log for that of the other server, which is then lost.

use testbed::lab::disk_faults::{DiskFault, DiskFaults};

use crate::health::{PROBE, START, Site};

const WAY_OUT: &str = "next: skcli cluster leave --alone";

#[test]
#[ignore = "needs a lab"]
fn regression_a_server_that_cannot_finish_its_rejoin_prints_a_way_out() {
    let mut site = Site::pair().with_mirror("", PROBE, START);
    let lab = site.arena.lab_mut();
    lab.kill_daemon("s2").unwrap();
    let disk = DiskFaults::start_daemon_for_syncs(lab, "s2").unwrap();
    site.wait_for(&[]);
    site.shell("s1", "echo kept >web/page");
    site.arena.lab_mut().power_cut("s1").unwrap();
    site.until("s2", "skcli cluster takeover --reason test");
    site.wait_served_by("s2");

    // s2 still responds, but cannot commit the rejoin.
    let lab = site.arena.lab_mut();
    disk.inject(DiskFault::Frozen, lab.root("s2").join("var/lib/sidekick"));
    lab.power_on("s1").unwrap();
    lab.start_daemon("s1").unwrap();
    let refusal = format!("skcli cluster takeover --dry-run 2>&1 | grep '{WAY_OUT}'");
    site.until("s1", &refusal);
    site.arena.lab_mut().power_cut("s2").unwrap();
    site.until("s1", &format!("skcli status | grep '{WAY_OUT}'"));

    site.shell("s1", "skcli cluster leave --alone --yes");
    site.until(
        "s1",
        "skcli cluster init new --server s1 --address 10.77.1.1",
    );
    site.shell("s1", "grep kept web/page");
}
