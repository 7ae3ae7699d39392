//! Changes the numbers of accounts and of all their files. A journal lets the next run finish an interrupted one.

use std::collections::BTreeSet;
use std::fs::{self, Metadata};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use program::Program;
use rustix::fs::{AtFlags, Gid, OFlags, Uid, XattrFlags};
use serde::{Deserialize, Serialize};

use super::{Accounts, Kind, Move};
use crate::error::{Context as _, Result};
use crate::standby::require_machine;
use crate::systemd::Systemd;
use crate::tree;

const JOURNAL: &str = "var/lib/sidekick/renumbering.json";
/// The numbers in these trees belong to containers.
const FOREIGN: [&str; 12] = [
    "/proc",
    "/sys",
    "/var/lib/docker",
    "/var/lib/containerd",
    "/var/lib/containers",
    "/var/lib/kubelet",
    "/var/lib/rancher",
    "/var/lib/machines",
    "/var/lib/lxc",
    "/var/lib/incus",
    "/var/snap/lxd",
    "/run/containerd",
];
const ACLS: [&str; 2] = ["system.posix_acl_access", "system.posix_acl_default"];
const XATTR_BYTES_MAX: usize = 65536;
const CAPABILITIES: &str = "security.capability";

/// Renumbers accounts. It is also the content of the journal. The default only finishes an interrupted run.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Renumber {
    /// The rounds that are left.
    pub rounds: Vec<Vec<Move>>,
    /// The units that are stopped meanwhile, in start order.
    pub units: Vec<String>,
    /// Replicated directories, whose numbers come from the other server.
    pub skipped: Vec<PathBuf>,
}

impl Renumber {
    /// Whether a run was interrupted.
    pub fn is_pending(root: &Path) -> bool {
        root.join(JOURNAL).exists()
    }

    pub(crate) fn run(mut self, root: &Path) -> Result<()> {
        let journal = root.join(JOURNAL);
        let lock = fs::File::create(journal.with_extension("lock")).at("lock", &journal)?;
        rustix::fs::flock(&lock, rustix::fs::FlockOperation::LockExclusive).at("lock", &journal)?;
        if let Some(bytes) = tree::unless_missing(fs::read(&journal)).at("read", &journal)? {
            serde_json::from_slice::<Renumber>(&bytes)
                .at("read", &journal)?
                .finish(root)?;
        }
        self.rounds.retain(|it| !it.is_empty());
        if self.rounds.is_empty() {
            return Ok(());
        }
        require_machine(root)?;
        self.units.extend(BTreeSet::from_iter(
            self.rounds
                .iter()
                .flatten()
                .flat_map(|it| it.account.services.clone()),
        ));
        let systemd = Systemd::of(root);
        for unit in systemd.show(&systemd.with_related(&self.units)?)? {
            if unit.is_active()
                && !unit.is_service()
                && !self.units.iter().any(|it| it == unit.id())
            {
                self.units.insert(0, unit.id().to_owned());
            }
        }
        self.finish(root)
    }

    fn finish(mut self, root: &Path) -> Result<()> {
        let (systemd, journal) = (Systemd::of(root), root.join(JOURNAL));
        self.save(&journal)?;
        let stopped = systemd
            .with_related(&self.units)
            .and_then(|all| systemd.stop(&all))
            .and_then(|()| systemd.stop(&self.units));
        let moved = stopped.and_then(|()| self.move_all(&journal));
        let started = systemd.start(&self.units);
        // A failure that repeats must not stop the units again at each start of the daemon.
        tree::remove(&journal).and(moved).and(started)
    }

    fn save(&self, journal: &Path) -> Result<()> {
        tree::replace(journal, &serde_json::to_vec(self).at("write", journal)?)
    }

    fn move_all(&mut self, journal: &Path) -> Result<()> {
        while let Some(round) = self.rounds.first() {
            // An account that usermod refuses keeps its number, and so do its files.
            let changed = round.iter().map(change_account).fold(Ok(()), Result::and);
            let now = Accounts::read([])?;
            let has_moved = |it: &&Move| {
                now.named(it.account.kind, &it.account.name)
                    .is_some_and(|now| now.id == it.to)
            };
            change_files(
                &Vec::from_iter(round.iter().filter(has_moved).cloned()),
                &self.skipped,
            )
            .and(changed)?;
            self.rounds.remove(0);
            self.save(journal)?;
        }
        Ok(())
    }
}

fn change_account(Move { account, to }: &Move) -> Result<()> {
    let change = |program, options: &[&str]| {
        Program::new(program, options)
            .args(["--", &account.name])
            .run()?;
        Ok(())
    };
    match account.kind {
        Kind::Group => change("groupmod", &["--gid", &to.to_string()]),
        // usermod would change the owners in the home directory, which may be replicated.
        Kind::User => change(
            "usermod",
            &["--uid", &to.to_string(), "--home", "/nonexistent"],
        )
        .and_then(|()| change("usermod", &["--home", &account.home])),
    }
}

fn change_files(moves: &[Move], skipped: &[PathBuf]) -> Result<()> {
    let mounts = tree::mounts()?;
    let points = BTreeSet::from_iter(mounts.iter().map(|it| it.point.as_path()));
    let skipped = [skipped, &FOREIGN.map(PathBuf::from)].concat();
    let mut result = Ok(());
    for top in points.iter().filter(|it| !tree::is_below(it, &skipped)) {
        if tree::mount_of(top, &mounts).is_some_and(|it| it.is_writable && tree::is_local(it))
            && top.is_dir()
        {
            let borders = BTreeSet::from_iter(
                points
                    .iter()
                    .filter(|it| *it != top)
                    .map(|it| it.as_os_str())
                    .chain(skipped.iter().map(|it| it.as_os_str())),
            );
            result = result.and(change_tree(
                top,
                |path| borders.contains(path.as_os_str()),
                moves,
            ));
            result = result.and(
                fs::File::open(top)
                    .and_then(|it| Ok(rustix::fs::syncfs(it)?))
                    .at("sync", top),
            );
        }
    }
    result
}

/// Continues after a file that cannot be changed, and reports the first one.
fn change_tree(top: &Path, skip: impl Fn(&Path) -> bool, moves: &[Move]) -> Result<()> {
    let is_other_system = |path: &Path| {
        path != Path::new("/") && path.join("etc/passwd").exists() && path.join("usr/bin").exists()
    };
    let mut result = Ok(());
    tree::walk(
        top,
        |path| skip(path) || !path.is_symlink() && is_other_system(path),
        |path, metadata| {
            match tree::unless_missing(change_file(path, metadata, moves)) {
                // Snapshots are read-only.
                Err(error)
                    if error.kind() != io::ErrorKind::ReadOnlyFilesystem && result.is_ok() =>
                {
                    result = Err(error).at("change the owner of", path)
                }
                _ => {}
            }
            Ok(())
        },
    )?;
    result
}

fn change_file(path: &Path, listed: &Metadata, moves: &[Move]) -> io::Result<()> {
    let new = |kind, id| {
        moves
            .iter()
            .find(|it| (it.account.kind, it.account.id) == (kind, id))
            .map(|it| it.to)
    };
    let new_owners = |of: &Metadata| {
        (
            new(Kind::User, of.uid()).map(Uid::from_raw),
            new(Kind::Group, of.gid()).map(Gid::from_raw),
        )
    };
    let has_acl = || {
        ACLS.iter()
            .any(|name| rustix::fs::lgetxattr(path, *name, &mut [0_u8; 0]).is_ok())
    };
    if new_owners(listed) == (None, None) && !has_acl() {
        return Ok(());
    }
    // The owner of the directory may have replaced the file since it was listed.
    let file = tree::open(path, OFlags::PATH)?;
    let (metadata, handle) = (
        file.metadata()?,
        format!("/proc/self/fd/{}", file.as_raw_fd()),
    );
    let attribute = |name: &str| {
        let mut value = Vec::with_capacity(XATTR_BYTES_MAX);
        rustix::fs::getxattr(&handle, name, rustix::buffer::spare_capacity(&mut value)).ok()?;
        Some(value)
    };
    let ((user, group), capabilities) = (new_owners(&metadata), attribute(CAPABILITIES));
    let _unflagged = crate::flags::Unflagged::new(&file)?;
    rustix::fs::chownat(&file, "", user, group, AtFlags::EMPTY_PATH)?;
    // chown has cleared the set-ID bits and the capabilities.
    if metadata.mode() & 0o6000 != 0 {
        fs::set_permissions(&handle, metadata.permissions())?;
    }
    let acls = ACLS
        .into_iter()
        .filter_map(|name| Some((name, renumbered_acl(attribute(name)?, new))));
    for (name, value) in acls.chain(capabilities.map(|it| (CAPABILITIES, it))) {
        rustix::fs::setxattr(&handle, name, &value, XattrFlags::empty())?;
    }
    Ok(())
}

/// The users and groups in the ACLs of `path`.
pub fn in_acls(path: &Path) -> Vec<(Kind, u32)> {
    let mut found = Vec::new();
    // The kernel clears a buffer of the given size, so ask without one first.
    let exists = |name: &&str| rustix::fs::lgetxattr(path, *name, &mut [0_u8; 0]).is_ok();
    for name in ACLS.into_iter().filter(exists) {
        let mut acl = Vec::with_capacity(XATTR_BYTES_MAX);
        if rustix::fs::lgetxattr(path, name, rustix::buffer::spare_capacity(&mut acl)).is_ok() {
            renumbered_acl(acl, |kind, id| {
                found.push((kind, id));
                None
            });
        }
    }
    found
}

/// A version of 4 bytes precedes the entries: tag, permissions and number, all little-endian (`linux/posix_acl_xattr.h`).
fn renumbered_acl(mut acl: Vec<u8>, mut new: impl FnMut(Kind, u32) -> Option<u32>) -> Vec<u8> {
    for [tag, _, _, _, id @ ..] in acl.get_mut(4..).unwrap_or_default().as_chunks_mut::<8>().0 {
        let kind = match tag {
            2 => Kind::User,
            8 => Kind::Group,
            _ => continue,
        };
        *id = new(kind, u32::from_le_bytes(*id)).map_or(*id, u32::to_le_bytes);
    }
    acl
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, lchown, symlink};

    use super::*;

    /// A journal as 0.3 writes it.
    const SAMPLE: &str = r#"{"rounds":[[{"account":{"kind":"User","name":"shop","id":4101,"groups":["shop"],"home":"/","shell":"/bin/sh",
        "is_local":true,"used_by":null},"to":4102}]],"units":["shop.service"],"skipped":["/srv/db"]}"#;

    fn acl(user: u32) -> Vec<u8> {
        let entries = [
            (1, u32::MAX),
            (2, user),
            (4, u32::MAX),
            (0x10, u32::MAX),
            (0x20, u32::MAX),
        ];
        [2, 0, 0, 0]
            .into_iter()
            .chain(
                entries
                    .into_iter()
                    .flat_map(|(tag, id)| [[tag, 0, 4, 0], id.to_le_bytes()].concat()),
            )
            .collect()
    }

    #[test]
    #[ignore = "needs root"]
    fn files_keep_their_modes_and_other_trees_their_owners() {
        needs::root();
        let directory = tempfile::tempdir().unwrap();
        let at = |name| directory.path().join(name);
        for name in [
            "program",
            "mirror/data",
            "chroot/etc/passwd",
            "chroot/usr/bin/sh",
        ] {
            tree::replace(&at(name), b"").unwrap();
            lchown(at(name), Some(4101), Some(4101)).unwrap();
        }
        fs::set_permissions(at("program"), fs::Permissions::from_mode(0o6755)).unwrap();
        symlink("mirror/data", at("link")).unwrap();
        lchown(at("link"), Some(4101), None).unwrap();
        fs::write(at("shared"), "").unwrap();
        rustix::fs::setxattr(at("shared"), ACLS[0], &acl(4101), XattrFlags::empty()).unwrap();

        let journal: Renumber = serde_json::from_str(SAMPLE).unwrap();
        change_tree(
            directory.path(),
            |it| it == at("mirror"),
            &journal.rounds[0],
        )
        .unwrap();

        let [program, link, data, foreign] =
            ["program", "link", "mirror/data", "chroot/usr/bin/sh"]
                .map(|it| fs::symlink_metadata(at(it)).unwrap());
        assert_eq!(
            (program.uid(), program.gid(), program.mode() & 0o7777),
            (4102, 4101, 0o6755)
        );
        assert_eq!([link.uid(), data.uid(), foreign.uid()], [4102, 4101, 4101]);
        let mut found = acl(0);
        rustix::fs::getxattr(at("shared"), ACLS[0], &mut found[..]).unwrap();
        assert_eq!(found, acl(4102));
        assert_eq!(in_acls(&at("shared")), [(Kind::User, 4102)]);
    }
}
