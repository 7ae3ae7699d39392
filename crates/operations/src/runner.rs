//! Runs a stored plan, for a command or after an interruption.

use api::plan::Plan;
use api::refusal::Refusal;
use consensus::state::{ModuleName, Note};
use node_core::cluster::operation::{Action, Failure, Operation};
use protect::application::Application;
use protect::system::plan::Exceptions;

use crate::{Preparation, Site};

/// What was not done when a step fails.
pub const UNFINISHED: &str = "the operation is not finished; repeat the command to continue";

/// One plan on one module. Only one may run at a time on a server.
pub struct Runner<S: Site> {
    /// The cluster.
    pub site: S,
    /// The module.
    pub module: ModuleName,
    /// The steps that remain.
    pub plan: Operation,
    /// What is not stored.
    pub memory: Memory<S::Settings>,
}

/// What the steps pass on to each other and to the command. An interruption loses it.
pub struct Memory<Settings> {
    /// The input of a `protect`.
    pub preparation: Option<Preparation<Settings>>,
    /// Lines for the operator.
    pub lines: Plan,
    /// The failure that has turned a `protect` into its undo.
    pub cause: Option<Refusal>,
    /// The application as it ran before, for a comparison after its restart.
    pub(crate) application: Option<Application>,
    /// Those of the preparation, for the adoption.
    pub(crate) exceptions: Exceptions,
    /// Why the application does not start without Sidekick.
    pub(crate) start_failure: Option<String>,
}

impl<S: Site> Runner<S> {
    /// A runner that has not begun.
    pub fn new(site: S, module: &ModuleName, plan: Operation) -> Runner<S> {
        Runner {
            site,
            module: module.clone(),
            plan,
            memory: Memory {
                preparation: None,
                lines: Plan::default(),
                cause: None,
                application: None,
                exceptions: Exceptions::default(),
                start_failure: None,
            },
        }
    }

    /// `is_resumed`: the command that began the plan was interrupted. A completed undo is a success, with [`Memory::cause`] set.
    ///
    /// After a failure the plan stays stored if something was unreachable or late, or if it has left the module half changed.
    pub async fn run(&mut self, is_resumed: bool) -> Result<(), Refusal> {
        let result = Box::pin(self.run_steps(is_resumed)).await;
        // Errors are ignored here, because a plan that stays as it is has nothing left to do, or ends in the same way again.
        let _ = match &result {
            Err(refusal) if refusal.is_unavailable() || self.is_unfinished().await? => {
                let failure = Failure {
                    why: refusal.why().to_owned(),
                    next: refusal.next_command().to_owned(),
                };
                self.site.stall(failure).await
            }
            _ => {
                self.site
                    .remove(is_resumed.then(|| self.note(&result)))
                    .await
            }
        };
        result?;
        self.memory.start_failure.take().map_or(Ok(()), |why| {
            let what = "the protection was removed, but the application does not start";
            Err(Refusal::failed(what, why).next("systemctl --failed"))
        })
    }

    async fn is_unfinished(&self) -> Result<bool, Refusal> {
        let view = self.site.view(self.plan.server).await?;
        Ok(self.plan.is_unfinished(&view))
    }

    async fn run_steps(&mut self, is_resumed: bool) -> Result<(), Refusal> {
        loop {
            self.site.store(&self.plan).await?;
            let view = self.site.view(self.plan.server).await?;
            let done = match self.plan.next(&view, is_resumed) {
                Action::Perform(step) => Box::pin(self.perform(step, &view, is_resumed)).await,
                Action::Fail(why) => Err(Refusal::failed(UNFINISHED, why)),
                Action::Cancel(why) => {
                    return Err(Refusal::not_now(UNFINISHED, why).next("skcli status"));
                }
                Action::Finish => return Ok(()),
            };
            let view = self.site.view(self.plan.server).await?;
            let is_obsolete = || {
                let next = self.plan.next(&view, true);
                matches!(next, Action::Cancel(_) | Action::Finish)
            };
            match done {
                Ok(()) => self.plan.advance(&view),
                // An operator has intervened during the step.
                Err(_) if is_resumed && is_obsolete() => {}
                Err(refusal) if self.plan.undo(&view, refusal.why()) => {
                    tracing::warn!(module = %self.module, why = refusal.why(), "the application does not run as a module; undoing");
                    self.memory.cause = Some(refusal);
                }
                Err(refusal) => return Err(refusal),
            }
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
        let (command, module) = (&self.plan.command, self.module.as_str());
        let text = format!("the interrupted `skcli {command}` of {module} was {outcome}");
        Note::new("operation_resumed", &[("module", module)], text)
    }
}
