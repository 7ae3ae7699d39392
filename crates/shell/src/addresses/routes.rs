//! The routes that `where="one_side"` and `netmask` ask for.
//!
//! The address itself stays a /32, and no route of the server is changed. Each added route names the virtual address as its source, so
//! the kernel removes it with the address, also when the daemon is dead.

use std::io;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use host_net::{NLM_F_CREATE, Netlink};
use module::Routes;
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteFlags, RouteHeader, RouteMessage, RouteProtocol, RouteScope,
    RouteType,
};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};

/// Marks our routes; no routing daemon uses this number.
pub(super) const PROTOCOL: RouteProtocol = RouteProtocol::Other(83);
/// The routes of the server change, and an address that expires for a moment takes ours along.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Keeps the routes of one address.
#[derive(Default)]
pub(super) struct RouteKeeper {
    wanted: Routes,
    looked_at: Option<Instant>,
    is_failing: bool,
}

impl RouteKeeper {
    /// Call it again and again while the interface has the address.
    pub(super) fn keep(&mut self, interface: u32, ip: Ipv4Addr, wanted: Routes) {
        let is_due = wanted != Routes::default()
            && self.looked_at.is_none_or(|at| at.elapsed() >= LOOK_EVERY);
        if !is_due && wanted == self.wanted {
            return;
        }
        (self.wanted, self.looked_at) = (wanted, Some(Instant::now()));
        let outcome = set_routes(interface, ip, wanted);
        if let Err(error) = &outcome
            && !self.is_failing
        {
            tracing::warn!(address = %ip, %error, "could not set the routes of the virtual address, still trying");
        }
        self.is_failing = outcome.is_err();
    }
}

fn set_routes(interface: u32, ip: Ipv4Addr, asked: Routes) -> io::Result<()> {
    let netlink = Netlink::open()?;
    let (mut ours, of_server): (Vec<_>, Vec<_>) = routes_of(&netlink, interface)?
        .into_iter()
        .partition(|route| route.header.protocol == PROTOCOL);
    ours.retain(|route| route.attributes.contains(&source(ip)));
    let ours: Vec<_> = ours.iter().map(|route| twin(route, ip)).collect();
    let network = asked
        .prefix_length
        .and_then(|length| missing_network(&of_server, interface, ip, length));
    let wanted = of_server.iter().filter(|_| asked.is_source).chain(&network);
    let wanted: Vec<_> = wanted.map(|route| twin(route, ip)).collect();
    for route in ours.iter().filter(|route| !wanted.contains(route)) {
        netlink.change(RouteNetlinkMessage::DelRoute(route.clone()), 0)?;
    }
    for route in wanted.into_iter().filter(|route| !ours.contains(route)) {
        // Without other flags the kernel puts it before the route with the same destination and metric.
        match netlink.change(RouteNetlinkMessage::NewRoute(route), NLM_F_CREATE) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            Ok(()) | Err(_) => {}
        }
    }
    Ok(())
}

/// The IPv4 routes of the main table that leave by this interface alone.
fn routes_of(netlink: &Netlink, interface: u32) -> io::Result<Vec<RouteMessage>> {
    let mut request = RouteMessage::default();
    request.header.address_family = AddressFamily::Inet;
    let answers = netlink.dump(RouteNetlinkMessage::GetRoute(request))?;
    let routes = answers.into_iter().filter_map(|answer| match answer {
        RouteNetlinkMessage::NewRoute(route) => Some(route),
        _ => None,
    });
    let is_meant = |route: &RouteMessage| {
        route.header.table == RouteHeader::RT_TABLE_MAIN
            && route.header.kind == RouteType::Unicast
            && route.attributes.contains(&RouteAttribute::Oif(interface))
    };
    Ok(routes.filter(is_meant).collect())
}

fn source(ip: Ipv4Addr) -> RouteAttribute {
    RouteAttribute::PrefSource(RouteAddress::Inet(ip))
}

/// The same route with `ip` as its source.
fn twin(route: &RouteMessage, ip: Ipv4Addr) -> RouteMessage {
    use RouteAttribute::{Destination, Gateway, Metrics, Oif, Priority, Via};
    let mut twin = route.clone();
    twin.header.protocol = PROTOCOL;
    twin.header.flags &= RouteFlags::OnLink;
    twin.attributes.retain(|each| {
        matches!(
            each,
            Destination(_) | Gateway(_) | Metrics(_) | Oif(_) | Priority(_) | Via(_)
        )
    });
    twin.attributes.push(source(ip));
    twin
}

/// The route to the network of `ip`, unless the server has one.
fn missing_network(
    of_server: &[RouteMessage],
    interface: u32,
    ip: Ipv4Addr,
    length: u8,
) -> Option<RouteMessage> {
    let network = Ipv4Addr::from_bits(ip.to_bits() & !u32::MAX.checked_shr(length.into())?);
    let destination = RouteAttribute::Destination(RouteAddress::Inet(network));
    let is_same = |route: &RouteMessage| {
        route.header.destination_prefix_length == length && route.attributes.contains(&destination)
    };
    if of_server.iter().any(is_same) {
        return None;
    }
    let mut route = RouteMessage::default();
    route.header.address_family = AddressFamily::Inet;
    route.header.destination_prefix_length = length;
    route.header.table = RouteHeader::RT_TABLE_MAIN;
    route.header.scope = RouteScope::Link;
    route.header.kind = RouteType::Unicast;
    route.attributes = vec![destination, RouteAttribute::Oif(interface)];
    Some(route)
}

#[cfg(test)]
mod tests {
    use super::super::tests::{FOUR, PATIENCE, cable, eventually, ip};
    use super::super::{AddressHolder, VipOptions, VirtualAddress};
    use super::*;
    use crate::test_network::{in_own_network, output, run};
    use node_core::vip::lifetime::Renewal;

    fn hold(address: &str, is_source: bool, prefix_length: u8) -> AddressHolder {
        let wanted = VirtualAddress {
            ip: ip(address),
            interface: Some("here".to_owned()),
        };
        let holder = AddressHolder::ask(wanted, Instant::now(), || Renewal::Renew).unwrap();
        let routes = Routes {
            is_source,
            prefix_length: Some(prefix_length),
        };
        holder.set_manners(VipOptions {
            routes,
            ..VipOptions::default()
        });
        holder.want();
        holder
    }

    fn leaves(to: &str, how: &str) {
        eventually(how, PATIENCE, || {
            output(&format!("ip route get {to}")).starts_with(&format!("{to} {how} "))
        });
    }

    #[test]
    #[ignore = "needs root and network namespaces"]
    fn routes_come_and_go_with_their_address() {
        in_own_network(|| {
            cable();
            run("ip route add default via 10.77.0.254 metric 100");
            let before = output("ip route");
            let holder = hold(FOUR, true, 24);
            leaves("10.77.0.7", "dev here src 10.77.0.100");
            leaves("10.88.0.7", "via 10.77.0.254 dev here src 10.77.0.100");
            holder.let_go();
            assert_eq!(output("ip route"), before);
            let holder = hold("10.88.0.100", false, 16);
            leaves("10.88.5.7", "dev here src 10.88.0.100");
            leaves("10.77.0.7", "dev here src 10.77.0.1");
            holder.set_manners(VipOptions::default());
            eventually("the former routes", PATIENCE, || {
                output("ip route") == before
            });
        });
    }
}
