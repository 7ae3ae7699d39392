//! One file, symbolic link or directory, as it travels between servers.

use std::fs::{self, Metadata};
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use rustix::fs::OFlags;
use serde::{Deserialize, Serialize};

use super::BYTES_MAX;
use super::xattrs::Xattrs;
use crate::accounts::{Index, Kind};
use crate::error::{Context as _, Result};
use crate::tree;

/// Identifies everything that is copied of an entry. It has no key, so it must not leave the tasks and the files of root.
pub(super) type Version = u64;

/// A file, symbolic link or directory. Owners are names, because their numbers may differ between the servers.
#[derive(Clone, Serialize, Deserialize)]
pub struct Entry {
    pub(super) content: Content,
    pub(super) user: String,
    pub(super) group: String,
    pub(super) mode: u32,
    /// The SELinux label. It is copied with the file, but not compared.
    pub(super) label: Option<String>,
    pub(super) modified_unix_s: i64,
    /// The last change of content or attributes. It never decides which of two versions is the newer one.
    pub(super) changed_unix_ms: i64,
    /// `None` in the entries of release 0.4, which did not read them. A file that such an entry replaces keeps its own.
    #[serde(default)]
    pub(super) xattrs: Option<Xattrs>,
    /// The first name of this file, if this entry is a further hard link.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) link_of: Option<PathBuf>,
    /// See [`stamp`].
    #[serde(default)]
    pub(super) stamp: u64,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) enum Content {
    /// In base64.
    File(String),
    Link(PathBuf),
    Directory,
    /// A file whose data travels separately.
    Listed {
        bytes: u64,
        /// The space that it takes, which is less if it has holes.
        used_bytes: u64,
        /// Web servers derive validators for caches from it, so it must be equal on all servers.
        modified: Duration,
        digest: u64,
    },
}

/// Changes whenever a file of this server is changed or replaced.
pub(super) fn stamp(metadata: &Metadata) -> u64 {
    let mut hasher = blake3::Hasher::new();
    for number in [
        metadata.ino().cast_signed(),
        metadata.len().cast_signed(),
        metadata.ctime(),
        metadata.ctime_nsec(),
        metadata.mtime(),
        metadata.mtime_nsec(),
    ] {
        hasher.update(&number.to_le_bytes());
    }
    short_digest(&hasher)
}

pub(super) fn short_digest(hasher: &blake3::Hasher) -> u64 {
    let mut digest = [0; 8];
    hasher.finalize_xof().fill(&mut digest);
    u64::from_le_bytes(digest)
}

pub(super) fn used_bytes(metadata: &Metadata) -> u64 {
    metadata.blocks().saturating_mul(512)
}

impl Content {
    pub(super) fn listed(metadata: &Metadata, digest: u64) -> Content {
        let modified = metadata.modified().ok();
        Content::Listed {
            bytes: metadata.len(),
            used_bytes: used_bytes(metadata),
            modified: modified
                .and_then(|time| time.duration_since(UNIX_EPOCH).ok())
                .unwrap_or_default(),
            digest,
        }
    }
}

impl Entry {
    pub(super) fn read(path: &Path, metadata: &Metadata, accounts: &Index) -> Result<Entry> {
        let content = if metadata.is_dir() {
            Content::Directory
        } else if metadata.is_symlink() {
            Content::Link(fs::read_link(path).at("read", path)?)
        } else {
            let mut bytes = Vec::new();
            tree::open(path, OFlags::NONBLOCK)
                .and_then(|file| file.take(BYTES_MAX).read_to_end(&mut bytes))
                .at("read", path)?;
            Content::File(BASE64_STANDARD.encode(bytes))
        };
        Entry::with(content, path, metadata, accounts)
    }

    pub(super) fn with(
        content: Content,
        path: &Path,
        metadata: &Metadata,
        accounts: &Index,
    ) -> Result<Entry> {
        Ok(Entry {
            content,
            user: accounts.name(Kind::User, metadata.uid()),
            group: accounts.name(Kind::Group, metadata.gid()),
            mode: metadata.mode() & 0o7777,
            label: crate::selinux::label_of(path),
            modified_unix_s: metadata.mtime(),
            changed_unix_ms: metadata.ctime().saturating_mul(1000)
                + metadata.ctime_nsec() / 1_000_000,
            xattrs: Some(Xattrs::read(path, accounts).at("read the attributes of", path)?),
            link_of: None,
            stamp: stamp(metadata),
        })
    }

    /// Whether it is a directory.
    pub fn is_directory(&self) -> bool {
        self.content == Content::Directory
    }

    /// Whether a file has `word` outside its comments, and not as a part of a longer name or address.
    pub(crate) fn has_word(&self, word: &str) -> bool {
        let text = String::from_utf8(self.bytes()).unwrap_or_default();
        let lines = text.lines().filter_map(|line| line.split('#').next());
        let mut words = lines.flat_map(|line| {
            line.split(|sign: char| !sign.is_alphanumeric() && !word.contains(sign))
        });
        words.any(|other| other == word)
    }

    /// The content of a file, or the target of a link.
    pub fn bytes(&self) -> Vec<u8> {
        match &self.content {
            Content::File(text) => BASE64_STANDARD.decode(text).unwrap_or_default(),
            Content::Link(target) => format!("link to {}", target.display()).into_bytes(),
            Content::Directory => Vec::new(),
            Content::Listed {
                bytes,
                modified,
                digest,
                ..
            } => format!("{bytes} {} {digest}", modified.as_nanos()).into_bytes(),
        }
    }

    /// Owner, group and mode, and a description of the extended attributes.
    pub fn attributes(&self) -> String {
        let further = self.xattrs.iter().flat_map(Xattrs::describe);
        further.fold(self.owners_and_mode(), |all, next| format!("{all}, {next}"))
    }

    fn owners_and_mode(&self) -> String {
        format!("{}:{} {:04o}", self.user, self.group, self.mode)
    }

    /// The accounts that own it, or that its ACL names.
    pub(super) fn accounts(&self) -> impl Iterator<Item = (Kind, String)> {
        let owners = [
            (Kind::User, self.user.clone()),
            (Kind::Group, self.group.clone()),
        ];
        owners
            .into_iter()
            .chain(self.xattrs.iter().flat_map(Xattrs::accounts))
    }

    /// The space that a copy needs.
    pub(super) fn needed_bytes(&self) -> u64 {
        const BLOCK_BYTES: u64 = 4096;
        let data = match &self.content {
            _ if self.link_of.is_some() => return 0,
            Content::File(text) => text.len() as u64 / 4 * 3,
            Content::Listed { used_bytes, .. } => *used_bytes,
            Content::Link(_) | Content::Directory => 0,
        };
        data.max(1).next_multiple_of(BLOCK_BYTES)
    }

    /// Without `key`, a reader of the digest could guess a password in the file.
    pub(crate) fn digest(&self, key: &[u8; 32]) -> u64 {
        let mut hasher = blake3::Hasher::new_keyed(key);
        hasher
            .update(self.owners_and_mode().as_bytes())
            .update(&self.bytes());
        if let Some(xattrs) = &self.xattrs {
            xattrs.add_to(&mut hasher);
        }
        short_digest(&hasher)
    }

    /// Changes when the file is written, even with the same content, but not when only its attributes change. A copy has the same one.
    pub(crate) fn write_mark(&self) -> u64 {
        let mut hasher = blake3::Hasher::new();
        match self.content {
            Content::File(_) => hasher.update(&self.modified_unix_s.to_le_bytes()),
            // Its attributes are all that can be reverted.
            Content::Directory => hasher.update(&self.version().to_le_bytes()),
            Content::Link(_) | Content::Listed { .. } => &mut hasher,
        };
        short_digest(hasher.update(&self.bytes()))
    }

    pub(super) fn version(&self) -> Version {
        let kind = match self.content {
            Content::File(_) | Content::Listed { .. } => b"f",
            Content::Link(_) => b"l",
            Content::Directory => b"d",
        };
        let first_name = self.link_of.as_deref().unwrap_or(Path::new(""));
        short_digest(
            blake3::Hasher::new()
                .update(&self.digest(&[0; 32]).to_le_bytes())
                .update(kind)
                .update(first_name.as_os_str().as_encoded_bytes()),
        )
    }

    /// As a server with these `accounts` reads it back. That server may have a name for a number that has none on the source.
    pub(super) fn as_read_with(&self, accounts: &Index) -> Entry {
        let rename = |kind, name: &str| {
            accounts
                .id(kind, name)
                .map_or_else(|_| name.to_owned(), |id| accounts.name(kind, id))
        };
        Entry {
            user: rename(Kind::User, &self.user),
            group: rename(Kind::Group, &self.group),
            xattrs: self.xattrs.as_ref().map(|all| all.renamed(rename)),
            ..self.clone()
        }
    }

    /// Gives its owners, mode and extended attributes to the object at `path`. No other account may be able to replace that object.
    pub(super) fn set_attributes(&self, path: &Path, accounts: &Index) -> std::io::Result<()> {
        let (user, group) = (
            accounts.id(Kind::User, &self.user)?,
            accounts.id(Kind::Group, &self.group)?,
        );
        // A change of the owner clears capabilities and the set-user-ID bit, so it comes first.
        std::os::unix::fs::lchown(path, Some(user), Some(group))?;
        if let Some(xattrs) = &self.xattrs {
            xattrs.write(path, accounts)?;
        }
        if let Some(label) = &self.label {
            crate::selinux::try_set(path, label);
        }
        match self.content {
            Content::Link(_) => Ok(()),
            Content::File(_) | Content::Directory | Content::Listed { .. } => fs::set_permissions(
                path,
                std::os::unix::fs::PermissionsExt::from_mode(self.mode),
            ),
        }
    }

    pub(super) fn modified(&self) -> std::time::SystemTime {
        UNIX_EPOCH
            + match self.content {
                Content::Listed { modified, .. } => modified,
                Content::File(_) | Content::Link(_) | Content::Directory => {
                    Duration::from_secs(self.modified_unix_s.try_into().unwrap_or(0))
                }
            }
    }
}
