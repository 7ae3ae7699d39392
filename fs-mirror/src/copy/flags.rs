//! Stores the immutable and append-only flags of `chattr` in an extended attribute.
//!
//! On the disk, those flags would refuse the changes of replication itself. So a flag is *lifted* into the attribute when replication first
//! meets its object, and restored when its directory leaves the module. In between, it travels like any attribute, and the mount enforces it.

use std::io;
use std::ops::ControlFlow;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::{AtFlags, FileType, IFlags, Mode, OFlags, ResolveFlags, Stat};
use rustix::fs::{StatxAttributes, StatxFlags, XattrFlags};
use rustix::fs::{fstat, getxattr, ioctl_getflags, ioctl_setflags, removexattr, setxattr};
use rustix::fs::{open, openat2, statx, syncfs};
use rustix::io::Errno;
use store::StateFile;

use super::Copy;
use super::proc_path::ProcPath;
use super::walk::ReplicatedTree;

/// Its value is the letters that `lsattr` shows.
pub(crate) const ATTRIBUTE: &[u8] = b"trusted.sidekick.flags";
pub(crate) const KEPT: IFlags = IFlags::IMMUTABLE.union(IFlags::APPEND);
const LETTERS: [(u8, IFlags, StatxAttributes); 2] = [
    (b'i', IFlags::IMMUTABLE, StatxAttributes::IMMUTABLE),
    (b'a', IFlags::APPEND, StatxAttributes::APPEND),
];

/// Records whether any object of a copy has had the attribute, so that the uninstallation of other copies reads no tree.
#[derive(Debug)]
pub(crate) struct FlagStore {
    note: StateFile,
    is_noted: AtomicBool,
}

impl FlagStore {
    pub(super) fn new(state_dir: &Path) -> FlagStore {
        FlagStore {
            note: StateFile::new(state_dir.join("has-flags")),
            is_noted: AtomicBool::new(false),
        }
    }

    /// Call it before an object gets the attribute.
    pub(crate) fn note(&self) -> Result<(), Errno> {
        if !self.is_noted.load(Ordering::Acquire) {
            let written = self.note.write("");
            written.map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO))?;
            self.is_noted.store(true, Ordering::Release);
        }
        Ok(())
    }

    /// Makes `flags` the stored ones of `object`.
    pub(crate) fn store(&self, object: impl AsFd, flags: IFlags) -> Result<(), Errno> {
        let path = ProcPath::of(object);
        let Some(value) = value_of(flags) else {
            return match removexattr(path.as_c_str(), ATTRIBUTE) {
                Err(Errno::NODATA) => Ok(()),
                result => result,
            };
        };
        self.note()?;
        setxattr(path.as_c_str(), ATTRIBUTE, &value, XattrFlags::empty())
    }

    /// Moves the flags that `object` has on the disk into its attribute. If there are any, that updates its change time.
    pub(crate) fn lift(&self, object: impl AsFd) -> Result<(), Errno> {
        if on_disk(&object)?.is_empty() {
            return Ok(());
        }
        self.note()?;
        let (flags, file) = (read(&object)?, reopen(&object)?);
        let all = ioctl_getflags(&file)?;
        // The flags forbid setting the attribute, so they go first.
        ioctl_setflags(&file, all - KEPT)?;
        self.store(&object, flags)
            .inspect_err(|_| _ = ioctl_setflags(&file, all))
    }
}

/// The value of the attribute. Without flags, there is no attribute.
pub(crate) fn value_of(flags: IFlags) -> Option<Vec<u8>> {
    let set = LETTERS.iter().filter(|(_, flag, _)| flags.contains(*flag));
    Some(Vec::from_iter(set.map(|(letter, ..)| *letter))).filter(|value| !value.is_empty())
}

/// The flags of `object` that are not lifted yet.
pub(crate) fn on_disk(object: impl AsFd) -> Result<IFlags, Errno> {
    let status = statx(object, c"", AtFlags::EMPTY_PATH, StatxFlags::empty())?;
    let set = LETTERS
        .iter()
        .filter(|(.., attribute)| status.stx_attributes.contains(*attribute));
    Ok(set.map(|(_, flag, _)| *flag).collect())
}

/// The flags of `object`, whether or not they are lifted.
pub(crate) fn read(object: impl AsFd) -> Result<IFlags, Errno> {
    Ok(on_disk(&object)? | stored(&object)?)
}

fn stored(object: impl AsFd) -> Result<IFlags, Errno> {
    let mut value = [0; 32];
    let length = match getxattr(ProcPath::of(object).as_c_str(), ATTRIBUTE, &mut value[..]) {
        Err(Errno::NODATA | Errno::OPNOTSUPP) => 0,
        result => result?,
    };
    let set = LETTERS
        .iter()
        .filter(|(letter, ..)| value[..length].contains(letter));
    Ok(set.map(|(_, flag, _)| *flag).collect())
}

/// The calls for flags refuse an `O_PATH` descriptor.
fn reopen(object: impl AsFd) -> Result<OwnedFd, Errno> {
    let how = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    open(ProcPath::of(object).as_c_str(), how, Mode::empty())
}

/// Only these can have flags.
pub(crate) fn may_have_flags(kind: FileType) -> bool {
    kind.is_file() || kind.is_dir()
}

impl Copy {
    /// Gives the stored flags back to the disk, because the directory is no longer replicated.
    ///
    /// # Errors
    /// The first failure. The other objects get their flags nevertheless.
    pub fn restore_flags(&self) -> io::Result<()> {
        self.flags.restore(|| self.root().try_clone_to_owned())
    }

    /// The same for a `directory` that has left its module, and has had this state directory.
    ///
    /// # Errors
    /// As [`Copy::restore_flags`].
    pub fn restore_flags_of(directory: &Path, state_dir: &Path) -> io::Result<()> {
        FlagStore::new(state_dir).restore(|| Ok(std::fs::File::open(directory)?.into()))
    }
}

impl FlagStore {
    fn restore(&self, open_root: impl FnOnce() -> io::Result<OwnedFd>) -> io::Result<()> {
        if !self.note.exists()? {
            return Ok(());
        }
        let root = open_root()?;
        let restore = |path: &[u8], stat: &Stat| {
            if !may_have_flags(FileType::from_raw_mode(stat.st_mode)) {
                return Ok(());
            }
            let how = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
            let object = match openat2(&root, path, how, Mode::empty(), resolve) {
                // The application may be running again.
                Err(Errno::NOENT) => return Ok(()),
                opened => opened?,
            };
            let flags = stored(&object)?;
            if flags.is_empty() {
                return Ok(());
            }
            let file = reopen(&object)?;
            let others = ioctl_getflags(&file)?;
            self.store(&object, IFlags::empty())?;
            ioctl_setflags(&file, others | flags)
        };
        let mut result = restore(b".", &fstat(&root)?);
        // Local files have stored flags too.
        let whole = ReplicatedTree {
            root: root.as_fd(),
            border: None,
        };
        let _: ControlFlow<()> = whole.walk(b"", |path, stat| {
            result = result.and(restore(path, stat));
            ControlFlow::Continue(())
        })?;
        result.and(syncfs(reopen(&root)?))?;
        self.is_noted.store(false, Ordering::Release);
        self.note.remove()
    }
}
