//! The route to the network of a farm's address.
//!
//! It names no source, because answers to the farm's address may reach another server. Its metric is high, so that a route of the
//! server wins, and comes from the address, so that two farms share no route.

use std::io;
use std::net::Ipv4Addr;

use super::netlink::{CREATE, Netlink, attribute};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Route {
    pub(crate) interface: u32,
    pub(crate) address: Ipv4Addr,
    pub(crate) prefix_length: u8,
}

impl Route {
    /// Succeeds also when the route is there, or the interface is down.
    pub(super) fn add(self, netlink: &Netlink) -> io::Result<()> {
        unless(
            [libc::EEXIST, libc::ENETDOWN],
            netlink.change(libc::RTM_NEWROUTE, CREATE, &self.message()),
        )
    }

    /// Succeeds also when the route or the interface is absent.
    pub(super) fn remove(self, netlink: &Netlink) -> io::Result<()> {
        unless(
            [libc::ESRCH, libc::ENODEV],
            netlink.change(libc::RTM_DELROUTE, 0, &self.message()),
        )
    }

    fn message(self) -> Vec<u8> {
        let (bits, length) = (self.address.to_bits(), self.prefix_length.min(32));
        let network = bits & !u32::MAX.checked_shr(length.into()).unwrap_or(0);
        let flags = [0; 4];
        [
            &[libc::AF_INET as u8, length, 0, 0][..],
            &[
                libc::RT_TABLE_MAIN,
                libc::RTPROT_STATIC,
                libc::RT_SCOPE_LINK,
                libc::RTN_UNICAST,
            ],
            &flags,
            &attribute(libc::RTA_DST, &network.to_be_bytes()),
            &attribute(libc::RTA_OIF, &self.interface.to_ne_bytes()),
            &attribute(libc::RTA_PRIORITY, &(bits | (1 << 31)).to_ne_bytes()),
        ]
        .concat()
    }
}

fn unless(harmless: [i32; 2], result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if harmless.map(Some).contains(&error.raw_os_error()) => Ok(()),
        result => result,
    }
}
