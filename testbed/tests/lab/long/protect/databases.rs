//! Three databases and an application, from `protect` through faults to `unprotect`.

use std::time::Instant;

use testbed::guest::Image;

use super::{PROTECT_SHOP, Pair};

const SETUP: &str = r"
sed -i 's/^bind-address.*/bind-address = 0.0.0.0/' /etc/mysql/mariadb.conf.d/50-server.cnf
sed -i 's/^bind .*/bind 0.0.0.0\nrequirepass swordfish-2/; s/^appendonly no/appendonly yes/' /etc/redis/redis.conf
systemctl restart mariadb redis-server
mariadb -e 'create database shop; create table shop.orders (number int); create user shop; grant all on shop.* to shop'";
const VIRTUAL: [u8; 3] = [100, 101, 102];
const OWNERS: &str = "stat -c '%U:%G %a %n' /var/lib/{shop,shop/*,postgresql/*/main{,/base/*},mysql,mysql/shop/*,redis,redis/appendonlydir} /etc/{shop,redis}/*";
const IS_IDLE: &str =
    "rm -f /tmp/nightly; sleep 2; [ ! -e /tmp/nightly ]; ! pgrep -a -u postgres,mysql,redis,shop";

struct Client<'a> {
    pair: &'a Pair,
    rows: u32,
}

impl Client<'_> {
    /// Finds all rows in each store, and adds one.
    #[track_caller]
    fn verify(&mut self, server: &str, hosts: [u8; 3]) {
        let [shop, mariadb, redis] = hosts.map(|it| format!("10.77.1.{it}"));
        let shop = format!("curl -fsm 5 -w '\\n' {shop}:8080");
        let mariadb = format!("mariadb --skip-ssl -h {mariadb} -u shop shop -Ne");
        let redis = format!("REDISCLI_AUTH=swordfish-2 redis-cli -e -h {redis}");
        let counts = self.pair.until(
            server,
            &format!("{shop}; {mariadb} 'select count(*) from orders'; {redis} llen orders"),
        );
        assert_eq!(counts, format!("{0}\n{0}\n{0}", self.rows));
        self.pair.run(
            server,
            &format!(
                "{shop} -X POST; {mariadb} 'insert into orders values (1)'; {redis} rpush orders 1"
            ),
        );
        self.rows += 1;
    }
}

fn life_cycle(image: Image) {
    let pair = Pair::boot(
        image,
        "postgresql mariadb-server redis-server",
        &format!("{}{SETUP}", include_str!("shop.sh")),
    );
    let mut client = Client {
        pair: &pair,
        rows: 0,
    };
    client.verify("s2", [1; 3]);
    let owners = pair.run("s1", OWNERS);
    for (template, unit) in [
        ("postgresql", "postgresql"),
        ("mariadb", "mariadb"),
        ("redis", "redis-server"),
    ] {
        let install = format!(
            "skcli module new {template} --template {template} --set ADDRESS=10.77.1.99 >/dev/null && skcli module install {template}"
        );
        pair.fails("s2", &install, &format!("skcli protect {unit}"));
    }
    assert_ne!(
        pair.run("s1", "id -u postgres mysql redis"),
        pair.run("s2", "id -u postgres mysql redis")
    );
    pair.run("s1", PROTECT_SHOP);
    pair.run("s1", "skcli protect mariadb --address 10.77.1.101 --yes");
    pair.run(
        "s1",
        "skcli protect redis-server --address 10.77.1.102 --yes",
    );
    pair.wait_healthy();
    client.verify("s2", VIRTUAL);
    pair.run(
        "s2",
        "systemctl is-active sidekick-console; [ ! -e /tmp/nightly ]",
    );
    pair.run("s2", "systemctl restart shop nightly.{timer,service} postgresql mysql redis; pg_ctlcluster $(ls /etc/postgresql) main start; pg_lsclusters");
    pair.run("s2", IS_IDLE);
    pair.run(
        "s1",
        "sudo -u postgres psql -c 'select 1'; systemctl restart shop; systemctl status shop",
    );
    pair.run(
        "s1",
        "! journalctl -u mariadb | grep -e 'Aborted connection' -e 'Access denied'",
    );

    pair.cut("s1");
    client.verify("s2", VIRTUAL);
    pair.until("s2", "[ -e /tmp/nightly ]");
    pair.power_on("s1");
    pair.wait_healthy();
    pair.run("s1", IS_IDLE);
    for (rebooted, other) in [("s2", "s1"), ("s1", "s2")] {
        pair.guest(rebooted).reboot().unwrap();
        client.verify(other, VIRTUAL);
        pair.wait_healthy();
        pair.run(rebooted, IS_IDLE);
    }
    pair.run(
        "s1",
        "for module in shop mariadb redis-server; do skcli module drill $module; done",
    );
    client.verify("s1", VIRTUAL);

    pair.run(
        "s1",
        "for module in shop mariadb redis-server; do skcli unprotect $module --yes; done",
    );
    client.verify("s1", [2; 3]);
    pair.guests.on_all(|it| it.reboot()).unwrap();
    client.verify("s1", [2; 3]);
    assert_eq!(pair.run("s2", OWNERS), owners);
    pair.run(
        "s2",
        "systemctl is-system-running --wait; ! grep -rl Sidekick-Module /etc/systemd",
    );
    pair.fails("s1", "skcli unprotect shop --yes", "may have newer data");
    assert!(
        pair.run("s1", "dpkg --remove sidekick 2>&1")
            .contains("/etc/systemd/system/shop.service.d/zz-sidekick.conf")
    );
    pair.run("s1", &format!("systemctl start shop; {IS_IDLE}"));
}

#[test]
#[ignore = "needs a lab"]
fn on_debian_12() {
    life_cycle(Image::Debian12);
}

#[test]
#[ignore = "needs a lab"]
fn on_debian_13() {
    life_cycle(Image::Debian13);
}

/// Data that was moved to another disk years ago, and a tablespace that no process has open.
#[test]
#[ignore = "needs a lab"]
fn data_behind_links_and_in_log_directories_is_found() {
    let setup = r#"
        systemctl stop shop postgresql@17-main mariadb; mkdir /data
        mv /var/lib/postgresql /data/pg; ln -s /data/pg /var/lib/postgresql
        mv /opt/shop /opt/shop-1.2; ln -s shop-1.2 /opt/shop; install -d -o shop /opt/shop/uploads
        install -d -o mysql /data/logs; mv /var/lib/mysql/ib_logfile0 /data/logs
        printf '[mariadbd]\ninnodb_log_group_home_dir=/data/logs\n' >/etc/mysql/conf.d/logs.cnf
        systemctl start postgresql@17-main mariadb; install -d -o postgres /data/fast
        sudo -u postgres psql shop -c "create tablespace fast location '/data/fast'" -c 'alter table orders set tablespace fast'
        sudo -u postgres ln -s /var/lib/dpkg /var/lib/postgresql/17/main/foreign
        systemctl restart postgresql@17-main shop"#;
    let pair = Pair::boot(
        Image::Debian13,
        "postgresql mariadb-server",
        &format!("{}{setup}", include_str!("shop.sh")),
    );
    let plan = pair.run(
        "s1",
        "skcli protect shop postgresql mariadb --address 10.77.1.100 --yes",
    );
    assert!(!plan.contains("/var/lib/dpkg"));
    pair.run("s1", "rm /var/lib/postgresql/17/main/foreign; curl -fs -X POST 10.77.1.100:8080; touch /opt/shop/uploads/new; mariadb -e 'create table mysql.kept select 1'");
    pair.wait_healthy();
    pair.cut("s1");
    assert_eq!(pair.until("s2", "curl -fsm 3 10.77.1.100:8080; [ -e /opt/shop/uploads/new ]; mariadb -Ne 'select * from mysql.kept'"), "11");
}

/// The pause is the longest time between two commits of a local client.
#[test]
#[ignore = "needs a lab"]
fn release_optimized_five_gigabytes_do_not_lengthen_the_pause() {
    let pair = Pair::boot(
        Image::Debian13,
        "postgresql",
        "cd /; sudo -u postgres psql -c 'create table commits (at timestamptz)'",
    );
    let sql = |statement: &str| {
        pair.run(
            "s1",
            &format!("sudo -u postgres psql -qAtc \"{statement}\""),
        )
    };
    for table in 0..5 {
        sql(&format!(
            "create unlogged table t{table} (text text storage plain); insert into t{table} select repeat(md5(n::text), 250) from generate_series(1, 131072) n"
        ));
    }
    pair.run(
        "s1",
        "systemctl restart postgresql@17-main; sync -f /var/lib",
    );
    pair.run("s1", "systemd-run --unit client --uid postgres sh -c 'while sleep 0.05; do psql -qc \"insert into commits values (now())\"; done'");
    let pause_of = |command: &str| {
        sql("truncate commits; insert into commits values (now())");
        let output = pair.run("s1", command);
        let gap = sql(
            "insert into commits values (now()); select extract(epoch from max(gap)) from (select at - lag(at) over (order by at) gap from commits) gaps",
        );
        (gap.parse::<f64>().unwrap(), output)
    };
    let (restart, _) = pause_of("systemctl restart postgresql@17-main");
    let began = Instant::now();
    let (pause, output) = pause_of("skcli protect postgresql --address 10.77.1.100 --yes");
    println!(
        "a restart pauses for {restart:.1} s, and protect for {pause:.1} s of its {:.0?}",
        began.elapsed()
    );
    assert!(output.matches("sync to s2").count() > 1);
    assert!(pause <= restart + 5.0);
}
