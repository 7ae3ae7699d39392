//! The features that depend on the kernel's version: fencing, permissions on the mount, and the filter of a farm.

use super::ledger::Ledger;
use super::machine::{Fault, Guest};
use super::mirror::{Mirror, Roles};
use super::{provision, until};
use crate::topology::{Kind, Module, Topology};
use anyhow::{Context as _, ensure};
use std::collections::BTreeSet;

/// Enough to reach both servers of a farm.
const REQUESTS: usize = 20;

/// The virtual IP expires while the daemon is frozen, and the application is killed when it thaws.
pub(super) fn fencing(
    mirror: &Mirror<'_>,
    roles: Roles<'_>,
    ledger: &Ledger,
) -> anyhow::Result<()> {
    let Roles {
        primary, secondary, ..
    } = roles;
    let addresses = || primary.run("ip -o -4 address show dev eth0 | wc -l");
    ensure!(addresses()? != "1", "the primary has no virtual IP");
    primary.run("pgrep -x postgres; systemctl kill --kill-who=main -s STOP sidekick")?;
    mirror.wait_leading(secondary)?;
    ensure!(addresses()? == "1", "the old primary kept a virtual IP");
    ledger.wait_commits()?;
    primary.run("systemctl kill --kill-who=main -s CONT sidekick")?;
    until("the fencing", || {
        primary.run("! pgrep -x postgres").map(drop)
    })
}

/// The round then compares the modes of both copies.
pub(super) fn setuid_cleared(_: &Mirror<'_>, roles: Roles<'_>, _: &Ledger) -> anyhow::Result<()> {
    let modes = roles.primary.run(
        "mkdir -p /srv/ledger/setuid; cd /srv/ledger/setuid
        for file in append chown direct truncate untouched; do echo x >$file; chmod 6777 $file; done
        chown nobody chown
        setpriv --reuid=nobody sh -ec 'echo x >>append; : >truncate; dd if=/dev/zero of=direct bs=4K count=1 oflag=direct conv=notrunc status=none'
        echo $(stat --cached=never -c %n=%a *)",
    )?;
    ensure!(
        modes == "append=777 chown=777 direct=777 truncate=777 untouched=6777",
        "wrong modes: {modes}"
    );
    Ok(())
}

pub(super) fn farm_power_cut(
    mirror: &Mirror<'_>,
    roles: Roles<'_>,
    ledger: &Ledger,
) -> anyhow::Result<()> {
    let Roles {
        primary, secondary, ..
    } = roles;
    let farm = farm()?;
    let wait_served_by = |servers: &[Guest<'_>]| wait_served_by(&farm, servers);
    provision::start(mirror.guests, &farm)?;
    wait_served_by(&[primary, secondary])?;
    primary.suffer(Fault::PowerCut)?;
    wait_served_by(&[secondary])?;
    ledger.wait_commits()?;
    primary.power_on()?;
    wait_served_by(&[primary, secondary])?;
    secondary
        .run(&format!("skcli module stop {} --all --wait 120", farm.name))
        .map(drop)
}

pub(super) fn farm() -> anyhow::Result<Module> {
    let mut modules = Topology::load("farm-mirror")?.modules.into_iter();
    modules
        .find(|it| it.kind == Kind::Farm)
        .context("the topology has no farm")
}

pub(super) fn wait_served_by(farm: &Module, servers: &[Guest<'_>]) -> anyhow::Result<()> {
    let expected = BTreeSet::from_iter(servers.iter().map(|it| farm.page(it.name())));
    until("the farm's pages", || {
        let pages = (0..REQUESTS).map(|_| Ok(servers[0].lab.fetch(&farm.url())? + "\n"));
        let pages = pages.collect::<anyhow::Result<BTreeSet<_>>>()?;
        ensure!(pages == expected, "{pages:?}");
        Ok(())
    })
}
