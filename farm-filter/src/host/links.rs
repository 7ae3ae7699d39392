//! Interfaces, and the farm's addresses on `lo`.

use std::io;
use std::net::IpAddr;

use super::netlink::{CREATE, Netlink, attribute, bytes_at, find, u16_at, u32_at};
use super::tc::{self, Qdisc};
use crate::error::During;
use crate::{AttachError, Mac};

const IFINFOMSG_BYTES: usize = 16;
const IFADDRMSG_BYTES: usize = 8;
const IFLA_XDP_PROG_ID: u16 = 4;
const IFLA_BOND_MODE: u16 = 1;
const BOND_MODE_ALB: u8 = 6;
const IFA_FLAGS: u16 = 8;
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
    let mut found = None;
    let each = |message: &[u8]| found = found.take().or_else(|| read_link(message, name));
    route
        .dump(libc::RTM_GETLINK, &[0; IFINFOMSG_BYTES], each)
        .during("list the interfaces")?;
    let link = found.ok_or_else(|| AttachError::NoInterface(name.to_owned()))??;
    match tc::qdisc(route, link.index).during("list the qdiscs")? {
        Some(Qdisc::Ingress) => Err(AttachError::HookTaken(name.to_owned())),
        Some(Qdisc::Clsact) | None => Ok(link),
    }
}

/// `None` when the message is about another interface.
fn read_link(message: &[u8], name: &str) -> Option<Result<Link, AttachError>> {
    let get = |path: &[u16]| find(message.get(IFINFOMSG_BYTES..)?, path);
    if get(&[libc::IFLA_IFNAME])?.strip_suffix(b"\0")? != name.as_bytes() {
        return None;
    }
    if u16_at(message, 2)? != libc::ARPHRD_ETHER {
        return Some(Err(AttachError::NotEthernet(name.to_owned())));
    }
    if get(&[libc::IFLA_MASTER]).is_some() {
        return Some(Err(AttachError::HasMaster(name.to_owned())));
    }
    Some(Ok(Link {
        index: u32_at(message, 4)?,
        has_carrier: u32_at(message, 8)? & libc::IFF_RUNNING as u32 != 0,
        mac: Mac(bytes_at(get(&[libc::IFLA_ADDRESS])?, 0)?),
        is_virtual: get(&[libc::IFLA_LINKINFO, libc::IFLA_INFO_KIND]).is_some(),
        has_xdp: get(&[libc::IFLA_XDP, IFLA_XDP_PROG_ID]).is_some(),
    }))
}

/// True for a bond in the mode balance-alb, and for a VLAN on one.
pub(crate) fn balances_by_arp(route: &Netlink, index: u32) -> io::Result<bool> {
    let mut links = Vec::new();
    route.dump(libc::RTM_GETLINK, &[0; IFINFOMSG_BYTES], |message| {
        links.push(message.to_vec())
    })?;
    Ok(is_on_alb(&links, index).unwrap_or(false))
}

fn is_on_alb(links: &[Vec<u8>], index: u32) -> Option<bool> {
    let link = links.iter().find(|link| u32_at(link, 4) == Some(index))?;
    let get = |path: &[u16]| find(link.get(IFINFOMSG_BYTES..)?, path);
    match get(&[libc::IFLA_LINKINFO, libc::IFLA_INFO_KIND])? {
        b"bond\0" => {
            let mode = get(&[libc::IFLA_LINKINFO, libc::IFLA_INFO_DATA, IFLA_BOND_MODE])?;
            Some(mode == [BOND_MODE_ALB])
        }
        // The number of an interface in another namespace means nothing here.
        b"vlan\0" if get(&[libc::IFLA_LINK_NETNSID]).is_none() => {
            is_on_alb(links, u32_at(get(&[libc::IFLA_LINK])?, 0)?)
        }
        _other => None,
    }
}

/// The addresses of all interfaces.
pub(super) fn addresses(route: &Netlink) -> io::Result<Vec<IpAddr>> {
    let mut all = Vec::new();
    route.dump(libc::RTM_GETADDR, &[0; IFADDRMSG_BYTES], |message| {
        all.extend(read_address(message))
    })?;
    Ok(all)
}

fn read_address(message: &[u8]) -> Option<IpAddr> {
    let get = |kind| find(message.get(IFADDRMSG_BYTES..)?, &[kind]);
    let bytes = get(libc::IFA_LOCAL).or_else(|| get(libc::IFA_ADDRESS))?;
    address_at(message[0], bytes, 0)
}

pub(super) fn address_at(family: u8, bytes: &[u8], offset: usize) -> Option<IpAddr> {
    match family.into() {
        libc::AF_INET => bytes_at::<4>(bytes, offset).map(IpAddr::from),
        libc::AF_INET6 => bytes_at::<16>(bytes, offset).map(IpAddr::from),
        _other => None,
    }
}

/// An IPv4 address gets the scope of the host, and an IPv6 address is deprecated. The kernel then chooses neither as the source of
/// an outgoing connection, whose answers would be hashed to another server.
pub(super) fn add_address(route: &Netlink, address: IpAddr) -> io::Result<()> {
    let mut message = address_message(address);
    if address.is_ipv6() {
        let flags = libc::IFA_F_NODAD | libc::IFA_F_NOPREFIXROUTE;
        let (preferred_s, valid_s) = (0, u32::MAX);
        let lifetimes = [preferred_s, valid_s, 0, 0].map(u32::to_ne_bytes);
        message.extend(attribute(IFA_FLAGS, &flags.to_ne_bytes()));
        message.extend(attribute(libc::IFA_CACHEINFO, lifetimes.as_flattened()));
    }
    route.change(libc::RTM_NEWADDR, CREATE, &message)
}

/// Succeeds also when the address, or all of IPv6, is absent.
pub(super) fn remove_address(route: &Netlink, address: IpAddr) -> io::Result<()> {
    let absent = [libc::EADDRNOTAVAIL, libc::ENXIO, libc::EOPNOTSUPP].map(Some);
    match route.change(libc::RTM_DELADDR, 0, &address_message(address)) {
        Err(error) if absent.contains(&error.raw_os_error()) => Ok(()),
        result => result,
    }
}

fn address_message(address: IpAddr) -> Vec<u8> {
    let (family, prefix, local) = match address {
        IpAddr::V4(v4) => (libc::AF_INET, 32, attribute(libc::IFA_LOCAL, &v4.octets())),
        IpAddr::V6(v6) => (
            libc::AF_INET6,
            128,
            attribute(libc::IFA_LOCAL, &v6.octets()),
        ),
    };
    let header = [family as u8, prefix, 0, libc::RT_SCOPE_HOST];
    [&header[..], &LOOPBACK_INDEX.to_ne_bytes(), &local].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As the kernel describes an interface; many kernels that run tests have no bonds.
    fn link(index: u32, kind: &str, lower: u32, mode: u8) -> Vec<u8> {
        let info = [
            attribute(libc::IFLA_INFO_KIND, format!("{kind}\0").as_bytes()),
            attribute(libc::IFLA_INFO_DATA, &attribute(IFLA_BOND_MODE, &[mode])),
        ];
        [
            [0, index, 0, 0].map(u32::to_ne_bytes).concat(),
            attribute(libc::IFLA_LINK, &lower.to_ne_bytes()),
            attribute(libc::IFLA_LINKINFO, &info.concat()),
        ]
        .concat()
    }

    #[test]
    fn a_bond_that_balances_by_arp_is_found_below_a_vlan_too() {
        let links = [
            link(1, "bond", 0, 6),
            link(2, "bond", 0, 1),
            link(3, "vlan", 1, 0),
            link(4, "vlan", 2, 6),
            link(5, "veth", 1, 6),
        ];
        let found = (1..=5).filter(|index| is_on_alb(&links, *index) == Some(true));
        assert_eq!(found.collect::<Vec<_>>(), [1, 3]);
    }
}
