//! Each fault of the fault layer, below the copy and the state directory of either server.

use super::data::{Role, give_role};
use super::{NOTICED_DEADLINE, lengthen_log, log_of};
use crate::cluster::{MODULE, package};
use crate::lab::disk_faults::{DiskFault, DiskFaults};
use crate::scenario::arena::{Arena, ms_since};
use crate::scenario::failover::SERVED_DEADLINE;
use crate::scenario::figures::Figures;
use crate::wait;
use anyhow::{Context as _, ensure};
use std::time::Duration;

use DiskFault::{Frozen, HungReads, Names, Reads, Slow, Sync, Writes};
use Outcome::{Leaves, Reported, Serves, Stays};

const LOCK_TIMEOUT_S: u64 = 5;
/// The deadline of a call on the mount, from docs/reference/guarantees.md.
const CALL_DEADLINE: Duration = Duration::from_secs(LOCK_TIMEOUT_S + 45);
/// The service is back so soon after the copy of the primary froze: the waits of docs/reference/guarantees.md, and the start of the application.
const FROZEN_MS_MAX: f64 = 17_000.0;
const SLOW: &str = "the secondary is slow";

#[derive(Debug, Clone, Copy)]
enum Outcome {
    /// The victim stops counting, and the other server serves while the fault lasts.
    Leaves,
    /// The record stays as it is.
    Stays,
    /// It stays, and the primary says that its peer is slow.
    Reported,
    /// Some server serves. Which one depends on the file that the fault meets.
    Serves,
}

/// The figure for the time until the outcome; the fault; its outcome on the primary, and on the secondary.
type Case = (&'static str, DiskFault, Outcome, Outcome);

const BELOW_COPY: &[Case] = &[
    ("frozen_ms", Frozen, Leaves, Leaves),
    ("no_space_ms", Writes(libc::ENOSPC), Stays, Leaves),
    ("read_error_ms", Reads, Leaves, Leaves),
    ("hung_read_ms", HungReads, Leaves, Leaves),
    (
        "slow_ms",
        Slow(Duration::from_millis(1500)),
        Stays,
        Reported,
    ),
    ("quota_ms", Writes(libc::EDQUOT), Stays, Leaves),
    ("write_error_ms", Writes(libc::EIO), Leaves, Leaves),
    ("no_space_for_name_ms", Names(libc::ENOSPC), Stays, Leaves),
    ("name_error_ms", Names(libc::EIO), Leaves, Leaves),
    ("first_sync_error_ms", Sync(1), Leaves, Leaves),
    ("second_sync_error_ms", Sync(2), Leaves, Leaves),
    ("sync_error_ms", Sync(3), Leaves, Leaves),
];

/// Reads are missing, because a running daemon has its state in memory.
const BELOW_STATE: &[Case] = &[
    ("frozen_ms", Frozen, Leaves, Leaves),
    ("no_space_ms", Writes(libc::ENOSPC), Leaves, Leaves),
    ("slow_ms", Slow(Duration::from_millis(100)), Stays, Stays),
    ("quota_ms", Writes(libc::EDQUOT), Leaves, Leaves),
    ("write_error_ms", Writes(libc::EIO), Leaves, Leaves),
    ("first_sync_error_ms", Sync(1), Serves, Serves),
    ("second_sync_error_ms", Sync(2), Serves, Serves),
    ("sync_error_ms", Sync(3), Serves, Serves),
];

#[derive(Clone, Copy)]
pub(in crate::scenario) enum Below {
    Copy,
    State,
}

/// Goal: each fault has its outcome, no acknowledged write is lost, no call outlives its deadline, and the copy comes back by itself.
pub(in crate::scenario) fn disk_faults(
    arena: &mut Arena,
    role: Role,
    below: Below,
) -> anyhow::Result<Figures> {
    let mut figures = Figures::default();
    arena.tune(&format!("locktimeout=\"{LOCK_TIMEOUT_S}\""))?;
    let survivor = arena.ready()?;
    let victim = arena.cluster().other(&survivor)?;
    let (cases, directory) = match below {
        Below::Copy => (BELOW_COPY, package::replicated_directory(arena.lab())),
        Below::State => (
            BELOW_STATE,
            arena.lab().root(&victim).join("var/lib/sidekick"),
        ),
    };
    arena.lab_mut().kill_daemon(&victim)?;
    let mut layer = DiskFaults::start_daemon(arena.lab_mut(), &victim)?;
    for &(name, fault, on_primary, on_secondary) in cases {
        if arena.ready()? != victim {
            give_role(arena, &survivor, &victim, role)?;
        }
        arena.ready()?;
        arena.run_on_mount("echo content >read", CALL_DEADLINE)?;
        let trial = Trial {
            arena,
            survivor: &survivor,
            victim: &victim,
            epoch: arena.cluster().module_state(&survivor)?.epoch,
        };
        let (primary, outcome) = match role {
            Role::Primary => (&victim, on_primary),
            Role::Secondary => (&survivor, on_secondary),
        };
        let began = wait::boot_ns();
        layer.inject(fault, directory.clone());
        trial
            .use_disks(primary, fault, &layer)
            .and_then(|()| trial.expect(outcome))
            .with_context(|| format!("{fault:?} on {victim}, expected: {outcome:?}"))?;
        let took = ms_since(began);
        figures.set(name, took);
        let is_limited = matches!((fault, role, below), (Frozen, Role::Primary, Below::Copy));
        ensure!(
            !is_limited || took <= FROZEN_MS_MAX,
            "the takeover from a frozen disk took {took:.0} ms"
        );
        tracing::info!(
            ?fault,
            ?outcome,
            hits = layer.hits(),
            ms = ms_since(began),
            "as expected"
        );
        layer.heal();
        if daemon_exits(arena, &victim)? {
            ensure!(matches!(below, Below::State), "{fault:?} ended the daemon");
            layer = DiskFaults::start_daemon(arena.lab_mut(), &victim)?;
        }
        arena
            .ready()
            .and_then(|_| arena.audit())
            .with_context(|| format!("after {fault:?}"))?;
    }
    Ok(figures)
}

/// Waits until the daemon has exited or has written its log again, because it may still be stopping when the fault ends.
fn daemon_exits(arena: &mut Arena, server: &str) -> anyhow::Result<bool> {
    let mut exited_or_wrote = || -> anyhow::Result<bool> {
        if arena.lab_mut().daemon_has_ended(server)? {
            return Ok(true);
        }
        lengthen_log(arena, server).map(|()| false)
    };
    Ok(wait::until(
        "the daemon to exit or to write its log",
        CALL_DEADLINE,
        || exited_or_wrote().map_err(|error| format!("{error:#}")),
    )?)
}

struct Trial<'a> {
    arena: &'a Arena,
    survivor: &'a str,
    victim: &'a str,
    /// The epoch before the fault.
    epoch: u64,
}

impl Trial<'_> {
    /// Uses the mount, the journal and the log until the fault is met. Calls may fail, but must end.
    fn use_disks(&self, primary: &str, fault: DiskFault, layer: &DiskFaults) -> anyhow::Result<()> {
        const ATTEMPTS_MAX: usize = 5;
        let directory = package::replicated_directory(self.arena.lab());
        let (server, call) = match fault {
            // Nothing ends the mount of a secondary, so its reader waits for the disk.
            HungReads if self.victim != primary => (
                self.victim,
                "(dd if=read of=/dev/null bs=4k iflag=direct >/dev/null 2>&1 &)",
            ),
            Reads | HungReads => (self.victim, "dd if=read of=/dev/null bs=4k iflag=direct"),
            Names(_) => (primary, "mkdir new$$"),
            // No mark of the journal covers a new file at this offset.
            Writes(_) | Sync(_) | Slow(_) | DiskFault::SlowSyncs(_) | Frozen => (
                primary,
                "dd if=/dev/zero of=new$$ bs=4k seek=300 count=1 conv=fsync",
            ),
        };
        // The directory is bare for a moment when the role changes.
        let script = format!(
            "cd {} && stat -fc %T . | grep -q fuse && {call}",
            directory.display()
        );
        for _ in 0..ATTEMPTS_MAX {
            let done = self
                .arena
                .lab()
                .exec(server, &["sh", "-c", &script], CALL_DEADLINE)?;
            ensure!(done.status.is_some(), "`{call}` outlived its deadline");
            let skcli = self.arena.cluster().skcli(self.survivor)?;
            let _refused_or_done = skcli.try_run(&["cluster", "token", "--valid", "60"]);
            if layer.hits() > 0 {
                return Ok(());
            }
        }
        anyhow::bail!("no call has met the fault")
    }

    fn expect(&self, outcome: Outcome) -> anyhow::Result<()> {
        let cluster = self.arena.cluster();
        let state = || cluster.module_state(self.survivor);
        match outcome {
            Leaves => {
                wait::until("the victim to leave", CALL_DEADLINE, || {
                    let state = state().map_err(|error| format!("{error:#}"))?;
                    let has_left = state.epoch > self.epoch && state.primary == self.survivor;
                    has_left
                        .then_some(())
                        .ok_or(format!("epoch {}", state.epoch))
                })?;
                self.expect(Serves)
            }
            Stays => wait::stays("the record", Duration::from_secs(1), state, |state| {
                ensure!(state.epoch == self.epoch, "the record has changed");
                Ok(())
            }),
            Reported => {
                let skcli = cluster.skcli(self.survivor)?;
                wait::until("the report", NOTICED_DEADLINE, || {
                    let is_logged = log_of(self.arena, self.survivor).contains(SLOW);
                    let shown = is_logged.then(|| skcli.run(&["module", "state", "-m", MODULE]));
                    let shown = shown
                        .ok_or("not in the log")?
                        .map_err(|error| format!("{error:#}"))?;
                    shown.contains(SLOW).then_some(()).ok_or(shown)
                })?;
                self.expect(Stays)
            }
            Serves => self
                .arena
                .wait_served(wait::boot_ns(), SERVED_DEADLINE)
                .map(drop),
        }
    }
}
