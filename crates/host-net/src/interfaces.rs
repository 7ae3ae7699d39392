//! The interfaces and their addresses. It does not read `/sys`, which may show those of another network namespace.

use std::io;
use std::net::IpAddr;

use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::SockaddrStorage;

/// One address of an interface, or an interface without one.
pub struct InterfaceEntry {
    /// The name of the interface, or the label of the address.
    pub name: String,
    /// The interface is administratively up.
    pub is_up: bool,
    /// Its link is up.
    pub has_carrier: bool,
    /// Address and mask.
    pub subnet: Option<(IpAddr, IpAddr)>,
}

/// Lists the interfaces in the network namespace of the calling thread.
pub fn interfaces() -> io::Result<Vec<InterfaceEntry>> {
    let ip = |address: Option<SockaddrStorage>| {
        let address = address?;
        let v4 = address.as_sockaddr_in().map(|it| IpAddr::V4(it.ip()));
        v4.or_else(|| address.as_sockaddr_in6().map(|it| IpAddr::V6(it.ip())))
    };
    let entries = getifaddrs()?.map(|found| InterfaceEntry {
        name: found.interface_name,
        is_up: found.flags.contains(InterfaceFlags::IFF_UP),
        has_carrier: found.flags.contains(InterfaceFlags::IFF_RUNNING),
        subnet: ip(found.address).zip(ip(found.netmask)),
    });
    Ok(entries.collect())
}

/// The IP addresses of all interfaces, including loopback and link-local ones.
pub fn own_addresses() -> io::Result<Vec<IpAddr>> {
    let subnets = interfaces()?.into_iter().filter_map(|entry| entry.subnet);
    Ok(subnets.map(|(address, _)| address).collect())
}
