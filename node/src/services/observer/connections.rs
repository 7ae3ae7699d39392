//! Releases the clients that wait for a lost primary. Such a client sends nothing, so it would not notice the loss before its keepalive.
//!
//! The primary tells the standby its connections. After a promotion, the new primary provokes a reset of each one.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use api::peer::v1::ClientConnections;
use api::peer::v1::reporter_client::ReporterClient;
use bytes::Bytes;
use consensus::state::{ClusterState, ServerId};
use fs_mirror::tick::until_tick;
use host_net::SocketTable;
use protect::system::runtime;
use tokio::time::{sleep, timeout};

use super::dial;
use crate::daemon::Daemon;
use crate::member::Member;
use crate::shell::blocking::blocking;

const SEND_EVERY: Duration = Duration::from_secs(2);
const ENTRY_BYTES: usize = 20;
/// For all virtual IPs of one primary: 2.5 MiB. Further connections are not tracked.
const CONNECTIONS_MAX: usize = 131_072;
/// The pause before each round. A segment may be lost, and Linux responds to one in 500 ms at most.
const PAUSES_MS: [u64; 5] = [0, 600, 600, 1200, 5000];
/// Connections between two pauses of a millisecond, so that neither a queue nor the neighbour table overflows.
const BURST: usize = 32;
const ADDRESS_RETRY: Duration = Duration::from_millis(50);

pub(super) async fn keep_sent(daemon: Arc<Daemon>) {
    let member = daemon.until_member().await;
    let (mut sent, mut has_warned) = (BTreeMap::new(), false);
    loop {
        sleep(until_tick(SEND_EVERY)).await;
        let standbys = served(&daemon, &member);
        sent.retain(|server, _| standbys.values().any(|it| it == server));
        if standbys.is_empty() {
            continue;
        }
        let addresses = standbys.clone();
        let (lists, listed) = blocking(move || list(addresses.into_keys())).await;
        // A primary that has begun to stop has closed connections, perhaps without reaching their clients.
        if served(&daemon, &member) != standbys {
            continue;
        }
        if let Err(error) = listed
            && !std::mem::replace(&mut has_warned, true)
        {
            tracing::warn!(%error, "cannot list all TCP connections, so a failover may not release waiting clients: modprobe -a tcp_diag nf_conntrack_netlink");
        }
        let mut messages = BTreeMap::<_, HashMap<_, _>>::new();
        for (ip, list) in lists {
            messages
                .entry(standbys[&ip])
                .or_default()
                .insert(ip.to_string(), Bytes::from(list));
        }
        for (standby, by_address) in messages {
            // A restart of the standby or a change of roles empties its table, and both are events.
            let now = (member.state().last_event, ClientConnections { by_address });
            if sent.get(&standby) != Some(&now)
                && timeout(SEND_EVERY, send(&member, standby, now.1.clone())).await == Ok(true)
            {
                sent.insert(standby, now);
            }
        }
    }
}

/// The standby for each virtual IP that this server serves with `tcpreset="on"`.
fn served(daemon: &Daemon, member: &Member) -> BTreeMap<IpAddr, ServerId> {
    let mut all = BTreeMap::new();
    for record in member.state().modules.values() {
        let standby = record
            .peer_of(member.id())
            .filter(|it| record.in_sync.contains(it));
        let Some((standby, reports)) =
            standby.zip(daemon.agent(&record.name).map(|it| it.report()))
        else {
            continue;
        };
        let report = reports.borrow();
        let addresses = report
            .configuration
            .iter()
            .flat_map(|it| &it.virtual_addresses);
        all.extend(
            addresses
                .filter(|it| it.resets_connections && report.takes_clients())
                .map(|it| (it.addr, standby)),
        );
    }
    all
}

/// The lists, and the error of a kernel table that is missing from them.
fn list(
    addresses: impl Iterator<Item = IpAddr>,
) -> (BTreeMap<IpAddr, Vec<u8>>, std::io::Result<()>) {
    let (mut lists, mut count) = (BTreeMap::from_iter(addresses.map(|ip| (ip, Vec::new()))), 0);
    let mut add = |local: SocketAddr, remote: SocketAddr| {
        if let Some(list) = lists
            .get_mut(&local.ip())
            .filter(|_| count < CONNECTIONS_MAX)
        {
            count += 1;
            list.extend(local.port().to_be_bytes());
            list.extend(remote.port().to_be_bytes());
            list.extend(match remote.ip() {
                IpAddr::V4(ip) => ip.to_ipv6_mapped().octets(),
                IpAddr::V6(ip) => ip.octets(),
            });
        }
    };
    let mut scan = || {
        let own = SocketTable::scan(SocketTable::ESTABLISHED, |it| add(it.local, it.remote));
        own.and(host_net::scan_forwarded(&mut add))
    };
    let listed = scan();
    for module in runtime::connected_modules() {
        // The thread ends, because it cannot leave that network again. The system may have stopped meanwhile.
        std::thread::scope(|scope| {
            drop(scope.spawn(|| runtime::join_network(&module).map(|()| scan())))
        });
    }
    (lists, listed)
}

/// False if it should be repeated.
async fn send(member: &Member, standby: ServerId, message: ClientConnections) -> bool {
    let Ok(channel) = dial(member, standby).await else {
        return false;
    };
    let reply = ReporterClient::new(channel)
        .record_connections(message)
        .await;
    reply.is_ok()
}

/// Keeps the lists for the addresses of which `caller` is the primary. The size of a message is limited.
pub(super) fn record(member: &Member, caller: ServerId, message: ClientConnections) {
    let state = member.state();
    for (address, list) in message.by_address {
        if let Some(ip) = address
            .parse()
            .ok()
            .filter(|ip| primary_of(&state, *ip) == Some(Some(caller)))
        {
            member.probes.connections.lock().insert(ip, list);
        }
    }
}

/// `None` if no mirror has the address.
fn primary_of(state: &ClusterState, ip: IpAddr) -> Option<Option<ServerId>> {
    state
        .modules
        .values()
        .find(|it| it.addresses.contains(&ip))
        .map(|it| it.primary)
}

pub(super) async fn release_after_promotions(daemon: Arc<Daemon>) {
    let member = daemon.until_member().await;
    let mut applied = member.consensus.watch();
    while applied.changed().await.is_ok() {
        let state = member.state();
        member.probes.connections.lock().retain(|ip, list| {
            let primary = primary_of(&state, *ip);
            let is_promoted = primary == Some(Some(member.id()));
            if is_promoted && !list.is_empty() {
                tokio::spawn(release(Arc::clone(&member), *ip, list.clone()));
            }
            primary.is_some() && !is_promoted
        });
    }
}

async fn release(member: Arc<Member>, ip: IpAddr, list: Bytes) {
    for pause_ms in PAUSES_MS {
        sleep(Duration::from_millis(pause_ms)).await;
        while !blocking(host_net::own_addresses)
            .await
            .is_ok_and(|own| own.contains(&ip))
        {
            if primary_of(&member.state(), ip) != Some(Some(member.id())) {
                return;
            }
            sleep(ADDRESS_RETRY).await;
        }
        for burst in list.as_chunks::<ENTRY_BYTES>().0.chunks(BURST) {
            for &[a, b, c, d, ref address @ ..] in burst {
                let local = SocketAddr::new(ip, u16::from_be_bytes([a, b]));
                let client = SocketAddr::new(
                    Ipv6Addr::from(*address).to_canonical(),
                    u16::from_be_bytes([c, d]),
                );
                if let Err(error) = host_net::send_tickle(local, client) {
                    tracing::debug!(%error, %client, "could not release a client");
                }
            }
            sleep(Duration::from_millis(1)).await;
        }
    }
}
