//! Finds out whether an interface still reaches its LAN. It uses ARP and neighbour discovery, which firewalls let through.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use api::peer::v1::LanContact;
use host_net::Netlink;
use netlink_packet_route::RouteNetlinkMessage::{GetNeighbour, GetRoute, NewNeighbour, NewRoute};
use netlink_packet_route::neighbour::{NeighbourMessage, NeighbourState};
use netlink_packet_route::route::{RouteAddress, RouteAttribute, RouteMessage};
use parking_lot::Mutex;

use super::neighbours::destination;
use super::{AddressError, Interface, on_link, probe};

const RESPONSE_WITHIN: Duration = Duration::from_millis(500);
const TARGETS_MAX: usize = 16;
/// The modules of one interface share a result for this time.
const SHARED_FOR: Duration = Duration::from_secs(1);

static RECENT: Mutex<BTreeMap<u32, (Instant, LanContact)>> = Mutex::new(BTreeMap::new());

/// Whether another machine on the LAN of `interface` has `address`. Blocks.
pub(crate) fn responds(interface: &Interface, address: IpAddr) -> bool {
    matches!(
        probe(interface, address, RESPONSE_WITHIN),
        Err(AddressError::InUse { .. })
    )
}

/// Probes the gateways, those of `members` that are on this LAN, and the neighbours that the kernel knows. Blocks.
pub(crate) fn lan_contact(interface: &Interface, members: &[IpAddr]) -> io::Result<LanContact> {
    let mut recent = RECENT.lock();
    recent.retain(|_, (at, _)| at.elapsed() < SHARED_FOR);
    if let Some((_, contact)) = recent.get(&interface.index) {
        return Ok(*contact);
    }
    let targets = targets(interface.index, members)?;
    let contact = std::thread::scope(|scope| {
        let mut probes = Vec::new();
        for (is_gateway, address) in targets {
            let probe = move || responds(interface, address).then_some(is_gateway);
            probes.push(std::thread::Builder::new().spawn_scoped(scope, probe)?);
        }
        let responses = Vec::from_iter(probes.into_iter().filter_map(|it| it.join().ok()?));
        io::Result::Ok(LanContact {
            gateway: responses.contains(&true),
            any: !responses.is_empty(),
        })
    })?;
    recent.insert(interface.index, (Instant::now(), contact));
    Ok(contact)
}

/// Each address, with `true` for a gateway.
fn targets(interface: u32, members: &[IpAddr]) -> io::Result<Vec<(bool, IpAddr)>> {
    let (netlink, mut all) = (Netlink::open()?, Vec::new());
    for message in netlink.dump(GetRoute(RouteMessage::default()))? {
        if let NewRoute(route) = message
            && route.attributes.contains(&RouteAttribute::Oif(interface))
        {
            all.extend(route.attributes.iter().filter_map(|it| match it {
                RouteAttribute::Gateway(RouteAddress::Inet(ip)) => Some((true, IpAddr::V4(*ip))),
                RouteAttribute::Gateway(RouteAddress::Inet6(ip)) => Some((true, IpAddr::V6(*ip))),
                _ => None,
            }));
        }
    }
    all.extend(on_link(
        interface,
        members.iter().map(|ip| (false, *ip)).collect(),
    )?);
    let mut neighbours = Vec::new();
    for message in netlink.dump(GetNeighbour(NeighbourMessage::default()))? {
        if let NewNeighbour(entry) = message
            && entry.header.ifindex == interface
            && entry.header.state != NeighbourState::Noarp
        {
            neighbours.push(entry);
        }
    }
    neighbours.sort_by_key(|it| it.header.state != NeighbourState::Reachable);
    all.extend(
        neighbours
            .iter()
            .filter_map(destination)
            .map(|ip| (false, ip)),
    );
    let mut seen = std::collections::BTreeSet::new();
    all.retain(|(_, ip)| seen.insert(*ip));
    all.truncate(TARGETS_MAX);
    Ok(all)
}
