//! Starts units and containers with the last settings that have worked (`protect::fallback`), but only with proof: the present settings
//! have failed to start twice here and have started nowhere, and the earlier ones then start.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use module::{Configuration, Matching};
use parking_lot::Mutex;
use protect::coverage::Coverage;
use protect::fallback::starts::{Digest, JudgeStart, Start};
use protect::fallback::{ConcludeTrial, Revert, has_reversal};

use super::Workloads;
use crate::shell::blocking::blocking;
use crate::shell::task;

/// Lines for the module's log, or why the application did not start.
type Started = Result<Vec<String>, String>;

#[derive(Clone)]
pub(super) struct Fallback {
    root: PathBuf,
    module: String,
    matching: Matching,
    futile: Arc<Mutex<Futile>>,
}

/// The earlier settings have failed too. Each further trial saves files and may disturb an edit, so they become rarer.
#[derive(Default)]
struct Futile {
    trials: u32,
    /// The failed starts that pass before the next one.
    skips: u32,
}

/// What [`start_with_proof`] does to an application.
trait Application {
    async fn start(&self) -> Started;
    async fn restart(&self) -> Started;
    async fn judge(&self, is_trial: bool) -> Start;
    /// Returns whether the settings have changed.
    async fn revert(&self, failed: Digest) -> bool;
    async fn conclude(&self, has_worked: bool);
}

async fn start_with_proof(application: &impl Application, futile: &Mutex<Futile>) -> Started {
    let first = application.start().await;
    let verdict = application.judge(false).await;
    let Start::Failed(failed) = verdict else {
        if verdict == Start::Worked {
            *futile.lock() = Futile::default();
        }
        return first;
    };
    if let futile @ Futile { skips: 1.., .. } = &mut *futile.lock() {
        futile.skips -= 1;
        return first;
    }
    let second = application.restart().await;
    if application.judge(false).await != verdict {
        return second;
    }
    if !application.revert(failed).await {
        application.conclude(false).await;
        return second;
    }
    let earlier = application.restart().await;
    let has_worked = earlier.is_ok() && application.judge(true).await == Start::Worked;
    application.conclude(has_worked).await;
    if has_worked {
        return earlier;
    }
    {
        let mut futile = futile.lock();
        futile.trials += 1;
        futile.skips = 4_u32.saturating_pow(futile.trials);
    }
    // The other parts may serve although one has failed, so they get the operator's settings again.
    second?;
    application.restart().await
}

impl Fallback {
    pub(super) fn of(root: &Path, module: &str, configuration: &Configuration) -> Option<Fallback> {
        configuration.matching.follows.then(|| Fallback {
            root: root.to_owned(),
            module: module.to_owned(),
            matching: Coverage::of(configuration).matching,
            futile: Arc::default(),
        })
    }

    pub(super) async fn start(&self, workloads: &Workloads) -> Started {
        self.conclude(false).await;
        start_with_proof(&(self, workloads), &self.futile).await
    }

    /// Ends the trial of the earlier settings, if one is open. A stop or a crash may have interrupted it.
    pub(super) async fn conclude(&self, has_worked: bool) {
        let Fallback {
            root,
            module,
            matching,
            ..
        } = self.clone();
        let conclude = ConcludeTrial {
            module: module.clone(),
            matching,
            has_worked,
            backup: task::backup_directory(),
        };
        if blocking(move || has_reversal(&root, &module)).await
            && let Err(why) = task::run_attached(&self.root, conclude).await
        {
            tracing::warn!(
                module = self.module,
                why,
                "could not end the trial of the earlier settings"
            );
        }
    }
}

impl Application for (&Fallback, &Workloads) {
    async fn start(&self) -> Started {
        self.1.start_each().await
    }

    async fn restart(&self) -> Started {
        for workload in &self.1.all {
            workload.reset().await;
        }
        self.start().await
    }

    async fn judge(&self, is_trial: bool) -> Start {
        let Fallback { root, module, .. } = self.0;
        let judge = JudgeStart {
            module: module.clone(),
            matching: self.0.matching.clone(),
            is_trial,
        };
        task::run_attached(root, judge).await.unwrap_or_else(|why| {
            tracing::info!(module, why, "could not record the settings of this start");
            Start::Undecided
        })
    }

    async fn revert(&self, failed: Digest) -> bool {
        let Fallback { root, module, .. } = self.0;
        let revert = Revert {
            module: module.clone(),
            matching: self.0.matching.clone(),
            failed,
            backup: task::backup_directory(),
        };
        let reverted = task::run_attached(root, revert).await;
        match &reverted {
            Ok(true) => tracing::warn!(
                module,
                "the application has failed to start twice; trying the last settings with which it did"
            ),
            Ok(false) => {}
            Err(why) => tracing::warn!(module, why, "could not restore the last working settings"),
        }
        reverted == Ok(true)
    }

    async fn conclude(&self, has_worked: bool) {
        self.0.conclude(has_worked).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each start takes the next letter: `w` works, `f` fails, `e` fails after an edit, `x` exits although its start has succeeded,
    /// and `k` is killed.
    struct Script {
        outcomes: Mutex<std::str::Chars<'static>>,
        calls: Mutex<String>,
    }

    impl Application for Script {
        async fn start(&self) -> Started {
            let outcome = self.outcomes.lock().next().unwrap();
            self.calls.lock().push(outcome);
            match outcome {
                'w' | 'x' => Ok(Vec::new()),
                _ => Err("failed".to_owned()),
            }
        }

        async fn restart(&self) -> Started {
            self.start().await
        }

        async fn judge(&self, _: bool) -> Start {
            match self.calls.lock().chars().last().unwrap() {
                'w' => Start::Worked,
                'f' | 'x' => Start::Failed([0; 32]),
                'e' => Start::Failed([1; 32]),
                _ => Start::Undecided,
            }
        }

        async fn revert(&self, _: Digest) -> bool {
            self.calls.lock().push_str(" revert ");
            true
        }

        async fn conclude(&self, has_worked: bool) {
            let call = if has_worked { " keep " } else { " undo " };
            self.calls.lock().push_str(call);
        }
    }

    #[tokio::test]
    async fn earlier_settings_stay_only_after_two_failures_and_a_start() {
        for (outcomes, expected) in [
            ("w", "w"),
            ("k", "k"),
            ("fw", "fw"),
            ("fk", "fk"),
            ("fe", "fe"),
            ("ffw", "ff revert w keep "),
            ("xxw", "xx revert w keep "),
            ("ffk", "ff revert k undo "),
            ("xxxx", "xx revert x undo x"),
            ("fffffffffw", "ff revert f undo ffffff revert w keep "),
        ] {
            let (futile, script) = (
                Mutex::default(),
                Script {
                    outcomes: Mutex::new(outcomes.chars()),
                    calls: Mutex::default(),
                },
            );
            let mut result = Ok(Vec::new());
            while !script.outcomes.lock().as_str().is_empty() {
                result = start_with_proof(&script, &futile).await;
            }
            assert_eq!(*script.calls.lock(), expected);
            assert_eq!(result.is_ok(), outcomes.ends_with(['w', 'x']), "{outcomes}");
        }
    }
}
