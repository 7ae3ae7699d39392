//! Finds out whether an interface still reaches its LAN. It uses ARP and neighbour discovery, which firewalls let through.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use api::peer::v1::LanContact;
use host_net::{Mac, Netlink};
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
pub fn responds(interface: &Interface, address: IpAddr) -> bool {
    owner(interface, address).is_some()
}

fn owner(interface: &Interface, address: IpAddr) -> Option<Mac> {
    match probe(interface, address, RESPONSE_WITHIN) {
        Err(AddressError::InUse { mac, .. }) => Some(mac),
        _ => None,
    }
}

/// Those of `targets` that respond, in their order.
fn responders<T: Send>(
    interface: &Interface,
    targets: Vec<(T, IpAddr)>,
) -> io::Result<Vec<(T, IpAddr, Mac)>> {
    std::thread::scope(|scope| {
        let mut probes = Vec::new();
        for (label, address) in targets {
            let probe = move || Some((label, address, owner(interface, address)?));
            probes.push(std::thread::Builder::new().spawn_scoped(scope, probe)?);
        }
        Ok(probes
            .into_iter()
            .filter_map(|it| it.join().ok()?)
            .collect())
    })
}

/// A gateway, or else a neighbour, that responds and is not the machine with the addresses `peer`. `None` unless that machine responds on
/// this LAN too. Blocks.
pub fn third_machine(interface: &Interface, peer: &[IpAddr]) -> Option<IpAddr> {
    let on_lan = on_link(interface.index, peer.iter().map(|ip| ((), *ip)).collect()).ok()?;
    let peer = owner(interface, on_lan.first()?.1)?;
    let all = responders(interface, targets(interface.index, &[]).ok()?).ok()?;
    all.into_iter().find(|it| it.2 != peer).map(|it| it.1)
}

/// Probes the gateways, those of `members` that are on this LAN, and the neighbours that the kernel knows. Blocks.
pub fn lan_contact(interface: &Interface, members: &[IpAddr]) -> io::Result<LanContact> {
    let mut recent = RECENT.lock();
    recent.retain(|_, (at, _)| at.elapsed() < SHARED_FOR);
    if let Some((_, contact)) = recent.get(&interface.index) {
        return Ok(*contact);
    }
    let all = responders(interface, targets(interface.index, members)?)?;
    let contact = LanContact {
        gateway: all.iter().any(|it| it.0),
        any: !all.is_empty(),
    };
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
            && entry.header.state != NeighbourState::NoArp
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
