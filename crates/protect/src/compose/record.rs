//! The containers as the primary last saw them. The record is in the mirror, so it is as current as their data. It holds their secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use store::StateFile;

use super::Stack;
use super::container::{Container, Dependency, Mount, start_order};
use super::definition::Definition;
use super::engine::Client;
use super::layer;
use super::resources::Resources;
use super::verdict::History;
use crate::error::{Context as _, Error, Result};

const VERSION: u32 = 1;
/// A container that is missing for this long, while others of its project run, was removed on purpose.
const FORGET_AFTER_S: i64 = 20;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Record {
    version: u32,
    /// Identifies the server whose containers agree with it, or are newer.
    pub(super) writer: Option<u64>,
    /// By name.
    pub(crate) containers: BTreeMap<String, Entry>,
    pub(super) resources: Resources,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(super) project: String,
    pub(super) definition: Definition,
    /// The IDs of the containers on both servers that have this definition, each with the digest of its settings once it has run.
    /// Empty if a start could not create it. It is then kept until Compose creates a container.
    pub(super) instances: BTreeMap<String, Option<String>>,
    pub(super) image: Image,
    /// The guard changes that of a stopped container.
    pub(super) restart_policy: String,
    pub(super) dependencies: BTreeMap<String, Dependency>,
    pub(super) mounts: BTreeSet<Mount>,
    /// The sources of those that are bind mounts of directories.
    pub(super) directories: BTreeSet<PathBuf>,
    networks: BTreeSet<String>,
    /// See [`layer::injected_files`]. `None` until it has run.
    pub(super) injected: Option<String>,
    pub(super) history: History,
    missing_since_unix_s: Option<i64>,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Image {
    pub(super) id: String,
    pub(super) name: String,
    /// The ID that `name` stands for, which differs after a pull or a build.
    pub(super) tagged: Option<String>,
    /// Its name with a digest, under which a registry has it.
    #[serde(default)]
    pub(super) in_registry: Option<String>,
    /// Release 0.4 requires this list of images to start instead. A new entry has none.
    earlier: Vec<String>,
    /// That release has started one of those, because a failover came before the copy of its image.
    pub(super) is_substitute: bool,
}

pub(super) fn now_unix_s() -> i64 {
    chrono::Utc::now().timestamp()
}

/// A random number of this server and this installation of the module.
pub(super) fn writer(root: &Path, module: &str) -> Option<u64> {
    let file = crate::fallback::file(root, module, "container-writer");
    file.parse().ok()?.or_else(|| {
        let number = rand::random::<u64>();
        file.write(number.to_string()).ok().map(|()| number)
    })
}

/// Changes with `update` and `network connect`.
fn digest(container: &Container) -> String {
    let host = &container.json["HostConfig"];
    let limits = [
        "Memory",
        "MemorySwap",
        "MemoryReservation",
        "NanoCpus",
        "CpuQuota",
        "CpuShares",
        "CpusetCpus",
        "PidsLimit",
    ]
    .map(|it| &host[it]);
    blake3::hash(
        serde_json::json!([limits, Vec::from_iter(container.networks().keys())])
            .to_string()
            .as_bytes(),
    )
    .to_string()
}

impl Entry {
    fn new(container: &Container, definition: Definition, before: Option<Entry>) -> Entry {
        let updated = before
            .clone()
            .filter(|it| it.instances.contains_key(container.id()));
        Entry {
            project: container.project().to_owned(),
            definition,
            instances: [(container.id().to_owned(), None)].into(),
            image: Image {
                id: container.image_id().to_owned(),
                name: container.image_name().to_owned(),
                ..Image::default()
            },
            restart_policy: before
                .filter(|_| container.has_exited() && container.restart_policy() == "no")
                .map_or(container.restart_policy(), |it| it.restart_policy),
            dependencies: BTreeMap::new(),
            mounts: container.mounts(),
            networks: container
                .networks()
                .into_keys()
                .map(str::to_owned)
                .collect(),
            directories: BTreeSet::new(),
            injected: updated.as_ref().and_then(|it| it.injected.clone()),
            history: updated.map_or_else(History::new, |it| it.history),
            missing_since_unix_s: None,
        }
    }

    fn describes(&self, container: &Container) -> bool {
        let known = self.instances.get(container.id());
        known.is_some_and(|it| {
            it.as_ref()
                .is_none_or(|it| container.status() != "running" || *it == digest(container))
        }) && container
            .networks()
            .keys()
            .all(|it| self.networks.contains(*it))
    }
}

/// The newest container of each name, without those of `compose run`.
pub(super) fn by_name(containers: &[Container]) -> BTreeMap<&str, &Container> {
    containers
        .iter()
        .filter(|it| !it.is_one_off())
        .map(|it| (it.name(), it))
        .collect()
}

fn add_missing<T>(present: &mut BTreeMap<String, T>, added: BTreeMap<String, T>) {
    for (name, value) in added {
        present.entry(name).or_insert(value);
    }
}

impl Record {
    pub(super) fn file(stack: &Stack) -> StateFile {
        StateFile::new(stack.settings.directory.join("containers.json")).with_mode(0o600)
    }

    /// Holds the first record of further projects until the module has them. The present configuration would drop them from the main file.
    fn file_of_additions(stack: &Stack) -> StateFile {
        StateFile::new(stack.settings.directory.join("added.json")).with_mode(0o600)
    }

    /// The additions, once `stack` has their projects.
    fn due_additions(stack: &Stack) -> Result<Option<Record>> {
        let is_due = |added: &Record| {
            let mut entries = added.containers.values();
            entries.all(|entry| stack.settings.projects.contains(&entry.project))
        };
        Ok(Record::read(&Record::file_of_additions(stack))?.filter(is_due))
    }

    /// Call it at a start. If the module still lacks the projects then, their addition has failed.
    pub(super) fn drop_refused_additions(stack: &Stack) -> Result<()> {
        let file = Record::file_of_additions(stack);
        match Record::due_additions(stack)? {
            Some(_) => Ok(()),
            None => file.remove().at("remove", file.path()),
        }
    }

    /// Records those `containers` whose projects the module does not have yet.
    pub(super) fn prepare_additions(stack: &Stack, containers: &[Container]) -> Result<()> {
        let present = Record::read(&Record::file(stack))?.unwrap_or_default();
        let known = BTreeSet::from_iter(present.containers.values().map(|entry| &entry.project));
        let mut added = Record::first(stack, containers)?;
        added.version = VERSION;
        added
            .containers
            .retain(|_, entry| !known.contains(&entry.project));
        let file = Record::file_of_additions(stack);
        file.write_json(&added).at("write", file.path())
    }

    pub(super) fn load(stack: &Stack) -> Result<Option<Record>> {
        let mut found = Record::read(&Record::file(stack))?;
        if let Some((record, added)) = found.as_mut().zip(Record::due_additions(stack)?) {
            add_missing(&mut record.containers, added.containers);
            add_missing(&mut record.resources.volumes, added.resources.volumes);
            add_missing(&mut record.resources.networks, added.resources.networks);
        }
        Ok(found)
    }

    fn read(file: &StateFile) -> Result<Option<Record>> {
        let parse = |bytes: Vec<u8>| {
            Record::parse(&bytes).ok_or_else(|| {
                Error::new(format!("{} is damaged, or from a later release", file.path().display()), "skcli cluster status    # if the releases are equal, remove that file, and create the containers with Compose")
            })
        };
        file.read().at("read", file.path())?.map(parse).transpose()
    }

    fn parse(bytes: &[u8]) -> Option<Record> {
        serde_json::from_slice(bytes)
            .ok()
            .filter(|it: &Record| it.version == VERSION)
    }

    /// Writes it if it has changed.
    pub(super) fn save(&mut self, stack: &Stack) -> Result<()> {
        self.version = VERSION;
        let file = Record::file(stack);
        if Record::read(&file).ok().flatten().as_ref() != Some(self) {
            file.write_json(self).at("write", file.path())?;
        }
        let added = Record::file_of_additions(stack);
        match Record::due_additions(stack)? {
            Some(_) => added.remove().at("remove", added.path()),
            None => Ok(()),
        }
    }

    /// The record of containers that have run without a module. Those that are stopped stay so.
    pub(crate) fn first(stack: &Stack, containers: &[Container]) -> Result<Record> {
        let mut record = Record::default();
        record.update(stack, containers)?;
        record.complete(stack.client(), containers)?;
        for (name, container) in by_name(containers) {
            record
                .containers
                .entry(name.to_owned())
                .and_modify(|it| it.history.adopt(container));
        }
        Ok(record)
    }

    /// Takes over the definitions of those `containers` that it does not describe.
    pub(super) fn add_new(&mut self, stack: &Stack, containers: &[Container]) -> Result<()> {
        let (client, mut has_changed) = (stack.client(), false);
        for (name, container) in by_name(containers) {
            if !self
                .containers
                .get(name)
                .is_some_and(|it| it.describes(container))
            {
                let mut entry = Entry::new(
                    container,
                    Definition::read(client, container, containers)?,
                    self.containers.remove(name),
                );
                // The image of a running container may have been removed.
                let image = client
                    .inspect("image", [container.image_id()])
                    .unwrap_or_default();
                let digest = image
                    .first()
                    .and_then(|image| image["RepoDigests"][0].as_str());
                entry.image.in_registry = digest.map(str::to_owned);
                entry.dependencies = container.dependencies(containers);
                entry.directories = entry
                    .mounts
                    .iter()
                    .filter(|it| it.volume.is_none() && it.source.is_dir())
                    .map(|it| it.source.clone())
                    .collect();
                self.containers.insert(name.to_owned(), entry);
                has_changed = true;
            }
            if let Some(entry) = self.containers.get_mut(name)
                && entry.instances.get(container.id()) == Some(&None)
            {
                entry.definition.complete(container);
            }
        }
        if has_changed {
            self.containers.retain(|_, it| !it.instances.is_empty());
            self.resources.read(client, containers, |network| {
                self.containers.values().any(|it| {
                    it.networks.contains(network) && it.definition.has_fixed_address(network)
                })
            })?;
        }
        self.containers
            .retain(|_, it| stack.settings.projects.contains(&it.project));
        Ok(())
    }

    /// Takes over the present state of `containers`.
    pub(super) fn update(&mut self, stack: &Stack, containers: &[Container]) -> Result<()> {
        self.add_new(stack, containers)?;
        self.advance(containers, now_unix_s());
        Ok(())
    }

    /// The part of [`Record::update`] that needs no engine.
    fn advance(&mut self, containers: &[Container], now_unix_s: i64) {
        let present = by_name(containers);
        let mut jobs = BTreeSet::new();
        for (name, container) in &present {
            let mut needed = container.dependencies(containers);
            jobs.extend(
                needed
                    .iter()
                    .filter(|it| *it.1 == Dependency::Completed)
                    .map(|it| it.0.clone()),
            );
            let Some(entry) = self.containers.get_mut(*name) else {
                continue;
            };
            // Its definition still names an owner that Compose has replaced.
            needed.retain(|it, _| entry.dependencies.get(it) != Some(&Dependency::Bound));
            entry.dependencies.extend(needed);
        }
        self.containers.retain(|name, entry| {
            let Some(container) = present.get(name.as_str()) else {
                // After `compose down`, the next start must still find the whole project.
                let others = present
                    .values()
                    .filter(|it| it.project() == entry.project && it.is_active());
                let others_run = others
                    .map(|it| !it.is_stopped_on_request)
                    .min()
                    .unwrap_or(false);
                entry.missing_since_unix_s = (others_run && !entry.instances.is_empty())
                    .then(|| entry.missing_since_unix_s.unwrap_or(now_unix_s));
                return entry
                    .missing_since_unix_s
                    .is_none_or(|it| now_unix_s - it < FORGET_AFTER_S);
            };
            entry.missing_since_unix_s = None;
            if container.status() == "running" {
                entry.restart_policy = container.restart_policy();
                entry
                    .instances
                    .insert(container.id().to_owned(), Some(digest(container)));
            }
            entry
                .history
                .advance(container, jobs.contains(name), now_unix_s);
            true
        });
        let entries = || self.containers.values();
        self.resources
            .networks
            .retain(|name, _| entries().any(|it| it.networks.contains(name)));
        self.resources.volumes.retain(|name, _| {
            entries()
                .flat_map(|it| &it.mounts)
                .any(|it| it.volume.as_ref() == Some(name))
        });
    }

    /// Adds what takes longer to find, and so must not delay the record of a new container.
    pub(super) fn complete(&mut self, client: Client, containers: &[Container]) -> Result<()> {
        let listed = client.list(&[
            "images",
            "--no-trunc",
            "--format",
            "{{.Repository}}:{{.Tag}} {{.ID}}",
        ])?;
        let tags = BTreeMap::from_iter(
            listed
                .iter()
                .filter_map(|it| it.split_once(' '))
                .map(|it| (short_name(it.0), it.1)),
        );
        let present = by_name(containers);
        for (name, entry) in &mut self.containers {
            entry.image.tagged = tags
                .get(short_name(&entry.image.name))
                .map(|it| it.trim_start_matches("sha256:").to_owned());
            if let Some(container) = present
                .get(name.as_str())
                .filter(|it| entry.injected.is_none() && it.status() == "running")
            {
                // It may exit at any moment. The next observation tries again.
                entry.injected = match entry.definition {
                    Definition::Request { .. } => layer::injected_files(client, container).ok(),
                    Definition::Command { .. } => Some(String::new()),
                };
            }
        }
        Ok(())
    }

    /// Whether each container that should run is among the `living` ones.
    pub(super) fn all_live(&self, living: &[String]) -> bool {
        let mut wanted = self
            .containers
            .values()
            .filter(|entry| entry.history.is_wanted);
        !living.is_empty()
            && wanted.all(|entry| living.iter().any(|id| entry.instances.contains_key(id)))
    }

    pub(super) fn start_order(&self) -> Vec<Vec<String>> {
        start_order(
            self.containers
                .iter()
                .map(|it| (it.0.clone(), it.1.dependencies.clone()))
                .collect(),
        )
    }
}

fn short_name(image: &str) -> &str {
    image
        .trim_start_matches("docker.io/")
        .trim_start_matches("library/")
        .trim_end_matches(":latest")
}

#[cfg(test)]
mod tests;
