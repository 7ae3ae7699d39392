//! This server as primary of all directories of a module.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::aside::AsideGroup;
use super::copy::CopyGroup;
use super::names::StreamName;
use super::side_by_side;
use crate::mount::RetainedMount;
use crate::primary::replicator::{AdditionHold, AttachError, OnLoneWrite, WaitError};
use crate::primary::verify::{Verifier, VerifyError};
use crate::primary::{PrimaryEventSink, PrimaryStartError, RecordError};
use crate::stream::stats::ReplicationStats;
use crate::{
    Copy, DrainError, Epoch, Gate, Hello, Link, Primary, PrimaryEvent, PrimaryOptions, Progress,
    StopError, Unmount,
};

/// One [`Primary`] for each directory. The methods fail as those of a single one do, with the first error.
pub struct PrimaryGroup {
    primaries: Vec<Arc<Primary>>,
    tenure: Arc<Tenure>,
}

/// What the directories share, also across a change of the group.
struct Tenure {
    gate: Arc<Gate>,
    options: PrimaryOptions,
    events: PrimaryEventSink,
    tally: Mutex<ResyncTally>,
    directories: AtomicUsize,
}

/// Why the directories of a primary were not changed.
#[derive(Debug, thiserror::Error)]
pub enum RegroupError {
    /// A removed directory did not come off.
    #[error(transparent)]
    Stop(#[from] StopError),
    /// An added one was not mounted.
    #[error(transparent)]
    Start(#[from] PrimaryStartError),
}

impl Tenure {
    fn start(
        self: &Arc<Tenure>,
        retained: Option<RetainedMount>,
        copy: &Arc<Copy>,
        epoch: Epoch,
        counts_peer: bool,
    ) -> Result<Arc<Primary>, PrimaryStartError> {
        let tenure = Arc::clone(self);
        let sink = Box::new(move |event| {
            let directories = tenure.directories.load(Ordering::Acquire);
            let event = tenure.tally.lock().pass(event, directories);
            if let Some(event) = event {
                (tenure.events)(event);
            }
        });
        let (copy, gate) = (Arc::clone(copy), Arc::clone(&self.gate));
        Primary::start_on(retained, copy, epoch, counts_peer, gate, sink, self.options)
            .map(Arc::new)
    }
}

impl std::fmt::Debug for PrimaryGroup {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.primaries.fmt(formatter)
    }
}

impl PrimaryGroup {
    /// Mounts every directory, or none; see [`Primary::start`]. `events` gets `Resynced` when the last directory of a session is, and
    /// every other event from each directory. `retained` has the mounts of [`crate::SecondaryGroup::retain_mounts`], if any.
    pub fn start_on(
        retained: Vec<RetainedMount>,
        copies: &CopyGroup,
        epoch: Epoch,
        counts_peer: bool,
        gate: Arc<Gate>,
        events: PrimaryEventSink,
        options: PrimaryOptions,
    ) -> Result<PrimaryGroup, PrimaryStartError> {
        // No directory is nested then, so they are mounted in this order.
        let retained = Mutex::new(retained.into_iter());
        let tenure = Arc::new(Tenure {
            gate,
            options,
            events,
            tally: Mutex::default(),
            directories: AtomicUsize::new(copies.copies.len()),
        });
        let primaries = copies
            .mount_all(|copy| tenure.start(retained.lock().next(), copy, epoch, counts_peer))?;
        Ok(PrimaryGroup { primaries, tenure })
    }

    /// The group that serves `copies`, which come from [`CopyGroup::with`]. The directories that both have stay mounted. No session may
    /// run, and the record of `epoch` must not count the peer.
    ///
    /// # Errors
    /// This group may have lost directories, so it must be stopped.
    pub fn regrouped(
        &self,
        copies: &CopyGroup,
        epoch: Epoch,
    ) -> Result<PrimaryGroup, RegroupError> {
        let tenure = Arc::clone(&self.tenure);
        let is_removed =
            |primary: &&Arc<Primary>| !copies.copies.iter().any(|copy| primary.serves(copy));
        side_by_side(self.primaries.iter().filter(is_removed), |primary| {
            primary.stop(Unmount::Clean)
        })?;
        let primaries = copies.mount_all(|copy| {
            match self.primaries.iter().find(|primary| primary.serves(copy)) {
                Some(primary) => Ok(Arc::clone(primary)),
                None => tenure.start(None, copy, epoch, false),
            }
        })?;
        tenure.directories.store(primaries.len(), Ordering::Release);
        Ok(PrimaryGroup { primaries, tenure })
    }

    fn each(&self) -> impl Iterator<Item = &Primary> {
        self.primaries.iter().map(Arc::as_ref)
    }

    /// Sets the callback of every directory; see [`Primary::on_lone_write`].
    pub fn on_lone_write(&self, callback: &OnLoneWrite) {
        for primary in &self.primaries {
            primary.on_lone_write(Arc::clone(callback));
        }
    }

    /// The number of directories, and so of the links of a session.
    pub fn directory_count(&self) -> usize {
        self.primaries.len()
    }

    /// Begins a session for every directory in turn, or for none. `next_link` is called once for each.
    pub fn attach<E: From<AttachError>>(
        &self,
        mut next_link: impl FnMut() -> Result<Link, E>,
        hello: &Hello,
    ) -> Result<(), E> {
        for (directory, primary) in self.primaries.iter().enumerate() {
            next_link()
                .and_then(|link| Ok(primary.attach(link, hello_of(hello, directory))?))
                .inspect_err(|_| self.end_session())?;
        }
        Ok(())
    }

    /// Ends the session of every directory. Call it after `SessionLost`, because a copy counts with all its directories or not at all.
    pub fn end_session(&self) {
        for primary in &self.primaries {
            primary.end_session();
        }
    }

    /// True when this session runs and nothing was heard on the link of this directory for a while.
    pub fn is_quiet(&self, directory: usize, session: u64) -> bool {
        self.primaries[directory].is_quiet(session)
    }

    /// Moves the session of one directory to `link`.
    pub fn resume(&self, directory: usize, link: Link, hello: &Hello) -> Result<(), AttachError> {
        self.primaries[directory].resume(link, hello_of(hello, directory))
    }

    /// Brings every directory into lock-step, or none (R10). Each stays in lock-step while the next one gets there.
    pub fn hold_for_addition(&self, patience: Duration) -> Result<Vec<AdditionHold>, WaitError> {
        let mut holds = Vec::new();
        for primary in &self.primaries {
            match primary.hold_for_addition(patience) {
                Ok(hold) => holds.push(hold),
                Err(error) => {
                    self.abandon_addition(holds);
                    return Err(error);
                }
            }
        }
        Ok(holds)
    }

    /// Undoes the holds, because the addition was not proposed and will not be.
    pub fn abandon_addition(&self, holds: Vec<AdditionHold>) {
        for (primary, hold) in self.primaries.iter().zip(holds) {
            primary.abandon_addition(hold);
        }
    }

    /// Applies a committed record. After an error some directories may obey it already, and the caller tries again.
    pub fn set_record(&self, epoch: Epoch, counts_peer: bool) -> Result<(), RecordError> {
        side_by_side(&self.primaries, |primary| {
            primary.set_record(epoch, counts_peer)
        })
    }

    /// The changes that were made to the copies by hand, and the files that were set aside from them.
    pub fn aside(&self) -> AsideGroup {
        AsideGroup(
            self.each().map(Primary::aside).cloned().collect(),
            Vec::new(),
        )
    }

    /// Notes that the secondary counts and that all directories are equal.
    pub fn set_equal(&self) {
        for primary in &self.primaries {
            primary.set_equal();
        }
    }

    /// Ends every waiting and later request with an error. Final.
    pub fn fence(&self) {
        for primary in &self.primaries {
            primary.fence();
        }
    }

    /// Returns when every directory is equal and durable on both servers.
    pub fn drain(&self, within: Duration) -> Result<(), DrainError> {
        side_by_side(&self.primaries, |primary| primary.drain(within))
    }

    /// Returns when every directory is on its disk here.
    pub fn sync(&self) -> Result<(), DrainError> {
        side_by_side(self.each(), Primary::sync)
    }

    /// Takes every mount off, also when one of them fails.
    pub fn stop(&self, how: Unmount) -> Result<(), StopError> {
        super::outermost_first(
            &self.primaries,
            |it| it.is_nested(),
            |primary| primary.stop(how),
        )
    }

    /// True when the secondary confirmed the clean end of every directory (R16).
    pub fn is_confirmed(&self) -> bool {
        self.primaries.iter().all(|primary| primary.is_confirmed())
    }

    /// True when the secondary has had a session for any directory.
    pub fn was_attached(&self) -> bool {
        self.each().any(Primary::was_attached)
    }

    /// The figures of each directory.
    pub fn stats(&self) -> Vec<ReplicationStats> {
        self.each().map(Primary::stats).collect()
    }

    /// True when the secondary is slow in any directory.
    pub fn is_peer_slow(&self) -> bool {
        self.primaries
            .iter()
            .any(|primary| primary.stats().is_peer_slow)
    }

    /// True when any of the disks has failed (R11).
    pub fn is_doubted(&self) -> bool {
        self.primaries.iter().any(|primary| primary.is_doubted())
    }

    /// True when somebody else has ended any of the mounts.
    pub fn has_lost_mount(&self) -> bool {
        self.primaries
            .iter()
            .any(|primary| primary.has_lost_mount())
    }

    /// True while any directory makes a checkpoint.
    pub fn is_checkpointing(&self) -> bool {
        self.each().any(Primary::is_checkpointing)
    }

    /// Prepares a verification of each directory.
    pub fn verifiers(&self) -> Result<Vec<Verifier>, VerifyError> {
        self.each().map(Primary::verifier).collect()
    }

    /// The sums of the last resync, in the phase of the slowest directory.
    pub fn progress(&self) -> Progress {
        let sum = |one: Progress, other: Progress| Progress {
            phase: one.phase.min(other.phase),
            is_from_journals: one.is_from_journals && other.is_from_journals,
            files_total: one.files_total + other.files_total,
            files_done: one.files_done + other.files_done,
            spent: std::array::from_fn(|limit| one.spent[limit] + other.spent[limit]),
            elapsed: one.elapsed.max(other.elapsed),
            entries: one.entries + other.entries,
            bytes_total: one.bytes_total + other.bytes_total,
            bytes_done: one.bytes_done + other.bytes_done,
            bytes_sent: one.bytes_sent + other.bytes_sent,
        };
        let each = self.each().map(Primary::progress);
        each.reduce(sum).unwrap_or_default()
    }
}

fn hello_of(hello: &Hello, directory: usize) -> Hello {
    let module = &hello.module;
    Hello {
        module: StreamName { module, directory }.to_string(),
        ..hello.clone()
    }
}

/// The directories that are resynchronised in the newest session.
#[derive(Default)]
struct ResyncTally {
    session: u64,
    directories: usize,
    bytes_total: u64,
    bytes_sent: u64,
}

impl ResyncTally {
    /// Turns the event of one directory into the event of a group of so many `directories`.
    fn pass(&mut self, event: PrimaryEvent, directories: usize) -> Option<PrimaryEvent> {
        let PrimaryEvent::Resynced {
            session,
            bytes_total,
            bytes_sent,
            took,
        } = event
        else {
            return Some(event);
        };
        if session < self.session {
            return None;
        }
        if session > self.session {
            *self = ResyncTally {
                session,
                ..ResyncTally::default()
            };
        }
        self.directories += 1;
        self.bytes_total += bytes_total;
        self.bytes_sent += bytes_sent;
        (self.directories == directories).then_some(PrimaryEvent::Resynced {
            session,
            bytes_total: self.bytes_total,
            bytes_sent: self.bytes_sent,
            took,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_resynchronised_when_all_directories_are_in_one_session() {
        let mut tally = ResyncTally::default();
        let totals = [1, 2, 1, 2].map(|session| {
            let event = PrimaryEvent::Resynced {
                session,
                bytes_total: 10,
                bytes_sent: 1,
                took: Duration::ZERO,
            };
            tally.pass(event, 2).map(|_| tally.bytes_total)
        });
        assert_eq!(totals, [None, None, None, Some(20)]);
    }
}
