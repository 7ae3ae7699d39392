//! `skcli protect --farm` on three booted servers.

use testbed::guest::Image;
use testbed::lab::CLIENT;

use super::{DEADLINE, Pair};

const FORM_CLUSTER: &str = "cat >/root/cluster.yaml <<END
cluster: web
servers: [{name: s1, address: 10.77.1.1}, {name: s2, address: 10.77.1.2}, {name: s3, address: 10.77.1.3}]
END
SIDEKICK_SECRET=6d1f0c9be2a44785a3c0f17d5e8b92c4 skcli apply /root/cluster.yaml";
const SERVERS: [&str; 3] = ["s1", "s2", "s3"];
const SERIAL: &str = "openssl s_client -connect localhost:443 -servername a.test </dev/null 2>/dev/null | openssl x509 -noout -serial";
/// Asks these hosts for both sites until the file `$1` exists. Prints each failure, and then the number of rounds.
const REQUESTS: &str = r#"stop=$1; shift
for ((rounds = 0; rounds < 3000; rounds++)); do
    for host; do
        for site in a.test b.test; do
            page=$(curl -ksSm 10 --resolve $site:443:10.77.1.$host https://$site/ 2>&1)
            [ "$page" = "page of $site" ] || echo "$host: $page"
        done
    done
    [ ! -e "$stop" ] || break
    sleep 0.2
done
echo done"#;

/// No request to `hosts` fails during `action`.
fn while_served(site: &Pair, hosts: &[&str], action: impl FnOnce()) {
    struct Stop(std::path::PathBuf);
    impl Drop for Stop {
        fn drop(&mut self) {
            std::fs::write(&self.0, "").unwrap();
        }
    }
    let file = site.lab.site().directory().join("stop");
    let command = [
        &["bash", "-c", REQUESTS, "-", file.to_str().unwrap()],
        hosts,
    ]
    .concat();
    let output = std::thread::scope(|scope| {
        let client = scope.spawn(|| site.lab.exec(CLIENT, &command, 3 * DEADLINE).unwrap());
        let stop = Stop(file.clone());
        action();
        drop(stop);
        client.join().unwrap()
    });
    std::fs::remove_file(&file).unwrap();
    assert_eq!(output.stdout.trim(), "done", "{}", output.stderr);
}

/// `file` is read by the web server, and `only_on_s1` is a setting that works on no other server.
fn a_web_server_becomes_a_farm(package: &str, unit: &str, file: &str, only_on_s1: &str) {
    let installation = format!("apt-get install --no-install-recommends {package}");
    let site = Pair::in_topology("farm", Image::Services, &[&installation[..]; 3]);
    site.run("s1", include_str!("web.sh"));
    site.on_both("dpkg -i /vagrant/sidekick.deb");
    for server in SERVERS {
        site.run(server, FORM_CLUSTER);
    }
    let protect = format!("skcli protect {unit} --farm --name web --address 10.77.1.100 --yes");
    assert!(site.run("s1", &protect).contains("source: s1"));
    assert!(site.run("s1", &protect).contains("already protected"));
    site.wait_healthy();

    while_served(&site, &["100", "1", "2", "3"], || {
        site.run(
            "s1",
            "renew a.test 2; echo new >/var/www/a.test/new.html; rm /var/www/html/index*",
        );
        site.until(
            "s3",
            "grep new /var/www/a.test/new.html && ! ls /var/www/html/index*",
        );
        for server in SERVERS {
            site.until(server, &format!("{SERIAL} | grep =02"));
        }
        site.wait_healthy();

        site.run("s1", &format!("echo 'nonsense {{' >{file}"));
        site.fails(
            "s1",
            "skcli module match web --yes",
            "the settings have failed on s1",
        );
        site.run("s2", &format!("test ! -e {file}"));
    });
    while_served(&site, &["1", "3"], || {
        site.run("s1", &format!("echo '{only_on_s1}' >{file}"));
        site.fails(
            "s1",
            "skcli module match web --yes",
            "the settings have failed on s2",
        );
        site.run("s3", &format!("test ! -e {file}"));
        site.until("s2", &format!("test ! -e {file} && {SERIAL}"));
        site.run("s1", &format!("rm {file}; skcli module match web --yes"));
        site.wait_healthy();
    });

    // A server that was away gets what it has missed.
    site.cut("s3");
    site.run("s1", "echo later >/var/www/b.test/later.html");
    site.power_on("s3");
    site.until("s3", "grep later /var/www/b.test/later.html");
    site.run("s2", "echo own >/var/www/a.test/new.html");
    site.fails(
        "s1",
        "skcli cluster check",
        "s2 has changed /var/www/a.test/new.html",
    );
    site.run("s1", "skcli module match web --yes");
    site.run(
        "s2",
        "grep new /var/www/a.test/new.html; grep -r own /var/lib/sidekick/replaced",
    );
    site.wait_healthy();

    // A volume with the same files is no change of content, but its unmount must not remove them.
    site.run("s1", "mkdir /var/www/media /srv/disk; echo 1 >/var/www/media/photo; skcli module match web --yes");
    site.run("s1", "cp -a /var/www/media/. /srv/disk; mount --bind /srv/disk /var/www/media; mkdir /run/below; mount --bind /var/www /run/below; rm /run/below/media/photo; umount /run/below");
    site.wait_healthy();
    site.run("s1", "umount /var/www/media");
    site.wait_reported("s1", "the file system at /var/www/media is not mounted");
    site.run("s2", "test -s /var/www/media/photo");
    site.run(
        "s1",
        "cp -a /srv/disk/. /var/www/media; skcli module match web --yes",
    );
    site.wait_healthy();

    // A former source gets what it has missed too.
    site.cut("s1");
    site.run("s2", "echo hotfix >/var/www/b.test/later.html");
    site.until("s2", "skcli module match web --from s2 --yes");
    site.power_on("s1");
    site.until("s1", "grep hotfix /var/www/b.test/later.html");
    site.wait_healthy();

    site.run("s1", "skcli unprotect web --yes");
    site.on_both(&format!(
        "test ! -e /etc/systemd/system/{unit}.service.d/zz-sidekick.conf; systemctl restart {unit}"
    ));
    while_served(&site, &["1", "2", "3"], || {});
}

#[test]
#[ignore = "needs a lab"]
fn nginx_becomes_a_farm() {
    let file = "/etc/nginx/conf.d/more.conf";
    a_web_server_becomes_a_farm(
        "nginx-light",
        "nginx",
        file,
        "server { listen 10.77.1.1:8080; }",
    );
}

#[test]
#[ignore = "needs a lab"]
fn apache_becomes_a_farm() {
    let file = "/etc/apache2/conf-enabled/more.conf";
    a_web_server_becomes_a_farm("apache2", "apache2", file, "Listen 10.77.1.1:8080");
}

#[test]
#[ignore = "needs a lab"]
fn an_application_that_writes_is_told_that_it_needs_a_mirror() {
    let pair = Pair::boot(Image::Debian13, "postgresql", include_str!("shop.sh"));
    pair.fails(
        "s1",
        "skcli protect shop postgresql --farm --address 10.77.1.100 --dry-run",
        "is a database, which needs a mirror",
    );
    pair.run("s1", r#"install -D /dev/stdin /opt/inbox/serve <<'END'
#!/usr/bin/python3
import http.server
class Handler(http.server.SimpleHTTPRequestHandler):
    def do_POST(self):
        open("/var/lib/inbox/letter", "w").write("dear")
        self.do_GET()
http.server.HTTPServer(("", 8090), Handler).serve_forever()
END
        printf '[Service]\nExecStart=/opt/inbox/serve\nStateDirectory=inbox\n' >/etc/systemd/system/inbox.service
        systemctl start inbox; cp -r /opt/inbox /mnt/nas"#);
    pair.run("s2", "cp -r /mnt/nas/inbox /opt");
    pair.until("s1", "curl -fs localhost:8090");
    let plan = pair.run(
        "s1",
        "skcli protect inbox --farm --address 10.77.1.100 --yes",
    );
    assert!(
        plan.contains("it may keep data in /var/lib/inbox"),
        "{plan}"
    );
    pair.wait_healthy();
    pair.run("s2", "curl -fsX POST localhost:8090");
    pair.wait_reported("s1", "inbox writes data that only s2 has");
    pair.run("s1", "skcli module add inbox --local /var/lib/inbox --yes");
    pair.wait_healthy();
}

#[test]
#[ignore = "needs a lab"]
fn regression_an_interrupted_farm_is_undone() {
    const PROTECT: &str = "skcli protect nginx --farm --name web --address 10.77.1.100 --yes";
    let pair = Pair::boot(
        Image::Services,
        "nginx-light",
        "echo shop >/var/www/html/index.html",
    );
    pair.run("s2", r"printf '[Service]\nExecStartPre=touch /run/starting\nExecStartPre=sleep 3\n' | install -Dm644 /dev/stdin /run/systemd/system/nginx.service.d/slow.conf; systemctl daemon-reload");
    let first_start = pair.run("s1", "systemctl show -P InvocationID nginx");
    pair.run("s1", &format!("systemd-run --collect {PROTECT}"));
    pair.until("s2", "[ -e /run/starting ]");
    pair.run("s1", "systemctl kill --signal KILL sidekick");

    pair.until(
        "s1",
        "skcli cluster events | grep 'interrupted .skcli protect. of web was undone'",
    );
    pair.on_both("! ip address | grep -F 10.77.1.100 && ! skcli module list | grep -w web");
    assert_eq!(
        pair.run("s1", "systemctl show -P InvocationID nginx"),
        first_start
    );
    pair.run("s1", PROTECT);
    pair.wait_healthy();
}
