//! A rolling upgrade: its plan, which is a document of the cluster state, and the next step of each member.
//!
//! The member whose turn it is carries out its own steps. The others only watch, and end the plan when that member cannot. The first
//! surprise ends the plan, and nothing is undone. [`planning`] makes a plan.

pub mod planning;
#[cfg(test)]
mod tests;

use std::time::Duration;

use consensus::state::{ClusterState, Incarnation, MirrorRecord, ModuleName, ServerId, Wanted};
use serde::{Deserialize, Serialize};

/// The name of the document. It is JSON and not sealed, because a witness has a turn too.
pub const DOCUMENT: &str = "upgrade";

/// What the operator has asked for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Wishes {
    /// Each machine reboots, instead of its daemon alone.
    pub reboots: bool,
    /// Each server gets its primary roles back at the end of its turn.
    pub returns_roles: bool,
    /// A module may pause where no other server can stand in.
    pub accepts_pause: bool,
    /// How long nothing may fail after a restart.
    pub settle_s: u64,
    /// How long one step may take.
    pub timeout_s: u64,
    /// The lease of the profile with which the daemons restart.
    pub lease_ms: Option<u64>,
}

/// The part of one member in a plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Turn {
    /// The member.
    pub server: ServerId,
    /// The version that it must run afterwards.
    pub version: String,
    /// The modules that were started there when the plan was made.
    pub modules: Vec<ModuleName>,
    /// The mirrors that it led then.
    pub led: Vec<ModuleName>,
    /// The plan drains it, and undoes that. A drain by an operator stays.
    pub drains: bool,
}

/// The steps of a turn, in their order. A step with nothing to do is left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    /// Waits until the cluster can do without the member.
    Check,
    /// Waits until its last connection to a farm has ended.
    Drain,
    /// Switches its mirrors over, one after the other.
    HandOver,
    /// Its daemon stops in order, and the installed one starts.
    Restart,
    /// Waits until its modules have been ready for a while.
    Settle,
    /// Takes its primary roles back.
    Back,
}

/// How a plan stands.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// It goes on.
    Running,
    /// Every member has had its turn.
    Done,
    /// An operator has ended it, or has dismissed its failure.
    Aborted,
    /// It has ended for this reason.
    Failed(String),
}

/// An upgrade and its progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// Greater than that of the plan before.
    pub id: u64,
    /// Who began it.
    pub author: String,
    /// Its options.
    pub wishes: Wishes,
    /// The members, in their order.
    pub turns: Vec<Turn>,
    /// The index of the present turn.
    pub turn: usize,
    /// Its present step.
    pub step: Step,
    /// The run of that member's daemon. Another one is a surprise, except in [`Step::Restart`].
    pub run: Incarnation,
    /// No further turn begins.
    pub is_last_turn: bool,
    /// How it stands.
    pub outcome: Outcome,
    /// A line for each step so far.
    pub log: Vec<String>,
}

/// What one member sees.
pub struct View<'a> {
    /// The newest state.
    pub state: &'a ClusterState,
    /// The member that looks.
    pub me: ServerId,
    /// The version that it runs.
    pub version: &'a str,
    /// For how long it has seen no progress.
    pub waited: Duration,
    /// What is not ready among the modules of its turn, or about the votes.
    pub obstacle: Option<String>,
    /// For how long there has been no obstacle in this step.
    pub calm: Duration,
    /// It may have connections to the address of a farm.
    pub has_connections: bool,
}

/// The next thing that a member does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Nothing.
    Wait,
    /// Put this progress on record. The last line of its log tells it.
    Record(Plan),
    /// Drain this server, or undo that.
    SetDrained(bool),
    /// Switch this mirror over, and wait until its application runs.
    Swap(ModuleName),
    /// Restart this daemon, or its machine.
    Restart,
}

/// True while a plan goes on. `defaultprim` rests meanwhile, because it could move a role to the server that is next.
pub fn is_running(state: &ClusterState) -> bool {
    Plan::of(state).is_some_and(|plan| plan.outcome == Outcome::Running)
}

/// True for a mirror that is meant to serve.
pub fn is_started(record: &MirrorRecord) -> bool {
    let mut hosts = record.hosts();
    !record.in_sync.is_empty() && hosts.any(|host| record.wanted_on(host) == Wanted::Started)
}

fn led_by(state: &ClusterState, server: ServerId) -> Vec<ModuleName> {
    let started = state.modules.values().filter(|record| is_started(record));
    let led = started.filter(|record| record.primary == Some(server));
    led.map(|record| record.name.clone()).collect()
}

impl Plan {
    /// The last plan of the cluster. One that cannot be read counts as none.
    pub fn of(state: &ClusterState) -> Option<Plan> {
        serde_json::from_slice(&state.documents.get(DOCUMENT)?.content).ok()
    }

    /// The turn that goes on, or in which the plan has ended.
    pub fn present(&self) -> Option<&Turn> {
        self.turns.get(self.turn)
    }

    /// The name of the member of that turn.
    pub fn member(&self, state: &ClusterState) -> String {
        let turn = self.present();
        turn.map(|turn| state.name_of(turn.server))
            .unwrap_or_default()
    }

    /// The server that this plan has drained and not given back.
    pub fn left_drained(&self, state: &ClusterState) -> Option<ServerId> {
        let is_between = !matches!(self.step, Step::Check | Step::Back);
        let turn = self.present().filter(|turn| turn.drains && is_between)?;
        let has_ended_early = !matches!(self.outcome, Outcome::Running | Outcome::Done);
        (has_ended_early && state.farms.drained.contains(&turn.server)).then_some(turn.server)
    }

    /// This plan, ended for the reason `why`.
    pub fn failed(&self, state: &ClusterState, why: String) -> Plan {
        let line = format!("the upgrade has stopped at {}: {why}", self.member(state));
        self.ended(Outcome::Failed(why), line)
    }

    /// This plan after `--abort`; `None` when that has nothing to change.
    pub fn aborted(&self, state: &ClusterState) -> Option<Plan> {
        match self.outcome {
            Outcome::Running if !self.is_last_turn => {
                let mut plan = self.clone();
                plan.is_last_turn = true;
                let member = self.member(state);
                plan.log
                    .push(format!("the upgrade stops after {member} at the latest"));
                Some(plan)
            }
            Outcome::Failed(_) => {
                let line = "the failure of the upgrade is dismissed".to_owned();
                Some(self.ended(Outcome::Aborted, line))
            }
            Outcome::Running | Outcome::Done | Outcome::Aborted => None,
        }
    }

    fn ended(&self, outcome: Outcome, line: String) -> Plan {
        let mut plan = self.clone();
        plan.outcome = outcome;
        plan.log.push(line);
        plan
    }

    /// This plan at the beginning of `step` of the present turn.
    fn at(&self, state: &ClusterState, step: Step) -> Plan {
        let mut plan = self.clone();
        plan.step = step;
        let member = self
            .present()
            .and_then(|turn| state.members.get(&turn.server));
        plan.run = member.map_or(self.run, |member| member.incarnation);
        let does = match step {
            Step::Check => "waits until the cluster can do without it",
            Step::Drain => "takes no new clients, and waits until its connections have closed",
            Step::HandOver => "switches its mirrors over",
            Step::Restart if self.wishes.reboots => "reboots",
            Step::Restart => "restarts its daemon",
            Step::Settle => "is back, and waits until all is ready and stays so",
            Step::Back => "switches its mirrors back",
        };
        let (number, count) = (self.turn + 1, self.turns.len());
        let name = self.member(state);
        plan.log
            .push(format!("upgrade {number}/{count}: {name} {does}"));
        plan
    }

    fn after_turn(&self, state: &ClusterState) -> Plan {
        if self.turn + 1 >= self.turns.len() {
            return self.ended(Outcome::Done, "the upgrade is done".to_owned());
        }
        let mut plan = self.clone();
        plan.turn += 1;
        plan.at(state, Step::Check)
    }

    /// What the member of `view` does next.
    pub fn next(&self, view: &View<'_>) -> Action {
        let Some(turn) = self.present().filter(|_| self.outcome == Outcome::Running) else {
            return Action::Wait;
        };
        if let Some(why) = self.surprise(turn, view) {
            return Action::Record(self.failed(view.state, why));
        }
        if turn.server != view.me {
            return Action::Wait;
        }
        let settle_s = match self.step {
            Step::Drain | Step::Settle => self.wishes.settle_s,
            Step::Check | Step::HandOver | Step::Restart | Step::Back => 0,
        };
        let limit_s = self.wishes.timeout_s.saturating_add(settle_s);
        match self.own_step(turn, view) {
            Ok(action) => action,
            Err(_) if view.waited.as_secs() < limit_s => Action::Wait,
            Err(why) => {
                Action::Record(self.failed(view.state, format!("after {limit_s} s, {why}")))
            }
        }
    }

    /// What ends the plan, whoever sees it.
    fn surprise(&self, turn: &Turn, view: &View<'_>) -> Option<String> {
        let Some(member) = view.state.members.get(&turn.server) else {
            return Some("it has left the cluster".to_owned());
        };
        let is_restart = self.step == Step::Restart;
        let mut members = view.state.members.values();
        let down = members.find(|each| each.is_down && !(is_restart && each.id == member.id));
        if let Some(down) = down {
            return Some(format!("{} is down", down.name));
        }
        let is_new_run = member.incarnation != self.run;
        if !is_restart {
            return is_new_run.then(|| "its daemon has restarted unexpectedly".to_owned());
        }
        let timeout_s = self.wishes.timeout_s;
        let is_back_here = is_new_run && view.me == member.id;
        if is_back_here && view.version != turn.version {
            return Some(format!(
                "it runs {} instead of {}",
                view.version, turn.version
            ));
        }
        (!is_back_here && view.waited.as_secs() >= timeout_s)
            .then(|| format!("its new daemon has not started within {timeout_s} s"))
    }

    /// The error says what the step waits for.
    fn own_step(&self, turn: &Turn, view: &View<'_>) -> Result<Action, String> {
        let state = view.state;
        let go = |step| Ok(Action::Record(self.at(state, step)));
        let ready = || view.obstacle.clone().map_or(Ok(()), Err);
        let settle = Duration::from_secs(self.wishes.settle_s);
        let is_drained = state.farms.drained.contains(&view.me);
        let led = led_by(state, view.me);
        let is_away = |name: &&ModuleName| {
            self.wishes.returns_roles
                && !led.contains(name)
                && state.modules.get(*name).is_some_and(is_started)
        };
        let away = turn.led.iter().find(is_away);
        match self.step {
            Step::Check if self.is_last_turn => {
                let line = format!("the upgrade is aborted before {}", self.member(state));
                Ok(Action::Record(self.ended(Outcome::Aborted, line)))
            }
            Step::Check => {
                ready()?;
                if turn.drains || is_drained {
                    go(Step::Drain)
                } else if led.is_empty() {
                    go(Step::Restart)
                } else {
                    go(Step::HandOver)
                }
            }
            Step::Drain if turn.drains && !is_drained => Ok(Action::SetDrained(true)),
            Step::Drain if view.has_connections => {
                Err("its clients have not closed their connections".to_owned())
            }
            // Only an outside balancer knows its connections, so it gets the time to settle.
            Step::Drain if is_balanced_outside(state, view.me) && view.waited < settle => {
                Err("its balancer may not have noticed the drain".to_owned())
            }
            Step::Drain if !led.is_empty() => go(Step::HandOver),
            Step::Drain | Step::HandOver => {
                ready()?;
                match led.first() {
                    Some(module) => Ok(Action::Swap(module.clone())),
                    None => go(Step::Restart),
                }
            }
            Step::Restart if state.knows_run(view.me, self.run) => Ok(Action::Restart),
            Step::Restart => go(Step::Settle),
            Step::Settle => {
                ready()?;
                if view.calm < settle {
                    Err("its modules do not stay ready".to_owned())
                } else if turn.drains && is_drained {
                    Ok(Action::SetDrained(false))
                } else if away.is_some() {
                    go(Step::Back)
                } else {
                    Ok(Action::Record(self.after_turn(state)))
                }
            }
            Step::Back => {
                ready()?;
                Ok(match away {
                    Some(module) => Action::Swap(module.clone()),
                    None => Action::Record(self.after_turn(state)),
                })
            }
        }
    }
}

fn is_balanced_outside(state: &ClusterState, server: ServerId) -> bool {
    let mut farms = state.farms.records.values();
    farms.any(|farm| {
        !farm.is_light && farm.settings.addresses.is_empty() && farm.is_served_by(server)
    })
}
