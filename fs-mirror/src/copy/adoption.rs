//! Makes another directory the copy of this server: a new disk, a moved directory, or a restored one.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::os::fd::AsFd;
use std::sync::Arc;

use rustix::fs::{FileType, Stat};

use super::identity::CopyIdentity;
use super::walk::ReplicatedTree;
use super::{Border, Copy, CopyConfig, Custody, OpenError, canonical, identify, open_root};

/// A summary of names, types, owners, modes, sizes, and modification times to the second.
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
        let border = config.local_files.clone().map(|rule| Border {
            rule,
            root: Arc::clone(&root),
        });
        let tree = ReplicatedTree {
            root: root.as_fd(),
            border: border.as_ref(),
        };
        let mut manifest = Manifest::default();
        let walked = rustix::fs::fstat(&root).and_then(|stat| {
            manifest.add(b".", &stat);
            tree.walk(b"", |path, stat| {
                // Each new ext4 file system has one.
                if path != b"lost+found" {
                    manifest.add(path, stat);
                }
                ControlFlow::Continue(())
            })
        });
        walked.map(|_| manifest).map_err(|errno| OpenError::Io {
            action: "read",
            path: config.directory.clone(),
            source: errno.into(),
        })
    }

    fn add(&mut self, path: &[u8], stat: &Stat) {
        let kind = FileType::from_raw_mode(stat.st_mode);
        // Archives omit sockets.
        if kind.is_socket() {
            return;
        }
        let size = if kind.is_dir() { 0 } else { stat.st_size };
        let modified = if kind.is_file() { stat.st_mtime } else { 0 };
        let fields = [
            stat.st_mode.into(),
            stat.st_uid.into(),
            stat.st_gid.into(),
            size,
            modified,
        ]
        .map(i64::to_le_bytes);
        let digest = xxhash_rust::xxh3::xxh3_64(&[fields.as_flattened(), path].concat());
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

impl Copy {
    /// Makes the directory the copy, with its files. Unless it `is_unchanged`, it counts as modified while the module was stopped.
    /// Either way the next resync compares everything, and if this copy is its source, the peer saves the files that differ.
    pub fn adopt(config: &CopyConfig, is_unchanged: bool) -> Result<(), OpenError> {
        let root = open_root(&canonical(&config.directory)?)?;
        let synced = super::aside::content::open_to_read(&root).and_then(rustix::fs::syncfs);
        synced.map_err(|errno| OpenError::Io {
            action: "sync",
            path: config.directory.clone(),
            source: errno.into(),
        })?;
        crate::journal::Journal::discard(&config.state_dir).map_err(|source| OpenError::Io {
            action: "remove the journal in",
            path: config.state_dir.clone(),
            source,
        })?;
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
