//! Configuration files and small programs, which stay plain files on both servers. Their content may be secret, so nothing here is `Debug`.

pub mod content;
mod logs;
mod references;
mod update;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Metadata};
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use module::Matching;
use rustix::fs::OFlags;
use serde::{Deserialize, Serialize};

use crate::accounts::{Accounts, Kind, Names};
use crate::error::{Context as _, Error, Result};
use crate::{guard, paths, tree};
pub(crate) use references::GENERATED;
pub use update::Update;

const BYTES_MAX: u64 = 8 << 20;
const ENTRIES_MAX: usize = 2000;

/// A file, symbolic link or directory. Owners are names, because their numbers may differ between the servers.
#[derive(Clone, Serialize, Deserialize)]
pub struct Entry {
    content: Content,
    user: String,
    group: String,
    mode: u32,
    /// The SELinux label. It is copied with the file, but not compared.
    label: Option<String>,
    modified_unix_s: i64,
    /// The last change of content or attributes.
    changed_unix_ms: i64,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
enum Content {
    /// In base64.
    File(String),
    Link(PathBuf),
    Directory,
    /// A file of [`content`], without its data.
    Listed {
        bytes: u64,
        modified: std::time::Duration,
    },
}

/// The files of `<match>` on one server.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Snapshot {
    /// Files and links.
    pub files: BTreeMap<PathBuf, Entry>,
    /// They are created where they are missing, but not compared.
    directories: BTreeMap<PathBuf, Entry>,
}

impl Entry {
    fn read(path: &Path, metadata: &Metadata, accounts: &Accounts) -> Result<Entry> {
        let content = if metadata.is_dir() {
            Content::Directory
        } else if metadata.is_symlink() {
            Content::Link(fs::read_link(path).at("read", path)?)
        } else {
            let mut bytes = Vec::new();
            tree::open(path, OFlags::NONBLOCK)
                .and_then(|it| it.take(BYTES_MAX).read_to_end(&mut bytes))
                .at("read", path)?;
            Content::File(BASE64_STANDARD.encode(bytes))
        };
        Ok(Entry::with(content, path, metadata, accounts))
    }

    fn with(content: Content, path: &Path, metadata: &Metadata, accounts: &Accounts) -> Entry {
        let name = |kind, id| {
            accounts
                .numbered(kind, id)
                .map_or_else(|| id.to_string(), |it| it.name.clone())
        };
        Entry {
            content,
            user: name(Kind::User, metadata.uid()),
            group: name(Kind::Group, metadata.gid()),
            mode: metadata.mode() & 0o7777,
            label: crate::selinux::label_of(path),
            modified_unix_s: metadata.mtime(),
            changed_unix_ms: metadata.ctime().saturating_mul(1000)
                + metadata.ctime_nsec() / 1_000_000,
        }
    }

    /// The content of a file, or the target of a link.
    pub fn bytes(&self) -> Vec<u8> {
        match &self.content {
            Content::File(text) => BASE64_STANDARD.decode(text).unwrap_or_default(),
            Content::Link(target) => format!("link to {}", target.display()).into_bytes(),
            Content::Directory => Vec::new(),
            Content::Listed { bytes, modified } => {
                format!("{bytes} {}", modified.as_nanos()).into_bytes()
            }
        }
    }

    /// Owner, group and mode.
    pub fn attributes(&self) -> String {
        format!("{}:{} {:04o}", self.user, self.group, self.mode)
    }

    /// Without `key`, a reader of the digest could guess a password in the file.
    pub(crate) fn digest(&self, key: &[u8; 32]) -> u64 {
        let mut digest = [0; 8];
        blake3::Hasher::new_keyed(key)
            .update(self.attributes().as_bytes())
            .update(&self.bytes())
            .finalize_xof()
            .fill(&mut digest);
        u64::from_le_bytes(digest)
    }
}

/// Leftovers of editors, package managers and interpreters.
pub(crate) fn is_clutter(path: &Path) -> bool {
    let name = tree::name(path);
    [guard::FILE_NAME, "__pycache__", ".git"].contains(&name)
        || ["~", ".swp", ".rpmnew", ".rpmsave", ".pid", ".log"]
            .iter()
            .any(|it| name.ends_with(it))
        || [".dpkg-", ".ucf-", ".sidekick-"]
            .iter()
            .any(|it| name.contains(it))
}

impl Snapshot {
    /// Reads the files of `matching`, and the files outside `/usr` to which links of root among them lead, such as certificates.
    pub(crate) fn read(matching: &Matching, accounts: &Accounts) -> Result<Snapshot> {
        let (mut snapshot, mut bytes, mut tops) = (
            Snapshot::default(),
            0,
            Vec::from_iter(matching.files.iter().cloned()),
        );
        let skip = |path: &Path| {
            is_clutter(path) || tree::is_below(path, &matching.ignored) || !Matching::may_copy(path)
        };
        while let Some(top) = tops.pop() {
            snapshot.add_directory(tree::parent(&top), accounts)?;
            tree::walk(&top, skip, |path, metadata| {
                if snapshot.files.contains_key(path)
                    || !(metadata.is_file() || metadata.is_dir() || metadata.is_symlink())
                {
                    return Ok(());
                }
                bytes += metadata.len();
                if bytes > BYTES_MAX
                    || snapshot.files.len() + snapshot.directories.len() >= ENTRIES_MAX
                {
                    let why = format!(
                        "with {}, more than {} MiB or {ENTRIES_MAX} files would have to be compared",
                        top.display(),
                        BYTES_MAX >> 20
                    );
                    return Err(Error::new(
                        why,
                        "replicate that directory instead, or leave a part of it out",
                    ));
                }
                let entry = Entry::read(path, metadata, accounts)?;
                if let Content::Link(target) = &entry.content {
                    let target = paths::resolve(tree::parent(path), target);
                    tops.extend(
                        (metadata.uid() == 0
                            && (target.starts_with("/etc") || paths::is_data(&target, &[]))
                            && !skip(&target)
                            && target.is_file())
                        .then_some(target),
                    );
                }
                let list = if metadata.is_dir() {
                    &mut snapshot.directories
                } else {
                    &mut snapshot.files
                };
                list.insert(path.to_owned(), entry);
                Ok(())
            })?;
        }
        Ok(snapshot)
    }

    /// Adds a directory and its parents, without their content.
    pub(crate) fn add_directory(&mut self, directory: &Path, accounts: &Accounts) -> Result<()> {
        for path in directory.ancestors() {
            if let Some(metadata) = fs::metadata(path).ok().filter(Metadata::is_dir) {
                self.directories
                    .insert(path.to_owned(), Entry::read(path, &metadata, accounts)?);
            }
        }
        Ok(())
    }

    /// Whether it has every directory of `other`.
    pub fn has_directories_of(&self, other: &Snapshot) -> bool {
        other
            .directories
            .keys()
            .all(|it| self.directories.contains_key(it))
    }

    /// Identifies all its files. The same `key` gives the same digest on both servers.
    pub fn digest(&self, key: &[u8; 32]) -> [u8; 32] {
        let mut digest = blake3::Hasher::new_keyed(key);
        for (path, entry) in &self.files {
            digest
                .update(path.as_os_str().as_encoded_bytes())
                .update(&entry.digest(key).to_le_bytes());
        }
        digest.finalize().into()
    }

    /// When a file was last changed, or removed from one of the `tops` in `/etc`. Elsewhere, logs change directories too.
    pub(crate) fn last_change_unix_ms(&self, tops: &BTreeSet<PathBuf>) -> i64 {
        let directories = self
            .directories
            .iter()
            .filter(|it| it.0.starts_with("/etc") && tree::is_below(it.0, tops));
        directories
            .chain(&self.files)
            .map(|it| it.1.changed_unix_ms)
            .max()
            .unwrap_or(0)
    }

    /// Leaves out everything below `tops`.
    pub(crate) fn without(mut self, tops: &BTreeSet<PathBuf>) -> Snapshot {
        self.files.retain(|path, _| !tree::is_below(path, tops));
        self.directories
            .retain(|path, _| !tree::is_below(path, tops));
        self
    }

    /// The accounts that own something in it.
    pub fn owners(&self) -> Names {
        let entries = self.files.values().chain(self.directories.values());
        entries
            .flat_map(|it| {
                [
                    (Kind::User, it.user.clone()),
                    (Kind::Group, it.group.clone()),
                ]
            })
            .collect()
    }

    /// What makes `target` equal to this snapshot. Files outside `tops` are never removed.
    pub fn update_for(&self, target: &Snapshot, tops: &BTreeSet<PathBuf>) -> Update {
        let mut written = self.clone();
        written.files.retain(|path, new| {
            target.files.get(path).is_none_or(|old| {
                old.content != new.content || old.attributes() != new.attributes()
            })
        });
        let removed = target
            .files
            .keys()
            .filter(|it| !self.files.contains_key(*it) && tree::is_below(it, tops));
        Update {
            written,
            removed: removed.cloned().collect(),
        }
    }

    /// When `path` was last changed. For a missing file, that is the time of its directory.
    pub fn changed_unix_ms(&self, path: &Path) -> i64 {
        let entry = self
            .files
            .get(path)
            .or_else(|| self.directories.get(tree::parent(path)));
        entry.map_or(0, |it| it.changed_unix_ms)
    }
}
