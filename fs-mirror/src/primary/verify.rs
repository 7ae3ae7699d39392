//! Compares both copies while the application writes and the secondary stays in sync.
//!
//! Both copies answer the same probes without any lock. Answers that differ prove nothing, because a change may lie between them. So
//! that probe is repeated at one point of the stream's order, and only that answer counts.

mod difference;
mod links;
mod pass;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::Mutex;

use super::Primary;
use super::dialogue::Dialogue;
use super::replicator::Replicator;
use crate::Copy;
use crate::fs::Fs;
use crate::fs::shipping::Shipping;
use crate::journal::STANDSTILL_PAUSE;
use crate::mount::fuse::Answer;
use crate::stream::notice::ToSecondary;
use crate::stream::probe::{Finding, Probe};
pub use difference::{Aspect, Difference};
use pass::{Pass, PassKind};

/// Differences are listed until they take so much room. Further ones are only counted. The lists from before and after a repair must
/// fit into one message between members, which has 4 MiB at most.
const LISTED_BYTES_MAX: usize = 1536 << 10;
/// How often a probe waits for a moment without a request.
const STANDSTILL_ATTEMPTS: usize = 60;

/// Why a verification has no result.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum VerifyError {
    /// No session runs, or it has ended.
    #[error("the stream to the secondary was closed")]
    SessionOver,
    /// The answer does not fit the question.
    #[error("the secondary could not respond; its log shows why")]
    BadAnswer,
    /// There was no moment without a request.
    #[error("requests of the application hang on the disk of the primary")]
    Busy,
    /// See [`Verification::cancel`].
    #[error("it was cancelled")]
    Cancelled,
}

/// The figures of a verification.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct VerifyCounts {
    /// Names that were compared.
    pub files: u64,
    /// Content that was compared.
    pub bytes: u64,
    /// Differences, listed or not.
    pub differences: u64,
    /// Those of them that the primary could not read.
    pub unreadable_on_primary: u64,
    /// Hard links that could not be remembered, so their other names were not held against them.
    pub links_unchecked: u64,
}

/// What a verification of one or more directories has found so far.
#[derive(Debug, Default)]
pub struct Verification {
    counts: Mutex<VerifyCounts>,
    listed: Mutex<Vec<Difference>>,
    /// The room that all differences would take.
    bytes: AtomicUsize,
    is_cancelled: AtomicBool,
}

impl Verification {
    /// The figures so far.
    pub fn counts(&self) -> VerifyCounts {
        *self.counts.lock()
    }

    /// The first differences.
    pub fn listed(&self) -> Vec<Difference> {
        self.listed.lock().clone()
    }

    /// Ends the verification before its next probe.
    pub fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
    }

    fn add(&self, difference: Difference) {
        self.counts.lock().differences += 1;
        if self.bytes.fetch_add(difference.bytes(), Ordering::Relaxed) < LISTED_BYTES_MAX {
            self.listed.lock().push(difference);
        }
    }
}

/// Verifies one directory in one session. The end of the primary does not wait for it.
pub struct Verifier {
    copy: Arc<Copy>,
    fs: Arc<Fs<Answer>>,
    replicator: Arc<Replicator<Answer>>,
    dialogue: Arc<Dialogue>,
    session: u64,
}

/// The answers of the primary and of the secondary.
type Both = (Finding, Finding);

impl Primary {
    /// Prepares a verification. The resync of the session must be over.
    ///
    /// # Errors
    /// `SessionOver`.
    pub fn verifier(&self) -> Result<Verifier, VerifyError> {
        let session = self.replicator.session();
        if session == 0 {
            return Err(VerifyError::SessionOver);
        }
        Ok(Verifier {
            copy: Arc::clone(&self.copy),
            fs: Arc::clone(&self.fs),
            replicator: Arc::clone(&self.replicator),
            dialogue: Arc::clone(&self.dialogue.lock()),
            session,
        })
    }
}

impl Verifier {
    /// Compares the whole directory. A quiet pass rests half of the time.
    ///
    /// # Errors
    /// The pass is not complete. What it has found until then does differ.
    pub fn run(&self, found: &Verification, is_quiet: bool) -> Result<(), VerifyError> {
        let kind = if is_quiet {
            PassKind::Quiet
        } else {
            PassKind::Full
        };
        Pass::new(self, found, kind).run()
    }

    /// Looks slowly for changes that bypassed the mount of either copy. It reads a file only if its modification times differ.
    ///
    /// # Errors
    /// As [`Verifier::run`]; `Cancelled` soon after the first difference.
    pub fn scan(&self, found: &Verification) -> Result<(), VerifyError> {
        Pass::new(self, found, PassKind::Scan).run()
    }

    /// Both copies look at the same time, while changes go on.
    fn ask_both(&self, probes: &[Probe]) -> Result<Vec<Both>, VerifyError> {
        let _turn = self.dialogue.probing.lock();
        self.send(&ToSecondary::Probes(probes.to_vec()))?;
        let ours: Vec<_> = probes.iter().map(|probe| self.copy.probe(probe)).collect();
        Ok(ours.into_iter().zip(self.receive(probes.len())?).collect())
    }

    fn ask_secondary(&self, probe: Probe) -> Result<Finding, VerifyError> {
        let _turn = self.dialogue.probing.lock();
        self.send(&ToSecondary::Probes(vec![probe]))?;
        Ok(self.receive(1)?.remove(0))
    }

    /// Both copies look after the same changes. Requests wait while this copy looks, but not for the answer.
    fn ask_in_order(&self, probe: &Probe) -> Result<Both, VerifyError> {
        let _turn = self.dialogue.probing.lock();
        let look = || {
            let ours = self.copy.probe_again(probe);
            if let Finding::Status(status) = &ours {
                self.fs.settle_times(status.inode);
            }
            self.send(&ToSecondary::ProbeInOrder(probe.clone()))
                .map(|()| ours)
        };
        for _ in 0..STANDSTILL_ATTEMPTS {
            if self.dialogue.is_over() {
                return Err(VerifyError::SessionOver);
            }
            if let Some(ours) = self.copy.journal.standing_still().map(|_still| look()) {
                return Ok((ours?, self.receive(1)?.remove(0)));
            }
            std::thread::sleep(STANDSTILL_PAUSE);
        }
        Err(VerifyError::Busy)
    }

    fn send(&self, notice: &ToSecondary) -> Result<(), VerifyError> {
        let is_sent = self.replicator.notify(self.session, notice);
        is_sent.then_some(()).ok_or(VerifyError::SessionOver)
    }

    fn receive(&self, count: usize) -> Result<Vec<Finding>, VerifyError> {
        let findings = self.dialogue.findings().ok_or(VerifyError::SessionOver)?;
        (findings.len() == count)
            .then_some(findings)
            .ok_or(VerifyError::BadAnswer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differences_beyond_the_room_are_only_counted() {
        let found = Verification::default();
        for _ in 0..1000 {
            found.add(Difference {
                path: "x".repeat(4064).into(),
                aspect: Aspect::named("missing"),
            });
        }
        assert_eq!(found.counts().differences, 1000);
        assert_eq!(found.listed().len(), LISTED_BYTES_MAX / 4096);
    }
}
