//! Planned moves.

use std::time::Duration;

use testbed::guest::{Fault, Image};

use super::{Client, IMAGES, SWITCHOVER, configure, hosts, protected};

/// Each tenth move, and the second, saves the guest. `count` must be even.
fn moves(image: Image, format: &str, count: u8) {
    let pair = hosts(image);
    let client = protected(&pair, &format!("{format} uefi"));
    for number in 1..=count {
        let is_saved = number == 2 || number % 10 == 0;
        if is_saved {
            configure(&pair, "s/live/save/");
        }
        pair.run("s1", SWITCHOVER);
        pair.run(
            if number % 2 == 1 { "s1" } else { "s2" },
            &format!(
                "virsh domstate erp --reason | grep {}",
                if is_saved { "saved" } else { "migrated" }
            ),
        );
        if is_saved {
            configure(&pair, "s/save/live/");
        }
        assert_eq!(client.mark_firmware(number), [false; 2]);
        client.assert_uninterrupted();
    }
    client.pause(count.into());
    pair.wait_healthy();
    pair.run("s1", "skcli module verify erp");
    // A boot reads the TPM and the variables from the standby's files.
    pair.cut("s1");
    assert_eq!(client.verify(), 2);
    assert!((1..=count).all(|it| client.mark_firmware(it) == [true; 2]));
    pair.run("s2", "virsh shutdown erp");
    pair.wait_reported("s2", "is shut off");
    pair.run("s2", &format!("cd {IMAGES}/sidekick/erp; [ {format} = raw ] || qemu-img check erp.{format}; qemu-img convert erp.{format} /tmp/disk; e2fsck -fn /tmp/disk"));
}

#[test]
#[ignore = "needs a lab"]
fn a_guest_with_uefi_and_a_tpm_moves_on_debian_13() {
    moves(Image::Vm, "raw", 4);
}

#[test]
#[ignore = "needs a lab"]
fn a_guest_with_uefi_and_a_tpm_moves_on_debian_12() {
    moves(Image::Vm12, "qcow2", 4);
}

#[test]
#[ignore = "needs a lab"]
fn release_vm_50_moves_with_qcow2_on_debian_13() {
    moves(Image::Vm, "qcow2", 50);
}

#[test]
#[ignore = "needs a lab"]
fn release_vm_50_moves_with_raw_on_debian_12() {
    moves(Image::Vm12, "raw", 50);
}

#[test]
#[ignore = "needs a lab"]
fn a_cancelled_or_late_move_changes_nothing_and_all_planned_moves_are_live() {
    let pair = hosts(Image::Vm);
    let client = protected(&pair, "qcow2");
    // First, because no failback happens within ten minutes of a switchover.
    let runs = "virsh domstate erp | grep running";
    configure(&pair, r#"s/<service/& defaultprim="s2"/"#);
    pair.until("s2", runs);
    configure(&pair, r#"s/defaultprim="s2"//"#);
    pair.wait_healthy();
    pair.run("s2", "systemctl restart sidekick");
    pair.until("s1", runs);
    pair.wait_healthy();

    pair.run("s1", &format!("virsh snapshot-create-as erp kept --disk-only; virsh migrate-setspeed erp 1; systemd-run sh -c '{SWITCHOVER} >/tmp/move 2>&1'"));
    pair.until("s1", "grep 'moving the guest: [1-9]' /tmp/move");
    pair.run(
        "s2",
        "skcli status | grep moving; skcli cluster check; skcli module switchover erp --cancel",
    );
    pair.until("s1", "grep 'the move was cancelled' /tmp/move");
    pair.run("s1", "virsh migrate-getmaxdowntime erp | grep -x 300");
    pair.fails(
        "s2",
        "skcli module switchover erp --cancel",
        "no switchover",
    );
    configure(&pair, r#"s/move="live"/movetimeout="3"/"#);
    pair.fails("s2", SWITCHOVER, "did not finish in time");
    configure(&pair, r#"s/movetimeout="3"//"#);
    pair.until("s2", "test -z $(virsh list --name)");
    pair.run("s1", "virsh snapshot-list erp | grep kept; virsh migrate-setspeed erp 10000; skcli module drill erp");
    pair.run("s1", "skcli node maintenance on");
    pair.run("s2", runs);
    pair.run("s1", "skcli node maintenance off");
    pair.wait_healthy();
    pair.run("s1", "skcli cluster upgrade --all --back --settle 1s");
    pair.run("s2", runs);
    client.assert_uninterrupted();
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_clone_or_a_backup_prevents_a_switchover_but_not_the_move_at_a_shutdown() {
    let pair = hosts(Image::Vm);
    let client = protected(&pair, "qcow2");
    pair.run("s1", &format!("cd {IMAGES}/sidekick/erp; vm disk copy.raw; vm xml copy 51 $PWD/copy.raw | virsh define /dev/stdin"));
    pair.wait_reported("s1", "the guest copy uses");
    pair.fails("s1", SWITCHOVER, "the guest copy uses");
    pair.run("s1", r#"EDITOR="sed -i s,sidekick/erp/,," script -qec "$(sed -n 's/^  next: //p' /tmp/status | head -n 1)" /dev/null"#);
    pair.wait_healthy();

    pair.run("s1", r#"echo "<domainbackup mode='pull'><server transport='unix' socket='/tmp/backup'/></domainbackup>" | virsh backup-begin erp /dev/stdin"#);
    pair.fails("s1", SWITCHOVER, "virsh domjobabort erp");
    pair.run("s1", "systemctl stop sidekick");
    pair.until("s2", "virsh domstate erp --reason | grep running");
    client.assert_uninterrupted();
}

#[test]
#[ignore = "needs a lab"]
fn alone_four_guests_live_through_a_reboot_of_each_host() {
    let pair = hosts(Image::Vm);
    let guests = [("s1", 50), ("s1", 51), ("s2", 52), ("s2", 53)];
    for (server, host) in guests {
        pair.run(
            server,
            &format!("vm create g{host} {host} {IMAGES}/g{host}.qcow2"),
        );
    }
    let clients = guests.map(|it| Client::start(&pair.lab, it.1));
    for (server, host) in guests {
        pair.run(server, &format!("skcli protect --vm g{host} --yes"));
    }
    for (server, other) in [("s1", "s2"), ("s2", "s1")] {
        pair.wait_healthy();
        pair.guest(server).suffer(Fault::Reboot).unwrap();
        pair.guest(server).wait_booted().unwrap();
        pair.until(
            other,
            "virsh list --name --state-running | grep -c . | grep -x 4",
        );
        clients.iter().for_each(Client::assert_uninterrupted);
    }
    pair.wait_healthy();
}

/// The baseline is libvirt's own migration over TCP, with the disk on the lab's share.
#[test]
#[ignore = "needs a lab"]
fn release_vm_a_guest_pauses_little_longer_than_with_shared_storage() {
    const MOVES: usize = 9;
    let pair = hosts(Image::Vm);
    pair.on_both(r#"echo 'auth_tcp = "none"' >>/etc/libvirt/libvirtd.conf; systemctl stop libvirtd; systemctl start libvirtd-tcp.socket libvirtd"#);
    pair.run("s1", r#"vm disk /mnt/nas/plain.qcow2; chmod 666 /mnt/nas/plain.qcow2
        vm xml plain 51 /mnt/nas/plain.qcow2 | sed "s,<driver,& cache='none',; s,qcow2'/><target,qcow2'><seclabel model='dac' relabel='no'/></source><target," | virsh create /dev/stdin"#);
    let plain = Client::start(&pair.lab, 51);
    for (from, to) in [("s1", "10.77.1.2"), ("s2", "10.77.1.1")]
        .into_iter()
        .cycle()
        .take(MOVES)
    {
        pair.run(
            from,
            &format!("virsh migrate --live --unsafe plain qemu+tcp://{to}/system tcp://{to}"),
        );
        plain.verify();
    }
    pair.run("s2", "virsh destroy plain");
    let client = protected(&pair, "qcow2");
    for _ in 0..MOVES {
        pair.run("s1", SWITCHOVER);
        client.assert_uninterrupted();
        pair.wait_healthy();
    }
    let (baseline, pause) = (plain.pause(MOVES), client.pause(MOVES));
    eprintln!("median pause: {pause:.2?}; with libvirt alone: {baseline:.2?}");
    assert!(pause <= baseline + Duration::from_millis(500));
}
