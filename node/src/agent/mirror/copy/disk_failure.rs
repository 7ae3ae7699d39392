//! Errors of the disk of this copy, kept apart from the tenure, because a slow disk may report them after the tenure has ended.

use tokio::sync::watch;

/// Shared between the agent, its tenures and the threads of the mounted copy.
#[derive(Clone, Default)]
pub(crate) struct DiskFailure(watch::Sender<Option<String>>);

impl DiskFailure {
    /// Notes the failure and wakes the agent. Only the first failure counts (R11): false for later ones.
    pub(crate) fn note(&self, failure: String) -> bool {
        self.0.send_if_modified(|noted| {
            let is_first = noted.is_none();
            noted.get_or_insert(failure);
            is_first
        })
    }

    /// Wakes the agent, because something other than a disk error happened to its copy.
    pub(crate) fn wake_agent(&self) {
        self.0.send_modify(|_| {});
    }

    /// True when a write or a sync of this copy failed and the copy was not compared with a whole one since.
    pub(crate) fn is_noted(&self) -> bool {
        self.0.borrow().is_some()
    }

    pub(crate) fn text(&self) -> Option<String> {
        self.0.borrow().clone()
    }

    /// Forgets the failure when a comparison of this copy begins; later failures count.
    pub(crate) fn forget(&self) {
        self.0.send_replace(None);
    }

    /// Changes when something is noted.
    pub(crate) fn changed(&self) -> watch::Receiver<Option<String>> {
        self.0.subscribe()
    }
}
