//! Moves the memory of a guest before a planned change of roles: to a paused guest on the standby, or into the mirror.

use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use module::shell_words;
use mountinfo::SCRATCH_SOURCE;
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use serde::{Deserialize, Serialize};

use super::adoption::ABORT_INTERVAL;
use super::domain::{Domain, Use};
use super::guard::{Flag, GuestGuard};
use super::layout::has_room_for_memory;
use super::lifecycle::{MEMORY, TICKET, stamps};
use super::observation::definition_time;
use super::record::{Definition, Record};
use super::ticket::Ticket;
use super::virsh::State;
use super::{Guest, Locked, requirements, resolved, write_json};
use crate::error::{Context as _, Error, Result};
use crate::tree;

const DRAFT: &str = "ticket.draft";
const ABORT_MAX: Duration = Duration::from_secs(20);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// QEMU pauses the guest once the rest of its memory takes this long to send. The change of roles adds to that pause, so the first
/// passes aim lower than QEMU's default. A busy guest then gets the default, and is throttled no more than without Sidekick.
const SHORT_DOWNTIME_MS: &str = "50";
const DEFAULT_DOWNTIME_MS: &str = "300";
const SHORT_DOWNTIME_PASSES: u64 = 2;

/// On the primary. After an error the guest runs as before, if it still has its process.
#[derive(Serialize, Deserialize)]
pub struct SendGuest {
    /// The guest.
    pub guest: Guest,
    /// The ticket under which the standby expects it behind the tunnel. `None`: it is saved.
    pub ticket: Option<String>,
    /// After this time the move is cancelled.
    pub timeout: Duration,
    /// It cannot stay. After half that time it is paused, so that a migration converges.
    pub is_forced: bool,
}

/// On the standby: admits one migration under a ticket.
#[derive(Serialize, Deserialize)]
pub struct ExpectGuest(pub Guest, pub String);

/// Destroys the guest that has arrived under a ticket, unless it was resumed.
#[derive(Serialize, Deserialize)]
pub struct DiscardGuest(pub Guest, pub String);

/// On the primary. Returns false if the guest of the module is not moving.
#[derive(Serialize, Deserialize)]
pub struct CancelMove {
    /// The module.
    pub module: String,
    /// Changes nothing.
    pub is_dry_run: bool,
}

impl SendGuest {
    pub(crate) fn run(self, root: &Path) -> Result<()> {
        let guest = self.guest.clone().lock(root)?;
        let began = Instant::now();
        while guest.virsh.has_job() {
            if !self.is_forced || began.elapsed() >= ABORT_MAX {
                let abort = shell_words(&["virsh", "domjobabort", &self.guest.name]);
                return Err(Error::new(
                    format!(
                        "libvirt is taking a snapshot or a backup of it; wait for that, or run: {abort}"
                    ),
                    "",
                ));
            }
            // A shutdown would end the job too.
            let _ = guest.virsh.run("domjobabort", &[]);
            std::thread::sleep(ABORT_INTERVAL);
        }
        if guest.has_process() {
            guest.eject_missing_media("--live")?;
        }
        let defined_at = definition_time(&self.guest.name);
        let (mut record, state) = guest.export_with_state()?;
        guest.set(Flag::Ready, false)?;
        if !guest.has_process() {
            return Ok(());
        }
        let was_paused = state.is_some_and(|it| it.name == "paused");
        let (draft, ticket) = (guest.shared.join(DRAFT), guest.shared.join(TICKET));
        let sent = match self.ticket.clone() {
            // A full disk must fail the move while the guest is still here.
            Some(id) => write_json(&draft, &Ticket::Migrated { id, was_paused })
                .and_then(|()| self.migrate(&guest, &record)),
            None => self
                .save(&guest, &record)
                .and_then(|it| write_json(&draft, &it)),
        };
        if definition_time(&self.guest.name) != defined_at {
            record.definition.xml = Definition::read_xml(&guest.virsh)?;
            guest.write_shared_record(&mut record)?;
        }
        if !guest.has_process() {
            let is_shut_down = |it: State| ["shutdown", "destroyed"].contains(&it.reason.as_str());
            if sent.is_err() && guest.virsh.state().ok().flatten().is_some_and(is_shut_down) {
                record.is_off = true;
                return guest.write_shared_record(&mut record);
            }
            sent?;
            std::fs::rename(draft, &ticket).at("write", &ticket)?;
            return tree::sync_parent(&ticket);
        }
        // libvirt leaves it paused if it cannot tell whether it has arrived. Without a ticket, that copy never runs.
        if !was_paused {
            let _ = guest.virsh.run("resume", &[]);
        }
        guest.take_over(false, &mut Vec::new())?;
        tree::remove(&guest.shared.join(MEMORY))?;
        sent.and(Err(Error::new(
            "libvirt has not stopped the guest after the transfer",
            "",
        )))
    }

    fn migrate(&self, guest: &Locked, record: &Record) -> Result<()> {
        let mirrored = guest.real_directories();
        let files = Domain::parse(&guest.virsh.current_xml()?)?
            .files()
            .into_iter()
            .filter(|it| tree::is_below(&resolved(&it.path), &mirrored));
        let owners =
            Vec::from_iter(files.filter_map(|it| Some((it.path.metadata().ok()?, it.path))));
        // libvirt migrates no guest that has snapshots.
        guest.disown_record()?;
        record.definition.remove_history(&guest.virsh)?;
        let uri = format!(
            "qemu+unix:///system?socket={}",
            guest.guard.path(Flag::Tunnel).display()
        );
        let set_downtime = |ms| guest.virsh.run("migrate-setmaxdowntime", &[ms]).is_ok();
        // An operator's own limit stays.
        let mut is_short = !self.is_forced
            && guest
                .virsh
                .run("migrate-getmaxdowntime", &[])
                .is_ok_and(|it| it == DEFAULT_DOWNTIME_MS)
            && set_downtime(SHORT_DOWNTIME_MS);
        // libvirt cannot know that both servers have the same disks, hence `--unsafe`.
        let options = [
            "--live",
            "--suspend",
            "--unsafe",
            "--auto-converge",
            "--p2p",
            "--tunnelled",
            "--desturi",
            &uri,
        ];
        let migrated = self.run_job(guest, "migrate", &options, |statistics| {
            if is_short && statistic(statistics, "memory_iteration:") > Some(SHORT_DOWNTIME_PASSES)
            {
                is_short = !set_downtime(DEFAULT_DOWNTIME_MS);
            }
        });
        if migrated.is_err() && is_short {
            set_downtime(DEFAULT_DOWNTIME_MS);
        }
        migrated?;
        // For the same reason it has returned the files to root, and the other QEMU could not reopen them.
        owners.iter().try_for_each(|(owner, path)| {
            chown(path, Some(owner.uid()), Some(owner.gid())).at("change the owner of", path)
        })
    }

    fn save(&self, guest: &Locked, record: &Record) -> Result<Ticket> {
        let (xml, memory) = (guest.virsh.current_xml()?, guest.shared.join(MEMORY));
        let domain = Domain::parse(&xml)?;
        if !has_room_for_memory(&guest.shared, domain.memory_bytes())? {
            return Err(Error::new(
                format!(
                    "{} has no room for its memory",
                    tree::parent(&guest.shared).display()
                ),
                "",
            ));
        }
        let processor = requirements::processor_of(&domain)?;
        self.run_job(
            guest,
            "save",
            &["--file", &memory.to_string_lossy()],
            |_| {},
        )?;
        std::fs::File::open(&memory)
            .and_then(|it| it.sync_all())
            .at("sync", &memory)?;
        let disks = domain
            .files()
            .into_iter()
            .chain(Domain::parse(&record.definition.xml)?.files())
            .filter(|it| it.kind == Use::Disk);
        Ok(Ticket::Saved {
            disks: stamps(disks.map(|it| it.path)),
            processor,
        })
    }

    /// Publishes the progress of the job, and aborts it when it is cancelled or late.
    fn run_job(
        &self,
        guest: &Locked,
        verb: &str,
        options: &[&str],
        mut on_statistics: impl FnMut(&str),
    ) -> Result<()> {
        let began = Instant::now();
        let why_abort = || match guest.guard.has(Flag::Cancel) {
            true => Some(Error::new("the move was cancelled", "")),
            false => (began.elapsed() >= self.timeout).then(|| {
                Error::new(
                    "the move did not finish in time; see movetimeout of <guest>",
                    "",
                )
            }),
        };
        why_abort().map_or(Ok(()), Err)?;
        std::thread::scope(|scope| {
            let (done, result) = mpsc::channel();
            scope.spawn(move || done.send(guest.virsh.transfer(verb, options)));
            loop {
                if let Ok(result) = result.recv_timeout(PROGRESS_INTERVAL) {
                    return result.map_err(|it| why_abort().unwrap_or(it));
                }
                // These fail before and after the transfer.
                if why_abort().is_some() {
                    let _ = guest.virsh.run("domjobabort", &[]);
                } else if self.is_forced
                    && began.elapsed() >= self.timeout / 2
                    && self.ticket.is_some()
                {
                    let _ = guest.virsh.run("suspend", &[]);
                }
                if !self.is_forced
                    && let Ok(statistics) = guest.virsh.run("domjobinfo", &["--rawstats"])
                    && let Some(percent) = percent_of(&statistics)
                {
                    on_statistics(&statistics);
                    let _ = guest.guard.set(Flag::Progress, Some(&percent.to_string()));
                }
            }
        })
    }
}

fn statistic(statistics: &str, key: &str) -> Option<u64> {
    statistics
        .lines()
        .find_map(|it| it.strip_prefix(key)?.trim().parse().ok())
}

fn percent_of(statistics: &str) -> Option<u64> {
    let total = statistic(statistics, "data_total:")?;
    (total.saturating_sub(statistic(statistics, "data_remaining:")?) * 100).checked_div(total)
}

impl ExpectGuest {
    pub(crate) fn run(self, root: &Path) -> Result<()> {
        let guest = self.0.lock(root)?;
        if guest.guard.has(Flag::Primary) {
            return Err(Error::new("this server is the primary", ""));
        }
        guest.discard_arrival()?;
        // libvirt would delete the TPM state of an undefined guest when it stops.
        let mut record = guest.record()?.unwrap_or_default();
        guest.import(&mut record)?;
        guest
            .guard
            .set(Flag::Arriving, Some(&self.1))
            .at("write", guest.guard.path(Flag::Arriving))?;
        // swtpm writes the state that it receives, which the mirror already has. It opens its files anew for each write.
        if let Some(state) = Domain::parse(&record.definition.xml)?
            .tpm_state()
            .filter(|it| it.is_dir())
        {
            mount(
                SCRATCH_SOURCE,
                &state,
                "tmpfs",
                MountFlags::NOSUID | MountFlags::NODEV,
                Some(c"mode=0700,size=16m"),
            )
            .at("mount a tmpfs on", &state)?;
        }
        guest.set(Flag::Expected, true)
    }
}

impl DiscardGuest {
    pub(crate) fn run(self, root: &Path) -> Result<()> {
        let guest = self.0.lock(root)?;
        if guest.guard.get(Flag::Arriving) == Some(self.1) {
            guest.discard_arrival()
        } else {
            Ok(())
        }
    }
}

impl CancelMove {
    pub(crate) fn run(self, root: &Path) -> Result<bool> {
        let guard = GuestGuard::new(root, &self.module);
        let is_moving = guard.has(Flag::Progress);
        if is_moving && !self.is_dry_run {
            guard
                .set(Flag::Cancel, Some(""))
                .at("write", guard.path(Flag::Cancel))?;
        }
        Ok(is_moving)
    }
}

impl Locked {
    fn scratch_mounts(&self) -> Result<Vec<PathBuf>> {
        let mirrored = self.real_directories();
        Ok(tree::mounts()?
            .into_iter()
            .filter(|it| it.source == SCRATCH_SOURCE && tree::is_below(&it.point, &mirrored))
            .map(|it| it.point)
            .collect())
    }

    pub(super) fn resume_arrival(&self, stays_paused: bool) -> Result<()> {
        for point in self.scratch_mounts()? {
            // The account of swtpm may have another number here.
            let owner = point.metadata().at("inspect", &point)?;
            unmount(&point, UnmountFlags::DETACH).at("unmount", &point)?;
            for path in tree::children(&point).into_iter().chain([point]) {
                std::os::unix::fs::lchown(&path, Some(owner.uid()), Some(owner.gid()))
                    .at("change the owner of", &path)?;
            }
        }
        if !stays_paused {
            self.virsh.run("resume", &[])?;
        }
        self.set(Flag::Arriving, false)
    }

    pub(super) fn discard_arrival(&self) -> Result<()> {
        if !self.guard.has(Flag::Arriving) {
            return Ok(());
        }
        self.set(Flag::Expected, false)?;
        self.set(Flag::Admitted, false)?;
        // An orderly exit could write outdated metadata to the disks.
        self.guard.signal(rustix::process::Signal::KILL);
        self.destroy()?;
        for point in self.scratch_mounts()? {
            unmount(&point, UnmountFlags::DETACH).at("unmount", &point)?;
        }
        self.set(Flag::Arriving, false)
    }
}
