//! Gives a standby what it needs to create the containers without a registry or a build.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, UdpSocket};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::Stack;
use super::container::{Container, text};
use super::engine::{Client, Store, plugin_name, reference};
use super::guard::Flag;
use super::holding::Holds;
use super::record::{Record, by_name};
use super::resources::Resources;
use super::storage::{Need, Storage, require_unshared};
use super::trial::{self, Trial};
use crate::error::{Context as _, Error, Result};
use crate::tree;

/// The store of containerd reports the compressed size of an image, and keeps it unpacked too.
const UNPACKED_FACTOR: u64 = 4;
/// That store keeps the images here, whatever the data directory of Docker is.
const CONTAINERD_ROOT: &str = "/var/lib/containerd";

/// What the containers need besides their data.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Needs {
    /// Those of the containers come first.
    pub images: Vec<Image>,
    /// The names of the containers.
    pub names: BTreeSet<String>,
    /// The IDs and names of the recorded images that the primary no longer has.
    removed: BTreeMap<String, String>,
    /// With only the plugins that they use.
    store: Store,
    resources: Resources,
    /// Devices, sockets and files of the server.
    paths: BTreeSet<PathBuf>,
    /// The user and group of each copied mount that others cannot use. A copy keeps their names, but a container needs their numbers.
    pub(crate) owners: BTreeMap<PathBuf, (u32, u32)>,
    ports: BTreeSet<SocketAddr>,
    #[serde(default)]
    trials: Vec<Trial>,
}

/// An image on the primary.
#[derive(Clone, Serialize, Deserialize)]
pub struct Image {
    /// Its digest.
    pub id: String,
    /// For messages.
    pub name: String,
    /// Including the layers that it shares with others.
    pub bytes: u64,
    /// Podman changes the digest of such an image in its default archive.
    is_oci: bool,
    /// Its name with a digest, under which a registry has it.
    #[serde(default)]
    in_registry: Option<String>,
}

impl Image {
    /// The command that writes it to standard output.
    pub fn export(&self, client: Client) -> std::process::Command {
        client
            .command(&["save"])
            .args(self.is_oci.then_some("--format=oci-archive"))
            .arg(reference(&self.id))
            .into_command()
    }
}

fn private_owner(path: &Path) -> Option<(u32, u32)> {
    path.metadata()
        .ok()
        .filter(|it| it.mode() & 0o004 == 0)
        .map(|it| (it.uid(), it.gid()))
}

impl Needs {
    pub(crate) fn of(stack: &Stack, record: &Record, containers: &[Container]) -> Result<Needs> {
        let client = stack.client();
        let used = record
            .containers
            .values()
            .map(|it| (&it.image.id, &it.image.name));
        let pulled = record
            .containers
            .values()
            .filter_map(|it| Some((it.image.tagged.as_ref()?, &it.image.name)));
        // After `compose down`, an image may have been removed.
        let mut present = client.image_ids()?;
        let removed = used
            .clone()
            .filter(|it| !present.contains(it.0))
            .map(|it| (it.0.clone(), it.1.clone()))
            .collect();
        let mut store = client.store()?;
        let hosts = || containers.iter().map(|it| &it.json["HostConfig"]);
        store.plugins.retain(|name| {
            hosts().any(|host| {
                host["Runtime"] == **name || plugin_name(text(&host["LogConfig"]["Type"])) == name
            })
        });
        let wanted = Vec::from_iter(used.chain(pulled).filter(|it| present.remove(it.0)));
        let found = client.inspect("image", wanted.iter().map(|it| it.0.as_str()))?;
        let images = wanted
            .into_iter()
            .zip(found)
            .map(|((id, name), json)| Image {
                id: id.clone(),
                name: name.clone(),
                bytes: json["Size"].as_u64().unwrap_or_default(),
                is_oci: text(&json["ManifestType"]).contains(".oci."),
                in_registry: json["RepoDigests"][0].as_str().map(str::to_owned),
            });
        let paths = Storage::of(record, containers, &stack.coverage).paths;
        let mounted = BTreeSet::from_iter(
            record
                .containers
                .values()
                .flat_map(|it| &it.mounts)
                .map(|it| &it.source),
        );
        let copied = paths
            .iter()
            .filter(|it| it.1.0 == Need::Copy && mounted.contains(it.0));
        let owners = copied
            .filter_map(|it| Some((it.0.clone(), private_owner(it.0)?)))
            .collect();
        let local = paths.into_iter().filter(|it| it.1.0 == Need::Local);
        let devices = record
            .containers
            .values()
            .filter_map(|it| it.definition.devices());
        let trials = by_name(containers)
            .into_iter()
            .filter_map(|(name, container)| {
                let entry = record.containers.get(name)?;
                (entry.history.is_wanted && entry.instances.contains_key(container.id()))
                    .then(|| Trial::of(&stack.module, &entry.definition, container))
            });
        Ok(Needs {
            trials: trials.collect(),
            images: images.collect(),
            owners,
            ports: containers
                .iter()
                .flat_map(|it| it.ports())
                .map(|it| it.0)
                .collect(),
            names: record.containers.keys().cloned().collect(),
            store,
            removed,
            resources: record.resources.clone(),
            paths: local
                .map(|it| it.0)
                .filter(|it| it.exists() && !it.is_dir())
                .chain(containers.iter().flat_map(|it| it.hardware()))
                // Podman reports none for a privileged container.
                .chain(devices.flatten().map(|[it, _]| it.to_owned()))
                .collect(),
        })
    }

    pub(super) fn store_directory(&self) -> &Path {
        &self.store.directory
    }
}

/// Checks the standby, guards it, and creates the volumes and networks.
#[derive(Clone, Serialize, Deserialize)]
pub struct PrepareStandby {
    /// The projects.
    pub stack: Stack,
    /// From the primary.
    pub needs: Needs,
    /// Only checks.
    pub is_dry_run: bool,
    /// Pulls the missing images by their digests. With the store of containerd, `save` can succeed and leave out layers.
    #[serde(default)]
    pub pulls: bool,
}

/// The result of [`PrepareStandby`].
#[derive(Serialize, Deserialize)]
pub struct Prepared {
    /// The images that it lacks.
    pub missing: Vec<Image>,
    /// The names of its own containers of those projects.
    pub containers: Vec<String>,
}

impl PrepareStandby {
    pub(crate) fn run(self, root: &Path) -> Result<Prepared> {
        let (stack, needs, client) = (&self.stack, &self.needs, self.stack.client());
        client.require_running()?;
        self.require_same_store()?;
        let all = client.containers(None)?;
        if let Some(other) = all
            .iter()
            .find(|it| !stack.owns(it) && needs.names.contains(it.name()))
        {
            let name = other.name();
            return Err(Error::new(
                format!("another container has the name {name}"),
                client.hint(&["rename", name, &format!("{name}-local")]),
            ));
        }
        if self.is_dry_run {
            let running = Vec::from_iter(
                all.iter()
                    .filter(|it| stack.owns(it) && it.is_active())
                    .map(|it| it.name()),
            );
            if !running.is_empty() {
                let next = client.hint(&[&["stop"], &running[..]].concat())
                    + "    # there, unless that server has the data to protect";
                return Err(Error::new("the project runs on that server too", next));
            }
        }
        let others = Vec::from_iter(all.iter().filter(|it| !stack.owns(it)).cloned());
        require_unshared(client, &others, &stack.coverage.replicated)?;
        if let Some(path) = needs.paths.iter().find(|it| !it.exists()) {
            return Err(Error::new(
                format!("{} is missing, which a container needs", path.display()),
                "install or create it, as on the primary, or change the Compose file",
            ));
        }
        let mut present = client.image_ids()?;
        if self.pulls {
            let missing = needs
                .images
                .iter()
                .filter(|image| !present.contains(&image.id));
            for name in missing.filter_map(|image| image.in_registry.as_ref()) {
                // The image then stays missing, which the caller reports.
                let _ = client.run(&["pull", "--quiet", "--", name]);
            }
            present = client.image_ids()?;
        }
        let missing = Vec::from_iter(
            needs
                .images
                .iter()
                .filter(|it| !present.contains(&it.id))
                .cloned(),
        );
        if let Some((_, name)) = needs.removed.iter().find(|it| !present.contains(it.0)) {
            return Err(Error::new(
                format!("the image {name} is missing, as on the primary"),
                client.hint(&["compose", "up", "-d"]) + "    # on the primary instead",
            ));
        }
        self.require_space(&missing)?;
        if !self.is_dry_run {
            self.prepare(root)?;
            self.hold_and_try(root, &present)?;
        }
        // These must not keep the images from being copied.
        if missing.is_empty() || self.is_dry_run {
            client.require_safe_version()?;
            self.require_addresses()?;
            self.require_same_owners()?;
        }
        Ok(Prepared {
            missing,
            containers: all
                .iter()
                .filter(|it| stack.owns(it))
                .map(|it| it.name().to_owned())
                .collect(),
        })
    }

    fn require_addresses(&self) -> Result<()> {
        let is_foreign = |it: &&SocketAddr| {
            !self.stack.addresses.contains(&it.ip()) && UdpSocket::bind((it.ip(), 0)).is_err()
        };
        self.needs
            .ports
            .iter()
            .find(is_foreign)
            .map_or(Ok(()), |it| {
                let why = format!(
                    "a container publishes port {} at {}, which this server does not have",
                    it.port(),
                    it.ip()
                );
                Err(Error::new(
                    why,
                    self.stack.client().hint(&["compose", "up", "-d"])
                        + "    # on the primary, after removing that address from `ports`",
                ))
            })
    }

    fn require_same_owners(&self) -> Result<()> {
        let differing = self
            .needs
            .owners
            .iter()
            .find(|(path, owner)| private_owner(path).is_some_and(|it| it != **owner));
        differing.map_or(Ok(()), |(path, (user, group))| {
            let why = format!("the owner of {} has other numbers than {user}:{group}, so its container may be unable to read it", path.display());
            Err(Error::new(why, format!("skcli module config {}    # add that <account> to <match>, or mount a directory instead", self.stack.module)))
        })
    }

    fn require_same_store(&self) -> Result<()> {
        let (here, there) = (self.stack.client().store()?, &self.needs.store);
        if here.directory != there.directory && !self.needs.resources.volumes.is_empty() {
            let why = format!(
                "the engine keeps its volumes in {}, but in {} on the primary",
                here.directory.display(),
                there.directory.display()
            );
            return Err(Error::new(
                why,
                "set the same data-root in /etc/docker/daemon.json, or graphroot in /etc/containers/storage.conf",
            ));
        }
        if let Some(name) = there.plugins.difference(&here.plugins).next() {
            return Err(Error::new(
                format!("Docker lacks the runtime or logging driver {name}"),
                "install it, as on the primary",
            ));
        }
        if here.is_containerd != there.is_containerd {
            let next = format!(
                "set \"features\": {{\"containerd-snapshotter\": {}}} in /etc/docker/daemon.json, and restart Docker",
                there.is_containerd
            );
            return Err(Error::new(
                "Docker has another image store than on the primary, so the images would get other digests",
                next,
            ));
        }
        Ok(())
    }

    /// An engine unpacks an archive before it loads it. A full disk would stop the mirror too.
    fn require_space(&self, missing: &[Image]) -> Result<()> {
        let factor = if self.needs.store.is_containerd {
            UNPACKED_FACTOR
        } else {
            1
        };
        let sizes = || missing.iter().map(|it| factor * it.bytes);
        let Some(largest) = sizes().max() else {
            return Ok(());
        };
        let client = self.stack.client();
        let (needed, store) = (sizes().sum::<u64>() + largest, client.store()?);
        let directory = match Path::new(CONTAINERD_ROOT).canonicalize() {
            Ok(directory) if store.is_containerd => directory,
            _ => store.directory,
        };
        let disk = rustix::fs::statvfs(&directory).at("read", &directory)?;
        match disk.f_bavail.saturating_mul(disk.f_frsize) {
            free if free >= needed => Ok(()),
            free => Err(Error::new(
                format!(
                    "the images need {} MiB in {}, and {} MiB are free",
                    needed >> 20,
                    directory.display(),
                    free >> 20
                ),
                client.hint(&["system", "df"]),
            )),
        }
    }

    fn prepare(&self, root: &Path) -> Result<()> {
        let (stack, needs, client, guard) = (
            &self.stack,
            &self.needs,
            self.stack.client(),
            self.stack.guard(root),
        );
        let _lock = guard.lock()?;
        // The request of a former primary may arrive late.
        if guard.has(Flag::Primary) {
            return Ok(());
        }
        guard.install(&stack.settings, &client.store()?.directory)?;
        // A server that has replaced another one waits for it. The status reports a failure.
        let _ = std::fs::create_dir_all(&stack.settings.directory);
        // A mounted mirror is read-only here. The next start creates its volume.
        needs.resources.create_volumes(
            client,
            &Vec::from_iter(tree::mounts()?.into_iter().map(|it| it.point)),
        )?;
        needs.resources.create_networks(stack).map(drop)
    }

    /// A start does not wait for this.
    fn hold_and_try(&self, root: &Path, present: &BTreeSet<String>) -> Result<()> {
        let (stack, needs, guard) = (&self.stack, &self.needs, self.stack.guard(root));
        let (marks, lock) = guard.lock_trials()?;
        if guard.has(Flag::Primary) {
            return Ok(());
        }
        let (holds, wanted) = (Holds::of(&stack.module, stack.client())?, needs.image_ids());
        wanted
            .intersection(present)
            .try_for_each(|image| holds.add_container(image))?;
        wanted
            .intersection(&holds.unnamed()?)
            .try_for_each(|image| holds.add_tag(image))?;
        // Until then, an operator may choose the earlier images after a failover.
        if !needs.removed.is_empty() || !wanted.is_subset(present) {
            return Ok(());
        }
        holds.release_containers(&wanted, &wanted);
        holds.release_tags(&wanted);
        trial::run_new(stack, &needs.trials, &marks, &lock)
    }
}

impl Needs {
    fn image_ids(&self) -> BTreeSet<String> {
        self.images.iter().map(|image| image.id.clone()).collect()
    }

    /// There, the `containers` of the projects hold their images.
    pub(super) fn hold_on_primary(&self, stack: &Stack, containers: &[Container]) -> Result<()> {
        let (holds, wanted) = (Holds::of(&stack.module, stack.client())?, self.image_ids());
        let mut tagged = wanted.clone();
        match self.store.is_containerd {
            // That store removes even the image of a running container when a build takes its only name.
            true => wanted.iter().try_for_each(|image| holds.add_tag(image))?,
            false => tagged.retain(|image| containers.iter().all(|user| user.image_id() != image)),
        }
        if self.removed.is_empty() {
            holds.release_tags(&tagged);
            holds.release_containers(&BTreeSet::new(), &wanted);
        }
        Ok(())
    }
}
