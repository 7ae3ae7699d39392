//! Asks the LAN behind an interface who has an address, and listens for machines that claim it.

use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::time::{Duration, Instant};

use host_net::{Mac, Netlink, PacketSocket, frames};

use super::{AddressError, Interface, interfaces};

/// A message of another machine about an address.
pub(super) enum LanMessage {
    /// The machine has the address.
    Claim(Mac),
    /// The machine asks whether the address is free.
    Probe,
}

/// The neighbours on one interface.
pub(super) struct Lan {
    address: IpAddr,
    socket: PacketSocket,
    question: Vec<u8>,
    probe: Vec<u8>,
}

impl Lan {
    /// `None` for an interface without hardware addresses, because nobody could answer there.
    pub(super) fn open(
        interface: &Interface,
        address: IpAddr,
    ) -> Result<Option<Lan>, AddressError> {
        let Some(own) = interface.mac else {
            return Ok(None);
        };
        let ether_type = frames::claim_ether_type(address);
        let socket = PacketSocket::open(interface.index, Some(ether_type))
            .map_err(AddressError::during("open a packet socket"))?;
        socket
            .filter(&frames::filter(address))
            .map_err(AddressError::during("filter a packet socket"))?;
        Ok(Some(Lan {
            address,
            socket,
            question: frames::question(address, own, link_local(interface.index)?),
            probe: frames::probe(address, own),
        }))
    }

    pub(super) fn socket(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }

    /// Asks who has the address, without waiting for an answer.
    pub(super) fn ask(&self) -> io::Result<()> {
        self.socket.send(&self.question)
    }

    /// Asks the machine that has the address to announce it to all neighbours.
    pub(super) fn ask_for_all(&self) -> io::Result<()> {
        self.socket.send(&self.probe)
    }

    /// Returns the next message about the address within `wait`, whether it is an answer or not. Ignores other interfaces of this machine,
    /// because the kernel answers on each of them for all addresses.
    pub(super) fn hear(&self, wait: Duration) -> io::Result<Option<LanMessage>> {
        let Some(frame) = self.socket.receive(Instant::now() + wait)? else {
            return Ok(None);
        };
        if frames::is_probe(&frame, self.address) {
            return Ok(Some(LanMessage::Probe));
        }
        match frames::claim(&frame, self.address) {
            Some(mac) if !is_own(mac)? => Ok(Some(LanMessage::Claim(mac))),
            Some(_) | None => Ok(None),
        }
    }
}

/// The link-local address of an interface.
fn link_local(interface: u32) -> Result<Option<Ipv6Addr>, AddressError> {
    let addresses = Netlink::open()
        .and_then(|netlink| netlink.addresses())
        .map_err(AddressError::during("list addresses"))?;
    let found = addresses.iter().find_map(|local| match local.ip {
        IpAddr::V6(ip) if local.interface == interface && ip.is_unicast_link_local() => Some(ip),
        IpAddr::V6(_) | IpAddr::V4(_) => None,
    });
    Ok(found)
}

fn is_own(mac: Mac) -> io::Result<bool> {
    let links = Netlink::open()?.links()?;
    Ok(links
        .iter()
        .any(|link| interfaces::interface(link).mac == Some(mac)))
}
