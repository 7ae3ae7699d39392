//! Notices that a module which `<module>` names has started anew. This application has lost its connections to it then, although the
//! resource may never have been down.

use std::sync::Arc;
use std::time::Duration;

use checkers::Reason;
use module::{Checker, Probe};
use tokio::task::JoinSet;

use super::programs::ModulePrograms;
use super::remote::AskServer;

/// Time from one look to the next. No restart is missed, because the looks compare the times of the starts.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Watches the modules that this one depends on.
#[derive(Default)]
pub(crate) struct Restarts {
    /// Reaches the other servers.
    pub(super) ask: Option<AskServer>,
    /// One for each module; it ends when that module has restarted.
    tasks: Option<JoinSet<Reason>>,
}

impl Restarts {
    /// Begins to watch, unless that is under way. The starts before this call do not count.
    pub(super) fn watch(&mut self, checkers: &[Checker], programs: &Arc<ModulePrograms>) {
        if self.tasks.is_some() {
            return;
        }
        let tasks = self.tasks.insert(JoinSet::new());
        for checker in checkers {
            let Probe::Module { name, host, .. } = checker.probe.clone() else {
                continue;
            };
            let (programs, ask) = (Arc::clone(programs), self.ask.clone());
            let reason = Reason {
                label: "module_restart".to_owned(),
                text: format!("module {name} was started again"),
                resources: vec![checker.resource.clone()],
            };
            tasks.spawn(async move {
                restarted(LOOK_EVERY, || {
                    programs.start_of(&name, host.as_deref(), ask.as_ref())
                })
                .await;
                reason
            });
        }
    }

    pub(super) fn end(&mut self) {
        self.tasks = None;
    }

    /// True while a module is watched.
    pub(super) fn is_watching(&self) -> bool {
        self.tasks.as_ref().is_some_and(|tasks| !tasks.is_empty())
    }

    /// The restart that has happened, if one has.
    pub(super) fn take(&mut self) -> Option<Reason> {
        let ended = self.tasks.as_mut()?.try_join_next()?;
        self.end();
        ended.ok()
    }
}

/// Returns when `start` has named two different times.
async fn restarted<F: Future<Output = Option<u64>>>(every: Duration, start: impl Fn() -> F) {
    let mut first = None;
    while start()
        .await
        .is_none_or(|at| *first.get_or_insert(at) == at)
    {
        tokio::time::sleep(every).await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[tokio::test]
    async fn neither_a_first_start_nor_a_lost_answer_is_a_restart() {
        let answers = RefCell::new([None, Some(7), None, Some(7), Some(9)].into_iter());
        restarted(Duration::ZERO, || {
            std::future::ready(answers.borrow_mut().next().unwrap())
        })
        .await;
        assert_eq!(answers.borrow().len(), 0);
    }
}
