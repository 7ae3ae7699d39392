//! Single TCP segments without a connection. They need `CAP_NET_RAW`.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use etherparse::{Ipv4HeaderSlice, TcpHeader, TcpHeaderSlice};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::UdpSocket;
use tokio::time::timeout;

const WINDOW: u16 = 1024;

/// The response of a port to a connection request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PortState {
    /// A socket listens there.
    Open,
    /// The host sent a reset.
    Closed,
    /// No response, or an ICMP error.
    Filtered,
}

/// Sends up to `attempts` SYN segments, one per `interval`. The handshake is never completed, so the application sees no connection.
///
/// # Errors
/// This machine has no route to the address, or cannot open a raw socket.
pub async fn probe_port(
    to: SocketAddr,
    attempts: u32,
    interval: Duration,
) -> io::Result<PortState> {
    let socket = raw_socket(to)?;
    socket.connect(&without_port(to).into())?;
    let socket = UdpSocket::from_std(socket.into())?;
    // Reserves the source port. It does not listen, so the kernel resets the half-open connection.
    let reserved = Socket::new(Domain::for_address(to), Type::STREAM, None)?;
    reserved.bind(&without_port(socket.local_addr()?).into())?;
    let from = reserved
        .local_addr()?
        .as_socket()
        .ok_or(io::ErrorKind::AddrNotAvailable)?;
    let mut syn = TcpHeader::new(from.port(), to.port(), rand::random(), WINDOW);
    syn.syn = true;
    let request = encode(syn.clone(), from.ip(), to.ip())?;
    for _ in 0..attempts {
        let exchange = async {
            socket.send(&request).await?;
            let mut packet = [0; 128];
            loop {
                let length = socket.recv(&mut packet).await?;
                if let Some(state) = response(&packet[..length], to.is_ipv4(), &syn) {
                    return io::Result::Ok(state);
                }
            }
        };
        if let Ok(Ok(state)) = timeout(interval, exchange).await {
            return Ok(state);
        }
    }
    Ok(PortState::Filtered)
}

/// Sends ACKs with wrong sequence numbers to a client of a connection that this machine does not have. The client responds with the
/// right number, and the kernel resets that. A live connection is not affected.
///
/// # Errors
/// This machine does not have the address `local`, or has no route to `client`.
pub fn send_tickle(local: SocketAddr, client: SocketAddr) -> io::Result<()> {
    // A socket for each connection, because segments to unreachable clients would fill a shared buffer.
    let socket = raw_socket(local)?;
    socket.bind(&without_port(local).into())?;
    // A stateful firewall drops a segment if one of its numbers is ahead of the connection. Of two numbers that are half the range
    // apart, one is behind.
    const HALF: u32 = 1 << 31;
    for (sequence, acknowledgement) in [(0, 0), (0, HALF), (HALF, 0), (HALF, HALF)] {
        let mut header = TcpHeader::new(local.port(), client.port(), sequence, WINDOW);
        (header.ack, header.acknowledgment_number) = (true, acknowledgement);
        socket.send_to(
            &encode(header, local.ip(), client.ip())?,
            &without_port(client).into(),
        )?;
    }
    Ok(())
}

fn raw_socket(address: SocketAddr) -> io::Result<Socket> {
    Socket::new(
        Domain::for_address(address),
        Type::RAW.nonblocking(),
        Some(Protocol::TCP),
    )
}

fn without_port(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip(), 0)
}

fn encode(mut header: TcpHeader, from: IpAddr, to: IpAddr) -> io::Result<Vec<u8>> {
    let checksum = match (from, to) {
        (IpAddr::V4(from), IpAddr::V4(to)) => {
            header.calc_checksum_ipv4_raw(from.octets(), to.octets(), &[])
        }
        (IpAddr::V6(from), IpAddr::V6(to)) => {
            header.calc_checksum_ipv6_raw(from.octets(), to.octets(), &[])
        }
        _ => return Err(io::ErrorKind::InvalidInput.into()),
    };
    header.checksum = checksum.map_err(io::Error::other)?;
    Ok(header.to_bytes().to_vec())
}

fn response(packet: &[u8], has_ip_header: bool, syn: &TcpHeader) -> Option<PortState> {
    let start = match has_ip_header {
        true => Ipv4HeaderSlice::from_slice(packet).ok()?.slice().len(),
        false => 0,
    };
    let header = TcpHeaderSlice::from_slice(&packet[start..]).ok()?;
    let is_ours = header.destination_port() == syn.source_port
        && header.acknowledgment_number() == syn.sequence_number.wrapping_add(1);
    is_ours.then(|| {
        if header.syn() {
            PortState::Open
        } else {
            PortState::Closed
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    #[ignore = "needs root"]
    async fn a_probe_finds_a_listener_without_connecting_to_it() {
        needs::root();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap();
        let probe = || probe_port(address, 5, Duration::from_secs(1));
        assert_eq!(probe().await.unwrap(), PortState::Open);
        assert_eq!(
            listener.accept().unwrap_err().kind(),
            io::ErrorKind::WouldBlock
        );
        drop(listener);
        assert_eq!(probe().await.unwrap(), PortState::Closed);
    }
}
