//! Several modules on the same servers, each under load: active/active, N-1, and a farm beside a mirror.

mod fleet;
pub(super) mod spare;
pub(super) mod upgrades;
mod visitor;

use super::figures::Figures;
use super::{Arena, Limit};
use crate::cluster::profile::Profile;
use crate::topology::{Module, Topology};
use fleet::Fleet;

const STORM_MODULES: u8 = 20;

/// How soon after a loss the last module serves again.
pub(super) const SERVED: Limit = Limit {
    figure: "served_ms",
    max: |profile| match profile {
        Profile::Fast | Profile::Default => 10_000.0,
        Profile::Wide => 20_000.0,
    },
};

pub(super) fn topology_of(arena: &Arena) -> anyhow::Result<Topology> {
    Topology::load(&arena.lab().topology().name)
}

/// Goal: every module survives the loss of each of these servers, where the plan said, and is at home afterwards.
pub(super) fn power_cuts(
    arena: &mut Arena,
    topology: Topology,
    servers: &[&str],
) -> anyhow::Result<Figures> {
    let mut fleet = Fleet::start(arena, topology, &[])?;
    for server in servers {
        fleet.lose(arena, server, &[])?;
        fleet.bring_home(arena)?;
    }
    fleet.finish(arena)
}

pub(super) fn storm(arena: &mut Arena) -> anyhow::Result<Figures> {
    let mut topology = topology_of(arena)?;
    let first = topology.modules.remove(0);
    let numbered = |number| Module {
        name: format!("{}{number}", first.name),
        host: first.host + number,
        port: first.port + u16::from(number),
        ..first.clone()
    };
    topology.modules = (0..STORM_MODULES).map(numbered).collect();
    power_cuts(arena, topology, &[first.first_server()])
}
