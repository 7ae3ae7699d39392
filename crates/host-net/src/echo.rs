//! ICMP echo (RFC 792, RFC 4443).

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use etherparse::{
    IcmpEchoHeader, Icmpv4Header, Icmpv4Type, Icmpv6Header, Icmpv6Type, Ipv4HeaderSlice, icmpv4,
    icmpv6,
};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::UdpSocket;
use tokio::time::{Instant, timeout_at};

/// Sends up to `requests` echo requests, one per `interval`, and returns at the first reply to any of them.
///
/// # Errors
/// `TimedOut` when the last interval ends without a reply; otherwise the error of the socket.
pub async fn ping(to: SocketAddr, requests: u16, interval: Duration) -> io::Result<()> {
    let (domain, protocol) = match to {
        SocketAddr::V4(_) => (Domain::IPV4, Protocol::ICMPV4),
        SocketAddr::V6(_) => (Domain::IPV6, Protocol::ICMPV6),
    };
    // A datagram socket needs no privilege where `net.ipv4.ping_group_range` allows it.
    let (socket, has_ip_header) = match Socket::new(domain, Type::DGRAM, Some(protocol)) {
        Ok(socket) => (socket, false),
        Err(_) => (
            Socket::new(domain, Type::RAW, Some(protocol))?,
            to.is_ipv4(),
        ),
    };
    socket.set_nonblocking(true)?;
    // The kernel then delivers packets from this host only.
    socket.connect(&to.into())?;
    // `send` and `recv` are the same calls as for UDP, and tokio has no type for ICMP.
    let socket = UdpSocket::from_std(socket.into())?;
    // Identifies our replies: a raw socket also receives those to other programs and to earlier calls.
    let token: [u8; 16] = rand::random();
    let (id, mut until) = (rand::random(), Instant::now());
    for seq in 0..requests {
        until += interval;
        let exchange = async {
            socket
                .send(&request(to, IcmpEchoHeader { id, seq }, &token))
                .await?;
            let mut packet = [0; 128];
            loop {
                let length = socket.recv(&mut packet).await?;
                if is_reply(to, has_ip_header, &packet[..length], &token) {
                    return Ok(());
                }
            }
        };
        if let Ok(result) = timeout_at(until, exchange).await {
            return result;
        }
    }
    Err(io::ErrorKind::TimedOut.into())
}

fn request(to: SocketAddr, echo: IcmpEchoHeader, token: &[u8]) -> Vec<u8> {
    let header: &[u8] = match to {
        SocketAddr::V4(_) => {
            &Icmpv4Header::with_checksum(Icmpv4Type::EchoRequest(echo), token).to_bytes()
        }
        // The kernel computes this checksum.
        SocketAddr::V6(_) => &Icmpv6Header::new(Icmpv6Type::EchoRequest(echo)).to_bytes(),
    };
    [header, token].concat()
}

/// An ICMP error quotes the token too, so the type counts.
fn is_reply(from: SocketAddr, has_ip_header: bool, packet: &[u8], token: &[u8]) -> bool {
    let start = match has_ip_header {
        true => Ipv4HeaderSlice::from_slice(packet).map_or(packet.len(), |it| it.slice().len()),
        false => 0,
    };
    let reply = match from {
        SocketAddr::V4(_) => icmpv4::TYPE_ECHO_REPLY,
        SocketAddr::V6(_) => icmpv6::TYPE_ECHO_REPLY,
    };
    packet.get(start) == Some(&reply) && packet.ends_with(token)
}
