//! A router that answers ICMP echo requests (RFC 792, RFC 4443).

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use crate::{Client, Error, Router};

/// One may get lost. A late answer to an earlier one counts too.
const REQUESTS: u16 = 4;
const NEXT_REQUEST_AFTER: Duration = Duration::from_millis(70);

impl Client {
    /// Answers or fails within 300 ms. Refuses an address that would answer without a network.
    pub async fn ping(&self, router: &Router) -> Result<(), Error> {
        let address = router.address.to_canonical();
        let failed = |cause| Error::NoEcho { address, cause };
        // Looked at each time, because a virtual address comes and goes.
        if let Some(what) = unfitness(address, &host_net::own_addresses().map_err(failed)?) {
            return Err(Error::NoRouter { address, what });
        }
        let to = SocketAddr::new(address, 0);
        host_net::ping(to, REQUESTS, NEXT_REQUEST_AFTER)
            .await
            .map_err(failed)
    }
}

fn unfitness(address: IpAddr, own: &[IpAddr]) -> Option<&'static str> {
    match address {
        _ if address.is_loopback() => Some("a loopback address"),
        _ if address.is_unspecified() => Some("the unspecified address"),
        _ if address.is_multicast() => Some("a multicast address"),
        _ if own.contains(&address) => Some("an address of this server"),
        IpAddr::V4(v4) if v4.is_broadcast() => Some("a broadcast address"),
        IpAddr::V6(v6) if v6.is_unicast_link_local() => {
            Some("a link-local address, which names no network")
        }
        IpAddr::V4(_) | IpAddr::V6(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Site, refusal, run, until};
    use std::process::Command;
    use std::time::Instant;

    async fn ping(address: &str) -> Result<(), Error> {
        Client::default()
            .ping(&Router {
                address: address.parse().unwrap(),
            })
            .await
    }

    #[tokio::test]
    #[ignore = "needs the program nft"]
    async fn a_router_counts_only_while_it_answers() {
        let mut site = Site::new(&["nft"]);
        let router = site.start(Command::new("unshare").args(["--net", "sleep", "infinity"]));
        until("the network of the router", || {
            std::fs::read(format!("/proc/{router}/comm")).unwrap() == b"sleep\n"
        });
        let inside = |script: &str| run(&format!("nsenter -t {router} -n sh -ec '{script}'"));
        let addresses = |host: u8| {
            format!(
                "ip addr add 10.0.1.{host}/24 dev lan; ip addr add fd00::{host}/64 dev lan nodad; ip link set lan up"
            )
        };
        run(&format!(
            "ip link add lan type veth peer name lan netns {router}; {}",
            addresses(2)
        ));
        inside(&addresses(1));
        run("ping -c1 -w10 10.0.1.1; ping -c1 -w10 fd00::1");
        let filter = |rule: &str| {
            inside(&format!(
                r#"nft "flush ruleset; add table inet t; add chain inet t c {{ type filter hook input priority 0; }}; add rule inet t c {rule}""#
            ));
        };
        for (address, echo) in [("10.0.1.1", "icmp"), ("fd00::1", "icmpv6")] {
            filter(&format!(
                "{echo} type echo-request {echo} sequence 0-1 drop"
            ));
            ping(address).await.unwrap();
            filter(&format!("{echo} type echo-request reject"));
            refusal(ping(address).await, "does not respond");
            filter(&format!("{echo} type echo-request drop"));
            let asked = Instant::now();
            refusal(ping(address).await, "does not respond");
            assert!(asked.elapsed() < Duration::from_secs(1));
        }
        run("ip link set lan down");
        refusal(ping("10.0.1.1").await, "does not respond");
    }

    #[tokio::test]
    #[ignore = "needs network and mount namespaces"]
    async fn an_address_that_answers_without_a_network_is_refused() {
        let _site = Site::new(&[]);
        run(
            "ip addr add 10.0.1.2/24 dev lo; ip addr add 10.0.1.3/24 dev lo; ip addr add fd00::2/64 dev lo",
        );
        for (addresses, what) in [
            ("127.0.0.9 ::1 ::ffff:127.0.0.1", "loopback"),
            ("0.0.0.0 ::", "the unspecified address"),
            ("224.0.0.1 ff02::1", "multicast"),
            ("255.255.255.255", "broadcast"),
            ("fe80::1", "link-local"),
            (
                "10.0.1.2 10.0.1.3 ::ffff:10.0.1.2 fd00::2",
                "an address of this server",
            ),
        ] {
            for address in addresses.split(' ') {
                refusal(ping(address).await, what);
            }
        }
    }
}
