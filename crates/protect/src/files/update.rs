//! Writes the files of the other server, after saving those that they replace.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use rustix::fs::{AtFlags, Gid, Mode, OFlags, Uid};
use serde::{Deserialize, Serialize};

use super::{Content, Entry, Snapshot};
use crate::accounts::{Accounts, Kind};
use crate::error::{Context as _, Result};
use crate::tree;

const TEMPORARY: &str = ".sidekick-new";

/// The changes that make the files of a server equal to those of another.
#[derive(Default, Serialize, Deserialize)]
pub struct Update {
    /// The files that are new or differ.
    pub written: Snapshot,
    /// The files that the other server does not have.
    pub removed: Vec<PathBuf>,
}

impl Update {
    /// The files that it changes.
    pub fn paths(&self) -> impl Iterator<Item = &PathBuf> {
        self.written.files.keys().chain(&self.removed)
    }

    /// Saves the old files below `backup`, and then replaces each one atomically.
    pub(crate) fn apply(&self, backup: &Path, accounts: &Accounts) -> Result<()> {
        for path in self.paths() {
            if let Some(old) = tree::unless_missing(fs::symlink_metadata(path)).at("read", path)? {
                let saved = place_for_saving(backup, path)?;
                write(&saved, &Entry::read(path, &old, accounts)?, accounts).at("write", &saved)?;
            }
        }
        for path in &self.removed {
            let removed = tree::open(tree::parent(path), OFlags::DIRECTORY).and_then(|parent| {
                rustix::fs::unlinkat(&parent, tree::name(path), AtFlags::empty())?;
                parent.sync_all()
            });
            tree::unless_missing(removed).at("remove", path)?;
        }
        let missing = self
            .written
            .directories
            .iter()
            .filter(|(path, _)| matches!(path.try_exists(), Ok(false)));
        missing
            .chain(&self.written.files)
            .try_for_each(|(path, entry)| write(path, entry, accounts).at("write", path))
    }
}

/// The name of `path` below `backup`, whose directory exists.
pub(super) fn place_for_saving(backup: &Path, path: &Path) -> Result<PathBuf> {
    let saved = backup.join(path.strip_prefix("/").unwrap_or(path));
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(tree::parent(&saved))
        .at("create", backup)?;
    let parent = tree::parent(&saved).canonicalize().at("resolve", backup)?;
    Ok(parent.join(tree::name(path)))
}

fn owners(entry: &Entry, accounts: &Accounts) -> io::Result<(u32, u32)> {
    let id = |kind, name: &str| {
        let id = accounts
            .named(kind, name)
            .map(|it| it.id)
            .or_else(|| name.parse().ok());
        id.ok_or_else(|| io::Error::other(format!("{kind} {name} does not exist")))
    };
    Ok((id(Kind::User, &entry.user)?, id(Kind::Group, &entry.group)?))
}

/// Sets owners, mode and label.
pub(super) fn set_attributes(file: &File, entry: &Entry, accounts: &Accounts) -> io::Result<()> {
    let (user, group) = owners(entry, accounts)?;
    fchown(file, Some(user), Some(group))?;
    file.set_permissions(fs::Permissions::from_mode(entry.mode))?;
    if let Some(label) = &entry.label {
        crate::selinux::try_set(file, label);
    }
    Ok(())
}

pub(super) fn write(path: &Path, entry: &Entry, accounts: &Accounts) -> io::Result<()> {
    let (user, group) = owners(entry, accounts)?;
    let parent = tree::open(tree::parent(path), OFlags::DIRECTORY)?;
    // An interrupted run may have left it. If it cannot be removed, creating it fails.
    let _ = rustix::fs::unlinkat(&parent, TEMPORARY, AtFlags::empty())
        .or_else(|_| rustix::fs::unlinkat(&parent, TEMPORARY, AtFlags::REMOVEDIR));
    let open = |flags| {
        rustix::fs::openat(
            &parent,
            TEMPORARY,
            flags | OFlags::NOFOLLOW | OFlags::CLOEXEC,
            Mode::RUSR,
        )
        .map(File::from)
    };
    let finish = |file: File| {
        set_attributes(&file, entry, accounts)?;
        file.set_modified(
            UNIX_EPOCH + Duration::from_secs(entry.modified_unix_s.try_into().unwrap_or(0)),
        )?;
        file.sync_all()
    };
    match &entry.content {
        Content::Link(target) => {
            rustix::fs::symlinkat(target, &parent, TEMPORARY)?;
            rustix::fs::chownat(
                &parent,
                TEMPORARY,
                Some(Uid::from_raw(user)),
                Some(Gid::from_raw(group)),
                AtFlags::SYMLINK_NOFOLLOW,
            )?;
        }
        Content::Directory => {
            rustix::fs::mkdirat(&parent, TEMPORARY, Mode::RWXU)?;
            finish(open(OFlags::DIRECTORY)?)?;
        }
        Content::Listed { .. } => return Err(io::Error::other("its data is missing")),
        Content::File(_) => {
            let mut file = open(OFlags::CREATE | OFlags::EXCL | OFlags::WRONLY)?;
            file.write_all(&entry.bytes())?;
            finish(file)?;
        }
    }
    rustix::fs::renameat(&parent, TEMPORARY, &parent, tree::name(path))?;
    parent.sync_all()
}

#[cfg(test)]
mod tests {
    use module::Matching;

    use super::*;

    /// One directory that plays both servers in turn.
    struct Site(tempfile::TempDir);

    impl Site {
        fn after(&self, script: &str) -> Snapshot {
            assert!(
                std::process::Command::new("sh")
                    .args(["-ec", script])
                    .current_dir(self.0.path())
                    .status()
                    .unwrap()
                    .success(),
                "{script}"
            );
            let matching = Matching {
                files: [self.0.path().join("etc")].into(),
                ..Matching::default()
            };
            Snapshot::read(&matching, &Accounts::default()).unwrap()
        }

        fn copy(&self, source: &Snapshot, target: &Snapshot) -> Result<usize> {
            let update = source.update_for(target, &[self.0.path().join("etc")].into());
            update
                .apply(&self.0.path().join("saved"), &Accounts::default())
                .map(|()| update.paths().count())
        }
    }

    #[test]
    fn the_target_becomes_equal_and_its_own_files_are_saved() {
        let site = Site(tempfile::tempdir().unwrap());
        let source = site.after("mkdir -p etc/keys etc/conf.d; chmod 700 etc/keys; echo k >etc/keys/a; echo new >etc/main; touch etc/mode etc/main~; ln -s main etc/link");
        let target = site.after("rm -r etc/keys etc/conf.d etc/link etc/main~; echo old >etc/main; echo own >etc/extra; chmod 400 etc/mode");
        assert_eq!(site.copy(&source, &target), Ok(5));
        let now = site.after("grep -q new etc/link; test -d etc/conf.d; test $(stat -c %a etc/keys) = 700; test $(stat -c %a saved) = 700
            grep -q old saved/$PWD/etc/main; grep -q own saved/$PWD/etc/extra");
        assert_eq!(site.copy(&source, &now), Ok(0));
    }

    #[test]
    fn a_link_that_appears_meanwhile_is_not_followed() {
        let site = Site(tempfile::tempdir().unwrap());
        let source = site.after("mkdir -p etc/conf.d other; touch etc/conf.d/a");
        let target = site.after("rm -r etc/conf.d");
        site.after("ln -s ../other etc/conf.d");
        assert!(site.copy(&source, &target).is_err());
        site.after("rmdir other");
    }

    #[test]
    fn a_digest_depends_on_key_content_and_mode() {
        let site = Site(tempfile::tempdir().unwrap());
        let digest = |script, key| {
            site.after(script)
                .files
                .values()
                .next()
                .unwrap()
                .digest(&[key; 32])
        };
        let first = digest("echo a >etc", 1);
        assert_eq!(first, digest("touch -d 2001-01-01 etc", 1));
        for other in [
            digest(":", 2),
            digest("echo b >etc", 1),
            digest("echo a >etc; chmod 400 etc", 1),
        ] {
            assert_ne!(first, other);
        }
    }
}
