//! A pair whose store is a share of Samba, mounted by the kernels of the guests. Labs of namespaces have only FUSE for that.

use super::ledger::Ledger;
use super::machine::{Fault, Guest};
use super::mirror::{Mirror, Roles};
use super::{Guests, entering, provision, succeed, until};
use crate::lab::topology::{CLIENT_HOST, address_v4};
use anyhow::{Context as _, ensure};
use std::fs;

/// The witness leaves for the time of the story, and ends the tie-breaker when it joins again.
pub(super) fn store_on_samba(
    mirror: &Mirror<'_>,
    roles: Roles<'_>,
    ledger: &Ledger,
) -> anyhow::Result<()> {
    let Roles {
        primary,
        secondary,
        witness,
    } = roles;
    start_samba(mirror.guests).context("start Samba: tools/setup guests installs it")?;
    witness.run("skcli cluster leave --yes")?;
    [primary, secondary].into_iter().try_for_each(mount)?;
    eprintln!(
        "{}",
        secondary.run("skcli cluster tiebreaker set /mnt/nas")?
    );
    primary.suffer(Fault::PowerCut)?;
    mirror.wait_leading(secondary)?;
    ledger.wait_commits()?;
    primary.power_on()?;
    primary.wait_booted()?;
    mount(primary)?;
    until("the return of the vote", || {
        let said = primary.run("skcli cluster tiebreaker state --json")?;
        let state: serde_json::Value = serde_json::from_str(&said)?;
        ensure!(state["is_ready"] == true, "{said}");
        Ok(())
    })?;
    provision::join(secondary, witness)
}

fn mount(guest: Guest<'_>) -> anyhow::Result<()> {
    let server = address_v4(1, CLIENT_HOST);
    let mount = format!("mount -t cifs //{server}/nas /mnt/nas -o sec=none,vers=3.0");
    let script = format!("mkdir -p /mnt/nas; mountpoint -q /mnt/nas || {mount}");
    guest.run(&script).map(drop)
}

/// Samba runs on the client, and ends with the lab.
fn start_samba(guests: &Guests) -> anyhow::Result<()> {
    let directory = guests.directory.join("samba");
    if directory.exists() {
        return Ok(());
    }
    fs::create_dir_all(directory.join("nas"))?;
    let at = directory.display();
    let mut settings = format!(
        "[nas]\npath = {at}/nas\nguest ok = yes\nread only = no\n[global]\nmap to guest = bad user\nguest account = root\n\
         smb ports = 445\nload printers = no\nlog file = {at}/log\n"
    );
    for own in [
        "private dir",
        "lock directory",
        "state directory",
        "cache directory",
        "pid directory",
    ] {
        settings += &format!("{own} = {at}\n");
    }
    settings += &format!("ncalrpc dir = {at}/rpc\n");
    let file = directory.join("smb.conf");
    fs::write(&file, settings)?;
    succeed(entering(guests.client_pid, "smbd")?.arg("-Ds").arg(file)).map(drop)
}
