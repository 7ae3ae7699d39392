//! Saves what a package update wrote to the overlay of a standby. Only what equals the copy is discarded (R24).

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::ops::ControlFlow;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

use rustix::fs::{FileType, Mode, OFlags, ResolveFlags, Stat, getxattr, openat2, readlinkat};
use rustix::io::Errno;

use super::content::{CopyError, is_equal, open_to_read};
use super::{FOREIGN, REPLACED, TREE, UPDATE, tree};
use crate::copy::mount_table;
use crate::copy::probing::Access;
use crate::copy::proc_path::ProcPath;
use crate::copy::walk::ReplicatedTree;
use crate::{Copy, Epoch};

/// The writable directory of a layer.
pub(crate) const UPPER: &str = "upper";
/// In a saved layer, lists the paths that were changed without new content.
const CHANGES: &str = "sidekick-changed-paths";
/// Other sets are numbered by epoch. They must not share a number with an update, which an operator discards without reading it.
const FIRST_SET: u64 = 9_000_001;

/// An entry of the layer, compared with the copy.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Difference {
    None,
    /// It was removed or renamed, or has other attributes. The copy still has its content.
    Metadata,
    Content,
}

impl Copy {
    /// True while the overlay is mounted.
    pub fn has_overlay(&self) -> bool {
        mount_table::overlays_in(&self.directory).any(|it| it.point == self.directory)
    }

    /// Where the layer may be: among the sets, or in memory if overlayfs cannot use their file system.
    pub(crate) fn layers(&self) -> [PathBuf; 2] {
        [
            self.aside.place.join("overlay"),
            self.mounted_note.with_extension("overlay"),
        ]
    }

    /// The layer of an overlay that has not been saved yet.
    pub fn layer(&self) -> Option<PathBuf> {
        self.layers().into_iter().find(|it| it.join(UPPER).exists())
    }

    pub(crate) fn remove_layer(&self, layer: &Path) -> io::Result<()> {
        if layer.exists() {
            fs::remove_dir_all(layer)?;
        }
        // It stays if it has sets.
        let _ = fs::remove_dir(&self.aside.place);
        Ok(())
    }

    /// True if anything was written to the overlay since it was last saved.
    pub fn is_overlay_written(&self) -> bool {
        self.layer()
            .is_some_and(|it| !fs::read_dir(it.join(UPPER)).is_ok_and(|mut it| it.next().is_none()))
    }

    /// If the detached overlay differs from the copy in more than times, returns where [`Copy::save_overlay`] should put its files.
    ///
    /// # Errors
    /// The layer or the copy cannot be read.
    pub fn overlay_changes(&self) -> io::Result<Option<PathBuf>> {
        let Some(layer) = self.layer() else {
            return Ok(None);
        };
        let is_changed = self.any_in_layer(&layer.join(UPPER), |_, _, difference| {
            Ok(difference != Difference::None)
        })?;
        let mut sets = (FIRST_SET..).map(|it| self.aside.directory_of(Epoch(it)));
        Ok(sets
            .find(|it| !it.exists())
            .filter(|_| is_changed)
            .map(|it| it.join(UPDATE)))
    }

    /// Moves the new content of the detached overlay to `target`, and removes the layer. With `needs_review`, the set raises an alert.
    ///
    /// # Errors
    /// The layer stays, and the call can be repeated.
    pub fn save_overlay(&self, target: Option<&Path>, needs_review: bool) -> io::Result<()> {
        let Some(layer) = self.layer() else {
            return Ok(());
        };
        if let Some((target, set)) = target.zip(target.and_then(Path::parent)) {
            let (upper, mut has_content) = (layer.join(UPPER), false);
            if needs_review {
                self.list_changes_without_content(&upper)?;
            }
            self.any_in_layer(&upper, |path, is_directory, difference| {
                has_content |= difference == Difference::Content;
                if difference != Difference::Content && !is_directory {
                    fs::remove_file(upper.join(path))?;
                }
                Ok(false)
            })?;
            if has_content {
                super::make_set(set, false)?;
                for marker in [FOREIGN]
                    .into_iter()
                    .chain(needs_review.then_some(REPLACED))
                {
                    File::create(set.join(marker))?;
                }
                move_tree(&upper, set, target)?;
            }
        }
        self.remove_layer(&layer)
    }

    /// Adds the file [`CHANGES`], because a removal, another owner or an empty directory leaves nothing else to review.
    fn list_changes_without_content(&self, upper: &Path) -> io::Result<()> {
        self.any_in_layer(upper, |path, is_directory, difference| {
            if difference == Difference::Metadata
                || is_directory && difference == Difference::Content
            {
                let flags = OFlags::WRONLY
                    | OFlags::CREATE
                    | OFlags::APPEND
                    | OFlags::NOFOLLOW
                    | OFlags::NONBLOCK
                    | OFlags::CLOEXEC;
                let list = rustix::fs::open(upper.join(CHANGES), flags, Mode::RUSR | Mode::WUSR)?;
                writeln!(File::from(list), "{}", path.display())?;
            }
            Ok(false)
        })
        .map(drop)
    }

    /// Visits each path of the layer, with whether it is a directory, until `visit` returns true.
    fn any_in_layer(
        &self,
        upper: &Path,
        mut visit: impl FnMut(&Path, bool, Difference) -> io::Result<bool>,
    ) -> io::Result<bool> {
        let (upper, mut result) = (File::open(upper)?, Ok(false));
        let tree = ReplicatedTree {
            root: upper.as_fd(),
            border: None,
        };
        let _: ControlFlow<()> = tree.walk(&[], |path, stat| {
            let is_directory = FileType::from_raw_mode(stat.st_mode).is_dir();
            let difference =
                compare(upper.as_fd(), self.root(), path, stat).map_err(io::Error::from);
            result = difference
                .and_then(|it| visit(Path::new(OsStr::from_bytes(path)), is_directory, it));
            crate::copy::journaling::until(!matches!(result, Ok(false)))
        })?;
        result
    }
}

fn compare(
    upper: BorrowedFd<'_>,
    lower: BorrowedFd<'_>,
    path: &[u8],
    stat: &Stat,
) -> Result<Difference, Errno> {
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let open = |root| {
        openat2(
            root,
            path,
            flags,
            Mode::empty(),
            ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS,
        )
    };
    let (new, kind) = (open(upper)?, FileType::from_raw_mode(stat.st_mode));
    let has = |name: &str| {
        getxattr(
            ProcPath::of(&new).as_c_str(),
            format!("trusted.overlay.{name}"),
            &mut [0_u8; 0],
        )
        .is_ok()
    };
    let is_whiteout = kind.is_char_device() && stat.st_rdev == 0;
    let has_no_content = is_whiteout || kind.is_socket() || has("metacopy");
    let old = match open(lower) {
        // The primary has removed it since. A rename shows in the whiteout of its old name.
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) if has_no_content => {
            return Ok(Difference::None);
        }
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => return Ok(Difference::Content),
        old => old?,
    };
    let is_same_access = Access::of(&new)? == Access::of(&old)?;
    Ok(if has_no_content || kind.is_dir() {
        if is_same_access && !has("opaque") {
            Difference::None
        } else {
            Difference::Metadata
        }
    } else if is_same_access && has_same_content(kind, &new, &old)? {
        Difference::None
    } else {
        Difference::Content
    })
}

fn has_same_content(kind: FileType, new: &OwnedFd, old: &OwnedFd) -> Result<bool, Errno> {
    match kind {
        FileType::RegularFile => is_equal(
            &open_to_read(new)?,
            &open_to_read(old)?,
            &AtomicBool::new(false),
        ),
        FileType::Symlink => Ok(readlinkat(new, c"", [])? == readlinkat(old, c"", [])?),
        _ => Ok(true),
    }
}

/// Moves `source` to `target` in `set`, or copies it from another file system. Durable on return.
fn move_tree(source: &Path, set: &Path, target: &Path) -> io::Result<()> {
    if fs::rename(source, target).is_err() {
        let scratch = set.join(super::PARTIAL);
        tree::copy(
            File::open(source)?.as_fd(),
            &File::open(&scratch)?.into(),
            &AtomicBool::new(false),
        )
        .map_err(|error| match error {
            CopyError::NoRoom { .. } => Errno::NOSPC,
            CopyError::System(errno) => errno,
        })?;
        fs::rename(scratch.join(TREE), target)?;
        fs::remove_dir_all(scratch)?;
    }
    Ok(rustix::fs::syncfs(File::open(set)?)?)
}
