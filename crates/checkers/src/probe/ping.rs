//! `<ping>` and `<splitbrain>`: a host answers ICMP echo requests.

use super::host::{Host, fault_of};
use crate::Programs;
use crate::look::{Fault, Found, Look};
use async_trait::async_trait;
use futures_util::future::select_ok;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// A request or its reply may be lost, so requests are repeated until the timeout of the checker.
const INTERVAL: Duration = Duration::from_secs(1);

/// One host.
pub(super) struct Ping {
    host: Host,
}

impl Ping {
    pub(super) fn new(host: Host) -> Ping {
        Ping { host }
    }
}

#[async_trait]
impl Look for Ping {
    async fn look(&self) -> Found {
        self.host.try_all(0, ask).await
    }

    fn silence(&self) -> Fault {
        let said = format!("{} does not respond", self.host.name());
        self.host.silence(said)
    }
}

async fn ask(to: SocketAddr) -> Found {
    match host_net::ping(to, u16::MAX, INTERVAL).await {
        Ok(()) => Ok(format!("{} responds", to.ip())),
        Err(error) => {
            let said = format!("{} cannot be pinged: {error}", to.ip());
            Err(fault_of(&error, said))
        }
    }
}

/// Several hosts, of which one must answer.
pub(super) struct AnyPing {
    pings: Vec<Ping>,
}

impl AnyPing {
    pub(super) fn new(hosts: &[String], programs: &Arc<dyn Programs>) -> AnyPing {
        let pings = hosts
            .iter()
            .map(|host| Ping::new(Host::new(host, Arc::clone(programs))));
        AnyPing {
            pings: pings.collect(),
        }
    }
}

#[async_trait]
impl Look for AnyPing {
    async fn look(&self) -> Found {
        if self.pings.is_empty() {
            return Err(Fault::Down("there is no host to ping".to_owned()));
        }
        let found = select_ok(self.pings.iter().map(Ping::look)).await;
        found.map(|(answer, _)| answer)
    }

    fn silence(&self) -> Fault {
        let names: Vec<&str> = self.pings.iter().map(|ping| ping.host.name()).collect();
        Fault::Down(match names.as_slice() {
            [one] => format!("{one} does not respond"),
            several => format!("none of {} responds", several.join(", ")),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::look::once;
    use crate::testing::Nobody;
    use std::io::ErrorKind;

    const LIMIT: Duration = Duration::from_secs(5);

    async fn need_icmp() {
        let result = host_net::ping(([127, 0, 0, 1], 0).into(), 1, LIMIT).await;
        let is_denied = result.is_err_and(|error| error.kind() == ErrorKind::PermissionDenied);
        needs::that(!is_denied, "an ICMP socket");
    }

    fn ping(host: &str) -> Ping {
        Ping::new(Host::new(host, Nobody::at_all()))
    }

    #[tokio::test]
    #[ignore = "needs an ICMP socket"]
    async fn this_machine_answers_over_both_families() {
        need_icmp().await;
        for host in ["127.0.0.1", "::1", "[::1]", "localhost"] {
            let found = once(&ping(host), LIMIT).await;
            assert!(found.is_ok(), "{host}: {found:?}");
        }
    }

    #[tokio::test]
    #[ignore = "needs an ICMP socket"]
    async fn many_pings_at_once_find_their_own_answers() {
        need_icmp().await;
        let pings: Vec<Ping> = (1..=50)
            .map(|last| ping(&format!("127.0.0.{last}")))
            .collect();
        let all = pings.iter().map(|ping| once(ping, LIMIT));
        for found in futures_util::future::join_all(all).await {
            assert!(found.is_ok(), "{found:?}");
        }
    }

    #[tokio::test]
    #[ignore = "needs an ICMP socket"]
    async fn one_host_that_answers_is_enough() {
        need_icmp().await;
        // Too long for a name: nobody is asked for it.
        let hosts = ["x".repeat(300), "127.0.0.1".to_owned()];
        let programs: Arc<dyn Programs> = Nobody::at_all();
        let found = once(&AnyPing::new(&hosts, &programs), LIMIT).await;
        assert_eq!(found, Ok("127.0.0.1 responds".to_owned()));
    }
}
