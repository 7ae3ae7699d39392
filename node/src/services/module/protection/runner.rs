//! Runs the stored plans of `crates/node-core/src/cluster/operation.rs`, for a command or after an interruption.

use std::sync::Arc;
use std::time::Duration;

use consensus::state::{ModuleName, Note};
use protect::application::Application;
use tokio::sync::Mutex;

use super::proposal::Proposal;
use crate::core::cluster::maintenance::{JsonDocument as _, Maintenance};
use crate::core::cluster::operation::{Action, Failure, Operation, View};
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::module::maintenance::documents::Editor;
use crate::services::rpc::lookup::newest_state;
use crate::services::rpc::refusal::Refusal;

pub(super) const UNFINISHED: &str = "the operation is not finished; repeat the command to continue";
pub(super) const RETRY_AFTER: Duration = Duration::from_secs(3);

/// One change at a time. A command that is repeated after Ctrl-C waits for the first one.
pub(super) static TURN: Mutex<()> = Mutex::const_new(());

pub(super) struct Runner {
    pub(super) daemon: Arc<Daemon>,
    pub(super) member: Arc<Member>,
    pub(super) module: ModuleName,
    pub(super) plan: Operation,
    pub(super) memory: Memory,
}

/// What the steps pass on to each other and to the command. An interruption loses it.
#[derive(Default)]
pub(super) struct Memory {
    pub(super) proposal: Option<Proposal>,
    /// The module of a guest.
    pub(super) installation: Option<api::v1::InstallRequest>,
    pub(super) application: Option<Application>,
    pub(super) lines: api::plan::Plan,
    /// Why the application does not start without Sidekick.
    pub(super) start_failure: Option<String>,
}

impl Runner {
    pub(super) fn new(
        daemon: &Arc<Daemon>,
        member: &Arc<Member>,
        module: &ModuleName,
        plan: Operation,
    ) -> Runner {
        Runner {
            daemon: Arc::clone(daemon),
            member: Arc::clone(member),
            module: module.clone(),
            plan,
            memory: Memory::default(),
        }
    }

    /// Call it with [`TURN`]. After a failure the plan stays stored if something was unreachable or late, or if it holds the application down.
    pub(super) async fn run(&mut self, is_resumed: bool) -> Result<(), Refusal> {
        let result = Box::pin(self.run_steps(is_resumed)).await;
        let stays = match &result {
            Ok(()) => false,
            Err(refusal) => {
                refusal.is_unavailable() || self.plan.holds_application(&self.view().await?)
            }
        };
        if let (true, Err(refusal)) = (stays, &result) {
            let failure = Failure {
                why: refusal.why().to_owned(),
                next: refusal.next_command().to_owned(),
            };
            // Without a quorum, the next attempt stores it.
            let _ = self
                .editor()
                .edit(None, |all: &mut Maintenance| {
                    all.operations
                        .entry(self.module.clone())
                        .and_modify(|it| it.failure = Some(failure.clone()));
                })
                .await;
        } else {
            let note = is_resumed.then(|| self.note(&result));
            // A plan that stays has nothing left to do, or ends in the same way again.
            let _ = self
                .editor()
                .edit(note, |all: &mut Maintenance| {
                    _ = all.operations.remove(&self.module)
                })
                .await;
        }
        result?;
        self.memory.start_failure.take().map_or(Ok(()), |why| {
            Err(Refusal::failed(
                "the protection was removed, but the application does not start",
                why,
            )
            .next("systemctl --failed"))
        })
    }

    async fn run_steps(&mut self, is_resumed: bool) -> Result<(), Refusal> {
        loop {
            self.store().await?;
            let done = match self.plan.next(&self.view().await?, is_resumed) {
                Action::Perform(step) => Box::pin(self.perform(step, is_resumed)).await,
                Action::Fail(why) => Err(Refusal::failed(UNFINISHED, why)),
                Action::Cancel(why) => {
                    return Err(Refusal::not_now(UNFINISHED, why).next("skcli status"));
                }
                Action::Finish => return Ok(()),
            };
            let view = self.view().await?;
            match done {
                Ok(()) => self.plan.advance(&view),
                // An operator has intervened during the step.
                Err(_)
                    if is_resumed
                        && matches!(
                            self.plan.next(&view, true),
                            Action::Cancel(_) | Action::Finish
                        ) => {}
                Err(refusal) if self.plan.undo(&view, refusal.why()) => {
                    tracing::warn!(module = %self.module, why = refusal.why(), "the application does not run as a module; undoing");
                }
                Err(refusal) => return Err(refusal),
            }
        }
    }

    pub(super) async fn store(&mut self) -> Result<(), Refusal> {
        self.plan.runner = self.member.id();
        let insert = |all: &mut Maintenance| {
            _ = all
                .operations
                .insert(self.module.clone(), self.plan.clone())
        };
        self.editor().edit(None, insert).await.map(drop)
    }

    async fn view(&self) -> Result<View, Refusal> {
        let state = newest_state(&self.member, UNFINISHED).await?;
        Ok(View::of(&state, &self.module, self.plan.server))
    }

    fn editor(&self) -> Editor<'_> {
        Editor {
            member: &self.member,
            what: UNFINISHED,
            author: &self.plan.author,
            module: None,
        }
    }

    /// Nobody waits for the result of a resumed plan, so the history gets it.
    fn note(&self, result: &Result<(), Refusal>) -> Note {
        let outcome = match (result, &self.memory.start_failure, &self.plan.undoes) {
            (Err(refusal), ..) => format!("cancelled: {}", refusal.why()),
            (_, Some(why), _) => format!("ended, but the application does not start: {why}"),
            (.., Some(why)) => format!("undone: {why}"),
            (Ok(()), None, None) => "completed".to_owned(),
        };
        let text = format!(
            "the interrupted `skcli {}` of {} was {outcome}",
            self.plan.command, self.module
        );
        Note::new(
            "operation_resumed",
            &[("module", self.module.as_str())],
            text,
        )
    }
}

/// Continues the plans whose command or daemon was interrupted.
pub(super) async fn keep_resuming(daemon: Arc<Daemon>) {
    let member = daemon.until_member().await;
    let mut applied = member.consensus.watch();
    loop {
        if !Maintenance::of(&member.state()).operations.is_empty() {
            tokio::time::sleep(RETRY_AFTER).await;
            let _turn = TURN.lock().await;
            let state = newest_state(&member, UNFINISHED).await.unwrap_or_default();
            for (module, plan) in Maintenance::of(&state).operations {
                if *member.start_is_applied().borrow()
                    && plan.is_left_to(&state, member.id())
                    && let Err(refusal) =
                        Runner::new(&daemon, &member, &module, plan).run(true).await
                {
                    tracing::debug!(%module, why = refusal.why(), "an interrupted operation was not completed");
                }
            }
        } else if applied.changed().await.is_err() {
            return;
        }
    }
}
