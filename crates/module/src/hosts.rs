//! Names of hosts, and the addresses that are kept for them. Nothing here asks a name server.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

/// The file of a package in which the daemon keeps the addresses of the names in the configuration.
pub const FILE: &str = "conf/resolved-hosts";
/// The port of a member whose address has none.
pub const MEMBER_PORT: u16 = 9453;
/// Most addresses of one name.
pub const ADDRESSES_MAX: usize = 8;
/// Longest name of a host.
const NAME_BYTES_MAX: usize = 253;
/// Most lines that are read.
const LINES_MAX: usize = 4096;

/// The addresses of names, which are in small letters.
pub type Hosts = BTreeMap<String, Vec<IpAddr>>;

/// Reads lines of an address and a name, and skips all others.
#[must_use]
pub fn read(bytes: &[u8]) -> Hosts {
    let mut hosts = Hosts::new();
    let text = std::str::from_utf8(bytes).unwrap_or_default();
    for line in text.lines().take(LINES_MAX) {
        let mut words = line.split_whitespace();
        if let Some(Ok(address)) = words.next().map(str::parse::<IpAddr>)
            && let Some(name) = words.next().filter(|name| is_name(name))
        {
            let addresses = hosts.entry(name.to_ascii_lowercase()).or_default();
            addresses.push(address);
            addresses.truncate(ADDRESSES_MAX);
        }
    }
    hosts
}

/// The text that [`read`] reads.
#[must_use]
pub fn text(hosts: &Hosts) -> String {
    let mut lines = Vec::new();
    for (name, addresses) in hosts {
        lines.extend(addresses.iter().map(|ip| format!("{ip} {name}\n")));
    }
    lines.concat()
}

/// Addresses with commas between them.
#[must_use]
pub fn listed(addresses: &[IpAddr]) -> String {
    Vec::from_iter(addresses.iter().map(IpAddr::to_string)).join(",")
}

/// Whether this can be the name of a host.
#[must_use]
pub fn is_name(text: &str) -> bool {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    text.len() <= NAME_BYTES_MAX
        && text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(fits)
        // `10.0.0.256` is no name but a slip.
        && !text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.')
}

/// An address, also as `[IPv6]`.
#[must_use]
pub fn literal(text: &str) -> Option<IpAddr> {
    let inner = text.strip_prefix('[');
    let inner = inner.and_then(|rest| rest.strip_suffix(']'));
    inner.unwrap_or(text).parse().ok()
}

/// What to write instead of `text`: `usual`, unless it is an address with the length of its network.
pub(crate) fn expected(text: &str, usual: &str) -> String {
    match text.split_once('/') {
        Some((address, length)) if literal(address).is_some() => {
            format!("the address alone, {address}, without /{length}")
        }
        _ => usual.to_owned(),
    }
}

/// Where a member listens, as a person writes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Endpoint {
    /// An address and a port.
    Address(SocketAddr),
    /// A name in small letters, and a port.
    Name(String, u16),
}

impl Endpoint {
    /// Reads `HOST` or `HOST:PORT`.
    ///
    /// # Errors
    /// A sentence that says what was expected.
    pub fn parse(text: &str) -> Result<Endpoint, String> {
        const USUAL: &str = "HOST or HOST:PORT, such as s1.example.com, 10.0.0.1 or [fd00::1]:9453";
        let with_port = literal(text).map(|ip| SocketAddr::new(ip, MEMBER_PORT));
        let endpoint = match with_port.or(text.parse().ok()) {
            Some(address) => (address.port() > 0).then_some(Endpoint::Address(address)),
            None => named(text),
        };
        endpoint.ok_or_else(|| {
            let expected = expected(text, USUAL);
            format!("\"{text}\" is not an address: expected {expected}")
        })
    }
}

fn named(text: &str) -> Option<Endpoint> {
    let (name, port) = match text.split_once(':') {
        Some((name, port)) => (name, port.parse::<u16>().ok()?),
        None => (text, MEMBER_PORT),
    };
    (is_name(name) && port > 0).then(|| Endpoint::Name(name.to_ascii_lowercase(), port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_may_be_left_out() {
        let address = |text: &str| Ok(Endpoint::Address(text.parse().unwrap()));
        let name = |port| Ok(Endpoint::Name("s1.example".to_owned(), port));
        assert_eq!(Endpoint::parse("10.0.0.1"), address("10.0.0.1:9453"));
        assert_eq!(Endpoint::parse("fd00::1"), address("[fd00::1]:9453"));
        assert_eq!(Endpoint::parse("[fd00::1]"), address("[fd00::1]:9453"));
        assert_eq!(Endpoint::parse("[fd00::1]:7"), address("[fd00::1]:7"));
        assert_eq!(Endpoint::parse("S1.example"), name(9453));
        assert_eq!(Endpoint::parse("s1.example:7"), name(7));
        for bad in ["", ":7", "a:", "a:0", "10.0.0.1:0", "10.0.0.256", "a b"] {
            assert!(Endpoint::parse(bad).is_err(), "{bad:?}");
        }
        let told = Endpoint::parse("10.0.0.5/24").unwrap_err();
        assert!(told.ends_with("10.0.0.5, without /24"), "{told}");
    }

    #[test]
    fn the_stored_sample_opens() {
        let sample = "10.0.0.7 db.example\nfd00::7 db.example\n10.0.0.9 shop\n";
        let hosts = read(format!("# a remark\n{sample}10.0.0.1\n").as_bytes());
        assert_eq!(listed(&hosts["db.example"]), "10.0.0.7,fd00::7");
        assert_eq!(text(&hosts), sample);
    }
}
