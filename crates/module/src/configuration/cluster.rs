//! SafeKit's `cluster.xml`: the servers, and their addresses on each LAN.
//!
//! Sidekick has no such file, because its members know each other from the cluster state. This one is read once, to tell how the same
//! cluster is made.

use super::mending;
use super::reading::Reading;
use super::value::{Value, not_yet};
use crate::error::{ConfigError, ConfigErrors, Problem};
use crate::hosts;
use crate::notice::Notice;
use crate::position::Position;
use crate::text;
use crate::xml::{self, Document, Element};
use serde::Serialize;

/// Most LANs: a member has so many addresses.
const LANS_MAX: usize = 8;
/// Most servers: a cluster has so many members.
const SERVERS_MAX: usize = 64;
/// Longest name of a member.
const NAME_BYTES_MAX: usize = 32;

const LEASE: &str = "a lost server is detected within the lease of the cluster: skcli cluster init --lease fast, default or wide";
const PORT: &str = "all traffic between servers goes to TCP port 9453";
const COMMAND: &str = "skcli connects to the local daemon, which uses every LAN";
const NAT: &str = "a server listens at the address that the others use: give the servers a network without NAT, such as a VPN";

/// The content of a `cluster.xml`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Cluster {
    /// The LANs that all servers are on, in the order of the file.
    pub lans: Vec<String>,
    /// The servers, in the order of the first of these LANs.
    pub servers: Vec<Server>,
}

/// One server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Server {
    /// Its name, which can be the name of a member.
    pub name: String,
    /// Its address or host name on each of the LANs.
    pub addresses: Vec<String>,
}

/// One `<lan>`.
struct Lan {
    name: String,
    at: Position,
    nodes: Vec<(String, String)>,
}

impl Lan {
    fn address_of(&self, server: &str) -> Option<String> {
        let mut nodes = self.nodes.iter();
        nodes
            .find(|(name, _)| name == server)
            .map(|(_, address)| address.clone())
    }
}

impl Cluster {
    /// Reads the bytes of a `cluster.xml`, as [`super::Configuration::read`] reads those of a module.
    ///
    /// # Errors
    /// All mistakes, each with its place.
    pub fn read(bytes: &[u8]) -> Result<(Cluster, Vec<Notice>), ConfigErrors> {
        let document = text::decode(bytes)
            .and_then(|text| xml::parse(&text))
            .map_err(expecting_cluster)?;
        Cluster::of(&document)
            .map_err(|first| mending::all(document, first, |mended| Cluster::of(mended).err()))
    }

    fn of(document: &Document) -> Result<(Cluster, Vec<Notice>), ConfigError> {
        let root = &document.root;
        if root.name != "cluster" {
            let problem = Problem::Root {
                found: root.written.clone(),
                expected: "cluster",
            };
            return Err(problem.at(root.at));
        }
        let mut reading = Reading::new(document.notices.clone());
        reading.attributes(root, &["xmlns"])?;
        reading.children(root, &["lans"], &[])?;
        let element = reading.required(root, "lans")?;
        read_times(element, &mut reading)?;
        reading.children(element, &["lan"], &[])?;
        reading.at_least_one(element, "lan")?;
        let mut lans: Vec<Lan> = Vec::new();
        for lan in reading.all(element, "lan") {
            let read = read_lan(lan, &lans, &mut reading)?;
            lans.push(read);
        }
        let cluster = common(&lans, element.at, &mut reading)?;
        Ok((cluster, reading.notices()))
    }
}

/// The reader of XML names the root of a module.
fn expecting_cluster(mut error: ConfigError) -> ConfigError {
    if let Problem::Empty { expected } = &mut error.problem {
        *expected = "cluster";
    }
    error
}

/// The attributes of `<lans>`.
fn read_times(element: &Element, reading: &mut Reading) -> Result<(), ConfigError> {
    reading.attributes(element, &["port", "pulse", "mlost_count", "slost_count"])?;
    if let Some(port) = reading.value(element, "port")? {
        port.number(1..=65535)?;
        reading.without_effect(element, "port", PORT);
    }
    if let Some(pulse) = reading.value(element, "pulse")? {
        pulse.duration("ms")?;
        reading.without_effect(element, "pulse", LEASE);
    }
    for name in ["mlost_count", "slost_count"] {
        if let Some(count) = reading.value(element, name)? {
            count.number(1..=u64::from(u32::MAX))?;
            reading.without_effect(element, name, LEASE);
        }
    }
    Ok(())
}

fn read_lan(element: &Element, known: &[Lan], reading: &mut Reading) -> Result<Lan, ConfigError> {
    reading.attributes(element, &["name", "command"])?;
    reading.children(element, &["node"], &[])?;
    let name = reading.needed(element, "name")?;
    if name.text.is_empty() {
        return Err(name.wrong("the name of a LAN"));
    }
    let twin = known.iter().find(|lan| lan.name == name.text);
    refuse_twin("LAN", &name, twin.map(|lan| lan.at))?;
    if known.len() == LANS_MAX {
        return Err(too_many("the number of LANs", LANS_MAX, element));
    }
    if let Some(command) = reading.value(element, "command")?
        && command.on_off()?
    {
        reading.without_effect(element, "command", COMMAND);
    }
    reading.at_least_one(element, "node")?;
    let mut lan = Lan {
        name: name.text,
        at: element.at,
        nodes: Vec::new(),
    };
    let mut places: Vec<Position> = Vec::new();
    for node in reading.all(element, "node") {
        let read = read_node(node, &lan, &places, known, reading)?;
        if lan.nodes.len() == SERVERS_MAX {
            return Err(too_many("the number of servers", SERVERS_MAX, node));
        }
        lan.nodes.push(read);
        places.push(node.at);
    }
    Ok(lan)
}

/// Reads the name and the address of a server. `places` are those of the servers that `lan` has already.
fn read_node(
    element: &Element,
    lan: &Lan,
    places: &[Position],
    known: &[Lan],
    reading: &mut Reading,
) -> Result<(String, String), ConfigError> {
    reading.attributes(element, &["name", "addr", "laddr"])?;
    reading.childless(element)?;
    let name = reading.needed(element, "name")?;
    let member = member_name(&name)?;
    let twin = lan.nodes.iter().position(|(other, _)| *other == member);
    refuse_twin("server", &name, twin.map(|index| places[index]))?;
    // Once is enough for a server that is on several LANs.
    let is_new = known.iter().all(|lan| lan.address_of(&member).is_none());
    if member != name.text && is_new {
        let text = format!(
            "name=\"{}\" of <node> becomes {member}: server names have lower-case letters, digits and -",
            name.text
        );
        reading.notice(name.at, text);
    }
    let value = reading.needed(element, "addr")?;
    let address = address(&value)?;
    let twin = lan.nodes.iter().position(|(_, other)| *other == address);
    refuse_twin("address", &value, twin.map(|index| places[index]))?;
    let earlier = known
        .iter()
        .find(|lan| lan.nodes.iter().any(|(_, other)| *other == address));
    refuse_twin("address", &value, earlier.map(|lan| lan.at))?;
    if let Some(local) = reading.value(element, "laddr")?
        && self::address(&local)? != address
    {
        return Err(not_yet(
            local.at,
            format!("laddr=\"{}\" of <node>", local.text),
            NAT,
        ));
    }
    Ok((member, address))
}

/// The LANs that have all servers. Every member has an address on each LAN, so the others are left out.
fn common(lans: &[Lan], at: Position, reading: &mut Reading) -> Result<Cluster, ConfigError> {
    let missing = |lan: &Lan| {
        let mut names = lans.iter().flat_map(|other| &other.nodes);
        names
            .find(|(name, _)| lan.address_of(name).is_none())
            .map(|(name, _)| name.clone())
    };
    let (whole, partial): (Vec<&Lan>, Vec<&Lan>) =
        lans.iter().partition(|lan| missing(lan).is_none());
    let Some(first) = whole.first() else {
        let largest = partial.iter().max_by_key(|lan| lan.nodes.len());
        let problem = Problem::NoCommonLan {
            server: largest.and_then(|lan| missing(lan)).unwrap_or_default(),
            lan: largest.map(|lan| lan.name.clone()).unwrap_or_default(),
        };
        return Err(ConfigError { at, problem });
    };
    for lan in partial {
        let server = missing(lan).unwrap_or_default();
        let text = format!(
            "<lan name=\"{}\"> is left out: {server} is not on it, and every server needs an address on each LAN",
            lan.name
        );
        reading.notice(lan.at, text);
    }
    let servers = first.nodes.iter().map(|(name, _)| Server {
        name: name.clone(),
        addresses: whole
            .iter()
            .filter_map(|lan| lan.address_of(name))
            .collect(),
    });
    Ok(Cluster {
        servers: servers.collect(),
        lans: whole.iter().map(|lan| lan.name.clone()).collect(),
    })
}

/// The name that the server gets: SafeKit also has capitals, `_` and `.` in names.
fn member_name(value: &Value) -> Result<String, ConfigError> {
    let name = value.text.to_ascii_lowercase().replace(['_', '.'], "-");
    let fits = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let is_name = name.starts_with(|first: char| first.is_ascii_lowercase())
        && name.len() <= NAME_BYTES_MAX
        && name.bytes().all(fits);
    if is_name {
        Ok(name)
    } else {
        Err(value.wrong("a letter, then at most 31 letters, digits, -, _ and ."))
    }
}

/// An address, also as `[IPv6]`, or a name.
fn address(value: &Value) -> Result<String, ConfigError> {
    let (text, usual) = (&value.text, "the address or the host name of a server");
    match hosts::literal(text) {
        Some(ip) if !ip.is_unspecified() && !ip.is_multicast() => Ok(ip.to_string()),
        None if hosts::is_name(text) => Ok(text.to_ascii_lowercase()),
        _ => Err(value.wrong(hosts::expected(text, usual))),
    }
}

fn refuse_twin(
    what: &'static str,
    value: &Value,
    first: Option<Position>,
) -> Result<(), ConfigError> {
    let Some(first) = first else {
        return Ok(());
    };
    let problem = Problem::Duplicate {
        what,
        name: value.text.clone(),
        first_line: first.line,
    };
    Err(problem.at(value.at))
}

fn too_many(what: &'static str, limit: usize, element: &Element) -> ConfigError {
    let limit = limit.to_string();
    Problem::Limit { what, limit }.at(element.at)
}

#[cfg(test)]
mod tests;
