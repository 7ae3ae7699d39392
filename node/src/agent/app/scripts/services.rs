//! `restart_services`: the scripts stop and start some services, and the rest of the application goes on.

use std::time::Duration;

use tokio::task::JoinHandle;

use super::Application;
use super::runner::{Runner, left_running};
use crate::core::app::script_order::{ScriptState, entered, left};
use crate::shell::cgroup::Watch;
use crate::shell::scripts::{Run, ScriptOutcome};

impl Application {
    /// Runs the stop and start scripts of the present state with `-Services SERVICES`. The answer says why a start has failed.
    pub(crate) fn restart_services(&mut self, services: String) -> JoinHandle<Result<(), String>> {
        let restart = ServiceRestart {
            runner: self.runner.clone(),
            state: self.state,
            services,
        };
        // Scripts that do not know the argument restart everything.
        let mending = self.watched.postpone();
        tokio::spawn(async move {
            match restart.run().await {
                Ok(left_running) => {
                    mending.succeeded(left_running);
                    Ok(())
                }
                Err(why) => {
                    mending.failed();
                    Err(why)
                }
            }
        })
    }
}

struct ServiceRestart {
    runner: Runner,
    state: ScriptState,
    services: String,
}

impl ServiceRestart {
    /// Returns what the last start script has left running.
    async fn run(&self) -> Result<Option<Watch>, String> {
        let Some(user) = &self.runner.user else {
            return Ok(None);
        };
        // As at every start, the application is told PRIM also without a secondary.
        let told = if self.state == ScriptState::Alone {
            ScriptState::Prim
        } else {
            self.state
        }
        .word();
        for pair in left(self.state, ScriptState::Wait) {
            // A service that has died often cannot be stopped; its start will tell.
            if let Err(why) = self
                .script(pair.stop, [told, "STOP", "stop"], user.nice_stop_timeout)
                .await
            {
                self.runner.note(&why);
            }
        }
        let mut watch = None;
        for pair in entered(ScriptState::Wait, self.state) {
            let run = self
                .script(pair.start, ["WAIT", told, "start"], user.start_timeout)
                .await?;
            watch = left_running(&run).await;
        }
        Ok(watch)
    }

    async fn script(&self, name: &str, change: [&str; 3], limit: Duration) -> Result<Run, String> {
        let arguments = [&change[..], &["-Services", &self.services]].concat();
        let run = self
            .runner
            .scripts
            .run_in(self.state.word(), name, &arguments, limit)
            .await;
        let run = run.map_err(|error| format!("{:#}", anyhow::Error::new(error)))?;
        match run.outcome {
            ScriptOutcome::Exited { status } if !status.success() => {
                Err(format!("{name} exited with {status}"))
            }
            ScriptOutcome::TimedOut => Err(format!("{name} did not finish within {limit:?}")),
            ScriptOutcome::Exited { .. } | ScriptOutcome::Missing => Ok(run),
        }
    }
}
