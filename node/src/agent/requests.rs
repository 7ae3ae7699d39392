//! Requests of the daemon, the services and the peer to an agent, and its answers.

use api::v1::{Counting, FailuresReply};
use consensus::state::Epoch;
use fs_mirror::{Hello, Link};
use tokio::sync::oneshot;

/// A request to an agent.
pub enum Request {
    /// Hand over to the in-sync secondary.
    Swap {
        /// Receives the new epoch when the role has moved, or the reason why it did not.
        done: oneshot::Sender<Result<Epoch, SwapRefused>>,
        /// Who asks.
        asker: Asker,
    },
    /// Stop and start the application here.
    Restart {
        /// Receives the result once the application was started again.
        done: oneshot::Sender<Result<(), RestartRefused>>,
        /// Who asks.
        asker: Asker,
    },
    /// The daemon stops: end the application in order, let the other server lead.
    Leave {
        /// Notified when nothing of the module runs here any more.
        done: oneshot::Sender<()>,
    },
    /// The daemon stops and has waited long enough: end the application by force.
    LeaveAtOnce {
        /// Notified when nothing of the module runs here any more.
        done: oneshot::Sender<()>,
    },
    /// The primary is about to stop the module everywhere, or has started it again meanwhile.
    StopLast {
        /// True: stop after the primary has ended instead of taking over.
        rests: bool,
        /// Notified when the agent knows it.
        done: oneshot::Sender<()>,
    },
    /// Let the failover rules act, or not.
    SwitchCheckers {
        /// They do not act from now on.
        is_off: bool,
    },
    /// Read or change the count of failures that `maxloop` limits.
    CountFailures {
        /// The change.
        counting: Counting,
        /// Receives the count after it.
        done: oneshot::Sender<FailuresReply>,
    },
    /// A script of a farm lets new clients come, or not.
    Traffic {
        /// They may come from now on.
        is_open: bool,
    },
    /// Put a line into the log of the module.
    Note {
        /// The line.
        text: String,
    },
    /// Open the copy of a stopped module.
    OpenCopy {
        /// Notified when the report has the copy. It stays open until the value that is sent is dropped.
        done: oneshot::Sender<oneshot::Receiver<()>>,
    },
    /// Package scripts are about to run.
    PackageUpdate {
        /// dpkg is about to exit.
        is_done: bool,
        /// Dropped when they can write to the directories.
        done: oneshot::Sender<()>,
    },
    /// The guest of the module is about to migrate to this standby.
    ExpectGuest {
        /// Receives the result once its disks can be opened.
        done: oneshot::Sender<Result<(), String>>,
    },
    /// The primary opened its stream to this copy.
    Session {
        /// The connection; the hello was read from it.
        link: Link,
        /// The greeting of the primary.
        hello: Hello,
    },
}

/// The caller of a switchover or a restart.
#[derive(Clone, Default)]
pub struct Asker {
    /// A person, or a script.
    pub author: String,
    /// `maxloop` counts the request of a script of the module, and begins anew when a person asks.
    pub is_script: bool,
    /// The request is refused at another epoch.
    pub expected: Option<Epoch>,
    /// The number that the evidence of the switchover records.
    pub errand: Option<String>,
}

impl Asker {
    pub(super) fn script(&self) -> Option<String> {
        self.is_script.then(|| self.author.clone())
    }

    pub(super) fn is_stale_at(&self, epoch: Epoch) -> bool {
        self.expected.is_some_and(|expected| expected != epoch)
    }
}

/// Why a switchover was not done.
#[derive(Debug, thiserror::Error)]
pub enum SwapRefused {
    /// Only a primary can hand over.
    #[error("this server is not the primary of the module")]
    NotPrimary,
    /// No server could take over without losing writes.
    #[error("no secondary is in sync")]
    NoSecondary,
    /// The other server would not start the application.
    #[error("the other server would refuse it, because {0} of the same exclusive group runs there")]
    Excluded(String),
    /// Scripts of the module have asked too often, which exceeds the restart limit.
    #[error("the application has failed on this server more often than maxloop allows")]
    GivenUp,
    /// The role moved, or the application came back here, before the switchover was committed.
    #[error("the role changed before the switchover was committed")]
    Overtaken,
    /// The secondary was dropped during the switchover.
    #[error(
        "the secondary did not confirm that it has everything, so it was dropped, and the application starts again on the same server"
    )]
    Unconfirmed,
    /// The guest could not be moved.
    #[error("the guest stays where it is: {0}")]
    GuestStays(String),
    /// Somebody else was faster.
    #[error("a switchover is under way already")]
    UnderWay {
        /// The epoch that it ends.
        at: Epoch,
        /// The person who asked for it, or this server.
        by: String,
    },
}

/// Why the application was not restarted.
#[derive(Debug, thiserror::Error)]
pub enum RestartRefused {
    /// Only the server that runs the application can restart it.
    #[error("the application does not run on this server")]
    NotServing,
    /// A restart would interrupt the transfer of its memory.
    #[error("its guest is moving to the other server")]
    GuestMoves,
    /// The stop or start script failed; the module's log has its output.
    #[error("the application could not be restarted; see the log of the module")]
    Failed,
}

/// Answers a caller that may be gone.
pub(super) fn answer<T>(done: oneshot::Sender<T>, result: T) {
    if done.send(result).is_err() {
        tracing::debug!("the caller no longer waits for this response");
    }
}
