//! `<virtual_interface>` and `<loadbalancing_list>`: how the servers of a farm share its clients.

use super::reading::Reading;
use super::value::Value;
use super::vip::VirtualAddress;
use crate::error::{ConfigError, Problem};
use crate::position::Position;
use crate::xml::Element;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

/// Most groups. The filter has one more, for ARP and ping.
const GROUPS_MAX: usize = 7;
const RULES_MAX: usize = 64;
const ADDRESSES_MAX: usize = 16;
const POWER_MAX: u32 = 1_000_000_000;

/// How the servers of a farm share its clients.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct Balancing {
    /// `type` of `<virtual_interface>`.
    pub delivery: Delivery,
    /// `addr` of `<virtual_interface>`; `None`: it follows from the first virtual address.
    pub virtual_mac: Option<[u8; 6]>,
    /// `scriptcontrol`: a server takes clients only after a script has said so.
    pub is_script_controlled: bool,
    /// The groups, at least one.
    pub groups: Vec<Group>,
}

/// How a packet reaches the server that answers it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Delivery {
    /// `vmac_directed`: one server gets it and passes it on.
    #[default]
    Directed,
    /// `vmac_invisible`: the switch gives it to all servers.
    Flooded,
}

/// `<group>`: rules that share their weights.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Group {
    /// Its name, for operators.
    pub name: String,
    /// The weights by the names of servers. Empty: all servers have the same.
    pub powers: BTreeMap<String, u32>,
    /// Its rules. No two rules of a farm match the same packet.
    pub rules: Vec<BalancingRule>,
}

/// `<rule>`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct BalancingRule {
    /// `None`: every virtual address.
    pub address: Option<IpAddr>,
    /// `None`: every port.
    pub port: Option<u16>,
    /// `proto`.
    pub protocol: Protocol,
    /// `filter`.
    pub spread: Spread,
}

/// The protocol of a rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    /// `tcp`.
    Tcp,
    /// `udp`.
    Udp,
}

/// The part of a packet that chooses the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Spread {
    /// The address of the client, which so stays on one server.
    OnAddr,
    /// Address and port of the client.
    OnPort,
    /// The number of the datagram.
    #[serde(rename = "on_ipid")]
    OnIpId,
}

impl Balancing {
    /// Reads it from `<service>`, whose `<vip>` has these `addresses`.
    pub(super) fn read(
        service: &Element,
        addresses: &[VirtualAddress],
        reading: &mut Reading,
    ) -> Result<Balancing, ConfigError> {
        let mut balancing = Balancing::default();
        if let Some(vip) = reading.optional(service, "vip")? {
            within(
                vip.at,
                "the number of addresses of a farm",
                addresses.len(),
                ADDRESSES_MAX,
            )?;
            let control = reading.value(vip, "scriptcontrol")?;
            balancing.is_script_controlled = control.map_or(Ok(false), |value| value.on_off())?;
            balancing.read_interface(vip, reading)?;
            if let Some(list) = reading.optional(vip, "loadbalancing_list")? {
                balancing.groups = read_groups(list, addresses, reading)?;
            }
        }
        if balancing.groups.is_empty() {
            balancing.groups.push(Group::of_all_ports());
        }
        Ok(balancing)
    }

    /// True when both sort every packet into the same bucket and deliver it in the same way. Weights may differ.
    #[must_use]
    pub fn sorts_like(&self, other: &Balancing) -> bool {
        let [ours, theirs] = [self, other].map(|each| each.groups.iter().map(|group| &group.rules));
        (self.delivery, self.virtual_mac) == (other.delivery, other.virtual_mac) && ours.eq(theirs)
    }

    fn read_interface(&mut self, vip: &Element, reading: &Reading) -> Result<(), ConfigError> {
        let lists = reading.all(vip, "interface_list").into_iter();
        let interfaces = lists
            .flat_map(|list| &list.children)
            .flat_map(|each| &each.children);
        for (index, element) in interfaces.enumerate() {
            within(
                element.at,
                "the number of <virtual_interface> (create one farm module for each network)",
                index + 1,
                1,
            )?;
            if let Some(kind) = reading.value(element, "type")?
                && kind.word(&["vmac_directed", "vmac_invisible"])? == "vmac_invisible"
            {
                self.delivery = Delivery::Flooded;
            }
            let mac = reading.value(element, "addr")?;
            self.virtual_mac = mac.as_ref().map(unicast_mac).transpose()?;
        }
        Ok(())
    }
}

impl Group {
    /// The weight of the server with this name.
    #[must_use]
    pub fn power_of(&self, server: &str) -> u32 {
        let unnamed = u32::from(self.powers.is_empty());
        self.powers.get(server).copied().unwrap_or(unnamed)
    }

    /// The group of a farm without rules: every port is open, and each client stays on one server.
    fn of_all_ports() -> Group {
        let rule = |protocol| BalancingRule {
            address: None,
            port: None,
            protocol,
            spread: Spread::OnAddr,
        };
        Group {
            name: "all".to_owned(),
            powers: BTreeMap::new(),
            rules: vec![rule(Protocol::Tcp), rule(Protocol::Udp)],
        }
    }
}

impl BalancingRule {
    fn overlaps(&self, other: &BalancingRule) -> bool {
        self.protocol == other.protocol
            && self.address.zip(other.address).is_none_or(|(a, b)| a == b)
            && self.port.zip(other.port).is_none_or(|(a, b)| a == b)
    }
}

impl fmt::Display for BalancingRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let protocol = match self.protocol {
            Protocol::Tcp => "tcp",
            Protocol::Udp => "udp",
        };
        match self.port {
            Some(port) => write!(f, "{protocol} port {port}")?,
            None => write!(f, "every {protocol} port")?,
        }
        if let Some(address) = self.address {
            write!(f, " of {address}")?;
        }
        f.write_str(match self.spread {
            Spread::OnAddr => " by the client's address",
            Spread::OnPort => " by the client's address and port",
            Spread::OnIpId => " by the number of the datagram",
        })
    }
}

impl fmt::Display for Delivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Delivery::Directed => "vmac_directed",
            Delivery::Flooded => "vmac_invisible",
        })
    }
}

fn read_groups(
    list: &Element,
    addresses: &[VirtualAddress],
    reading: &mut Reading,
) -> Result<Vec<Group>, ConfigError> {
    reading.attributes(list, &[])?;
    reading.children(list, &["group"], &[])?;
    within(
        list.at,
        "the number of groups",
        list.children.len(),
        GROUPS_MAX,
    )?;
    let (mut groups, mut names, mut earlier) = (Vec::new(), BTreeMap::new(), Vec::new());
    for element in &list.children {
        reading.attributes(element, &["name"])?;
        reading.children(element, &["cluster", "rule"], &[])?;
        let name = reading.needed(element, "name")?.text;
        note_name(&mut names, "group", &name, element.at)?;
        let powers = match reading.optional(element, "cluster")? {
            Some(cluster) => read_powers(cluster, reading)?,
            None => BTreeMap::new(),
        };
        reading.at_least_one(element, "rule")?;
        let mut rules = Vec::new();
        for child in reading.all(element, "rule") {
            if let Some(rule) = read_rule(child, addresses, reading)? {
                note_rule(&mut earlier, rule, child.at)?;
                rules.push(rule);
            }
        }
        groups.push(Group {
            name,
            powers,
            rules,
        });
    }
    Ok(groups)
}

fn read_powers(cluster: &Element, reading: &Reading) -> Result<BTreeMap<String, u32>, ConfigError> {
    reading.attributes(cluster, &[])?;
    reading.children(cluster, &["host"], &[])?;
    reading.at_least_one(cluster, "host")?;
    let (mut powers, mut names) = (BTreeMap::new(), BTreeMap::new());
    for host in &cluster.children {
        reading.attributes(host, &["name", "power"])?;
        reading.childless(host)?;
        // As `cluster import` turns names of SafeKit into names of members.
        let name = reading
            .needed(host, "name")?
            .text
            .to_ascii_lowercase()
            .replace(['_', '.'], "-");
        note_name(&mut names, "host", &name, host.at)?;
        let power = reading.value(host, "power")?;
        let power = power.map_or(Ok(1), |power| power.number(0..=POWER_MAX.into()))?;
        powers.insert(name, u32::try_from(power).unwrap_or(POWER_MAX));
    }
    if powers.values().all(|power| *power == 0) {
        return Err(Problem::NoPower.at(cluster.at));
    }
    Ok(powers)
}

/// `None` for a rule that opens no port.
fn read_rule(
    element: &Element,
    addresses: &[VirtualAddress],
    reading: &mut Reading,
) -> Result<Option<BalancingRule>, ConfigError> {
    reading.attributes(element, &["virtual_addr", "port", "proto", "filter"])?;
    reading.childless(element)?;
    let proto = reading
        .needed(element, "proto")?
        .word(&["tcp", "udp", "arp"])?;
    let filter = reading.needed(element, "filter")?;
    let spread = match filter.word(&["on_addr", "on_port", "on_ipid"])? {
        "on_addr" => Spread::OnAddr,
        "on_port" => Spread::OnPort,
        _on_ipid if proto == "udp" => Spread::OnIpId,
        _on_ipid => {
            return Err(filter.wrong(
                "on_addr or on_port, because on_ipid would split a connection between servers",
            ));
        }
    };
    let named = |name| {
        Ok::<_, ConfigError>(
            reading
                .value(element, name)?
                .filter(|value| value.text != "*"),
        )
    };
    let (address, port) = (named("virtual_addr")?, named("port")?);
    if let Some(empty) = address
        .iter()
        .chain(&port)
        .find(|value| value.text.is_empty())
    {
        // The modules that SafeKit publishes are installed first, and get their port later.
        reading.notice(
            empty.at,
            format!(
                "{} of <rule> is empty, so this rule opens no port",
                empty.attribute
            ),
        );
        return Ok(None);
    }
    let address = address
        .map(|value| own_address(&value, addresses, reading))
        .transpose()?;
    let port = port.map(|port| port.number(1..=65535)).transpose()?;
    let port = port.and_then(|port| u16::try_from(port).ok());
    let protocol = match proto {
        "tcp" => Protocol::Tcp,
        "udp" => Protocol::Udp,
        // The servers always share the answers to ARP.
        _arp => return Ok(None),
    };
    Ok(Some(BalancingRule {
        address,
        port,
        protocol,
        spread,
    }))
}

fn own_address(
    value: &Value,
    addresses: &[VirtualAddress],
    reading: &mut Reading,
) -> Result<IpAddr, ConfigError> {
    let is_own = |address: &IpAddr| addresses.iter().any(|each| each.addr == *address);
    let address = reading.names.address(value).ok().filter(is_own);
    address.ok_or_else(|| value.wrong("* or an address of <virtual_addr>"))
}

fn unicast_mac(value: &Value) -> Result<[u8; 6], ConfigError> {
    let bytes = value
        .text
        .split([':', '-'])
        .map(|part| u8::from_str_radix(part, 16).ok());
    let mac = bytes
        .collect::<Option<Vec<u8>>>()
        .and_then(|bytes| <[u8; 6]>::try_from(bytes).ok());
    mac.filter(|mac| mac[0] & 1 == 0 && *mac != [0; 6])
        .ok_or_else(|| value.wrong("a unicast hardware address, such as 5A:FE:0A:00:00:64"))
}

/// Refuses a name that an earlier line has.
fn note_name(
    lines: &mut BTreeMap<String, u32>,
    what: &'static str,
    name: &str,
    at: Position,
) -> Result<(), ConfigError> {
    let Some(first_line) = lines.insert(name.to_owned(), at.line) else {
        return Ok(());
    };
    Err(Problem::Duplicate {
        what,
        name: name.to_owned(),
        first_line,
    }
    .at(at))
}

/// Refuses a rule that overlaps an earlier one.
fn note_rule(
    earlier: &mut Vec<(BalancingRule, u32)>,
    rule: BalancingRule,
    at: Position,
) -> Result<(), ConfigError> {
    if let Some(&(_, first_line)) = earlier.iter().find(|(each, _)| each.overlaps(&rule)) {
        return Err(Problem::RulesOverlap { first_line }.at(at));
    }
    earlier.push((rule, at.line));
    within(at, "the number of rules", earlier.len(), RULES_MAX)
}

fn within(at: Position, what: &'static str, count: usize, max: usize) -> Result<(), ConfigError> {
    if count <= max {
        return Ok(());
    }
    Err(Problem::Limit {
        what,
        limit: max.to_string(),
    }
    .at(at))
}

#[cfg(test)]
mod tests;
