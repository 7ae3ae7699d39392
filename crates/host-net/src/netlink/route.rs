//! Interfaces, addresses, routes, neighbours and traffic control, in the types of `netlink-packet-route`.
//!
//! That library refuses a whole message for one attribute that it cannot read. Interfaces and addresses must not vanish for that, so
//! their attributes are read one by one.

use std::io;
use std::net::IpAddr;

use netlink_packet_core::{Emitable, NLM_F_ACK, NLM_F_DUMP, NlasIterator, ParseableParametrized};
use netlink_packet_route::address::{AddressAttribute, AddressHeader, AddressMessage};
use netlink_packet_route::link::{LinkAttribute, LinkHeader, LinkMessage};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};

use super::Client;

/// The size of `struct ifinfomsg`.
const LINK_HEADER_BYTES: usize = 16;
/// The size of `struct ifaddrmsg`.
const ADDRESS_HEADER_BYTES: usize = 8;
/// The lifetime that the kernel never counts down.
const FOREVER: u32 = u32::MAX;
/// Most of a message about an interface is statistics and settings, which take long to read on a server with many interfaces.
const LINK_ATTRIBUTES: [u16; 7] = [
    libc::IFLA_IFNAME,
    libc::IFLA_ADDRESS,
    libc::IFLA_MASTER,
    libc::IFLA_LINK,
    libc::IFLA_LINK_NETNSID,
    libc::IFLA_LINKINFO,
    libc::IFLA_XDP,
];

/// A connection to the kernel's routing tables. Every error is the kernel's.
pub struct Netlink(Client);

/// One address of one interface, as the kernel reports it.
pub struct LocalAddress {
    /// The index of the interface.
    pub interface: u32,
    /// The address.
    pub ip: IpAddr,
    /// The bits of its subnet.
    pub prefix_length: u8,
    /// True when it has no lifetime.
    pub is_permanent: bool,
}

impl Netlink {
    /// Connects in the network namespace of the calling thread.
    pub fn open() -> io::Result<Netlink> {
        Client::open(libc::NETLINK_ROUTE).map(Netlink)
    }

    /// Returns when the kernel has made the change. `flags` are those of `NLM_F_*` that say whether to create or to replace.
    pub fn change(&self, request: RouteNetlinkMessage, flags: u16) -> io::Result<()> {
        let (kind, body) = (request.message_type(), emitted(&request)?);
        self.0.ask(kind, NLM_F_ACK | flags, &body, |_, _| {})
    }

    /// The answers to a `Get` request, without those that the library cannot read.
    pub fn dump(&self, request: RouteNetlinkMessage) -> io::Result<Vec<RouteNetlinkMessage>> {
        self.list(request, |kind, body| {
            RouteNetlinkMessage::parse_with_param(body, kind).ok()
        })
    }

    /// All interfaces, each with its name, hardware address, master, lower interface, kind and XDP program.
    pub fn links(&self) -> io::Result<Vec<LinkMessage>> {
        let request = RouteNetlinkMessage::GetLink(LinkMessage::default());
        self.list(request, |_, body| read_link(body))
    }

    /// The addresses of all interfaces.
    pub fn addresses(&self) -> io::Result<Vec<LocalAddress>> {
        let request = RouteNetlinkMessage::GetAddress(AddressMessage::default());
        self.list(request, |_, body| read_address(body))
    }

    fn list<T>(
        &self,
        request: RouteNetlinkMessage,
        read: impl Fn(u16, &[u8]) -> Option<T>,
    ) -> io::Result<Vec<T>> {
        let mut all = Vec::new();
        let each = |kind: u16, body: &[u8]| all.extend(read(kind, body));
        let (kind, body) = (request.message_type(), emitted(&request)?);
        self.0.ask(kind, NLM_F_DUMP, &body, each)?;
        Ok(all)
    }
}

/// Names `ip` on an interface as a /32 or /128.
pub fn address_message(interface: u32, ip: IpAddr) -> AddressMessage {
    let mut message = AddressMessage::default();
    (message.header.family, message.header.prefix_len) = match ip {
        IpAddr::V4(_) => (AddressFamily::Inet, 32),
        IpAddr::V6(_) => (AddressFamily::Inet6, 128),
    };
    message.header.index = interface;
    message.attributes.push(AddressAttribute::Local(ip));
    message
}

fn emitted(message: &impl Emitable) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    message.emit(&mut bytes).map_err(io::Error::other)?;
    Ok(bytes)
}

fn read_link(body: &[u8]) -> Option<LinkMessage> {
    let mut link = LinkMessage::default();
    link.header = LinkHeader::parse(body).ok()?;
    link.attributes = NlasIterator::new(body.get(LINK_HEADER_BYTES..)?)
        .ok()?
        .filter(|each| LINK_ATTRIBUTES.contains(&each.kind_bare()))
        .filter_map(|each| LinkAttribute::parse_with_param(&each, AddressFamily::Unspec).ok())
        .collect();
    Some(link)
}

fn read_address(body: &[u8]) -> Option<LocalAddress> {
    let header = AddressHeader::parse(body).ok()?;
    let mut ip = None;
    let mut lifetime = FOREVER;
    for attribute in NlasIterator::new(body.get(ADDRESS_HEADER_BYTES..)?).ok()? {
        match AddressAttribute::parse_with_param(&attribute, header.family) {
            // On a point-to-point link `Address` is the other end.
            Ok(AddressAttribute::Local(local)) => ip = Some(local),
            Ok(AddressAttribute::Address(address)) => ip = ip.or(Some(address)),
            Ok(AddressAttribute::CacheInfo(info)) => lifetime = info.ifa_valid,
            Ok(_) | Err(_) => {}
        }
    }
    Some(LocalAddress {
        interface: header.index,
        ip: ip?,
        prefix_length: header.prefix_len,
        is_permanent: lifetime == FOREVER,
    })
}

#[cfg(test)]
mod tests {
    use netlink_packet_core::DefaultNla;

    use super::*;

    #[test]
    fn an_interface_is_listed_without_an_attribute_that_cannot_be_read() {
        let name = LinkAttribute::IfName("lan".to_owned());
        let too_short = LinkAttribute::Other(DefaultNla::new(libc::IFLA_LINK, vec![1]));
        let mut link = LinkMessage::default();
        link.attributes = vec![too_short, name.clone()];
        assert_eq!(
            read_link(&emitted(&link).unwrap()).unwrap().attributes,
            [name]
        );
    }
}
