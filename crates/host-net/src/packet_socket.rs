//! Whole Ethernet frames out of and into one interface.
#![expect(
    unsafe_code,
    reason = "neither socket2 nor rustix knows the address and the options of a packet socket"
)]

use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::time::Instant;

use etherparse::EtherType;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::retry_on_intr;
use socket2::{Domain, SockAddr, SockAddrStorage, SockFilter, Socket, Type};

use crate::Mac;

/// Longer frames are cut, because only the beginning matters.
const FRAME_BYTES_MAX: usize = 2048;

/// A raw packet socket on one interface. Every error is the kernel's.
pub struct PacketSocket {
    socket: Socket,
    interface: i32,
}

impl AsFd for PacketSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

impl PacketSocket {
    /// Receives the frames of one Ethernet type, or with `None` only sends. The kernel drops frames when nobody reads and the buffer
    /// is full. Needs `CAP_NET_RAW`.
    pub fn open(interface: u32, receive: Option<EtherType>) -> io::Result<PacketSocket> {
        let interface = interface as i32;
        // Use no protocol until the socket is bound, so that it queues no frames of other interfaces.
        let socket = Socket::new(Domain::PACKET, Type::RAW.nonblocking(), None)?;
        let mut storage = SockAddrStorage::zeroed();
        // SAFETY: `sockaddr_ll` is a socket address of this platform, smaller than the zeroed storage.
        let address: &mut libc::sockaddr_ll = unsafe { storage.view_as() };
        address.sll_family = libc::AF_PACKET as u16;
        address.sll_protocol = receive.map_or(0, |ether_type| ether_type.0.to_be());
        address.sll_ifindex = interface;
        // SAFETY: the family and the length are those of the `sockaddr_ll` above.
        socket.bind(&unsafe { SockAddr::new(storage, size_of::<libc::sockaddr_ll>() as _) })?;
        Ok(PacketSocket { socket, interface })
    }

    /// Receives only frames that `accept` passes from now on; the kernel drops the others before they wake the thread.
    pub fn filter(&self, accept: &[SockFilter]) -> io::Result<()> {
        self.socket.attach_filter(accept)
    }

    /// Makes the interface receive frames for `mac` until [`PacketSocket::leave`] was called as often, or the socket is closed.
    pub fn join(&self, mac: Mac) -> io::Result<()> {
        self.set_membership(libc::PACKET_ADD_MEMBERSHIP, mac)
    }

    /// Undoes one [`PacketSocket::join`].
    pub fn leave(&self, mac: Mac) -> io::Result<()> {
        self.set_membership(libc::PACKET_DROP_MEMBERSHIP, mac)
    }

    fn set_membership(&self, option: i32, mac: Mac) -> io::Result<()> {
        let request = libc::packet_mreq {
            mr_ifindex: self.interface,
            mr_type: libc::PACKET_MR_UNICAST as u16,
            mr_alen: 6,
            mr_address: mac.to_word().to_le_bytes(),
        };
        let socket = self.socket.as_raw_fd();
        let (value, size) = ((&raw const request).cast(), size_of_val(&request) as _);
        // SAFETY: `value` points to `size` bytes, which outlive the call.
        match unsafe { libc::setsockopt(socket, libc::SOL_PACKET, option, value, size) } {
            0 => Ok(()),
            _failed => Err(io::Error::last_os_error()),
        }
    }

    /// A socket that receives remembers that its link was down once, and fails the next call for it. This makes it forget.
    pub fn forget_error(&self) -> io::Result<&PacketSocket> {
        self.socket.take_error().map(|_| self)
    }

    /// Queues one frame for sending; never waits (a full queue is `WouldBlock`).
    pub fn send(&self, frame: &[u8]) -> io::Result<()> {
        self.socket.send(frame).map(drop)
    }

    /// The next frame, or `None` when there is none by `deadline`.
    pub fn receive(&self, deadline: Instant) -> io::Result<Option<Vec<u8>>> {
        // Poll instead of setting a time-out on the socket, which the kernel would round up to its ticks of some milliseconds.
        retry_on_intr(|| {
            let wait = Timespec::try_from(deadline.saturating_duration_since(Instant::now()));
            let mut waiting = [PollFd::new(&self.socket, PollFlags::IN)];
            poll(&mut waiting, wait.ok().as_ref())
        })?;
        let mut frame = [0; FRAME_BYTES_MAX];
        match (&self.socket).read(&mut frame) {
            Ok(size) => Ok(Some(frame[..size].to_vec())),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
            Err(error) => Err(error),
        }
    }
}
