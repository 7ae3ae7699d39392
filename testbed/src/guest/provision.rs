//! Makes a cluster of booted guests, with the steps of `vagrant/provision`.

use super::machine::Guest;
use super::{Guests, until};
use crate::cluster::profile::Profile;
use crate::topology::{Kind, Module};
use anyhow::Context as _;

/// Installs the package, forms the cluster and starts the modules of the topology.
pub(super) fn provision(guests: &Guests, profile: Profile) -> anyhow::Result<()> {
    eprintln!("installing the package");
    guests.on_all(|guest| {
        step(
            guest,
            &format!("install /vagrant/sidekick.deb {}", kind(guest)),
        )
        .map(drop)
    })?;
    let lease = profile.name();
    eprintln!("forming the cluster, with the lease {lease}");
    let first = guests.all().next().context("a topology without members")?;
    step(first, &format!("init lab {lease} {}", addresses(first)))?;
    for guest in guests.all().skip(1) {
        join(first, guest)?;
    }
    // Only containers have a share.
    if guests.topology.store && guests.qemu().is_none() {
        step(first, "store /mnt/nas")?;
    }
    guests
        .topology
        .modules
        .iter()
        .try_for_each(|module| start(guests, module))
}

pub(super) fn join(member: Guest<'_>, guest: Guest<'_>) -> anyhow::Result<()> {
    let token = step(member, &format!("token {}", kind(guest)))?;
    let words = format!("join {} {token} {}", member.address(1), addresses(guest));
    step(guest, &words).map(drop)
}

pub(super) fn start(guests: &Guests, module: &Module) -> anyhow::Result<()> {
    let Module { name, port, .. } = module;
    for server in &module.servers {
        step(guests.named(server)?, &format!("directory {name}"))?;
    }
    let kind = match module.kind {
        Kind::Mirror => "mirror",
        Kind::Farm => "farm",
    };
    let (servers, home) = (
        module.servers.join(","),
        module.home.as_deref().unwrap_or("alone"),
    );
    let mut words = format!(
        "module {name} {kind} {servers} {home} {} {port}",
        module.address()
    );
    for other in &guests.topology.modules {
        if module.depends_on.contains(&other.name) {
            words += &format!(" {}={}", other.name, other.address());
        }
    }
    step(guests.named(module.first_server())?, &words)?;
    let url = module.url();
    eprintln!("{url}: {}", until("the page", || guests.fetch(&url))?);
    Ok(())
}

fn step(guest: Guest<'_>, words: &str) -> anyhow::Result<String> {
    guest.run(&format!("/vagrant/provision {words}"))
}

fn kind(guest: Guest<'_>) -> &'static str {
    if guest.member.witness {
        "witness"
    } else {
        "server"
    }
}

fn addresses(guest: Guest<'_>) -> String {
    format!("{} {}", guest.address(1), guest.address(2))
}
