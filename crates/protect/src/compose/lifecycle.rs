//! Adopts, starts, stops and releases the containers of a module. Each task can be repeated after an interruption.

mod start;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use serde::{Deserialize, Serialize};

use self::start::{Occasion, Start};
use super::container::start_order;
use super::guard::Flag;
use super::holding::Holds;
use super::observation::ObserveStack;
use super::record::Record;
use super::verdict::Verdict;
use super::{Stack, observation};
use crate::error::{Context as _, Result};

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
            Start::run(&self.0, root, Occasion::Resume)?;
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
        let mut result = guard
            .set(Flag::Started, false)
            .at("mark the stop of", &stack.module)
            .and(recorded.map(drop));
        let active = Vec::from_iter(containers.iter().filter(|it| it.is_active()));
        // Podman refuses to stop a paused container, which would then be killed. If this fails, so does the stop.
        for paused in active
            .iter()
            .filter(|it| was_started && it.status() == "paused")
        {
            let _ = client.run(&["unpause", paused.id()]);
        }
        let order = start_order(BTreeMap::from_iter(
            active
                .iter()
                .map(|it| (it.name().to_owned(), it.dependencies(&containers))),
        ));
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
