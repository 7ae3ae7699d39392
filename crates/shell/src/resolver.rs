//! Asks the resolver of this machine for the addresses of names.
//!
//! **Invariant:** only a command of an operator and the survey wait for it. No role does.

use std::io;
use std::net::{IpAddr, ToSocketAddrs as _};
use std::time::Duration;

use futures_util::future::join_all;
use module::hosts::{ADDRESSES_MAX, Hosts};
use tokio::sync::{Semaphore, oneshot};

/// The C library asks its second name server after five seconds.
const DEADLINE: Duration = Duration::from_secs(6);
/// A lookup cannot be cancelled, so it keeps its place until it ends.
static THREADS: Semaphore = Semaphore::const_new(16);

/// The addresses of `name` in order, IPv4 first.
///
/// # Errors
/// The name is unknown, or no name server answers in time.
pub async fn resolve(name: &str) -> io::Result<Vec<IpAddr>> {
    let late = |_| io::Error::other("no name server responded in time");
    let answer = tokio::time::timeout(DEADLINE, ask(name.to_owned())).await;
    let mut addresses = answer.map_err(late)??;
    // These mean something only together with an interface.
    addresses.retain(|ip| !matches!(ip, IpAddr::V6(v6) if v6.is_unicast_link_local()));
    addresses.sort_unstable();
    addresses.dedup();
    addresses.truncate(ADDRESSES_MAX);
    Ok(addresses)
}

/// The addresses of those `names` that have any.
pub async fn resolve_all(names: &[String]) -> Hosts {
    let mut asked = Vec::new();
    for name in names {
        asked.push(resolve(name));
    }
    let answers = join_all(asked).await;
    let mut hosts = Hosts::new();
    for (name, answer) in names.iter().zip(answers) {
        hosts.insert(name.clone(), answer.unwrap_or_default());
    }
    hosts.retain(|_, addresses| !addresses.is_empty());
    hosts
}

/// The thread is none of the runtime, whose end would wait for it.
async fn ask(name: String) -> io::Result<Vec<IpAddr>> {
    let permit = THREADS.acquire().await.map_err(io::Error::other)?;
    let (tell, told) = oneshot::channel::<io::Result<Vec<IpAddr>>>();
    std::thread::Builder::new().spawn(move || {
        let _permit = permit;
        let found = (name.as_str(), 0_u16).to_socket_addrs();
        let _ = tell.send(found.map(|all| all.map(|each| each.ip()).collect()));
    })?;
    told.await.map_err(io::Error::other)?
}

/// The addresses that mean the same on another machine. Debian gives the own host name 127.0.1.1.
pub fn without_loopback(addresses: &[IpAddr]) -> Vec<IpAddr> {
    let addresses = addresses.iter().copied();
    addresses.filter(|ip| !ip.is_loopback()).collect()
}

/// The only IPv4 address, or without any the only IPv6 address.
pub fn only_one(addresses: &[IpAddr]) -> Option<IpAddr> {
    let v4: Vec<IpAddr> = addresses.iter().copied().filter(IpAddr::is_ipv4).collect();
    match (v4.as_slice(), addresses) {
        ([one], _) | ([], [one]) => Some(*one),
        _ => None,
    }
}
