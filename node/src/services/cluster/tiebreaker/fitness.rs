//! What makes a store unfit although it answers: it runs on one of the two servers, it has lost a record, or it has lost a race.
//!
//! The last two hold until the store is set again, which gives it a new folder. They are read from the store itself, so both servers
//! know them, also after a restart.

use std::net::{IpAddr, SocketAddr, UdpSocket};

use consensus::state::ClusterState;
use tiebreaker::Store;

use crate::member::Member;
use crate::membership::arbitration::record_name;

/// In the folder of a store that has lost a race; its content says how.
const LOST_RACE: &str = "lost-race";
const REASON_CHARS_MAX: usize = 200;
const SET_AGAIN: &str = "repair or replace the store, then repeat `skcli cluster tiebreaker set`";

/// Refuses a store on one of the servers. Returns a warning if it cannot tell: loopback may be a tunnel to a third machine.
pub(super) async fn check_host(member: &Member, store: &Store) -> Result<Option<String>, String> {
    let host = member.tiebreakers.host_of(store).await;
    let Some(host) = host.map_err(|error| error.to_string())? else {
        return Ok(None);
    };
    let found = tokio::net::lookup_host((host.as_str(), 443)).await;
    let addresses: Vec<IpAddr> = found.into_iter().flatten().map(|at| at.ip()).collect();
    let state = member.state();
    for ip in addresses.iter().filter(|ip| !ip.is_loopback()) {
        let Some(server) = owner_of(member, &state, *ip) else {
            continue;
        };
        return Err(format!(
            "the store runs on {server} ({ip}), and would be lost with it; it must be on a third machine"
        ));
    }
    Ok(addresses.iter().find(|ip| ip.is_loopback()).map(|ip| {
        format!(
            "{0} reaches the store at {ip}; unless that is a tunnel to a third machine, the loss of {0} stops the service",
            member.name()
        )
    }))
}

/// The server that runs the proxy for `store`. A proxy on loopback is harmless, because each server then has its own.
pub(super) async fn proxy_server(member: &Member, store: &Store) -> Option<String> {
    let proxy: http::uri::Authority = member.tiebreakers.proxy_of(store)?.parse().ok()?;
    let found = tokio::net::lookup_host((proxy.host().trim_matches(['[', ']']), 80))
        .await
        .ok()?;
    let mut addresses = found.map(|it| it.ip()).filter(|ip| !ip.is_loopback());
    addresses.find_map(|ip| owner_of(member, &member.state(), ip))
}

fn owner_of(member: &Member, state: &ClusterState, ip: IpAddr) -> Option<String> {
    let mut members = state.members.values();
    match members.find(|it| it.addresses.iter().any(|at| at.ip() == ip)) {
        Some(server) => Some(server.name.to_string()),
        None => is_own(ip).then(|| member.name().to_string()),
    }
}

/// The kernel reaches an address of its own from that address. Connecting sends nothing.
fn is_own(ip: IpAddr) -> bool {
    let any = if ip.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    let source = UdpSocket::bind(any).and_then(|socket| {
        socket.connect(SocketAddr::new(ip, 443))?;
        socket.local_addr()
    });
    source.is_ok_and(|source| source.ip() == ip)
}

/// Checks the store that is in force in `state`.
pub(super) async fn check(
    member: &Member,
    state: &ClusterState,
    store: &Store,
) -> Result<(), String> {
    check_host(member, store).await?;
    let read = async |name: &str| {
        let content = member.tiebreakers.read(store, name).await;
        content.map_err(|error| error.to_string())
    };
    if let Some(why) = read(LOST_RACE).await? {
        let why = String::from_utf8_lossy(&why);
        let why = why.chars().filter(|it| !it.is_control());
        let why: String = why.take(REASON_CHARS_MAX).collect();
        return Err(format!("{why}; {SET_AGAIN}"));
    }
    match newest_record(state).map(record_name) {
        Some(name) if read(&name).await?.is_none() => Err(format!(
            "the store has lost its record {name}, as after a restore from a backup, so both servers could take over at the same time; {SET_AGAIN}"
        )),
        Some(_) | None => Ok(()),
    }
}

/// The highest number of a record that the store must have. A takeover by hand makes its record as soon as the store answers.
fn newest_record(state: &ClusterState) -> Option<u64> {
    let vote = &state.third_vote;
    Some(vote.records_returned + u64::from(vote.holder.is_some())).filter(|number| *number > 0)
}

/// Notes in the store that it has lost a race. The next race may well be won, and proves nothing. A store that takes no note fails the
/// regular check.
pub(super) async fn note_lost_race(member: &Member, store: &Store, why: &str) {
    let noted = member.tiebreakers.create(store, LOST_RACE, why.into());
    if let Err(error) = noted.await {
        tracing::error!(%error, "the tie-breaker has failed a race test, and that cannot be recorded in it: {why}");
    }
}
