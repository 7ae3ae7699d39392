//! Makes another directory the copy of this server: a new disk, a moved directory, or a restored one.

use std::collections::{BTreeMap, HashMap};
use std::ops::ControlFlow;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;

use rustix::fs::{FileType, Mode, OFlags, ResolveFlags, Stat};
use rustix::io::Errno;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use super::identity::CopyIdentity;
use super::probing::Access;
use super::walk::ReplicatedTree;
use super::{Border, Copy, CopyConfig, Custody, OpenError, canonical, identify, open_root};

/// A summary of what a verification compares. Modification times count only for files and to the second, which is what archives preserve.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Manifest {
    /// Everything but directories.
    pub files: u64,
    /// The size of those.
    pub bytes: u64,
    /// The newest modification of a regular file.
    pub newest_unix_s: i64,
    /// Of the whole tree.
    pub digest: u64,
    /// The digests of the first paths in sort order, from which examples of differences are taken.
    pub entries: BTreeMap<String, u64>,
}

impl Manifest {
    const ENTRIES_MAX: usize = 10_000;
    const PATH_BYTES_MAX: usize = 200;

    /// Reads the directory that the path leads to, whether or not it is the copy.
    pub fn read(config: &CopyConfig) -> Result<Manifest, OpenError> {
        let root = Arc::new(open_root(&canonical(&config.directory)?)?);
        let border = config
            .local_files
            .clone()
            .map(|rule| Border::new(rule, &root));
        let tree = ReplicatedTree {
            root: root.as_fd(),
            border: border.as_ref(),
        };
        Manifest::of(tree).map_err(OpenError::io("read", &config.directory))
    }

    fn of(tree: ReplicatedTree<'_>) -> Result<Manifest, Errno> {
        let (mut manifest, mut buffer) = (Manifest::default(), vec![0; 1 << 20]);
        // For each inode, the number of its names and the sum of their digests.
        let mut links = HashMap::<u64, (u64, u64)>::new();
        let mut add = |path: &[u8], stat: &Stat| {
            let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            let object = rustix::fs::openat2(
                tree.root,
                path,
                flags,
                Mode::empty(),
                ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS,
            )?;
            manifest.add(path, stat, digest_of(&object, stat, &mut buffer)?);
            if super::journaling::is_linked(stat) {
                let (count, names) = links.entry(stat.st_ino).or_default();
                (*count, *names) = (*count + 1, names.wrapping_add(xxh3_64(path)));
            }
            Ok(())
        };
        let mut added = add(b".", &rustix::fs::fstat(tree.root)?);
        let _: ControlFlow<()> = tree.walk(b"", |path, stat| {
            // Each new ext4 file system has one.
            if path != b"lost+found" {
                added = added.and_then(|()| add(path, stat));
            }
            super::journaling::until(added.is_err())
        })?;
        // Names outside the directory do not count.
        let groups = links.values().filter(|(count, _)| *count > 1);
        let digest = groups.fold(0, |all, (_, names)| all ^ xxh3_64(&names.to_le_bytes()));
        manifest.digest ^= digest;
        manifest.entries.insert("(hard links)".to_owned(), digest);
        added.map(|()| manifest)
    }

    fn add(&mut self, path: &[u8], stat: &Stat, of_object: u64) {
        let kind = FileType::from_raw_mode(stat.st_mode);
        // Archives omit sockets.
        if kind.is_socket() {
            return;
        }
        let size = if kind.is_dir() { 0 } else { stat.st_size };
        let modified = if kind.is_file() { stat.st_mtime } else { 0 };
        let digest = xxh3_64(&[&of_object.to_le_bytes(), &modified.to_le_bytes(), path].concat());
        self.files += u64::from(!kind.is_dir());
        self.bytes = self.bytes.saturating_add(size.unsigned_abs());
        self.newest_unix_s = self.newest_unix_s.max(modified);
        self.digest = self.digest.wrapping_add(digest);
        let shown = String::from_utf8_lossy(path);
        if shown.len() <= Self::PATH_BYTES_MAX {
            self.entries.insert(shown.into_owned(), digest);
        }
        if self.entries.len() > Self::ENTRIES_MAX {
            self.entries.pop_last();
        }
    }

    /// Some of the paths that differ from `other`, each with "missing", "extra" or "changed".
    #[must_use]
    pub fn differences<'a>(&'a self, other: &'a Manifest) -> BTreeMap<&'a str, &'static str> {
        let covers = |it: &Manifest, path: &String| {
            it.entries.len() < Self::ENTRIES_MAX || it.entries.keys().next_back() >= Some(path)
        };
        let paths = self
            .entries
            .keys()
            .chain(other.entries.keys())
            .filter(|it| covers(self, it) && covers(other, it));
        paths
            .filter_map(|path| {
                let how = match (self.entries.get(path), other.entries.get(path)) {
                    (None, _) => "missing",
                    (_, None) => "extra",
                    (ours, theirs) => (ours != theirs).then_some("changed")?,
                };
                Some((path.as_str(), how))
            })
            .collect()
    }
}

/// Covers the attributes, and the content, link target or device number.
fn digest_of(object: &OwnedFd, stat: &Stat, buffer: &mut [u8]) -> Result<u64, Errno> {
    let mut hasher = Xxh3::new();
    hasher.update(&postcard::to_stdvec(&Access::of(object)?).map_err(|_| Errno::INVAL)?);
    match FileType::from_raw_mode(stat.st_mode) {
        FileType::RegularFile => {
            let file = super::aside::content::open_to_read(object)?;
            while let length @ 1.. = rustix::io::read(&file, &mut *buffer)? {
                hasher.update(&buffer[..length]);
            }
        }
        FileType::Symlink => hasher.update(rustix::fs::readlinkat(object, c"", [])?.as_bytes()),
        _ => hasher.update(&stat.st_rdev.to_le_bytes()),
    }
    Ok(hasher.digest())
}

impl Copy {
    /// Makes the directory the copy, with its files. Unless it `is_unchanged`, it counts as modified while the module was stopped.
    /// Either way the next resync compares everything, and if this copy is its source, the peer saves the files that differ.
    pub fn adopt(config: &CopyConfig, is_unchanged: bool) -> Result<(), OpenError> {
        let root = open_root(&canonical(&config.directory)?)?;
        let synced = super::aside::content::open_to_read(&root).and_then(rustix::fs::syncfs);
        synced.map_err(OpenError::io("sync", &config.directory))?;
        crate::journal::Journal::discard(&config.state_dir)
            .map_err(OpenError::io("remove the journal in", &config.state_dir))?;
        Custody::renew(&config.state_dir)?;
        Custody::record_change_by_hand(&config.state_dir)?;
        CopyIdentity::replace(root.as_fd(), &config.state_dir)?;
        if is_unchanged {
            Custody::trust_present_files(&config.state_dir)?;
        }
        Ok(())
    }

    /// Makes the directory the copy from now on, because a person says that it is new and is to be filled from the
    /// other server. False when it was the copy before.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn place(config: &CopyConfig) -> Result<bool, OpenError> {
        let is_elsewhere = Copy::is_elsewhere(config)?;
        if is_elsewhere {
            let root = open_root(&canonical(&config.directory)?)?;
            Custody::renew(&config.state_dir)?;
            CopyIdentity::replace(root.as_fd(), &config.state_dir)?;
        }
        Ok(is_elsewhere)
    }

    /// True when [`Copy::place`] would change something. The copy does not count as opened by this, see
    /// [`Copy::epoch_before_boot`].
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn is_elsewhere(config: &CopyConfig) -> Result<bool, OpenError> {
        match identify(config) {
            Ok(_) | Err(OpenError::AlreadyMounted(_)) => Ok(false),
            Err(error) if error.is_another_directory() => Ok(true),
            Err(error) => Err(error),
        }
    }
}
