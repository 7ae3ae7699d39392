//! Why a copy cannot be brought up to date, or must not lead, as its sessions reported it.

use std::sync::Arc;
use std::time::Duration;

use fs_mirror::secondary::session::{ApplyError, EndCause};
use parking_lot::Mutex;
use tokio::time::Instant;

/// A session that ended because the disk was full would end so again, so the primary has to wait this long for the next one.
const ROOM_PATIENCE: Duration = Duration::from_secs(5);

/// Calls that hung with a disk get this time to end before the copy is compared.
const AFTER_STALL: Duration = Duration::from_secs(3);

/// Shared between the agent and the threads of its sessions.
#[derive(Clone, Default)]
pub(crate) struct CopyTrouble(Arc<Mutex<Troubles>>);

#[derive(Default)]
struct Troubles {
    told: Option<ReportedTrouble>,
    /// Why a received change was not applied.
    failure: Option<String>,
    /// Says which disk hangs or rejects writes right now.
    stall: Option<String>,
    /// When the last test write finished, and its error.
    probe: Option<(Instant, Option<String>)>,
}

struct ReportedTrouble {
    text: String,
    /// The agent refuses sessions until then.
    not_before: Instant,
}

impl CopyTrouble {
    /// A session ended.
    pub(crate) fn note(&self, cause: &EndCause) {
        let wait = match cause {
            EndCause::NotApplied {
                error: ApplyError::NoRoom { .. },
                ..
            } => ROOM_PATIENCE,
            EndCause::NotApplied { .. } | EndCause::NotDurable(_) => Duration::ZERO,
            EndCause::Finished | EndCause::Link(_) | EndCause::Silent { .. } => return,
        };
        let text = match cause {
            EndCause::NotApplied {
                seq,
                subject,
                error,
            } => {
                let text = match subject {
                    Some(subject) if error.is_limit_of_disk() => format!(
                        "its file system cannot store {subject}: {error}; the copy recovers automatically when this file system can, or the primary no longer has it"
                    ),
                    Some(subject) => format!("{subject}: {error}"),
                    None => error.to_string(),
                };
                let failure = format!("change {seq} of the primary could not be applied: {text}");
                self.0.lock().failure = Some(failure);
                text
            }
            other => other.to_string(),
        };
        self.set(text, wait);
    }

    /// A session did not begin, for a reason of this server.
    pub(crate) fn note_refused(&self, text: &str) {
        self.set(text.to_owned(), Duration::ZERO);
    }

    /// A disk of this copy hangs. Unlike a failure, that loses nothing, and counts only while it lasts.
    pub(super) fn note_stall(&self, text: &str) {
        self.0.lock().stall = Some(text.to_owned());
    }

    pub(super) fn note_probe(&self, error: Option<String>) {
        self.0.lock().probe = Some((Instant::now(), error));
    }

    pub(super) fn probe(&self) -> Option<(Instant, Option<String>)> {
        self.0.lock().probe.clone()
    }

    pub(super) fn end_stall(&self) {
        if self.stall().is_some() {
            self.set("its disk accepts writes again".to_owned(), AFTER_STALL);
            self.0.lock().stall = None;
        }
    }

    pub(super) fn stall(&self) -> Option<String> {
        self.0.lock().stall.clone()
    }

    fn set(&self, text: String, wait: Duration) {
        let not_before = Instant::now() + wait;
        self.0.lock().told = Some(ReportedTrouble { text, not_before });
    }

    /// The copy is whole.
    pub(crate) fn clear(&self) {
        self.0.lock().told = None;
    }

    /// True while it is too early for another session.
    pub(crate) fn is_fresh(&self) -> bool {
        let troubles = self.0.lock();
        troubles.stall.is_some()
            || troubles
                .told
                .as_ref()
                .is_some_and(|told| Instant::now() < told.not_before)
    }

    /// The text for operators.
    pub(crate) fn text(&self) -> Option<String> {
        self.stall()
            .or_else(|| self.0.lock().told.as_ref().map(|told| told.text.clone()))
    }

    /// Why this copy may lack acknowledged writes, so that it must not lead while another one counts. Kept in memory only, because a copy
    /// that had only received its last writes loses its right to lead when its daemon starts anew (R16).
    pub(crate) fn failure(&self) -> Option<String> {
        self.0.lock().failure.clone()
    }

    /// Forgets the failure, because this copy is compared before it counts again, or because no other copy counts.
    pub(super) fn forget_failure(&self) {
        self.0.lock().failure = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn not_applied() -> EndCause {
        let errno = rustix::io::Errno::IO;
        let operation = "write to file";
        EndCause::NotApplied {
            seq: 7,
            subject: None,
            error: ApplyError::System { operation, errno },
        }
    }

    #[test]
    fn what_the_disk_cannot_store_is_named() {
        let trouble = CopyTrouble::default();
        trouble.note(&EndCause::NotApplied {
            seq: 7,
            subject: Some("\"/srv/a\"".to_owned()),
            error: ApplyError::System {
                operation: "write to file",
                errno: rustix::io::Errno::FBIG,
            },
        });
        let text = trouble.text().unwrap();
        assert!(
            text.starts_with(
                "its file system cannot store \"/srv/a\": write to file: File too large"
            ),
            "{text}"
        );
    }

    #[test]
    fn a_disk_that_hangs_keeps_sessions_out_and_leaves_no_failure() {
        let trouble = CopyTrouble::default();
        trouble.end_stall();
        assert!(!trouble.is_fresh());
        trouble.note_stall("it hangs");
        trouble.clear();
        assert!(trouble.is_fresh());
        assert_eq!(trouble.text().as_deref(), Some("it hangs"));
        trouble.end_stall();
        assert!(trouble.is_fresh());
        assert_eq!((trouble.stall(), trouble.failure()), (None, None));
    }

    /// Goal: `skcli` stops showing the trouble at the next look at a record that names this copy, but the copy still must not lead.
    #[test]
    fn a_copy_that_failed_to_apply_stays_unfit_until_it_does_not_count() {
        let trouble = CopyTrouble::default();
        trouble.note(&EndCause::Finished);
        assert_eq!((trouble.text(), trouble.failure()), (None, None));
        trouble.note(&not_applied());
        trouble.clear();
        assert_eq!(trouble.text(), None);
        let failure = trouble.failure().unwrap();
        assert!(failure.starts_with("change 7 of the primary could not be applied: write to file"));
        trouble.note(&EndCause::Finished);
        assert_eq!(trouble.failure(), Some(failure));
        trouble.forget_failure();
        assert_eq!(trouble.failure(), None);
    }
}
