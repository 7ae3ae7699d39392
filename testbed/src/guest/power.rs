//! Faults under a PostgreSQL that commits. Each story ends when every guest is on its way back.

use super::ledger::Ledger;
use super::machine::{Fault, Guest};
use super::mirror::{Mirror, Roles};
use crate::cluster::package::Acknowledgement;
use anyhow::ensure;
use rand::seq::SliceRandom as _;

pub(super) type Story = fn(&Mirror<'_>, Roles<'_>, &Ledger) -> anyhow::Result<()>;

/// Plays a story under load, and audits rows and copies. Returns a line about it.
pub(super) fn round(
    story: impl FnOnce(&Mirror<'_>, Roles<'_>, &Ledger) -> anyhow::Result<()>,
    mirror: &Mirror<'_>,
    ledger: &Ledger,
) -> anyhow::Result<String> {
    let before = mirror.wait_mirrored()?;
    // The control: a file that nobody syncs shows whether the fault has cost the page cache.
    let control = format!("/srv/unsynced-{}", crate::wait::boot_ns());
    let after = ledger.under_load(mirror.guests, || {
        ledger.wait_commits()?;
        before.primary.run(&format!("echo unsynced >{control}"))?;
        story(mirror, before, ledger)?;
        mirror.guests.on_all(|guest| guest.wait_booted())?;
        let after = mirror.wait_mirrored()?;
        ledger.wait_commits()?;
        Ok(after)
    })?;
    let rows = ledger.audit(mirror.guests)?;
    let names = mirror.verify_equal(after)?;
    let fate = before.primary.run(&format!(
        "grep -qs unsynced {control} && echo kept || echo lost; rm -f {control}"
    ))?;
    Ok(format!(
        "all {rows} acknowledged rows are there, {names} names are equal, the unsynced control file was {fate}"
    ))
}

pub(super) fn primary_power_cut(
    _: &Mirror<'_>,
    roles: Roles<'_>,
    ledger: &Ledger,
) -> anyhow::Result<()> {
    roles.primary.suffer(Fault::PowerCut)?;
    ledger.wait_commits()?;
    roles.primary.power_on()
}

pub(super) fn blackout(mirror: &Mirror<'_>, _: Roles<'_>, _: &Ledger) -> anyhow::Result<()> {
    let mut all: Vec<_> = mirror.guests.all().collect();
    all.shuffle(&mut rand::rng());
    mirror.guests.power_cut(&all)?;
    all.into_iter().try_for_each(Guest::power_on)
}

/// Goal: the disk of the secondary alone has every commit. With acknowledgement on receipt it may lack unsynced writes, so it leads
/// only by force. With `semisync` it may lack commits too, so it waits for the former primary, whose disk has them all.
pub(super) fn double_power_cut(
    mirror: &Mirror<'_>,
    roles: Roles<'_>,
    ledger: &Ledger,
) -> anyhow::Result<()> {
    let Roles {
        primary, secondary, ..
    } = roles;
    mirror.guests.power_cut(&[primary, secondary])?;
    secondary.power_on()?;
    match mirror.mode.ack {
        Acknowledgement::Disk => {}
        Acknowledgement::Receipt => {
            mirror.verify_waiting(secondary, primary.name())?;
            let epoch = mirror.state(secondary)?.epoch;
            secondary.run(&format!(
                "skcli module prim ledger --force --epoch {epoch} --reason 'the primary stays off'"
            ))?;
        }
        Acknowledgement::Semisync => {
            mirror.verify_waiting(secondary, primary.name())?;
            primary.power_on()?;
            primary.wait_booted()?;
            return mirror.wait_leading(primary).map(drop);
        }
    }
    ledger.wait_commits()?;
    primary.power_on()
}

pub(super) fn primary_frozen(
    mirror: &Mirror<'_>,
    roles: Roles<'_>,
    ledger: &Ledger,
) -> anyhow::Result<()> {
    roles.primary.suffer(Fault::Freeze)?;
    mirror.wait_leading(roles.secondary)?;
    ledger.wait_commits()?;
    roles.primary.suffer(Fault::Thaw)
}

pub(super) fn kernel_panic(
    mirror: &Mirror<'_>,
    roles: Roles<'_>,
    _: &Ledger,
) -> anyhow::Result<()> {
    roles.primary.suffer(Fault::Panic)?;
    mirror.wait_leading(roles.secondary).map(drop)
}

pub(super) fn clock_jump(
    mirror: &Mirror<'_>,
    roles: Roles<'_>,
    ledger: &Ledger,
) -> anyhow::Result<()> {
    let before = mirror.state(roles.primary)?;
    for seconds in [3600, -7200, 3600] {
        roles.primary.suffer(Fault::ClockJump { seconds })?;
        ledger.wait_commits()?;
    }
    let after = mirror.state(roles.primary)?;
    ensure!(
        after.epoch == before.epoch,
        "the roles changed: {}",
        after.last_cause
    );
    Ok(())
}

pub(super) fn primary_reboot(
    mirror: &Mirror<'_>,
    roles: Roles<'_>,
    _: &Ledger,
) -> anyhow::Result<()> {
    super::boot::verify_handover(mirror, roles, Fault::Reboot)
}
