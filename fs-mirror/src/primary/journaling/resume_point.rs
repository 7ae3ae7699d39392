//! The primary's half of a resume point. The resync continues while both servers sync.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{self, JoinHandle};

use super::Journaling;
use crate::fs::shipping::{Completion, Shipping as _};
use crate::journal::{Generation, Remainder, Snapshot};
use crate::stream::notice::ToSecondary;

impl<C: Completion> Journaling<C> {
    pub(in crate::primary) fn can_begin_resume_point(&self) -> bool {
        self.resume_point
            .lock()
            .as_ref()
            .is_none_or(JoinHandle::is_finished)
            && !self.has_refused.load(Ordering::Acquire)
            && self.copy.is_fit_for_resume_point()
    }

    pub(in crate::primary) fn begin_resume_point(
        self: &Arc<Self>,
        snapshot: Option<Arc<Snapshot>>,
        remainder: impl FnOnce() -> Option<Remainder>,
    ) {
        let journal = &self.copy.journal;
        let is_possible =
            || self.replicator.session() == self.session && self.copy.is_fit_for_resume_point();
        let Some(generation) = journal.begin(is_possible) else {
            return;
        };
        let (journaling, remainder) = (Arc::clone(self), remainder());
        let store = move || {
            if let Some(remainder) = remainder {
                journaling.store_resume_point(generation, remainder, snapshot.as_deref());
            }
            journaling.copy.journal.cancel(generation);
        };
        // Without a thread there is no resume point this time.
        *self.resume_point.lock() = thread::Builder::new()
            .name("mirror-journal".into())
            .spawn(store)
            .ok();
    }

    fn store_resume_point(
        &self,
        generation: Generation,
        remainder: Remainder,
        snapshot: Option<&Snapshot>,
    ) {
        let Some(stamp) = self.sync_for(generation) else {
            return;
        };
        self.copy.record_examined();
        let agree = || {
            let is_agreed = self.agree(generation, stamp, ToSecondary::ResumePoint);
            self.has_refused.store(!is_agreed, Ordering::Release);
            is_agreed
        };
        if let Err(error) = self
            .copy
            .journal
            .store_resume_point(generation, remainder, snapshot, agree)
        {
            tracing::info!(module = self.copy.module(), %error, "could not save the progress of the resync: after an interruption it repeats more work");
        }
    }
}
