//! The events of farm and light modules.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::super::farm::Presence;
use super::super::ids::{Who, listed};

/// What happened to a farm or light module.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FarmEvent {
    /// The module was installed on these servers.
    Installed(Vec<Who>),
    /// The module got one more server.
    ServerAdded(Who),
    /// A server said what it offers to clients.
    PresenceChanged(Who, Presence),
    /// A server that served counts as down, or its daemon has ended.
    ServerLost(Who),
    /// An operator keeps new clients away from a server.
    Drained(Who),
    /// An operator lets new clients come to a server again.
    Undrained(Who),
}

impl fmt::Display for FarmEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Installed(servers) => write!(f, "installed on {}", listed(servers)),
            Self::ServerAdded(server) => write!(f, "installed on {server} too"),
            Self::PresenceChanged(server, Presence::Taking) => {
                write!(f, "the application serves on {server}")
            }
            Self::PresenceChanged(server, Presence::Finishing) => {
                write!(f, "{server} takes no new clients")
            }
            Self::PresenceChanged(server, Presence::Absent) => {
                write!(f, "the application has stopped on {server}")
            }
            Self::ServerLost(server) => write!(f, "the module continues without {server}"),
            Self::Drained(server) => write!(f, "{server} is drained: it takes no new clients"),
            Self::Undrained(server) => write!(f, "{server} is no longer drained"),
        }
    }
}
