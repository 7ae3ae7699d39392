//! Adds addresses to the interfaces of this machine, and removes them.

use std::io;
use std::net::IpAddr;

use host_net::{LocalAddress, NLM_F_CREATE, NLM_F_REPLACE, Netlink};
use netlink_packet_route::RouteNetlinkMessage::{DelAddress, NewAddress};
use netlink_packet_route::address::{
    AddressAttribute, AddressCacheInfo, AddressFlags, AddressHeaderFlags, AddressMessage,
};

use super::AddressError;

/// Adds `ip` to the interface for `seconds`, or renews its lifetime.
///
/// The kernel cannot renew only an existing address, so this brings an address back that has just expired.
pub(super) fn hold(netlink: &Netlink, interface: u32, ip: IpAddr, seconds: u32) -> io::Result<()> {
    let mut message = address_message(interface, ip);
    let mut flags = AddressFlags::NoPrefixRoute;
    if ip.is_ipv6() {
        // The kernel's own duplicate detection would keep the address unusable for a second.
        flags |= AddressFlags::NoDad;
        message.header.flags |= AddressHeaderFlags::NoDad;
    }
    let mut lifetime = AddressCacheInfo::default();
    lifetime.ifa_valid = seconds;
    // The kernel prefers the newest IPv6 address as the source of every connection of this server, unless it is deprecated.
    lifetime.ifa_preferred = if ip.is_ipv6() { 0 } else { seconds };
    message.attributes.push(AddressAttribute::Flags(flags));
    message
        .attributes
        .push(AddressAttribute::CacheInfo(lifetime));
    netlink.change(NewAddress(message), NLM_F_CREATE | NLM_F_REPLACE)
}

/// Removes `ip` as `hold` added it; succeeds when it is not there.
pub(super) fn remove(netlink: &Netlink, interface: u32, ip: IpAddr) -> io::Result<()> {
    delete(netlink, address_message(interface, ip))
}

/// Removes an address that the kernel reported; the kernel identifies it by its prefix, too.
///
/// When this address was configured first, the kernel would remove the other addresses of the same subnet with it and cut the server
/// off. So the kernel is first asked to keep them.
fn remove_reported(netlink: &Netlink, address: &LocalAddress) -> io::Result<()> {
    if address.ip.is_ipv4()
        && address.prefix_length < 32
        && let Err(error) = keep_other_addresses(netlink, address.interface)
    {
        // Go on all the same, because two owners of this address would be worse.
        tracing::warn!(address = %address.ip, %error, "removing this address may remove other addresses, too");
    }
    let mut message = address_message(address.interface, address.ip);
    message.header.prefix_len = address.prefix_length;
    delete(netlink, message)
}

fn keep_other_addresses(netlink: &Netlink, interface: u32) -> io::Result<()> {
    let name = name_of(netlink, interface)?;
    std::fs::write(
        format!("/proc/sys/net/ipv4/conf/{name}/promote_secondaries"),
        "1",
    )
}

fn name_of(netlink: &Netlink, interface: u32) -> io::Result<String> {
    let links = netlink.links()?;
    let mut interfaces = links.iter().map(super::interfaces::interface);
    let found = interfaces.find(|found| found.index == interface);
    found
        .map(|found| found.name)
        .ok_or_else(|| io::ErrorKind::NotFound.into())
}

fn delete(netlink: &Netlink, message: AddressMessage) -> io::Result<()> {
    match netlink.change(DelAddress(message), 0) {
        Err(error) if is_gone(&error) => Ok(()),
        result => result,
    }
}

fn is_gone(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error(),
        Some(libc::EADDRNOTAVAIL | libc::ENODEV)
    )
}

/// With `Address` the kernel removes only an address whose prefix is the same, too.
fn address_message(interface: u32, ip: IpAddr) -> AddressMessage {
    let mut message = host_net::address_message(interface, ip);
    message.attributes.push(AddressAttribute::Address(ip));
    message
}

/// An address that was removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Removed {
    /// The address.
    pub ip: IpAddr,
    /// The interface that had it.
    pub interface: String,
}

/// Removes these addresses when a former daemon left them, from all interfaces of this machine. Keeps permanent addresses, because somebody
/// else configured them.
///
/// # Errors
/// `System` when the kernel refuses.
pub fn remove_leftovers(addresses: &[IpAddr]) -> Result<Vec<Removed>, AddressError> {
    remove_where(|local| addresses.contains(&local.ip) && !local.is_permanent)
}

/// Removes these addresses when somebody configured them permanently; keeps one that a keeper renews.
///
/// # Errors
/// `System` when the kernel refuses.
pub fn remove_configured(addresses: &[IpAddr]) -> Result<Vec<Removed>, AddressError> {
    remove_where(|local| addresses.contains(&local.ip) && local.is_permanent)
}

/// Removes these addresses from all interfaces of this machine, whoever configured them, because another server may have them now. Returns
/// those that were here.
///
/// # Errors
/// `System` when the kernel refuses.
pub fn remove_all(addresses: &[IpAddr]) -> Result<Vec<Removed>, AddressError> {
    remove_where(|local| addresses.contains(&local.ip))
}

fn remove_where(is_meant: impl Fn(&LocalAddress) -> bool) -> Result<Vec<Removed>, AddressError> {
    let netlink = Netlink::open().map_err(AddressError::during("open netlink"))?;
    let present = netlink
        .addresses()
        .map_err(AddressError::during("list addresses"))?;
    let mut removed = Vec::new();
    for local in present.iter().filter(|local| is_meant(local)) {
        let interface = name_of(&netlink, local.interface)
            .map_err(AddressError::during("look for the interface of an address"))?;
        remove_reported(&netlink, local)
            .map_err(AddressError::during("remove a virtual address"))?;
        removed.push(Removed {
            ip: local.ip,
            interface,
        });
    }
    Ok(removed)
}
