//! `<tcp>`: a port accepts connections.

use super::host::{Host, fault_of};
use crate::look::{Fault, Found, Look};
use async_trait::async_trait;
use std::io::ErrorKind;
use std::net::SocketAddr;
use tokio::net::TcpStream;

pub(super) struct Tcp {
    host: Host,
    port: u16,
}

impl Tcp {
    pub(super) fn new(host: Host, port: u16) -> Tcp {
        Tcp { host, port }
    }
}

#[async_trait]
impl Look for Tcp {
    async fn look(&self) -> Found {
        self.host.try_all(self.port, connect).await
    }

    fn silence(&self) -> Fault {
        let host = self.host.name();
        let said = format!("{host} port {} does not respond", self.port);
        self.host.silence(said)
    }
}

/// Connects, and closes the connection at once.
async fn connect(to: SocketAddr) -> Found {
    open(to).await?;
    Ok(format!(
        "{} port {} accepts connections",
        to.ip(),
        to.port()
    ))
}

pub(super) async fn open(to: SocketAddr) -> Result<TcpStream, Fault> {
    let (ip, port) = (to.ip(), to.port());
    let refused = || Err(Fault::Down(format!("{ip} port {port} refuses connections")));
    match TcpStream::connect(to).await {
        Ok(stream) if reaches_itself(&stream) => refused(),
        Ok(stream) => Ok(stream),
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => refused(),
        Err(error) => {
            let said = format!("no connection to {ip} port {port}: {error}");
            Err(fault_of(&error, said))
        }
    }
}

/// The kernel may give a socket the very port that it wants to reach on this machine. The socket then connects to itself, although nobody
/// listens (RFC 9293, section 3.5: simultaneous open).
fn reaches_itself(stream: &TcpStream) -> bool {
    match (stream.local_addr(), stream.peer_addr()) {
        (Ok(own), Ok(peer)) => own == peer,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::look::once;
    use crate::testing::Nobody;
    use std::time::Duration;
    use tokio::net::TcpListener;

    async fn look(host: &str, port: u16) -> Found {
        let host = Host::new(host, Nobody::at_all());
        once(&Tcp::new(host, port), Duration::from_secs(5)).await
    }

    #[tokio::test]
    async fn a_port_is_up_while_somebody_listens() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let said = format!("127.0.0.1 port {port} accepts connections");
        assert_eq!(look("127.0.0.1", port).await, Ok(said.clone()));
        assert_eq!(look("localhost", port).await, Ok(said));
        drop(listener);
        let said = format!("127.0.0.1 port {port} refuses connections");
        assert_eq!(look("127.0.0.1", port).await, Err(Fault::Down(said)));
    }

    /// A listener whose queue is full drops new connections, as a server does that hangs.
    #[tokio::test]
    async fn a_port_that_does_not_answer_is_down_in_time() {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let listener = socket.listen(0).unwrap();
        let address = listener.local_addr().unwrap();
        let _waiting = TcpStream::connect(address).await.unwrap();
        let tcp = Tcp::new(Host::new("127.0.0.1", Nobody::at_all()), address.port());
        let found = once(&tcp, Duration::from_millis(200)).await;
        let port = address.port();
        let said = format!("127.0.0.1 port {port} does not respond within 200 ms");
        assert_eq!(found, Err(Fault::Down(said)));
    }
}
