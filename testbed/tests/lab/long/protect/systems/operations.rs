//! The routine work of the manual, on a whole server.

use super::{ARCHIVE, INSIDE, Pair, SERVES};

const FILES: &str = "/sidekick-systems/office/files";

#[test]
#[ignore = "needs a lab"]
fn a_backup_is_restored_after_a_wrong_rm() {
    let setup = "echo signed >/srv/archive/contract; chattr +i /srv/archive/contract";
    let pair = Pair::of_office("", &format!("{}; {setup}", ARCHIVE.replace("520M", "1M")));
    pair.convert("10.77.1.100");
    pair.run(
        "s1",
        &format!(
            "skcli module backup office -- rsync -aHAX --numeric-ids {FILES}/ /var/tmp/restore/"
        ),
    );
    pair.wait_healthy();
    pair.run("s1", "skcli module switchover office --wait 60");
    pair.wait_healthy();
    pair.inside(
        "s2",
        "echo later >/srv/archive/ledger; chattr +a /srv/archive/ledger; rm -r /srv/archive/page /etc/systemd/system/archive.service /usr/bin/python3*",
    );

    pair.run(
        "s2",
        &format!("skcli module maintenance on office --reason restore; {INSIDE} poweroff"),
    );
    pair.until(
        "s2",
        "(systemctl is-active sidekick-system-office || true) | grep -x inactive",
    );
    pair.run(
        "s2",
        &format!(
            "find {FILES} -xdev \\( -type f -o -type d \\) -exec chattr -ia {{}} +
            rsync -aHAX --numeric-ids --checksum --delete /var/tmp/restore/ {FILES}/
            skcli module maintenance off office; skcli module restart office"
        ),
    );
    pair.until_client(SERVES);
    pair.wait_healthy();
    pair.cut("s2");
    pair.until_client(SERVES);
    pair.inside(
        "s1",
        "grep signed /srv/archive/contract; [ ! -e /srv/archive/ledger ]",
    );
}

#[test]
#[ignore = "needs a lab"]
fn a_login_works_through_the_maintenance_of_a_host() {
    let setup = "useradd --create-home marie; ssh-keygen -qt ed25519 -N '' -f /mnt/nas/key
        install -D -m 644 /mnt/nas/key.pub /home/marie/.ssh/authorized_keys";
    let pair = Pair::of_office(
        "openssh-server",
        &format!("{}; {setup}", ARCHIVE.replace("520M", "1M")),
    );
    let key = pair.run("s1", "cat /mnt/nas/key");
    let host_key = pair.run("s1", "cat /etc/ssh/ssh_host_ed25519_key.pub");
    let login = |command: &str| {
        pair.until_client(&format!(
            "directory=$(mktemp -d); trap 'rm -r $directory' EXIT; cd $directory; umask 077
            echo '{key}' >key; echo '10.77.1.100 {host_key}' >known
            ssh -F none -i key -o UserKnownHostsFile=known -o BatchMode=yes -o ConnectTimeout=5 marie@10.77.1.100 '{command}'"
        ))
    };
    needs::programs(&["ssh"]);
    pair.convert("10.77.1.100");
    login("echo noted >note; systemctl is-active archive");
    pair.run("s1", "skcli node maintenance on --reason kernel");
    pair.cut("s1");
    assert_eq!(login("echo $(hostname) $(cat note)"), "s1 noted\n");
    pair.power_on("s1");
    pair.until("s1", "skcli node maintenance off");
    pair.wait_healthy();
    pair.until_client(SERVES);
}

#[test]
#[ignore = "needs a lab"]
fn the_cluster_file_converts_it_once() {
    let pair = Pair::of_office("", &ARCHIVE.replace("520M", "1M"));
    let module = "modules: [{name: office, protect: {whole_server: true, address: 10.77.1.100, local: [/mnt/packages, /vagrant]}}]";
    pair.run(
        "s1",
        &format!("echo '{module}' >>/root/cluster.yaml; skcli apply /root/cluster.yaml"),
    );
    pair.wait_healthy();
    pair.until_client(SERVES);
    let is_unchanged = "skcli apply /root/cluster.yaml | grep 'nothing was changed'";
    pair.run("s1", is_unchanged);
    pair.run("s1", "skcli module switchover office --wait 60");
    pair.wait_healthy();
    pair.run("s1", is_unchanged);
    pair.run(
        "s2",
        &format!(
            "skcli export >/root/cluster.yaml; grep whole_server /root/cluster.yaml; {is_unchanged}"
        ),
    );
    pair.until_client(SERVES);
}
