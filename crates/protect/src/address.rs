//! Turns the present address of a server into the virtual IP of its application, so that clients need no change.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use serde::{Deserialize, Serialize};
use store::StateFile;

use crate::error::{Context as _, Result};
use crate::system::network::Lan;

/// Fails with the steps that remain before this server can do without an address. Returns the one that it keeps, or `None` if the address
/// is not its own.
#[derive(Serialize, Deserialize)]
pub struct PlanAddress {
    /// The future virtual IP.
    pub address: Ipv4Addr,
    /// The name of this server in the cluster.
    pub server: String,
    /// Its addresses there.
    pub cluster_addresses: Vec<IpAddr>,
}

/// Takes the virtual IPs of a module from this server, if they are its own. It can be repeated.
#[derive(Serialize, Deserialize)]
pub struct TakeAddresses(pub Vec<Ipv4Addr>);

/// Undoes [`TakeAddresses`], unless a boot or another [`PlanAddress`] has come in between.
#[derive(Serialize, Deserialize)]
pub struct RestoreAddresses(pub Vec<Ipv4Addr>);

/// It is in memory, because the network settings no longer name the address.
fn note_of(root: &Path, address: Ipv4Addr) -> StateFile {
    StateFile::new(root.join(format!("run/sidekick/taken-{address}")))
}

impl PlanAddress {
    pub(crate) fn run(self, root: &Path) -> Result<Option<Ipv4Addr>> {
        let note = note_of(root, self.address);
        note.remove().at("remove", note.path())?;
        let Some(lan) = Lan::with(self.address)? else {
            return Ok(None);
        };
        let is_of_cluster = self.cluster_addresses.contains(&self.address.into());
        lan.require_movable(self.address, "application", &self.server, is_of_cluster)?;
        Ok(lan.host)
    }
}

impl TakeAddresses {
    pub(crate) fn run(self, root: &Path) -> Result<()> {
        for &address in &self.0 {
            if let Some(lan) = Lan::with(address)? {
                let note = note_of(root, address);
                note.write_json(&lan).at("write", note.path())?;
                lan.remove(address)?;
            }
        }
        Ok(())
    }
}

impl RestoreAddresses {
    pub(crate) fn run(self, root: &Path) -> Result<()> {
        for &address in &self.0 {
            let note = note_of(root, address);
            if let Some(bytes) = note.read().at("read", note.path())? {
                let lan: Lan = serde_json::from_slice(&bytes).at("read", note.path())?;
                lan.restore(address)?;
                note.remove().at("remove", note.path())?;
            }
        }
        Ok(())
    }
}
