//! What the secondary of one session has said about the journals, for the threads that wait for it.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use crate::journal::CheckpointId;
use crate::journal::marks::Marks;
use crate::primary::resync::ResyncListener;
use crate::stream::change::FileId;
use crate::stream::notice::{self, ToPrimary};
use crate::stream::probe::Finding;
use crate::stream::wire::WireError;

/// Listens to a session, and passes on what concerns its resync.
#[derive(Default)]
pub(super) struct Dialogue {
    resync: Option<Arc<dyn ResyncListener>>,
    heard: Mutex<HeardSoFar>,
    changed: Condvar,
    /// Held from a probe to its response, because a scan and a verification may run together.
    pub(super) probing: Mutex<()>,
}

#[derive(Default)]
struct HeardSoFar {
    marks: Marks,
    findings: Option<Vec<Finding>>,
    marks_end: Option<Option<CheckpointId>>,
    checkpointed: Option<(CheckpointId, bool)>,
    /// Somebody has asked for a checkpoint that has not begun yet.
    is_wanted: bool,
    /// `None` while nobody makes checkpoints.
    is_under_way: Option<bool>,
    is_over: bool,
}

impl Dialogue {
    pub(super) fn with_resync(resync: Arc<dyn ResyncListener>) -> Dialogue {
        Dialogue {
            resync: Some(resync),
            ..Dialogue::default()
        }
    }

    pub(super) fn is_over(&self) -> bool {
        self.heard.lock().is_over
    }

    /// Waits for so long, or until the session is over.
    pub(super) fn rest(&self, length: Duration) {
        let mut heard = self.heard.lock();
        self.changed
            .wait_while_for(&mut heard, |heard| !heard.is_over, length);
    }

    pub(super) fn is_checkpointing(&self) -> bool {
        let heard = self.heard.lock();
        heard.is_under_way == Some(true) && !heard.is_over
    }

    /// Waits for the marks of the secondary. `None` when it has none that count, or the session is over.
    pub(super) fn marks(&self) -> Option<(CheckpointId, Marks)> {
        let mut heard = self.heard.lock();
        self.changed.wait_while(&mut heard, |heard| {
            heard.marks_end.is_none() && !heard.is_over
        });
        Some((heard.marks_end??, std::mem::take(&mut heard.marks)))
    }

    /// Waits for the answer to this checkpoint. True when the secondary has it on its disk.
    pub(super) fn has_checkpoint(&self, id: CheckpointId) -> bool {
        let mut heard = self.heard.lock();
        self.changed.wait_while(&mut heard, |heard| {
            heard.checkpointed.is_none() && !heard.is_over
        });
        heard.checkpointed.take() == Some((id, true))
    }

    /// Waits for the answer to probes. `None` when the session is over.
    pub(super) fn findings(&self) -> Option<Vec<Finding>> {
        let mut heard = self.heard.lock();
        self.changed.wait_while(&mut heard, |heard| {
            heard.findings.is_none() && !heard.is_over
        });
        heard.findings.take()
    }

    /// The pause between two checkpoints. True when somebody has asked for the next one; `None` when the session is over.
    pub(super) fn pause(&self, length: Duration) -> Option<bool> {
        let mut heard = self.heard.lock();
        heard.is_under_way = Some(false);
        self.changed.notify_all();
        self.changed.wait_while_for(
            &mut heard,
            |heard| !heard.is_wanted && !heard.is_over,
            length,
        );
        heard.is_under_way = Some(true);
        (!heard.is_over).then(|| std::mem::take(&mut heard.is_wanted))
    }

    /// Asks for a checkpoint, and waits for its end if the copies are in sync.
    pub(super) fn ask_for_checkpoint(&self, patience: Duration) {
        let mut heard = self.heard.lock();
        heard.is_wanted = true;
        self.changed.notify_all();
        let is_waiting = |heard: &mut HeardSoFar| {
            !heard.is_over
                && heard
                    .is_under_way
                    .is_some_and(|is_under_way| is_under_way || heard.is_wanted)
        };
        self.changed
            .wait_while_for(&mut heard, is_waiting, patience);
    }
}

impl ResyncListener for Dialogue {
    fn need_block(&self, file: FileId, offset: u64, length: u32) {
        if let Some(resync) = &self.resync {
            resync.need_block(file, offset, length);
        }
    }

    fn acknowledged(&self, seq: u64) {
        if let Some(resync) = &self.resync {
            resync.acknowledged(seq);
        }
    }

    fn notified(&self, notice: &[u8]) -> Result<(), WireError> {
        let mut heard = self.heard.lock();
        match notice::decode(notice)? {
            ToPrimary::Marks(marks) => heard.marks.add_all(&marks),
            ToPrimary::MarksEnd(shared) => heard.marks_end = Some(shared),
            ToPrimary::Checkpointed { id, is_durable } => {
                heard.checkpointed = Some((id, is_durable))
            }
            ToPrimary::Findings(findings) => heard.findings = Some(findings),
            ToPrimary::Leaving => heard.is_wanted = true,
        }
        self.changed.notify_all();
        Ok(())
    }

    fn session_ended(&self) {
        self.heard.lock().is_over = true;
        self.changed.notify_all();
        if let Some(resync) = &self.resync {
            resync.session_ended();
        }
    }
}
