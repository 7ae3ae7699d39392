//! What a service needs of its host, outside its own files.

use testbed::guest::Image;

use super::Pair;

/// Each page needs a rule of sudo, an alternative, a file of the host, a file among the packages, and the home of the person whom it names.
const DESK: &str = r#"useradd --system desk; install -D /dev/null /var/lib/desk/state
for name in ann bob; do useradd --create-home $name; chmod 755 /home/$name; done; mkdir /home/ann/pages; echo hello >/home/ann/pages/index
mkdir /opt/desk; cat >/opt/desk/server.py <<'END'
import http.server, subprocess
class Page(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        script = "sudo -n whoami; stamp; grep -x /usr/sbin/nologin /etc/shells; cat /usr/lib/desk/hook; ls -d ~bob; cat ~ann/pages/index; sleep 0.2"
        self.send_response(200); self.end_headers()
        if self.path == "/all":
            self.wfile.write(subprocess.run(["bash", "-c", script], capture_output=True).stdout)
http.server.HTTPServer(("", 8080), Page).serve_forever()
END
printf '[Service]\nUser=desk\nStateDirectory=desk\nExecStart=python3 /opt/desk/server.py\n' >/etc/systemd/system/desk.service; systemctl start desk"#;
/// The watcher cannot see the overlay at `/usr` of a guest, so this gives it a directory of the disk, which has no other path.
const PACKAGES: &str = "mkdir /srv/hidden /usr/lib/desk; mount --bind /srv/hidden /usr/lib/desk; mount --make-private /usr/lib/desk
    mount --make-private /; mount -t tmpfs none /srv/hidden; mount --make-shared /";
const CHOICES: &str = "update-alternatives --quiet --install /usr/bin/stamp stamp /usr/bin/false 2
    update-alternatives --quiet --install /usr/bin/stamp stamp /usr/bin/uname 1";

#[test]
#[ignore = "needs a lab"]
fn regression_no_file_of_the_host_is_exempt_once_the_application_needs_it() {
    let pair = Pair::boot(Image::Whole, "sudo", DESK);
    pair.on_both(CHOICES);
    pair.run("s1", &format!("{PACKAGES}; systemctl restart desk"));
    pair.run("s2", "mkdir /usr/lib/desk");
    // Rules for other users, and what the application never reads, may differ.
    pair.run(
        "s1",
        "echo 'admin ALL = NOPASSWD: ALL' >/etc/sudoers.d/admin; echo A=1 >>/etc/environment",
    );
    pair.run("s1", "skcli protect desk --address 10.77.1.100 --yes");
    pair.wait_healthy();

    let page = "curl -fsm 9 10.77.1.100:8080/all";
    pair.run(
        "s1",
        &format!(
            "printf 'Cmnd_Alias WHO = /usr/bin/whoami\\n%%desk ALL = (root) NOPASSWD: WHO\\n' >/etc/sudoers.d/desk
            update-alternatives --quiet --set stamp /usr/bin/uname; echo /usr/sbin/nologin >>/etc/shells; echo hook >/usr/lib/desk/hook
            sysctl -q net.ipv4.ip_unprivileged_port_start=80; {page}"
        ),
    );
    let expected = "root\nLinux\n/usr/sbin/nologin\nhook\n/home/bob\nhello";
    assert_eq!(pair.run("s1", page), expected);
    for finding in [
        "/etc/shells",
        "the sudo rules of desk",
        "the alternative stamp",
        "ip_unprivileged_port_start (80 on s1",
        "/usr/lib/desk/hook",
    ] {
        pair.wait_reported("s1", finding);
    }
    pair.follow_advice("s1", "the sudo rules of desk");
    pair.follow_advice("s1", "/home/ann/pages");
    pair.follow_advice("s1", "the home of bob");
    pair.wait_healthy();
    pair.run("s2", "visudo --check; ! grep -r admin /etc/sudoers.d/zz-*");

    pair.cut("s1");
    assert_eq!(pair.until("s2", page), expected);
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_redis_with_a_password_that_refuses_writes_is_reported() {
    let setup = r#"printf 'requirepass "two words"\nappendonly yes\nbind 0.0.0.0\n' >>/etc/redis/redis.conf; systemctl restart redis-server"#;
    let pair = Pair::boot(Image::Whole, "redis-server", setup);
    pair.run(
        "s1",
        "skcli protect redis-server --address 10.77.1.100 --yes",
    );
    pair.wait_healthy();
    // A directory in the place of the snapshot makes each save fail.
    let redis = "REDISCLI_AUTH='two words' redis-cli";
    pair.run(
        "s1",
        &format!("cd /var/lib/redis; rm -f dump.rdb; mkdir dump.rdb; {redis} bgsave"),
    );
    pair.wait_reported("s1", "it cannot save its data");
    pair.run(
        "s1",
        &format!("rmdir /var/lib/redis/dump.rdb; {redis} bgsave"),
    );
    pair.wait_healthy();
}
