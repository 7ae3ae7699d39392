//! Nothing that Sidekick copies or reverts by itself spoils a file or stops a healthy service.

use std::time::{Duration, Instant};

use testbed::guest::Image;

use super::Pair;

/// A web service that reads its key through an ACL, and its port from a file that it cannot start without.
const SETUP: &str = r#"useradd --system tiny; install -d -o tiny /var/lib/tiny; echo kept >/var/lib/tiny/page; echo PORT=8080 >/etc/default/tiny
mkdir /etc/tiny; echo limit=1 | tee /etc/tiny/main.conf /etc/tiny/both.conf; (umask 077; echo first >/etc/tiny/key)
python3 -c 'import os, pwd, struct
rules = [(1, 6, -1), (2, 4, pwd.getpwnam("tiny").pw_uid), (4, 0, -1), (16, 4, -1), (32, 0, -1)]
os.setxattr("/etc/tiny/key", "system.posix_acl_access", struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *rule) for rule in rules))'
printf '%s\n' [Service] User=tiny StateDirectory=tiny EnvironmentFile=/etc/default/tiny 'ExecStartPre=/bin/cat /etc/tiny/key' \
    'ExecStart=/usr/bin/python3 -m http.server ${PORT} -d /var/lib/tiny' >/etc/systemd/system/tiny.service
systemctl start tiny; until curl -fs localhost:8080; do sleep 0.2; done"#;
const SERVES: &str = "curl -fsm 3 10.77.1.100:8080/page | grep kept";
const HAS_FALLBACK: &str = "ls /var/lib/sidekick/modules/tiny/started-settings.json";

fn protected(options: &str) -> Pair {
    let pair = Pair::boot(Image::Debian13, "", SETUP);
    pair.run(
        "s1",
        &format!("skcli protect tiny --address 10.77.1.100 --file /etc/tiny {options} --yes"),
    );
    pair.wait_healthy();
    pair
}

/// Runs the command that the status prints for `text`, with `--yes`.
fn follow_advice(pair: &Pair, server: &str, text: &str) {
    pair.wait_reported(server, text);
    let advice =
        format!("grep -A 1 -F -e '{text}' /tmp/status | grep -om 1 'skcli module match [^#]*'");
    pair.run(server, &format!("eval \"$({advice}) --yes\""));
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_renewed_key_keeps_its_acl_and_a_removed_file_keeps_its_fallback() {
    let pair = protected("");
    pair.run("s2", "runuser -u tiny cat /etc/tiny/key");
    pair.until("s2", HAS_FALLBACK);
    pair.run("s1", "echo second >/etc/tiny/key");
    pair.until("s2", "runuser -u tiny cat /etc/tiny/key | grep second");
    let listed = pair.run("s1", "skcli module saved tiny --file /etc/tiny/key");
    let set = listed
        .split_whitespace()
        .find(|word| word.ends_with("@tiny"))
        .unwrap();
    pair.run(
        "s1",
        &format!("skcli module restore-files tiny --server s2 --set {set} --yes"),
    );
    pair.run("s2", "runuser -u tiny cat /etc/tiny/key | grep first");
    follow_advice(&pair, "s1", "only s2 has changed /etc/tiny/key");
    pair.wait_healthy();

    pair.run("s1", "mv /etc/default/tiny /root");
    pair.wait_reported("s1", "all or most of /etc/default/tiny has vanished");
    pair.fails("s1", "skcli module match tiny --yes", "--from s1");
    pair.run("s2", "test -e /etc/default/tiny");
    // Even a confirmed removal does not reach the fallback.
    follow_advice(&pair, "s1", "has vanished");
    pair.run(
        "s2",
        "test ! -e /etc/default/tiny; skcli module restart tiny --wait 60",
    );
    pair.until("s1", SERVES);
    pair.wait_reported("s1", "runs with earlier ones");
}

#[test]
#[ignore = "needs a lab"]
fn regression_edits_on_both_sides_of_a_failover_stay_until_the_operator_chooses() {
    let pair = protected("");
    pair.run(
        "s1",
        "echo new >/etc/tiny/customer.conf; echo first >/etc/tiny/both.conf; sync",
    );
    pair.cut("s1");
    pair.until("s2", SERVES);
    pair.run(
        "s2",
        "echo limit=2 | tee /etc/tiny/main.conf /etc/tiny/both.conf",
    );
    pair.power_on("s1");
    pair.until("s1", "grep limit=2 /etc/tiny/main.conf");
    pair.run(
        "s1",
        "grep new /etc/tiny/customer.conf; grep first /etc/tiny/both.conf",
    );
    pair.wait_reported("s2", "s2 and s1 have both changed /etc/tiny/both.conf; only s1 has changed /etc/tiny/customer.conf");
    pair.fails(
        "s2",
        "skcli module match tiny --from s1 --file /etc/motd --yes",
        "does not copy /etc/motd",
    );
    pair.run("s2", "skcli module match tiny --from s1 --file /etc/tiny/customer.conf --yes; grep new /etc/tiny/customer.conf");
    follow_advice(&pair, "s2", "have both changed");
    pair.run(
        "s1",
        "grep limit=2 /etc/tiny/both.conf; skcli module saved tiny | grep '@own .*both.conf'",
    );
    pair.wait_healthy();
}

#[test]
#[ignore = "needs a lab"]
fn regression_settings_that_have_moved_behind_a_link_follow_once_they_are_added() {
    const ADD: &str = "skcli module add tiny --file /opt/conf/tiny";
    let pair = protected("");
    pair.run(
        "s1",
        "mkdir /opt/conf; mv /etc/tiny /opt/conf; ln -s /opt/conf/tiny /etc/tiny",
    );
    pair.wait_reported("s1", ADD);
    pair.fails("s1", "skcli module match tiny --yes", ADD);
    pair.run("s2", "test ! -L /etc/tiny; grep limit /etc/tiny/main.conf");
    pair.run("s1", &format!("{ADD} --yes; skcli module match tiny --yes"));
    pair.run("s2", "test -L /etc/tiny; grep limit /etc/tiny/main.conf");
    pair.wait_healthy();
    pair.cut("s1");
    pair.until("s2", SERVES);
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_killed_database_does_not_get_its_former_access_rules_back() {
    const HBA: &str = "/etc/postgresql/17/main/pg_hba.conf";
    const CONNECTS: &str = "psql -w -h 10.77.1.100 -U postgres -c 'select 1'";
    let setup = format!(
        "echo 'host all all samenet trust' >>{HBA}; pg_conftool set listen_addresses '*'; systemctl restart postgresql"
    );
    let pair = Pair::boot(Image::Debian13, "postgresql", &setup);
    pair.run(
        "s1",
        "skcli protect postgresql --name db --address 10.77.1.100 --yes",
    );
    pair.until(
        "s2",
        &format!("ls /var/lib/sidekick/modules/db/started-settings.json; {CONNECTS}"),
    );
    pair.run("s1", &format!("sed -i '/samenet trust/d' {HBA}; systemctl reload postgresql@17-main; skcli module match db --yes"));
    pair.run("s1", "skcli module switchover db --wait 90");
    for _ in 0..2 {
        let before = pair.run("s2", "systemctl show -P InvocationID postgresql@17-main; systemctl kill -s KILL postgresql@17-main");
        pair.until("s2", &format!("pg_isready -h 10.77.1.100; systemctl show -P InvocationID postgresql@17-main | grep -v {before}"));
        pair.fails("s2", CONNECTS, "no pg_hba.conf entry");
    }
    pair.on_both(&format!("! grep 'samenet trust' {HBA}"));
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_farm_keeps_its_site_when_a_volume_is_lost_or_a_disk_is_too_small() {
    const VOLUME: &str = "mkdir -p /srv/site /disk; echo old >/srv/site/index.html; cp -a /srv/site /disk; mount --bind /disk /srv
        echo new | tee /srv/site/index.html /srv/site/photo.jpg
        echo 'server { listen 8090; root /srv/site; }' >/etc/nginx/sites-enabled/site; systemctl restart nginx";
    let pair = Pair::boot(Image::Debian13, "nginx-light", VOLUME);
    pair.run("s2", "mount -t tmpfs -o size=40M none /srv");
    pair.run(
        "s1",
        "skcli protect nginx --farm --address 10.77.1.100 --yes",
    );
    pair.wait_healthy();
    pair.run("s1", "umount /srv");
    pair.wait_reported("s1", "on s1, the file system at /srv is not mounted");
    pair.fails("s1", "skcli module match nginx --yes", "--from s1");
    pair.run(
        "s2",
        "grep new /srv/site/photo.jpg; grep new /srv/site/index.html",
    );
    pair.run("s1", "mount --bind /disk /srv");
    pair.wait_healthy();

    pair.run("s1", "truncate -s 200G /srv/site/disk.img");
    pair.until(
        "s2",
        "[ $(stat -c %s:%b /srv/site/disk.img) = 214748364800:0 ]",
    );
    pair.run("s1", "cd /srv; mkdir next; head -c 50M /dev/urandom >next/video; echo next >next/page; mv next site");
    pair.wait_reported("s1", "the files need 51 MiB on the disk of /srv");
    pair.run(
        "s2",
        "test ! -e /srv/site/next; [ -z \"$(find /srv -name '.sidekick*')\" ]",
    );
    pair.run("s1", "rm /srv/site/next/video");
    pair.until("s2", "grep next /srv/site/next/page");

    pair.run("s2", "echo own >/srv/site/index.html");
    pair.wait_reported("s1", "only s2 has changed /srv/site/index.html");
    pair.run("s1", "skcli module match nginx --from s2 --file /srv/site/index.html --yes; grep own /srv/site/index.html");
    pair.wait_healthy();
}

/// Adds users with a group and a home each, as one change.
fn add_people(first: u32, last: u32) -> String {
    format!(
        "seq {first} {last} >/tmp/ids; sed 's|.*|/home/u&|' /tmp/ids | xargs mkdir
        sed 's/.*/u&:x:&:/' /tmp/ids >>/etc/group; sed 's/.*/u&:!::/' /tmp/ids >>/etc/gshadow
        sed 's/.*/u&:$y$j9T$salt&$hash:20000:0:99999:7:::/' /tmp/ids >>/etc/shadow
        sed 's|.*|u&:x:&:&::/home/u&:/bin/sh|' /tmp/ids >>/etc/passwd"
    )
}

/// `--no-capture` prints the figures.
#[test]
#[ignore = "needs a lab"]
fn alone_many_logins_follow_quickly_and_damaged_account_files_do_not() {
    let pair = protected("--logins on");
    let time = |change: &str, result: &str| {
        pair.run("s1", change);
        let began = Instant::now();
        pair.until("s2", result);
        began.elapsed()
    };
    let few = time(&add_people(2001, 2500), "grep ^u2500: /etc/shadow");
    pair.wait_healthy();
    let many = time(&add_people(3001, 8000), "grep ^u8000: /etc/shadow");
    let lock = time("usermod --lock u5000", "grep '^u5000:!' /etc/shadow");
    println!("500 logins follow in {few:.1?}, 5,000 in {many:.1?}, and a lock in {lock:.1?}");
    assert!(many < Duration::from_secs(60) && many < 12 * few && lock < Duration::from_secs(10));
    pair.run("s2", "[ $(stat -c %U:%a /home/u8000) = u8000:700 ]; id u8000; [ $(stat -c %G:%a /etc/shadow) = shadow:640 ]");
    pair.wait_healthy();

    pair.run(
        "s1",
        "cp /etc/shadow /root; head -n 100 /root/shadow >/etc/shadow",
    );
    pair.wait_reported("s1", "contradict each other");
    pair.run("s2", "grep '^u8000:\\$y' /etc/shadow");
    pair.run("s1", "cat /root/shadow >/etc/shadow");
    pair.wait_healthy();
}

/// `--no-capture` prints the figures.
#[test]
#[ignore = "needs a lab"]
fn alone_ten_times_the_content_takes_at_most_twelve_times_as_long() {
    let pair = Pair::boot(Image::Debian13, "nginx-light", "");
    pair.run(
        "s1",
        "skcli protect nginx --farm --address 10.77.1.100 --yes",
    );
    // A maintenance keeps the automatic copy from taking a part of the work.
    pair.run("s1", "skcli module maintenance on nginx --reason benchmark");
    let [few, many] = [3, 30].map(|directories| {
        let top = format!("/var/www/html/{directories}");
        pair.run("s1", &format!("for name in $(seq {directories}); do mkdir -p {top}/$name; head -c 4000000 /dev/urandom | split -b 4000 - {top}/$name/; done; sync"));
        let began = Instant::now();
        pair.run("s1", "skcli module match nginx --yes");
        let time = began.elapsed();
        let digest = format!("find {top} -type f | sort | xargs cat | md5sum");
        assert_eq!(pair.run("s1", &digest), pair.run("s2", &digest));
        time
    });
    println!("3,000 files are copied in {few:.1?}, and 30,000 in {many:.1?}");
    assert!(many < 12 * few);
}
