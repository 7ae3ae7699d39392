//! `skcli protect --whole-server`, with a standby that has none of the applications.

mod cost;
mod crashes;
mod docker;
mod health;
mod operations;
mod refusals;

use testbed::guest::Image;
use testbed::lab::CLIENT;
use testbed::wait;

use super::{DEADLINE, Pair};

const OF_HOST: &str = "apt-get install --no-install-recommends systemd-container rsync";
/// The lab mounts these two directories in each server.
const PROTECT: &str =
    "skcli protect --whole-server --name office --local /mnt/packages --local /vagrant";
const INSIDE: &str = "skcli module exec office --";
const ARCHIVE: &str = "mkdir -p /srv/archive; echo kept >/srv/archive/page; fallocate --length 520M /srv/archive/tape
    printf '[Service]\nExecStart=python3 -m http.server -d /srv/archive 8081\n[Install]\nWantedBy=multi-user.target\n' >/etc/systemd/system/archive.service
    systemctl --quiet enable --now archive";
/// Like many services in Java, it exits with an error when it is asked to stop.
const STUBBORN: &str = r#"printf '[Service]\nExecStart=sh -c "trap \\"exit 143\\" TERM; sleep 1d & wait"\n' >/etc/systemd/system/stubborn.service
    systemctl start stubborn"#;
/// It fails in a system, after writing to a renamed and to a copied directory.
const PICKY: &str = r#"printf '[Service]\nExecStart=sh -c "[ ! -e /etc/sidekick-boot ] && exec sleep 1d; echo inside >/srv/archive/note; sync -f /srv; echo inside >/etc/note; sync -f /etc; exit 1"\n' \
    >/etc/systemd/system/picky.service; systemctl start picky"#;
const SERVES: &str = "curl -fsm 2 10.77.1.100:8081/page | grep -x kept";
const SERVES_PLAIN: &str = "curl -fsm 2 10.77.1.1:8081/page | grep -x kept";

impl Pair {
    /// Only s1 has `packages`, and has run `setup`.
    fn of_office(packages: &str, setup: &str) -> Pair {
        let pair = Pair::prepared(Image::Whole, [&format!("{OF_HOST} {packages}"), OF_HOST]);
        pair.guest("s1").run(setup).unwrap();
        pair.form_cluster();
        pair
    }

    #[track_caller]
    fn convert(&self, address: &str) {
        self.run("s1", &format!("{PROTECT} --address {address} --yes"));
        self.wait_healthy();
    }

    #[track_caller]
    fn inside(&self, server: &str, script: &str) -> String {
        self.run(
            server,
            &format!("{INSIDE} bash -es <<'INSIDE'\n{script}\nINSIDE"),
        )
    }

    #[track_caller]
    fn until_client(&self, script: &str) -> String {
        let attempt = || {
            self.lab
                .shell_within(CLIENT, script, DEADLINE)
                .map_err(|error| format!("{error:#}"))
        };
        wait::until(script, DEADLINE, attempt).unwrap()
    }
}

#[test]
#[ignore = "needs a lab"]
fn everything_works_after_a_power_cut() {
    needs::programs(&["ssh-keyscan"]);
    let setup = [include_str!("shop.sh"), include_str!("office.sh")].concat();
    let pair = Pair::of_office(
        "postgresql exim4-daemon-light swaks openssh-server nftables",
        &setup,
    );
    let host_key = |address| {
        pair.until_client(&format!(
            "ssh-keyscan -t ed25519 {address} | grep -o 'AAAA.*'"
        ))
    };
    let key = host_key("10.77.1.1");
    pair.until_client("curl -fs -X POST 10.77.1.1:8080");
    pair.convert("10.77.1.100");
    pair.run("s1", "! pgrep --ns 1 --nslist pid -u marie python3");
    pair.run("s1", "systemctl start shop || true; ! pgrep --ns 1 --nslist pid postgres && ! systemctl is-active shop && [ ! -e /srv/archive ]");

    pair.inside(
        "s1",
        "useradd --create-home paul; echo 'support: paul' >>/etc/aliases; sync /etc/aliases",
    );
    assert_eq!(pair.until_client("curl -fs -X POST 10.77.1.100:81"), "2");
    pair.inside("s1", "sync /var/lib/shop/receipts");
    pair.cut("s1");
    pair.until_client("[ \"$(curl -fsm 2 10.77.1.100:81)\" = 2 ]");
    pair.until_client(SERVES);
    pair.until_client("curl -fsm 2 10.77.1.100:8082/page | grep -x sold");
    assert_eq!(host_key("10.77.1.100"), key);
    pair.inside("s2", "swaks --silent 2 --server localhost --from a@shop.test --to sales@shop.test,support@shop.test --body letter
        [ $(hostname) = s1 ]; date +%Z | grep CE; grep 1 /proc/sys/net/ipv4/ip_forward");
    pair.until("s2", &format!("{INSIDE} sh -ec 'grep letter /var/mail/marie; grep letter /var/mail/paul; [ $(wc -l </home/marie/boots) = 2 ]'"));
    pair.run("s2", "! id marie && [ ! -e /usr/sbin/exim4 ]");

    pair.power_on("s1");
    pair.wait_healthy();
    pair.run("s1", "! pgrep postgres && ! pgrep exim4 && skcli module verify office && skcli module drill office");
    pair.until_client(SERVES);
}

#[test]
#[ignore = "needs a lab"]
fn release_applications_on_one_server_work_after_a_power_cut() {
    let packages = format!(
        "{OF_HOST} postgresql mariadb-server openssh-server git nftables openvpn kamailio kamailio-mysql-modules sipsak \
        zabbix-server-pgsql zabbix-frontend-php zabbix-sender apache2 libapache2-mod-php php-pgsql jq"
    );
    let pair = Pair::prepared(Image::Whole, [&packages, OF_HOST]);
    for server in ["s1", "s2"] {
        pair.mount_disk(server, "/srv", 2000);
    }
    let suite = include_str!("suite.sh");
    pair.run("s1", &format!("cat >/root/suite <<'SUITE'\n{suite}SUITE"));
    pair.run(
        "s1",
        "AT=10.77.1.1; . /root/suite; setup; store old; verify old",
    );
    pair.form_cluster();
    pair.convert("10.77.1.100");
    let within = |commands| {
        format!("{INSIDE} bash -eo pipefail -c 'AT=10.77.1.100; . /root/suite; {commands}'")
    };
    pair.run(
        "s1",
        &within("verify old; store new; verify new; rm -f ~git/cron; sync /root"),
    );
    pair.cut("s1");
    pair.until("s2", &within("verify old; verify new"));
    pair.until("s2", &within("[ -e ~git/cron ]"));
    pair.run(
        "s2",
        "[ -e /srv/sidekick-systems/office/files/database/PG_VERSION ] && ! command -v psql",
    );
}

#[test]
#[ignore = "needs a lab"]
fn it_is_administered_like_a_server() {
    let pair = Pair::of_office("", &format!("{ARCHIVE}; cp /mnt/packages/nginx* /root"));
    pair.convert("10.77.1.100");
    let boot = || {
        pair.until(
            "s1",
            &format!("{INSIDE} cat /proc/sys/kernel/random/boot_id"),
        )
    };
    let first_boot = boot();

    pair.inside("s1", "systemctl kill --signal KILL archive");
    pair.until_client(SERVES);
    pair.inside("s1", "dpkg -i /root/nginx-common_* /root/nginx_*");
    pair.until_client("curl -fs 10.77.1.100");
    pair.inside(
        "s1",
        "chmod -x /usr/sbin/nginx; systemctl kill --signal KILL nginx",
    );
    pair.wait_reported("s1", "nginx.service does not run");
    pair.inside("s1", "chmod +x /usr/sbin/nginx");
    pair.wait_healthy();
    for (fault, repair) in [
        ("link set lan1 down", "link set lan1 up"),
        (
            "address flush dev lan1",
            "address add 10.77.1.100/24 dev lan1",
        ),
    ] {
        pair.inside("s1", &format!("ip {fault}"));
        pair.wait_reported("s1", "has lost the address");
        pair.inside("s1", &format!("ip {repair}"));
        pair.wait_healthy();
    }
    assert_eq!(boot(), first_boot);

    pair.inside("s1", "systemd-run --on-active=1 systemctl reboot");
    pair.until(
        "s1",
        &format!("{INSIDE} grep -v {first_boot} /proc/sys/kernel/random/boot_id"),
    );
    pair.until_client(SERVES);
    pair.inside("s1", "systemd-run --on-active=1 systemctl poweroff");
    pair.wait_reported("s1", "powered off");
    pair.run(
        "s1",
        "skcli module failures office | grep ': 0;'; skcli module restart office --wait 60",
    );
    pair.wait_healthy();

    pair.inside("s1", STUBBORN);
    pair.wait_healthy();
    pair.inside(
        "s1",
        "systemctl stop stubborn; systemctl is-failed stubborn",
    );
    pair.wait_healthy();
    pair.run("s1", "skcli module switchover office --wait 60");
    pair.run(
        "s1",
        "systemctl start sidekick-system-office; ! pgrep systemd-nspawn && ! pgrep nginx",
    );
    pair.wait_healthy();
    pair.inside(
        "s2",
        "! systemctl is-active stubborn && journalctl -b -1 | grep 'Stopped nginx'",
    );
    pair.until_client(&format!("{SERVES} && curl -fs 10.77.1.100"));
    pair.wait_healthy();
    pair.run("s2", "skcli unprotect office --yes; for _ in 1 2 3; do timeout 30 systemctl restart sidekick-system-office; done");
    pair.until_client(SERVES);
    pair.cut("s2");
    pair.power_on("s2");
    pair.until_client(SERVES);
    pair.fails(
        "s1",
        &format!("{PROTECT} --address 10.77.1.100 --yes"),
        "may be stale",
    );
    pair.until("s2", &format!("{PROTECT} --address 10.77.1.100 --yes"));
    pair.wait_healthy();
    pair.cut("s2");
    pair.until_client(SERVES);
}

#[test]
#[ignore = "needs a lab"]
fn a_hung_daemon_leaves_its_system_without_a_network() {
    let pair = Pair::of_office("", &ARCHIVE.replace("520M", "1M"));
    pair.convert("10.77.1.100");
    let link = "ip -netns sidekick-system-office link show lan1";
    pair.run(
        "s1",
        &format!("{link} | grep LOWER_UP; pkill -STOP -x sknode"),
    );
    pair.until("s2", &format!("{INSIDE} true"));
    pair.run("s1", &format!("{link} | grep NO-CARRIER"));
    pair.until_client(SERVES);
    pair.run("s1", "pkill -CONT -x sknode");
    pair.wait_healthy();
    pair.run("s1", "! pgrep -f 'http[.]server -d' && ! pgrep -x ip");
}

#[test]
#[ignore = "needs a lab"]
fn a_service_that_fails_inside_undoes_the_conversion() {
    let pair = Pair::of_office("", &format!("{ARCHIVE}; {PICKY}"));
    let command = format!("{PROTECT} --address 10.77.1.100 --yes");
    pair.fails(
        "s1",
        &format!("{command} --without absent"),
        "there is no unit",
    );
    pair.run(
        "s1",
        &format!(
            "systemd-run --unit=attempt --property=StandardError=file:/root/refusal {command}"
        ),
    );
    pair.until("s1", &format!("{INSIDE} test -e /etc/note"));
    pair.until("s1", "grep 'picky.service is' /root/refusal");
    pair.until_client(SERVES_PLAIN);
    pair.run("s1", "systemctl is-active picky; grep inside /etc/note /srv/archive/note -c | grep -c :1 | grep -x 2; [ ! -e /etc/sidekick-boot ]");

    pair.run("s1", &format!("{command} --without picky"));
    pair.wait_healthy();
    pair.until_client(SERVES);
    pair.run("s1", "systemctl is-active picky");
}

/// Goal: what the stop would take long to copy keeps its inode, although the host's syslog has files open beside it.
#[test]
#[ignore = "needs a lab"]
fn regression_large_files_are_not_copied_during_the_stop() {
    let setup = r#"mkdir /srv/archive/log; head -c 100M /dev/zero >/srv/archive/log/messages; fallocate --length 520M /var/log/shop.log
        chown daemon: /var/log/shop.log; chmod 640 /var/log/shop.log
        echo 'local5.* /srv/archive/log/messages' >/etc/rsyslog.d/archive.conf; systemctl restart rsyslog
        printf '[Service]\nExecStart=sh -c "until [ -e /etc/sidekick-boot ]; do logger -p local5.info line $((n+=1)); sleep 0.1; done; exec sleep 1d"\n' \
            >/etc/systemd/system/talker.service; systemctl start talker"#;
    let pair = Pair::of_office("rsyslog", &format!("{ARCHIVE}; {setup}"));
    let before = pair.run("s1", "stat -c %i /srv/archive/tape /var/log/shop.log");
    pair.convert("10.77.1.100");
    let files = "/sidekick-systems/office/files";
    let beneath = format!(
        "unshare --mount sh -ec 'mount --bind / /mnt; cd /mnt{files}; stat -c %i srv/archive/tape var/log/shop.log'"
    );
    assert_eq!(pair.run("s1", &beneath), before);
    pair.run(
        "s1",
        &format!("cmp {{,{files}}}/srv/archive/log/messages; stat -c '%s %U %a' /var/log/shop.log | grep -x '0 daemon 640'"),
    );
    pair.cut("s1");
    pair.until_client(SERVES);
}

#[test]
#[ignore = "needs a lab"]
fn a_log_that_the_host_opens_during_the_copy_is_not_renamed() {
    let setup = r#"fallocate --length 520M /var/log/agent.log
        printf '[Service]\nExecStart=sh -c "until [ -e /sidekick-systems/office/files/etc ]; do sleep 0.1; done; exec sleep 1d >>/var/log/agent.log"\n' \
            >/etc/systemd/system/agent.service; systemctl start agent"#;
    let pair = Pair::of_office("", setup);
    let describe = "stat -c '%i %s' /var/log/agent.log";
    let before = pair.run("s1", describe);
    let command = format!("{PROTECT} --address 10.77.1.100 --without agent --yes");
    let output = pair.run("s1", &command);
    assert!(output.contains("/var/log/agent.log"), "{output}");
    pair.wait_healthy();
    assert_eq!(pair.run("s1", describe), before);
    pair.inside("s1", "du -m --apparent-size /var/log/agent.log | grep ^520");
}

#[test]
#[ignore = "needs a lab"]
fn it_keeps_the_address_of_its_host() {
    let pair = Pair::of_office("", ARCHIVE);
    let command = format!("{PROTECT} --address 10.77.1.1 --yes");
    pair.fails("s1", &command, "ip address add NEW/24 dev lan1");
    pair.run("s1", "ip address add 10.77.1.11/24 dev lan1");
    pair.fails("s1", &command, "skcli cluster set s1 --address 10.77.1.11");
    pair.run("s1", "skcli cluster set s1 --address 10.77.1.11; sed -i s,10.77.1.1/,10.77.1.11/, /etc/network/interfaces.d/lans");
    pair.wait_healthy();
    pair.convert("10.77.1.1");
    pair.until_client(SERVES_PLAIN);
    pair.cut("s1");
    pair.until("s2", &format!("{INSIDE} true"));
    pair.until_client(SERVES_PLAIN);
    pair.power_on("s1");
    pair.wait_healthy();
    pair.until_client(SERVES_PLAIN);
}

#[test]
#[ignore = "needs a lab"]
fn two_servers_protect_each_other() {
    let pair = Pair::of_office("", ARCHIVE);
    pair.run(
        "s2",
        &ARCHIVE.replace("kept", "other").replace("520M", "1M"),
    );
    pair.convert("10.77.1.100");
    pair.run(
        "s2",
        &format!(
            "{} --address 10.77.1.101 --yes",
            PROTECT.replace("office", "branch")
        ),
    );
    pair.wait_healthy();
    let reaches_branch = format!("{INSIDE} curl -fsm 2 10.77.1.101:8081/page | grep -x other");
    pair.until("s1", &reaches_branch);
    pair.cut("s1");
    pair.until("s2", &reaches_branch);
    pair.until_client(&format!(
        "{SERVES} && curl -fsm 2 10.77.1.101:8081/page | grep -x other"
    ));
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_server_can_still_listen_on_all_ipv6_addresses() {
    let listen = r#"perl -MIO::Socket::IP -e 'IO::Socket::IP->new(LocalAddr => "::", LocalPort => 4949, Listen => 1) or die $@'"#;
    let pair = Pair::of_office("", &format!("{listen}; {}", ARCHIVE.replace("520M", "1M")));
    pair.convert("10.77.1.100");
    pair.inside("s1", listen);
    pair.cut("s1");
    pair.until_client(SERVES);
    pair.inside("s2", listen);
}

#[test]
#[ignore = "needs a lab"]
fn a_second_disk_follows() {
    let pair = Pair::prepared(Image::Whole, [OF_HOST; 2]);
    for server in ["s1", "s2"] {
        pair.mount_disk(server, "/srv", 400);
    }
    pair.run("s1", &ARCHIVE.replace("520M", "1M"));
    pair.form_cluster();
    pair.convert("10.77.1.100");
    pair.inside("s1", "echo later >/srv/archive/new; sync /srv/archive/new");
    pair.cut("s1");
    pair.until_client(&format!(
        "{SERVES} && curl -fs 10.77.1.100:8081/new | grep later"
    ));
    pair.run(
        "s2",
        "grep later /srv/sidekick-systems/office/files/archive/new",
    );
}

#[test]
#[ignore = "needs a lab"]
fn a_replaced_host_serves() {
    let pair = Pair::of_office("", &ARCHIVE.replace("520M", "1M"));
    pair.convert("10.77.1.100");
    pair.fails(
        "s1",
        "skcli unprotect former-office --force",
        "would run twice",
    );
    pair.run("s2", "systemctl stop sidekick; sknode --uncover; rm -rf /var/lib/sidekick/* /sidekick-systems /etc/sidekick-systems /etc/systemd/system/sidekick-system-*
        systemctl daemon-reload; systemctl start sidekick; mkdir -p /sidekick-systems/office");
    pair.until("s1", "(skcli cluster state || true) | grep 's2.*DOWN'");
    let token = pair.run("s1", "skcli cluster token");
    let token = token.lines().next().unwrap();
    pair.run(
        "s2",
        &format!("skcli cluster join 10.77.1.1 {token} --replaces s2 --server s2"),
    );
    pair.wait_healthy();
    pair.run("s2", "stat -c %a /sidekick-systems/office | grep -x 700");
    pair.cut("s1");
    pair.until("s2", &format!("{INSIDE} true"));
    pair.until_client(SERVES);
}

/// Goal: what a container would lose silently is refused, fails the proof, or comes along.
#[test]
#[ignore = "needs a lab"]
fn regression_nothing_is_lost_silently() {
    let setup = "mkdir -p /srv/archive/bound /opt/pages; echo bound >/opt/pages/page; mount --bind /opt/pages /srv/archive/bound
        mkdir /srv/archive/own; mount --bind /srv/archive/own /srv/archive/own; echo own >/srv/archive/own/page
        echo 'table ip office { chain in { type filter hook input priority 0; tcp dport 5432 drop; }; }' >/etc/nftables.conf; nft -f /etc/nftables.conf";
    let pair = Pair::of_office(
        "nftables",
        &format!("{}; {setup}", ARCHIVE.replace("520M", "1M")),
    );
    let command = format!("{PROTECT} --address 10.77.1.100 --yes");
    pair.run("s1", "systemd-run --scope --unit=terminal sh -c 'python3 -m http.server -b 127.0.0.1 3000 >/dev/null 2>&1 &'");
    pair.until("s1", "curl -s 127.0.0.1:3000");
    pair.fails(
        "s1",
        &command,
        "listens on port 3000, but no service starts it",
    );
    pair.run("s1", "systemctl stop terminal.scope");
    pair.run(
        "s1",
        &format!(
            "systemd-run --unit=attempt --property=StandardError=file:/root/refusal {command}"
        ),
    );
    pair.until("s1", &format!("{INSIDE} true"));
    pair.until("s1", "grep 'the firewall blocks no port' /root/refusal");
    pair.run(
        "s1",
        "grep own /srv/archive/own/page; systemctl enable nftables",
    );
    pair.convert("10.77.1.100");
    pair.cut("s1");
    pair.until_client("for name in bound own; do curl -fsm 2 10.77.1.100:8081/$name/page | grep -x $name || exit; done");
    pair.inside("s2", "nft list ruleset | grep 5432");
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_kernel_is_updated_inside_and_no_service_starts_on_the_host() {
    // Debian's installer writes this setting for a "targeted" initial RAM disk.
    let setup = "echo MODULES=dep >/etc/initramfs-tools/conf.d/driver-policy; mkdir -p /lib/modules/1; touch /lib/modules/1/modules.{builtin,order}
        echo CONFIG_RD_GZIP=y >/boot/config-1
        printf '[Service]\nExecStart=sleep 1d\n[Install]\nWantedBy=multi-user.target\n' >/etc/systemd/system/seasonal.service";
    let pair = Pair::of_office("initramfs-tools", setup);
    pair.convert("10.77.1.100");
    pair.inside(
        "s1",
        "update-initramfs -c -k 1; systemctl start seasonal; systemctl is-active seasonal",
    );
    pair.run(
        "s1",
        "systemctl start seasonal || true; ! systemctl is-active seasonal",
    );
}

#[test]
#[ignore = "needs a lab"]
fn in_the_console() {
    needs::programs(&["node", "chromium"]);
    let pair = Pair::of_office("", &ARCHIVE.replace("520M", "1M"));
    pair.browse("protect-server.js");
    pair.until_client(SERVES);
}
