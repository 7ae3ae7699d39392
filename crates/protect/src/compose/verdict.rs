//! Decides what the state of the containers means for their module. Pure.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::container::Container;
use super::engine::Client;
use super::record::{Entry, Record, by_name};
use super::sidecar;
use crate::Error;

/// The restart policy of a failed container gets this time, and so does a `compose up` that replaces what it needs.
pub const FAILURE_GRACE: std::time::Duration = std::time::Duration::from_secs(15);
/// A container that has run for this long works.
const STABLE_AFTER_S: i64 = 60;
/// This many restarts without a stable run are a crash loop.
const LOOP_RESTARTS: u64 = 3;
/// The loop counts as continuing for this long after a restart.
const ACUTE_FOR_S: i64 = 10;

/// What a container has done since Compose created it, on either server.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct History {
    /// A start of the module starts it.
    pub(super) is_wanted: bool,
    /// An engine has been able to start it.
    pub(super) has_run: bool,
    /// It has worked, so a restart or the other server may fix its failure. Otherwise that would only interrupt the other containers.
    pub(super) has_worked: bool,
    pub(super) was_healthy: bool,
    /// The count of its restarts when it was last stable.
    stable_restarts: u64,
    /// It was running after a signal. An engine takes any signal for a request to stop, also that of a reload.
    #[serde(default)]
    pub(super) is_signalled: bool,
}

/// The state of all containers, from best to worst.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Verdict {
    /// All run, and this many have passed a health check.
    Running(usize),
    /// The named one has not passed its first health check.
    Starting(String),
    /// One does not work, and a restart would not help.
    Broken(Error),
    /// One has worked, and has failed. The flag is false while it may have recovered.
    Failed(Error, bool),
    /// An operator has stopped or removed one, or its image is missing. A restart of the module would undo that, or would not help.
    Halted(Error),
}

impl History {
    pub(super) fn new() -> History {
        History {
            is_wanted: true,
            has_run: false,
            has_worked: false,
            was_healthy: false,
            stable_restarts: 0,
            is_signalled: false,
        }
    }

    pub(super) fn adopt(&mut self, container: &Container) {
        // Podman reports it as exited between two restarts.
        let is_looping = container.restarts() > 0
            && container.is_always_restarted()
            && !container.is_stopped_on_request;
        self.is_wanted = container.is_active() || is_looping;
        self.has_worked |= container.status() == "running" && container.restarts() == 0;
    }

    /// `is_job`: another container waits for its completion.
    pub(super) fn advance(&mut self, container: &Container, is_job: bool, now_unix_s: i64) {
        let is_running = container.status() == "running";
        let is_stable = is_running && now_unix_s - container.started_unix_s() >= STABLE_AFTER_S;
        let is_service = self.has_worked
            || container.has_exited_with_engine
            || !container.ports().is_empty()
            || container.is_always_restarted();
        let has_finished = container.has_exited()
            && container.exit_code() == 0
            && !container.is_stopped_on_request
            && (is_job || !is_service);
        self.is_wanted = container.is_active() || self.is_wanted && !has_finished;
        self.has_run |= is_running;
        self.is_signalled = match is_running {
            true => container.is_stopped_on_request,
            false => self.is_signalled && !container.is_stopped_on_request,
        };
        self.was_healthy |= is_running && container.health() == "healthy";
        self.has_worked = !is_job && (self.has_worked || self.was_healthy || is_stable);
        if is_stable || container.restarts() < self.stable_restarts {
            self.stable_restarts = container.restarts();
        }
    }
}

/// The circumstances of a verdict.
pub(super) struct Judge<'a> {
    pub(super) client: Client,
    pub(super) module: &'a str,
    pub(super) now_unix_s: i64,
}

impl Judge<'_> {
    pub(super) fn all(&self, record: &Record, containers: &[Container]) -> Verdict {
        let worse = |left: Verdict, right: Verdict| match (left, right) {
            (Verdict::Running(left), Verdict::Running(right)) => Verdict::Running(left + right),
            (left, right) => std::cmp::max_by_key(right, left, Verdict::rank),
        };
        let verdicts = self.each(record, containers);
        match verdicts.values().cloned().reduce(worse) {
            Some(Verdict::Halted(mut finding)) => {
                for verdict in verdicts.values() {
                    if let Verdict::Broken(other) | Verdict::Failed(other, _) = verdict {
                        finding.why += &format!("; {}", other.why);
                    }
                }
                Verdict::Halted(finding)
            }
            Some(verdict) => verdict,
            None => Verdict::Halted(Error::new(
                "no container runs",
                self.client.hint(&["compose", "up", "-d"]),
            )),
        }
    }

    /// The failed containers to restart singly, because a halted one keeps the module from restarting. Those that need it are excused.
    pub(super) fn repairs<'a>(
        &self,
        record: &Record,
        containers: &'a [Container],
    ) -> Vec<&'a Container> {
        let (verdicts, mut excused) = (self.each(record, containers), BTreeSet::new());
        for name in record.start_order().concat() {
            let mut needed = record.containers[&name].dependencies.keys();
            if matches!(verdicts.get(name.as_str()), Some(Verdict::Halted(_)))
                || needed.any(|other| excused.contains(other))
            {
                excused.insert(name);
            }
        }
        let is_due = |container: &&Container| {
            let has_lasted = match container.status() {
                "running" => self.now_unix_s - container.started_unix_s() >= STABLE_AFTER_S,
                _ => {
                    container.has_exited()
                        && self.now_unix_s - container.finished_unix_s()
                            >= FAILURE_GRACE.as_secs() as i64
                }
            };
            has_lasted
                && !excused.is_empty()
                && !excused.contains(container.name())
                && matches!(
                    verdicts.get(container.name()),
                    Some(Verdict::Failed(_, true))
                )
        };
        by_name(containers).into_values().filter(is_due).collect()
    }

    /// For each container that should run, by name.
    fn each<'a>(&self, record: &'a Record, containers: &[Container]) -> BTreeMap<&'a str, Verdict> {
        let present = by_name(containers);
        let last_start_unix_s = containers
            .iter()
            .filter(|it| it.is_active() && !it.is_one_off() && it.restarts() == 0)
            .map(Container::started_unix_s)
            .max();
        // Until then, a health check may fail only because another container was stopped.
        let settled_unix_s = last_start_unix_s.unwrap_or(0) + FAILURE_GRACE.as_secs() as i64;
        let wanted = record.containers.iter().filter(|it| it.1.history.is_wanted);
        let verdict = |name: &str, entry: &Entry| match present.get(name) {
            Some(container) => match sidecar::lost_network(container, entry, &present) {
                Some(owner) if container.status() == "running" => {
                    let may_recover = entry.history.has_worked
                        && sidecar::have_owners_worked(container, record, &present);
                    self.disconnected(name, owner, may_recover)
                }
                _ => self.one(container, &entry.history, settled_unix_s),
            },
            None if entry.instances.is_empty() => Verdict::Halted(Error::new(
                format!(
                    "{name} could not be created from its image {}",
                    entry.image.name
                ),
                self.client.hint(&["compose", "up", "-d"])
                    + "    # after pulling or building that image here; otherwise an older one runs on the data",
            )),
            None => Verdict::Halted(Error::new(
                format!("{name} was removed"),
                format!("skcli module restart {}", self.module),
            )),
        };
        wanted
            .map(|(name, entry)| (name.as_str(), verdict(name, entry)))
            .collect()
    }

    fn disconnected(&self, name: &str, owner: &Container, may_recover: bool) -> Verdict {
        let finding = Error::new(
            format!(
                "{name} has lost the network of {}, which was restarted or replaced",
                owner.name()
            ),
            format!("skcli module restart {}", self.module),
        );
        match may_recover {
            true => Verdict::Failed(finding, true),
            false => Verdict::Broken(finding),
        }
    }

    fn one(&self, container: &Container, history: &History, settled_unix_s: i64) -> Verdict {
        let name = container.name();
        let finding = |what: &str, verb: &[&str]| {
            Error::new(
                format!("{name} {what}"),
                self.client.hint(&[verb, &[name]].concat()),
            )
        };
        let failure =
            |what: &str, may_recover, is_acute| match finding(what, &["logs", "--tail=50"]) {
                finding if may_recover => Verdict::Failed(finding, is_acute),
                finding => Verdict::Broken(finding),
            };
        let is_looping = container.restarts() >= history.stable_restarts + LOOP_RESTARTS;
        match container.status() {
            "paused" => Verdict::Halted(finding("is paused", &["unpause"])),
            "running" if is_looping => failure(
                "keeps restarting",
                history.has_worked,
                self.now_unix_s - container.started_unix_s() < ACUTE_FOR_S,
            ),
            "running" => match container.health() {
                "starting" => Verdict::Starting(name.to_owned()),
                // This status lasts until the next check, and Docker also sets it at a pause.
                "unhealthy" => failure(
                    "fails its health check",
                    history.was_healthy,
                    container.has_failed_check(settled_unix_s).unwrap_or(true),
                ),
                health => Verdict::Running(usize::from(health == "healthy")),
            },
            "restarting" => failure("keeps restarting", history.has_worked, true),
            _ if container.is_stopped_on_request => {
                Verdict::Halted(finding("was stopped", &["start"]))
            }
            _ if container.has_exited() => {
                let is_unexpected = container.exit_code() != 0 || !container.ports().is_empty();
                failure(
                    &format!("has exited with status {}", container.exit_code()),
                    history.has_worked && is_unexpected || container.has_exited_with_engine,
                    true,
                )
            }
            _ => Verdict::Broken(finding("was not started", &["start"])),
        }
    }
}

impl Verdict {
    fn rank(&self) -> u8 {
        match self {
            Verdict::Running(_) => 0,
            Verdict::Starting(_) => 1,
            Verdict::Broken(_) => 2,
            Verdict::Failed(_, is_acute) => 3 + u8::from(*is_acute),
            Verdict::Halted(_) => 5,
        }
    }
}
