//! Presents the containers of Docker in a system to the health check, which treats them like units.

use std::collections::BTreeMap;
use std::time::Duration;

use module::Engine;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::below;
use super::health::{Seen, State};
use super::runtime::Inside;
use super::subject::Subject;
use super::units::{Census, Place};
use crate::Result;
use crate::compose::container::Container;
use crate::compose::engine::Client;

/// The unit that runs them. Its ports are theirs.
pub(super) const ENGINE: &str = "docker.service";
/// A call would start a Docker that was just stopped. A container that is removed meanwhile fails the inspection, which is then repeated.
const INSPECT_ALL: &str = r#"systemctl --quiet is-active docker
    inspect() { ids=$(docker ps --all --quiet) && if [ -z "$ids" ]; then json=[]; else json=$(docker container inspect $ids); fi; }
    inspect || inspect; printf %s "$json""#;
/// Prints the ID and the exit code of each container that has exited lately.
const EXITS: &str = "docker events --since=3m --until=0s --filter=event=die --format={{.Actor.ID}}={{.Actor.Attributes.exitCode}}";
/// The ends that a stop usually causes: an orderly one, and those by `SIGKILL` and `SIGTERM`.
const EXIT_CODES_OF_STOP: [i64; 3] = [0, 137, 143];
/// Docker has found the container dead at its own start, as after a power cut.
const EXIT_CODE_OF_LOSS: i64 = 255;
const QUERY_DEADLINE: Duration = Duration::from_secs(20);
/// A container that runs for this long after a signal was not asked to stop.
const STOP_MAX_S: i64 = 60;

/// The containers that have run since the module was started. Docker takes any signal for a request to stop, also that of a reload, so
/// each has the time since which it has outlived one.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Signals(BTreeMap<String, Option<i64>>);

impl Signals {
    fn update(&mut self, containers: &[Container], now_unix_s: i64) {
        self.0
            .retain(|id, _| containers.iter().any(|container| container.id() == id));
        for container in containers.iter().filter(|container| container.is_active()) {
            let since = self.0.entry(container.id().to_owned()).or_default();
            *since = container
                .is_stopped_on_request
                .then(|| since.unwrap_or(now_unix_s));
        }
    }

    /// Whether Docker's request to stop is certain to be one.
    fn is_stopped(&self, container: &Container) -> bool {
        let is_prompt = |since: i64| container.finished_unix_s() - since < STOP_MAX_S;
        container.is_stopped_on_request
            && self
                .0
                .get(container.id())
                .is_some_and(|since| since.is_none_or(is_prompt))
    }
}

/// The containers in a system, by their names in the record. Docker must be active since `ready_unix_s`, or this would start it.
pub(super) fn observe(
    inside: &Inside,
    ready_unix_s: i64,
    signals: &mut Signals,
) -> Result<BTreeMap<String, Seen>> {
    let query = inside.enter().args(["sh", "-ec", INSPECT_ALL]);
    let mut list = Client(Engine::Docker).parse(&query.within(QUERY_DEADLINE).run()?)?;
    let root = inside.root();
    let containers = list.as_array_mut().into_iter().flatten().map(|json| {
        // Docker's own file about the container is found through this path.
        let path = below(&root, json["HostnamePath"].as_str().unwrap_or_default());
        json["HostnamePath"] = Value::from(path.to_string_lossy());
        Container::new(json.take())
    });
    let tracked = Vec::from_iter(containers.filter(is_tracked));
    signals.update(&tracked, chrono::Utc::now().timestamp());
    let has_restarts = tracked.iter().any(|container| container.restarts() > 0);
    let exits = has_restarts.then(|| {
        inside
            .enter()
            .args(EXITS.split(' '))
            .within(QUERY_DEADLINE)
            .run()
    });
    let exits = exits.transpose()?.unwrap_or_default();
    let described = tracked.iter().map(|container| {
        let mut codes = exits
            .lines()
            .filter_map(|line| line.strip_prefix(container.id()));
        let seen = Seen {
            is_cyclic: codes.all(|code| code == "=0"),
            ..describe(container, ready_unix_s, signals)
        };
        (key(container), seen)
    });
    Ok(described.collect())
}

/// The names in the record for the containers that run on this server, and move into its system.
pub(super) fn moving(census: &Census) -> Result<Vec<String>> {
    let mut all = match census.find(ENGINE) {
        Some((engine, Place::System)) if engine.is_active() => {
            Client(Engine::Docker).containers(None)?
        }
        _ => Vec::new(),
    };
    all.retain(|container| container.status() == "running" && is_tracked(container));
    Ok(all.iter().map(key).collect())
}

/// The containers with these names in the record run on this server again, also those without a restart policy.
pub(super) fn start_here(keys: &[String]) -> Result<()> {
    if !keys.is_empty() {
        let start = Client(Engine::Docker).command(&["start", "--"]);
        start
            .args(keys.iter().filter_map(|key| name_of(key)))
            .run()?;
    }
    Ok(())
}

/// The name of the container that has this name in the record.
pub(super) fn name_of(key: &str) -> Option<&str> {
    match Subject::parse(key) {
        Subject::Container(name) => Some(name),
        _ => None,
    }
}

fn key(container: &Container) -> String {
    Subject::Container(container.name()).to_string()
}

fn is_service(container: &Container) -> bool {
    !container.ports().is_empty() || container.is_always_restarted()
}

/// A job that a command waits for is the concern of that command.
fn is_tracked(container: &Container) -> bool {
    !container.is_one_off()
        && (container.is_always_restarted()
            || container.is_of_compose()
            || !container.is_attached())
}

fn describe(container: &Container, ready_unix_s: i64, signals: &Signals) -> Seen {
    let is_job = !is_service(container) && !container.is_of_compose();
    let is_lost = container.exit_code() == EXIT_CODE_OF_LOSS;
    let is_like_stop =
        EXIT_CODES_OF_STOP.contains(&container.exit_code()) && !container.has_run_out_of_memory();
    let is_with_engine = container.finished_unix_s() <= ready_unix_s;
    let state = match container.status() {
        "running" | "paused" => State::Active,
        _ if !container.has_exited() => State::Changing,
        _ if is_with_engine && is_lost => State::Interrupted,
        _ if signals.is_stopped(container) && !container.has_run_out_of_memory() => State::Gone,
        _ if is_with_engine && (is_like_stop || !is_job) => State::Interrupted,
        _ if container.is_stopped_on_request && is_like_stop => State::Gone,
        _ if container.exit_code() == 0 => State::Ended,
        _ => State::Failed,
    };
    let ports = container.ports().into_iter();
    Seen {
        state,
        has_run: is_service(container) && !container.is_stopped_on_request,
        is_left_failed: is_job || container.is_stopped_on_request,
        is_unhealthy: container.status() == "running" && container.health() == "unhealthy",
        invocation: format!("{} {}", container.id(), container.started_unix_s()),
        restarts: container.restarts(),
        ports: ports
            .filter(|_| container.status() == "running")
            .map(|(bound, _)| (bound.port(), Default::default()))
            .collect(),
        ..Seen::default()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const READY: i64 = 100;

    fn container(status: &str, exit_code: i64, finished_unix_s: i64, policy: &str) -> Container {
        let finished = chrono::DateTime::from_timestamp(finished_unix_s, 0).unwrap();
        Container::new(json!({
            "State": {"Status": status, "ExitCode": exit_code, "FinishedAt": finished.to_rfc3339()},
            "HostConfig": {"RestartPolicy": {"Name": policy}},
        }))
    }

    /// Each row has the states without a signal, after a stop, and long after a reload.
    #[test]
    fn an_exit_is_a_failure_unless_it_was_requested_or_ends_a_job() {
        use State::{Active, Changing, Ended, Failed, Gone, Interrupted};
        for (status, exit_code, finished_unix_s, policy, expected) in [
            ("running", 0, 0, "no", [Active; 3]),
            ("restarting", 1, 110, "always", [Changing; 3]),
            ("exited", 1, 110, "always", [Failed, Gone, Failed]),
            ("exited", 143, 110, "no", [Failed, Gone, Gone]),
            ("exited", 0, 110, "no", [Ended, Gone, Gone]),
            ("exited", 255, 100, "no", [Interrupted; 3]),
            ("exited", 0, 90, "no", [Interrupted, Gone, Interrupted]),
            ("exited", 1, 90, "always", [Interrupted, Gone, Interrupted]),
            ("exited", 1, 90, "no", [Failed, Gone, Failed]),
        ] {
            let states = [[false, false], [false, true], [true, true]].map(|[before, after]| {
                let (mut signals, mut running) =
                    (Signals::default(), container("running", 0, 0, policy));
                running.is_stopped_on_request = before;
                signals.update(&[running], 0);
                let mut container = container(status, exit_code, finished_unix_s, policy);
                container.is_stopped_on_request = after;
                describe(&container, READY, &signals).state
            });
            assert_eq!(states, expected, "{status} {exit_code} {policy}");
        }
    }
}
