//! The parts of a module that another manager can run without Sidekick. Only this file asks an operation's module which kinds it has.

use std::net::{IpAddr, Ipv4Addr};

use api::refusal::Refusal;
use consensus::state::ServerId;
use module::Configuration;
use protect::address::{RestoreAddresses, TakeAddresses};
use protect::compose::Stack;
use protect::compose::lifecycle::ReleaseStack;
use protect::guard::Release;
use protect::guest::Guest;
use protect::guest::adoption::{AdoptGuest, ReleaseGuest};
use protect::system::System;
use protect::system::conversion::{AdoptSystem, ProveSystem, ReleaseSystem};
use protect::system::plan::Exceptions;

use crate::Site;

/// The units, containers, guest and system of a module.
pub struct Workload {
    units: Release,
    stack: Option<Stack>,
    guest: Option<Guest>,
    system: Option<System>,
    /// The virtual IPs that may have been addresses of its server. A system takes its own.
    addresses: Vec<Ipv4Addr>,
}

impl Workload {
    /// That of the module named `module`.
    pub fn of(module: &str, configuration: &Configuration) -> Workload {
        let ipv4 = |address| match address {
            IpAddr::V4(address) => Some(address),
            IpAddr::V6(_) => None,
        };
        let addresses = configuration.addresses().into_iter().filter_map(ipv4);
        Workload {
            addresses: addresses
                .filter(|_| configuration.system.is_none())
                .collect(),
            units: Release {
                module: module.to_owned(),
                start: configuration.units.names.clone(),
                directories: configuration.rfs.directories.clone(),
            },
            stack: Stack::of(module, configuration),
            guest: Guest::of(module, configuration),
            system: System::of(module, configuration),
        }
    }

    /// What is true after its release. `None` if only the module's scripts can run the application.
    pub fn when_released(&self) -> Option<String> {
        if let Some(system) = &self.system {
            return Some(format!(
                "the system runs without Sidekick as {}, keeps its address, and starts at boot",
                system.unit()
            ));
        }
        match (&self.guest, &self.stack, &self.units.start[..]) {
            (Some(guest), ..) => Some(format!(
                "the guest {} runs without Sidekick, with its files where they are now",
                guest.name
            )),
            (_, Some(_), _) => {
                Some("the application and its containers run without Sidekick".to_owned())
            }
            (None, None, []) => None,
            (None, None, units) => Some(format!(
                "these units run without Sidekick: {}",
                units.join(", ")
            )),
        }
    }

    /// What clients notice of a release.
    pub fn interruption(&self) -> &'static str {
        match self.guest {
            Some(_) => "the guest pauses",
            None => "the application restarts",
        }
    }

    /// Whether it keeps its virtual IP after its release.
    pub fn keeps_address(&self) -> bool {
        self.system.is_some()
    }

    /// What keeps it from starting on a server that has not released it, and a pronoun for that.
    pub fn guards(&self) -> (&'static str, &'static str) {
        match (&self.guest, &self.stack) {
            (Some(_), _) => ("the hook that blocks its guest", "it"),
            (_, Some(_)) => (
                "the drop-ins that keep its containers from starting at boot",
                "them",
            ),
            (None, None) => ("the drop-ins that block its units", "them"),
        }
    }

    /// What else `protect` has changed permanently on the other server.
    pub fn other_remains(&self) -> Option<&'static str> {
        (self.guest.is_none() && self.system.is_none()).then_some("remains: the accounts and configuration files that were matched, and what was saved as DIRECTORY.sidekick-saved-N or in /var/lib/sidekick/replaced")
    }

    /// For each kind: what an uninstallation leaves, and where `skcli unprotect --force` ends that.
    pub fn when_uninstalled(&self) -> impl Iterator<Item = &'static str> {
        let kinds = [
            (
                !self.units.start.is_empty(),
                "its units stay blocked; to unblock them on the server with the newest data, run there",
            ),
            (
                self.stack.is_some(),
                "its containers do not start at boot; to change that on the server with the newest data, run there",
            ),
            (
                self.system.is_some(),
                "its system stays blocked; to unblock its unit on the server with the newest data, run there",
            ),
            (
                self.guest.is_some(),
                "its guest stays blocked, and loses its saved memory; to unblock it, run on its last primary",
            ),
        ];
        kinds
            .into_iter()
            .filter_map(|(is_present, text)| is_present.then_some(text))
    }

    /// Stops the parts that the module's agent cannot take over in place, and moves their files into the mirror. Units and containers
    /// only need the address of their server.
    pub(crate) async fn adopt(
        self,
        site: &impl Site,
        server: ServerId,
        exceptions: Exceptions,
        is_resumed: bool,
    ) -> Result<(), Refusal> {
        match (self.guest, self.system) {
            (Some(guest), _) => site.run(server, AdoptGuest { guest, is_resumed }).await,
            (_, Some(system)) => {
                let adoption = AdoptSystem {
                    system,
                    exceptions,
                    is_resumed,
                };
                site.run(server, adoption).await
            }
            (None, None) => site.run(server, TakeAddresses(self.addresses)).await,
        }
    }

    /// After its first start as a module, fails unless it runs as it did before its adoption.
    pub(crate) async fn prove(self, site: &impl Site, server: ServerId) -> Result<(), Refusal> {
        match self.system {
            Some(system) => site.run(server, ProveSystem(system)).await,
            None => Ok(()),
        }
    }

    /// Starts it on `server` without Sidekick. Returns why a part does not start; it is released all the same.
    pub(crate) async fn release(
        self,
        site: &impl Site,
        server: ServerId,
        has_run: bool,
        is_undo: bool,
    ) -> Result<Option<String>, Refusal> {
        // First, because the application may listen there.
        if is_undo && !self.addresses.is_empty() {
            site.run(server, RestoreAddresses(self.addresses)).await?;
        }
        // Only what is adopted is changed before its module has run.
        if !has_run && self.guest.is_none() && self.system.is_none() {
            return Ok(None);
        }
        let mut failure = site.run(server, self.units).await?;
        if let Some(stack) = self.stack {
            failure = site.run(server, ReleaseStack(stack)).await?.or(failure);
        }
        if let Some(guest) = self.guest {
            let release = ReleaseGuest { guest, has_run };
            failure = site.run(server, release).await?.or(failure);
        }
        if let Some(system) = self.system {
            let is_undo = is_undo || !has_run;
            let release = ReleaseSystem { system, is_undo };
            failure = site.run(server, release).await?.or(failure);
        }
        Ok(failure)
    }
}
