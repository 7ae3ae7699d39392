//! From the package of the last release to this one, under load.

use testbed::guest::Image;
use testbed::lab::CLIENT;

use super::{DEADLINE, Pair};
use crate::long::pair::FORM_CLUSTER;
use crate::long::{built, vm};

/// As in the README of that release.
const CLUSTER: &str = "cluster: shop
servers: [{name: s1, address: 10.77.1.1}, {name: s2, address: 10.77.1.2}]
tiebreaker: {store: /mnt/nas}
modules: [{name: db, template: postgresql, set: {ADDRESS: 10.77.1.100, PORT: 5432}}]";
const APPLY: &str =
    "SIDEKICK_SECRET=6d1f0c9be2a44785a3c0f17d5e8b92c4 skcli apply /root/cluster.yaml";
const RUNS_INSTALLED: &str = "cmp /proc/$(systemctl show -P MainPID sidekick)/exe /usr/bin/sknode";
/// Runs until the file `stop` exists, and then creates `stopped`.
const WRITER: &str = r#"for row in $(seq 20000); do
    [ ! -e stop ] || break
    if timeout 10 psql -qc "insert into rows values ($row)"; then echo $row >>acknowledged; fi
done; touch stopped"#;

/// Puts the last release at `/mnt/nas/earlier.deb`.
fn share_earlier_package(pair: &Pair) {
    let shared = pair.lab.site().directory().join("share/earlier.deb");
    std::fs::copy(built("earlier/a4883356/sidekick.deb"), shared).unwrap();
}

/// Two servers with PostgreSQL and that package.
fn with_earlier_package() -> Pair {
    let pair = Pair::prepared(Image::Debian13, ["apt-get install postgresql"; 2]);
    share_earlier_package(&pair);
    pair
}

/// A client that keeps adding rows to the database at 10.77.1.100.
struct Writer<'a> {
    pair: &'a Pair,
    password: String,
}

impl Writer<'_> {
    fn start(pair: &Pair, password: String) -> Writer<'_> {
        let writer = Writer { pair, password };
        writer.run(&format!(
            "psql -c 'create table rows (id int)'; touch acknowledged; ({WRITER}) >/dev/null 2>&1 &"
        ));
        writer.wait_for_rows();
        writer
    }

    #[track_caller]
    fn run(&self, script: &str) -> String {
        let (lab, password) = (&self.pair.lab, &self.password);
        let script = format!(
            "cd {}/share; export PGHOST=10.77.1.100 PGUSER=postgres PGPASSWORD={password}; {script}",
            lab.site().directory().display()
        );
        lab.shell_within(CLIENT, &script, DEADLINE).unwrap()
    }

    #[track_caller]
    fn wait_for_rows(&self) {
        self.run("rows=$(wc -l <acknowledged); until (($(wc -l <acknowledged) > rows + 20)); do sleep 0.1; done");
    }

    /// Stops writing. The database must have every acknowledged row.
    fn verify(self) {
        self.run(
            "touch stop; until [ -e stopped ]; do sleep 0.1; done; psql -Atc 'table rows' >stored",
        );
        assert_eq!(self.run("comm -23 <(sort acknowledged) <(sort stored)"), "");
    }
}

fn upgrade(pair: &Pair) {
    pair.on_both(&format!(
        "apt-get install /vagrant/sidekick.deb; ! {RUNS_INSTALLED}"
    ));
    pair.run("s1", "skcli cluster upgrade --settle 5 --back");
    pair.on_both(RUNS_INSTALLED);
}

#[test]
#[ignore = "needs a lab"]
fn release_earlier_an_application_is_protected_beside_the_last_release() {
    let pair = with_earlier_package();
    for (server, package) in [
        ("s1", "/vagrant/sidekick.deb"),
        ("s2", "/mnt/nas/earlier.deb"),
    ] {
        pair.run(server, &format!("dpkg -i {package}; {FORM_CLUSTER}"));
    }
    pair.run("s1", "pg_conftool set listen_addresses '*'; systemctl restart postgresql; runuser -u postgres createdb shop");
    pair.run("s1", "skcli protect postgresql --address 10.77.1.100 --yes");
    pair.wait_healthy();
    pair.run("s1", "skcli module swap postgresql --wait 60");
    pair.run("s1", "skcli unprotect postgresql --yes");
    pair.until("s2", "runuser -u postgres -- psql shop -c 'select 1'");
    pair.run("s1", "! pg_isready");
}

#[test]
#[ignore = "needs a lab"]
fn release_earlier_a_loaded_pair_of_the_last_release_is_upgraded() {
    needs::programs(&["psql"]);
    let pair = with_earlier_package();
    pair.on_both(&format!(
        "apt-get install --no-install-recommends /mnt/nas/earlier.deb postgresql; echo '{CLUSTER}' >/root/cluster.yaml; {APPLY}"
    ));
    pair.until("s1", "skcli module state db | grep 'SECOND (Ready)'");
    let writer = Writer::start(&pair, pair.until("s1", "cat /srv/db/password"));

    upgrade(&pair);
    writer.wait_for_rows();
    pair.wait_healthy();
    pair.cut("s1");
    writer.wait_for_rows();
    pair.power_on("s1");
    pair.wait_healthy();
    pair.run("s1", APPLY);
    pair.run("s1", "skcli module restart db --wait 60");
    writer.wait_for_rows();

    writer.verify();
    pair.run("s1", "skcli module verify db; wc -l /mnt/nas/acknowledged");
}

#[test]
#[ignore = "needs a lab"]
fn release_earlier_a_protected_database_its_backups_and_a_guest_are_upgraded() {
    needs::programs(&["psql"]);
    let pair = vm::bare_hosts(Image::Vm);
    share_earlier_package(&pair);
    pair.on_both(
        "apt-get install --no-install-recommends /mnt/nas/earlier.deb postgresql; mkdir /srv/erp",
    );
    pair.on_both(FORM_CLUSTER);
    pair.run("s1", r#"pg_conftool set listen_addresses '*'; echo 'host all all 10.77.1.0/24 scram-sha-256' >>/etc/postgresql/17/main/pg_hba.conf
        systemctl restart postgresql; runuser -u postgres -- psql -c "alter user postgres password 'test'"
        skcli protect postgresql --name db --address 10.77.1.100 --yes
        skcli module backup db --schedule '* * * * *' -- cp /var/lib/postgresql/17/main/PG_VERSION /mnt/nas/backup"#);
    pair.run("s1", r#"cd /root; skcli module new erp --template vm --set BRIDGE=none; vm disk /srv/erp/erp.raw
        vm xml erp 50 /srv/erp/erp.raw | sed "s,<driver,& cache='none'," >/srv/erp/domain.xml
        skcli module install erp; skcli module prim erp --wait 90; skcli module second erp --server s2 --wait 90"#);
    let (writer, guest) = (
        Writer::start(&pair, "test".to_owned()),
        vm::Client::start(&pair.lab, 50),
    );
    let wait_for_backup = || {
        pair.run("s1", "rm -f /mnt/nas/backup");
        pair.until("s1", "grep -x 17 /mnt/nas/backup");
    };
    let export = |to: &str| {
        pair.run("s1", &format!("mkdir /root/{to}; for module in db erp; do skcli module config $module --export /root/{to}/$module; done"));
    };
    wait_for_backup();
    export("before");

    upgrade(&pair);
    writer.wait_for_rows();
    // The template boots its guest at each switchover.
    assert_eq!(guest.verify(), 3);
    wait_for_backup();
    pair.run("s1", APPLY);
    export("after");
    pair.run("s1", "diff -r /root/before /root/after");

    vm::follow_advice(&pair, "s1", "starts its guest from domain.xml");
    pair.wait_healthy();
    pair.cut("s1");
    writer.wait_for_rows();
    assert_eq!(guest.verify(), 4);
    pair.power_on("s1");
    pair.wait_healthy();
    wait_for_backup();
    writer.verify();
}

#[test]
#[ignore = "needs a lab"]
fn release_earlier_an_operation_and_a_module_of_the_last_release_continue() {
    let pair = with_earlier_package();
    pair.on_both(&format!("dpkg -i /mnt/nas/earlier.deb; {FORM_CLUSTER}"));
    pair.run(
        "s1",
        "pg_conftool set listen_addresses '*'; systemctl restart postgresql",
    );
    pair.run("s1", "skcli protect postgresql --address 10.77.1.100 --yes");
    pair.wait_healthy();

    // A standby of this release gets the edits of the last one.
    pair.run(
        "s2",
        "apt-get install /vagrant/sidekick.deb; systemctl restart sidekick",
    );
    pair.wait_healthy();
    pair.run(
        "s1",
        "pg_conftool set work_mem 12MB; skcli module match postgresql --yes",
    );
    pair.run("s2", "pg_conftool show work_mem | grep 12MB");
    pair.wait_healthy();

    // The last release begins to unprotect, and this one finishes.
    pair.run("s1", r"printf '[Service]\nExecStopPost=sleep 3\n' | install -Dm644 /dev/stdin /run/systemd/system/postgresql@.service.d/slow.conf; systemctl daemon-reload");
    pair.run(
        "s1",
        &format!("apt-get install /vagrant/sidekick.deb; ! {RUNS_INSTALLED}"),
    );
    pair.run("s1", "systemd-run --collect skcli unprotect postgresql --yes; while pg_isready -q; do sleep 0.01; done; systemctl kill --signal KILL sidekick");
    pair.until(
        "s1",
        "skcli cluster events | grep 'interrupted .skcli unprotect. of postgresql was completed'",
    );
    pair.run("s1", &format!("{RUNS_INSTALLED}; ! findmnt -S sidekick"));
    pair.until("s1", "pg_isready");
}

#[test]
#[ignore = "needs a lab"]
fn release_earlier_the_checkers_and_settings_of_the_last_release_follow() {
    const STARTED: &str = "runuser -u postgres -- psql -Atc 'select pg_postmaster_start_time()'";
    let pair = with_earlier_package();
    pair.on_both(&format!("dpkg -i /mnt/nas/earlier.deb; {FORM_CLUSTER}"));
    pair.run(
        "s1",
        "pg_conftool set listen_addresses '*'; systemctl restart postgresql",
    );
    pair.run("s1", "skcli protect postgresql --address 10.77.1.100 --yes");
    pair.wait_healthy();
    upgrade(&pair);
    pair.wait_healthy();

    let started = pair.run("s1", STARTED);
    pair.run(
        "s1",
        r#"skcli module config postgresql --export /root/new
        sed -i '/virtual_addr/s/10.77.1.100/10.77.1.101/' /root/new/conf/userconfig.xml
        skcli module config postgresql /root/new; pg_conftool set work_mem 12MB"#,
    );
    // The edit follows only after a healthy minute, in which a frozen checker would have restarted the database.
    pair.until("s2", "pg_conftool show work_mem | grep 12MB");
    pair.run("s2", "pg_isready -h 10.77.1.101");
    assert_eq!(pair.run("s1", STARTED), started);
    pair.wait_healthy();
}
