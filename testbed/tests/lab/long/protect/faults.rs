//! Bad input, interruptions, differing settings and fencing.

use testbed::guest::Image;

use super::{PROTECT_SHOP, Pair};

/// Everything that a refused command must leave alone.
const FINGERPRINT: &str = "systemctl show -p InvocationID shop postgresql@17-main; skcli module list; cat /etc/passwd /etc/group | md5sum
    find /etc/systemd /etc/postgresql /var/lib/postgresql/17 -maxdepth 3 -not -path '/var/*/main/*' | sort | md5sum";
const SERVES: &str = "[ \"$(curl -fsm 3 10.77.1.100:8080)\" = 1 ]";
const SERVES_PLAIN: &str = "[ \"$(curl -fsm 3 10.77.1.1:8080)\" = 1 ]";

fn shop() -> Pair {
    let pair = Pair::boot(Image::Debian13, "postgresql", include_str!("shop.sh"));
    pair.run("s1", "curl -fs -X POST localhost:8080");
    pair
}

#[test]
#[ignore = "needs a lab"]
fn bad_input_changes_nothing() {
    let pair = shop();
    pair.run("s1", r"unit() { printf '[Service]\nExecStart=sleep 1d\n%b\n' $2 >/etc/systemd/system/$1.service; }
        mkdir /mnt/nas/files; unit stopped; unit empty; unit sealed LoadCredentialEncrypted=token; unit dynamic 'DynamicUser=yes\nStateDirectory=dynamic'; unit remote ReadWritePaths=/mnt/nas/files
        systemctl start empty sealed dynamic remote; apt-get -qq install redis-server >/dev/null");
    let fingerprints = || ["s1", "s2"].map(|it| pair.run(it, FINGERPRINT));
    let before = fingerprints();
    for (arguments, text) in [
        ("unknown", "does not exist"),
        ("stopped", "is not running"),
        ("ssh.service", "belongs to the server"),
        ("'shop*'", "is not the name of"),
        ("dynamic", "DynamicUser=no"),
        ("sealed", "only this server can decrypt"),
        ("remote", "only a local disk"),
        ("empty", "--no-data"),
        ("redis-server", "apt-get install redis-server"),
        ("shop --dir /", "the server itself needs it"),
        ("shop --dir /var", "the server itself needs it"),
        ("shop --dir data", "not an absolute path"),
        ("shop --file /etc/shadow", "never copied"),
        ("shop --standby s1", "must be one of: s2"),
    ] {
        pair.fails(
            "s1",
            &format!("skcli protect {arguments} --address 10.77.1.100 --yes"),
            text,
        );
    }
    for (address, text) in [
        ("10.77.1.1", "needs another address"),
        ("10.77.1.200", "in use"),
        ("10.77.1.100/24", "not an IP address"),
    ] {
        pair.fails(
            "s1",
            &format!("skcli protect shop --address {address} --yes"),
            text,
        );
    }
    pair.fails(
        "s1",
        "skcli protect shop --address 10.77.1.100",
        "but postgresql@17-main.service would not follow",
    );
    pair.fails(
        "s1",
        &format!("cd /var/lib/shop; {PROTECT_SHOP}"),
        "uses /var/lib/shop",
    );
    pair.fails(
        "s2",
        "skcli protect postgresql --address 10.77.1.100 --yes",
        "--replace-standby",
    );
    pair.run("s2", "mount -m -t tmpfs -o size=1M none /var/lib/shop");
    pair.fails("s1", PROTECT_SHOP, "MiB are free");
    pair.run("s2", "umount /var/lib/shop");
    pair.run(
        "s1",
        &format!("{PROTECT_SHOP} --dry-run --json | python3 -m json.tool"),
    );
    pair.run("s2", "echo 'modules: [{name: db, template: postgresql, set: {ADDRESS: 10.77.1.100}}]' >>/root/cluster.yaml");
    pair.fails(
        "s2",
        "skcli apply /root/cluster.yaml",
        "skcli protect postgresql",
    );
    assert_eq!(fingerprints(), before);
}

#[test]
#[ignore = "needs a lab"]
fn a_failed_or_interrupted_run_leaves_the_application_running() {
    let pair = shop();
    // The standby cannot free the number of postgres, so both servers change it.
    let number = pair.run("s1", "id -u postgres");
    pair.run("s2", &format!("systemd-run --uid {number} sleep 1d"));
    pair.run("s1", "mkdir /etc/systemd/system/shop.service.d; cd $_; printf '[Service]\nExecStartPre=sh -c \"! findmnt -S sidekick\"\n' >fuse.conf; systemctl daemon-reload");
    let interrupt = |server: &str, moment: &str| {
        pair.until("s1", &format!("{PROTECT_SHOP} --dry-run"));
        pair.run("s1", &format!("systemd-run --collect {PROTECT_SHOP}"));
        pair.run(
            server,
            &format!("until {moment}; do sleep 0.01; done; systemctl kill --signal KILL sidekick"),
        );
        pair.until("s1", SERVES_PLAIN);
    };
    interrupt(
        "s2",
        "[ -e /etc/systemd/system/shop.service.d/zz-sidekick.conf ]",
    );
    interrupt(
        "s2",
        "[ -e /var/lib/sidekick/renumbering.json ] && sleep 0.3",
    );
    interrupt("s1", &format!("[ $(id -u postgres) != {number} ]"));
    pair.wait_healthy();
    pair.fails("s1", PROTECT_SHOP, "restarted as before");
    pair.until("s1", SERVES_PLAIN);
    pair.run("s1", "rm /etc/systemd/system/shop.service.d/fuse.conf; systemctl daemon-reload; ! grep -rl Sidekick-Module /etc/systemd");
    interrupt("s1", "[ -e /var/lib/sidekick/modules/shop ]");
    pair.until("s1", PROTECT_SHOP);
    pair.run("s1", "skcli unprotect shop --yes");

    pair.until("s1", SERVES_PLAIN);
    pair.run("s1", &format!("systemd-run --collect {PROTECT_SHOP}; while systemctl -q is-active shop; do sleep 0.01; done"));
    pair.cut("s1");
    pair.power_on("s1");
    pair.until("s1", SERVES);
    pair.until(
        "s1",
        "skcli cluster events | grep 'interrupted .skcli protect. of shop was completed'",
    );
    assert!(pair.run("s1", PROTECT_SHOP).contains("already protected"));
    pair.wait_healthy();
    pair.run("s1", "skcli module drill shop");
    pair.run("s1", SERVES);
    for server in ["s1", "s2"] {
        pair.run(server, "systemctl is-active sidekick-console; [ ~postgres = /var/lib/postgresql ]; ! find / /run -xdev -nouser -print -o -nogroup -print | grep .");
    }

    // The server on which the command was typed never returns.
    pair.run("s1", r"printf '[Service]\nExecStop=sleep 3\n' >/etc/systemd/system/shop.service.d/slow.conf; systemctl daemon-reload");
    pair.run("s2", "systemd-run --collect skcli unprotect shop --yes");
    pair.run(
        "s1",
        "while systemctl -q is-active shop; do sleep 0.01; done",
    );
    pair.cut("s2");
    pair.until(
        "s1",
        "skcli cluster events | grep 'interrupted .skcli unprotect. of shop was completed'",
    );
    pair.until("s1", SERVES_PLAIN);
}

#[test]
#[ignore = "needs a lab"]
fn an_interrupted_run_waits_for_the_data_disk() {
    let pair = shop();
    pair.run("s1", PROTECT_SHOP);
    pair.wait_healthy();
    pair.run("s1", r"printf '[Service]\nExecStop=sleep 1d\n' | install -Dm644 /dev/stdin /run/systemd/system/shop.service.d/slow.conf; systemctl daemon-reload");
    // After the boot, the directory is as empty as a bare mount point.
    pair.run(
        "s1",
        "echo 'none /var/lib/shop tmpfs defaults' >>/etc/fstab; sync",
    );
    pair.run("s1", "systemd-run --collect skcli unprotect shop --yes; while systemctl -q is-active shop; do sleep 0.01; done");
    pair.cut("s1");
    let is_stalled = |why| {
        format!(
            "! skcli cluster check >/tmp/status && grep 'cannot start its application: {why}' /tmp/status"
        )
    };
    pair.until("s2", &is_stalled("s1 has the newest data, and is down"));
    pair.power_on("s1");
    pair.until("s1", &is_stalled("the copy of s1 is missing"));
    pair.fails("s1", "skcli unprotect shop --yes", "/var/lib/shop");
    pair.run(
        "s1",
        "sed -i '$d' /etc/fstab; sync; ! systemctl is-active shop",
    );
    pair.cut("s1");
    pair.power_on("s1");
    pair.until("s1", SERVES_PLAIN);
    pair.wait_healthy();
}

#[test]
#[ignore = "needs a lab"]
fn settings_are_compared_and_units_are_fenced() {
    let pair = shop();
    pair.run("s1", PROTECT_SHOP);
    pair.run("s1", "echo '30 2 * * * shop /bin/true' >/etc/cron.d/report");
    pair.fails(
        "s1",
        "skcli cluster check",
        "the cron jobs in /etc/cron.d/report",
    );
    pair.run("s1", "rm /etc/cron.d/report");
    pair.run("s1", r"printf '[Unit]\nRequires=shop.service\n[Service]\nExecStart=python3 -m http.server 8111\n' >/etc/systemd/system/till.service; systemctl start till");
    pair.until(
        "s1",
        "! skcli cluster check >/tmp/status && grep 'till.service would not follow' /tmp/status",
    );
    pair.run(
        "s1",
        "systemctl stop till; rm /etc/systemd/system/till.service",
    );
    pair.wait_healthy();
    compare_settings(&pair);
    pair.run("s1", "cd; skcli export >exported.yaml; skcli module config shop --export shop; skcli apply exported.yaml | grep 'nothing was changed'");

    // A primary without its lease is frozen, and then killed. `cgroup.events` does not confirm that while a process waits for the mirror.
    pair.run("s1", "umount -l /mnt/nas; ip link set lan1 down; cd /sys/fs/cgroup/system.slice
        for unit in shop.service */postgresql@17-main.service; do until grep 1 $unit/cgroup.freeze; do [ -d $unit ]; sleep 0.02; done; done");
    pair.until("s2", SERVES);
    pair.run("s1", "ip link set lan1 up");
    pair.until(
        "s1",
        "! pgrep -a -u shop,postgres && systemctl is-system-running",
    );
    pair.guest("s1").reboot().unwrap();
    pair.wait_healthy();

    // Restart=always does not outlive a daemon that stays dead.
    pair.run("s2", "mkdir /run/systemd/system/sidekick.service.d; printf '[Service]\nRestart=no\n' >$_/no.conf; systemctl daemon-reload; pkill -KILL -x sknode");
    pair.until("s1", SERVES);
    pair.run("s2", "! pgrep -a -u shop,postgres");
    pair.run("s2", "systemctl start sidekick");
    pair.wait_healthy();

    pair.run("s1", "pkill -STOP -u postgres");
    pair.until("s1", SERVES);
    pair.wait_healthy();
    pair.cut("s2");
    pair.until("s1", "skcli module state -q shop || [ $? = 2 ]");
    pair.run("s1", "skcli unprotect shop --yes");
    pair.power_on("s2");
    pair.until("s1", SERVES_PLAIN);
    pair.run(
        "s2",
        "systemctl is-system-running --wait; ! pgrep -a -u shop,postgres",
    );
}

fn compare_settings(pair: &Pair) {
    pair.run("s1", "sed -i s/swordfish-1/swordfish-3/ /etc/shop/shop.env");
    pair.fails("s1", "skcli cluster check", "skcli module match shop");
    assert!(
        pair.run("s2", "skcli module match shop --dry-run")
            .contains("+ TOKEN=swordfish-3")
    );
    pair.run("s1", "cd; skcli support support.zip; python3 -m zipfile -e support.zip support; ! grep -r swordfish support");
    pair.run("s1", "skcli module swap shop --wait 60");
    pair.fails("s2", "skcli module match shop --yes", "use --from s1");
    pair.run("s2", "skcli module match shop --from s1 --yes; grep swordfish-3 /etc/shop/shop.env; grep -r swordfish-1 /var/lib/sidekick/replaced");
    pair.run("s1", "skcli module swap shop --wait 60");
    pair.run(
        "s2",
        "systemctl revert postgresql@17-main; usermod --uid 555 shop",
    );
    pair.fails("s1", "skcli cluster check", "drop-in was removed");
    pair.run("s1", "skcli module match shop --yes");
    pair.wait_healthy();
    for server in ["s1", "s2"] {
        pair.run(
            server,
            "! journalctl -u sidekick -u sidekick-console | grep swordfish",
        );
    }
}

#[test]
#[ignore = "needs a lab"]
fn a_web_site_and_a_socket_follow_a_reboot() {
    let pair = Pair::boot(
        Image::Debian13,
        "nginx-light",
        r#"cd /etc/systemd/system
        printf '[Socket]\nListenStream=8003\nAccept=yes\n' >tick.socket
        printf '[Service]\nExecStart=/usr/local/bin/tick\nStandardOutput=socket\nStateDirectory=counter\n' >tick@.service
        printf '#!/bin/sh\ncd $STATE_DIRECTORY; echo >>ticks; wc -l <ticks\n' | install /dev/stdin /usr/local/bin/tick
        systemctl start tick.socket; cat </dev/tcp/127.0.0.1/8003"#,
    );
    pair.run(
        "s1",
        "skcli protect nginx tick.socket --address 10.77.1.100 --yes",
    );
    pair.run("s1", "echo new >/var/www/html/index.html
        openssl req -x509 -newkey ed25519 -nodes -subj /CN=shop -keyout /etc/ssl/private/shop.key -out /etc/ssl/shop.crt
        echo 'server { listen 443 ssl; root /var/www/html; ssl_certificate /etc/ssl/shop.crt; ssl_certificate_key /etc/ssl/private/shop.key; }' >/etc/nginx/sites-enabled/tls
        systemctl reload nginx");
    assert!(
        pair.run("s1", "skcli module match nginx --dry-run")
            .contains("(a private key)")
    );
    pair.run("s1", "skcli module match nginx --yes");
    pair.wait_healthy();
    pair.guest("s1").reboot().unwrap();
    assert_eq!(
        pair.until(
            "s1",
            "curl -fskm 3 https://10.77.1.100; cat </dev/tcp/10.77.1.100/8003"
        ),
        "new\n2"
    );
    // The daemon, and not the shutdown, has stopped the application.
    assert_eq!(pair.run("s1", "journalctl -b -1 -u sidekick -u nginx | grep -o -e step=StopApplication -e 'Stopping nginx' | tail -n 1"), "Stopping nginx");
    pair.wait_healthy();
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_standby_without_its_disk_can_be_protected_again() {
    let pair = Pair::boot(
        Image::Debian13,
        "",
        r"mkdir -p /srv/disk/uploads; (cd /srv/disk/uploads; seq 300 | xargs touch)
        printf '[Service]\nExecStart=python3 -m http.server -d /var/lib/shop 8080\nStateDirectory=shop\n' >/etc/systemd/system/shop.service
        mkdir /var/lib/shop; echo 1 >/var/lib/shop/index.html; systemctl start shop",
    );
    pair.until("s1", SERVES_PLAIN);
    pair.run(
        "s2",
        "mkdir /srv/disk; mount -t tmpfs -o nr_inodes=100 none /srv/disk",
    );
    let protect = "skcli protect shop --address 10.77.1.100 --yes";
    let with_uploads = format!("{protect} --dir /srv/disk/uploads");
    pair.fails("s1", &with_uploads, "No space left on device");
    pair.run("s2", "mount -o remount,nr_inodes=1000 /srv/disk");
    pair.run("s2", "skcli module start shop --wait 60");

    pair.cut("s2");
    pair.power_on("s2");
    pair.until("s1", "skcli module status shop | grep -F /srv/disk/uploads");
    pair.run("s1", "skcli unprotect shop --yes");
    pair.until("s1", SERVES_PLAIN);
    pair.run("s1", protect);
    pair.wait_healthy();
    pair.run("s1", "skcli module switchover shop --wait 60");
    pair.until("s2", SERVES);
}
