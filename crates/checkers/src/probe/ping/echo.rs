//! ICMP echo requests and their answers (RFC 792, RFC 4443).

use etherparse::{
    IcmpEchoHeader, Icmpv4Header, Icmpv4Slice, Icmpv4Type, Icmpv6Header, Icmpv6Slice, Icmpv6Type,
    Ipv4HeaderSlice,
};
use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::time::timeout;

/// A request or its answer may get lost on the way, so the next one follows after this time.
const REPEAT_AFTER: Duration = Duration::from_secs(1);

/// An answer has the length of the request, at most a header of 60 bytes more.
const ANSWER_BYTES_MAX: usize = 256;

/// Returns once the host has answered; it asks until then.
pub(super) async fn ask(to: SocketAddr) -> io::Result<()> {
    let line = Line::open(to)?;
    for sequence in 0..=u16::MAX {
        line.socket.send(&line.request(sequence)).await?;
        if let Ok(answered) = timeout(REPEAT_AFTER, line.answer(sequence)).await {
            return answered;
        }
    }
    Err(io::ErrorKind::TimedOut.into())
}

#[cfg(test)]
pub(super) fn ask_is_allowed() -> bool {
    open_socket(Domain::IPV4, Protocol::ICMPV4).is_ok()
}

/// A socket for the requests of one look.
struct Line {
    /// An ICMP socket in the clothes of a UDP one: `send` and `recv` are the same calls, and tokio has no type of its own for it.
    socket: UdpSocket,
    is_v6: bool,
    is_raw: bool,
    identifier: u16,
    /// Tells the answers of this look from those to anybody else, who may use the same identifier.
    token: [u8; 8],
}

impl Line {
    fn open(to: SocketAddr) -> io::Result<Line> {
        let (domain, protocol) = match to {
            SocketAddr::V4(_) => (Domain::IPV4, Protocol::ICMPV4),
            SocketAddr::V6(_) => (Domain::IPV6, Protocol::ICMPV6),
        };
        let (socket, is_raw) = open_socket(domain, protocol)?;
        socket.set_nonblocking(true)?;
        // The kernel then hands over answers from this host only.
        socket.connect(&to.into())?;
        let socket = UdpSocket::from_std(socket.into())?;
        let identifier = match is_raw {
            true => rand::random(),
            // The kernel writes the number of a datagram socket into each request, and finds the socket of an answer by it.
            false => socket.local_addr()?.port(),
        };
        Ok(Line {
            socket,
            is_v6: to.is_ipv6(),
            is_raw,
            identifier,
            token: rand::random(),
        })
    }

    fn request(&self, sequence: u16) -> Vec<u8> {
        let echo = IcmpEchoHeader {
            id: self.identifier,
            seq: sequence,
        };
        let mut request = if self.is_v6 {
            // The kernel computes this checksum, which covers an address that it has yet to choose.
            Icmpv6Header::new(Icmpv6Type::EchoRequest(echo))
                .to_bytes()
                .to_vec()
        } else {
            Icmpv4Header::with_checksum(Icmpv4Type::EchoRequest(echo), &self.token)
                .to_bytes()
                .to_vec()
        };
        request.extend(self.token);
        request
    }

    /// Waits for an answer to one of the requests up to `sequence`.
    async fn answer(&self, sequence: u16) -> io::Result<()> {
        let mut packet = [0; ANSWER_BYTES_MAX];
        loop {
            let length = self.socket.recv(&mut packet).await?;
            let is_own = self
                .echo(&packet[..length])
                .is_some_and(|echo| echo.id == self.identifier && echo.seq <= sequence);
            if is_own {
                return Ok(());
            }
        }
    }

    /// The numbers of an answer to this look. A raw socket also gets what others have asked for.
    fn echo(&self, packet: &[u8]) -> Option<IcmpEchoHeader> {
        let (echo, payload) = if self.is_v6 {
            let message = Icmpv6Slice::from_slice(packet).ok()?;
            let Icmpv6Type::EchoReply(echo) = message.icmp_type() else {
                return None;
            };
            (echo, message.payload())
        } else {
            let message = Icmpv4Slice::from_slice(self.without_ip_header(packet)?).ok()?;
            let Icmpv4Type::EchoReply(echo) = message.icmp_type() else {
                return None;
            };
            (echo, message.payload())
        };
        (payload == self.token).then_some(echo)
    }

    /// Only raw sockets of IPv4 get the header of the packet as well.
    fn without_ip_header<'a>(&self, packet: &'a [u8]) -> Option<&'a [u8]> {
        if !self.is_raw {
            return Some(packet);
        }
        let header = Ipv4HeaderSlice::from_slice(packet).ok()?;
        packet.get(header.slice().len()..)
    }
}

/// A datagram socket needs no privilege where `net.ipv4.ping_group_range` allows it. Returns whether the socket is a raw one.
fn open_socket(domain: Domain, protocol: Protocol) -> io::Result<(Socket, bool)> {
    if let Ok(socket) = Socket::new(domain, Type::DGRAM, Some(protocol)) {
        return Ok((socket, false));
    }
    let socket = Socket::new(domain, Type::RAW, Some(protocol))?;
    Ok((socket, true))
}
