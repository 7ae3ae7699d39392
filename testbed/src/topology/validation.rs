//! Refuses a topology that cannot run, before anything starts.

use super::{Kind, Module, Topology};
use crate::lab::topology::{CLIENT_HOST, PORT};
use crate::lab::{CLIENT, SWITCH};
use anyhow::{Context as _, bail, ensure};
use std::collections::BTreeMap;

/// Names of interfaces are made of the name of a member.
const MEMBER_NAME_MAX: usize = 8;
const NAME_MAX: usize = 32;
const MEMBERS_MAX: usize = 64;
const FARM_SERVERS_MAX: usize = 16;
/// The port of the daemon's health URL.
const HEALTH_PORT: u16 = 9010;

impl Topology {
    /// Checks that a lab can run it.
    ///
    /// # Errors
    /// The first mistake, and how to mend it.
    pub fn validate(&self) -> anyhow::Result<()> {
        check_name(&self.name, NAME_MAX)?;
        self.check_members()?;
        self.check_addresses()?;
        for (index, module) in self.modules.iter().enumerate() {
            check_name(&module.name, NAME_MAX)?;
            self.check_servers(module)?;
            check_neighbours(module, &self.modules[..index])?;
        }
        Ok(())
    }

    fn check_members(&self) -> anyhow::Result<()> {
        ensure!(
            self.members.first().is_some_and(|first| !first.witness),
            "the first member must be a server, because it makes the cluster"
        );
        ensure!(
            self.members.len() <= MEMBERS_MAX,
            "a cluster has at most {MEMBERS_MAX} members"
        );
        ensure!(
            !self.store || matches!(&self.members[..], [_, second] if !second.witness),
            "a store is for two servers without a witness: remove the store"
        );
        for (index, member) in self.members.iter().enumerate() {
            let name = member.name.as_str();
            check_name(name, MEMBER_NAME_MAX)?;
            ensure!(
                ![CLIENT, SWITCH, "alone", "lastprim"].contains(&name),
                "the name {name} is reserved: give the member another one"
            );
            ensure!(
                self.members[..index].iter().all(|other| other.name != name),
                "the member {name} is listed twice: remove or rename one"
            );
        }
        Ok(())
    }

    fn check_addresses(&self) -> anyhow::Result<()> {
        let last = CLIENT_HOST - 1;
        let (wanted, free) = (self.modules.len(), usize::from(last) - self.members.len());
        ensure!(
            wanted <= free,
            "{wanted} modules need an address each, and the LAN has {free} free ones: remove modules"
        );
        let members = self.members.iter().map(|each| (each.host, &each.name));
        let modules = self.modules.iter().map(|each| (each.host, &each.name));
        let mut owners = BTreeMap::new();
        for (host, name) in members.chain(modules) {
            ensure!(
                (1..=last).contains(&host),
                "{name} has the host number {host}: choose one from 1 to {last}"
            );
            if let Some(other) = owners.insert(host, name) {
                bail!("{other} and {name} have the same host number {host}: give each its own");
            }
        }
        Ok(())
    }

    fn check_servers(&self, module: &Module) -> anyhow::Result<()> {
        let Module { name, servers, .. } = module;
        for (index, server) in servers.iter().enumerate() {
            let member = self.members.iter().find(|member| member.name == *server);
            let member = member.with_context(|| {
                format!("{name} is placed on {server}, which does not exist: add it to the members")
            })?;
            ensure!(
                !member.witness,
                "{name} is placed on the witness {server}, which hosts no modules: name a server"
            );
            ensure!(
                !servers[..index].contains(server),
                "{name} names the server {server} twice: name another one"
            );
        }
        match module.kind {
            Kind::Mirror => ensure!(
                servers.len() == 2,
                "the mirror {name} needs exactly two servers"
            ),
            Kind::Farm => {
                ensure!(
                    (1..=FARM_SERVERS_MAX).contains(&servers.len()),
                    "the farm {name} needs 1 to {FARM_SERVERS_MAX} servers"
                );
                ensure!(
                    module.home.is_none(),
                    "the farm {name} runs on all its servers: remove its home"
                );
            }
        }
        ensure!(
            module
                .home
                .as_ref()
                .is_none_or(|home| servers.contains(home)),
            "the home of {name} is none of its servers: choose {}",
            servers.join(" or ")
        );
        Ok(())
    }
}

/// Compares a module with those that stand before it.
fn check_neighbours(module: &Module, earlier: &[Module]) -> anyhow::Result<()> {
    let Module { name, port, .. } = module;
    ensure!(
        ![0, PORT, HEALTH_PORT].contains(port),
        "{name} has the port {port}, which is reserved: choose another one"
    );
    for other in earlier {
        ensure!(
            other.name != *name,
            "the module {name} is listed twice: remove or rename one"
        );
        let shares_server = other
            .servers
            .iter()
            .any(|server| module.servers.contains(server));
        ensure!(
            other.port != *port || !shares_server,
            "{} and {name} share a server and the port {port}: give each its own port",
            other.name
        );
    }
    for needed in &module.depends_on {
        ensure!(
            earlier.iter().any(|other| other.name == *needed),
            "{name} depends on {needed}, which does not stand before it: list the modules in the order of their start"
        );
    }
    Ok(())
}

/// Names become parts of paths, of XML and of shell commands.
fn check_name(name: &str, length_max: usize) -> anyhow::Result<()> {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    ensure!(
        name.len() <= length_max
            && name.starts_with(|c: char| c.is_ascii_lowercase())
            && name.chars().all(is_plain),
        "{name:?} is no name: use up to {length_max} small letters, digits and hyphens, with a letter first"
    );
    Ok(())
}
