//! Boots and shutdowns, with an application that is a unit of systemd: Debian's nginx under the template `service`.

use super::machine::{Fault, Guest};
use super::mirror::{Mirror, Recipe, Roles};
use super::until;
use crate::lab::topology::address_v4;
use anyhow::ensure;

/// The last byte of the application's address.
const HOST: u8 = 101;

pub(super) type Story = fn(&Mirror<'_>, Roles<'_>) -> anyhow::Result<()>;

pub(super) fn recipe() -> Recipe {
    Recipe {
        name: "unit",
        template: format!(
            "--template service --unit nginx --set ADDRESS={}",
            address_v4(1, HOST)
        ),
        // With its log there, nginx holds a replicated file open for writing.
        preparation: "echo 'server { root /srv/unit; access_log /srv/unit/log; }' >/etc/nginx/sites-enabled/default",
    }
}

/// Plays a story between the writing of a page and its reading. Returns a line about it.
pub(super) fn round(story: Story, mirror: &Mirror<'_>) -> anyhow::Result<String> {
    let before = mirror.wait_mirrored()?;
    let written = crate::wait::boot_ns().to_string();
    before.primary.run(&format!(
        "cd /srv/unit; echo {written} >index.html; sync index.html ."
    ))?;
    story(mirror, before)?;
    mirror.guests.on_all(|guest| guest.wait_booted())?;
    let after = mirror.wait_mirrored()?;
    let read = page(mirror)?;
    ensure!(
        read == written,
        "the page is `{read}` instead of `{written}`"
    );
    verify_stopped(after.secondary)?;
    mirror.verify_equal(after)?;
    Ok(format!(
        "{} alone serves the page, and the copies are equal",
        after.primary.name()
    ))
}

fn page(mirror: &Mirror<'_>) -> anyhow::Result<String> {
    until("the page", || {
        mirror
            .guests
            .fetch(&format!("http://{}/", address_v4(1, HOST)))
    })
}

fn verify_stopped(guest: Guest<'_>) -> anyhow::Result<()> {
    guest.run("! systemctl is-active nginx").map(drop)
}

/// Checks that the primary gives its role away when it shuts down, so that nobody has to wait for its lease.
pub(super) fn verify_handover(
    mirror: &Mirror<'_>,
    roles: Roles<'_>,
    fault: Fault,
) -> anyhow::Result<()> {
    let epoch = mirror.state(roles.secondary)?.epoch;
    roles.primary.suffer(fault)?;
    mirror.wait_leading(roles.secondary)?;
    let event = mirror.cause_of(roles.secondary, epoch + 1)?;
    ensure!(
        event.contains("stepped down") || event.contains("planned switchover"),
        "the primary did not hand over: {event}"
    );
    eprintln!("  {event}");
    Ok(())
}

/// Goal: systemd ends the daemon while network and data disk are still there, and starts it when they are back.
pub(super) fn orderly_shutdown(mirror: &Mirror<'_>, roles: Roles<'_>) -> anyhow::Result<()> {
    let Roles { primary, .. } = roles;
    verify_handover(mirror, roles, Fault::Shutdown)?;
    page(mirror)?;
    primary.wait_off()?;
    primary.power_on()?;
    mirror.wait_mirrored()?;
    let moment = |unit: &str, event: &str| {
        anyhow::Ok(
            primary
                .run(&format!(
                    "systemctl show -P {event}TimestampMonotonic {unit}"
                ))?
                .parse::<u64>()?,
        )
    };
    let started = moment("sidekick", "InactiveExit")?;
    for unit in ["srv.mount", "network-online.target"] {
        ensure!(
            (1..=started).contains(&moment(unit, "ActiveEnter")?),
            "the daemon started before {unit}"
        );
    }
    Ok(())
}

/// Goal: the unit fails over, and a copy that has missed writes waits: alone, and also with a majority.
pub(super) fn boots_alone(mirror: &Mirror<'_>, roles: Roles<'_>) -> anyhow::Result<()> {
    let Roles {
        primary: stale,
        secondary,
        witness,
    } = roles;
    stale.suffer(Fault::PowerCut)?;
    page(mirror)?;
    mirror.guests.power_cut(&[secondary, witness])?;
    stale.power_on()?;
    mirror.verify_waiting(stale, "quorum")?;
    witness.power_on()?;
    mirror.verify_waiting(stale, secondary.name())?;
    verify_stopped(stale)?;
    secondary.power_on()
}

/// Goal: the empty directory below a missing disk does not become the reference, although its server has the only copy in sync.
pub(super) fn disk_not_mounted(mirror: &Mirror<'_>, roles: Roles<'_>) -> anyhow::Result<()> {
    let Roles {
        primary, secondary, ..
    } = roles;
    primary.run("unshare -m sh -ec 'mount --bind / /mnt; mkdir -p /mnt/srv/unit'; sed -i s/defaults/noauto/ /etc/fstab")?;
    for guest in [secondary, primary] {
        guest.suffer(Fault::Shutdown)?;
        guest.wait_off()?;
    }
    primary.power_on()?;
    secondary.power_on()?;
    mirror.verify_waiting(primary, "/srv/unit")?;
    verify_stopped(primary)?;
    secondary.run("test -s /srv/unit/index.html")?;
    primary
        .run("sed -i s/noauto/defaults/ /etc/fstab; sync; mount /srv")
        .map(drop)
}

/// Goal: a unit that was left enabled does not damage the copy of a secondary. Method: it starts before the daemon, removes the cover and writes.
/// The unit's own test of the configuration is dropped, because it would come first and fail at the cover.
pub(super) fn started_at_boot(mirror: &Mirror<'_>, roles: Roles<'_>) -> anyhow::Result<()> {
    const EARLY: &str = "/etc/systemd/system/nginx.service.d";
    let Roles { secondary, .. } = roles;
    secondary.run(&format!(
        r#"rm {EARLY}/zz-sidekick.conf
        printf '[Unit]\nBefore=sidekick.service\n[Service]\nExecStartPre=\nExecStartPre=sknode --uncover\nExecStartPost=sh -c "echo garbage >/srv/unit/index.html && touch /run/damaged"\n' >{EARLY}/early.conf
        systemctl --no-reload enable nginx"#
    ))?;
    secondary.suffer(Fault::Shutdown)?;
    secondary.wait_off()?;
    secondary.power_on()?;
    secondary.wait_booted()?;
    mirror.wait_mirrored()?;
    secondary
        .run(&format!(
            "rm /run/damaged {EARLY}/early.conf; systemctl disable nginx; sync"
        ))
        .map(drop)
}

/// Goal: the control for all power cuts. A write that has reached the disk is lost unless it was flushed. Method: the quiet data disk of
/// the witness, past its page cache.
pub(super) fn disk_loses_its_cache(_: &Mirror<'_>, roles: Roles<'_>) -> anyhow::Result<()> {
    let Roles { witness, .. } = roles;
    let write = |word: &str| {
        format!("echo {word} | dd of=/srv/control bs=4K oflag=direct conv=notrunc,sync status=none")
    };
    let read = "dd if=/srv/control bs=4K iflag=direct status=none | tr -d '\\0'";
    witness.run(&format!("{}; sync", write("flushed")))?;
    let before = witness.run(&format!("{}; {read}", write("cached")))?;
    witness.suffer(Fault::PowerCut)?;
    witness.power_on()?;
    witness.wait_booted()?;
    let after = witness.run(read)?;
    ensure!(
        [&before, &after] == ["cached", "flushed"],
        "the disk had `{before}` before the cut and `{after}` after it"
    );
    eprintln!("  the disk has lost the write that was not flushed");
    Ok(())
}
