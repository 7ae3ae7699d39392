//! The addresses of a host, and what a failure to reach them means.

use crate::Programs;
use crate::blocking::Place;
use crate::look::Fault;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

#[cfg(test)]
mod tests;

/// Addresses of one name that a look tries; more would be a flood.
const ADDRESSES_MAX: usize = 8;
/// How long a look waits for the name server when it knows the addresses of the last answer.
const LOOKUP_PATIENCE: Duration = Duration::from_millis(300);

/// Asks for the addresses of a name. It may block.
type Lookup = Arc<dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync>;

/// A host by address or name. A name is looked up each time, unless addresses are kept for it.
pub(super) struct Host {
    name: String,
    /// The addresses were given, and no name server is asked.
    is_fixed: bool,
    lookup: Lookup,
    programs: Arc<dyn Programs>,
    lookups: Place,
    known: Arc<Mutex<Known>>,
}

/// What the last answers said.
#[derive(Default)]
struct Known {
    addresses: Vec<SocketAddr>,
    /// Addresses that belong to this module, but that another machine has; with the story of each.
    taken: BTreeMap<IpAddr, String>,
}

impl Host {
    pub(super) fn new(name: &str, programs: Arc<dyn Programs>) -> Host {
        Host::with_lookup(name, programs, Arc::new(look_up))
    }

    fn with_lookup(name: &str, programs: Arc<dyn Programs>, lookup: Lookup) -> Host {
        // `[::1]` is how addresses with a port are written.
        let name = name.trim_matches(['[', ']']).to_owned();
        let given: Vec<IpAddr> = name.split(',').filter_map(|ip| ip.parse().ok()).collect();
        Host {
            name,
            is_fixed: false,
            lookup,
            programs,
            lookups: Place::new(),
            known: Arc::new(Mutex::new(Known::default())),
        }
        .at(&given)
    }

    /// The same host at these addresses, if there are any.
    pub(super) fn at(mut self, addresses: &[IpAddr]) -> Host {
        if !addresses.is_empty() {
            let addresses = addresses.iter().map(|ip| SocketAddr::new(*ip, 0));
            self.known.lock().addresses = addresses.collect();
            self.is_fixed = true;
        }
        self
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Tries all addresses at once; one that answers is enough. Of the failures, one that speaks against the host counts most.
    pub(super) async fn try_all<T, F>(
        &self,
        port: u16,
        attempt: impl Fn(SocketAddr) -> F,
    ) -> Result<T, Fault>
    where
        F: Future<Output = Result<T, Fault>>,
    {
        let addresses = self.addresses().await?;
        let taken = self.taken(&addresses);
        let attempt = &attempt;
        let mut attempts: FuturesUnordered<_> = addresses
            .into_iter()
            .map(|mut to| async move {
                to.set_port(port);
                (to.ip(), attempt(to).await)
            })
            .collect();
        let mut worst = Fault::Unclear(format!("{} has no address", self.name));
        while let Some((ip, answer)) = attempts.next().await {
            match (answer, taken.get(&ip)) {
                (Ok(answer), _) => return Ok(answer),
                // It is a response, so it outweighs the failure of another address.
                (Err(Fault::Refusing(what)), None) => worst = Fault::Refusing(what),
                (Err(_), _) if matches!(worst, Fault::Refusing(_)) => {}
                (Err(Fault::Down(what)), None) => worst = Fault::Down(what),
                (Err(fault), story) if matches!(worst, Fault::Unclear(_)) => {
                    worst = unclear(fault, story);
                }
                (Err(_), _) => {}
            }
        }
        Err(worst)
    }

    /// What it means that no address has answered in time; `what` says so.
    pub(super) fn silence(&self, what: String) -> Fault {
        let Known { addresses, taken } = &*self.known.lock();
        let mut stories = addresses.iter().map(|address| taken.get(&address.ip()));
        match stories.next() {
            None => Fault::Unclear(format!("the name {} has not been resolved", self.name)),
            Some(Some(story)) if stories.all(|story| story.is_some()) => {
                unclear(Fault::Down(what), Some(story))
            }
            Some(_) => Fault::Down(what),
        }
    }

    /// At least one address: those of the last answer when the name server is down or slow.
    async fn addresses(&self) -> Result<Vec<SocketAddr>, Fault> {
        let known = || self.known.lock().addresses.clone();
        if self.is_fixed {
            return Ok(known());
        }
        let (name, lookup, notes) = (
            self.name.clone(),
            Arc::clone(&self.lookup),
            Arc::clone(&self.known),
        );
        // The thread notes the answer itself, so that one that comes too late for this look serves the next one.
        let asked = self.lookups.run(move || {
            let found = lookup(&name)?;
            if !found.is_empty() {
                notes.lock().addresses = found;
            }
            io::Result::Ok(())
        });
        if known().is_empty() {
            let why = match asked.await? {
                Ok(()) => String::new(),
                Err(error) => format!(": {error}"),
            };
            if known().is_empty() {
                let name = &self.name;
                return Err(Fault::Unclear(format!("{name} has no address{why}")));
            }
        } else {
            // Whatever the answer is, there are addresses to try.
            let _ = tokio::time::timeout(LOOKUP_PATIENCE, asked).await;
        }
        Ok(known())
    }

    /// Those of the addresses that another machine has although they belong to this module.
    fn taken(&self, addresses: &[SocketAddr]) -> BTreeMap<IpAddr, String> {
        let ips = addresses.iter().map(SocketAddr::ip);
        let taken =
            BTreeMap::from_iter(ips.filter_map(|ip| Some((ip, self.programs.other_owner(ip)?))));
        self.known.lock().taken.clone_from(&taken);
        taken
    }
}

fn look_up(name: &str) -> io::Result<Vec<SocketAddr>> {
    let found = (name, 0).to_socket_addrs()?;
    Ok(found.take(ADDRESSES_MAX).collect())
}

/// The same failure, when it says nothing about the host. `story` says why the address is not here.
fn unclear(fault: Fault, story: Option<&String>) -> Fault {
    let (Fault::Down(what) | Fault::Unclear(what) | Fault::Refusing(what)) = fault;
    Fault::Unclear(match story {
        Some(story) => format!("{story}; {what}"),
        None => what,
    })
}

/// What an error of a socket means; `what` says it in words. An error of this server says nothing about the host.
pub(super) fn fault_of(error: &io::Error, what: String) -> Fault {
    let is_own = matches!(
        error.raw_os_error(),
        Some(
            libc::EADDRNOTAVAIL
                | libc::EADDRINUSE
                | libc::EMFILE
                | libc::ENFILE
                | libc::ENOBUFS
                | libc::ENOMEM
                | libc::EAGAIN
                | libc::EACCES
                | libc::EPERM
        )
    );
    if is_own {
        Fault::Unclear(what)
    } else {
        Fault::Down(what)
    }
}
