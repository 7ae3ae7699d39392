//! A pair whose store is a share of Samba or NFS, mounted by the kernels of the guests. Labs of namespaces have only FUSE for that.

use super::ledger::Ledger;
use super::machine::{Fault, Guest};
use super::mirror::{Mirror, Roles};
use super::{Guests, entering, provision, succeed, until};
use crate::lab::topology::{CLIENT_HOST, address_v4};
use anyhow::{Context as _, ensure};
use std::fs;

/// As docs/guide/two-servers.md recommends.
const MOUNT_OPTIONS: &str = "x-systemd.automount,nofail";

pub(super) fn store_on_samba(
    mirror: &Mirror<'_>,
    roles: Roles<'_>,
    ledger: &Ledger,
) -> anyhow::Result<()> {
    start_samba(mirror.guests).context("start Samba: tools/setup guests installs it")?;
    let server = address_v4(1, CLIENT_HOST);
    replace_witness(
        roles,
        &format!("//{server}/nas /mnt/nas cifs sec=none,vers=3.0,nolease,{MOUNT_OPTIONS}"),
    )?;
    fail_over(mirror, roles, ledger)?;
    restore_witness(roles)
}

/// The former witness is the NAS. It boots last after a blackout, then hangs, and must then decide a takeover.
pub(super) fn store_on_nfs(
    mirror: &Mirror<'_>,
    roles: Roles<'_>,
    ledger: &Ledger,
) -> anyhow::Result<()> {
    let (nas, servers) = (roles.witness, [roles.primary, roles.secondary]);
    nas.run(
        "mkdir -p /srv/nas; echo '/srv/nas *(rw,sync,no_root_squash,no_subtree_check)' >/etc/exports
        systemctl enable --now nfs-server; sync",
    )?;
    replace_witness(
        roles,
        &format!("{}:/srv/nas /mnt/nas nfs4 {MOUNT_OPTIONS}", nas.address(1)),
    )?;
    let survives_until = |repair| {
        wait_store(roles, false)?;
        ledger.wait_commits()?;
        nas.suffer(repair)?;
        wait_store(roles, true)
    };
    mirror
        .guests
        .power_cut(&[nas, roles.primary, roles.secondary])?;
    servers.into_iter().try_for_each(Guest::power_on)?;
    survives_until(Fault::PowerOn).context("the NAS boots last")?;
    nas.suffer(Fault::Freeze)?;
    survives_until(Fault::Thaw).context("the NAS hangs")?;
    fail_over(mirror, mirror.wait_mirrored_on(roles.primary)?, ledger)?;
    restore_witness(roles)
}

fn replace_witness(roles: Roles<'_>, fstab_line: &str) -> anyhow::Result<()> {
    roles.witness.run("skcli cluster leave --yes; sync")?;
    for server in [roles.primary, roles.secondary] {
        server.run(&format!(
            r"echo '{fstab_line}' >>/etc/fstab
            printf '[Unit]\nStartLimitIntervalSec=0\n' | install -D -m 644 /dev/stdin /etc/systemd/system/mnt-nas.mount.d/override.conf
            systemctl daemon-reload; systemctl start mnt-nas.automount; ls /mnt/nas; sync"
        ))?;
    }
    eprintln!(
        "{}",
        roles
            .secondary
            .run("skcli cluster tiebreaker set /mnt/nas")?
    );
    wait_store(roles, true)
}

/// Its join ends the tie-breaker.
fn restore_witness(roles: Roles<'_>) -> anyhow::Result<()> {
    provision::join(roles.secondary, roles.witness)?;
    for server in [roles.primary, roles.secondary] {
        server.run(
            "systemctl stop mnt-nas.automount mnt-nas.mount; sed -i /mnt.nas/d /etc/fstab; sync",
        )?;
    }
    Ok(())
}

fn fail_over(mirror: &Mirror<'_>, roles: Roles<'_>, ledger: &Ledger) -> anyhow::Result<()> {
    roles.primary.suffer(Fault::PowerCut)?;
    mirror.wait_leading(roles.secondary)?;
    ledger.wait_commits()?;
    roles.primary.power_on()?;
    wait_store(roles, true)
}

fn wait_store(roles: Roles<'_>, is_ready: bool) -> anyhow::Result<()> {
    until("the state of the store", || {
        let (_, output) = roles
            .primary
            .exec("skcli cluster tiebreaker state --json")?;
        let state: serde_json::Value = serde_json::from_slice(&output)?;
        ensure!(state["is_ready"] == is_ready, "{state}");
        Ok(())
    })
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
