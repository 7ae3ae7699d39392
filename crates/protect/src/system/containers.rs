//! Presents the containers of Docker in a system to the health check, which treats them like units.

use std::collections::BTreeMap;
use std::time::Duration;

use module::Engine;
use serde_json::Value;

use super::health::{Seen, State};
use super::{below, runtime};
use crate::Result;
use crate::compose::container::Container;
use crate::compose::engine::Client;

/// The unit that runs them. Its ports are theirs.
pub(super) const ENGINE: &str = "docker.service";
/// Precedes the name of a container in the record. The name of a unit has no space.
const PREFIX: &str = "container ";
/// A container that is removed between the two commands fails the second one, which still prints the others.
const INSPECT_ALL: &str = r#"ids=$(docker ps --all --quiet)
    if [ -z "$ids" ]; then echo []; else docker container inspect $ids || true; fi"#;
const QUERY_DEADLINE: Duration = Duration::from_secs(20);

/// The containers in the system of `module`, by their names in the record. Docker must be active, or this would start it.
pub(super) fn observe(module: &str, booted_unix_s: i64) -> Result<BTreeMap<String, Seen>> {
    let query = runtime::enter(module)?.args(["sh", "-ec", INSPECT_ALL]);
    let mut list = Client(Engine::Docker).parse(&query.within(QUERY_DEADLINE).run()?)?;
    let root = runtime::view(module)?;
    let containers = list.as_array_mut().into_iter().flatten().map(|json| {
        // Docker's own file about the container is found through this path.
        let path = below(&root, json["HostnamePath"].as_str().unwrap_or_default());
        json["HostnamePath"] = Value::from(path.to_string_lossy());
        Container::new(json.take())
    });
    let tracked = containers.filter(is_tracked);
    Ok(tracked
        .map(|container| (key(&container), describe(&container, booted_unix_s)))
        .collect())
}

/// The names in the record for the containers that run on this server itself.
pub(super) fn running_here() -> Result<Vec<String>> {
    let client = Client(Engine::Docker);
    let mut all = match client.is_running() {
        true => client.containers(None)?,
        false => Vec::new(),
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
    key.strip_prefix(PREFIX)
}

fn key(container: &Container) -> String {
    format!("{PREFIX}{}", container.name())
}

fn is_service(container: &Container) -> bool {
    !container.ports().is_empty() || container.is_always_restarted()
}

/// A job that a command waits for is the concern of that command.
fn is_tracked(container: &Container) -> bool {
    !container.is_one_off()
        && (is_service(container) || container.is_of_compose() || !container.is_attached())
}

fn describe(container: &Container, booted_unix_s: i64) -> Seen {
    let state = match container.status() {
        "running" | "paused" => State::Active,
        _ if !container.has_exited() => State::Changing,
        _ if container.is_stopped_on_request => State::Gone,
        _ if container.started_unix_s() < booted_unix_s => State::Stopped,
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

    const BOOT: i64 = 100;

    fn container(status: &str, exit_code: i64, started_unix_s: i64, policy: &str) -> Container {
        let started = chrono::DateTime::from_timestamp(started_unix_s, 0).unwrap();
        Container::new(json!({
            "State": {"Status": status, "ExitCode": exit_code, "StartedAt": started.to_rfc3339()},
            "HostConfig": {"RestartPolicy": {"Name": policy}},
        }))
    }

    #[test]
    fn an_exit_is_a_failure_unless_it_was_requested_or_ends_a_job() {
        let state = |container: &Container| describe(container, BOOT).state;
        for (status, exit_code, started_unix_s, policy, expected) in [
            ("running", 0, 110, "no", State::Active),
            ("restarting", 1, 110, "always", State::Changing),
            ("exited", 1, 110, "no", State::Failed),
            ("exited", 0, 110, "no", State::Gone),
            ("exited", 0, 110, "always", State::Failed),
            // It ran on the other host.
            ("exited", 255, 90, "no", State::Stopped),
            ("exited", 0, 90, "no", State::Stopped),
        ] {
            let mut container = container(status, exit_code, started_unix_s, policy);
            assert_eq!(state(&container), expected, "{status} {exit_code} {policy}");
            container.is_stopped_on_request = true;
            assert_eq!(state(&container) == State::Gone, status == "exited");
        }
    }
}
