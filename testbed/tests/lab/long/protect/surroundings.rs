//! What a service needs besides its own files: other services, the settings of its host, and its addresses.

use testbed::guest::Image;
use testbed::lab::CLIENT;

use super::{DEADLINE, Pair};

/// Its unit names no database, and its page shows the rows of one.
const TILL: &str = r#"useradd --system till; runuser -u postgres -- sh -ec 'createuser till; createdb -O till till'
runuser -u till -- psql -qc "CREATE TABLE sales AS SELECT 'first' AS item"
mkdir /opt/till; cat >/opt/till/server.py <<'END'
import http.server, subprocess
database = subprocess.Popen(["psql", "-qAt"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
class Page(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        database.stdin.write(b"SELECT string_agg(item, ' ') FROM sales;\n")
        rows = database.stdout.readline()
        self.send_response(200); self.end_headers(); self.wfile.write(rows)
http.server.HTTPServer(("", 8080), Page).serve_forever()
END
printf '[Service]\nUser=till\nExecStart=python3 /opt/till/server.py\n[Install]\nWantedBy=multi-user.target\n' >/etc/systemd/system/till.service
systemctl -q enable --now till; mkdir /srv/receipts; echo 1 >/srv/receipts/1"#;
/// As a package would install it on both servers.
const FRONT: &str = r"mkdir /opt/front; echo Welcome >/opt/front/index.html
printf 'Alias /front /opt/front\n<Directory /opt/front>\nRequire all granted\n</Directory>\n' >/etc/apache2/conf-available/front.conf";
/// A gateway with a tunnel, which echoes datagrams, and renames each from a temporary directory into its data. Its account logs in with SSH.
const GATEWAY: &str = r#"useradd --system --create-home --shell /bin/sh gate; install -d -o gate /home/gate/.ssh /var/lib/gate
ssh-keygen -qN '' -f /root/key; install -o gate /root/key.pub /home/gate/.ssh/authorized_keys
mkdir /opt/gate; cat >/opt/gate/server.py <<'END'
import shutil, socket
tunnel = open("/dev/net/tun")
server = socket.socket(type=socket.SOCK_DGRAM); server.bind(("0.0.0.0", 1194))
while True:
    data, client = server.recvfrom(1500)
    open("/var/tmp/datagram", "wb").write(data); shutil.move("/var/tmp/datagram", "/var/lib/gate/last")
    server.sendto(data, client)
END
printf '[Service]\nUser=gate\nStateDirectory=gate\nExecStart=python3 /opt/gate/server.py\n' >/etc/systemd/system/gate.service
chmod a+rw /dev/net/tun; systemctl start gate
echo net.core.somaxconn = 777 >/etc/sysctl.d/gate.conf; sysctl -qp /etc/sysctl.d/gate.conf; sysctl -q net.ipv4.ip_forward=1
ln -sf /usr/share/zoneinfo/Europe/Paris /etc/localtime; echo LANG=POSIX >/etc/default/locale"#;
const NAT: &str = "echo 'table ip nat { chain out { type nat hook postrouting priority srcnat; ip saddr 10.8.0.0/24 masquerade; }; }' >>/etc/nftables.conf
    systemctl -q enable nftables; systemctl restart nftables";

impl Pair {
    /// Waits for a finding with `text`, and runs its command as it is printed.
    #[track_caller]
    pub(super) fn follow_advice(&self, server: &str, text: &str) {
        self.wait_reported(server, text);
        let find = format!(
            r"grep -A 1 -F -e '{text}' /tmp/status | sed -n 's/^ *next: \([^#]*\).*/\1/p' | head -n 1"
        );
        let command = self.run(server, &find);
        let yes = if command.starts_with("skcli") {
            "--yes"
        } else {
            ""
        };
        self.run(server, &format!("{} {yes}", command.trim()));
    }

    #[track_caller]
    fn wait_echo(&self, address: &str) {
        let script = format!(
            "bash -c 'exec 3<>/dev/udp/{address}/1194; echo hello >&3; timeout 1 head -n 1 <&3' | grep -x hello"
        );
        let attempt = || {
            self.lab
                .shell_within(CLIENT, &script, DEADLINE)
                .map_err(|error| format!("{error:#}"))
        };
        testbed::wait::until(&script, DEADLINE, attempt).unwrap();
    }
}

#[test]
#[ignore = "needs a lab"]
fn a_module_grows_by_the_services_that_it_uses() {
    let pair = Pair::boot(Image::Whole, "postgresql apache2", TILL);
    pair.on_both(FRONT);
    let protect = "skcli protect till --address 10.77.1.100";
    let connection = "till.service connects to postgresql@17-main.service";
    pair.fails("s1", protect, connection);
    let plan = pair.run("s1", &format!("{protect} --dir /srv/receipts --yes"));
    assert!(plan.contains(&format!("risk: {connection}")), "{plan}");

    // The application is broken on s2, where no connection can be seen.
    pair.wait_reported("s1", connection);
    pair.run("s2", "systemctl stop postgresql");
    pair.run("s1", "skcli module switchover till --wait 120");
    pair.wait_reported("s2", connection);
    pair.fails(
        "s1",
        "skcli module add till --unit postgresql --yes",
        "repeat the command on s2",
    );
    pair.run("s2", "systemctl start postgresql@17-main");
    pair.until("s2", "skcli module status till | grep 'SECOND (Ready)'");
    pair.fails(
        "s2",
        "skcli module add till --unit postgresql --yes",
        "on s1",
    );
    pair.follow_advice("s1", connection);
    pair.wait_healthy();
    assert!(
        pair.run("s1", "skcli module add till --unit postgresql --yes")
            .contains("nothing to do")
    );
    pair.run("s2", "! systemctl is-active postgresql@17-main");

    pair.run("s1", "a2enconf -q front; systemctl reload apache2");
    pair.run(
        "s1",
        "skcli module add till --unit apache2 --local /var/cache/apache2 --dry-run",
    );
    pair.run("s1", "skcli module add till --unit apache2 --test http://10.77.1.100/front/ --expect Welcome --yes");
    pair.wait_healthy();
    pair.until("s1", "skcli module status till | grep 'it passes its test'");

    pair.run(
        "s1",
        "skcli module add till --test 'grep -x s1 /etc/hostname' --yes",
    );
    pair.wait_healthy();
    pair.fails("s1", "skcli module drill till", "its test fails");
    pair.run("s1", "skcli module add till --test none --yes");
    pair.until("s1", "skcli module drill till");

    pair.run(
        "s1",
        "runuser -u till -- psql -qc \"INSERT INTO sales VALUES ('second')\"",
    );
    pair.cut("s1");
    pair.until(
        "s2",
        "curl -fsm 2 10.77.1.100:8080 | grep -x 'first second'",
    );
    pair.until("s2", "curl -fsm 2 10.77.1.100/front/ | grep Welcome");
    pair.power_on("s1");
    pair.wait_healthy();
}

#[test]
#[ignore = "needs a lab"]
fn a_gateway_keeps_its_replies_and_the_settings_of_its_host() {
    let pair = Pair::boot(
        Image::Whole,
        "openssh-server nftables",
        &format!("{GATEWAY}\n{NAT}"),
    );
    let protect = "skcli protect gate --address 10.77.1.100 --dir /home/gate";
    pair.run(
        "s1",
        "touch /var/lib/gate/audit; chattr +a /var/lib/gate/audit",
    );
    pair.wait_echo("10.77.1.1");
    let plan = pair.run("s1", &format!("{protect} --yes"));
    for text in [
        "renames files from /var/tmp to /var/lib/gate",
        "net.core.somaxconn (777 on s1",
        "net.ipv4.ip_forward (1 on s1, 0 on s2)",
        "the time zone (Europe/Paris on s1",
        "the locale (LANG=POSIX on s1",
        "the SSH host key",
        "NAT in the firewall",
    ] {
        assert!(plan.contains(text), "{text}: {plan}");
    }
    for address in ["10.77.1.100", "10.77.1.1"] {
        pair.wait_echo(address);
    }

    pair.follow_advice("s1", "net.core.somaxconn");
    pair.wait_reported("s1", "differ in NAT in the firewall");
    pair.run("s2", &format!("{NAT}; chmod a+rw /dev/net/tun"));
    pair.wait_healthy();
    assert!(
        pair.run("s1", "skcli module match gate --host-settings --yes")
            .contains("of gate match")
    );
    let in_effect = "sysctl net.core.somaxconn net.ipv4.ip_forward; date +%Z; systemctl show-environment | grep LANG
        ssh-keyscan -qt ed25519 localhost";
    let expected = pair.run("s1", in_effect);
    assert_eq!(pair.run("s2", in_effect), expected);
    pair.run(
        "s2",
        "sysctl -q net.core.somaxconn=4096; /usr/lib/systemd/systemd-sysctl --prefix=/net/core",
    );
    assert_eq!(pair.run("s2", in_effect), expected);

    let is_append_only =
        "cd /var/lib/gate; date >>audit; lsattr audit | grep '^-*a'; ! rm -f audit";
    pair.run("s1", is_append_only);
    pair.cut("s1");
    pair.wait_echo("10.77.1.100");
    pair.run("s2", is_append_only);
    pair.power_on("s1");
    pair.until("s2", "skcli module status gate | grep 'SECOND (Ready)'");
    pair.run("s2", "skcli unprotect gate --yes");
    for server in ["s1", "s2"] {
        pair.until(server, is_append_only);
        pair.run(server, "chattr -a /var/lib/gate/audit");
    }
}

/// It listens only at the address of its server, asks another service for each page, and reads a setting through a link.
const KIOSK: &str = r#"mkdir -p /opt/kiosk /var/lib/kiosk /etc/web/{available,enabled}; echo 1 >/var/lib/kiosk/sales
cat >/opt/kiosk/server.py <<'END'
import glob, http.server, os, socket, subprocess
class Page(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/all":
            socket.create_connection(("127.0.0.1", 8099)).close()
            socket.socket(type=socket.SOCK_DGRAM).sendto(b"sale", ("127.0.0.1", 8125))
            subprocess.Popen(["/usr/local/lib/print/label", "1d"])
            [open(path).read() for path in glob.glob("/etc/web/enabled/*")]
        self.send_response(200); self.end_headers(); self.wfile.write(b"kiosk")
http.server.HTTPServer(("10.77.1.1", 8080), Page).serve_forever()
END
printf '[Service]\nStateDirectory=kiosk\nExecStart=python3 /opt/kiosk/server.py\n' >/etc/systemd/system/kiosk.service
printf '[Service]\nExecStart=python3 -m http.server -d /tmp 8099\n' >/etc/systemd/system/rates.service
printf '[Service]\nExecStart=python3 -c "from socket import *; import time; held = socket(type=SOCK_DGRAM); held.bind((str(), 8125)); time.sleep(9999)"\n' >/etc/systemd/system/tally.service
systemctl start kiosk rates tally"#;

#[test]
#[ignore = "needs a lab"]
fn a_service_keeps_the_address_of_its_server_and_shows_what_it_uses_briefly() {
    let pair = Pair::boot(Image::Whole, "postgresql apache2", KIOSK);
    let protect = "skcli protect kiosk --address 10.77.1.1 --yes";
    pair.fails("s1", protect, "ip address add NEW/24 dev lan1");
    pair.run(
        "s1",
        "ip address add 10.77.1.11/24 dev lan1; skcli cluster set s1 --address 10.77.1.11
        sed -i s,10.77.1.1/,10.77.1.11/, /etc/network/interfaces.d/lans",
    );
    pair.wait_healthy();
    let serves = "curl -fsm 2 10.77.1.1:8080 | grep kiosk";

    // It refuses to start on a mirror, so the address returns to the server.
    pair.run("s1", r"printf '[Service]\nExecStartPre=sh -c \x27! mountpoint /var/lib/kiosk\x27\n' >>/etc/systemd/system/kiosk.service; systemctl daemon-reload");
    pair.fails("s1", protect, "has 10.77.1.1 only until its next boot");
    pair.until("s2", serves);
    pair.run(
        "s1",
        "sed -i /mountpoint/d /etc/systemd/system/kiosk.service; systemctl daemon-reload",
    );
    let plan = pair.run(
        "s1",
        &protect.replace("--yes", "--dry-run --replace-standby"),
    );
    assert!(
        plan.lines().count() <= 24 && plan.contains("s1 remains at 10.77.1.11"),
        "{plan}"
    );
    pair.run("s1", &format!("{protect} --replace-standby"));
    pair.until("s2", serves);
    pair.wait_healthy();

    pair.on_both("mkdir -p /etc/web/{available,enabled}; echo on >/etc/web/available/front; install -D /bin/sleep /usr/local/lib/print/label");
    pair.run("s1", "ln -s ../available/front /etc/web/enabled; echo >>/usr/local/lib/print/label; curl -fsm 5 10.77.1.1:8080/all");
    pair.wait_reported(
        "s1",
        "kiosk.service connects to rates.service at 127.0.0.1:8099",
    );
    pair.wait_reported("s1", "the same build of /usr/local/lib/print/label");
    pair.run("s1", "systemctl stop rates");
    pair.wait_reported(
        "s1",
        "kiosk.service connects to tally.service at 127.0.0.1:8125",
    );
    pair.run("s1", "systemctl stop tally");
    pair.run("s2", "echo >>/usr/local/lib/print/label");
    pair.follow_advice("s1", "/etc/web/enabled/front");
    pair.wait_healthy();

    pair.cut("s1");
    pair.until("s2", &format!("test -L /etc/web/enabled/front && {serves}"));
    pair.power_on("s1");
    pair.wait_healthy();
    pair.run("s1", serves);
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_name_and_an_authority_that_are_added_later_reach_the_standby() {
    let setup = "install -D /dev/null /var/lib/clock/state; echo 10.77.1.1 here >>/etc/hosts
        printf '[Service]\\nExecStart=sleep 1d\\nStateDirectory=clock\\n' >/etc/systemd/system/clock.service; systemctl start clock";
    let pair = Pair::boot(Image::Whole, "ca-certificates openssl", setup);
    pair.run(
        "s2",
        "printf '10.77.1.2 here\\n10.9.0.4 ledger archive\\n' >>/etc/hosts",
    );
    pair.run("s1", "skcli protect clock --address 10.77.1.100 --yes");
    pair.wait_healthy();

    pair.run("s1", "printf '10.9.0.5 ledger\\n10.77.1.1 shop\\n' >>/etc/hosts; cd /usr/local/share/ca-certificates; mkdir office
        openssl req -x509 -newkey ed25519 -nodes -subj /CN=Office -keyout office/root.crt -out office/root.crt 2>/dev/null; update-ca-certificates");
    pair.wait_reported("s1", "the certificate authority office/root.crt");
    pair.follow_advice(
        "s1",
        "ledger in /etc/hosts (10.9.0.5 on s1, 10.9.0.4 on s2)",
    );
    pair.wait_healthy();
    let in_effect = "for name in ledger archive here shop; do getent hosts $name | cut -d ' ' -f 1; done
        cd /usr/local/share/ca-certificates/office; openssl verify root.crt; grep -c KEY root.crt || true";
    assert_eq!(
        pair.run("s2", in_effect),
        "10.9.0.5\n10.9.0.4\n10.77.1.2\n10.77.1.2\nroot.crt: OK\n0"
    );
}
