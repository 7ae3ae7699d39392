//! `connections="on"`: counts the established TCP connections of a virtual address.

use crate::blocking::Place;
use crate::look::{Fault, Found, Look};
use async_trait::async_trait;
use host_net::SocketTable;
use std::io;
use std::net::IpAddr;

/// The bit of `TCP_ESTABLISHED` in a set of states.
const ESTABLISHED: u32 = 1 << 1;

pub(super) struct Connections {
    address: IpAddr,
    place: Place,
}

impl Connections {
    pub(super) fn new(address: IpAddr) -> Connections {
        Connections {
            address,
            place: Place::new(),
        }
    }
}

#[async_trait]
impl Look for Connections {
    async fn look(&self) -> Found {
        let address = self.address;
        match self.place.run(move || count(address)).await? {
            Ok(count) => Ok(format!("{count} established")),
            Err(error) => Err(Fault::Unclear(format!(
                "the connections cannot be listed: {error}"
            ))),
        }
    }

    fn silence(&self) -> Fault {
        Fault::Unclear("the kernel does not list the connections".to_owned())
    }
}

fn count(address: IpAddr) -> io::Result<usize> {
    let (table, mut count) = (SocketTable::open()?, 0);
    // An IPv6 socket also holds IPv4 connections.
    for family in [libc::AF_INET, libc::AF_INET6] {
        table.list(family, ESTABLISHED, |socket| {
            count += usize::from(socket.local.ip().to_canonical() == address.to_canonical());
        })?;
    }
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[tokio::test]
    async fn connections_count_and_the_listener_does_not() {
        let listener = TcpListener::bind("127.77.0.9:0").unwrap();
        let at = listener.local_addr().unwrap();
        let probe = Connections::new(at.ip());
        assert_eq!(probe.look().await.unwrap(), "0 established");
        let _ends = [(); 2].map(|()| (TcpStream::connect(at).unwrap(), listener.accept().unwrap()));
        assert_eq!(probe.look().await.unwrap(), "2 established");
    }
}
