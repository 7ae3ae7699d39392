//! The plan of `protect --vm`: which directories are replicated, and how each file of the guest gets there.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use module::shell_words;
use serde::{Deserialize, Serialize};

use super::domain::{Domain, Use, child_attribute};
use super::images::{Backing, Storage};
use super::observation::GuestSummary;
use super::record::Definition;
use super::requirements::{Requirements, processor_of};
use super::virsh::{self, Virsh};
use super::{guard, resolved};
use crate::error::{Context as _, Error, Result};
use crate::tree;

/// Holds the directories of the guests. A storage pool does not start if a covered directory is directly in it.
const PARENT: &str = "sidekick";

/// Plans the protection of a guest, and changes nothing.
#[derive(Serialize, Deserialize)]
pub struct PlanGuest {
    /// Its future module.
    pub module: String,
    /// Its name.
    pub name: String,
}

/// The plan.
#[derive(Default, Serialize, Deserialize)]
pub struct Layout {
    /// The guest.
    pub summary: GuestSummary,
    /// The directories to replicate.
    pub directories: Vec<PathBuf>,
    /// The files that are not in them yet.
    pub transfers: Vec<Transfer>,
    /// The allocated size of all files.
    pub bytes: u64,
    /// What the standby must have.
    pub requirements: Requirements,
    /// What a failover may cost.
    pub risks: Vec<String>,
    /// The new path for each path that changes.
    pub(super) paths: BTreeMap<PathBuf, PathBuf>,
    /// The headers that change.
    pub(super) backings: Vec<Backing>,
}

/// One file on its way into the mirror.
#[derive(Debug, Serialize, Deserialize)]
pub struct Transfer {
    /// Its present path.
    pub from: PathBuf,
    /// Its path in the mirror.
    pub to: PathBuf,
    /// How it gets there.
    pub method: Method,
}

/// How a file gets into the mirror.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Method {
    /// Within its file system, without a copy.
    Rename,
    /// It is read-only, and others may need the original.
    Copy,
    /// NVRAM and TPM state are small, and are moved by a copy once the guest has stopped.
    Move,
}

impl PlanGuest {
    pub(crate) fn run(self, _root: &Path) -> Result<Layout> {
        let (name, virsh) = (self.name.as_str(), Virsh::of(&self.name));
        let refusal = |why: String| {
            Error::new(
                format!("{name} cannot be protected: {why}"),
                shell_words(&["virsh", "edit", name]),
            )
        };
        if !virsh::guests()?.contains(&self.name) {
            return Err(Error::new(
                format!("libvirt has no guest {name}"),
                "skcli protect",
            ));
        }
        if crate::selinux::is_enforcing() {
            return Err(Error::new(
                "SELinux is enforcing, and libvirt cannot label the files of a guest in a mirror",
                "skcli module new --list    # the template vm runs QEMU without libvirt",
            ));
        }
        if virsh.has_job()
            || Domain::parse(&virsh.current_xml()?)?
                .all("mirror")
                .next()
                .is_some()
        {
            return Err(Error::new(
                format!("libvirt is running a job for {name}"),
                "repeat the command when that has ended",
            ));
        }
        if !virsh.is_listed("--persistent")? {
            return Err(Error::new(
                format!("{name} is transient"),
                format!(
                    "{} | virsh define /dev/stdin",
                    shell_words(&["virsh", "dumpxml", "--inactive", "--security-info", name])
                ),
            ));
        }
        if let Some((hook, _)) = guard::hooks().iter().find(|it| it.1 == name) {
            let module = tree::name(hook).split_once('-').unwrap_or_default().1;
            return Err(Error::new(
                format!(
                    "{name} belongs to module {module}, or is a copy that it has left and that may be stale"
                ),
                format!("skcli unprotect {module} --dry-run"),
            ));
        }
        let (xml, definition) = (virsh.current_xml()?, Definition::read(&virsh)?);
        let (domain, next_xml) = (
            Domain::parse(&xml)?,
            virsh::with_paths(&virsh.run("dumpxml", &["--inactive"])?)?,
        );
        let next = Domain::parse(&next_xml)?;
        let obstacles = Vec::from_iter(BTreeSet::from_iter(
            [domain.obstacles(), next.obstacles()].concat(),
        ));
        if !obstacles.is_empty() {
            return Err(refusal(obstacles.join("; ")));
        }
        let mut storage = Storage::named(&xml, &definition)?;
        storage.add_chains()?;
        storage.files.sort_by_key(|it| it.kind);
        let mut layout = Layout {
            summary: GuestSummary::of(&domain, virsh.state()?.as_ref()),
            risks: risks(&next)?,
            ..Layout::default()
        };
        let foreign = foreign_files(name)?;
        layout.directories = self
            .directories(&storage, &foreign)
            .map_err(|it| refusal(it.why))?;
        let disk_directories = layout.directories.clone();
        layout.directories.extend(
            next.default_tpm_directory()
                .or(domain.default_tpm_directory())
                .map(|it| resolved(&it)),
        );
        // Otherwise the mirror would refuse the directory after the guest has been suspended.
        let mut others = crate::processes::all();
        others.retain(|it| {
            !["qemu", "swtpm", "libvirtd", "virt"]
                .iter()
                .any(|own| it.name.starts_with(own))
        });
        crate::processes::require_unused(&others, &[], &layout.directories).map_err(|it| {
            Error::new(
                it.why,
                "stop that process, or make it leave the directory; then repeat the command",
            )
        })?;
        layout.requirements = Requirements {
            processor: processor_of(&domain)?,
            memory_bytes: domain.memory_bytes(),
            domains: vec![xml.clone(), next_xml.clone()],
            ..Requirements::default()
        };
        layout.place(storage, &foreign, &disk_directories)?;
        Ok(layout)
    }

    /// One on each file system that has a disk. A directory that is named after the guest, and that no other uses, stays as it is.
    fn directories(&self, storage: &Storage, foreign: &BTreeSet<PathBuf>) -> Result<Vec<PathBuf>> {
        let (mounts, pools, mut directories) =
            (tree::mounts()?, pool_directories(), Vec::<PathBuf>::new());
        for file in storage
            .files
            .iter()
            .filter(|it| matches!(it.kind, Use::Disk | Use::Layer))
        {
            let path = resolved(&file.path);
            let problem = match file.format.as_deref() {
                _ if !path.is_file() => Some("is missing, or not a regular file"),
                Some("raw" | "qcow2") | None if !foreign.contains(&path) => {
                    (!tree::mount_of(&path, &mounts).is_some_and(tree::is_local))
                        .then_some("is on a network share or in the mirror of another module; move it out while the guest is shut off")
                }
                Some("raw" | "qcow2") | None => {
                    (file.kind == Use::Disk).then_some("is also used by another guest")
                }
                Some(_) => Some("is neither raw nor qcow2"),
            };
            if let Some(problem) = problem {
                return Err(Error::new(format!("{} {problem}", path.display()), ""));
            }
            if foreign.contains(&path)
                || directories.iter().any(|it| can_rename(&path, it, &mounts))
            {
                continue;
            }
            let parent = tree::parent(&path);
            let is_own = [&self.name, &self.module]
                .iter()
                .any(|it| *it == tree::name(parent))
                && !foreign.iter().any(|it| it.starts_with(parent))
                && !pools
                    .iter()
                    .any(|it| it == tree::parent(parent) || it.starts_with(parent))
                && tree::parent(parent) != Path::new("/home");
            directories.push(if is_own {
                parent.to_owned()
            } else {
                parent.join(PARENT).join(&self.module)
            });
        }
        if directories.is_empty() {
            Err(Error::new("it has no disk", ""))
        } else {
            Ok(directories)
        }
    }
}

impl Layout {
    fn place(
        &mut self,
        storage: Storage,
        foreign: &BTreeSet<PathBuf>,
        directories: &[PathBuf],
    ) -> Result<()> {
        let mounts = tree::mounts()?;
        for file in &storage.files {
            let (from, metadata) = (resolved(&file.path), file.path.metadata().ok());
            // Packages bring those below /usr.
            if file.kind == Use::Medium && (from.starts_with("/usr") || metadata.is_none()) {
                self.requirements
                    .media
                    .extend(metadata.map(|it| (file.path.clone(), it.len())));
                continue;
            }
            if !self.paths.contains_key(&from) {
                self.bytes += metadata.map_or(0, |it| it.blocks() * 512);
                let near = directories.iter().find(|it| can_rename(&from, it, &mounts));
                let (method, directory) = match (file.kind, near) {
                    (Use::Disk | Use::Layer, Some(near)) if !foreign.contains(&from) => {
                        (Method::Rename, near)
                    }
                    (Use::State, _) => (Method::Move, &directories[0]),
                    _ => (Method::Copy, near.unwrap_or(&directories[0])),
                };
                let mut to = from.clone();
                if !tree::is_below(&from, &self.directories) {
                    to = self.unused_path(directory, tree::name(&from));
                    self.transfers.push(Transfer {
                        from: from.clone(),
                        to: to.clone(),
                        method,
                    });
                }
                self.paths.insert(from.clone(), to);
            }
            self.paths
                .insert(file.path.clone(), self.paths[&from].clone());
        }
        self.paths.retain(|from, to| from != to);
        let moved = |path: &PathBuf| self.paths.get(path).unwrap_or(path).clone();
        let changed = storage
            .backings
            .into_iter()
            .filter(|it| self.paths.contains_key(&it.image) || self.paths.contains_key(&it.file));
        self.backings = changed
            .map(|it| Backing {
                image: moved(&it.image),
                file: moved(&it.file),
                ..it
            })
            .filter(|it| tree::is_below(&it.image, &self.directories))
            .collect();
        if let Some(backing) = self.backings.iter().find(|it| it.is_encrypted) {
            return Err(Error::new(
                format!(
                    "{} is encrypted, so its backing file cannot be renamed",
                    tree::name(&backing.image)
                ),
                "virsh blockpull --help    # merges them",
            ));
        }
        directories.iter().try_for_each(|it| self.require_space(it))
    }

    fn unused_path(&self, directory: &Path, name: &str) -> PathBuf {
        let (mut path, mut number) = (directory.join(name), 1);
        while path.symlink_metadata().is_ok() || self.transfers.iter().any(|it| it.to == path) {
            number += 1;
            path = directory.join(format!("{number}-{name}"));
        }
        path
    }

    /// A full disk would pause the running guests.
    fn require_space(&self, directory: &Path) -> Result<()> {
        let copies = self
            .transfers
            .iter()
            .filter(|it| it.method == Method::Copy && it.to.starts_with(directory));
        let needed: u64 = copies
            .filter_map(|it| it.from.metadata().ok())
            .map(|it| it.blocks() * 512)
            .sum();
        if free_bytes(directory)? < needed {
            return Err(Error::new(
                format!(
                    "the copies of its shared files need {} MiB in {}",
                    needed >> 20,
                    directory.display()
                ),
                "df -h",
            ));
        }
        Ok(())
    }
}

fn existing(path: &Path) -> &Path {
    path.ancestors().find(|it| it.exists()).unwrap_or(path)
}

/// A memory image must leave space for the disks of other guests to grow.
pub(super) fn has_room_for_memory(directory: &Path, bytes: u64) -> Result<bool> {
    Ok(free_bytes(directory)? > bytes + bytes / 4)
}

fn free_bytes(directory: &Path) -> Result<u64> {
    rustix::fs::statvfs(existing(directory))
        .map(|it| it.f_bavail * it.f_frsize)
        .at("inspect", directory)
}

/// Btrfs gives each subvolume its own device.
fn can_rename(file: &Path, directory: &Path, mounts: &[mountinfo::Mount]) -> bool {
    let place = |path: &Path| {
        (
            tree::mount_of(path, mounts).map(|it| it.id),
            existing(path).metadata().map(|it| it.dev()).ok(),
        )
    };
    place(tree::parent(file)) == place(directory)
}

/// The files of all other guests.
fn foreign_files(name: &str) -> Result<BTreeSet<PathBuf>> {
    let mut files = BTreeSet::new();
    for virsh in virsh::guests()?
        .iter()
        .filter(|it| *it != name)
        .map(|it| Virsh::of(it))
    {
        let mut storage = Storage::named(&virsh.current_xml()?, &Definition::read(&virsh)?)?;
        // A damaged image of another guest is no reason to refuse this one.
        let _ = storage.add_chains();
        files.extend(storage.files.iter().map(|it| resolved(&it.path)));
    }
    Ok(files)
}

/// The storage driver is optional.
fn pool_directories() -> Vec<PathBuf> {
    let path_of = |pool: &String| {
        Some(resolved(
            Domain::parse(&virsh::run(&["pool-dumpxml", "--pool", pool]).ok()?)
                .ok()?
                .all("path")
                .find_map(|it| it.text())?
                .as_ref(),
        ))
    };
    virsh::list(&["pool-list", "--all", "--name"])
        .unwrap_or_default()
        .iter()
        .filter_map(path_of)
        .collect()
}

fn risks(domain: &Domain<'_>) -> Result<Vec<String>> {
    let mut risks = Vec::new();
    for network in BTreeSet::from_iter(
        domain
            .all("interface")
            .filter_map(|it| child_attribute(it, "source", "network")),
    ) {
        let xml = virsh::run(&["net-dumpxml", "--network", network])?;
        if child_attribute(Domain::parse(&xml)?.root(), "forward", "mode") != Some("bridge") {
            risks.push(format!("the network {network} is private to each server, so clients lose the guest when it moves; connect it to a bridge"));
        }
    }
    Ok(risks)
}
