//! Tells what the firewall does in the network of the calling thread. Rules that a hook of the network manager loads are missing in a system.
//!
//! The rules themselves are not compared, because services change them as they run.

use std::collections::BTreeSet;
use std::io::ErrorKind;

use program::Program;
use serde::{Deserialize, Serialize};

use crate::{Error, Result};

/// A rule or table with one of these words belongs to a service, which may stay with the host or add it later.
const OF_SERVICES: [&str; 8] = [
    "br-", "cni-", "docker", "f2b", "libvirt", "netavark", "sidekick", "virbr",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Duty {
    Filter,
    Nat,
}

impl Duty {
    pub(super) fn describe_risk(&self) -> String {
        let what = match self {
            Duty::Filter => "block ports",
            Duty::Nat => "translate addresses",
        };
        format!(
            "the system may lack the firewall rules that {what}, because they may belong to a unit that stays with the host"
        )
    }

    pub(super) fn describe_loss(&self) -> String {
        let what = match self {
            Duty::Filter => "blocks no port",
            Duty::Nat => "has no NAT",
        };
        format!(
            "the firewall {what}; its rules must be loaded by a service, such as nftables or netfilter-persistent"
        )
    }
}

/// A program that is not installed has made no rules.
pub(crate) fn duties() -> Result<BTreeSet<Duty>> {
    duties_by([
        Program::new("iptables-save", &[]),
        Program::new("nft", &["--terse", "list", "ruleset"]),
    ])
}

fn duties_by(listings: [Program; 2]) -> Result<BTreeSet<Duty>> {
    let texts = listings.into_iter().map(|listing| match listing.run() {
        Err(program::Error::NotRun(_, error)) if error.kind() == ErrorKind::NotFound => {
            Ok(String::new())
        }
        listed => listed.map_err(|error| {
            Error::new(
                format!("the rules of the firewall cannot be listed: {error}"),
                "iptables-save; nft list ruleset    # repair or remove the one that fails",
            )
        }),
    });
    Ok(duties_in(&texts.collect::<Result<String>>()?))
}

/// `listing` is the output of `iptables-save` or `nft`.
fn duties_in(listing: &str) -> BTreeSet<Duty> {
    let (mut duties, mut table, mut hook) = (BTreeSet::new(), "", "");
    let listing = listing.to_lowercase();
    for line in listing.lines() {
        let words = Vec::from_iter(
            line.split([' ', '\t', ':', ';'])
                .filter(|word| !word.is_empty()),
        );
        match words[..] {
            ["table", ..] => table = line,
            ["chain", ..] => hook = "",
            ["type", _, "hook", name, ..] | ["-a", name, ..] => hook = name,
            [name, ..] if line.starts_with(':') => hook = name,
            _ => {}
        }
        let (duty, targets): (_, &[&str]) = match hook {
            "input" => (Duty::Filter, &["drop", "reject"]),
            "prerouting" | "postrouting" => {
                (Duty::Nat, &["dnat", "masquerade", "redirect", "snat"])
            }
            _ => continue,
        };
        let is_of_service = OF_SERVICES
            .iter()
            .any(|word| line.contains(word) || table.contains(word));
        // Docker adds a rule for the packets that a container sends to itself.
        let mut addresses = words.iter().filter(|word| word.contains('.'));
        let is_hairpin = addresses
            .next()
            .is_some_and(|first| addresses.next() == Some(first));
        if !is_of_service && !is_hairpin && words.iter().any(|word| targets.contains(word)) {
            duties.insert(duty);
        }
    }
    duties
}

#[test]
fn regression_a_listing_that_fails_is_no_empty_firewall() {
    let with = |name| {
        duties_by([
            Program::new("echo", &[":INPUT DROP [0:0]"]),
            Program::new(name, &[]),
        ])
    };
    assert_eq!(with("/missing").unwrap(), [Duty::Filter].into());
    assert!(with("false").is_err());
}

#[test]
fn only_the_rules_of_the_administrator_count() {
    let chain = |table: &str, hook: &str, rule: &str| {
        format!(
            "table inet {table} {{\n\tchain first {{\n\t\ttype filter hook {hook} priority 0; {rule}\n\t}}\n}}\n"
        )
    };
    for (listing, expected) in [
        (":INPUT DROP [0:0]".to_owned(), Some(Duty::Filter)),
        (":INPUT ACCEPT [0:0]\n:FORWARD DROP [0:0]".to_owned(), None),
        (
            "-A INPUT -p tcp --dport 5432 -j REJECT".to_owned(),
            Some(Duty::Filter),
        ),
        (
            "-A POSTROUTING -s 10.8.0.0/24 -j MASQUERADE".to_owned(),
            Some(Duty::Nat),
        ),
        ("-A POSTROUTING ! -o docker0 -j MASQUERADE".to_owned(), None),
        (chain("office", "input", "policy drop;"), Some(Duty::Filter)),
        (
            chain("office", "prerouting", "\ntcp dport 81 redirect to :8080"),
            Some(Duty::Nat),
        ),
        (
            "-A POSTROUTING -s 172.17.0.2/32 -d 172.17.0.2/32 -j MASQUERADE".to_owned(),
            None,
        ),
        (chain("office", "forward", "policy drop;"), None),
        (chain("f2b-table", "input", "\ntcp dport 22 reject"), None),
    ] {
        assert_eq!(
            duties_in(&listing),
            BTreeSet::from_iter(expected),
            "{listing}"
        );
    }
}
