//! Makes the containers of this server agree with the record, and starts them in order.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{Duration, Instant};

use module::Engine;

use crate::compose::container::{Container, Dependency, start_order};
use crate::compose::engine::{Client, reference};
use crate::compose::guard::Flag;
use crate::compose::record::{Entry, Image, Record, by_name, writer};
use crate::compose::{Stack, layer, observation, sidecar};
use crate::{Error, Result};

/// After this time a container starts although what it needs is not ready.
const DEPENDENCY_WAIT_MAX: Duration = Duration::from_secs(600);
/// The other containers wait for so long at most, while missing images are pulled.
const PULLS_MAX: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Occasion<'a> {
    /// This server has become the primary. A container that already runs may have the mounts of a standby.
    Start,
    /// These projects start again, as after a maintenance. A container that runs has clients, or work to finish.
    Resume(&'a BTreeSet<String>),
    /// The containers leave the module.
    Release,
}

pub(super) struct Start<'a> {
    stack: &'a Stack,
    client: Client,
    root: &'a Path,
    occasion: Occasion<'a>,
    record: Record,
    /// The names that this start has given to the image of its latest container, each with the ID of that.
    tags: BTreeMap<String, String>,
    log: Vec<String>,
}

impl<'a> Start<'a> {
    pub(super) fn run(
        stack: &'a Stack,
        root: &'a Path,
        occasion: Occasion<'a>,
    ) -> Result<Vec<String>> {
        let client = stack.client();
        client.start(root)?;
        Record::drop_refused_additions(stack)?;
        let recorded = Record::load(stack)?;
        let is_first = recorded.is_none();
        let mut start = Start {
            stack,
            client,
            root,
            occasion,
            record: recorded.unwrap_or_default(),
            tags: BTreeMap::new(),
            log: Vec::new(),
        };
        let (containers, me) = (start.list()?, writer(root, &stack.module));
        if is_first || me.is_some() && start.record.writer == me {
            // A crash may have come between `compose up` and the next observation.
            start.record.add_new(stack, &containers)?;
        }
        start.create_all(containers)?;
        start.record.writer = me;
        start.save();
        start.start_all()?;
        Ok(start.log)
    }

    /// A full disk must not cost the service. The observation reports it.
    fn save(&mut self) {
        if let Err(error) = self.record.save(self.stack) {
            self.log.push(format!("warning: {error}"));
        }
    }

    /// Whether its project is not resumed. Only the start of a container to which it is bound concerns it.
    fn is_bystander(&self, entry: &Entry) -> bool {
        matches!(self.occasion, Occasion::Resume(projects) if !projects.contains(&entry.project))
    }

    fn list(&self) -> Result<Vec<Container>> {
        match self.occasion {
            Occasion::Start | Occasion::Resume(_) => self.stack.track(self.root),
            Occasion::Release => Ok(observation::partition(self.stack)?.0),
        }
    }

    fn create_all(&mut self, containers: Vec<Container>) -> Result<()> {
        let (client, resources) = (self.client, &self.record.resources);
        resources.create_volumes(client, &[])?;
        let (networks, present) = (resources.create_networks(self.stack)?, by_name(&containers));
        self.log.extend(networks.renumbered.iter().map(|name| {
            format!("warning: the network {name} has another subnet on this server; if rules depend on it, name it in the Compose file")
        }));
        let (order, mut kept) = (self.record.start_order().concat(), BTreeMap::new());
        for name in &order {
            let entry = &self.record.containers[name];
            let mut bound = entry
                .dependencies
                .iter()
                .filter(|it| *it.1 == Dependency::Bound);
            if let Some(container) = present.get(name.as_str())
                && bound.all(|it| kept.contains_key(it.0))
                && (self.is_bystander(entry)
                    || entry.instances.contains_key(container.id())
                        && networks.suit(container)
                        && sidecar::replaced_owner(container, entry, &present).is_none())
            {
                kept.insert(name, container.id());
            }
        }
        self.remove(&containers, |it| !kept.values().any(|id| *id == it.id()))?;
        for name in &networks.outdated {
            // It stays if other containers use it.
            let _ = client.run(&["network", "rm", "--", name]);
        }
        // Only now, because one may take the former subnet of another.
        if !networks.outdated.is_empty() {
            self.record.resources.create_networks(self.stack)?;
        }
        let images = self.complete_images()?;
        // After a crash, a container that is half created must not pass for a change by the operator.
        if kept.len() < order.len() && self.record.writer.take().is_some() {
            self.save();
        }
        for name in order.iter().filter(|it| !kept.contains_key(it)) {
            if self.is_bystander(&self.record.containers[name])
                && !present.contains_key(name.as_str())
            {
                continue;
            }
            let created = self.create(name, &images);
            if created.is_err() {
                self.remove(&self.list()?, |it| it.name() == name)?;
            }
            self.tolerate(name, created, false)?;
        }
        // Otherwise the next `compose up` would take the image that had this name here.
        if self.record.writer != writer(self.root, &self.stack.module) || kept.len() < order.len() {
            let named = self
                .record
                .containers
                .values()
                .map(|it| &it.image)
                .filter(|it| it.has_tag());
            let tags = BTreeMap::from_iter(named.filter_map(|it| {
                Some((
                    &it.name,
                    it.tagged
                        .iter()
                        .chain([&it.id])
                        .find(|id| images.contains(*id))?,
                ))
            }));
            tags.into_iter()
                .try_for_each(|(name, id)| client.run(&["tag", &reference(id), name]).map(drop))?;
        }
        Ok(())
    }

    /// Pulls the recorded images that have not been copied, by their digests. Returns the IDs of all images.
    fn complete_images(&mut self) -> Result<BTreeSet<String>> {
        let present = self.client.image_ids()?;
        let images = self.record.containers.values().map(|entry| &entry.image);
        let missing = images.filter(|image| !present.contains(&image.id));
        let names = BTreeSet::from_iter(missing.filter_map(|image| image.in_registry.as_ref()));
        if names.is_empty() {
            return Ok(present);
        }
        let deadline = Instant::now() + PULLS_MAX;
        for name in names {
            let pull = self.client.command(&["pull", "--quiet", "--", name]);
            self.log.push(
                match pull
                    .within(deadline.saturating_duration_since(Instant::now()))
                    .run()
                {
                    Ok(_) => format!("pulled {name}"),
                    Err(error) => format!("warning: could not pull {name}: {error}"),
                },
            );
        }
        self.client.image_ids()
    }

    /// Removes the containers that Compose has replaced or removed on the other server. Their volumes stay.
    fn remove(
        &mut self,
        containers: &[Container],
        is_outdated: impl Fn(&Container) -> bool,
    ) -> Result<()> {
        let order = start_order(
            containers
                .iter()
                .map(|it| (it.name().to_owned(), it.dependencies(containers)))
                .collect(),
        );
        let (is_podman, is_resumed) = (
            self.client.0 == Engine::Podman,
            matches!(self.occasion, Occasion::Resume(_)),
        );
        // Podman refuses to remove a container to which one of `compose run` refers.
        let is_removable =
            |it: &Container| !it.is_one_off() || is_podman && !(is_resumed && it.is_active());
        for name in order.concat().iter().rev() {
            for container in containers
                .iter()
                .filter(|it| it.name() == name && is_outdated(it) && is_removable(it))
            {
                self.client.run(&["rm", "--force", container.id()])?;
                self.record
                    .containers
                    .entry(name.clone())
                    .and_modify(|it| _ = it.instances.remove(container.id()));
                self.log
                    .push(format!("removed the outdated container {name}"));
            }
        }
        Ok(())
    }

    fn create(&mut self, name: &str, images: &BTreeSet<String>) -> Result<()> {
        let Some(entry) = self.record.containers.get_mut(name) else {
            return Ok(());
        };
        if !images.contains(&entry.image.id) {
            entry.instances.clear();
            // An older image could damage the data that this one has used. The status reports it.
            self.log.push(format!(
                "warning: the image of {name} has not reached this server"
            ));
            return Ok(());
        }
        // As Compose does for those that are not replicated. The engine reports a failure.
        for directory in &entry.directories {
            let _ = std::fs::create_dir_all(directory);
        }
        let (image, by_id) = (&entry.image, reference(&entry.image.id));
        if image.has_tag() && self.tags.get(&image.name) != Some(&image.id) {
            self.client.run(&["tag", &by_id, &image.name])?;
            // Two names may be the same tag, as `app` and `app:latest` are.
            self.tags.retain(|_, id| *id == image.id);
            self.tags.insert(image.name.clone(), image.id.clone());
        }
        let id = entry.definition.create(
            self.client,
            name,
            if image.has_tag() { &image.name } else { &by_id },
        )?;
        if let Some(files) = entry.injected.as_ref().filter(|it| !it.is_empty()) {
            layer::inject(self.client, &id, files)?;
        }
        entry.instances.insert(id, None);
        self.log.push(format!("created the container {name}"));
        Ok(())
    }

    /// A container that has never run, or whose owner has never worked, must not keep the others down. The status reports it.
    fn tolerate(&mut self, name: &str, result: Result<()>, lacks_owner: bool) -> Result<()> {
        let Err(error) = result else { return Ok(()) };
        let why = format!("could not start the container {name}: {error}");
        match self.record.containers.get(name) {
            Some(entry) if entry.history.is_wanted && entry.history.has_run && !lacks_owner => {
                return Err(Error::new(why, ""));
            }
            _ => self.log.push(format!("warning: {why}")),
        }
        Ok(())
    }

    fn start_all(&mut self) -> Result<()> {
        let containers = self.list()?;
        let present = by_name(&containers);
        let spared = self.spared(&present);
        for group in self.record.start_order() {
            let results = std::thread::scope(|scope| {
                let group = group.iter().filter_map(|it| {
                    Some((*present.get(it.as_str())?, self.record.containers.get(it)?))
                });
                let (this, present) = (&*self, &present);
                let threads = Vec::from_iter(group.map(|(container, entry)| {
                    let is_spared = spared.contains(container.name());
                    (
                        container.name(),
                        scope.spawn(move || this.start(container, entry, present, is_spared)),
                    )
                }));
                Vec::from_iter(threads.into_iter().map(|it| {
                    (
                        it.0,
                        it.1.join()
                            .unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
                    )
                }))
            });
            for (name, result) in results {
                let lacks_owner =
                    !sidecar::have_owners_worked(present[name], &self.record, &present);
                self.tolerate(name, result, lacks_owner)?;
            }
        }
        Ok(())
    }

    /// The containers that need no start or restart. One that is bound to another may be in the namespaces of that one's last run.
    fn spared(&self, present: &BTreeMap<&str, &Container>) -> BTreeSet<String> {
        let mut spared = BTreeSet::new();
        if !matches!(self.occasion, Occasion::Resume(_)) {
            return spared;
        }
        let mut started = BTreeSet::new();
        for name in self.record.start_order().concat() {
            let entry = &self.record.containers[&name];
            let is_up = present
                .get(name.as_str())
                .is_some_and(|it| matches!(it.status(), "running" | "paused"));
            let mut needed = entry.dependencies.iter();
            if (is_up || self.is_bystander(entry))
                && !needed.any(|it| *it.1 == Dependency::Bound && started.contains(it.0))
            {
                spared.insert(name);
            } else if entry.history.is_wanted {
                started.insert(name);
            }
        }
        spared
    }

    fn start(
        &self,
        container: &Container,
        entry: &Entry,
        present: &BTreeMap<&str, &Container>,
        is_spared: bool,
    ) -> Result<()> {
        if container.restart_policy() != entry.restart_policy {
            self.client
                .run(&["update", "--restart", &entry.restart_policy, container.id()])?;
        }
        if !entry.history.is_wanted || is_spared && self.is_bystander(entry) {
            return Ok(());
        }
        // Podman neither starts nor restarts a paused container.
        let unpaused = match container.status() {
            "paused" => self.run_permitted("unpause", container),
            _ => Ok(()),
        };
        if is_spared {
            return unpaused;
        }
        let began = Instant::now();
        for (needed, dependency) in entry
            .dependencies
            .iter()
            .filter_map(|it| Some((present.get(it.0.as_str())?, *it.1)))
        {
            while began.elapsed() < DEPENDENCY_WAIT_MAX && self.is_awaited(needed, dependency)? {
                std::thread::sleep(POLL_INTERVAL);
            }
            if dependency == Dependency::Completed
                && !entry.history.has_run
                && self
                    .current(needed)
                    .map(|it| it.is_active() || it.exit_code() != 0)?
            {
                return Err(Error::new(
                    format!("{} has not completed successfully", needed.name()),
                    "",
                ));
            }
        }
        let verb = if container.is_active() && self.occasion != Occasion::Release {
            "restart"
        } else {
            "start"
        };
        self.run_permitted(verb, container)
    }

    /// Waits while the application is frozen, and fails once it is fenced.
    fn run_permitted(&self, verb: &str, container: &Container) -> Result<()> {
        if self.occasion != Occasion::Release {
            let guard = self.stack.guard(self.root);
            while guard.has(Flag::Frozen) {
                std::thread::sleep(POLL_INTERVAL);
            }
            if !guard.has(Flag::Primary) {
                return Err(Error::new("this server is no longer the primary", ""));
            }
        }
        self.client.run(&[verb, container.id()]).map(drop)
    }

    fn current(&self, container: &Container) -> Result<Container> {
        Ok(Container::new(
            self.client
                .inspect("container", [container.id()])?
                .pop()
                .unwrap_or_default(),
        ))
    }

    fn is_awaited(&self, needed: &Container, dependency: Dependency) -> Result<bool> {
        Ok(match dependency {
            Dependency::Started => false,
            Dependency::Completed => self.current(needed)?.is_active(),
            // `podman-compose` does not record its conditions.
            Dependency::Healthy | Dependency::Bound => {
                let now = self.current(needed)?;
                now.status() == "running"
                    && now.health() == "starting"
                    && !now.passes_check(self.client)
            }
        })
    }
}

impl Image {
    /// A digest or an ID cannot be given to another image.
    fn has_tag(&self) -> bool {
        !(self.name.contains("sha256:")
            || self.name.len() >= 12 && self.name.bytes().all(|it| it.is_ascii_hexdigit()))
    }
}
