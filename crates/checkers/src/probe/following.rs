//! A `<tcp>` that `protect` has written. Its port is only where the application was found, so a closed port is a failure only if the
//! application listens nowhere else.

use super::host::Host;
use super::protocol::Request;
use super::tcp::Tcp;
use crate::Programs;
use crate::look::{Fault, Found, Look};
use async_trait::async_trait;
use module::ProbeProtocol;
use parking_lot::Mutex;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

/// How a `<tcp>` tests a port.
pub(super) struct Service {
    pub(super) protocol: Option<ProbeProtocol>,
    pub(super) is_optional: bool,
    pub(super) programs: Arc<dyn Programs>,
}

impl Service {
    pub(super) fn at(&self, host: &str, port: u16) -> Arc<dyn Look> {
        let programs = Arc::clone(&self.programs);
        match self.protocol {
            Some(protocol) => {
                Arc::new(Request::new(host, port, protocol, programs).lenient(self.is_optional))
            }
            None => Arc::new(Tcp::new(Host::new(host, programs), port)),
        }
    }
}

pub(super) struct Following {
    service: Service,
    host: Option<IpAddr>,
    port: u16,
    written: Arc<dyn Look>,
    /// Where the application was last found instead.
    moved: Mutex<Option<Arc<dyn Look>>>,
    /// The probe that ran last, which explains a timeout.
    last: Mutex<Arc<dyn Look>>,
}

impl Following {
    pub(super) fn new(service: Service, host: &str, port: u16) -> Following {
        let written = service.at(host, port);
        Following {
            service,
            host: host.parse().ok(),
            port,
            last: Mutex::new(Arc::clone(&written)),
            written,
            moved: Mutex::default(),
        }
    }

    async fn run(&self, probe: Arc<dyn Look>) -> Found {
        *self.last.lock() = Arc::clone(&probe);
        probe.look().await
    }

    /// The address at which to probe the application now, or `None` if it does not listen.
    async fn search(&self) -> Result<Option<SocketAddr>, Fault> {
        let listeners = self
            .service
            .programs
            .listeners(self.service.protocol, self.port);
        let listeners = listeners.await.map_err(Fault::Unclear)?;
        let Some(first) = listeners.first() else {
            return Ok(None);
        };
        let own = host_net::own_addresses().map_err(|error| Fault::Unclear(error.to_string()))?;
        let is_local = |ip: IpAddr| ip.is_loopback() || own.contains(&ip) || Some(ip) == self.host;
        let mut targets = listeners
            .iter()
            .map(|listener| target(*listener, self.host));
        match targets.find(|to| is_local(to.ip())) {
            Some(to) => Ok(Some(to)),
            None => Err(Fault::Refusing(format!(
                "the application listens only on {first}, and this server does not have that address"
            ))),
        }
    }
}

/// The address that reaches `listener`, preferably at `host`.
fn target(listener: SocketAddr, host: Option<IpAddr>) -> SocketAddr {
    let ip = match (listener.ip(), host) {
        (bound, _) if !bound.is_unspecified() => bound,
        (bound, Some(host)) if bound.is_ipv4() == host.is_ipv4() => host,
        (IpAddr::V4(_), _) => Ipv4Addr::LOCALHOST.into(),
        (IpAddr::V6(_), _) => Ipv6Addr::LOCALHOST.into(),
    };
    SocketAddr::new(ip, listener.port())
}

#[async_trait]
impl Look for Following {
    async fn look(&self) -> Found {
        // The written port always comes first, because another one may merely have opened earlier.
        let mut found = self.run(Arc::clone(&self.written)).await;
        let moved = self.moved.lock().clone();
        if let (Err(Fault::Down(_)), Some(moved)) = (&found, moved) {
            found = self.run(moved).await;
        }
        if matches!(found, Err(Fault::Down(_)))
            && let Some(to) = self.search().await?
        {
            let moved = self.service.at(&to.ip().to_string(), to.port());
            *self.moved.lock() = Some(Arc::clone(&moved));
            found = self.run(moved).await;
        }
        found
    }

    fn silence(&self) -> Fault {
        self.last.lock().silence()
    }

    fn reset(&self) {
        self.written.reset();
        *self.moved.lock() = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::look::once;
    use std::time::Duration;
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::{TcpListener, TcpSocket};

    /// A daemon whose module listens at these addresses.
    #[derive(Default)]
    struct Units(Mutex<Vec<SocketAddr>>);

    #[async_trait]
    impl Programs for Units {
        async fn run(&self, _: &str, _: &[&str]) -> Result<String, String> {
            std::future::pending().await
        }

        async fn is_module_up(&self, _: &str, _: Option<&str>) -> Result<bool, String> {
            Ok(false)
        }

        fn other_owner(&self, _: IpAddr) -> Option<String> {
            None
        }

        async fn listeners(
            &self,
            _: Option<ProbeProtocol>,
            _: u16,
        ) -> Result<Vec<SocketAddr>, String> {
            Ok(self.0.lock().clone())
        }
    }

    #[tokio::test]
    async fn regression_a_probe_follows_the_application_to_another_port() {
        // A bound socket that does not listen keeps its port closed.
        let closed = TcpSocket::new_v4().unwrap();
        closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let units = Arc::new(Units::default());
        let service = Service {
            protocol: Some(ProbeProtocol::Redis),
            is_optional: false,
            programs: units.clone(),
        };
        let probe = Following::new(service, "127.0.0.1", closed.local_addr().unwrap().port());
        let look = || once(&probe, Duration::from_secs(10));
        assert!(matches!(look().await, Err(Fault::Down(_))));

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        *units.0.lock() = vec![(Ipv4Addr::UNSPECIFIED, port).into()];
        let respond = async {
            let (mut client, _) = listener.accept().await.unwrap();
            client.write_all(b"+PONG\r\n").await.unwrap();
        };
        let (found, ()) = tokio::join!(look(), respond);
        assert_eq!(found, Ok(format!("127.0.0.1 port {port} responds")));

        let hung = format!("127.0.0.1 port {port} does not respond within 100 ms");
        let found = once(&probe, Duration::from_millis(100)).await;
        assert_eq!(found, Err(Fault::Down(hung)));

        drop(listener);
        units.0.lock().clear();
        assert!(matches!(look().await, Err(Fault::Down(_))));

        // A restart would not help an application that is bound to a former virtual IP.
        *units.0.lock() = vec!["192.0.2.9:6379".parse().unwrap()];
        assert!(matches!(look().await, Err(Fault::Refusing(_))));
    }
}
