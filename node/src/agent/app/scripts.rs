//! Runs the application of a module and the scripts that belong to its states, beside the agent. The module's cgroup ends them.

mod asking;
mod failures;
mod forced_stop;
mod helpers;
mod life;
mod runner;
mod services;
mod started;
#[cfg(test)]
mod tests;
mod updates;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use consensus::state::ModuleName;
use module::{Configuration, Mode, User};
use tokio::task::{JoinHandle, JoinSet};

use crate::core::app::script_order::{ScriptState, StopAction};
use crate::core::mirror::planner::ScriptActivity;
use crate::member::Member;
use crate::modules::workload::{Fence, Guarding, Workloads};
use crate::paths;
use crate::shell::cgroup::{Cgroup, CgroupError};
use crate::shell::scripts::{ScriptEnvironment, ScriptOutcome, Scripts, write_wrappers};
pub(crate) use asking::{ask_script, end_asked_scripts};
pub use failures::FailedScripts;
use forced_stop::promotion_check;
use life::{Elsewhere, Life, Watched};
use runner::{Runner, left_running};
use started::StartedMark;
use updates::Updates;

/// How long killed processes may take to go.
const KILL_DEADLINE: Duration = Duration::from_secs(10);
/// How long each stop script of a secondary may run when it takes over, because nobody is served meanwhile.
const TAKEOVER_STOP_DEADLINE: Duration = Duration::from_secs(10);
/// How long each stop script may run for an application that does not respond, and so would not shut down either.
const UNRESPONSIVE_STOP_DEADLINE: Duration = Duration::from_secs(15);
/// After this time the state warns about a start script: it may be waiting for an application that it started in the foreground.
const START_IS_SLOW: Duration = Duration::from_secs(10);

/// How long a program of a failover rule may run where the package has no `<user>`.
const HANDLER_DEADLINE: Duration = Duration::from_secs(300);

/// How scripts, or the application, have ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ScriptEnd {
    /// The application runs.
    Started,
    /// The application does not run; the text tells operators why.
    StartFailed(String),
    /// No process of the role is left.
    Stopped,
    /// The scripts that belong to a change of state have ended.
    Changed,
    /// Every process that the start script left running has ended, although nobody stopped the application.
    Died,
    /// As `Died`, but the application runs outside the module's cgroup. The text tells operators where.
    Elsewhere(String),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Work {
    /// The start script of the application.
    Start,
    /// `prestart`.
    Prestart,
    /// Scripts that the next step needs to have ended: those that stop the application or leave a state.
    Stop,
}

/// Scripts that the agent waits for.
struct UnderWay {
    work: Work,
    task: JoinHandle<(ScriptEnd, Life)>,
}

/// The environment of the programs of a package that is unpacked in `unpacked`, and how many bytes of the output of each run are kept.
pub(crate) fn environment_of(
    member: &Member,
    module: &ModuleName,
    configuration: &Configuration,
    unpacked: &Path,
) -> (ScriptEnvironment, u64) {
    let user = configuration.user.as_ref();
    let environment = ScriptEnvironment {
        module: module.to_string(),
        safe: member.paths.safekit(),
        root: member.paths.root().to_owned(),
        programs: paths::programs(),
        package: unpacked.to_owned(),
        state: member.paths.state(),
        module_state: member.paths.scripts(module),
        directories: configuration.rfs.directories.clone(),
        variables: user.map(|user| user.variables.clone()).unwrap_or_default(),
        virtual_host: configuration.virtual_host.clone(),
    };
    let logging = user.filter(|user| user.logging);
    (
        environment,
        logging.map_or(0, |user| user.log_kib_max * 1024),
    )
}

/// The application of one module on this server.
pub(crate) struct Application {
    runner: Runner,
    /// The state whose scripts have run, or are running.
    state: ScriptState,
    under_way: Option<UnderWay>,
    /// Scripts that nobody waits for: those of a secondary, and those of a primary whose secondary joins or leaves.
    beside: Option<JoinHandle<()>>,
    /// The script `update`, which changes no state.
    updating: Updates,
    /// The scripts of `<rfs scripts="on">`, and the last one that was due in this role.
    replication: Updates,
    replication_told: Option<&'static str>,
    /// Notices the end of the application.
    watched: Watched,
    /// When the start script of the application began last.
    started_at: Instant,
    /// The replicated directories.
    directories: Vec<PathBuf>,
    /// The application died before this start. If the script leaves nothing running this time, it has died again.
    has_died: bool,
    /// The start script has succeeded, and left no process in the cgroup.
    has_left_nothing: bool,
    mark: StartedMark,
    /// Limits the stop scripts until the next start.
    stop_limit: Option<Duration>,
}

impl Application {
    /// Scripts from the unpacked package, over the replicated directory.
    ///
    /// # Errors
    /// There is no cgroup v2, or it cannot be used.
    pub(crate) fn new(
        member: &Arc<Member>,
        module: &ModuleName,
        configuration: &Configuration,
        unpacked: &Path,
    ) -> Result<Self, CgroupError> {
        let (environment, log_bytes_max) = environment_of(member, module, configuration, unpacked);
        let me = member.state().name_of(member.id());
        if let Err(error) = write_wrappers(
            &environment,
            configuration.mode,
            &configuration.virtual_addresses,
            &me,
        ) {
            tracing::warn!(%module, %error, "there are no scripts for maintenance");
        }
        let cgroup = Cgroup::of_root(member.paths.root())?.child(module.as_ref())?;
        let scripts = Arc::new(Scripts::new(cgroup, environment, log_bytes_max));
        let mut application = Self::with(scripts, configuration.user.clone());
        application.runner.workloads =
            Workloads::new(member.paths.root(), module.as_ref(), Some(configuration));
        if configuration.mode == Mode::Mirror {
            let (run, state) = (member.paths.run(), member.paths.module(module));
            application.mark = StartedMark::new(&run, &state, module.as_ref());
            application.runner.is_promotion_due =
                promotion_check(Arc::clone(member), module.clone());
        }
        Ok(application)
    }

    fn with(scripts: Arc<Scripts>, user: Option<User>) -> Self {
        let present = match &user {
            Some(_) => scripts.present(),
            None => BTreeSet::new(),
        };
        let start = present
            .contains("start_prim")
            .then(|| module::start_of(&scripts.text_of("start_prim")));
        Self {
            directories: scripts.directories().to_vec(),
            runner: Runner {
                workloads: Workloads::new(scripts.root(), scripts.module(), None),
                scripts,
                user,
                present: Arc::new(present),
                last_begun: Arc::default(),
                helpers: Arc::default(),
                failures: FailedScripts::default(),
                has_tried_preparing: Arc::default(),
                action: StopAction::Stop,
                uses_manager: start == Some(module::Start::Outside),
                starts_nothing: start == Some(module::Start::Harmless),
                is_application_outside: false,
                is_promotion_due: Arc::new(|| true),
            },
            state: ScriptState::Stop,
            under_way: None,
            beside: None,
            updating: Updates::default(),
            replication: Updates::default(),
            replication_told: None,
            watched: Watched::new(Life::Unwatched),
            started_at: Instant::now(),
            has_died: false,
            has_left_nothing: false,
            mark: StartedMark::default(),
            stop_limit: None,
        }
    }

    /// Takes the scripts of `next` for future runs; scripts under way go on unchanged. A module that has a role runs `update`.
    pub(crate) fn take_scripts(&mut self, next: Application) {
        let scripts = next.runner.scripts.replacing(&self.runner.scripts);
        self.directories = next.directories;
        self.runner = Runner {
            scripts: Arc::new(scripts),
            last_begun: Arc::clone(&self.runner.last_begun),
            helpers: Arc::clone(&self.runner.helpers),
            failures: self.runner.failures.clone(),
            action: self.runner.action,
            ..next.runner
        };
        let present = &self.runner.present;
        self.runner.failures.retain(|it| present.contains(it));
        let (runner, state) = (self.runner.clone(), self.state);
        if matches!(
            state,
            ScriptState::Alone | ScriptState::Prim | ScriptState::Up
        ) {
            runner.workloads.fence(Fence::Permit);
        }
        if runner.workloads.is_used() {
            let runner = runner.clone();
            tokio::spawn(async move {
                if state == ScriptState::Stop {
                    return runner.guard(Guarding::InAddition).await;
                }
                runner.guard(Guarding::Exactly).await;
                runner.workloads.stop_each().await;
            });
        }
        if !self.is_busy() && !matches!(state, ScriptState::Stop | ScriptState::Wait) {
            self.updating.push(runner, "update", state);
        }
    }

    /// Runs `deconfig`, because the module was uninstalled.
    pub(crate) async fn deconfigure(&self) {
        self.mark.clear();
        if self.runner.present.contains("deconfig") {
            self.runner
                .optional("deconfig", ScriptState::Stop, ScriptState::Stop)
                .await;
            self.runner.kill().await;
        }
    }

    /// The state whose scripts have run, or are running.
    pub(crate) fn state(&self) -> ScriptState {
        self.state
    }

    /// What starts the application, for messages.
    pub(crate) fn starter(&self) -> &'static str {
        if self.runner.workloads.is_used() {
            "the start"
        } else {
            self.state.application().0.start
        }
    }

    /// True from the end of the start scripts until the application is told to stop.
    pub(crate) fn is_running(&self) -> bool {
        !self.is_busy()
            && matches!(
                self.state,
                ScriptState::Alone | ScriptState::Prim | ScriptState::Up
            )
    }

    /// True while a script runs that the next step waits for.
    pub(crate) fn is_busy(&self) -> bool {
        self.under_way.is_some()
    }

    /// True while the application counts as started, although its start script has left no process that fencing could freeze.
    pub(crate) fn has_left_nothing(&self) -> bool {
        self.has_left_nothing
    }

    /// The scripts that the next step waits for.
    pub(crate) fn scripts_under_way(&self) -> ScriptActivity {
        match self.under_way.as_ref().map(|under_way| under_way.work) {
            None => ScriptActivity::Idle,
            Some(Work::Start | Work::Prestart) => ScriptActivity::Starting,
            Some(Work::Stop) => ScriptActivity::Stopping,
        }
    }

    /// A warning for operators about a start script that has not ended by `now`.
    pub(crate) fn slow_start(&self, now: Instant) -> Option<String> {
        let under_way = self.under_way.as_ref();
        under_way.filter(|under_way| under_way.work == Work::Start)?;
        let (script, since) = self.runner.last_begun.lock().clone()?;
        let limit = self.runner.user.as_ref()?.start_timeout;
        let elapsed = now.saturating_duration_since(since);
        (elapsed >= START_IS_SLOW).then(|| {
            format!(
                "{script} has been running for {} s: it must start processes in the background and return; it is killed after {} s",
                elapsed.as_secs(),
                limit.as_secs()
            )
        })
    }

    /// Where the application may live when it is not in the module's cgroup.
    fn elsewhere(&self) -> Elsewhere {
        Elsewhere {
            directories: self.directories.clone(),
            module: self.runner.scripts.cgroup().clone(),
            since: self.started_at,
        }
    }

    /// Runs the start scripts of a primary beside the agent.
    pub(crate) fn start(&mut self, state: ScriptState) {
        self.state = state;
        self.stop_for(StopAction::Stop);
        self.started_at = Instant::now();
        self.mark.set();
        self.runner.workloads.fence(Fence::Permit);
        self.stop_limit = None;
        let (runner, had_died) = (self.runner.clone(), self.has_died);
        let (elsewhere, mark) = (self.elsewhere(), self.mark.clone());
        self.begin(Work::Start, async move {
            let (end, watch) = runner.start(state).await;
            if runner.uses_manager {
                if end == ScriptEnd::Started && watch.is_none() {
                    mark.set_across_reboot().await;
                }
            } else if watch.is_some() && !elsewhere.directories.is_empty() {
                // Fencing can stop this application without its script.
                mark.clear();
            }
            if !had_died || watch.is_some() || end != ScriptEnd::Started {
                return (end, watch.into());
            }
            match elsewhere.application().await {
                Some(holder) => (end, elsewhere.watch(holder)),
                None => (ScriptEnd::Died, Life::Unwatched),
            }
        });
    }

    /// Sets the action that stop scripts get, until the module takes its next role.
    pub(crate) fn stop_for(&mut self, action: StopAction) {
        self.runner.action = action;
    }

    pub(crate) fn workloads(&self) -> &Workloads {
        &self.runner.workloads
    }

    pub(crate) fn shorten_next_stop(&mut self) {
        self.stop_limit = Some(UNRESPONSIVE_STOP_DEADLINE);
    }

    /// Runs the stop scripts beside the agent: gently, then with force. Then kills the remaining processes. A start that is under way is
    /// abandoned.
    pub(crate) fn stop(&mut self) {
        let (mut runner, from) = (self.runner.clone(), self.state);
        runner.is_application_outside =
            runner.uses_manager || self.has_left_nothing && !runner.starts_nothing;
        let (mark, limit) = (self.mark.clone(), self.stop_limit);
        self.state = ScriptState::Wait;
        self.begin(Work::Stop, async move {
            // On a server that is short of memory, merely starting a script can take minutes. Only the kill frees that memory.
            let mut kill = JoinSet::new();
            if let Some(limit) = limit {
                let runner = runner.clone();
                kill.spawn(async move { runner.kill_application_after(2 * limit).await });
            }
            let has_stopped = runner.leave(from, ScriptState::Wait, limit).await;
            drop(kill);
            if matches!(from, ScriptState::Alone | ScriptState::Prim) {
                runner.record_stop(&mark, has_stopped);
            }
            runner.kill_role().await;
            (ScriptEnd::Stopped, Life::Unwatched)
        });
    }

    /// True when scripts precede the start of the module on this server.
    pub(crate) fn has_prestart(&self) -> bool {
        self.runner
            .has_scripts_between(ScriptState::Stop, ScriptState::Wait)
    }

    /// True when the module has a `poststop` that has yet to run.
    pub(crate) fn is_poststop_due(&self) -> bool {
        self.state != ScriptState::Stop && self.runner.present.contains("poststop")
    }

    /// Runs `prestart` when the module starts on this server; true when the agent must wait for it.
    pub(crate) fn prestart(&mut self) -> bool {
        self.change(Work::Prestart, ScriptState::Wait, None)
    }

    /// Runs `poststop` when the module has stopped on this server; true while the agent must wait for it.
    pub(crate) fn poststop(&mut self) -> bool {
        if self.state == ScriptState::Stop {
            return self.is_busy();
        }
        self.change(Work::Stop, ScriptState::Stop, None)
    }

    /// Runs the stop scripts of a secondary; true when the agent must wait for them.
    pub(crate) fn leave_second(&mut self, is_urgent: bool) -> bool {
        let limit = is_urgent.then_some(TAKEOVER_STOP_DEADLINE);
        self.change(Work::Stop, ScriptState::Wait, limit)
    }

    fn change(&mut self, work: Work, to: ScriptState, limit: Option<Duration>) -> bool {
        let from = std::mem::replace(&mut self.state, to);
        if from == ScriptState::Stop {
            self.runner.failures.retain(|_| false);
        }
        // The former configuration may have left processes running for which the new one has no script.
        let is_stop_due = from == ScriptState::Stop && self.is_stop_due();
        let has_work = is_stop_due
            || self.runner.has_scripts_between(from, to)
            || self.runner.has_processes()
            || from == ScriptState::Stop && self.runner.workloads.is_used();
        if to == ScriptState::Stop {
            self.runner.workloads.fence(Fence::Forget);
        }
        if !self.is_busy() && !has_work {
            return false;
        }
        let (runner, mark) = (self.runner.clone(), self.mark.clone());
        self.begin(work, async move {
            if is_stop_due {
                runner.stop_before_role(&mark).await;
            }
            runner.leave(from, to, limit).await;
            if to == ScriptState::Stop {
                runner.kill().await;
            } else if from != ScriptState::Stop {
                runner.kill_role().await;
            }
            (ScriptEnd::Changed, Life::Unwatched)
        });
        true
    }

    /// Runs the scripts of a change that nobody waits for, one change after the other.
    pub(crate) fn change_beside(&mut self, to: ScriptState) {
        if self.state == to || self.is_changing_beside() {
            return;
        }
        let from = std::mem::replace(&mut self.state, to);
        if from == ScriptState::Wait {
            self.stop_for(StopAction::Stop);
        }
        if !self.runner.has_scripts_between(from, to) {
            return;
        }
        if from == ScriptState::Wait && self.runner.has_lost_helpers() {
            self.runner.note_begin(helpers::PRESTART);
        }
        let runner = self.runner.clone();
        self.beside = Some(tokio::spawn(async move {
            if from == ScriptState::Wait {
                runner.catch_up().await;
            }
            runner.leave(from, to, None).await;
            runner.enter(from, to).await;
        }));
    }

    /// True while scripts run that nobody waits for.
    pub(crate) fn is_changing_beside(&self) -> bool {
        self.beside.as_ref().is_some_and(|task| !task.is_finished())
    }

    /// Runs a program of the package that a failover rule names. The answer says why it failed. The program may start the application again.
    pub(crate) fn handle(
        &mut self,
        program: &str,
        resource: String,
    ) -> JoinHandle<Result<(), String>> {
        let (scripts, program) = (Arc::clone(&self.runner.scripts), program.to_owned());
        let user = self.runner.user.as_ref();
        let limit = user.map_or(HANDLER_DEADLINE, |user| user.start_timeout);
        let (state, mending) = (self.state.word(), self.watched.postpone());
        tokio::spawn(async move {
            let run = scripts
                .run_in(state, &program, &[&resource], limit)
                .await
                .map_err(|error| format!("{:#}", anyhow::Error::new(error)));
            let why = match run {
                Ok(run) => match run.outcome {
                    ScriptOutcome::Exited { status } if status.success() => {
                        mending.succeeded(left_running(&run).await);
                        return Ok(());
                    }
                    ScriptOutcome::Exited { status } => format!("{program} exited with {status}"),
                    ScriptOutcome::TimedOut => format!("{program} did not finish within {limit:?}"),
                    ScriptOutcome::Missing => format!("the package has no bin/{program}"),
                },
                Err(why) => why,
            };
            mending.failed();
            Err(why)
        })
    }

    fn begin(
        &mut self,
        work: Work,
        scripts: impl Future<Output = (ScriptEnd, Life)> + Send + 'static,
    ) {
        self.abandon();
        self.under_way = Some(UnderWay {
            work,
            task: tokio::spawn(scripts),
        });
    }

    /// Stops waiting for scripts. Each script is killed; the cgroup ends the processes that it started.
    fn abandon(&mut self) {
        self.has_left_nothing = false;
        self.updating = Updates::default();
        (self.replication, self.replication_told) = (Updates::default(), None);
        self.watched = Watched::new(Life::Unwatched);
        if let Some(under_way) = self.under_way.take() {
            under_way.task.abort();
        }
        if let Some(beside) = self.beside.take() {
            beside.abort();
        }
    }

    /// Kills the scripts of a module that does not lead here, because the daemon has waited long enough.
    pub(crate) fn leave_at_once(&mut self) {
        self.abandon();
        self.state = ScriptState::Stop;
        let runner = self.runner.clone();
        tokio::spawn(async move { runner.kill().await });
    }

    /// Sets whether the next start must leave processes running, because those of the last start have died.
    pub(super) fn expect_life(&mut self, has_died: bool) {
        self.has_died = has_died;
    }

    /// Puts a line into the module's log. `warning: ` or `error: ` at its beginning is its level.
    pub(crate) fn note(&self, text: &str) {
        self.runner.note(text);
    }

    /// Returns when the scripts under way end, or else the application; never returns when there is neither.
    pub(crate) async fn ended(&mut self) -> ScriptEnd {
        let Some(under_way) = &mut self.under_way else {
            return self.life_ended().await;
        };
        let ended = (&mut under_way.task).await;
        self.under_way = None;
        let (end, life) = ended
            .unwrap_or_else(|error| (ScriptEnd::StartFailed(error.to_string()), Life::Unwatched));
        self.has_left_nothing = end == ScriptEnd::Started
            && matches!(life, Life::Unwatched)
            && !self.runner.workloads.is_used();
        if matches!(end, ScriptEnd::Started | ScriptEnd::Died) {
            self.has_died = false;
            self.watched.life = life;
        }
        end
    }
}
