//! The names in `/etc/hosts`. The file as a whole belongs to one server, but an application may need any other name in it. Pure.

use std::collections::BTreeSet;
use std::net::IpAddr;

pub(super) const FILE: &str = "/etc/hosts";
/// Ends the value of a name that leads to its own server.
const OWN: &str = " own";

/// Each name, in lower case, with each of its addresses.
fn entries(text: &str) -> impl Iterator<Item = (String, IpAddr)> {
    text.lines().flat_map(|line| {
        let mut words = line.split('#').next().unwrap_or(line).split_whitespace();
        let address = words.next().and_then(|word| word.parse().ok());
        words.filter_map(move |name| Some((name.to_lowercase(), address?)))
    })
}

/// Whether each server gives `name` its own meaning. `server` is the name of this one.
pub(super) fn is_of_server(name: &str, server: &str) -> bool {
    let first_label = |name: &str| name.split('.').next().map(str::to_lowercase);
    first_label(name) == first_label(server)
        || name.starts_with("localhost")
        || name.starts_with("ip6-")
}

/// The names in `text`, without those that are listed only to block them.
pub(super) fn all(text: &str) -> BTreeSet<String> {
    let reachable = entries(text).filter(|(_, address)| !address.is_unspecified());
    reachable.map(|(name, _)| name).collect()
}

pub(super) fn addresses(text: &str, name: &str) -> BTreeSet<IpAddr> {
    let named = entries(text).filter(|(other, _)| other == name);
    named.map(|(_, address)| address).collect()
}

/// The `addresses` of a name on a server that has the addresses `own`, for [`Servers::reconcile`].
pub(super) fn value(addresses: &BTreeSet<IpAddr>, own: &[IpAddr]) -> String {
    let words = Vec::from_iter(addresses.iter().map(IpAddr::to_string));
    let is_own = |address: &IpAddr| !address.is_loopback() && own.contains(address);
    words.join(" ")
        + if addresses.iter().any(is_own) {
            OWN
        } else {
            ""
        }
}

/// What decides whether a name means the same on two servers.
pub struct Servers {
    /// The addresses of the primary in its cluster.
    pub source: Vec<IpAddr>,
    /// Those of the standby.
    pub target: Vec<IpAddr>,
    /// These are the same on either server, although one of them has each.
    pub virtual_ips: Vec<IpAddr>,
}

impl Servers {
    /// Replaces the values of a name by plain addresses, and returns those that the standby needs. `None` if its own are as good.
    /// A name of the primary itself is to mean the standby there, because the primary is gone after a failover.
    pub fn reconcile(&self, ours: &mut String, theirs: &mut String) -> Option<String> {
        let has_any = |value: &str, among: &[IpAddr]| {
            let mut addresses = value.split(' ').flat_map(str::parse::<IpAddr>);
            addresses.any(|address| among.contains(&address))
        };
        let [is_ours_own, is_theirs_own] = [&mut *ours, &mut *theirs].map(|value| {
            let is_marked = value.ends_with(OWN);
            *value = value.trim_end_matches(OWN).to_owned();
            is_marked && !has_any(value, &self.virtual_ips)
        });
        let names_peer = has_any(ours, &self.target) && has_any(theirs, &self.source);
        if ours == theirs || is_ours_own && is_theirs_own || names_peer {
            return None;
        }
        match is_ours_own {
            true => self.target.first().map(IpAddr::to_string),
            false => Some(ours.clone()),
        }
    }
}

/// `text` with only these `addresses` for `name`. Lines without that name stay as they are.
pub(super) fn with(text: &str, name: &str, addresses: &[IpAddr]) -> String {
    let without_name = |line: &str| {
        if self::addresses(line, name).is_empty() {
            return Some(format!("{line}\n"));
        }
        let (entry, comment) = line.split_at(line.find('#').unwrap_or(line.len()));
        let mut words = Vec::from_iter(entry.split_whitespace());
        words.retain(|word| !word.eq_ignore_ascii_case(name));
        let rest = format!("{} {comment}", words.join(" "));
        (words.len() > 1).then(|| format!("{}\n", rest.trim_end()))
    };
    let added = addresses
        .iter()
        .map(|address| format!("{address} {name}\n"));
    text.lines().filter_map(without_name).chain(added).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOSTS: &str = "127.0.0.1\tlocalhost cache\r\n127.0.1.1 S1.example.com s1\n::1 ip6-loopback\n0.0.0.0 ads.example\n\
        # 10.0.0.4 old\n10.0.0.5 Ledger erp # moved in May\nfd00::5 ledger\nnonsense here";

    #[test]
    fn only_the_names_of_other_machines_and_services_count() {
        let mut names = all(HOSTS);
        names.retain(|name| !is_of_server(name, "s1"));
        assert_eq!(Vec::from_iter(names), ["cache", "erp", "ledger"]);
        assert_eq!(addresses(HOSTS, "ledger").len(), 2);
    }

    #[test]
    fn regression_a_name_of_the_primary_is_not_copied_as_it_is() {
        let address = |host: u8| IpAddr::from([10, 0, 0, host]);
        let servers = Servers {
            source: vec![address(1)],
            target: vec![address(2)],
            virtual_ips: vec![address(100)],
        };
        let on = |own: [u8; 3], host| value(&[address(host)].into(), &own.map(address));
        for (ours, theirs, needed) in [
            (1, 9, Some(2)),
            (1, 1, None),
            (11, 12, None),
            (2, 1, None),
            (100, 100, None),
            (100, 2, Some(100)),
            (5, 4, Some(5)),
        ] {
            let found =
                servers.reconcile(&mut on([1, 11, 100], ours), &mut on([2, 12, 12], theirs));
            let needed = needed.map(|host| address(host).to_string());
            assert_eq!(found, needed, "{ours} {theirs}");
        }
    }

    #[test]
    fn a_name_moves_without_its_neighbours() {
        let new = [IpAddr::from([10, 0, 0, 6])];
        let text = with(HOSTS, "ledger", &new);
        assert_eq!(addresses(&text, "ledger"), new.into());
        assert!(
            text.contains("\n10.0.0.5 erp # moved in May\nnonsense here\n"),
            "{text}"
        );
        assert_eq!(all(&text), all(HOSTS));
        assert_eq!(with(&text, "ledger", &new), text);
    }
}
