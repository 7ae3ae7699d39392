//! Interfaces, and the farm's addresses on `lo`.

use std::io;
use std::net::IpAddr;

use host_net::Netlink;
use netlink_packet_route::RouteNetlinkMessage::{DelAddress, NewAddress};
use netlink_packet_route::address::{
    AddressAttribute, AddressCacheInfo, AddressFlags, AddressMessage, AddressScope,
};
use netlink_packet_route::link::{
    BondMode, InfoBond, InfoData, InfoKind, LinkAttribute, LinkFlags, LinkInfo, LinkLayerType,
    LinkMessage, LinkXdp,
};

use super::tc::{self, Qdisc};
use super::{CREATE, unless};
use crate::error::During;
use crate::{AttachError, Mac};

const LOOPBACK_INDEX: u32 = 1;

/// An interface that can carry a farm.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Link {
    pub(crate) index: u32,
    pub(crate) mac: Mac,
    pub(crate) is_virtual: bool,
    pub(crate) has_xdp: bool,
    pub(crate) has_carrier: bool,
}

pub(crate) fn find_link(route: &Netlink, name: &str) -> Result<Link, AttachError> {
    let links = route.links().during("list the interfaces")?;
    let named = LinkAttribute::IfName(name.to_owned());
    let found = links.iter().find(|link| link.attributes.contains(&named));
    let found = found.ok_or_else(|| AttachError::NoInterface(name.to_owned()))?;
    let link = read_link(found, name)?;
    match tc::qdisc(route, link.index).during("list the qdiscs")? {
        Some(Qdisc::Ingress) => Err(AttachError::HookTaken(name.to_owned())),
        Some(Qdisc::Clsact) | None => Ok(link),
    }
}

fn read_link(link: &LinkMessage, name: &str) -> Result<Link, AttachError> {
    if link.header.link_layer_type != LinkLayerType::Ether {
        return Err(AttachError::NotEthernet(name.to_owned()));
    }
    let (mut mac, mut is_virtual, mut has_xdp) = (None, false, false);
    for attribute in &link.attributes {
        match attribute {
            LinkAttribute::Controller(_) => return Err(AttachError::HasMaster(name.to_owned())),
            LinkAttribute::Address(bytes) => mac = bytes.first_chunk().copied().map(Mac),
            LinkAttribute::LinkInfo(info) => {
                is_virtual = info.iter().any(|each| matches!(each, LinkInfo::Kind(_)));
            }
            LinkAttribute::Xdp(xdp) => {
                has_xdp = xdp.iter().any(|each| matches!(each, LinkXdp::ProgId(_)));
            }
            _other => {}
        }
    }
    Ok(Link {
        index: link.header.index,
        mac: mac.ok_or_else(|| AttachError::NoInterface(name.to_owned()))?,
        is_virtual,
        has_xdp,
        has_carrier: link.header.flags.contains(LinkFlags::Running),
    })
}

/// True for a bond in the mode balance-alb, and for a VLAN on one.
pub(crate) fn balances_by_arp(route: &Netlink, index: u32) -> io::Result<bool> {
    Ok(is_on_alb(&route.links()?, index).unwrap_or(false))
}

fn is_on_alb(links: &[LinkMessage], index: u32) -> Option<bool> {
    let link = links.iter().find(|link| link.header.index == index)?;
    let (mut info, mut lower) = (None, None);
    let mut is_lower_here = true;
    for attribute in &link.attributes {
        match attribute {
            LinkAttribute::LinkInfo(found) => info = Some(found),
            LinkAttribute::Link(found) => lower = Some(*found),
            // The number of an interface in another namespace means nothing here.
            LinkAttribute::LinkNetNsId(_) => is_lower_here = false,
            _other => {}
        }
    }
    info?.iter().find_map(|each| match each {
        LinkInfo::Kind(InfoKind::Vlan) if is_lower_here => is_on_alb(links, lower?),
        LinkInfo::Data(InfoData::Bond(bond)) => {
            Some(bond.contains(&InfoBond::Mode(BondMode::BalanceAlb)))
        }
        _other => None,
    })
}

/// The addresses of all interfaces.
pub(super) fn addresses(route: &Netlink) -> io::Result<Vec<IpAddr>> {
    Ok(route.addresses()?.iter().map(|local| local.ip).collect())
}

/// An IPv4 address gets the scope of the host, and an IPv6 address is deprecated. The kernel then chooses neither as the source of
/// an outgoing connection, whose answers would be hashed to another server.
pub(super) fn add_address(route: &Netlink, address: IpAddr) -> io::Result<()> {
    let mut message = address_message(address);
    if address.is_ipv6() {
        let flags = AddressFlags::NoDad | AddressFlags::NoPrefixRoute;
        let mut lifetime = AddressCacheInfo::default();
        (lifetime.ifa_preferred, lifetime.ifa_valid) = (0, u32::MAX);
        let attributes = &mut message.attributes;
        attributes.push(AddressAttribute::Flags(flags));
        attributes.push(AddressAttribute::CacheInfo(lifetime));
    }
    route.change(NewAddress(message), CREATE)
}

/// Succeeds also when the address, or all of IPv6, is absent.
pub(super) fn remove_address(route: &Netlink, address: IpAddr) -> io::Result<()> {
    let removed = route.change(DelAddress(address_message(address)), 0);
    let absent = [libc::EADDRNOTAVAIL, libc::ENXIO, libc::EOPNOTSUPP];
    unless(&absent, removed)
}

fn address_message(address: IpAddr) -> AddressMessage {
    let mut message = host_net::address_message(LOOPBACK_INDEX, address);
    message.header.scope = AddressScope::Host;
    message
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As the kernel describes an interface; many kernels that run tests have no bonds.
    fn link(index: u32, lower: u32, info: Vec<LinkInfo>) -> LinkMessage {
        let mut link = LinkMessage::default();
        link.header.index = index;
        link.attributes = vec![LinkAttribute::LinkInfo(info), LinkAttribute::Link(lower)];
        link
    }

    #[test]
    fn a_bond_that_balances_by_arp_is_found_below_a_vlan_too() {
        let bond = |mode| {
            let data = InfoData::Bond(vec![InfoBond::Mode(mode)]);
            vec![LinkInfo::Kind(InfoKind::Bond), LinkInfo::Data(data)]
        };
        let links = [
            link(1, 0, bond(BondMode::BalanceAlb)),
            link(2, 0, bond(BondMode::ActiveBackup)),
            link(3, 1, vec![LinkInfo::Kind(InfoKind::Vlan)]),
            link(4, 2, vec![LinkInfo::Kind(InfoKind::Vlan)]),
            link(5, 1, vec![LinkInfo::Kind(InfoKind::Veth)]),
        ];
        let found = (1..=5).filter(|index| is_on_alb(&links, *index) == Some(true));
        assert_eq!(found.collect::<Vec<_>>(), [1, 3]);
    }
}
