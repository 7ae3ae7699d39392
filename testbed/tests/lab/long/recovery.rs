//! The service returns without a command, on real daemons.

use std::time::Duration;

use testbed::lab::CLIENT;
use testbed::wait;

use crate::health::{DEADLINE, PROBE, START, Site};

const BREAK: &str = "echo 'echo >>attempts; exit 3' >settings; : >attempts";
/// Runs each command that the status suggests.
const FOLLOW_ADVICE: &str =
    r"skcli status | grep -oP '(next: |\()\Kskcli[^)]*' >advice; grep explain advice; . ./advice";
const REQUEST: &str = "curl -fsm 1 --noproxy '*' http://10.77.1.100:8000/";

impl Site {
    fn wait_attempts(&self, server: &str, count: usize) {
        self.until(server, &format!("[ $(wc -l <attempts) -ge {count} ]"));
    }

    /// Waits for this exit code and beginning of the line of the monitoring plugin on s1.
    fn wait_plugin(&self, expected: &str) {
        let result = || {
            self.shell(
                "s1",
                r#"set +e; line=$(skcli status --nagios); echo "$? $line""#,
            )
        };
        wait::until(expected, DEADLINE, || match result() {
            found if found.starts_with(expected) && found.lines().count() == 1 => Ok(()),
            found => Err(found),
        })
        .unwrap();
    }

    /// Each change of roles raises it.
    fn epoch(&self) -> u64 {
        let status: serde_json::Value = serde_json::from_str(&self.run("status --json")).unwrap();
        status["modules"][0]["epoch"].as_u64().unwrap()
    }

    /// The farm `web` on both servers. Each responds with its name, and exits when its `back-end` is missing.
    fn with_farm() -> Site {
        let site = Site::empty();
        let package = site.arena.lab().site().directory().join("web");
        for server in ["s1", "s2"] {
            site.shell(
                server,
                &format!("echo {server} >index.html; touch back-end"),
            );
        }
        site.shell("s1", &format!(
            r#"data=$PWD; mkdir -p {0}/bin {0}/conf; cd {0}
            echo '<safe><service mode="farm"><farm><lan name="default"/></farm><user/><vip><interface_list><interface>
            <virtual_interface type="vmac_directed"><virtual_addr addr="10.77.1.100"/></virtual_interface></interface></interface_list>
            <loadbalancing_list><group name="all"><rule port="8000" proto="tcp" filter="on_port"/></group></loadbalancing_list></vip></service></safe>' >conf/userconfig.xml
            echo '#!/bin/sh' | tee bin/start_both bin/stop_both; echo "cd $data; echo >>attempts" >>bin/start_both
            echo '(/usr/bin/python3 -m http.server 8000 & echo $! >pid; while sleep 1; [ -e back-end ]; do :; done; kill $!) >/dev/null 2>&1 &' >>bin/start_both; chmod +x bin/*"#,
            package.display()
        ));
        site.run(&format!(
            "module install {} --servers s1,s2",
            package.display()
        ));
        site.run("module start web --all --wait 50");
        site
    }

    fn responders(&self) -> String {
        self.shell(
            CLIENT,
            &format!("for _ in $(seq 12); do {REQUEST} || echo none; done | sort -u | xargs"),
        )
        .trim()
        .to_owned()
    }

    fn wait_responders(&self, expected: &str) {
        wait::until(expected, DEADLINE, || match self.responders() {
            found if found == expected => Ok(()),
            found => Err(found),
        })
        .unwrap();
    }
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_mirror_that_fails_on_both_servers_moves_once_and_returns_by_itself() {
    let mut site = Site::with("", PROBE, START);
    let epoch = site.epoch();
    site.shell("s2", BREAK);
    site.shell("s1", &format!("{BREAK}; kill $(cat pid)"));
    site.wait_attempts("s2", 5);
    site.wait_for(&["application_failed:web", "standby_failed:web:s1"]);
    site.wait_plugin("2 SIDEKICK CRITICAL - web");
    site.until("s1", "skcli status --nagios | grep ' | critical=2 '");
    for server in ["s1", "s2"] {
        site.shell(server, "rm settings");
    }
    site.wait_served_by("s2");
    assert_eq!(site.epoch(), epoch + 1);
    site.shell("s2", "echo kept >web/page");
    site.arena.lab_mut().power_cut("s2").unwrap();
    site.until(CLIENT, &format!("{REQUEST}page | grep kept"));
    site.shell("s1", FOLLOW_ADVICE);
}

#[test]
#[ignore = "needs a lab"]
fn an_operator_can_stop_start_and_test_a_failing_mirror() {
    let mut site = Site::with(r#"maxloop="0" retry="on" defaultprim="s1""#, PROBE, START);
    site.shell("s1", "kill $(cat pid)");
    site.wait_served_by("s2");
    site.arena.lab_mut().kill_daemon("s1").unwrap();
    site.wait_plugin("3 SIDEKICK UNKNOWN - ");
    site.arena.lab_mut().start_daemon("s1").unwrap();
    site.wait_for(&["standby_failed:web:s1"]);
    site.wait_plugin("1 SIDEKICK WARNING - web kept failing");
    site.until("s2", "skcli module drill web");
    site.wait_plugin("0 SIDEKICK OK - all is well");
    site.shell(
        "s1",
        "skcli status | grep 'last failover: web moved from s1 to s2 .*exited unexpectedly'",
    );
    site.wait_for(&[]);

    site.run("module stop web --server s1 --wait 30");
    site.shell("s2", &format!("{BREAK}; kill $(cat pid)"));
    site.wait_attempts("s2", 4);
    assert!(
        site.fails("module start web --wait 50")
            .contains("exit status: 3")
    );
    site.shell("s2", "rm settings");
    site.run("module start web --wait 8");

    site.shell("s2", &format!("{BREAK}; kill $(cat pid)"));
    site.wait_attempts("s2", 3);
    site.run("module stop web --wait 30");
    site.shell("s2", "rm settings pid; sleep 5; test ! -e pid");
    assert_eq!(site.wait_for(&[])["sign"], "off");
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_farm_outlasts_its_back_end_and_keeps_a_failing_server_out() {
    let site = Site::with_farm();
    site.wait_responders("s1 s2");
    for server in ["s1", "s2"] {
        site.shell(server, "rm back-end");
    }
    site.wait_attempts("s1", 5);
    site.shell("s1", "touch back-end");
    site.wait_responders("s1");
    // This covers a further attempt of s2.
    wait::stays(
        "the clients",
        Duration::from_secs(8),
        || Ok(site.responders()),
        |found| {
            anyhow::ensure!(found == "s1", "{found}");
            Ok(())
        },
    )
    .unwrap();
    site.shell("s2", "touch back-end");
    site.wait_responders("s1 s2");
    site.wait_for(&[]);
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_server_of_a_farm_that_has_lost_its_ports_is_restarted() {
    let site = Site::with_farm();
    let health = "curl -s --noproxy '*' http://127.0.0.1:9010/var/modules/web/ready.txt";
    site.wait_responders("s1 s2");
    // A port counts once it has been open for 15 s.
    site.shell("s1", "sleep 16; kill $(cat pid)");
    site.until("s1", &format!("{health} | grep 'not ready'"));
    site.until(
        "s2",
        "skcli status >status; grep 'does not listen for clients on s1: port 8000' status",
    );
    site.wait_attempts("s1", 2);
    site.until("s1", &format!("{health} | grep -x ready"));
    site.wait_responders("s1 s2");
    site.wait_for(&[]);
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_client_that_has_missed_the_first_announcements_finds_the_new_primary() {
    let site = Site::with("", PROBE, START);
    // Like a router, it keeps its entries for hours.
    site.shell(CLIENT, &format!(
        "set -e; lan=$(ip -o route get 10.77.1.100 | grep -oP 'dev \\K\\S+'); ip ntable change name arp_cache dev $lan base_reachable 14400000; ip neighbour flush dev $lan
        {REQUEST}; nft 'add table arp deaf; add chain arp deaf in {{ type filter hook input priority 0; policy drop; }}'"
    ));
    site.run("module swap web --wait 30");
    site.shell(
        CLIENT,
        &format!("sleep 11; ! {REQUEST} && nft delete table arp deaf"),
    );
    site.until(CLIENT, REQUEST);
}

#[test]
#[ignore = "needs a lab"]
fn regression_the_store_prefers_the_server_that_still_reaches_the_clients() {
    let site = Site::pair();
    for server in ["s1", "s2"] {
        site.shell(server, "ip route add 10.78.0.0/16 via 10.77.1.200");
    }
    let site = site.with_mirror("", PROBE, START);
    for (cut_off, winner) in [(&["s1", "s2"][..], "s1"), (&["s1"], "s2")] {
        for server in cut_off {
            site.arena.lab().isolate(server).unwrap();
        }
        site.until(winner, &format!("skcli status | grep '{winner} ALONE'"));
        if winner == "s2" {
            site.wait_served_by(winner);
        }
        site.arena.lab().heal().unwrap();
        assert_eq!(site.wait_for(&[])["primary"], winner);
    }
}
