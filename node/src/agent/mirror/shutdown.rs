//! The daemon stops, and waits until nothing of the module runs here.

use tokio::sync::oneshot;

use crate::agent::app::scripts::Application;

/// The daemon's request to leave.
#[derive(Default)]
pub(super) struct Shutdown {
    done: Option<oneshot::Sender<()>>,
    is_overdue: bool,
}

impl Shutdown {
    /// `is_overdue`: the daemon has waited long enough, so no script is waited for from now on.
    pub(super) fn ask(&mut self, done: oneshot::Sender<()>, is_overdue: bool) {
        self.done = Some(done);
        self.is_overdue |= is_overdue;
    }

    pub(super) fn is_asked(&self) -> bool {
        self.done.is_some()
    }

    pub(super) fn is_overdue(&self) -> bool {
        self.is_overdue
    }

    /// True when the last script of a module that has stopped here has run, or is not waited for; otherwise starts it.
    pub(super) fn is_at_rest(&self, application: &mut Application) -> bool {
        self.is_overdue || !application.poststop()
    }

    /// Answers the daemon. False while a last script runs, or when nobody waits for the answer any more.
    pub(super) fn finish(&mut self, application: &mut Application) -> bool {
        self.is_at_rest(application) && self.done.take().is_some_and(|done| done.send(()).is_ok())
    }
}
