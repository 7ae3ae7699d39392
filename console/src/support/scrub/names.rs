//! Finds names of hosts and people, and addresses. Each gets one alias for the whole support file, so that logs can be followed.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::cuts::{Cut, is_whole_word, place, runs};

/// A name with dots counts as that of a host when it has one of these ends, or two letters that are not in `FILE_ENDS`.
const DOMAIN_ENDS: &str = "com net org edu gov mil int info biz app dev cloud arpa local localdomain lan home corp intra internal example test";
const FILE_ENDS: &str = "rs sh py js md so gz xz db go rb ko up";
/// Further addresses and hosts share one alias.
const ALIASES_MAX: usize = 65_536;

#[derive(Default)]
pub(in crate::support) struct Names {
    /// In lower case, with their aliases.
    known: BTreeMap<String, String>,
    /// The same of those that were found by their form.
    found: BTreeMap<String, String>,
}

impl Names {
    /// The alias is `kind` and a number.
    pub(in crate::support) fn learn(&mut self, kind: &str, name: &str) {
        if name.contains(char::is_alphabetic) && name.parse::<IpAddr>().is_err() {
            let number = self
                .known
                .values()
                .filter(|alias| alias.starts_with(kind))
                .count()
                + 1;
            self.known
                .entry(name.to_ascii_lowercase())
                .or_insert(format!("{kind}-{number}"));
        }
    }

    pub(super) fn find(&mut self, text: &str) -> Vec<Cut> {
        let text = &text.to_ascii_lowercase();
        let mut cuts = Vec::new();
        for (name, alias) in &self.known {
            let ranges = text.matches(name.as_str()).map(|found| place(text, found));
            cuts.extend(
                ranges
                    .filter(|range| is_whole_word(text, range))
                    .map(|range| (range, alias.clone())),
            );
        }
        let hosts = runs(text, ".-@")
            .map(|run| run.trim_matches(['.', '-']))
            .filter(|run| is_host(run));
        let with_dots = text
            .split(|sign: char| !sign.is_ascii_digit() && sign != '.')
            .filter_map(address_with_dots);
        let with_colons = runs(text, ":_").filter_map(address_with_colons);
        for found in hosts.chain(with_dots).chain(with_colons) {
            let mut alias = format!("address-{}", self.found.len() + 1);
            if self.found.len() < ALIASES_MAX || self.found.contains_key(found) {
                alias = self.found.entry(found.to_owned()).or_insert(alias).clone();
            }
            cuts.push((place(text, found), alias));
        }
        cuts
    }
}

fn is_host(run: &str) -> bool {
    run.rsplit_once('.').is_some_and(|(_, end)| {
        let is_among = |ends: &str| ends.split(' ').any(|each| each == end);
        end.bytes().all(|sign| sign.is_ascii_alphabetic())
            && if end.len() == 2 {
                !is_among(FILE_ENDS)
            } else {
                is_among(DOMAIN_ENDS)
            }
    })
}

/// An IPv4 address, which a dot and a port may follow.
fn address_with_dots(run: &str) -> Option<&str> {
    let run = Some(run)
        .filter(|run| run.len() >= "0.0.0.0".len())?
        .trim_matches('.');
    let address = &run[..run
        .match_indices('.')
        .nth(3)
        .map_or(run.len(), |(at, _)| at)];
    address.parse::<Ipv4Addr>().is_ok().then_some(address)
}

/// An IPv6 or Ethernet address, which may follow a label or have a port.
fn address_with_colons(run: &str) -> Option<&str> {
    let is_byte = |part: &str| part.len() == 2 && u8::from_str_radix(part, 16).is_ok();
    let is_address = |text: &&str| {
        text.len() > 2 && text.parse::<Ipv6Addr>().is_ok()
            || text.len() == 17 && text.split(':').all(is_byte)
    };
    [run, run.rsplit_once(':')?.0, run.split_once(':')?.1]
        .into_iter()
        .find(is_address)
}
