//! A long operation on a module as a stored plan: `protect`, `unprotect`, and the matching of a replacement server.
//!
//! The plan lists the steps that remain, and is stored before each. So a step may run twice, or a week late. A daemon that finds an
//! interrupted plan completes it if it has taken the application down. Otherwise it cancels the plan, because nobody expects a restart then.
//! The crate `operations` performs the steps, and tests whole plans.

#[cfg(test)]
mod tests;

use consensus::state::{ClusterState, ModuleName, RequestKind, ServerId, Wanted};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    /// Changes the accounts and files that the operator has approved, and installs the module. Its input has secrets, and is not stored.
    Prepare,
    /// Installs a farm, whose servers are prepared one at a time.
    Install,
    /// Prepares and starts the servers of a farm, except its source.
    StartOthers,
    /// Restarts the application on the source of a farm.
    StartSource,
    /// Makes the server primary, whose agent then restarts the application.
    Promote,
    /// Suspends a guest or stops the services of a whole server, moves their files into the mirror, and promotes.
    Adopt,
    AwaitStart,
    StartPeer,
    /// A server on which the module has never started has no drop-ins yet.
    BlockPeer,
    /// Before [`Step::Stop`], or the peer would take over.
    StopPeer,
    Stop,
    /// Starts the application without Sidekick.
    Release,
    /// Stops a farm on one server after another, and starts the application there without Sidekick.
    ReleaseFarm,
    /// Last, because the module knows which server has the newest data.
    Uninstall,
    /// Copies the accounts and configuration files of the peer.
    Match,
    /// A step of a later release.
    #[serde(other)]
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Operation {
    /// The command that it carries out, for the history.
    pub command: String,
    pub author: String,
    /// The member that stored it last.
    pub runner: ServerId,
    /// The server of the application, or the replacement. It continues when the runner is gone.
    pub server: ServerId,
    /// `None` before the module is installed.
    installation: Option<u64>,
    steps: Vec<Step>,
    /// The peer was started when the plan began.
    had_peer: bool,
    /// Why the application did not start as a module, if the steps undo a `protect`.
    pub undoes: Option<String>,
    /// Of the last attempt at the present step.
    pub failure: Option<Failure>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Failure {
    pub why: String,
    /// A command that may help, or nothing.
    pub next: String,
}

/// What the cluster state says about the module, from the side of [`Operation::server`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct View {
    pub installation: Option<u64>,
    /// A server has run the mirror.
    pub has_run: bool,
    pub is_primary: bool,
    pub is_in_sync: bool,
    pub is_started: bool,
    /// Why the module was stopped after failures.
    pub given_up: Option<String>,
    pub is_peer_started: bool,
    /// `None` unless the module is on that server.
    pub own: Option<Host>,
    pub others: Vec<Host>,
}

/// A server of the module.
#[derive(Clone, Debug, PartialEq)]
pub struct Host {
    pub server: ServerId,
    pub is_up: bool,
    pub is_active: bool,
    /// Its copy of the mirror has never had the data.
    pub is_unfilled: bool,
}

#[derive(Debug, PartialEq)]
pub enum Action {
    Perform(Step),
    /// The present step has failed for this reason.
    Fail(String),
    /// The plan no longer applies, for this reason.
    Cancel(&'static str),
    Finish,
}

impl View {
    pub fn of(state: &ClusterState, module: &ModuleName, server: ServerId) -> View {
        let (Some(outline), mirror) = (state.outline(module), state.modules.get(module)) else {
            return View::default();
        };
        let host = |server| Host {
            server,
            is_up: state.is_up(server),
            is_active: outline.active.contains(&server),
            is_unfilled: mirror.is_some_and(|record| record.unfilled.contains(&server)),
        };
        let is_started = |server| outline.wanted_on(server) == Wanted::Started;
        let given_up = state.facts.request(module, server, RequestKind::GivenUp);
        View {
            installation: Some(outline.installation),
            has_run: mirror.is_some_and(|record| !record.in_sync.is_empty()),
            is_primary: mirror.is_some_and(|record| record.primary == Some(server)),
            is_in_sync: mirror.is_some_and(|record| record.in_sync.contains(&server)),
            is_started: is_started(server),
            given_up: given_up.map(|request| request.reason.clone()),
            is_peer_started: mirror
                .and_then(|record| record.peer_of(server))
                .is_some_and(is_started),
            own: outline.is_on(server).then(|| host(server)),
            others: outline
                .hosts()
                .filter(|other| *other != server)
                .map(host)
                .collect(),
        }
    }
}

impl Step {
    pub const PROTECT: &[Step] = &[
        Step::Prepare,
        Step::Promote,
        Step::AwaitStart,
        Step::StartPeer,
    ];
    pub const PROTECT_BY_ADOPTION: &[Step] = &[
        Step::Prepare,
        Step::Adopt,
        Step::AwaitStart,
        Step::StartPeer,
    ];
    pub const PROTECT_FARM: &[Step] = &[Step::Install, Step::StartOthers, Step::StartSource];
    const UNPROTECT_FARM: &[Step] = &[Step::ReleaseFarm, Step::Uninstall];
    const UNPROTECT: &[Step] = &[
        Step::BlockPeer,
        Step::StopPeer,
        Step::Stop,
        Step::Release,
        Step::Uninstall,
    ];

    /// The steps of `unprotect`, which also undo a `protect`.
    pub fn removal(is_farm: bool) -> &'static [Step] {
        match is_farm {
            true => Step::UNPROTECT_FARM,
            false => Step::UNPROTECT,
        }
    }
}

impl Operation {
    pub fn new(
        command: &str,
        author: &str,
        server: ServerId,
        installation: Option<u64>,
        steps: &[Step],
    ) -> Operation {
        Operation {
            command: command.to_owned(),
            author: author.to_owned(),
            runner: server,
            server,
            installation,
            steps: steps.to_vec(),
            had_peer: false,
            undoes: None,
            failure: None,
        }
    }

    /// True if the server `me` must continue it, unless it is running it already.
    pub fn is_left_to(&self, state: &ClusterState, me: ServerId) -> bool {
        state.is_up(self.server)
            && (self.runner == me || self.server == me && !state.is_up(self.runner))
    }

    /// `is_resumed`: the command that began it has been interrupted.
    pub fn next(&self, view: &View, is_resumed: bool) -> Action {
        use Step::*;
        const UNTOUCHED: &str = "it had not restarted the application yet";
        const NOT_RESTARTED: Action = Action::Cancel(UNTOUCHED);
        let Some(&step) = self.steps.first() else {
            return Action::Finish;
        };
        match step {
            Unknown => Action::Cancel("it was begun by a later release"),
            Prepare | Install if is_resumed => NOT_RESTARTED,
            Uninstall if view.installation.is_none() => Action::Finish,
            _ if view.installation != self.installation => {
                Action::Cancel("the module was uninstalled or replaced")
            }
            StartOthers | StartSource if is_resumed && !view.is_started => {
                Action::Fail(UNTOUCHED.to_owned())
            }
            StartOthers if is_resumed => Action::Finish,
            Promote | AwaitStart | StartPeer if is_resumed && view.is_peer_started => {
                Action::Finish
            }
            Promote | AwaitStart | StartPeer
                if !view.is_started && (is_resumed || step != Promote) =>
            {
                view.given_up
                    .clone()
                    .map_or(Action::Cancel("the module is stopped"), Action::Fail)
            }
            // The next step cancels the plan.
            StopPeer | Stop
                if is_resumed && view.is_started && self.had_peer && !view.is_peer_started =>
            {
                Action::Perform(StartPeer)
            }
            BlockPeer | StopPeer | Stop
                if is_resumed
                    && (view.is_peer_started || view.is_started && self.undoes.is_none()) =>
            {
                NOT_RESTARTED
            }
            Stop | Release if view.has_run && !view.is_in_sync => {
                Action::Cancel("the other server has received newer data in the meantime")
            }
            Release | Uninstall if view.is_started || view.is_peer_started => {
                Action::Cancel("the module was started again")
            }
            Match if view.is_primary => Action::Cancel("the new server is the primary by now"),
            Prepare | Install | StartOthers | StartSource | Promote | Adopt | AwaitStart
            | StartPeer | BlockPeer | StopPeer | Stop | Release | ReleaseFarm | Uninstall
            | Match => Action::Perform(step),
        }
    }

    /// True if `step` is the first one that has not succeeded.
    pub fn is_at(&self, step: Step) -> bool {
        self.steps.first() == Some(&step)
    }

    /// True if only its next step starts the application again.
    pub fn holds_application(&self, view: &View) -> bool {
        matches!(
            self.next(view, true),
            Action::Perform(Step::Adopt | Step::Stop | Step::Release | Step::ReleaseFarm)
        )
    }

    /// True if dropping it would leave the application neither protected nor as it was.
    pub fn is_unfinished(&self, view: &View) -> bool {
        !matches!(
            self.next(view, true),
            Action::Perform(Step::Match) | Action::Cancel(_) | Action::Finish
        )
    }

    /// The present step has succeeded, and has led to `view`.
    pub fn advance(&mut self, view: &View) {
        self.installation = self.installation.or(view.installation);
        self.failure = None;
        self.had_peer |= view.is_peer_started;
        self.steps = self.steps.iter().skip(1).copied().collect();
    }

    /// Drops the remaining steps, so that only a new command continues.
    pub fn abandon(&mut self) {
        self.steps.clear();
    }

    /// The present step has failed. Returns true if the plan continues, in order to restart the application as it was.
    pub fn undo(&mut self, view: &View, why: &str) -> bool {
        let is_farm = match self.steps.first() {
            Some(Step::StartOthers | Step::StartSource) => true,
            Some(Step::Promote | Step::Adopt | Step::AwaitStart) => false,
            Some(Step::StartPeer) if !view.is_started => false,
            _ => return false,
        };
        (self.steps, self.undoes) = (Step::removal(is_farm).to_vec(), Some(why.to_owned()));
        true
    }
}
