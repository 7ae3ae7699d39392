//! Faults during a move and during the adoption.

use testbed::guest::Image;

use super::{Client, IMAGES, Pair, SWITCHOVER, hosts, protected};

/// `hold STEP` waits while /mnt/nas/STEP exists. The daemon finds this `virsh` before the real one.
const BREAKPOINTS: &str = r#"install /dev/stdin /usr/local/bin/hold <<'END'
#!/bin/sh
while [ -e "/mnt/nas/$1" ]; do : >"/mnt/nas/reached-$1"; sleep 0.1; done
END
install /dev/stdin /usr/sbin/virsh <<'END'
#!/bin/sh
case "$4" in migrate | resume | save | restore | managedsave | managedsave-define) ;; *) exec /usr/bin/virsh "$@" ;; esac
/usr/local/bin/hold "before-$4"; /usr/bin/virsh "$@" && /usr/local/bin/hold "after-$4"
END"#;
const SCRIPTS: &str = r"cd /root; skcli module config erp --export held; mkdir -p held/bin; sed -i 's,</service>,<user/>&,' held/conf/userconfig.xml
printf '#!/bin/sh\n[ $1 = force ] || hold ticket-written\n' | install /dev/stdin held/bin/stop_prim
printf '#!/bin/sh\nhold promoted\n' | install /dev/stdin held/bin/start_prim; skcli module config erp held";
const STEPS: [&str; 7] = [
    "before-migrate",
    "copying",
    "after-migrate",
    "ticket-written",
    "promoted",
    "before-resume",
    "after-resume",
];
const KILL: &str = "systemctl kill --kill-whom=main -s KILL sidekick";

/// Starts `command` on `server`, and returns when it has reached `step`.
fn run_until(pair: &Pair, server: &str, command: &str, step: &str) {
    if step == "copying" {
        pair.run(
            server,
            &format!("virsh migrate-setspeed erp 1; systemd-run {command}"),
        );
        pair.until(server, "grep [1-9] /run/sidekick/guests/erp/progress");
    } else {
        pair.run(
            server,
            &format!("rm -f /mnt/nas/reached-*; touch /mnt/nas/{step}; systemd-run {command}"),
        );
        pair.until(server, &format!("test -e /mnt/nas/reached-{step}"));
    }
}

fn interrupt_moves(steps: &[&str], is_power_cut: bool, method: &str) {
    let pair = hosts(Image::Vm);
    let client = protected(&pair, "qcow2");
    pair.on_both(BREAKPOINTS);
    super::configure(&pair, &format!("s/live/{method}/"));
    pair.run("s1", SCRIPTS);
    for (step, hits_source) in steps.iter().flat_map(|it| [(*it, true), (*it, false)]) {
        let [source, destination] = if pair
            .attempt("s1", "virsh domstate erp | grep running")
            .is_ok()
        {
            ["s1", "s2"]
        } else {
            ["s2", "s1"]
        };
        let ([victim, survivor], boots) = (
            if hits_source {
                [source, destination]
            } else {
                [destination, source]
            },
            client.verify(),
        );
        pair.run(source, "virsh migrate-setspeed erp 10000");
        run_until(&pair, source, SWITCHOVER, step);
        if is_power_cut {
            pair.cut(victim)
        } else {
            drop(pair.run(victim, KILL))
        }
        pair.run(survivor, &format!("rm -f /mnt/nas/{step}"));
        let must_continue = match step {
            "before-migrate" | "copying" | "after-save" => !hits_source,
            "after-migrate" => false,
            _ => hits_source && (is_power_cut || step != "ticket-written"),
        };
        let reboots = client.verify() - boots;
        eprintln!("{step}, source hit: {hits_source}: {reboots} reboots");
        assert!(reboots <= usize::from(!must_continue));
        if is_power_cut {
            pair.power_on(victim);
        }
        pair.wait_healthy();
    }
    client.verify();
    pair.run("s1", "skcli module verify erp");
}

#[test]
#[ignore = "needs a lab"]
fn release_vm_a_power_cut_at_each_step_of_a_migration() {
    interrupt_moves(&STEPS, true, "live");
}

#[test]
#[ignore = "needs a lab"]
fn release_vm_a_killed_daemon_at_each_step_of_a_migration() {
    interrupt_moves(&STEPS, false, "live");
}

#[test]
#[ignore = "needs a lab"]
fn a_power_cut_around_a_saved_guest() {
    interrupt_moves(&["after-save", "after-restore"], true, "save");
}

#[test]
#[ignore = "needs a lab"]
fn release_vm_a_killed_daemon_around_a_saved_guest() {
    interrupt_moves(&["after-save", "after-restore"], false, "save");
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_shutdown_during_a_move_lasts_and_a_crash_without_libvirt_fails_over() {
    let pair = hosts(Image::Vm);
    let client = protected(&pair, "raw");
    run_until(&pair, "s1", SWITCHOVER, "copying");
    pair.run("s1", "virsh destroy erp");
    pair.wait_reported("s2", "virsh start erp    # on s2");
    pair.run("s2", "virsh start erp");
    assert_eq!(client.verify(), 2);

    super::configure(&pair, "s/live/restart/");
    pair.run("s2", SWITCHOVER);
    assert_eq!(client.verify(), 3);

    pair.wait_healthy();
    // One command kills both, because systemd ends the processes that a masked service leaves, and in a container the guest is one of them.
    pair.run("s1", "systemctl mask --runtime libvirtd; kill -KILL $(systemctl show -P MainPID libvirtd) $(cat /run/libvirt/qemu/erp.pid); systemctl stop libvirtd*.socket");
    assert_eq!(client.verify(), 4);
    pair.run("s2", "virsh domstate erp | grep running");
}

#[test]
#[ignore = "needs a lab"]
fn an_interrupted_adoption_is_undone_or_completed_and_fencing_needs_no_libvirt() {
    let pair = hosts(Image::Vm);
    pair.run(
        "s1",
        &format!("vm create erp 50 {IMAGES}/erp.qcow2\n{BREAKPOINTS}"),
    );
    let client = Client::start(&pair.lab, 50);
    for (step, outcome) in [
        ("after-managedsave", "undone"),
        ("before-managedsave-define", "completed"),
    ] {
        run_until(&pair, "s1", "skcli protect --vm erp --yes", step);
        pair.cut("s1");
        pair.run("s2", &format!("rm /mnt/nas/{step}"));
        pair.power_on("s1");
        pair.until(
            "s1",
            &format!("skcli cluster events | grep 'was {outcome}'"),
        );
        assert_eq!(client.verify(), 1);
        pair.run(
            "s1",
            &format!("find {IMAGES} -name '*.qcow2' | wc -l | grep -x 1"),
        );
        pair.wait_healthy();
    }
    // s1 loses its peer and the store, but not the client.
    pair.run("s1", "systemctl kill --kill-whom=main -s STOP libvirtd; umount -l /mnt/nas; ip route add blackhole 10.77.1.2; ip route add blackhole 10.77.2.2");
    pair.until("s1", "! pgrep -r R,S,T,D qemu-system");
    assert_eq!(client.verify(), 2);
}

/// The standby lacks the definition (<https://github.com/ClusterLabs/resource-agents/issues/137>), and libvirt is stopped while the guest
/// runs (<https://github.com/ClusterLabs/resource-agents/issues/546>). Both happen before `protect`, and again afterwards.
#[test]
#[ignore = "needs a lab"]
fn a_guest_survives_a_stopped_libvirt_and_a_missing_definition() {
    const UNITS: &str = "libvirtd{,-ro,-admin}.socket libvirtd.service";
    let stop = format!("systemctl stop {UNITS}; systemctl mask --runtime {UNITS}");
    let start = format!("systemctl unmask --runtime {UNITS}; systemctl start {UNITS}");
    let pair = hosts(Image::Vm);
    pair.run(
        "s1",
        &format!("vm create erp 50 {}/erp.raw; {stop}", super::IMAGES),
    );
    let client = super::Client::start(&pair.lab, 50);
    pair.fails("s1", "skcli protect --vm erp --yes", "libvirt");
    pair.run("s1", &format!("{start}; skcli protect --vm erp --yes"));
    pair.wait_healthy();
    pair.run("s1", SWITCHOVER);
    pair.wait_healthy();

    pair.run("s1", "virsh undefine erp");
    pair.run("s2", &stop);
    pair.fails("s2", SWITCHOVER, "libvirt");
    pair.wait_reported("s2", "libvirt");
    client.assert_uninterrupted();
    pair.guest("s2").reboot().unwrap();
    assert!(client.verify() <= 2);
    pair.run("s1", "virsh domstate erp | grep running");
    pair.wait_healthy();
}

/// A network of libvirt is not active (<https://github.com/vagrant-libvirt/vagrant-libvirt/issues/116>), and the image in a CD-ROM drive was
/// removed (<https://github.com/virt-manager/virt-manager/issues/178>). Both happen before `protect`, and again afterwards.
#[test]
#[ignore = "needs a lab"]
fn an_inactive_network_is_reported_and_a_removed_image_stops_no_guest() {
    const PROTECT: &str = "skcli protect --vm erp --yes";
    let (pair, images) = (hosts(Image::Vm), super::IMAGES);
    pair.on_both("echo \"<network><name>lan</name><forward mode='bridge'/><bridge name='br0'/></network>\" | virsh net-define /dev/stdin");
    pair.run("s1", &format!(r#"cd {images}; virsh net-start lan; vm disk erp.raw; truncate -s 1M setup.iso
        vm xml erp 50 $PWD/erp.raw | sed "s/type='bridge'><source bridge='br0'/type='network'><source network='lan'/
            s,<devices>,&<disk type='file' device='cdrom'><source file='$PWD/setup.iso'/><target dev='sda' bus='sata'/></disk>," | virsh define /dev/stdin
        virsh start erp; rm setup.iso"#));
    let client = super::Client::start(&pair.lab, 50);
    pair.fails("s1", PROTECT, "network lan is not active");
    pair.run("s2", "virsh net-start lan");
    pair.run("s1", PROTECT);
    client.assert_uninterrupted();
    pair.wait_healthy();

    pair.run("s2", "virsh net-destroy lan");
    pair.wait_reported("s1", "network lan is not active");
    pair.run("s2", "virsh net-start lan");
    let image = format!("{images}/sidekick/erp/drivers.iso");
    let remove_inserted = format!(
        "truncate -s 1M {image}; virsh change-media erp sda {image} --update --live --config; rm {image}"
    );
    pair.run("s1", &format!("{remove_inserted}; skcli module stop erp --all --wait 120; skcli module start erp --all --wait 120"));
    client.assert_uninterrupted();
    pair.wait_healthy();
    pair.run("s1", &remove_inserted);
    pair.wait_healthy();
    pair.cut("s1");
    assert_eq!(client.verify(), 2);
}

/// The definition is edited (<https://github.com/ClusterLabs/resource-agents/pull/459>), and a snapshot is taken
/// (<https://github.com/OpenNebula/one/issues/5530>). Both happen before `protect`, and again afterwards.
#[test]
#[ignore = "needs a lab"]
fn a_pending_edit_and_a_snapshot_survive_a_move_and_a_failover() {
    let pair = hosts(Image::Vm);
    pair.run(
        "s1",
        &format!("vm create erp 50 {}/erp.qcow2", super::IMAGES),
    );
    let client = super::Client::start(&pair.lab, 50);
    let change = |name: &str, mib: u32| {
        pair.run(
            "s1",
            &format!("virsh snapshot-create-as erp {name}; virsh setmaxmem erp {mib}M --config"),
        );
    };
    let assert_has = |server: &str, names: &str, mib: u32| {
        assert_eq!(
            pair.run(server, "virsh snapshot-list erp --name | xargs"),
            names
        );
        pair.run(
            server,
            &format!(
                "virsh dumpxml erp --inactive | grep '<memory.*>{}<'",
                mib * 1024
            ),
        );
    };
    change("early", 300);
    pair.run("s1", "skcli protect --vm erp --yes");
    pair.wait_healthy();
    assert_has("s1", "early", 300);

    change("late", 320);
    pair.run("s1", SWITCHOVER);
    assert_has("s2", "early late", 320);
    client.assert_uninterrupted();
    pair.wait_healthy();
    pair.cut("s2");
    assert_eq!(client.verify(), 2);
    assert_has("s1", "early late", 320);
    pair.run("s1", "virsh snapshot-delete erp early");
}
