//! Lets this member take part, or not yet. A member that may have forgotten what it acknowledged answers no call and makes none before it
//! has heard what the others remember of it (R12). Nor does it send heartbeats, which would end the leases of its original if it is a clone
//! (R19).

use thiserror::Error;
use tokio::sync::watch;

/// Closed at the start; opened once.
#[derive(Debug)]
pub(crate) struct Admission(watch::Sender<bool>);

/// The error for other members, and for Raft, until then.
#[derive(Debug, Error)]
#[error("this member has not yet learned what the other members have recorded about it")]
pub(crate) struct NotAdmitted;

impl Admission {
    pub(crate) fn new(is_admitted: bool) -> Admission {
        Admission(watch::Sender::new(is_admitted))
    }

    pub(crate) fn open(&self) {
        self.0.send_replace(true);
    }

    pub(crate) fn is_open(&self) -> bool {
        *self.0.borrow()
    }

    pub(crate) async fn opened(&self) {
        // The sender lives as long as `self`.
        let _ = self.0.subscribe().wait_for(|is_open| *is_open).await;
    }

    /// # Errors
    /// `NotAdmitted`.
    pub(crate) fn check(&self) -> Result<(), NotAdmitted> {
        if self.is_open() {
            Ok(())
        } else {
            Err(NotAdmitted)
        }
    }
}
