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
/// A container that is removed between the two commands fails the second one, which still prints the others.
const INSPECT_ALL: &str = r#"ids=$(docker ps --all --quiet)
    if [ -z "$ids" ]; then echo []; else docker container inspect $ids || true; fi"#;
const QUERY_DEADLINE: Duration = Duration::from_secs(20);
/// A container that runs for this long after a signal was not asked to stop.
const STOP_MAX_S: i64 = 60;

/// Docker takes any signal for a request to stop, also that of a reload. This has the running containers that have got one, and since when.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Signals(BTreeMap<String, i64>);

impl Signals {
    /// Withdraws the request of a container that has long outlived it, and has then exited as no stop would make it.
    fn correct(&mut self, containers: &mut [Container], now_unix_s: i64) {
        let before = std::mem::take(&mut self.0);
        for container in containers
            .iter_mut()
            .filter(|container| container.is_stopped_on_request)
        {
            let running_since = container.is_active().then_some(now_unix_s);
            let Some(since) = before.get(container.id()).copied().or(running_since) else {
                continue;
            };
            self.0.insert(container.id().to_owned(), since);
            container.is_stopped_on_request = container.finished_unix_s() - since < STOP_MAX_S
                || [0, 137, 143].contains(&container.exit_code());
        }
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
    let mut tracked = Vec::from_iter(containers.filter(is_tracked));
    signals.correct(&mut tracked, chrono::Utc::now().timestamp());
    let described = tracked
        .iter()
        .map(|container| (key(container), describe(container, ready_unix_s)));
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
        && (is_service(container) || container.is_of_compose() || !container.is_attached())
}

fn describe(container: &Container, ready_unix_s: i64) -> Seen {
    let state = match container.status() {
        "running" | "paused" => State::Active,
        _ if !container.has_exited() => State::Changing,
        _ if container.finished_unix_s() <= ready_unix_s => State::Interrupted,
        _ if container.is_stopped_on_request => State::Gone,
        _ if container.exit_code() == 0 && !is_service(container) => State::Gone,
        _ => State::Failed,
    };
    let ports = container.ports().into_iter();
    Seen {
        state,
        has_run: is_service(container),
        is_job: !is_service(container) && !container.is_of_compose(),
        is_unhealthy: container.status() == "running" && container.health() == "unhealthy",
        invocation: container.id().to_owned(),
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

    #[test]
    fn an_exit_is_a_failure_unless_it_was_requested_or_ends_a_job() {
        use State::{Active, Changing, Failed, Gone, Interrupted};
        for (status, exit_code, finished_unix_s, policy, expected) in [
            ("running", 0, 0, "no", [Active, Active]),
            ("restarting", 1, 110, "always", [Changing, Changing]),
            ("exited", 1, 110, "no", [Failed, Gone]),
            ("exited", 0, 110, "no", [Gone, Gone]),
            ("exited", 0, 110, "always", [Failed, Gone]),
            ("exited", 255, 100, "no", [Interrupted, Interrupted]),
            ("exited", 0, 90, "no", [Interrupted, Interrupted]),
        ] {
            let mut container = container(status, exit_code, finished_unix_s, policy);
            let states = [false, true].map(|is_requested| {
                container.is_stopped_on_request = is_requested;
                describe(&container, READY).state
            });
            assert_eq!(states, expected, "{status} {exit_code} {policy}");
        }
    }

    #[test]
    fn a_crash_long_after_a_signal_was_not_requested() {
        for (exit_code, finished_unix_s, is_requested) in
            [(1, 210, true), (1, 900, false), (143, 900, true)]
        {
            let mut signals = Signals::default();
            let mut look = |mut container: Container, now_unix_s| {
                container.is_stopped_on_request = true;
                signals.correct(std::slice::from_mut(&mut container), now_unix_s);
                container.is_stopped_on_request
            };
            look(container("running", 0, 0, "always"), 200);
            assert_eq!(
                look(
                    container("exited", exit_code, finished_unix_s, "always"),
                    1000
                ),
                is_requested
            );
        }
    }
}
