//! Presents the containers of Docker and Podman in a system to the health check, which treats them like units.

use std::collections::BTreeMap;
use std::time::Duration;

use module::Engine;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::health::{Record, Seen, State};
use super::runtime::Inside;
use super::services::Services;
use super::subject::{Manager, Subject};
use super::{below, unix_s_of};
use crate::Result;
use crate::compose::container::Container;
use crate::compose::engine::Client;
use crate::processes::Process;
use crate::systemd::Unit;

/// The unit that runs those of Docker. Its ports are theirs.
pub(super) const DOCKER: &str = "docker.service";
/// Its argument is the engine. A call would start a Docker that was just stopped. A container that is removed meanwhile fails the
/// inspection, which is then repeated.
const INSPECT_ALL: &str = r#"json=[]; [ $0 != docker ] || systemctl --quiet is-active docker
    inspect() { ids=$($0 ps --all --quiet) && if [ -n "$ids" ]; then json=$($0 container inspect $ids); else json=[]; fi; }
    [ $0 = podman ] && ! command -v podman >/dev/null || inspect || inspect; printf %s "$json""#;
/// The ends that a stop usually causes: an orderly one, and those by `SIGKILL` and `SIGTERM`.
const EXIT_CODES_OF_STOP: [i64; 3] = [0, 137, 143];
/// Docker has found the container dead at its own start, as after a power cut.
const EXIT_CODE_OF_LOSS: i64 = 255;
/// A container that starts within this time after a unit, or after the boot, may be one that it has started.
const LAUNCH_MAX_S: i64 = 5;
const BOOT_MAX_S: i64 = 60;
/// A container that runs for this long after a signal was not asked to stop.
const STOP_MAX_S: i64 = 60;

/// What is known about the containers of one engine that have run since the module was started, by their IDs.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Memory(BTreeMap<String, Past>);

#[derive(Clone, Default, Serialize, Deserialize)]
struct Past {
    /// An engine takes any signal for a request to stop, also that of a reload. The container has outlived one since then.
    signalled_unix_s: Option<i64>,
    /// Its last known exits were successful. Docker keeps only a few events.
    is_cyclic: bool,
    /// The time of an exit, and whether the events show a request for it.
    logged_stop: Option<(i64, bool)>,
}

impl Memory {
    /// Each line of `exits` is `ID=CODE`.
    fn update(&mut self, containers: &[Container], exits: &str, now_unix_s: i64) {
        self.0
            .retain(|id, _| containers.iter().any(|container| container.id() == id));
        for container in containers.iter().filter(|container| container.is_active()) {
            let past = self.0.entry(container.id().to_owned()).or_default();
            past.signalled_unix_s = container
                .is_stopped_on_request
                .then(|| past.signalled_unix_s.unwrap_or(now_unix_s));
            let codes = exits
                .lines()
                .filter_map(|line| line.strip_prefix(container.id()));
            // Earlier exits precede its last requested start.
            let codes = Vec::from_iter(codes.rev().take(container.restarts() as usize));
            if !codes.is_empty() {
                past.is_cyclic = codes.iter().all(|code| *code == "=0");
            }
        }
    }

    /// Decides by `is_logged` whether the exit of `container` was requested, and remembers that.
    fn reveal_stop(
        &mut self,
        container: &mut Container,
        is_logged: impl Fn() -> Option<bool>,
        now_unix_s: i64,
    ) {
        let (past, finished) = (
            self.0.entry(container.id().to_owned()).or_default(),
            container.finished_unix_s(),
        );
        let known = past.logged_stop.filter(|(time, _)| *time == finished);
        if let Some(is_stop) = known.map(|(_, is_stop)| is_stop).or_else(is_logged) {
            container.is_stopped_on_request = is_stop;
            // The event follows the exit.
            past.logged_stop = (now_unix_s > finished + 1).then_some((finished, is_stop));
        }
    }

    /// Whether the engine's request to stop is certain to be one.
    fn is_stopped(&self, container: &Container) -> bool {
        let is_prompt = |since: i64| container.finished_unix_s() - since < STOP_MAX_S;
        container.is_stopped_on_request
            && self
                .0
                .get(container.id())
                .is_some_and(|past| past.signalled_unix_s.is_none_or(is_prompt))
    }
}

/// What is known about each engine since the module was started.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Engines {
    memories: BTreeMap<String, Memory>,
    /// At the last look, the ports of the detached containers that a stop removes, each with the start of its container.
    removable: Vec<(u16, i64)>,
}

impl Engines {
    /// The containers of the engines that have some among `processes` or in `record`, by their names there. While an engine cannot tell,
    /// its containers are neither forgotten nor restarted; the error says why. The system has run since `booted_unix_s`.
    pub(super) fn observe(
        &mut self,
        inside: &Inside,
        (services, processes): (&Services, &[Process]),
        record: &Record,
        booted_unix_s: i64,
    ) -> (BTreeMap<String, Seen>, Result<()>) {
        self.removable.clear();
        let monitors = processes.iter().filter(|process| process.name == "conmon");
        let owners = monitors.flat_map(|process| process.ids(&["Uid:"]));
        let owners = Vec::from_iter(owners.map(|id| id.to_string()));
        let recorded = |manager| {
            let keys = record.keys();
            keys.filter(move |key| Subject::parse(key).manager == manager)
        };
        let is_used = |podman: &Manager<'_>| {
            owners.iter().any(|id| id == podman.user.unwrap_or("0"))
                || record
                    .keys()
                    .any(|key| Subject::parse(key).manager == *podman)
        };
        let users = services.users.iter().map(|user| Some(user.as_str()));
        let podmans = users.chain([None]).map(Manager::podman).filter(is_used);
        let docker = services
            .units
            .contains_key(DOCKER)
            .then_some(Manager::DOCKER);
        let (mut seen, mut outcome) = (BTreeMap::new(), Ok(()));
        for manager in podmans.chain(docker) {
            let unit = match manager.user {
                Some(user) => services.units.get(&format!("user@{user}.service")),
                None => services
                    .units
                    .get(DOCKER)
                    .filter(|_| manager == Manager::DOCKER),
            };
            if unit.is_none_or(Unit::is_active) {
                let ready_unix_s = unit.map_or(booted_unix_s, |unit| {
                    unix_s_of(Duration::from_micros(
                        unit.number("ActiveEnterTimestampMonotonic"),
                    ))
                });
                let memory = self.memories.entry(manager.key("")).or_default();
                match observe(inside, manager, ready_unix_s, memory, &mut self.removable) {
                    Ok(found) => {
                        seen.extend(found);
                        continue;
                    }
                    Err(error) => outcome = Err(error),
                }
            }
            seen.extend(recorded(manager).map(|key| (key.clone(), Seen::default())));
        }
        (seen, outcome)
    }

    /// The ports of the containers that a failover would remove, and that neither the boot nor a unit has started.
    pub(super) fn stray_ports(&self, services: &Services, booted_unix_s: i64) -> Vec<u16> {
        let starts = services.units.values().map(|unit| {
            let time = |name| unix_s_of(Duration::from_micros(unit.number(name)));
            time("InactiveExitTimestampMonotonic") - 1
                ..=time("ActiveEnterTimestampMonotonic") + LAUNCH_MAX_S
        });
        let starts = Vec::from_iter(starts.chain(std::iter::once(0..=booted_unix_s + BOOT_MAX_S)));
        let strays = self
            .removable
            .iter()
            .filter(|(_, time)| !starts.iter().any(|start| start.contains(time)));
        strays.map(|(port, _)| *port).collect()
    }
}

/// The containers of one engine, by their names in the record. It has been able to run them since `ready_unix_s`.
/// Adds its part of [`Engines::removable`].
fn observe(
    inside: &Inside,
    manager: Manager<'_>,
    ready_unix_s: i64,
    memory: &mut Memory,
    removable: &mut Vec<(u16, i64)>,
) -> Result<BTreeMap<String, Seen>> {
    let engine = manager.engine.unwrap_or(Engine::Docker);
    let slice = manager.user.map_or(String::new(), |user| {
        format!("user.slice/user-{user}.slice/user@{user}.service")
    });
    let query = |words: Vec<String>| {
        // Outside the control group of a systemd, each call of Podman would create a scope, whose lines in the journal would be replicated.
        let within_group = inside.enter_group(&format!("{slice}/init.scope"));
        inside.limit(within_group).args(words).run()
    };
    let inspection = query(manager.as_user(&["sh", "-ec", INSPECT_ALL, engine.name()]))?;
    let mut list = Client(engine).parse(&inspection)?;
    let root = inside.root();
    let containers = list.as_array_mut().into_iter().flatten().map(|json| {
        // Docker's own file about the container is found through this path.
        let path = below(&root, json["HostnamePath"].as_str().unwrap_or_default());
        json["HostnamePath"] = Value::from(path.to_string_lossy());
        Container::new(json.take())
    });
    let (mut tracked, others): (Vec<_>, Vec<_>) = containers.partition(is_tracked);
    let ports = others
        .iter()
        .filter(|container| {
            container.is_one_off() && container.is_active() && !container.is_attached()
        })
        .flat_map(|container| {
            let ports = container.ports().into_iter();
            ports.map(|(bound, _)| (bound.port(), container.started_unix_s()))
        });
    removable.extend(ports);
    let format = match engine {
        Engine::Docker => "--format={{.Actor.ID}}={{.Actor.Attributes.exitCode}}",
        Engine::Podman => "--format={{.ID}}={{.ContainerExitCode}}",
    };
    let end = Client(engine).until_now();
    let exits = manager.command(&["events", "--since=3m", "--filter=event=die", end, format]);
    let has_restarts = tracked.iter().any(|container| container.restarts() > 0);
    // Podman can be set to log no events.
    let exits = has_restarts.then(|| query(exits).ok()).flatten();
    let now_unix_s = chrono::Utc::now().timestamp();
    memory.update(&tracked, &exits.unwrap_or_default(), now_unix_s);
    for container in &mut tracked {
        let list = Client(engine).stop_events(container);
        let is_logged = || {
            Some(
                !query(manager.command(&list.each_ref().map(String::as_str)))
                    .ok()?
                    .is_empty(),
            )
        };
        if container.hides_stops()
            && container.has_exited()
            && container.finished_unix_s() > ready_unix_s
        {
            memory.reveal_stop(container, is_logged, now_unix_s);
        }
    }
    let described = tracked.iter().map(|container| {
        (
            manager.key(container.name()),
            describe(container, ready_unix_s, memory),
        )
    });
    Ok(described.collect())
}

fn is_service(container: &Container) -> bool {
    !container.ports().is_empty() || container.is_always_restarted()
}

/// A job that a command waits for is the concern of that command. The infrastructure of a pod starts with its containers.
fn is_tracked(container: &Container) -> bool {
    !container.is_one_off()
        && !container.is_pod_infrastructure()
        && (container.is_always_restarted()
            || container.is_of_compose()
            || !container.is_attached())
}

fn describe(container: &Container, ready_unix_s: i64, memory: &Memory) -> Seen {
    let is_job = !is_service(container) && !container.is_of_compose();
    let is_like_stop =
        EXIT_CODES_OF_STOP.contains(&container.exit_code()) && !container.has_run_out_of_memory();
    let is_with_engine = container.finished_unix_s() <= ready_unix_s;
    // Podman records no end for a container that it has lost.
    let is_lost = is_with_engine
        && container.has_exited()
        && container.exit_code() == EXIT_CODE_OF_LOSS
        || (container.finished_unix_s() + 1..=ready_unix_s).contains(&container.started_unix_s());
    let state = match container.status() {
        "running" | "paused" => State::Active,
        _ if is_lost && !container.is_active() => State::Interrupted,
        _ if !container.has_exited() => State::Changing,
        _ if memory.is_stopped(container) && !container.has_run_out_of_memory() => State::Gone,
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
        monitor: container.monitor(),
        is_cyclic: memory
            .0
            .get(container.id())
            .is_some_and(|past| past.is_cyclic),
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
    fn regression_restarts_are_crashes_until_an_exit_is_known_to_be_successful() {
        let mut memory = Memory::default();
        let running = Container::new(json!({"State": {"Status": "running"}, "RestartCount": 2}));
        for (exits, is_cyclic) in [
            ("", false),
            ("=137\n=0\n=0", true),
            ("", true),
            ("=1\n=0", false),
        ] {
            memory.update(std::slice::from_ref(&running), exits, 0);
            assert_eq!(
                describe(&running, READY, &memory).is_cyclic,
                is_cyclic,
                "{exits}"
            );
        }
    }

    #[test]
    fn regression_a_job_of_podman_and_the_infrastructure_of_a_pod_are_not_tracked() {
        for (command, is_infra, expected) in [
            ("podman run -d web serve -d", false, true),
            ("podman run -itd web serve -d", false, true),
            ("podman container run --detach web", false, true),
            ("podman create web serve -d", false, true),
            ("podman run -it web serve -d", false, false),
            ("podman pod create", true, false),
        ] {
            let words = Vec::from_iter(command.split(' '));
            let json = json!({"IsInfra": is_infra, "Config": {"CreateCommand": words, "Cmd": ["serve", "-d"]}});
            assert_eq!(is_tracked(&Container::new(json)), expected, "{command}");
        }
    }

    #[test]
    fn regression_the_events_tell_a_stop_from_a_crash_if_podman_does_not() {
        for (exit_code, is_logged, expected) in
            [(137, false, State::Failed), (2, true, State::Gone)]
        {
            let mut memory = Memory::default();
            for answer in [Some(is_logged), None] {
                let mut container = container("exited", exit_code, 110, "always");
                container.is_stopped_on_request = !is_logged;
                memory.reveal_stop(&mut container, || answer, 120);
                assert_eq!(describe(&container, READY, &memory).state, expected);
            }
        }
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
                let (mut memory, mut running) =
                    (Memory::default(), container("running", 0, 0, policy));
                running.is_stopped_on_request = before;
                memory.update(&[running], "", 0);
                let mut container = container(status, exit_code, finished_unix_s, policy);
                container.is_stopped_on_request = after;
                describe(&container, READY, &memory).state
            });
            assert_eq!(states, expected, "{status} {exit_code} {policy}");
        }
    }
}
