//! The shapes of labs, as data.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// Last byte of the client's address.
pub const CLIENT_HOST: u8 = 200;
/// Last byte of the address of the appliance.
pub const APPLIANCE_HOST: u8 = 201;
/// Last byte of the virtual address.
pub const VIRTUAL_HOST: u8 = 100;
/// Second byte of every lab address; labs are private, so all use the same.
const NET: u8 = 77;
/// The port between servers.
pub const PORT: u16 = 9453;

/// The kind of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeKind {
    /// Hosts modules.
    Server,
    /// Votes only.
    Witness,
}

/// One node of a topology.
#[derive(Debug, Clone)]
pub struct Node {
    /// Its name in the cluster and in the lab, at most 8 characters (interface names are made of it).
    pub name: String,
    /// Server or witness.
    pub kind: NodeKind,
    /// Last byte of its addresses.
    pub host: u8,
}

impl Node {
    /// Address on a LAN (1 or 2).
    pub fn address(&self, lan: usize) -> SocketAddr {
        SocketAddr::new(address_v4(lan, self.host).into(), PORT)
    }
}

/// What breaks the ties of a pair in a lab.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Tiebreaker {
    /// A directory that both servers mount
    Share,
    /// A bucket of MinIO
    Bucket,
    /// A machine that answers pings
    Router,
    /// A simulated IPMI controller for each server
    Switch,
}

impl Tiebreaker {
    /// Why this machine cannot offer it.
    pub fn missing(self) -> Option<String> {
        let programs: &[&str] = match self {
            Tiebreaker::Share => &["bindfs"],
            Tiebreaker::Bucket => &["minio"],
            Tiebreaker::Router => &[],
            Tiebreaker::Switch => &["ipmi_sim", "ipmitool", "fence_ipmilan"],
        };
        let missing = programs
            .iter()
            .find(|name| super::files::tool(name).is_none());
        missing.map(|name| format!("the program {name} is missing: tools/setup test"))
    }
}

/// A shape of lab.
#[derive(Debug, Clone)]
pub struct Topology {
    /// Its name on the command line.
    pub name: String,
    /// Servers first, in the order they join.
    pub nodes: Vec<Node>,
    /// The tie-breaker that its cluster gets.
    pub tiebreaker: Option<Tiebreaker>,
}

impl Topology {
    /// The members of a [topology](crate::topology).
    pub fn named(name: &str) -> Option<Topology> {
        Some(crate::topology::Topology::load(name).ok()?.shape())
    }

    /// Two servers and a witness.
    pub fn mirror() -> Topology {
        Topology::named("mirror").expect("`mirror` is built in")
    }

    /// Two servers.
    pub fn pair(tiebreaker: Option<Tiebreaker>) -> Topology {
        Topology {
            tiebreaker,
            ..Topology::named("pair").expect("`pair` is built in")
        }
    }

    /// Three servers.
    pub fn farm() -> Topology {
        Topology::named("farm").expect("`farm` is built in")
    }

    /// More members than vote: six servers and a witness.
    pub fn seven() -> Topology {
        Topology::named("seven").expect("`seven` is built in")
    }
}

/// IPv4 address of a host on a LAN.
pub fn address_v4(lan: usize, host: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, NET, u8::try_from(lan).unwrap_or(0), host)
}

/// IPv6 address of a host on a LAN.
pub fn address_v6(lan: usize, host: u8) -> Ipv6Addr {
    let lan = u16::try_from(lan).unwrap_or(0);
    Ipv6Addr::new(0xfd00, u16::from(NET), lan, 0, 0, 0, 0, u16::from(host))
}

/// The virtual IPv4 address of the module under test, on LAN 1.
pub fn virtual_v4() -> IpAddr {
    address_v4(1, VIRTUAL_HOST).into()
}

/// The virtual IPv6 address of the module under test, on LAN 1.
pub fn virtual_v6() -> IpAddr {
    address_v6(1, VIRTUAL_HOST).into()
}
