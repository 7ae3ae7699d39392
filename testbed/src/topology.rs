//! Topologies as data: the members of a cluster and its modules, from `testbed/topologies` or from a file of the user.
//!
//! Nothing here knows where the members run, so the same file drives every kind of lab.

mod recipe;
mod validation;

pub use recipe::{PackageFile, Step};

use crate::lab::{self, NodeKind};
use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};
use std::io::Read as _;
use std::net::Ipv4Addr;
use std::path::Path;

/// The topologies that are built in, by name.
pub const BUILT_IN: [(&str, &str); 7] = [
    ("mirror", include_str!("../topologies/mirror.json")),
    ("pair", include_str!("../topologies/pair.json")),
    (
        "active-active",
        include_str!("../topologies/active-active.json"),
    ),
    ("n-1", include_str!("../topologies/n-1.json")),
    ("farm", include_str!("../topologies/farm.json")),
    (
        "farm-mirror",
        include_str!("../topologies/farm-mirror.json"),
    ),
    ("chain", include_str!("../topologies/chain.json")),
];

/// The largest valid topology is far smaller than this.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// A cluster and its modules.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Topology {
    /// Its name in `testbed lab list`.
    pub name: String,
    /// One line for people.
    #[serde(default)]
    pub description: String,
    /// The first one makes the cluster, and the others join in their order.
    pub members: Vec<Member>,
    /// Its two servers break ties with a directory that both mount.
    #[serde(default)]
    pub store: bool,
    /// In the order of their start.
    #[serde(default)]
    pub modules: Vec<Module>,
}

/// A server or a witness.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Member {
    /// Its name in the cluster, and its host name.
    pub name: String,
    /// The last byte of its address on each LAN.
    pub host: u8,
    /// It votes, and hosts no module.
    #[serde(default)]
    pub witness: bool,
}

/// The mode of a module.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// One primary and one secondary.
    Mirror,
    /// All servers share the clients.
    Farm,
}

/// A module that serves a page with its name and that of its server.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Module {
    /// Its name in the cluster.
    pub name: String,
    /// Mirror or farm.
    pub kind: Kind,
    /// The members that host it.
    pub servers: Vec<String>,
    /// The `defaultprim` of a mirror.
    #[serde(default)]
    pub home: Option<String>,
    /// The last byte of its virtual address, on the first LAN.
    pub host: u8,
    /// The port of its page.
    pub port: u16,
    /// It waits until these modules run, which stand before it in the file.
    #[serde(default)]
    pub depends_on: Vec<String>,
}

impl Topology {
    /// The built-in topology with this name, or else the one in this file.
    ///
    /// # Errors
    /// There is neither, or the file is not valid.
    pub fn load(name_or_path: &str) -> anyhow::Result<Topology> {
        if let Some((_, text)) = BUILT_IN.iter().find(|(name, _)| *name == name_or_path) {
            return Topology::parse(text);
        }
        if name_or_path == "seven" {
            return Ok(Topology::seven());
        }
        ensure!(
            Path::new(name_or_path).is_file(),
            "no topology {name_or_path}: the topologies are {}, seven, or the path of a JSON file",
            BUILT_IN.map(|(name, _)| name).join(", ")
        );
        let mut text = String::new();
        std::fs::File::open(name_or_path)
            .and_then(|file| file.take(FILE_BYTES_MAX).read_to_string(&mut text))
            .with_context(|| format!("read {name_or_path}"))?;
        Topology::parse(&text).with_context(|| format!("{name_or_path} is no valid topology"))
    }

    /// Reads the text of a topology file.
    ///
    /// # Errors
    /// As [`Topology::validate`], or it is not the JSON of a topology.
    pub fn parse(text: &str) -> anyhow::Result<Topology> {
        let topology: Topology = serde_json::from_str(text)?;
        topology.validate()?;
        Ok(topology)
    }

    fn seven() -> Topology {
        let member = |host| Member {
            name: if host == 7 {
                "w".to_owned()
            } else {
                format!("s{host}")
            },
            host,
            witness: host == 7,
        };
        Topology {
            name: "seven".to_owned(),
            description: "More members than vote: six servers and a witness".to_owned(),
            members: (1..=7).map(member).collect(),
            store: false,
            modules: Vec::new(),
        }
    }

    /// The members, as a lab of namespaces takes them.
    pub fn shape(&self) -> lab::Topology {
        let node = |member: &Member| lab::Node {
            name: member.name.clone(),
            kind: if member.witness {
                NodeKind::Witness
            } else {
                NodeKind::Server
            },
            host: member.host,
        };
        lab::Topology {
            name: self.name.clone(),
            nodes: self.members.iter().map(node).collect(),
            tiebreaker: self.store.then_some(lab::Tiebreaker::Share),
        }
    }
}

impl Module {
    /// Its virtual address.
    pub fn address(&self) -> Ipv4Addr {
        lab::topology::address_v4(1, self.host)
    }

    /// The address of its page.
    pub fn url(&self) -> String {
        format!("http://{}:{}/", self.address(), self.port)
    }

    /// The text of its page while this server answers.
    pub fn page(&self, server: &str) -> String {
        format!("{} is served by {server}\n", self.name)
    }

    /// The server that installs it, and the first primary of a mirror.
    pub fn first_server(&self) -> &str {
        self.home
            .as_ref()
            .or(self.servers.first())
            .map_or("", String::as_str)
    }
}

#[cfg(test)]
mod tests;
