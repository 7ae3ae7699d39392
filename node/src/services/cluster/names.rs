//! The addresses of members as operators write them. A name is resolved once; the cluster state gets the address, and a document the name.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use consensus::state::Command;
use consensus::state::command::WriteDocument;
use module::hosts::{self, Endpoint};

use crate::core::troubles::{MEMBER_NAMES, member_names};
use crate::member::Member;
use crate::services::rpc::arguments::address_of_member;
use crate::services::rpc::change::VerbChange;
use crate::services::rpc::lookup::newest_state;
use crate::services::rpc::refusal::Refusal;
use crate::shell::resolver::{only_one, resolve, without_loopback};

const BY_ADDRESS: &str = "repeat the command with the IP address instead of the name";

/// The addresses of one member.
#[derive(Default)]
pub(super) struct Resolved {
    pub(super) addresses: Vec<SocketAddr>,
    /// Those that were given by name.
    names: Vec<(String, IpAddr)>,
}

impl Resolved {
    pub(super) async fn of(what: &str, given: &[String]) -> Result<Resolved, Refusal> {
        let mut resolved = Resolved::default();
        for text in given {
            let (address, name) = endpoint(what, text).await?;
            resolved.addresses.push(address);
            resolved.names.extend(name.map(|name| (name, address.ip())));
        }
        Ok(resolved)
    }

    pub(super) fn texts(&self) -> Vec<String> {
        self.addresses.iter().map(ToString::to_string).collect()
    }

    /// Records the names, so that the status tells when one changes. A failure is only a notice, because the addresses are in force.
    pub(super) async fn record(&self, member: &Arc<Member>, author: &str) -> Option<String> {
        if self.names.is_empty() && member_names(&member.state()).is_empty() {
            return None;
        }
        if member.security.is_restricted() {
            return (!self.names.is_empty()).then(|| "a restricted witness records no host name, so a later change of its address in DNS is not reported".to_owned());
        }
        let status = tonic::Status::from(self.write(member, author).await.err()?);
        let why = status.message();
        tracing::warn!("{why}");
        Some(format!(
            "{why}; to record them, repeat the addresses with `skcli cluster set`"
        ))
    }

    async fn write(&self, member: &Arc<Member>, author: &str) -> Result<(), Refusal> {
        const WHAT: &str = "the addresses were applied, but their names were not recorded";
        let state = newest_state(member, WHAT).await?;
        let before = member_names(&state);
        let mut names = before.clone();
        names.retain(|_, kept| self.addresses.iter().all(|at| !kept.contains(&at.ip())));
        for (name, ip) in &self.names {
            names.insert(name.clone(), vec![*ip]);
        }
        if names == before {
            return Ok(());
        }
        let present = state.documents.get(MEMBER_NAMES);
        let write = WriteDocument {
            name: MEMBER_NAMES.to_owned(),
            replaces: present.map_or(0, |document| document.version),
            content: hosts::text(&names).into_bytes(),
            note: None,
        };
        let mut change = VerbChange::new(member, WHAT, author, false).awaited();
        change.make(Command::WriteDocument(write)).await
    }
}

/// The address that `text` stands for, and its name if it was given by one.
pub(super) async fn endpoint(
    what: &str,
    text: &str,
) -> Result<(SocketAddr, Option<String>), Refusal> {
    let (address, name) = match Endpoint::parse(text).map_err(|why| Refusal::invalid(what, why))? {
        Endpoint::Address(address) => (address, None),
        Endpoint::Name(name, port) => {
            let found = resolve(&name).await.map_err(|error| {
                Refusal::not_now(what, format!("the name {name} was not resolved: {error}"))
                    .next(format!("getent hosts {name}    # or give the IP address"))
            })?;
            let ip = choose(&name, &found, &own_addresses())
                .map_err(|why| Refusal::not_now(what, why).next(BY_ADDRESS))?;
            (SocketAddr::new(ip, port), Some(name))
        }
    };
    Ok((address_of_member(what, &address.to_string())?, name))
}

/// Of several addresses, one of this machine counts first. A name with loopback addresses alone is this machine itself.
fn choose(name: &str, found: &[IpAddr], own: &[IpAddr]) -> Result<IpAddr, String> {
    let all = hosts::listed(found);
    let mut usable = match name {
        "localhost" => found.to_vec(),
        _ => without_loopback(found),
    };
    if found.is_empty() {
        return Err(format!("{name} has no address"));
    }
    if usable.is_empty() {
        return only_one(own).ok_or_else(|| {
            let own = hosts::listed(own);
            format!(
                "{name} resolves to {all} here, probably through /etc/hosts, which no other member can reach; it is not clear which address of this machine is meant: {own}"
            )
        });
    }
    if usable.iter().any(|ip| own.contains(ip)) {
        usable.retain(|ip| own.contains(ip));
    }
    only_one(&usable)
        .ok_or_else(|| format!("{name} has several addresses, and a member has one per LAN: {all}"))
}

/// The addresses of this machine that others may reach.
fn own_addresses() -> Vec<IpAddr> {
    let mut own = host_net::own_addresses().unwrap_or_default();
    own.retain(|ip| match ip {
        IpAddr::V4(v4) => !v4.is_link_local(),
        IpAddr::V6(v6) => !v6.is_unicast_link_local(),
    });
    without_loopback(&own)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_gives_one_address_that_others_reach() {
        let all = |text: &str| -> Vec<IpAddr> {
            text.split(' ').map(|each| each.parse().unwrap()).collect()
        };
        for (name, found, own, expected) in [
            ("s2", "10.0.0.2 fd00::2", "10.0.0.1", "Ok(10.0.0.2)"),
            ("s2", "fd00::2", "10.0.0.1", "Ok(fd00::2)"),
            ("s2", "10.0.0.2 10.1.0.2", "10.0.0.1", "several addresses"),
            ("s1", "10.0.0.1 10.1.0.1", "10.1.0.1", "Ok(10.1.0.1)"),
            ("s1", "127.0.1.1", "10.0.0.1 fd00::1", "Ok(10.0.0.1)"),
            ("s1", "127.0.1.1", "10.0.0.1 10.1.0.1", "/etc/hosts"),
            ("localhost", "127.0.0.1 ::1", "10.0.0.1", "Ok(127.0.0.1)"),
        ] {
            let chosen = format!("{:?}", choose(name, &all(found), &all(own)));
            assert!(chosen.contains(expected), "{found}: {chosen}");
        }
    }
}
