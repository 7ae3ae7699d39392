//! The last addresses of a store or its proxy, so that a takeover never waits for DNS: the name server may have run on the lost server.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;

/// A cluster has one store, and two while it changes it.
const HOSTS_MAX: usize = 16;

#[derive(Default, Clone)]
pub(crate) struct Addresses(Arc<Mutex<BTreeMap<String, Kept>>>);

struct Kept {
    addresses: Vec<SocketAddr>,
    is_being_renewed: bool,
}

impl Addresses {
    /// Waits for `look_up` only the first time. Later its answer serves the next request, which the check of health makes soon.
    pub(super) fn of(
        &self,
        host: String,
        look_up: impl FnOnce() -> io::Result<Vec<SocketAddr>> + Send + 'static,
    ) -> io::Result<Vec<SocketAddr>> {
        if let Some(kept) = self.0.lock().get_mut(&host) {
            if !kept.is_being_renewed {
                let all = self.clone();
                let renew = move || all.keep(host, look_up().unwrap_or_default());
                let thread = std::thread::Builder::new().name("store-dns".to_owned());
                kept.is_being_renewed = thread.spawn(renew).is_ok();
            }
            return Ok(kept.addresses.clone());
        }
        let addresses = look_up()?;
        self.keep(host, addresses.clone());
        Ok(addresses)
    }

    /// Without addresses the former ones stay.
    fn keep(&self, host: String, addresses: Vec<SocketAddr>) {
        let mut hosts = self.0.lock();
        let former = hosts.remove(&host).map(|kept| kept.addresses);
        let found = (!addresses.is_empty()).then_some(addresses);
        let Some(addresses) = found.or(former) else {
            return;
        };
        if hosts.len() == HOSTS_MAX {
            hosts.pop_first();
        }
        let kept = Kept {
            addresses,
            is_being_renewed: false,
        };
        hosts.insert(host, kept);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::channel;
    use std::time::{Duration, Instant};

    fn at(last: u8) -> Vec<SocketAddr> {
        vec![SocketAddr::from(([192, 0, 2, last], 443))]
    }

    fn await_renewal(all: &Addresses) {
        let end = Instant::now() + Duration::from_secs(30);
        while all.0.lock()["s3"].is_being_renewed {
            assert!(Instant::now() < end);
            std::thread::yield_now();
        }
    }

    #[test]
    fn a_name_server_that_hangs_or_fails_delays_nothing_and_a_new_address_is_followed() {
        let all = Addresses::default();
        let host = || "s3".to_owned();
        let gone = || Err(io::Error::other("no name server"));
        assert!(all.of(host(), gone).is_err());
        assert_eq!(all.of(host(), || Ok(at(1))).unwrap(), at(1));

        let (release, hung) = channel::<()>();
        let hangs = move || hung.recv().map(|()| at(9)).map_err(io::Error::other);
        assert_eq!(all.of(host(), hangs).unwrap(), at(1));
        // No second thread waits for the same name.
        assert_eq!(all.of(host(), || Ok(at(8))).unwrap(), at(1));
        drop(release);
        await_renewal(&all);

        assert_eq!(all.of(host(), || Ok(at(2))).unwrap(), at(1));
        await_renewal(&all);
        assert_eq!(all.of(host(), gone).unwrap(), at(2));
    }
}
