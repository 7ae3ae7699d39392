//! `connections="on"`: counts the established TCP connections of a virtual address.

use crate::blocking::Place;
use crate::look::{Fault, Found, Look};
use async_trait::async_trait;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::net::IpAddr;

/// The state of an established connection in the tables of the kernel.
const ESTABLISHED: &str = "01";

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

/// Reads `/proc`, because the table of `host-net` needs the kernel module `tcp_diag`, which this checker has never required.
fn count(address: IpAddr) -> io::Result<usize> {
    match address {
        IpAddr::V6(six) => count_in("/proc/net/tcp6", &six.octets()),
        // A socket for both families has IPv4 addresses in their IPv6 form.
        IpAddr::V4(four) => {
            Ok(count_in("/proc/net/tcp", &four.octets())? + count(four.to_ipv6_mapped().into())?)
        }
    }
}

fn count_in(table: &str, address: &[u8]) -> io::Result<usize> {
    let file = match File::open(table) {
        // A kernel without IPv6.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        opened => opened?,
    };
    let words = address
        .as_chunks()
        .0
        .iter()
        .map(|word| format!("{:08X}", u32::from_ne_bytes(*word)));
    let wanted = words.collect::<Vec<_>>().concat();
    let mut count = 0;
    for line in BufReader::new(file).lines() {
        let line = line?;
        // Number, local end, remote end, state.
        let mut fields = line.split_whitespace();
        let is_ours = fields
            .nth(1)
            .is_some_and(|local| local.starts_with(&wanted));
        count += usize::from(is_ours && fields.nth(1) == Some(ESTABLISHED));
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
