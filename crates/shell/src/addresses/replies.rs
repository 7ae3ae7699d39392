//! Lets UDP services reply from a virtual IP, without delaying that address.

use std::io;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use farm_filter::ReplySource;
use parking_lot::Mutex;

use crate::cgroup::mounted_hierarchy;

/// Why the kernel has refused the programs at the last attempt.
static FAILURE: Mutex<Option<String>> = Mutex::new(None);

/// Holds a [`ReplySource`] as soon as the kernel has loaded it.
pub struct UdpReplies {
    _source: Arc<OnceLock<ReplySource>>,
}

impl UdpReplies {
    /// Why UDP replies may come from another address than a virtual IP.
    pub fn failure() -> Option<String> {
        FAILURE.lock().clone()
    }

    /// A failure stops nothing, because the address works for everything else.
    pub fn of(address: IpAddr) -> UdpReplies {
        let source = Arc::new(OnceLock::new());
        let warn = move |error: io::Error| {
            let error = format!("{:#}", anyhow::Error::new(error));
            tracing::warn!(%address, error, "UDP services reply from this address only if they bind to it");
            *FAILURE.lock() = Some(format!("the kernel has refused an eBPF program: {error}"));
        };
        let slot = Arc::clone(&source);
        let load = move || {
            let hierarchy = mounted_hierarchy().map_err(io::Error::other);
            match hierarchy.and_then(|hierarchy| ReplySource::new(hierarchy, address)) {
                Ok(loaded) => {
                    *FAILURE.lock() = None;
                    drop(slot.set(loaded));
                }
                Err(error) => warn(error),
            }
        };
        let thread = std::thread::Builder::new().name("sk-replies".to_owned());
        if let Err(error) = thread.spawn(load) {
            warn(error);
        }
        UdpReplies { _source: source }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{SocketAddr, UdpSocket};

    use super::super::tests::{FOUR, PATIENCE, SIX, cable, eventually, ip};
    use super::super::{AddressHolder, VirtualAddress};
    use crate::test_network::{in_own_network, run};
    use node_core::vip::lifetime::Renewal;

    /// The address from which `server` replies to a request for `address`, which is larger than a frame.
    fn source_of_reply(client: &UdpSocket, server: &UdpSocket, address: &str) -> String {
        let (mut buffer, port) = ([0; 4000], server.local_addr().unwrap().port());
        let called = SocketAddr::new(ip(address), port);
        client.send_to(&buffer, called).unwrap();
        let (_, sender) = server.recv_from(&mut buffer).unwrap();
        server.send_to(&buffer, sender).unwrap();
        client.recv_from(&mut buffer).unwrap().1.ip().to_string()
    }

    #[test]
    #[ignore = "needs root and network namespaces"]
    fn regression_a_udp_reply_comes_from_the_address_that_was_called() {
        for (address, own, any) in [
            (FOUR, "10.77.0.1", "0.0.0.0"),
            (FOUR, "10.77.0.1", "::"),
            (SIX, "fd77::1", "::"),
        ] {
            in_own_network(move || {
                cable();
                run("ip link set lo mtu 1500");
                let server = UdpSocket::bind((ip(any), 0)).unwrap();
                let client = UdpSocket::bind((ip(own), 0)).unwrap();
                for socket in [&server, &client] {
                    socket.set_read_timeout(Some(PATIENCE)).unwrap();
                }
                let wanted = VirtualAddress {
                    ip: ip(address),
                    interface: None,
                };
                let now = std::time::Instant::now();
                let holder = AddressHolder::ask(wanted, now, || Renewal::Renew).unwrap();
                holder.want();
                eventually("the address", PATIENCE, || {
                    UdpSocket::bind((ip(address), 0)).is_ok()
                });
                eventually("a reply from the address", PATIENCE, || {
                    source_of_reply(&client, &server, address) == address
                });
                for called in [own, address, own] {
                    assert_eq!(source_of_reply(&client, &server, called), called);
                }
            });
        }
    }
}
