//! The tasks with which a primary follows its containers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use module::{Engine, shell_words};
use serde::{Deserialize, Serialize};

use super::container::{Container, items, text};
use super::engine::Client;
use super::guard::{Flag, blocked};
use super::record::{Record, by_name, now_unix_s, writer};
use super::standby::Needs;
use super::verdict::{Judge, Verdict};
use super::{Stack, jobs, sidecar, storage};
use crate::error::Context as _;
use crate::{Error, Result, databases};

/// With `live-restore`, containers continue while Docker is upgraded. They have no name service and no health checks meanwhile.
const ENGINE_UPGRADE_MAX: Duration = Duration::from_secs(120);

/// Records the containers, and judges them.
#[derive(Serialize, Deserialize)]
pub struct ObserveStack {
    /// The projects.
    pub stack: Stack,
    /// Whether it may restart single containers while the operator has stopped others.
    pub may_repair: bool,
}

/// The result of [`ObserveStack`].
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct StackState {
    /// Whether they work.
    pub verdict: Verdict,
    /// The TCP ports that they publish.
    pub ports: Vec<SocketAddr>,
    /// The IDs of the containers and their images. A change makes an [`AuditStack`] due.
    pub parts: BTreeSet<String>,
    /// The containers that release 0.4 has started with an earlier image than before a failover.
    pub substitutes: Vec<String>,
    /// The running containers that have no health check.
    #[serde(default)]
    pub unchecked: Vec<String>,
    /// The remedy for a container whose command starts Redis without an append-only file, whatever the running one was told since.
    pub redis_remedy: Option<String>,
}

impl ObserveStack {
    /// Restarts nothing.
    pub fn passive(stack: Stack) -> ObserveStack {
        let may_repair = false;
        ObserveStack { stack, may_repair }
    }

    pub(crate) fn run(self, root: &Path) -> Result<StackState> {
        let (stack, client, guard) = (&self.stack, self.stack.client(), self.stack.guard(root));
        if let Err(error) = client.require_running() {
            let record = Record::load(stack).ok().flatten();
            let is_upgrade = guard.time_without_engine() < ENGINE_UPGRADE_MAX
                && record.is_some_and(|record| record.all_live(&guard.living_members()));
            return Ok(StackState {
                verdict: match is_upgrade {
                    true => Verdict::Broken(error),
                    false => Verdict::Failed(error, true),
                },
                unchecked: Vec::new(),
                ports: Vec::new(),
                parts: BTreeSet::new(),
                substitutes: Vec::new(),
                redis_remedy: None,
            });
        }
        let _lock = guard.lock()?;
        guard
            .set(Flag::EngineDown, false)
            .at("mark the engine of", &stack.module)?;
        let mut containers = stack.track(root)?;
        // After the listing, which otherwise could show what fencing has done.
        if !guard.has(Flag::Primary) || !guard.has(Flag::Started) {
            return Err(Error::new(
                format!(
                    "they are not started; if that lasts, run: skcli module restart {}",
                    stack.module
                ),
                "",
            ));
        }
        correct_stops(stack, &mut containers)?;
        let record = record(stack, root, &containers)?;
        let may_ask = !guard.has(Flag::Frozen);
        std::thread::scope(|scope| {
            let is_starting = |container: &&mut Container| {
                container.status() == "running" && container.health() == "starting"
            };
            for container in containers
                .iter_mut()
                .filter(|container| may_ask && is_starting(container))
            {
                scope.spawn(move || {
                    if container.passes_check(client) {
                        container.json["State"]["Health"]["Status"] = "healthy".into();
                    }
                });
            }
        });
        let judge = Judge {
            client,
            module: &stack.module,
            now_unix_s: now_unix_s(),
        };
        if self.may_repair && !guard.has(Flag::Frozen) {
            for container in judge.repairs(&record, &containers) {
                // The verdict names it until it works.
                let _ = client.run(&["restart", container.id()]);
            }
        }
        let entries = || record.containers.iter();
        let ports = containers
            .iter()
            .filter(|it| it.is_active() && !it.is_one_off())
            .flat_map(Container::ports);
        Ok(StackState {
            verdict: judge.all(&record, &containers),
            unchecked: by_name(&containers)
                .into_iter()
                .filter(|(_, container)| container.is_active() && container.health().is_empty())
                .map(|(name, _)| name.to_owned())
                .collect(),
            redis_remedy: (containers.iter())
                .filter_map(|container| redis_remedy(client, container))
                .reduce(|first, next| format!("{first} && {next}")),
            ports: ports.filter(|it| it.1).map(|it| it.0).collect(),
            parts: entries()
                .flat_map(|it| it.1.instances.keys().chain(&it.1.image.tagged))
                .cloned()
                .collect(),
            substitutes: entries()
                .filter(|it| it.1.image.is_substitute)
                .map(|it| it.0.clone())
                .collect(),
        })
    }
}

/// The command that makes the running server write its append-only file, if the container would start without one.
fn redis_remedy(client: Client, container: &Container) -> Option<String> {
    let words = items(&container.json["Args"]).map(text);
    let words = Vec::from_iter([text(&container.json["Path"])].into_iter().chain(words));
    let program = databases::redis_without_log(&words)
        .filter(|_| container.is_active() && !container.is_one_off())?;
    let tool = program.replace("-server", "-cli");
    Some(client.hint(&[
        "exec",
        container.name(),
        &tool,
        "config",
        "set",
        "appendonly",
        "yes",
    ]))
}

/// A container that has outlived a signal counts as stopped only if another request has preceded its exit.
fn correct_stops(stack: &Stack, containers: &mut [Container]) -> Result<()> {
    let record = Record::load(stack)?.unwrap_or_default();
    for container in containers {
        let entry = record.containers.get(container.name());
        if container.has_exited()
            && container.is_stopped_on_request
            && entry.is_some_and(|entry| entry.history.is_signalled)
        {
            let events = stack
                .client()
                .command(&[])
                .args(stack.client().stop_events(container));
            // An engine that logs no events is taken at its word.
            container.is_stopped_on_request = !events.run().is_ok_and(|events| events.is_empty());
        }
    }
    Ok(())
}

pub(super) fn record(stack: &Stack, root: &Path, containers: &[Container]) -> Result<Record> {
    let mut record = Record::load(stack)?.unwrap_or_default();
    record.writer = writer(root, &stack.module);
    record.update(stack, containers)?;
    record.save(stack)?;
    record.complete(stack.client(), containers)?;
    record.save(stack)?;
    Ok(record)
}

/// Finds what the recorded containers need on the standby, and repairs the guard of this server.
#[derive(Serialize, Deserialize)]
pub struct FindNeeds(pub Stack);

impl FindNeeds {
    pub(crate) fn run(self, root: &Path) -> Result<Needs> {
        let (stack, guard) = (&self.0, self.0.guard(root));
        let (record, own) = (
            Record::load(stack)?.unwrap_or_default(),
            partition(stack)?.0,
        );
        let needs = Needs::of(stack, &record, &own)?;
        let _lock = guard.lock()?;
        if guard.has(Flag::Primary) {
            guard.install(&stack.settings, needs.store_directory())?;
            needs.hold_on_primary(stack, &own)?;
        }
        Ok(needs)
    }
}

/// Its containers, and the others of this server.
pub(crate) fn partition(stack: &Stack) -> Result<(Vec<Container>, Vec<Container>)> {
    stack.client().require_running()?;
    Ok(stack
        .client()
        .containers(None)?
        .into_iter()
        .partition(|it| stack.owns(it)))
}

/// Finds what a failover would lose. It compares each container with its image, which may take seconds.
#[derive(Serialize, Deserialize)]
pub struct AuditStack {
    /// The projects.
    pub stack: Stack,
    /// The files of this server that their containers have written, as far as the watcher has seen.
    pub written: BTreeSet<PathBuf>,
}

impl AuditStack {
    pub(crate) fn run(self, root: &Path) -> Result<Option<Error>> {
        let (stack, (own, others)) = (&self.stack, partition(&self.stack)?);
        let record = Record::load(stack)?.unwrap_or_default();
        let add = ["skcli", "module", "add", &stack.module];
        let how_to_add = shell_words(&add) + " --compose PROJECT    # with its project";
        if let Err(error) =
            sidecar::require_owners(stack.client(), &record, (&own, &others), &how_to_add)
        {
            return Ok(Some(error));
        }
        let lost = storage::unprotected(stack, &record, &own, &self.written)?;
        let lost = lost.or_else(|| storage::moved_project(stack, &own));
        let (reasons, neighbours): (Vec<_>, Vec<_>) =
            storage::neighbours(root, stack, &own, &others)
                .into_iter()
                .unzip();
        let of_compose = neighbours.iter().filter(|other| other.is_of_compose());
        let projects = BTreeSet::from_iter(of_compose.map(|other| other.project()));
        let options = projects.iter().flat_map(|name| ["--compose", name]);
        let next = match projects.is_empty() {
            true => "move it into a Compose file of the module, or accept this".to_owned(),
            false => {
                shell_words(&Vec::from_iter(add.into_iter().chain(options)))
                    + "    # after `skcli unprotect`, if it has a module; or accept this"
            }
        };
        let jobs = jobs::left_behind(root, &own, &stack.coverage)?;
        let apart = (!reasons.is_empty()).then(|| Error::new(reasons.join("; "), next));
        let unsafe_engine = stack.client().require_safe_version().err();
        Ok(unsafe_engine
            .or(lost)
            .or(apart)
            .or(jobs::finding(&stack.module, &jobs)))
    }
}

/// Lists the IDs of the containers of these projects, in either engine.
#[derive(Serialize, Deserialize)]
pub struct ListMembers(pub Vec<String>);

impl ListMembers {
    pub(crate) fn run(self, root: &Path) -> Result<Vec<String>> {
        let mut all = Vec::new();
        for client in running_engines(root) {
            all.extend(client.containers(None)?);
        }
        all.retain(|container| {
            container.is_of_compose() && self.0.iter().any(|name| name == container.project())
        });
        Ok(all.iter().map(|member| member.id().to_owned()).collect())
    }
}

/// A daemon with --root has no engine of its own.
pub(super) fn running_engines(root: &Path) -> impl Iterator<Item = Client> {
    let clients = Engine::ALL.map(Client).into_iter();
    clients.filter(move |client| root == Path::new("/") && client.is_running())
}

/// Lists the running projects that belong to no module.
#[derive(Serialize, Deserialize)]
pub struct ListProjects;

/// A running project.
#[derive(Serialize, Deserialize)]
pub struct Project {
    /// Its name.
    pub name: String,
    /// What runs it.
    pub engine: Engine,
    /// The names of its running services.
    pub services: BTreeSet<String>,
}

impl ListProjects {
    pub(crate) fn run(self, root: &Path) -> Result<Vec<Project>> {
        let mut found = BTreeMap::new();
        for Client(engine) in running_engines(root) {
            let (all, guarded) = (Client(engine).containers(None)?, blocked(root, engine));
            for container in all.iter().filter(|it| {
                it.is_active()
                    && it.is_of_compose()
                    && guarded.iter().all(|known| known.0 != it.project())
            }) {
                let name = container.project().to_owned();
                let project = found
                    .entry((name.clone(), engine.name()))
                    .or_insert(Project {
                        name,
                        engine,
                        services: BTreeSet::new(),
                    });
                project
                    .services
                    .insert(container.label("service").to_owned());
            }
        }
        Ok(found.into_values().collect())
    }
}
