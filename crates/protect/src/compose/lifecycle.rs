//! Adopts, starts, stops and releases the containers of a module. Each task can be repeated after an interruption.

mod start;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use self::start::{Occasion, Start};
use super::container::{Container, Mount, start_order};
use super::engine::Client;
use super::guard::Flag;
use super::holding::Holds;
use super::observation::ObserveStack;
use super::record::Record;
use super::verdict::Verdict;
use super::{Stack, observation};
use crate::error::{Context as _, Result};
use crate::{paths, tree};

/// Writes the first record, while the containers still run without the module.
#[derive(Serialize, Deserialize)]
pub struct AdoptStack(pub Stack);

impl AdoptStack {
    pub(crate) fn run(self, _root: &Path) -> Result<()> {
        let (stack, directory) = (&self.0, &self.0.settings.directory);
        fs::create_dir_all(directory)
            .and_then(|()| fs::set_permissions(directory, fs::Permissions::from_mode(0o700)))
            .at("create", directory)?;
        Record::first(stack, &observation::partition(stack)?.0)?.save(stack)
    }
}

/// The same for further projects of a module that has containers. The stack has all projects.
#[derive(Serialize, Deserialize)]
pub struct AdoptProjects(pub Stack);

impl AdoptProjects {
    pub(crate) fn run(self, root: &Path) -> Result<()> {
        let _lock = self.0.guard(root).lock()?;
        Record::prepare_additions(&self.0, &observation::partition(&self.0)?.0)
    }
}

/// Installs the guard.
#[derive(Serialize, Deserialize)]
pub struct GuardStack(pub Stack);

impl GuardStack {
    pub(crate) fn run(self, root: &Path) -> Result<()> {
        let (client, guard) = (self.0.client(), self.0.guard(root));
        let _lock = guard.lock()?;
        client.require_running()?;
        guard.install(&self.0.settings, &client.store()?.directory)
    }
}

/// Creates and starts the recorded containers.
#[derive(Serialize, Deserialize)]
pub struct StartStack(pub Stack);

impl StartStack {
    /// Returns lines for the log of the module.
    pub(crate) fn run(self, root: &Path) -> Result<Vec<String>> {
        let guard = self.0.guard(root);
        let _lock = guard.lock()?;
        let log = Start::run(&self.0, root, Occasion::Start)?;
        guard
            .set(Flag::Started, true)
            .at("mark the start of", &self.0.module)?;
        Ok(log)
    }
}

/// After a maintenance, starts the containers that an operator has stopped, paused or removed.
///
/// Fencing does not cancel this task, so it must not set [`Flag::Started`]: a container that it starts too late is then stopped as a stray.
#[derive(Serialize, Deserialize)]
pub struct ResumeStack(pub Stack);

impl ResumeStack {
    pub(crate) fn run(self, root: &Path) -> Result<()> {
        // This also records the last changes, which a start would otherwise undo.
        if let Verdict::Halted(_) = ObserveStack::passive(self.0.clone()).run(root)?.verdict {
            let _lock = self.0.guard(root).lock()?;
            Start::run(&self.0, root, Occasion::Resume(&self.0.settings.projects))?;
        }
        Ok(())
    }
}

/// Stops the containers of a guarded server that has no permit. They keep their layers and logs.
#[derive(Serialize, Deserialize)]
pub struct StopStack(pub Stack);

impl StopStack {
    /// Returns the names of those that were running.
    pub(crate) fn run(self, root: &Path) -> Result<Vec<String>> {
        let (stack, client, guard) = (&self.0, self.0.client(), self.0.guard(root));
        let _lock = guard.lock()?;
        let was_started = guard.has(Flag::Started);
        if guard.has(Flag::Primary) || !was_started && guard.installed().is_empty() {
            return Ok(Vec::new());
        }
        // With `live-restore`, containers outlive Docker, and only Docker can stop them in order.
        if !client.is_running()
            && (!was_started || guard.living_members().is_empty() || client.start(root).is_err())
        {
            return Ok(Vec::new());
        }
        let containers = stack.track(root)?;
        // A failed disk must not keep them running.
        let recorded = was_started
            .then(|| observation::record(stack, root, &containers))
            .transpose();
        let marked = guard
            .set(Flag::Started, false)
            .at("mark the stop of", &stack.module);
        let stopped = stop_in_order(client, &containers, |_| true, was_started);
        marked.and(recorded).and(stopped)
    }
}

/// Stops the active `containers` that `is_due`, each after those that need it. Returns their names.
fn stop_in_order(
    client: Client,
    containers: &[Container],
    is_due: impl Fn(&Container) -> bool,
    may_unpause: bool,
) -> Result<Vec<String>> {
    let active = containers.iter();
    let active =
        Vec::from_iter(active.filter(|container| container.is_active() && is_due(container)));
    // Podman refuses to stop a paused container, which would then be killed. If this fails, so does the stop.
    for paused in active
        .iter()
        .filter(|it| may_unpause && it.status() == "paused")
    {
        let _ = client.run(&["unpause", paused.id()]);
    }
    let order = start_order(BTreeMap::from_iter(
        active
            .iter()
            .map(|it| (it.name().to_owned(), it.dependencies(containers))),
    ));
    let mut result = Ok(());
    for group in order.iter().rev() {
        let ids = active
            .iter()
            .filter(|it| group.iter().any(|name| name == it.name()))
            .map(|it| it.id());
        result = result.and(
            client
                .run(&Vec::from_iter(["stop"].into_iter().chain(ids)))
                .map(drop),
        );
    }
    result.map(|()| order.concat())
}

/// Stops the projects that can reach one of the `directories`, which are about to join or leave the mirror.
#[derive(Serialize, Deserialize)]
pub struct StopProjects {
    /// All projects.
    pub stack: Stack,
    /// As the module names them.
    pub directories: Vec<PathBuf>,
}

impl StopProjects {
    /// Returns their names, also when it is repeated. It must not save the record: the former configuration is still in force, and its
    /// observation would drop the added projects from it, with their history.
    pub(crate) fn run(self, root: &Path) -> Result<BTreeSet<String>> {
        let stack = &self.stack;
        let _lock = stack.guard(root).lock()?;
        let containers = stack.track(root)?;
        let mounts = tree::mounts()?;
        let real = |path: &PathBuf| paths::real_as_far_as_local(path, &[], &mounts);
        let directories = Vec::from_iter(self.directories.iter().map(real));
        let reaches = |mount: &Mount| {
            let source = real(&mount.source);
            // A monitor that only reads the whole server gets the new mount by propagation.
            let is_monitor = source == Path::new("/") && mount.is_propagated && !mount.is_writable;
            let overlaps = |directory: &PathBuf| {
                source.starts_with(directory) || directory.starts_with(&source)
            };
            !is_monitor && directories.iter().any(overlaps)
        };
        let users = containers
            .iter()
            .filter(|container| container.mounts().iter().any(reaches));
        let projects = BTreeSet::from_iter(users.map(|user| user.project().to_owned()));
        let is_due = |container: &Container| projects.contains(container.project());
        stop_in_order(stack.client(), &containers, is_due, true)?;
        Ok(projects)
    }
}

/// Starts the projects of a [`StopProjects`] again. Like [`ResumeStack`], it does not set [`Flag::Started`].
#[derive(Serialize, Deserialize)]
pub struct StartProjects {
    /// All projects.
    pub stack: Stack,
    /// The names of those to start.
    pub projects: BTreeSet<String>,
}

impl StartProjects {
    /// Returns lines for the log of the module.
    pub(crate) fn run(self, root: &Path) -> Result<Vec<String>> {
        let _lock = self.stack.guard(root).lock()?;
        Start::run(&self.stack, root, Occasion::Resume(&self.projects))
    }
}

/// Removes the guard, and starts the containers without the module.
#[derive(Serialize, Deserialize)]
pub struct ReleaseStack(pub Stack);

impl ReleaseStack {
    /// Returns why they did not start, if they did not. They are released all the same.
    pub(crate) fn run(self, root: &Path) -> Result<Option<String>> {
        let (stack, guard, file) = (&self.0, self.0.guard(root), Record::file(&self.0));
        let _lock = guard.lock()?;
        guard.remove()?;
        if !file.exists().at("read", file.path())? {
            return Ok(None);
        }
        if let Err(error) = Start::run(stack, root, Occasion::Release) {
            return Ok(Some(error.why));
        }
        Holds::of(&stack.module, stack.client())?.release_all()?;
        file.remove().at("remove", file.path()).map(|()| None)
    }
}

/// Lets pruning remove the images that a former standby has kept for the module with this name.
#[derive(Serialize, Deserialize)]
pub struct ReleaseImages(pub String);

impl ReleaseImages {
    pub(crate) fn run(self, root: &Path) -> Result<()> {
        observation::running_engines(root)
            .try_for_each(|client| Holds::of(&self.0, client)?.release_all())
    }
}
