//! The names of hosts in a configuration, and the addresses that stand for them.
//!
//! The daemon resolves the names when a module is installed or configured, and puts the result into the package. Before that a name that must
//! be one address has a stand-in, so that a file can be checked without a name server.

use super::user::User;
use super::value::Value;
use crate::error::ConfigError;
use crate::hosts::{self, Hosts};
use serde::Serialize;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

/// What a name is needed for, from the least to the most demanding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum NameUse {
    /// The server of another module, which may be the name of a member.
    Server,
    /// A host that a checker tries at all its addresses.
    Target,
    /// Exactly one address.
    Address,
}

/// The names of one configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Names {
    /// Each name, in small letters, with its most demanding use.
    pub used: BTreeMap<String, NameUse>,
    /// The addresses that the package keeps.
    pub kept: Hosts,
    /// For the names that must be one address, and have none yet.
    pub stand_ins: BTreeMap<String, IpAddr>,
}

impl Names {
    /// Whether the configuration has addresses alone.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.used.is_empty()
    }

    /// `text` with the names in the place of their stand-ins.
    #[must_use]
    pub fn shown(&self, text: String) -> String {
        let stand_ins = self.stand_ins.iter();
        stand_ins.fold(text, |text, (name, ip)| text.replace(&ip.to_string(), name))
    }

    /// Notes the use of `host` if it is a name, and returns the addresses that are kept for it.
    pub(super) fn note(&mut self, host: &str, usage: NameUse) -> Vec<IpAddr> {
        if !hosts::is_name(host) {
            return Vec::new();
        }
        let name = host.to_ascii_lowercase();
        let kept = self.kept.get(&name).cloned().unwrap_or_default();
        let known = self.used.entry(name).or_insert(usage);
        *known = usage.max(*known);
        kept
    }

    /// What a checker tries for `host`: the addresses that are kept, or else `host` itself.
    pub(super) fn target(&mut self, host: String) -> String {
        let kept = self.note(&host, NameUse::Target);
        if kept.is_empty() {
            host
        } else {
            hosts::listed(&kept)
        }
    }

    /// Gives the variable `ADDRESS` the address of its name, so that a script can listen there without a name server.
    pub(super) fn fill_in(&self, mut user: User) -> User {
        if let Some(value) = user.variables.get_mut("ADDRESS") {
            let name = value.to_ascii_lowercase();
            if self.used.get(&name) == Some(&NameUse::Address)
                && let Some(kept) = self.kept.get(&name)
            {
                *value = hosts::listed(kept);
            }
        }
        user
    }

    /// An address, or the one that stands for a name.
    pub(super) fn address(&mut self, value: &Value) -> Result<IpAddr, ConfigError> {
        let text = &value.text;
        if let Ok(address) = text.parse::<IpAddr>() {
            return Ok(address);
        }
        if !hosts::is_name(text) {
            let usual = "an IPv4 or IPv6 address, or a host name";
            return Err(value.wrong(hosts::expected(text, usual)));
        }
        if let Some(kept) = self.note(text, NameUse::Address).first() {
            return Ok(*kept);
        }
        // A reserved address, whose text is part of no other one.
        let number = u8::try_from(self.stand_ins.len()).unwrap_or(u8::MAX);
        let stand_in = IpAddr::V4(Ipv4Addr::new(240, 255, number, 255));
        let entry = self.stand_ins.entry(text.to_ascii_lowercase());
        Ok(*entry.or_insert(stand_in))
    }
}

/// The name of the resources of a virtual address. It does not change with the address of a name, because rules refer to it.
pub(super) fn resource_id(value: &Value, address: IpAddr) -> String {
    if hosts::is_name(&value.text) {
        value.text.clone()
    } else {
        address.to_string()
    }
}

#[cfg(test)]
mod tests {
    use crate::{Configuration, Probe, hosts};

    const TEXT: &[u8] = br#"<safe><service mode="mirror"><rfs><replicated dir="/srv/a"/></rfs>
<vip><interface_list><interface><real_interface><virtual_addr addr="Shop"/></real_interface></interface></interface_list></vip>
<check><tcp ident="a"><to addr="shop" port="1"/></tcp><ping ident="b"><to addr="gate"/></ping><ping ident="c"><to addr="other"/></ping></check>
<user><var name="ADDRESS" value="shop"/></user></service></safe>"#;

    #[test]
    fn a_file_with_names_is_checked_without_their_addresses() {
        let (read, _) = Configuration::read(TEXT).unwrap();
        assert_eq!(read.names.used.len(), 3);
        assert_eq!(read.names.shown(read.addresses()[0].to_string()), "shop");
    }

    #[test]
    fn kept_addresses_take_the_place_of_names() {
        let kept = hosts::read(b"10.0.0.9 shop\n10.0.0.1 gate\nfd00::1 gate\n");
        let (read, _) = Configuration::read_with(TEXT, &kept).unwrap();
        assert_eq!(hosts::listed(&read.addresses()), "10.0.0.9");
        let variables = &read.user.as_ref().unwrap().variables;
        assert_eq!(variables["ADDRESS"], "10.0.0.9");
        let checkers = &read.watching.checkers;
        let targets = checkers.iter().filter_map(|each| match &each.probe {
            Probe::Tcp { host, .. } | Probe::Ping { host } => Some(host.as_str()),
            _ => None,
        });
        assert_eq!(
            Vec::from_iter(targets),
            ["10.0.0.9", "10.0.0.1,fd00::1", "other"]
        );
        assert!(
            checkers
                .iter()
                .any(|it| it.resource.to_string() == "ip.Shop")
        );
    }
}
