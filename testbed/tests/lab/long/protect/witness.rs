//! A restricted witness on a booted system. `consensus/tests/cluster/restricted.rs` covers one that leads Raft.

use testbed::guest::Image;

use super::Pair;

const POSTGRESQL: &str = "apt-get install --no-install-recommends postgresql";
const MODULE: &str = r#"mkdir -p /root/m/{conf,bin}
echo '<safe><service mode="light"><user/></service></safe>' >/root/m/conf/userconfig.xml
for script in start stop; do printf '#!/bin/sh\ntouch /root/ran\n' | install /dev/stdin /root/m/bin/${script}_both; done"#;

#[test]
#[ignore = "needs a lab"]
fn a_restricted_witness_decides_a_failover_and_nothing_else() {
    let site = Pair::in_topology("mirror", Image::Debian13, &[POSTGRESQL, POSTGRESQL, "true"]);
    site.on_both("dpkg -i /vagrant/sidekick.deb");
    site.run(
        "s1",
        "skcli cluster init shop --server s1 --address 10.77.1.1",
    );
    let join = |name: &str, host: u8, options: &str| {
        let token = site.run("s1", &format!(r#"skcli --json cluster token {options} | sed -n 's/.*"token": *"\([^"]*\)".*/\1/p'"#));
        site.run(
            name,
            &format!(
                "skcli cluster join 10.77.1.1 {} --server {name} --address 10.77.1.{host}",
                token.trim()
            ),
        );
    };
    join("s2", 2, "");
    join("w", 3, "--witness");
    site.run(
        "s1",
        "skcli cluster state | grep '^w .*restricted\\| w .*restricted'",
    );
    site.run("s1", "skcli protect postgresql --address none --yes");
    site.wait_healthy();

    site.run("w", MODULE);
    for command in [
        "module install /root/m -m app --servers s1,s2",
        "module stop postgresql --all",
        "cluster token",
        "cluster remove s2",
    ] {
        site.fails("w", &format!("skcli {command}"), "can only vote");
    }
    site.run(
        "w",
        "skcli cluster renew; systemctl restart sidekick; skcli cluster state",
    );
    site.fails("w", "skcli cluster token", "can only vote");
    site.wait_healthy();

    // The witness may lead from now on, and must pass on the changes of s2.
    site.run("s1", "runuser -u postgres createdb shop");
    site.cut("s1");
    site.until("s2", "runuser -u postgres -- psql shop -c 'select 1'");
    site.run("s2", "skcli module stop postgresql --wait 60; ! pg_isready");
    site.run("s2", "skcli module start postgresql --wait 60");
    site.power_on("s1");
    site.wait_healthy();

    site.run("w", "skcli cluster leave --yes");
    join("w", 3, "--witness");
    site.wait_healthy();
    site.cut("s2");
    site.until("s1", "runuser -u postgres -- psql shop -c 'select 1'");
}
