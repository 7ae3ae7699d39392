//! Reports about databases.

use testbed::guest::Image;

use crate::long::pair::Pair;

const PROTECT_DB: &str = "skcli protect postgresql --name db --address 10.77.1.100 --yes";
const LISTEN: &str = "pg_conftool set listen_addresses '*'; systemctl restart postgresql";
const DATA_DISK: &str = "/var/lib/postgresql";
const FILL: &str = "! cat /dev/zero >/var/lib/postgresql/filler; sync";
const FREE: &str = "rm /var/lib/postgresql/filler";

fn sql(statement: &str) -> String {
    format!("sudo -u postgres psql -Atc '{statement}'")
}

fn add_orders(count: u32) -> String {
    sql(&format!(
        "insert into orders select generate_series(1, {count})"
    ))
}

fn has_orders(count: u32) -> String {
    format!("{} | grep -x {count}", sql("select count(*) from orders"))
}

/// PostgreSQL with 1,000 orders. Each server keeps it on a small disk, until it reboots.
fn database_on_small_disks() -> Pair {
    let pair = Pair::boot(Image::Debian13, "postgresql", LISTEN);
    for server in ["s1", "s2"] {
        pair.run(
            server,
            &format!("systemctl stop postgresql@17-main; cp -a {DATA_DISK} /root/data"),
        );
        pair.mount_disk(server, DATA_DISK, 400);
        pair.run(server, &format!("cp -a /root/data/. {DATA_DISK}; rm -r /root/data; systemctl start postgresql@17-main"));
    }
    pair.run(
        "s1",
        &format!(
            "{}; {}",
            sql("create table orders (number int)"),
            add_orders(1000)
        ),
    );
    pair
}

/// <https://github.com/lsyncd/lsyncd/issues/57>
#[test]
#[ignore = "needs a lab"]
fn a_full_disk_on_the_standby_is_reported_and_its_copy_catches_up() {
    let pair = database_on_small_disks();
    pair.run("s2", FILL);
    pair.fails("s1", PROTECT_DB, "free");
    pair.run("s1", &has_orders(1000));
    pair.run("s2", FREE);
    pair.run("s1", PROTECT_DB);
    pair.wait_healthy();

    pair.run("s2", FILL);
    pair.run("s1", &add_orders(500_000));
    pair.wait_reported("s1", "has only one copy");
    pair.wait_reported("s1", "on s2 has 0% free");
    pair.run("s2", FREE);
    pair.wait_healthy();
    pair.cut("s1");
    pair.until("s2", &has_orders(501_000));
}

/// <https://github.com/ClusterLabs/PAF/issues/188>
#[test]
#[ignore = "needs a lab"]
fn a_database_whose_disk_is_full_fails_over() {
    let pair = database_on_small_disks();
    pair.run("s1", FILL);
    let plan = pair.run("s1", PROTECT_DB);
    assert!(plan.contains("main has only 0 MiB free"), "{plan}");
    pair.wait_reported("s1", "on s1 has 0% free");
    pair.run("s1", &format!("{}; {FREE}", has_orders(1000)));
    pair.wait_healthy();

    pair.run("s1", &format!("{FILL}; ! {}", add_orders(500_000)));
    pair.wait_reported("s1", "on s1 has 0% free");
    // The database survives a table that cannot grow, but not a log that cannot.
    let log = sql("select pg_logical_emit_message(true, $$a$$, repeat($$a$$, 100000000))");
    pair.fails("s1", &log, "PANIC");
    pair.until("s2", &has_orders(1000));
    pair.run("s2", &add_orders(500_000));
    pair.wait_reported("s1", "db kept failing when it last ran on s1");
    pair.run("s1", FREE);
    pair.until("s1", "skcli module status db | grep 's1.*SECOND (Ready)'");
    pair.run("s1", "skcli module drill db");
    pair.wait_healthy();
}

/// <https://github.com/Percona-Lab/pacemaker-replication-agents/pull/35>. A delay stands for the recovery.
#[test]
#[ignore = "needs a lab"]
fn a_long_recovery_is_not_interrupted() {
    let setup = r"sed -i 's/^bind-address.*/bind-address = 0.0.0.0/' /etc/mysql/mariadb.conf.d/50-server.cnf
        mkdir /etc/systemd/system/mariadb.service.d; cd /etc/systemd/system/mariadb.service.d
        printf '[Service]\nExecStartPre=+sh -c \x27echo >>/run/starts; while [ -e /run/recovers ]; do sleep 1; done\x27\n' >recovery.conf
        systemctl daemon-reload; systemctl restart mariadb; mariadb -e 'create database shop'";
    let pair = Pair::boot(Image::Debian13, "mariadb-server", setup);
    let recover = "rm -f /run/starts; touch /run/recovers; systemd-run --on-active=150 --timer-property=AccuracySec=1 rm /run/recovers";
    let has_started_once = |server| {
        pair.run(server, "while [ -e /run/recovers ]; do sleep 1; done");
        pair.until(server, "mariadb shop -e 'select 1'");
        pair.run(
            server,
            "[ $(wc -l </run/starts) = 1 ] && [ $(pgrep -c mariadbd) = 1 ]",
        );
    };
    pair.run("s1", recover);
    pair.run(
        "s1",
        "systemd-run skcli protect mariadb --address 10.77.1.100 --yes",
    );
    has_started_once("s1");
    pair.until(
        "s1",
        "skcli module status mariadb | grep 's2.*SECOND (Ready)'",
    );
    pair.wait_healthy();

    pair.run("s2", recover);
    pair.cut("s1");
    pair.wait_reported("s2", "mariadb is down");
    has_started_once("s2");
}

/// <https://github.com/acassen/keepalived/issues/1385> and <https://github.com/patroni/patroni/issues/1473>
#[test]
#[ignore = "needs a lab"]
fn a_database_survives_a_restart_of_the_network_and_a_wrong_mode_on_the_standby() {
    let pair = Pair::boot(Image::Debian13, "postgresql", LISTEN);
    let (restart, chmod) = (
        "systemctl restart networking",
        "chmod 755 /var/lib/postgresql/17/main",
    );
    pair.run(
        "s1",
        &format!(
            "{}; {}; {restart}",
            sql("create table orders (number int)"),
            add_orders(10)
        ),
    );
    pair.run("s2", chmod);
    pair.wait_healthy();
    pair.run("s1", PROTECT_DB);
    pair.wait_healthy();

    pair.run("s1", restart);
    for server in ["s1", "s2"] {
        pair.until(server, "pg_isready -h 10.77.1.100");
    }
    pair.wait_healthy();
    pair.run("s1", "skcli module status db | grep 's1.*PRIM'");
    pair.fails("s2", chmod, "Read-only");
    pair.run(
        "s2",
        &format!("skcli module stop db --wait 60; {chmod}; skcli module start db --wait 60"),
    );
    pair.wait_reported("s1", "files of db on s2 differed");
    pair.run(
        "s2",
        "skcli cluster accept files_replaced:db:s2 --reason mode",
    );
    pair.wait_healthy();
    pair.cut("s1");
    pair.until("s2", &has_orders(10));
}

/// <https://github.com/inverse-inc/packetfence/issues/8632>
#[test]
#[ignore = "needs a lab"]
fn the_package_of_a_running_database_is_installed_again() {
    let setup = "sed -i 's/^bind-address.*/bind-address = 0.0.0.0/' /etc/mysql/mariadb.conf.d/50-server.cnf; systemctl restart mariadb; mariadb -e 'create database shop'";
    let pair = Pair::boot(Image::Debian13, "mariadb-server", setup);
    let update = "apt-get install --reinstall mariadb-server";
    pair.run(
        "s1",
        &format!("{update}; skcli protect mariadb --address 10.77.1.100 --yes"),
    );
    pair.wait_healthy();
    for server in ["s2", "s1"] {
        pair.run(server, update);
    }
    pair.until("s1", "mariadb shop -e 'create table orders (number int)'");
    pair.wait_healthy();
    pair.cut("s1");
    pair.until("s2", "mariadb shop -e 'select * from orders'");
}

/// <https://github.com/patroni/patroni/issues/1401> and <https://github.com/hapostgres/pg_auto_failover/issues/67>
#[test]
#[ignore = "needs a lab"]
fn a_manual_restart_causes_no_failover_and_a_new_access_rule_follows() {
    let pair = Pair::boot(Image::Debian13, "postgresql", LISTEN);
    let admit = |database: &str| {
        pair.run("s1", &format!("sudo -u postgres createdb {database}; echo 'host {database} postgres 10.77.1.0/24 trust' >>/etc/postgresql/17/main/pg_hba.conf; systemctl reload postgresql"));
    };
    let connect =
        |database: &str| format!("psql -w -h 10.77.1.100 -U postgres {database} -c 'select 1'");
    admit("before");
    pair.run("s1", &format!("systemctl restart postgresql; {PROTECT_DB}"));
    pair.wait_healthy();

    admit("after");
    pair.until("s2", &connect("after"));
    for unit in ["postgresql", "postgresql@17-main"] {
        pair.run("s1", &format!("systemctl restart {unit}"));
        pair.until("s2", &connect("after"));
    }
    pair.until(
        "s2",
        "grep 'host after' /etc/postgresql/17/main/pg_hba.conf",
    );
    pair.wait_healthy();
    pair.run("s1", "skcli module status db | grep 's1.*PRIM'");
    pair.cut("s1");
    pair.until(
        "s2",
        &format!("{} && {}", connect("before"), connect("after")),
    );
}

/// <https://github.com/bitnami/containers/issues/21548> and <https://github.com/patroni/patroni/issues/1741>
#[test]
#[ignore = "needs a lab"]
fn a_database_stays_protected_with_new_tablespaces_and_a_moved_directory() {
    let pair = Pair::boot(Image::Debian13, "postgresql", LISTEN);
    let add_table = |name: &str| {
        pair.on_both(&format!("install -d -o postgres /srv/{name}"));
        pair.run("s1", &format!("sudo -u postgres psql -c \"create tablespace {name} location '/srv/{name}'\" -c 'create table {name} tablespace {name} as select 1'"));
    };
    let move_to = |to: &str| {
        pair.run("s1", &format!("systemctl stop postgresql@17-main; install -d -o postgres {to}; cp -a $(pg_conftool -s show data_directory) {to}/main
            pg_conftool set data_directory {to}/main; systemctl start postgresql@17-main"));
    };
    add_table("early");
    move_to("/srv/first");
    pair.run("s1", PROTECT_DB);
    pair.wait_healthy();

    add_table("late");
    pair.wait_reported("s1", "/srv/late");
    pair.run(
        "s1",
        "cat /tmp/status; $(grep -om 1 'skcli module add [^#]*' /tmp/status) --yes",
    );
    pair.wait_healthy();
    pair.run("s1", "skcli unprotect db --yes");
    move_to("/srv/second");
    pair.run(
        "s1",
        &format!(
            "{}; {}; {PROTECT_DB}",
            sql("create table orders (number int)"),
            add_orders(10)
        ),
    );
    pair.wait_healthy();
    pair.cut("s1");
    pair.until("s2", &has_orders(10));
    assert_eq!(pair.run("s2", &sql("select * from early, late")), "1|1");
}
