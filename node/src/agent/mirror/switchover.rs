//! A switchover from its request to its record: who asked for it and why, and how long the stop took.

use consensus::state::{Command, Epoch, MirrorRecord, Proposal};
use evidence::{Cause, Evidence, Shutdown};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::context::Context;
use crate::agent::app::supervisor::Supervision;
use crate::agent::requests::{Asker, SwapRefused, answer};
use crate::core::mirror::hand_over::Ending;

type Done = oneshot::Sender<Result<Epoch, SwapRefused>>;

/// The switchover that is asked for, and what the record of the next hand-over will say.
#[derive(Default)]
pub(super) struct Switchover {
    /// The epoch that it ends, and the caller that waits for that.
    pending: Option<(Epoch, Done)>,
    asked: Option<(Epoch, Asker)>,
    /// Why this server gives away the role that it has at this epoch, when no person has asked.
    cause: Option<(Epoch, Cause)>,
    /// When the application was told to stop; `None` once it is started again.
    stop_began: Option<Instant>,
}

impl Switchover {
    /// The epoch that the pending switchover ends.
    pub(super) fn epoch(&self) -> Option<Epoch> {
        self.pending.as_ref().map(|(epoch, _)| *epoch)
    }

    pub(super) fn is_pending(&self) -> bool {
        self.pending.is_some()
    }

    /// Asks for a switchover for which no caller waits.
    pub(super) fn begin(&mut self, epoch: Epoch) {
        self.pending = Some((epoch, oneshot::channel().0));
    }

    /// Takes the request of a person or a script, or refuses it.
    pub(super) fn on_request(
        &mut self,
        cx: &Context,
        mut supervision: Supervision<'_>,
        done: Done,
        asker: Asker,
    ) {
        let refused = match cx.record() {
            Some(record) if asker.is_stale_at(record.epoch) => SwapRefused::Overtaken,
            Some(record) if record.primary != Some(cx.me()) => SwapRefused::NotPrimary,
            Some(record) if record.in_sync.len() < 2 => SwapRefused::NoSecondary,
            Some(record) if self.epoch() == Some(record.epoch) => SwapRefused::UnderWay {
                at: record.epoch,
                by: self
                    .person(record.epoch)
                    .map_or_else(|| cx.member.author(), |first| first.author.clone()),
            },
            Some(record) => {
                let script = asker.script();
                let cause =
                    |script: &String| Cause::Failure(format!("requested by the script {script}"));
                self.cause = script.as_ref().map(|script| (record.epoch, cause(script)));
                if supervision.counts(script, "the other server takes over") {
                    self.pending = Some((record.epoch, done));
                    self.asked = Some((record.epoch, asker));
                    return;
                }
                SwapRefused::GivenUp
            }
            None => SwapRefused::NotPrimary,
        };
        answer(done, Err(refused));
    }

    /// Ends a switchover whose epoch is over, and answers its caller.
    pub(super) fn follow(&mut self, cx: &Context, record: Option<&MirrorRecord>) {
        let epoch = record.map(|record| record.epoch);
        if let Some((at, done)) = self.pending.take_if(|(at, _)| Some(*at) != epoch) {
            let result = match record {
                Some(record) if record.primary != Some(cx.me()) => Ok(record.epoch),
                Some(record) if record.in_sync.len() < 2 => Err(SwapRefused::Unconfirmed),
                Some(_) | None => Err(SwapRefused::Overtaken),
            };
            tracing::info!(module = %cx.module, "the switchover requested at epoch {at} is over");
            answer(done, result);
        }
    }

    /// Ends the pending switchover before it has stopped anything.
    pub(super) fn refuse(&mut self, why: SwapRefused) {
        (self.asked, self.cause) = (None, None);
        if let Some((_, done)) = self.pending.take() {
            answer(done, Err(why));
        }
    }

    pub(super) fn set_cause(&mut self, epoch: Epoch, cause: Cause) {
        self.cause = Some((epoch, cause));
    }

    /// Forgets the cause unless a switchover is pending, because a move that was called off does not explain a later one at the same epoch.
    pub(super) fn forget_cause(&mut self) {
        if !self.is_pending() {
            self.cause = None;
        }
    }

    pub(super) fn cause(&self, epoch: Epoch) -> Option<Cause> {
        let (at, cause) = self.cause.as_ref()?;
        (*at == epoch).then(|| cause.clone())
    }

    /// Notes that the application is told to stop.
    pub(super) fn note_stop(&mut self) {
        self.stop_began.get_or_insert_with(Instant::now);
    }

    /// Notes that the module starts here again.
    pub(super) fn note_start(&mut self) {
        self.stop_began = None;
    }

    /// The proposal that ends `epoch`, in the name of the person who has asked for that, if one has.
    pub(super) fn proposal(
        &self,
        cx: &Context,
        command: Command,
        epoch: Epoch,
        ending: Ending,
        cause: Option<Cause>,
    ) -> Proposal {
        let stop_ms = self
            .stop_began
            .map(|began| began.elapsed().as_millis() as u64);
        let asker = self.person(epoch);
        let evidence = Evidence {
            cause: cause.unwrap_or_default(),
            shutdown: Some(match ending.is_confirmed || ending.is_clean {
                true => Shutdown::Orderly(stop_ms),
                false => Shutdown::Abrupt,
            }),
            errand: asker.and_then(|asker| asker.errand.clone()),
        };
        let evidence = evidence.to_string();
        match asker {
            Some(asker) => cx.member.proposal_by(command, &asker.author, &evidence),
            None => cx.member.proposal(command, &evidence),
        }
    }

    /// The person who has asked to end `epoch`.
    fn person(&self, epoch: Epoch) -> Option<&Asker> {
        let (at, asker) = self.asked.as_ref()?;
        (*at == epoch && !asker.is_script && !asker.author.is_empty()).then_some(asker)
    }
}
