//! Guests of libvirt on booted servers.

mod client;
mod faults;
mod moves;

use testbed::guest::Image;

pub(super) use self::client::Client;
use super::pair::Pair;

const IMAGES: &str = "/var/lib/libvirt/images";
const SWITCHOVER: &str = "skcli module switchover erp --wait 120";

/// Two servers with libvirt, and without Sidekick. The account of swtpm has another number on s2.
pub(super) fn bare_hosts(image: Image) -> Pair {
    let prepare = format!(
        "install /dev/stdin /usr/local/bin/vm <<'SCRIPT'\n{}SCRIPT\nvm prepare",
        include_str!("../../../guest/vm").replace("\n\n", "\n")
    );
    Pair::prepared(
        image,
        [
            &prepare,
            &format!("adduser --system --group other; {prepare}"),
        ],
    )
}

fn hosts(image: Image) -> Pair {
    let pair = bare_hosts(image);
    pair.form_cluster();
    pair
}

/// The protected guest `erp` on s1. `kind` is the format of its disk, optionally followed by `uefi`.
fn protected<'a>(pair: &'a Pair, kind: &str) -> Client<'a> {
    pair.run("s1", &format!("vm create erp 50 {IMAGES}/erp.{kind}"));
    let client = Client::start(&pair.lab, 50);
    pair.run("s1", "skcli protect --vm erp --yes");
    pair.wait_healthy();
    client
}

/// Edits the configuration of `erp` with `sed`.
fn configure(pair: &Pair, expression: &str) {
    pair.run("s1", &format!("rm -rf /root/erp; skcli module config erp --export /root/erp; sed -i '{expression}' /root/erp/conf/userconfig.xml; skcli module config erp /root/erp"));
}

/// Runs the command that the status suggests for the alert with `text`.
pub(super) fn follow_advice(pair: &Pair, server: &str, text: &str) {
    pair.wait_reported(server, text);
    pair.run(server, "sed -n 's/^  next: //p' /tmp/status | head -n 1 | sed '/^skcli/ s/ *#.*/ --yes/' | bash -ex");
}

#[test]
#[ignore = "needs a lab"]
fn two_guests_that_share_a_pool_and_a_base_image_take_two_commands() {
    let pair = hosts(Image::Vm);
    pair.run("s1", &format!("cd {IMAGES}; vm disk base.raw; for name in erp web; do qemu-img create -f qcow2 -F raw -b base.raw $name.qcow2; done
        virsh pool-define-as default dir --target $PWD; virsh pool-start default; virsh pool-autostart default
        vm create erp 50 $PWD/erp.qcow2; vm xml web 51 $PWD/web.qcow2 | sed \"s/disk type='file'/disk type='volume'/; s/source file=[^>]*/source pool='default' volume='web.qcow2'\\//\" | virsh define /dev/stdin
        virsh start web; stat -c %i erp.qcow2 >/root/inode"));
    let [erp, web] = [50, 51].map(|it| Client::start(&pair.lab, it));
    pair.run("s1", "virsh snapshot-create-as erp before --disk-only; virsh attach-disk erp /dev/sdz vdz --sourcetype block --config; skcli protect | grep -w web");
    pair.fails(
        "s1",
        "skcli protect --vm erp --yes",
        "disk vdz is the block device /dev/sdz",
    );
    pair.fails("s1", "skcli protect --vm nothing --yes", "no guest nothing");
    pair.run("s1", &format!("virsh detach-disk erp vdz --config; skcli protect --vm erp --dry-run --json; test ! -e {IMAGES}/sidekick"));
    pair.run("s1", "skcli protect --vm erp --yes; skcli protect --vm web --yes; skcli protect --vm erp --yes | grep already");
    pair.wait_healthy();
    pair.run("s1", &format!("stat -c %i {IMAGES}/sidekick/erp/erp.qcow2 | cmp - /root/inode; {SWITCHOVER}; skcli status"));
    pair.fails("s1", "virsh start erp", "only on the primary");
    web.assert_uninterrupted();

    pair.wait_healthy();
    pair.cut("s1");
    assert_eq!(web.verify(), 2);
    pair.power_on("s1");
    pair.wait_healthy();
    pair.run(
        "s1",
        "test -z $(virsh list --name); virsh pool-refresh default; skcli unprotect erp --yes",
    );
    pair.fails("s1", "virsh start erp", "only on the primary");
    pair.fails("s1", "skcli protect --vm erp --yes", "may be stale");
    pair.run(
        "s2",
        "virsh snapshot-list erp | grep before; skcli protect --vm erp --yes",
    );
    pair.wait_healthy();
    pair.run("s2", SWITCHOVER);
    erp.assert_uninterrupted();
}

#[test]
#[ignore = "needs a lab"]
fn edits_snapshots_and_disks_follow_a_switchover_and_a_failover() {
    let pair = hosts(Image::Vm);
    let client = protected(&pair, "qcow2");
    pair.run("s1", &format!("virsh desc erp --config edited; virsh snapshot-create-as erp internal; virsh snapshot-create-as erp external --disk-only
        qemu-img create -f qcow2 {IMAGES}/data.qcow2 8M; virsh attach-disk erp {IMAGES}/data.qcow2 vdb --subdriver qcow2 --persistent"));
    pair.fails("s1", SWITCHOVER, "data.qcow2 is not replicated");
    follow_advice(&pair, "s1", "data.qcow2 is not replicated");
    pair.run("s1", "virsh attach-interface erp bridge br9 --config");
    pair.wait_reported("s1", "br9 is missing");
    pair.fails("s1", SWITCHOVER, "br9 is missing");
    pair.run("s1", &format!("virsh detach-interface erp bridge --config --mac $(virsh domiflist erp --inactive | awk '/br9/ {{ print $5 }}'); {SWITCHOVER}"));
    let has_all = "virsh desc erp --config | grep edited; virsh domblklist erp | grep sidekick/erp/data; virsh snapshot-list erp | grep internal";
    pair.run(
        "s2",
        &format!("{has_all}; virsh snapshot-current erp --name | grep external"),
    );
    client.assert_uninterrupted();

    // The lock keeps the last snapshot out of the record, as if the power had failed at that moment.
    pair.wait_healthy();
    pair.run("s2", "virsh snapshot-create-as erp recorded --disk-only");
    pair.until(
        "s1",
        &format!("grep -q '<name>recorded' {IMAGES}/sidekick/erp/.guest/record.json"),
    );
    pair.run("s2", "systemd-run flock /run/sidekick/guests/erp sh -c 'virsh snapshot-create-as erp unrecorded --disk-only; sleep inf'");
    pair.until("s2", "virsh snapshot-list erp | grep unrecorded");
    client.verify();
    pair.cut("s2");
    assert_eq!(client.verify(), 2);
    pair.run("s1", &format!("{has_all}; virsh snapshot-current erp --name | grep -x recorded; virsh domblklist erp | grep erp.unrecorded"));

    // libvirt does not sync its definition, so a power cut can restore the previous one.
    pair.run("s1", "cp -p /etc/libvirt/qemu/erp.xml /root; virsh snapshot-create-as erp unsynced --disk-only; cp -p /root/erp.xml /etc/libvirt/qemu");
    client.verify();
    pair.cut("s1");
    pair.power_on("s1");
    assert_eq!(client.verify(), 3);
}

#[test]
#[ignore = "needs a lab"]
fn regression_what_a_failover_would_lose_or_has_interrupted_is_reported() {
    let pair = hosts(Image::Vm);
    let client = protected(&pair, "qcow2");
    let directory = format!("{IMAGES}/sidekick/erp");
    pair.run("s1", &format!("truncate -s 8M {directory}/data.raw; virsh attach-disk erp {directory}/data.raw vdb --live"));
    follow_advice(&pair, "s1", "data.raw, but would boot without it");

    let uuid = "7c2e5a0e-3f0b-4c57-9d0a-0a4c5e6f7a81";
    pair.on_both(&format!(r#"echo "<secret private='yes'><uuid>{uuid}</uuid></secret>" | virsh secret-define /dev/stdin"#));
    let set_value = format!("virsh secret-set-value {uuid} --plain --file <(printf word)");
    pair.run("s1", &format!(r#"{set_value}; qemu-img create -f luks --object secret,id=key,data=word -o key-secret=key,iter-time=10 {directory}/vault.luks 8M
        echo "<disk type='file'><source file='{directory}/vault.luks'><encryption format='luks'><secret type='passphrase' uuid='{uuid}'/></encryption></source><target dev='vdc'/></disk>" | virsh attach-device erp /dev/stdin --config"#));
    pair.wait_reported("s1", "is missing or has no value");
    pair.run("s2", &set_value);
    pair.wait_healthy();

    let start_commit = |server| {
        pair.run(server, "virsh snapshot-create-as erp --disk-only --no-metadata --diskspec vdb,snapshot=no --diskspec vdc,snapshot=no; virsh blockcommit erp vda --active --wait");
        pair.until(
            server,
            &format!(r#"grep -q '"jobs":.{{' {directory}/.guest/record.json"#),
        );
    };
    pair.run("s1", "skcli module restart erp --wait 120");
    assert_eq!(client.verify(), 2);
    start_commit("s1");
    pair.cut("s1");
    assert_eq!(client.verify(), 3);
    pair.power_on("s1");
    pair.until("s2", "skcli module state erp | grep 's1.*SECOND.*Ready'");
    follow_advice(&pair, "s2", "has interrupted a block job");
    pair.wait_healthy();

    // The lock keeps the pivot out of the record. Deleting a snapshot removes its overlay like this.
    start_commit("s2");
    pair.run("s2", r#"systemd-run flock /run/sidekick/guests/erp sh -c 'top=$(virsh domblklist erp | grep -o "/.*/erp\.[0-9].*"); virsh blockjob erp vda --pivot; rm $top; touch /run/pivoted; sleep inf'"#.replace('$', "$$").as_str());
    pair.until("s2", "test -e /run/pivoted");
    client.verify();
    pair.cut("s2");
    assert_eq!(client.verify(), 4);
}

#[test]
#[ignore = "needs a lab"]
fn in_the_console() {
    needs::programs(&["node", "chromium"]);
    let pair = hosts(Image::Vm);
    pair.run("s1", &format!("vm create erp 50 {IMAGES}/erp.raw; systemd-run sh -c 'until skcli module state erp | grep SECOND; do sleep 0.2; done; virsh migrate-setspeed erp 1'"));
    let client = Client::start(&pair.lab, 50);
    pair.browse("guest.js");
    pair.run("s1", "virsh domstate erp | grep running");
    client.assert_uninterrupted();
}

#[test]
#[ignore = "needs a lab"]
fn only_a_crash_restarts_a_guest_and_old_memory_is_discarded() {
    let pair = hosts(Image::Vm);
    let client = protected(&pair, "raw");
    pair.run("s1", "virsh shutdown erp");
    pair.wait_reported("s1", "is shut off");
    pair.run("s1", &format!("systemctl restart libvirtd; {SWITCHOVER}"));
    follow_advice(&pair, "s2", "is shut off");
    assert_eq!(client.verify(), 2);
    pair.run("s2", "kill -KILL $(cat /run/libvirt/qemu/erp.pid)");
    assert_eq!(client.verify(), 3);

    let (stop, start) = (
        "skcli module stop erp --all --wait 120",
        "skcli module start erp --all --wait 120",
    );
    pair.run("s2", &format!("{stop}; {start}"));
    assert_eq!(client.verify(), 3);
    pair.run("s2", &format!("{stop}; qemu-img resize -f raw {IMAGES}/sidekick/erp/erp.raw 40M; skcli module prim erp --wait 120; {start}"));
    assert_eq!(client.verify(), 4);

    pair.until(
        "s2",
        "skcli cluster accept files_replaced:erp:s1 --reason resized",
    );
    pair.wait_healthy();
    pair.run("s2", "virsh managedsave erp");
    pair.wait_reported("s1", "on this server only");
    pair.cut("s2");
    pair.until("s1", "virsh start erp");
    pair.power_on("s2");
    assert_eq!(client.verify(), 5);
    pair.wait_healthy();
    pair.cut("s1");
    assert_eq!(client.verify(), 6);
}

#[test]
#[ignore = "needs a lab"]
fn a_module_of_the_template_gets_an_alert_and_is_upgraded_while_it_runs() {
    let pair = hosts(Image::Vm);
    pair.on_both("mkdir /srv/erp");
    pair.run("s1", "cd /root; skcli module new erp --template vm --set BRIDGE=none; vm disk /srv/erp/erp.qcow2
        vm xml erp 50 /srv/erp/erp.qcow2 uefi | sed \"s,<driver,& cache='none',; s,<nvram \\([^>]*\\)/>,<nvram \\1>/srv/erp/nvram</nvram>,\" >/srv/erp/domain.xml");
    // The essence of the scripts that the template had up to 0.4.
    pair.run("s1", r#"cd /root/erp/bin
        printf '%s\n' '#!/bin/sh' 'mkdir -p "$SAFEUSERVAR/run" && touch "$SAFEUSERVAR/run/libvirt" && virsh create /srv/erp/domain.xml' >start_prim
        printf '%s\n' '#!/bin/sh' 'virsh destroy erp || true' >stop_prim
        printf '%s\n' '#!/bin/sh' 'skcli module set -r "$2" -v up; exec sleep infinity' >check_machine"#);
    pair.run("s1", "cd /root; skcli module install erp; skcli module prim erp --wait 90; skcli module second erp --server s2 --wait 90");
    let client = Client::start(&pair.lab, 50);
    client.mark_firmware(1);
    pair.run("s1", "virsh snapshot-create-as erp update --disk-only");
    follow_advice(&pair, "s1", "starts its guest from domain.xml");
    client.assert_uninterrupted();
    follow_advice(&pair, "s1", "tpm2 is not replicated");
    pair.wait_healthy();
    pair.run("s1", SWITCHOVER);
    client.assert_uninterrupted();
    pair.run(
        "s2",
        "virsh snapshot-list erp | grep update; skcli module restart erp --wait 150",
    );
    assert_eq!((client.verify(), client.mark_firmware(1)), (2, [true; 2]));
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_directory_in_use_is_refused_before_the_guest_is_paused() {
    let pair = hosts(Image::Vm);
    pair.run("s1", "mkdir /srv/erp; vm create erp 50 /srv/erp/erp.raw");
    pair.fails(
        "s1",
        "(cd /srv/erp; skcli protect --vm erp --dry-run)",
        "make it leave the directory",
    );
    pair.run("s1", "skcli protect --vm erp --dry-run");
}

#[test]
#[ignore = "needs a lab"]
fn regression_the_last_server_leaves_and_runs_its_guest_without_sidekick() {
    let pair = hosts(Image::Vm);
    drop(protected(&pair, "raw"));
    assert!(!pair.run("s1", "skcli protect").contains("virtlogd"));
    pair.cut("s2");
    let advice = pair.run(
        "s1",
        "skcli cluster leave --alone --yes | grep -o 'skcli unprotect erp --force'",
    );
    // A daemon that crashed, or whose stop was overdue, leaves this flag.
    pair.run("s1", "printf erp >/run/sidekick/guests/erp/name");
    pair.run("s1", &format!("{} --yes; virsh start erp", advice.trim()));
    pair.until("s1", "exec 3<>/dev/tcp/10.77.1.50/23");
    pair.run(
        "s1",
        "qemu=$(cat /run/libvirt/qemu/erp.pid); systemctl restart sidekick; grep -q guest=erp /proc/$qemu/cmdline",
    );
}

#[test]
#[ignore = "needs a lab"]
fn regression_another_daemon_of_the_server_cannot_release_the_guest() {
    let pair = hosts(Image::Vm);
    drop(protected(&pair, "raw"));
    pair.run("s1", "mkdir /srv/b; systemd-run sknode --root /srv/b");
    pair.until(
        "s1",
        "skcli --root /srv/b cluster init other --server w --address 127.0.0.1:9999",
    );
    pair.fails(
        "s1",
        "skcli --root /srv/b unprotect erp --force --yes",
        "there is no module erp",
    );
    let left = pair.run("s1", "skcli --root /srv/b cluster leave --alone --yes");
    assert!(!left.contains("erp"), "{left}");
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_guest_with_a_disk_from_a_pool_moves_and_returns_after_a_signal() {
    let pair = hosts(Image::Vm);
    let client = protected(&pair, "qcow2");
    pair.run("s1", &format!(r#"virsh pool-define-as erp dir --target {IMAGES}/sidekick/erp; virsh pool-start erp; virsh vol-create-as erp more.qcow2 8M --format qcow2
        echo "<disk type='volume'><driver name='qemu' type='qcow2' cache='none'/><source pool='erp' volume='more.qcow2'/><target dev='vdb' bus='virtio'/></disk>" |
            virsh attach-device erp /dev/stdin --persistent"#));
    pair.wait_healthy();
    pair.run("s1", SWITCHOVER);
    pair.run("s2", "virsh domblklist erp | grep more.qcow2");
    client.assert_uninterrupted();

    pair.wait_healthy();
    pair.run("s2", "kill -TERM $(cat /run/libvirt/qemu/erp.pid)");
    assert_eq!(client.verify(), 2);
}
