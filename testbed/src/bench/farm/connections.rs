//! Connections a second from wrk to three nginx servers, one request each. Every contender has a lab of its own, because
//! connection tracking and flooding would burden the others.

use anyhow::{Context as _, ensure};
use farm_filter::HookChoice;

use super::stand::{CLUSTER_MAC, FarmStand, PORT};
use super::{FarmLine, Goal, in_turns};
use crate::lab::CLIENT;
use crate::lab::topology::{address_v4, virtual_v4};

const SERVERS: [&str; 3] = ["s1", "s2", "s3"];
const BALANCER: &str = "s4";

pub(super) fn measure(rounds: u32) -> anyhow::Result<Vec<FarmLine>> {
    let (farm, iptables, proxy, alone) = (web(3)?, web(3)?, web(4)?, web(1)?);
    let mut filters = Vec::new();
    for (slot, server) in (0..).zip(SERVERS) {
        filters.push(farm.hold_with_filter(server, slot, HookChoice::Automatic)?);
        iptables.hold_with_iptables(server, slot + 1)?;
    }
    iptables.sh(
        CLIENT,
        &format!(
            "ip neigh replace {} lladdr {CLUSTER_MAC} dev lan1",
            virtual_v4()
        ),
    )?;
    start_haproxy(&proxy)?;
    alone.hold_plainly(SERVERS[0])?;
    let [iptables, farm, proxy, alone] = in_turns(
        rounds,
        "/s",
        [
            ("-m cluster", &|| rate(&iptables)),
            ("farm connections to nginx", &|| rate(&farm)),
            ("HAProxy", &|| rate(&proxy)),
            ("one bare server", &|| rate(&alone)),
        ],
    )?;
    Ok(vec![
        farm.against(&iptables, Some(Goal::AtLeast(1.3))),
        farm.against(&proxy, Some(Goal::AtLeast(2.0))),
        farm.against(&alone, None),
    ])
}

fn web(machines: usize) -> anyhow::Result<FarmStand> {
    let stand = FarmStand::new(machines)?;
    for server in SERVERS.iter().take(machines) {
        let configuration = format!(
            "pid nginx.pid; events {{}}
            http {{ access_log off; keepalive_timeout 0; server {{ listen {PORT}; return 200 hello; }} }}"
        );
        start(
            &stand,
            server,
            "nginx -e error.log -p \"$PWD\" -c",
            &configuration,
        )?;
    }
    Ok(stand)
}

/// TCP mode with one thread is HAProxy's cheapest way.
fn start_haproxy(stand: &FarmStand) -> anyhow::Result<()> {
    let servers = [1, 2, 3]
        .map(|host| format!("server s{host} {}:{PORT}\n", address_v4(1, host)))
        .concat();
    let configuration = format!(
        "global\nnbthread 1\nmaxconn 400\nlisten web\nbind :{PORT}\nmode tcp\nbalance source
        timeout connect 5s\ntimeout client 5s\ntimeout server 5s\n{servers}"
    );
    stand.hold_plainly(BALANCER)?;
    // Otherwise the proxy could run out of ports.
    stand.sh(BALANCER, "echo 0 >/proc/sys/net/ipv4/tcp_max_tw_buckets")?;
    start(stand, BALANCER, "haproxy -D -f", &configuration)
}

/// Starts a program that listens and then goes into the background. It ends with the lab.
fn start(
    stand: &FarmStand,
    server: &str,
    command: &str,
    configuration: &str,
) -> anyhow::Result<()> {
    let root = stand.lab.root(server);
    std::fs::write(root.join("bench.conf"), configuration)?;
    let script = format!(
        "cd '{}'; {command} bench.conf >out 2>&1 || {{ cat out; false; }}",
        root.display()
    );
    stand.sh(server, &script).map(drop)
}

fn rate(stand: &FarmStand) -> anyhow::Result<f64> {
    // wrk may close first, and would then run out of ports.
    let script = format!(
        "echo 0 >/proc/sys/net/ipv4/tcp_max_tw_buckets; wrk -t1 -c32 -d1s http://{}:{PORT}/",
        virtual_v4()
    );
    let said = stand.sh(CLIENT, &script)?;
    let word = said
        .split_once("Requests/sec:")
        .and_then(|(_, rest)| rest.split_whitespace().next());
    let rate: f64 = word.with_context(|| format!("wrk said {said}"))?.parse()?;
    // wrk counts a read error for every connection that the server closes, even on loopback.
    let is_clean = !said.contains("Socket errors")
        || said.contains("connect 0,") && said.contains("write 0, timeout 0");
    ensure!(
        rate > 0.0 && is_clean && !said.contains("Non-2xx"),
        "requests failed: {said}"
    );
    Ok(rate)
}
