//! Files that stay on their server: the primary ships nothing of them, and the secondary keeps its own.
//!
//! The path of an object decides, relative to the replicated directory. Both servers have the same rule, so the stream does not carry
//! it. No rename may take an object across the border, because the secondary would need its whole content in the same step.

use std::ffi::OsStr;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::{fmt, fs, io};

use parking_lot::Mutex;
use rustix::fs::{AtFlags, FileType, RenameFlags, Stat, statat};
use rustix::io::Errno;

use crate::Copy;
use crate::copy::apply_error::{ApplyError, during};
use crate::copy::aside::Keeper;
use crate::copy::inner_mounts;
use crate::copy::proc_path::ProcPath;

type IsLocal = dyn Fn(&Path, bool) -> bool + Send + Sync;

/// Says which objects are not replicated.
#[derive(Clone)]
pub struct LocalFiles {
    is_local: Arc<IsLocal>,
    /// Tells this rule from the one that the journal was kept under.
    pub(super) digest: u64,
    /// The directories that are local here because they have their own copy.
    pub(super) nested: Vec<PathBuf>,
}

impl LocalFiles {
    /// `is_local` gets a relative path, and whether it names a directory. Everything below a local directory must be local.
    pub fn new(is_local: impl Fn(&Path, bool) -> bool + Send + Sync + 'static) -> LocalFiles {
        LocalFiles {
            is_local: Arc::new(is_local),
            digest: 1,
            nested: Vec::new(),
        }
    }

    pub(super) fn with_nested(mut self, nested: PathBuf) -> LocalFiles {
        self.digest ^= xxhash_rust::xxh3::xxh3_64(nested.as_os_str().as_bytes());
        self.nested.push(nested.clone());
        let is_local = self.is_local;
        self.is_local = Arc::new(move |path, is_directory| {
            path.starts_with(&nested) || is_local(path, is_directory)
        });
        self
    }

    /// True when the rule names this path as a whole. Only then is a directory below it local.
    pub(super) fn has_all_below(&self, path: &Path) -> bool {
        (self.is_local)(&path.join("-"), true)
    }

    /// The same rule with a text that changes whenever the rule does.
    pub fn described_as(self, text: &str) -> LocalFiles {
        LocalFiles {
            digest: xxhash_rust::xxh3::xxh3_64(text.as_bytes()),
            ..self
        }
    }
}

impl fmt::Debug for LocalFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LocalFiles")
    }
}

/// A directory and a name in it.
type NameAt<'a> = (&'a OwnedFd, &'a [u8]);

/// The rule, applied to the real directory of one copy. No name may change while it is asked.
#[derive(Clone, Debug)]
pub(crate) struct Border {
    pub(super) rule: LocalFiles,
    pub(crate) root: Arc<OwnedFd>,
    /// The allowed mounts that the mirror's mount could not expose. That mount owns the list.
    pub(crate) hidden_mounts: Arc<Mutex<Weak<Vec<PathBuf>>>>,
}

impl Border {
    pub(super) fn new(rule: LocalFiles, root: &Arc<OwnedFd>) -> Border {
        Border {
            rule,
            root: Arc::clone(root),
            hidden_mounts: Arc::default(),
        }
    }

    pub(crate) fn is_local_path(&self, path: &Path, is_directory: bool) -> bool {
        (self.rule.is_local)(path, is_directory)
    }

    /// True if this path belongs to the copy of a nested directory.
    pub(crate) fn is_nested(&self, path: &Path) -> bool {
        self.rule.nested.iter().any(|it| path.starts_with(it))
    }

    /// True when a file system that is mounted on this path stays on its server.
    pub(crate) fn allows_mount(&self, path: &Path) -> bool {
        self.rule.has_all_below(path)
    }

    /// True when an object of this kind would be local under this name.
    pub(crate) fn would_be_local(
        &self,
        name: NameAt<'_>,
        is_directory: bool,
    ) -> Result<bool, Errno> {
        Ok(self.is_local_path(&self.path_of(name)?, is_directory))
    }

    /// True when the object that has this name is local.
    pub(crate) fn is_local(&self, name: NameAt<'_>) -> Result<bool, Errno> {
        self.would_be_local(name, is_directory(name)?)
    }

    /// Fails with `EXDEV` when this rename would make a local object replicated, or the reverse.
    pub(crate) fn check_rename(
        &self,
        from: NameAt<'_>,
        to: NameAt<'_>,
        flags: RenameFlags,
    ) -> Result<(), Errno> {
        let is_crossing = self.crosses(from, to)?
            || (flags.contains(RenameFlags::EXCHANGE)
                && (self.is_local(from)? != self.is_local(to)? || self.crosses(to, from)?));
        if is_crossing {
            Err(Errno::XDEV)
        } else {
            Ok(())
        }
    }

    /// Fails with `EBUSY` when this rename would take a mount to a path where none is allowed. `directory` is the path of the root.
    pub(crate) fn check_mounts(
        &self,
        directory: &Path,
        from: NameAt<'_>,
        to: NameAt<'_>,
    ) -> Result<(), Errno> {
        if is_directory(from) != Ok(true) {
            return Ok(());
        }
        let (old, new) = (self.path_of(from)?, self.path_of(to)?);
        for point in inner_mounts::find(&self.root, directory) {
            if let Ok(below) = point.strip_prefix(&old)
                && self.allows_mount(&point)
                && !self.allows_mount(&new.join(below))
            {
                return Err(Errno::BUSY);
            }
        }
        Ok(())
    }

    fn crosses(&self, from: NameAt<'_>, to: NameAt<'_>) -> Result<bool, Errno> {
        let (old, new, is_directory) =
            (self.path_of(from)?, self.path_of(to)?, is_directory(from)?);
        match (
            self.is_local_path(&old, is_directory),
            self.is_local_path(&new, is_directory),
        ) {
            (false, false) if is_directory => self.content_crosses(&old, &new).map_err(errno_of),
            (before, after) => Ok(before != after),
        }
    }

    fn content_crosses(&self, old: &Path, new: &Path) -> io::Result<bool> {
        self.any_below(old, |below, is_directory, is_local| {
            is_local != self.is_local_path(&new.join(below), is_directory)
        })
    }

    /// True when anything below this directory is local.
    pub(crate) fn holds_local(&self, directory: &Path) -> io::Result<bool> {
        self.any_below(directory, |_, _, is_local| is_local)
    }

    /// `is_found` gets a path relative to `top`, whether it names a directory, and whether it is local. Enters no local directory.
    fn any_below(
        &self,
        top: &Path,
        is_found: impl Fn(&Path, bool, bool) -> bool,
    ) -> io::Result<bool> {
        let real = by_descriptor(&self.root).join(top);
        let mut directories = vec![PathBuf::new()];
        while let Some(directory) = directories.pop() {
            for entry in fs::read_dir(real.join(&directory))? {
                let entry = entry?;
                let below = directory.join(entry.file_name());
                let is_directory = entry.file_type()?.is_dir();
                let is_local = self.is_local_path(&top.join(&below), is_directory);
                if is_found(&below, is_directory, is_local) {
                    return Ok(true);
                }
                if is_directory && !is_local {
                    directories.push(below);
                }
            }
        }
        Ok(false)
    }

    /// The kernel knows the path of every open directory, also after renames.
    pub(crate) fn path_of(&self, (directory, name): NameAt<'_>) -> Result<PathBuf, Errno> {
        let root = fs::read_link(by_descriptor(&self.root)).map_err(errno_of)?;
        let directory = fs::read_link(by_descriptor(directory)).map_err(errno_of)?;
        let below = directory.strip_prefix(root).map_err(|_| Errno::STALE)?;
        Ok(below.join(OsStr::from_bytes(name)))
    }
}

impl Copy {
    /// Takes a local file into the set of the current epoch. `is_shared`: see [`Keeper::take`].
    ///
    /// Each file opens the set anew, because a person may discard it while the session runs.
    pub(crate) fn set_local_file_aside(
        &self,
        (directory, name): NameAt<'_>,
        stat: &Stat,
        is_shared: bool,
    ) -> Result<(), ApplyError> {
        let set = self.aside.directory_of(self.epoch());
        let _tidying = self.aside.tidying.lock();
        Keeper::for_local_file(set.clone(), self.root())
            .map_err(errno_of)
            .map_err(during("create a directory for diverged files"))?
            .take_local(directory, name, stat, is_shared)?;
        tracing::info!(
            module = self.module,
            name = ?OsStr::from_bytes(name),
            set = %set.display(),
            "saved a local file as diverged, because the primary has no place for it; `skcli module diverged` lists it"
        );
        Ok(())
    }
}

fn is_directory((directory, name): NameAt<'_>) -> Result<bool, Errno> {
    let stat = statat(directory, name, AtFlags::SYMLINK_NOFOLLOW)?;
    Ok(FileType::from_raw_mode(stat.st_mode) == FileType::Directory)
}

fn by_descriptor(fd: impl AsFd) -> PathBuf {
    OsStr::from_bytes(ProcPath::of(fd).as_c_str().to_bytes()).into()
}

fn errno_of(error: io::Error) -> Errno {
    Errno::from_io_error(&error).unwrap_or(Errno::INVAL)
}
