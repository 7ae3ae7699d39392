//! Requests to the kernel and their answers, for any protocol of netlink. A change takes one system call out and one in (0.2 ms).

pub(crate) mod conntrack;
pub(crate) mod route;
pub(crate) mod socket_table;
pub(crate) mod unix_sockets;

use std::io;

use netlink_packet_core::{Emitable as _, NLM_F_REQUEST, NetlinkBuffer, NetlinkHeader};
use parking_lot::{Mutex, MutexGuard};
use rustix::buffer::spare_capacity;
use rustix::net::{RecvFlags, recv};
use socket2::{Domain, Socket, Type};

/// The kernel fills at most 32 KiB at a time.
const DATAGRAM_BYTES_MAX: usize = 64 * 1024;

struct Client {
    socket: Socket,
    /// The number of the last request. The lock is held until its answer is read.
    sequence: Mutex<u32>,
}

impl Client {
    fn open(protocol: i32) -> io::Result<Client> {
        let domain = Domain::from(libc::AF_NETLINK);
        Ok(Client {
            socket: Socket::new(domain, Type::RAW, Some(protocol.into()))?,
            sequence: Mutex::new(0),
        })
    }

    /// Returns the number of the request.
    fn send(&self, kind: u16, flags: u16, body: &[u8]) -> io::Result<MutexGuard<'_, u32>> {
        let mut sequence = self.sequence.lock();
        *sequence = sequence.wrapping_add(1);
        let mut header = NetlinkHeader::default();
        header.length = (NetlinkHeader::LEN + body.len()) as u32;
        header.message_type = kind;
        header.flags = NLM_F_REQUEST | flags;
        header.sequence_number = *sequence;
        let mut request = Vec::new();
        header.emit(&mut request).map_err(io::Error::other)?;
        request.extend_from_slice(body);
        self.socket.send(&request)?;
        Ok(sequence)
    }

    /// Hands the type and the body of every answer to `each`, until the end of a dump or an acknowledgement. Passes over the answers
    /// to earlier requests.
    fn ask(
        &self,
        kind: u16,
        flags: u16,
        body: &[u8],
        mut each: impl FnMut(u16, &[u8]),
    ) -> io::Result<()> {
        let sequence = self.send(kind, flags, body)?;
        // Not zeroed, which would cost as much as the renewal of an address.
        let mut buffer = Vec::with_capacity(DATAGRAM_BYTES_MAX);
        loop {
            buffer.clear();
            recv(
                &self.socket,
                spare_capacity(&mut buffer),
                RecvFlags::empty(),
            )?;
            let mut rest = &buffer[..];
            while !rest.is_empty() {
                let answer = NetlinkBuffer::new(rest).map_err(io::Error::other)?;
                match i32::from(answer.message_type()) {
                    _ if answer.sequence_number() != *sequence => {}
                    libc::NLMSG_ERROR | libc::NLMSG_DONE => return status(answer.payload()),
                    _ => each(answer.message_type(), answer.payload()),
                }
                let next = (answer.length() as usize).next_multiple_of(4);
                rest = rest.get(next..).unwrap_or_default();
            }
        }
    }
}

fn status(body: &[u8]) -> io::Result<()> {
    match bytes_at(body, 0).map_or(0, i32::from_ne_bytes) {
        0.. => Ok(()),
        negated => Err(io::Error::from_raw_os_error(-negated)),
    }
}

fn bytes_at<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}
