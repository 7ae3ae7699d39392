//! What stays the same for as long as a filter is attached.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use crate::{ADDRESSES_MAX, GROUPS_MAX, Mac, RULES_MAX, Rules, SERVERS_MAX, SettingsError, Slot};

/// The name of a tc filter holds 255 bytes.
const NAME_BYTES_MAX: usize = 200;

/// How a packet reaches its server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// Neighbours send to the virtual MAC. The switch never learns it, so all servers get every packet.
    Flooded,
    /// Neighbours send to the real MAC of one server, which forwards what is not its own.
    Directed,
}

/// One farm on one interface of this server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The name of the module. No two filters of a server may have the same one at one time.
    pub name: String,
    /// The interface on the clients' LAN.
    pub interface: String,
    /// The same on all servers. It also tells the self-tests of different farms apart.
    pub virtual_mac: Mac,
    /// The same on all servers.
    pub delivery: Delivery,
    /// This server.
    pub slot: Slot,
    /// The same on all servers.
    pub rules: Rules,
    /// Holds the journal of what must be undone. All farms of a server share it.
    pub run_dir: PathBuf,
}

impl Settings {
    pub(crate) fn check(&self, own_mac: Mac) -> Result<(), SettingsError> {
        let Rules {
            addresses, rules, ..
        } = &self.rules;
        if self.name.is_empty() || self.name.contains(char::is_control) {
            return Err(SettingsError::Name(self.name.clone()));
        }
        if !self.virtual_mac.is_unicast() || self.virtual_mac == own_mac {
            return Err(SettingsError::VirtualMac(self.virtual_mac));
        }
        at_most("bytes in its name", self.name.len(), NAME_BYTES_MAX)?;
        at_most("servers", usize::from(self.slot) + 1, SERVERS_MAX)?;
        at_most("addresses", addresses.len(), ADDRESSES_MAX)?;
        at_most("rules", rules.len(), RULES_MAX)?;
        for (index, address) in addresses.iter().enumerate() {
            if !can_be_shared(*address) {
                return Err(SettingsError::Address(*address));
            }
            if addresses[..index].contains(address) {
                return Err(SettingsError::AddressTwice(*address));
            }
        }
        for rule in rules {
            at_most("groups", usize::from(rule.group) + 1, GROUPS_MAX)?;
            if let Some(unknown) = rule.address.filter(|only| !addresses.contains(only)) {
                return Err(SettingsError::RuleAddress(unknown));
            }
        }
        Ok(())
    }
}

fn at_most(what: &'static str, count: usize, max: usize) -> Result<(), SettingsError> {
    if count > max {
        return Err(SettingsError::TooMany { what, count, max });
    }
    Ok(())
}

fn can_be_shared(address: IpAddr) -> bool {
    let is_special = match address {
        IpAddr::V4(v4) => v4 == Ipv4Addr::BROADCAST,
        IpAddr::V6(v6) => v6.is_unicast_link_local() || v6.to_ipv4_mapped().is_some(),
    };
    !(is_special || address.is_unspecified() || address.is_loopback() || address.is_multicast())
}
