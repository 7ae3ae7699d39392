//! From the package of the last release to this one, under load.

use testbed::guest::Image;
use testbed::lab::CLIENT;

use super::{DEADLINE, Pair};
use crate::long::built;
use crate::long::pair::FORM_CLUSTER;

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

/// Two servers with PostgreSQL, and with the last release in `/mnt/nas/earlier.deb`.
fn with_earlier_package() -> Pair {
    let earlier = built("earlier/d4d353eb/sidekick.deb");
    let pair = Pair::prepared(Image::Debian13, ["apt-get install postgresql"; 2]);
    std::fs::copy(
        earlier,
        pair.lab.site().directory().join("share/earlier.deb"),
    )
    .unwrap();
    pair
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
    let share = pair.lab.site().directory().join("share");
    pair.on_both(&format!(
        "apt-get install --no-install-recommends /mnt/nas/earlier.deb postgresql; echo '{CLUSTER}' >/root/cluster.yaml; {APPLY}"
    ));
    pair.until("s1", "skcli module state db | grep 'SECOND (Ready)'");

    let password = pair.until("s1", "cat /srv/db/password");
    let client = |script: &str| {
        let script = format!(
            "cd {}; export PGHOST=10.77.1.100 PGUSER=postgres PGPASSWORD={password}; {script}",
            share.display()
        );
        pair.lab.shell_within(CLIENT, &script, DEADLINE).unwrap()
    };
    let wait_for_rows = || {
        client(
            "rows=$(wc -l <acknowledged); until (($(wc -l <acknowledged) > rows + 20)); do sleep 0.1; done",
        )
    };
    client(&format!(
        "psql -c 'create table rows (id int)'; touch acknowledged; ({WRITER}) >/dev/null 2>&1 &"
    ));
    wait_for_rows();

    pair.on_both(&format!(
        "apt-get install /vagrant/sidekick.deb; ! {RUNS_INSTALLED}"
    ));
    pair.run("s1", "skcli cluster upgrade --settle 5 --back");
    pair.on_both(RUNS_INSTALLED);
    wait_for_rows();
    pair.wait_healthy();
    pair.cut("s1");
    wait_for_rows();
    pair.power_on("s1");
    pair.wait_healthy();
    pair.run("s1", APPLY);
    pair.run("s1", "skcli module restart db --wait 60");
    wait_for_rows();

    client("touch stop; until [ -e stopped ]; do sleep 0.1; done; psql -Atc 'table rows' >stored");
    assert_eq!(client("comm -23 <(sort acknowledged) <(sort stored)"), "");
    pair.run("s1", "skcli module verify db; wc -l /mnt/nas/acknowledged");
}
