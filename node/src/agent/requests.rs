//! Requests of the daemon, the services and the peer to an agent, and its answers.

use std::time::Duration;

use api::v1::{Counting, FailuresReply};
use consensus::state::{Epoch, MirrorRecord, ServerId};
use fs_mirror::{Hello, Link, RefusalReason, Start, StreamName};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::Asker;
use super::mirror::{MirrorAgent, Role};
use crate::core::mirror::failback::MOVED_BY_FAILURE;
use crate::core::mirror::plan::Stage;

/// How long a stream may wait until this server has applied the record that its primary has.
const RECORD_PATIENCE: Duration = Duration::from_millis(700);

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
    /// The primary opened its stream to this copy.
    Session {
        /// The connection; the hello was read from it.
        link: Link,
        /// The greeting of the primary.
        hello: Hello,
    },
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
    /// Scripts of the module have asked too often, so it stops here, and the other server takes over.
    #[error(
        "the module stops on this server, because it has failed more often than maxloop allows"
    )]
    GivenUp,
    /// The role moved, or the application came back here, before the switchover was committed.
    #[error("the role changed before the switchover was committed")]
    Overtaken,
    /// The secondary was dropped during the switchover.
    #[error(
        "the secondary did not confirm that it has everything, so it was dropped, and the application starts again on the same server"
    )]
    Unconfirmed,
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
    /// The stop or start script failed; the module's log has its output.
    #[error("the application could not be restarted; see the log of the module")]
    Failed,
}

impl MirrorAgent {
    pub(super) fn on_request(&mut self, request: Request) {
        match request {
            Request::Swap { done, asker } => self.on_swap(done, asker),
            Request::Restart { done, asker } => self.on_restart(done, asker),
            Request::Leave { done } => self.leaving = Some(done),
            Request::LeaveAtOnce { done } => {
                tracing::warn!(module = %self.module, "the application did not end in time: ending it by force");
                self.leaving = Some(done);
                self.is_leave_overdue = true;
                if !matches!(self.local, Role::Primary(_)) {
                    self.installed.application.leave_at_once();
                }
            }
            Request::StopLast { rests, done } => self.on_stop_last(rests, done),
            Request::SwitchCheckers { is_off } => {
                let now = self.now();
                self.installed.checks.switch(is_off, now);
            }
            Request::CountFailures { counting, done } => {
                answer(done, self.supervision().count(counting))
            }
            // The service refuses it for a mirror.
            Request::Traffic { .. } => {}
            Request::Note { text } => self.installed.application.note(&text),
            Request::Session { link, hello } => self.on_session(link, hello),
        }
    }

    fn on_swap(&mut self, done: oneshot::Sender<Result<Epoch, SwapRefused>>, asker: Asker) {
        let me = self.member.id();
        let refused = match self.record() {
            Some(record) if asker.is_stale_at(record.epoch) => SwapRefused::Overtaken,
            Some(record) if record.primary != Some(me) => SwapRefused::NotPrimary,
            Some(record) if record.in_sync.len() < 2 => SwapRefused::NoSecondary,
            Some(record)
                if self
                    .swap
                    .as_ref()
                    .is_some_and(|(at, _)| *at == record.epoch) =>
            {
                let person = self.hand_over.person(record.epoch);
                SwapRefused::UnderWay {
                    at: record.epoch,
                    by: person.map_or_else(
                        || format!("server {}", self.member.name()),
                        |first| first.author.clone(),
                    ),
                }
            }
            Some(record) => {
                let script = asker.script();
                self.supervisor.moves_because = script.as_ref().map(|script| {
                    (
                        record.epoch,
                        format!("{MOVED_BY_FAILURE}the script {script} asks"),
                    )
                });
                if self
                    .supervision()
                    .counts(script, "the other server takes over")
                {
                    self.swap = Some((record.epoch, done));
                    self.hand_over.asked = Some((record.epoch, asker));
                    return;
                }
                SwapRefused::GivenUp
            }
            None => SwapRefused::NotPrimary,
        };
        answer(done, Err(refused));
    }

    fn on_restart(&mut self, done: oneshot::Sender<Result<(), RestartRefused>>, asker: Asker) {
        if self
            .record()
            .is_some_and(|record| asker.is_stale_at(record.epoch))
        {
            return answer(done, Err(RestartRefused::NotServing));
        }
        match &self.local {
            Role::Primary(leading)
                if leading.stage() == Stage::Serving && !self.installed.application.is_busy() =>
            {
                self.supervisor.restart = Some(done);
                if self
                    .supervision()
                    .counts(asker.script(), "the application is started again")
                {
                    self.installed.application.stop();
                }
            }
            Role::Primary(_) | Role::Secondary(_) | Role::Nothing => {
                answer(done, Err(RestartRefused::NotServing));
            }
        }
    }

    /// Answers the primary's stream. Blocks until the session before has ended and the epoch is persisted.
    fn on_session(&mut self, link: Link, hello: Hello) {
        let me = self.member.id();
        let record = self.record();
        let applied = record.as_ref().map_or(0, |record| record.epoch.0);
        // A session that resumes over another link was accepted before.
        let begins = !matches!(hello.start, Start::Resume { .. });
        if begins && hello.epoch.0 > applied && matches!(self.local, Role::Secondary(_)) {
            // Wait for the record: only it says whether a force left this copy behind, whose files must then be set aside before they
            // change.
            let until = Instant::now() + RECORD_PATIENCE;
            if let Some(earlier) = self.early.replace(EarlySession { link, hello, until }) {
                self.refuse_session(earlier.link);
            }
            return;
        }
        let is_credible = hello.start != Start::Identical
            || self.cover.has_held()
                && record
                    .as_ref()
                    .is_some_and(|record| is_in_step(record, &hello, me));
        // When a record at least as new names another primary, this caller must not even end the running session.
        let is_usurped = record.as_ref().is_some_and(|record| {
            let named = record.primary.map(|primary| primary.0);
            record.epoch.0 >= hello.epoch.0 && named != Some(hello.from)
        });
        let has_no_room = self.copy_trouble.is_fresh();
        let diverged_since = record
            .as_ref()
            .and_then(|record| record.diverged.get(&me))
            .map(|since| fs_mirror::Epoch(since.0));
        match &self.local {
            Role::Secondary(secondary) if is_credible && !is_usurped && !has_no_room => {
                let accepted =
                    tokio::task::block_in_place(|| secondary.accept(link, &hello, diverged_since));
                // Once for each session: a failure of the first directory must outlast the greeting of the second.
                let is_first = StreamName::of(&hello.module).directory == 0;
                if accepted.is_ok() && is_first && hello.start == Start::Compare {
                    self.forget_failures();
                    self.cover.set_compared();
                }
                if accepted.is_ok() {
                    self.was_led = true;
                    self.note_other_leads();
                }
                self.told_session(&hello, accepted.map_err(anyhow::Error::new));
            }
            Role::Secondary(_) | Role::Nothing | Role::Primary(_) => self.refuse_session(link),
        }
    }

    fn told_session(&self, hello: &Hello, outcome: anyhow::Result<()>) {
        match outcome {
            Ok(()) => {
                tracing::info!(module = %self.module, from = hello.from, "answered the primary's stream")
            }
            Err(error) => {
                let error = format!("{error:#}");
                tracing::info!(module = %self.module, error, "could not begin a session with the primary");
                // A session that cannot resume says nothing about this copy, because the primary begins another one.
                if !matches!(hello.start, Start::Resume { .. }) {
                    self.copy_trouble.note_refused(&error);
                }
            }
        }
    }

    fn refuse_session(&self, link: Link) {
        let refused = tokio::task::block_in_place(|| link.refuse(RefusalReason::NotSecondary));
        if let Err(error) = refused {
            tracing::debug!(module = %self.module, %error, "the primary went away");
        }
    }

    /// Takes the stream that was ahead of the record, once the record is there; refuses it when that takes too long.
    pub(super) fn look_at_early_session(&mut self, record: Option<&MirrorRecord>) {
        let applied = record.map_or(0, |record| record.epoch.0);
        let is_due = |early: &mut EarlySession| {
            early.hello.epoch.0 <= applied || Instant::now() >= early.until
        };
        if let Some(early) = self.early.take_if(is_due) {
            if early.hello.epoch.0 <= applied {
                self.on_session(early.link, early.hello);
            } else {
                self.refuse_session(early.link);
            }
        }
    }
}

/// A stream from a primary that has applied a newer record than this server.
pub(crate) struct EarlySession {
    link: Link,
    hello: Hello,
    pub(super) until: Instant,
}

/// Answers a caller that may be gone.
pub(super) fn answer<T>(done: oneshot::Sender<T>, result: T) {
    if done.send(result).is_err() {
        tracing::debug!("nobody waits for this answer any more");
    }
}

/// The primary's claim that both copies are identical, checked against what is committed.
fn is_in_step(record: &MirrorRecord, hello: &Hello, me: ServerId) -> bool {
    record.epoch.0 == hello.epoch.0
        && record.identical
        && record.in_sync.contains(&me)
        && record
            .primary
            .is_some_and(|primary| primary.0 == hello.from)
}
