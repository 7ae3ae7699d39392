//! Whole Ethernet frames out of and into one interface.
#![expect(
    unsafe_code,
    reason = "neither socket2 nor rustix knows the address and the options of a packet socket"
)]

use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::time::Instant;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::retry_on_intr;
use socket2::{Domain, SockAddr, SockAddrStorage, Socket, Type};

use crate::Mac;

/// Longer frames are cut.
const FRAME_BYTES_MAX: usize = 256;

pub(crate) struct PacketSocket {
    socket: Socket,
    interface: i32,
}

impl PacketSocket {
    /// Receives the frames of one Ethernet type. The kernel drops them when nobody reads and the buffer is full.
    pub(crate) fn open(interface: u32, ether_type: u16) -> io::Result<PacketSocket> {
        let interface = interface as i32;
        let socket = Socket::new(Domain::PACKET, Type::RAW.nonblocking(), None)?;
        let mut storage = SockAddrStorage::zeroed();
        // SAFETY: `sockaddr_ll` is a socket address of this platform.
        let address: &mut libc::sockaddr_ll = unsafe { storage.view_as() };
        address.sll_family = libc::AF_PACKET as u16;
        address.sll_protocol = ether_type.to_be();
        address.sll_ifindex = interface;
        // SAFETY: the family and the length are those of the `sockaddr_ll` above.
        socket.bind(&unsafe { SockAddr::new(storage, size_of::<libc::sockaddr_ll>() as _) })?;
        Ok(PacketSocket { socket, interface })
    }

    /// Makes the interface receive frames for `mac` until [`PacketSocket::leave`] was called as often, or the socket is closed.
    pub(super) fn join(&self, mac: Mac) -> io::Result<()> {
        self.set_membership(libc::PACKET_ADD_MEMBERSHIP, mac)
    }

    pub(super) fn leave(&self, mac: Mac) -> io::Result<()> {
        self.set_membership(libc::PACKET_DROP_MEMBERSHIP, mac)
    }

    fn set_membership(&self, option: i32, mac: Mac) -> io::Result<()> {
        let request = libc::packet_mreq {
            mr_ifindex: self.interface,
            mr_type: libc::PACKET_MR_UNICAST as u16,
            mr_alen: 6,
            mr_address: mac.to_word().to_le_bytes(),
        };
        let (value, size) = ((&raw const request).cast(), size_of_val(&request) as _);
        // SAFETY: `value` points to `size` bytes, which outlive the call.
        match unsafe {
            libc::setsockopt(
                self.socket.as_raw_fd(),
                libc::SOL_PACKET,
                option,
                value,
                size,
            )
        } {
            0 => Ok(()),
            _failed => Err(io::Error::last_os_error()),
        }
    }

    pub(crate) fn send(&self, frame: &[u8]) -> io::Result<()> {
        // The socket remembers that the link was down once, and would fail this call for it.
        self.socket.take_error()?;
        self.socket.send(frame).map(drop)
    }

    /// The next frame, or `None` when there is none by `deadline`.
    pub(crate) fn receive(&self, deadline: Instant) -> io::Result<Option<Vec<u8>>> {
        self.socket.take_error()?;
        let wait = Timespec::try_from(deadline.saturating_duration_since(Instant::now()))
            .map_err(io::Error::other)?;
        if retry_on_intr(|| poll(&mut [PollFd::new(&self.socket, PollFlags::IN)], Some(&wait)))?
            == 0
        {
            return Ok(None);
        }
        let mut frame = [0; FRAME_BYTES_MAX];
        let size = (&self.socket).read(&mut frame)?;
        Ok(Some(frame[..size].to_vec()))
    }
}
