//! The identity of the directory that is this copy.
//!
//! After a reboot the disk of a copy may not be mounted yet, and its path leads to the empty directory below. Taken for the copy it would
//! become the reference, and the files of the other server would be deleted. So the root of a copy has a name of its own in an extended
//! attribute, and the state directory remembers that name and the directory that has it.

use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::path::Path;

use rustix::fs::{
    AtFlags, CWD, Dir, Mode, OFlags, StatxFlags, XattrFlags, fstatvfs, getxattr, openat, setxattr,
    statx,
};
use rustix::io::Errno;

use crate::copy::sealed::{self, SealedError};

/// The attribute of a copy's root. Only root can see and change it. It belongs to this server: it is neither replicated nor shown through
/// a mount.
pub(crate) const ATTRIBUTE: &[u8] = b"trusted.sidekick.copy";

const FILE_NAME: &str = "copy";
const MAGIC: &[u8; 8] = b"SKCOPY_1";
const NAME_BYTES: usize = 16;
const FILE_CONTENT_BYTES: usize = NAME_BYTES + 3 * 8;

/// Random: no two copies have the same one.
type Name = [u8; NAME_BYTES];

/// The place of a directory, as far as the file system tells.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct DirectoryLocation {
    /// Zero where it says nothing. Some file systems get another number with another device number.
    file_system: u64,
    inode: u64,
    /// Nanoseconds of Unix time; zero where it is not known.
    born_ns: i64,
}

/// The record in the state directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct CopyIdentity {
    name: Name,
    place: DirectoryLocation,
}

/// The attribute of a directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Mark {
    /// The file system has no such attributes, or this process must not use them.
    Impossible,
    Missing,
    Named(Name),
}

/// A directory that may be the copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Seen {
    mark: Mark,
    place: DirectoryLocation,
    is_empty: bool,
}

/// The relation between a directory and a copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum DirectoryRelation {
    /// The one that it was before.
    Same,
    /// The one that it is from now on: there was none, or its attribute got lost.
    Adopted,
    /// Not this copy.
    Another,
}

/// A directory that is not the copy of this server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct NotThisCopy {
    pub(super) is_empty: bool,
    /// The state directory remembers the directory of the copy.
    pub(super) was_marked: bool,
}

/// Decides whether `seen` is this copy. `was_used`: the copy led or followed a session before.
fn judge(known: Option<&CopyIdentity>, seen: &Seen, was_used: bool) -> DirectoryRelation {
    let verdict = match known {
        Some(known) => compare(known, seen),
        // Made by a release without marks: files speak for a copy, an empty directory may be one whose disk is not mounted.
        None if seen.is_empty => DirectoryRelation::Another,
        None => DirectoryRelation::Adopted,
    };
    match verdict {
        // Nothing of the module is in any directory yet.
        DirectoryRelation::Another if !was_used => DirectoryRelation::Adopted,
        verdict => verdict,
    }
}

fn compare(known: &CopyIdentity, seen: &Seen) -> DirectoryRelation {
    let (then, now) = (&known.place, &seen.place);
    let is_age_known = then.born_ns != 0 && now.born_ns != 0;
    let is_same_inode = then.inode == now.inode && (then.born_ns == now.born_ns || !is_age_known);
    let is_same_disk = then.file_system == now.file_system;
    match seen.mark {
        // `cp -a` copies attributes, too: its result is an older state of the copy.
        Mark::Named(name) if name == known.name => match is_same_inode {
            true => DirectoryRelation::Same,
            false => DirectoryRelation::Another,
        },
        // The first release removes the attribute when it brings a copy up to date; `rsync -X` brings that of another server.
        Mark::Missing | Mark::Named(_) if is_same_inode && is_age_known && is_same_disk => {
            DirectoryRelation::Adopted
        }
        Mark::Impossible if is_same_inode && is_same_disk => DirectoryRelation::Same,
        Mark::Missing | Mark::Named(_) | Mark::Impossible => DirectoryRelation::Another,
    }
}

impl CopyIdentity {
    /// Finds out whether the directory `root` is the copy whose state is in `state_dir`, and marks it when it becomes the copy.
    pub(super) fn check(
        root: BorrowedFd<'_>,
        state_dir: &Path,
        was_used: bool,
    ) -> Result<Result<(), NotThisCopy>, SealedError> {
        let known = CopyIdentity::read(state_dir)?;
        let seen = look(root).map_err(SealedError::io(
            "inspect the replicated directory for",
            state_dir,
        ))?;
        match judge(known.as_ref(), &seen, was_used) {
            DirectoryRelation::Same => Ok(Ok(())),
            DirectoryRelation::Adopted => CopyIdentity::adopt(root, state_dir, &seen).map(Ok),
            DirectoryRelation::Another => Ok(Err(NotThisCopy {
                is_empty: seen.is_empty,
                was_marked: known.is_some(),
            })),
        }
    }

    /// Why [`CopyIdentity::check`] would refuse the directory `root`. Changes nothing.
    pub(super) fn mismatch(
        root: BorrowedFd<'_>,
        state_dir: &Path,
        was_used: bool,
    ) -> Result<Option<NotThisCopy>, SealedError> {
        let known = CopyIdentity::read(state_dir)?;
        let seen = look(root).map_err(SealedError::io(
            "inspect the replicated directory for",
            state_dir,
        ))?;
        let is_another = judge(known.as_ref(), &seen, was_used) == DirectoryRelation::Another;
        Ok(is_another.then_some(NotThisCopy {
            is_empty: seen.is_empty,
            was_marked: known.is_some(),
        }))
    }

    /// Makes the directory the copy from now on, whatever it was before.
    pub(super) fn replace(root: BorrowedFd<'_>, state_dir: &Path) -> Result<(), SealedError> {
        let seen = look(root).map_err(SealedError::io(
            "inspect the replicated directory for",
            state_dir,
        ))?;
        CopyIdentity::adopt(root, state_dir, &seen)
    }

    /// The attribute first: without the file the next start adopts the directory again.
    fn adopt(root: BorrowedFd<'_>, state_dir: &Path, seen: &Seen) -> Result<(), SealedError> {
        let name = new_name();
        let marked = match setxattr(
            path_of(root),
            ATTRIBUTE,
            hex(&name).as_bytes(),
            XattrFlags::empty(),
        ) {
            Err(Errno::OPNOTSUPP | Errno::PERM | Errno::ACCESS) => Ok(()),
            outcome => outcome,
        };
        marked.map_err(SealedError::io(
            "mark the replicated directory for",
            state_dir,
        ))?;
        let Seen { place, .. } = *seen;
        sealed::replace(
            state_dir,
            FILE_NAME,
            MAGIC,
            &CopyIdentity { name, place }.encode(),
        )
    }

    fn read(state_dir: &Path) -> Result<Option<CopyIdentity>, SealedError> {
        let Some(content) = sealed::read(state_dir, FILE_NAME, MAGIC)? else {
            return Ok(None);
        };
        CopyIdentity::decode(&content)
            .map(Some)
            .ok_or_else(|| SealedError::Damaged(state_dir.join(FILE_NAME)))
    }

    fn encode(&self) -> Vec<u8> {
        let DirectoryLocation {
            file_system,
            inode,
            born_ns,
        } = self.place;
        [
            &self.name[..],
            &file_system.to_le_bytes(),
            &inode.to_le_bytes(),
            &born_ns.to_le_bytes(),
        ]
        .concat()
    }

    fn decode(content: &[u8]) -> Option<CopyIdentity> {
        let content: &[u8; FILE_CONTENT_BYTES] = content.try_into().ok()?;
        let (name, place) = content.split_at(NAME_BYTES);
        let number = |index: usize| place[8 * index..8 * (index + 1)].try_into().ok();
        Some(CopyIdentity {
            name: name.try_into().ok()?,
            place: DirectoryLocation {
                file_system: u64::from_le_bytes(number(0)?),
                inode: u64::from_le_bytes(number(1)?),
                born_ns: i64::from_le_bytes(number(2)?),
            },
        })
    }
}

/// Attributes cannot be reached through an `O_PATH` descriptor itself.
fn path_of(root: BorrowedFd<'_>) -> String {
    format!("/proc/self/fd/{}", root.as_raw_fd())
}

fn look(root: BorrowedFd<'_>) -> Result<Seen, Errno> {
    let flags = StatxFlags::INO | StatxFlags::BTIME;
    let status = statx(root, c"", AtFlags::EMPTY_PATH, flags)?;
    let knows_birth = status.stx_mask & StatxFlags::BTIME.bits() != 0;
    let born = status.stx_btime;
    let born_ns = born.tv_sec.saturating_mul(1_000_000_000) + i64::from(born.tv_nsec);
    Ok(Seen {
        mark: mark_of(root)?,
        place: DirectoryLocation {
            file_system: fstatvfs(root)?.f_fsid,
            inode: status.stx_ino,
            born_ns: if knows_birth { born_ns } else { 0 },
        },
        is_empty: is_empty(root)?,
    })
}

fn mark_of(root: BorrowedFd<'_>) -> Result<Mark, Errno> {
    let mut value = [0; 2 * NAME_BYTES];
    match getxattr(path_of(root), ATTRIBUTE, &mut value[..]) {
        Ok(length) => Ok(unhex(&value[..length]).map_or(Mark::Missing, Mark::Named)),
        // Something else has that name: it is no mark of ours.
        Err(Errno::NODATA | Errno::RANGE) => Ok(Mark::Missing),
        Err(Errno::OPNOTSUPP | Errno::PERM | Errno::ACCESS) => Ok(Mark::Impossible),
        Err(errno) => Err(errno),
    }
}

/// A new file system has a directory for what its check finds.
fn is_empty(root: BorrowedFd<'_>) -> Result<bool, Errno> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    for entry in Dir::new(openat(root, c".", flags, Mode::empty())?)? {
        if !matches!(entry?.file_name().to_bytes(), b"." | b".." | b"lost+found") {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The system's own random numbers: two copies must never get the same name.
fn new_name() -> Name {
    let flags = OFlags::RDONLY | OFlags::CLOEXEC;
    let mut name = [0; NAME_BYTES];
    let read = openat(CWD, c"/dev/urandom", flags, Mode::empty())
        .and_then(|random| rustix::io::read(random, &mut name[..]));
    if read != Ok(NAME_BYTES) {
        // As good as unique: no other process of this number runs at this time of this machine.
        name[..8].copy_from_slice(&crate::gate::boot_ns().to_le_bytes());
        name[8..12].copy_from_slice(&std::process::id().to_le_bytes());
    }
    name
}

fn hex(name: &Name) -> String {
    format!("{:032x}", u128::from_be_bytes(*name))
}

fn unhex(value: &[u8]) -> Option<Name> {
    let text = std::str::from_utf8(value).ok()?;
    let number = u128::from_str_radix(text, 16).ok()?;
    (text.len() == 2 * NAME_BYTES).then(|| number.to_be_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    const OURS: Name = [7; NAME_BYTES];
    const PLACE: DirectoryLocation = DirectoryLocation {
        file_system: 5,
        inode: 2,
        born_ns: 1_000,
    };

    /// Goal: no other directory than the one that had the copy is taken for it, and that one always is. Method: a table of what an
    /// administrator may do to a directory.
    #[test]
    fn only_the_directory_that_had_the_copy_is_the_copy() {
        let known = CopyIdentity {
            name: OURS,
            place: PLACE,
        };
        let seen = |mark, place| Seen {
            mark,
            place,
            is_empty: false,
        };
        let elsewhere = DirectoryLocation { inode: 9, ..PLACE };
        let other_disk = DirectoryLocation {
            file_system: 6,
            ..PLACE
        };
        let new_disk = DirectoryLocation {
            born_ns: 2_000,
            ..PLACE
        };
        let ageless = DirectoryLocation {
            born_ns: 0,
            ..PLACE
        };
        use DirectoryRelation::{Adopted, Another, Same};
        let named = Mark::Named(OURS);
        let table = [
            ("as it was", seen(named, PLACE), Same),
            ("another device number", seen(named, other_disk), Same),
            (
                "the directory below the mount",
                seen(Mark::Missing, elsewhere),
                Another,
            ),
            ("a new disk", seen(Mark::Missing, new_disk), Another),
            (
                "two disks made in the same second",
                seen(Mark::Missing, other_disk),
                Another,
            ),
            ("made by cp -a", seen(named, elsewhere), Another),
            ("a disk filled by cp -a", seen(named, new_disk), Another),
            (
                "synced by the first release",
                seen(Mark::Missing, PLACE),
                Adopted,
            ),
            (
                "restored in place by rsync -X",
                seen(Mark::Named([8; 16]), PLACE),
                Adopted,
            ),
            (
                "of another server",
                seen(Mark::Named([8; 16]), elsewhere),
                Another,
            ),
            ("no attributes", seen(Mark::Impossible, ageless), Same),
            (
                "no attributes, elsewhere",
                seen(Mark::Impossible, elsewhere),
                Another,
            ),
            (
                "neither age nor mark",
                seen(Mark::Missing, ageless),
                Another,
            ),
        ];
        for (what, seen, expected) in table {
            assert_eq!(judge(Some(&known), &seen, true), expected, "{what}");
            // A module that never ran has no files anywhere.
            assert_ne!(judge(Some(&known), &seen, false), Another, "{what}");
        }
    }

    #[test]
    fn a_copy_of_the_first_release_is_adopted_unless_it_is_empty() {
        let mut seen = Seen {
            mark: Mark::Missing,
            place: PLACE,
            is_empty: false,
        };
        assert_eq!(judge(None, &seen, true), DirectoryRelation::Adopted);
        seen.is_empty = true;
        assert_eq!(judge(None, &seen, true), DirectoryRelation::Another);
        assert_eq!(judge(None, &seen, false), DirectoryRelation::Adopted);
    }

    #[test]
    fn a_record_is_read_as_it_was_written() {
        let identity = CopyIdentity {
            name: OURS,
            place: PLACE,
        };
        assert_eq!(CopyIdentity::decode(&identity.encode()), Some(identity));
        assert_eq!(CopyIdentity::decode(b"short"), None);
        assert_eq!(unhex(hex(&OURS).as_bytes()), Some(OURS));
    }
}
