//! What the servers of a farm reach of each other.

use super::clients::residents;
use super::web::{self, SERVERS, skcli, wait_says, wait_shared_by};
use crate::lab::topology::{CLIENT_HOST, address_v4, virtual_v4, virtual_v6};
use crate::scenario::Arena;
use crate::scenario::figures::Figures;
use module::Delivery;

/// Goal: a server whose firewall lacks the port gives its clients away and says why, firewalls that admit only clients stop nothing, and a
/// server on which the module is stopped reaches the farm.
pub(in crate::scenario) fn firewalls(arena: &mut Arena) -> anyhow::Result<Figures> {
    let package = web::package(arena, Delivery::Directed)?;
    let capture = web::start(arena, &package, &SERVERS)?;
    skcli(arena, "module stop web --server s3 --wait 30")?;
    wait_shared_by(arena, &SERVERS[..2])?;
    for address in [virtual_v4(), virtual_v6()] {
        let call = format!("timeout 5 bash -c ': </dev/tcp/{address}/80'");
        arena
            .lab()
            .shell("s3", &format!("for _ in $(seq 20); do {call}; done"))?;
    }

    set_firewall(arena, "s3", "iif lan1 tcp dport 80 drop")?;
    skcli(arena, "module start web --server s3")?;
    wait_says(arena, "s1", "status", "port 80 through the firewall of s3")?;
    wait_shared_by(arena, &SERVERS[..2])?;
    residents(arena, &SERVERS[..2])?;

    let servers = format!("ip saddr != {}", address_v4(1, CLIENT_HOST));
    for server in SERVERS {
        let rule = format!("iif lan1 {servers} tcp dport 80 reject with icmp admin-prohibited");
        set_firewall(arena, server, &rule)?;
    }
    wait_shared_by(arena, &SERVERS)?;
    residents(arena, &SERVERS)?;
    capture.verify()?;
    Ok(Figures::default())
}

fn set_firewall(arena: &Arena, server: &str, rule: &str) -> anyhow::Result<()> {
    let table = "table inet firewall";
    let chain = format!("chain input {{ type filter hook input priority 0; {rule}; }}");
    let rules = format!("{table}\ndelete {table}\n{table} {{\n{chain}\n}}");
    arena
        .lab()
        .shell(server, &format!("nft -f - <<<'{rules}'"))
        .map(drop)
}
