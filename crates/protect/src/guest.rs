//! A virtual machine of libvirt as part of a module. `docs/internals/guests.md` explains the design.

pub mod adoption;
mod domain;
pub mod guard;
mod images;
pub mod layout;
pub mod lifecycle;
pub mod migration;
pub mod observation;
mod record;
mod recovery;
pub mod requirements;
mod ticket;
mod virsh;

use std::fs::File;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use store::StateFile;

use self::guard::{Flag, GuestGuard};
use self::virsh::Virsh;
use crate::error::{Context as _, Error, Result};

/// Our files in the first replicated directory.
const SHARED_DIRECTORY: &str = ".guest";
/// Our files on each server.
const LOCAL_DIRECTORY: &str = "var/lib/sidekick/guests";

/// The guest that a task is about.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Guest {
    /// Its module.
    pub module: String,
    /// Its name in libvirt.
    pub name: String,
    /// The replicated directories.
    pub directories: Vec<PathBuf>,
}

impl Guest {
    /// `None` if the module has no `<guest>`.
    pub fn of(module: &str, configuration: &module::Configuration) -> Option<Guest> {
        Some(Guest {
            module: module.to_owned(),
            name: configuration.guest.as_ref()?.name.clone(),
            directories: configuration.rfs.directories.clone(),
        })
    }

    /// Waits until no other task works on this guest.
    fn lock(self, root: &Path) -> Result<Locked> {
        let guard = GuestGuard::new(root, &self.module);
        let first = self
            .directories
            .first()
            .ok_or_else(|| Error::new("the module has no replicated directory", ""))?;
        Ok(Locked {
            _lock: guard.lock()?,
            guard,
            virsh: Virsh::of(&self.name),
            shared: first.join(SHARED_DIRECTORY),
            local: root.join(LOCAL_DIRECTORY).join(&self.module),
            guest: self,
        })
    }
}

/// A guest for the duration of one task.
struct Locked {
    guest: Guest,
    guard: GuestGuard,
    virsh: Virsh,
    shared: PathBuf,
    local: PathBuf,
    _lock: File,
}

impl Locked {
    fn has_process(&self) -> bool {
        guard::process_of(&self.guest.name).is_some()
    }

    fn set(&self, flag: Flag, is_set: bool) -> Result<()> {
        self.guard
            .set(flag, is_set.then_some(""))
            .at("change", self.guard.path(flag))
    }

    /// The replicated directories, without links in their paths.
    fn real_directories(&self) -> Vec<PathBuf> {
        self.guest
            .directories
            .iter()
            .map(|it| resolved(it))
            .collect()
    }
}

/// The path without links, as far as it exists.
fn resolved(path: &Path) -> PathBuf {
    path.canonicalize()
        .unwrap_or_else(|_| match path.parent().zip(path.file_name()) {
            Some((parent, name)) => resolved(parent).join(name),
            None => path.to_owned(),
        })
}

fn read_json<T: serde::de::DeserializeOwned>(path: &Path) -> Result<Option<T>> {
    StateFile::new(path).read_json().at("read", path)
}

/// Durable, and readable only by root, because a definition may have passwords.
fn write_private(path: &Path, content: &[u8]) -> Result<()> {
    let directory = crate::tree::parent(path);
    if !directory.exists() {
        std::fs::create_dir_all(directory).at("create", directory)?;
        crate::tree::sync_parent(directory)?;
    }
    StateFile::new(path).write(content).at("write", path)
}

fn write_json(path: &Path, value: &impl Serialize) -> Result<()> {
    write_private(path, &serde_json::to_vec(value).at("encode", path)?)
}
