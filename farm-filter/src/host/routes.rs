//! The route to the network of a farm's address.
//!
//! It names no source, because answers to the farm's address may reach another server. Its metric is high, so that a route of the
//! server wins, and comes from the address, so that two farms share no route.

use std::io;
use std::net::Ipv4Addr;

use host_net::Netlink;
use netlink_packet_route::AddressFamily;
use netlink_packet_route::RouteNetlinkMessage::{DelRoute, NewRoute};
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteHeader, RouteMessage, RouteProtocol, RouteScope, RouteType,
};

use super::{CREATE, unless};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Route {
    pub(crate) interface: u32,
    pub(crate) address: Ipv4Addr,
    pub(crate) prefix_length: u8,
}

impl Route {
    /// Succeeds also when the route is there, or the interface is down.
    pub(super) fn add(self, netlink: &Netlink) -> io::Result<()> {
        let added = netlink.change(NewRoute(self.message()), CREATE);
        unless(&[libc::EEXIST, libc::ENETDOWN], added)
    }

    /// Succeeds also when the route or the interface is absent.
    pub(super) fn remove(self, netlink: &Netlink) -> io::Result<()> {
        let removed = netlink.change(DelRoute(self.message()), 0);
        unless(&[libc::ESRCH, libc::ENODEV], removed)
    }

    fn message(self) -> RouteMessage {
        let (bits, length) = (self.address.to_bits(), self.prefix_length.min(32));
        let network = bits & !u32::MAX.checked_shr(length.into()).unwrap_or(0);
        let mut route = RouteMessage::default();
        route.header.address_family = AddressFamily::Inet;
        route.header.destination_prefix_length = length;
        route.header.table = RouteHeader::RT_TABLE_MAIN;
        route.header.protocol = RouteProtocol::Static;
        route.header.scope = RouteScope::Link;
        route.header.kind = RouteType::Unicast;
        route.attributes = vec![
            RouteAttribute::Destination(RouteAddress::Inet(Ipv4Addr::from_bits(network))),
            RouteAttribute::Oif(self.interface),
            RouteAttribute::Priority(bits | (1 << 31)),
        ];
        route
    }
}
