//! Bringing a copy up to date: the target's half, on the secondary.
//!
//! The primary lists directory after directory. The secondary makes each entry with the same kind and attributes, keeps
//! what is right already, and removes names that the primary does not have. Then it compares blocks by digest, and asks
//! for those that differ.

pub(crate) mod local;

use std::cell::Cell;
use std::collections::HashSet;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, Stat};
use rustix::io::Errno;
use xxhash_rust::xxh3::xxh3_128;

use crate::copy::InodeKey;
use crate::copy::MovedIn;
use crate::copy::apply_error::{ApplyError, during};
use crate::copy::aside::Keeper;
use crate::copy::content::has_data;
use crate::copy::flags;
use crate::journal::marks::{Part, Reach};
use crate::secondary::session::apply::with_room_of_readers;
use crate::secondary::session::journaling::of_journal;
use crate::secondary::session::object::{Object, OpenFiles};
use crate::secondary::session::tree::{NameInDirectory, ObjectTree, open_beneath};
use crate::stream::change::{Attributes, FileId, Kind};
use crate::stream::notice::Expected;
use crate::stream::wire::Block;

/// Inodes that a reintegration leaves free for this server's own records, where they are on the same disk.
const INODES_LEFT_FREE: u64 = 16;

/// The listing that is going on. At most one: the primary holds its namespace order meanwhile.
#[derive(Debug, Default)]
pub(crate) struct ListingTarget {
    listing: Option<Listing>,
}

#[derive(Debug)]
struct Listing {
    directory: FileId,
    names: HashSet<Box<[u8]>>,
}

/// One name, as the primary describes it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ListedEntry<'a> {
    pub(crate) place: NameInDirectory<'a>,
    pub(crate) file: FileId,
    pub(crate) kind: Kind<'a>,
    pub(crate) attributes: Attributes,
    pub(crate) xattrs: &'a [u8],
}

impl ListingTarget {
    /// The listing of `directory` starts.
    pub(crate) fn begin(
        &mut self,
        tree: &ObjectTree,
        directory: FileId,
        attributes: &Attributes,
    ) -> Result<(), ApplyError> {
        if self.listing.is_some() {
            return Err(ApplyError::NotListed(directory));
        }
        let object = tree.directory(directory)?;
        if let Some(keeper) = tree.keeper().filter(|_| directory == FileId::ROOT) {
            let stat = object.stat()?;
            let will_change = (stat.st_uid, stat.st_gid, stat.st_mode & 0o7777)
                != (attributes.uid, attributes.gid, attributes.mode);
            keeper.keep_root_attributes(&*object.fd()?, will_change)?;
        }
        if directory == FileId::ROOT && !object.xattr_names()?.is_empty() {
            // No entry names the extended attributes of the root: the primary ships them all after this. If the session ends
            // before, only this mark says that they differ.
            let listed = Part::Below(Reach::Directory);
            tree.copy.journal.mark(&[], &listed).map_err(of_journal)?;
            object.prune_xattrs(&[])?;
        }
        object.set_all(&tree.open_files, &object.stat()?, attributes)?;
        self.listing = Some(Listing {
            directory,
            names: HashSet::new(),
        });
        Ok(())
    }

    /// The directory has this name: while it is being listed, or since, when an object that was not known yet got a name
    /// in it. The order of `entry.file`, if it was bound before, must be idle.
    pub(crate) fn entry(
        &mut self,
        tree: &mut ObjectTree,
        entry: &ListedEntry<'_>,
    ) -> Result<(), ApplyError> {
        if let Some(listing) = &mut self.listing {
            if listing.directory != entry.place.parent {
                return Err(ApplyError::NotListed(entry.place.parent));
            }
            listing.names.insert(entry.place.name.into());
        }
        match tree.find(entry.file) {
            // Its attributes came with its first name and are kept up to date since.
            Some(bound) => {
                let inode = bound.inode;
                link_bound(tree, entry, inode)
            }
            None => match_or_make(tree, entry),
        }
    }

    /// Every name was listed: removes the others.
    pub(crate) fn end(
        &mut self,
        tree: &ObjectTree,
        directory: FileId,
        attributes: &Attributes,
    ) -> Result<(), ApplyError> {
        let listing = self
            .listing
            .take_if(|listing| listing.directory == directory);
        let listing = listing.ok_or(ApplyError::NotListed(directory))?;
        let object = tree.directory(directory)?;
        remove_others(tree, Parent::of(object, &*object.fd()?), &listing.names)?;
        object.set_all(&tree.open_files, &object.stat()?, attributes)
    }
}

/// Compares a block with the primary's digest; gives it back when it differs.
pub(crate) fn compare(
    object: &Arc<Object>,
    open_files: &OpenFiles,
    block: Block,
    digest: u128,
    buffer: &mut Vec<u8>,
) -> Result<Option<Block>, ApplyError> {
    object.give_up_doubted(open_files)?;
    buffer.resize(block.length as usize, 0);
    // A file that this copy lacked is one hole. Reading it would fill the page cache with zeros that are about to be overwritten.
    let bytes = block.offset..block.offset.saturating_add(u64::from(block.length));
    if !has_data(&*object.content(open_files)?, bytes) && digest != digest_of_zeros(buffer) {
        return Ok(Some(block));
    }
    let length = object.read(open_files, block.offset, buffer)?;
    let is_equal = length == buffer.len() && xxh3_128(buffer) == digest;
    Ok((!is_equal).then_some(block))
}

/// The digest of as many zeros as `scratch` has bytes.
fn digest_of_zeros(scratch: &mut [u8]) -> u128 {
    thread_local! {
        static LAST: Cell<Option<(usize, u128)>> = const { Cell::new(None) };
    }
    if let Some((_, digest)) = LAST.get().filter(|(length, _)| *length == scratch.len()) {
        return digest;
    }
    scratch.fill(0);
    let digest = xxh3_128(scratch);
    LAST.set(Some((scratch.len(), digest)));
    digest
}

/// Fails unless the name has the object that the primary expects. An `Entry` would make a missing one anew, with the right size and
/// time, and zeros wherever nothing is marked.
pub(crate) fn check_expected(
    tree: &ObjectTree,
    place: NameInDirectory<'_>,
    expected: &Expected,
) -> Result<(), ApplyError> {
    let fits = tree.look_up(place)?.is_some_and(|(_, stat)| {
        FileType::from_raw_mode(stat.st_mode) == FileType::from_raw_mode(expected.mode)
            && stat.st_size as u64 >= expected.size_min
    });
    fits.then_some(()).ok_or(ApplyError::Damaged)
}

/// Removes a name that the primary does not have, unless it is local or missing.
pub(crate) fn remove_absent(
    tree: &ObjectTree,
    place: NameInDirectory<'_>,
) -> Result<(), ApplyError> {
    let parent = tree.directory(place.parent)?;
    if tree.look_up(place)?.is_none()
        || is_local(tree, Parent::of(parent, &*parent.fd()?), place.name)?
    {
        return Ok(());
    }
    make_way(tree, place)
}

/// Another name of a file that is bound.
fn link_bound(
    tree: &ObjectTree,
    entry: &ListedEntry<'_>,
    inode: InodeKey,
) -> Result<(), ApplyError> {
    match tree.look_up(entry.place)? {
        Some((_, stat)) if InodeKey::of(&stat) == inode => return Ok(()),
        Some(_) => make_way(tree, entry.place)?,
        None => {}
    }
    if entry.kind == Kind::Directory {
        // The primary moves directories before it lists them.
        return Err(ApplyError::AlreadyBound(entry.file));
    }
    tree.link(entry.file, entry.place)
}

/// A name whose object is new to this session.
fn match_or_make(tree: &mut ObjectTree, entry: &ListedEntry<'_>) -> Result<(), ApplyError> {
    let (object, stat) = match tree.look_up(entry.place)? {
        // An inode that is bound is another object for the primary: the copies differ in what is linked with what.
        Some((fd, stat))
            if is_same_kind(&fd, &stat, entry.kind)? && !tree.is_bound(InodeKey::of(&stat)) =>
        {
            if stat.st_nlink > 1 && entry.kind != Kind::Directory {
                tree.copy.journal.linked_files.lock().insert(stat.st_ino);
            }
            let above = tree.directory(entry.place.parent)?.moved_in;
            let keeper = tree.keeper();
            let moved = keeper.and_then(|keeper| keeper.moved_in(&stat, above));
            let keeper = keeper.filter(|keeper| keeper.is_own(&stat, above));
            if let Some(keeper) = keeper {
                keeper.suspect(&stat, above, moved)?;
            }
            let object = tree.new_object(entry.file, fd, &stat);
            let mut object = object.found(keeper, tree.doubted());
            object.moved_in = moved.filter(|_| object.is_directory());
            (tree.insert(object)?, stat)
        }
        Some(_) => {
            make_way(tree, entry.place)?;
            tree.make(entry.place, entry.file, entry.kind, entry.attributes.mode)?
        }
        None => {
            let failed = during("reserve free space for this server's own records");
            with_room_of_readers(|| leave_inodes(&tree.copy).map_err(&failed))?;
            tree.make(entry.place, entry.file, entry.kind, entry.attributes.mode)?
        }
    };
    object.prune_xattrs(entry.xattrs)?;
    object.set_all(&tree.open_files, &stat, &entry.attributes)
}

/// Without an inode this server could not note the epoch of the session that makes room.
pub(crate) fn leave_inodes(copy: &crate::Copy) -> Result<(), Errno> {
    if !copy.is_beside_state() {
        return Ok(());
    }
    let disk = rustix::fs::fstatvfs(copy.root())?;
    // A file system without a limit counts none.
    match disk.f_files > 0 && disk.f_ffree <= INODES_LEFT_FREE {
        true => Err(Errno::NOSPC),
        false => Ok(()),
    }
}

fn is_same_kind(fd: &OwnedFd, stat: &Stat, kind: Kind<'_>) -> Result<bool, ApplyError> {
    let file_type = FileType::from_raw_mode(stat.st_mode);
    Ok(match kind {
        Kind::File => file_type == FileType::RegularFile,
        Kind::Directory => file_type == FileType::Directory,
        Kind::Symlink(target) => {
            file_type == FileType::Symlink
                && rustix::fs::readlinkat(fd, c"", Vec::new())
                    .map_err(during("read symbolic link"))?
                    .as_bytes()
                    == target
        }
        Kind::Fifo => file_type == FileType::Fifo,
        Kind::Socket => file_type == FileType::Socket,
        Kind::CharDevice { rdev } => file_type == FileType::CharacterDevice && stat.st_rdev == rdev,
        Kind::BlockDevice { rdev } => file_type == FileType::BlockDevice && stat.st_rdev == rdev,
    })
}

fn make_way(tree: &ObjectTree, place: NameInDirectory<'_>) -> Result<(), ApplyError> {
    let parent = tree.directory(place.parent)?;
    remove(tree, Parent::of(parent, &*parent.fd()?), place.name)
}

/// A directory in which something is removed.
#[derive(Clone, Copy, Debug)]
struct Parent<'a> {
    fd: &'a OwnedFd,
    moved_in: Option<MovedIn>,
}

impl Parent<'_> {
    fn of<'a>(object: &Object, fd: &'a OwnedFd) -> Parent<'a> {
        let moved_in = object.moved_in;
        Parent { fd, moved_in }
    }
}

fn remove_others(
    tree: &ObjectTree,
    directory: Parent<'_>,
    kept: &HashSet<Box<[u8]>>,
) -> Result<(), ApplyError> {
    let mut entries = list(directory.fd)?;
    while let Some(entry) = entries.read() {
        let entry = entry.map_err(during("list directory"))?;
        let name = entry.file_name().to_bytes();
        if !is_dot(name) && !kept.contains(name) && !is_local(tree, directory, name)? {
            remove(tree, directory, name)?;
        }
    }
    Ok(())
}

fn is_local(tree: &ObjectTree, directory: Parent<'_>, name: &[u8]) -> Result<bool, ApplyError> {
    let Some(border) = &tree.border else {
        return Ok(false);
    };
    border
        .is_local((directory.fd, name))
        .map_err(during("find the path"))
}

/// Removes whatever has the name, a whole tree included, without following a link or leaving the file system. Content
/// that only this copy has is set aside.
fn remove(tree: &ObjectTree, directory: Parent<'_>, name: &[u8]) -> Result<(), ApplyError> {
    if is_unlinked(tree, directory, name)? {
        return Ok(());
    }
    let mut levels = vec![Level::open(tree, directory, name)?];
    while let Some(level) = levels.last_mut() {
        match level.next()? {
            Some(child) if is_unlinked(tree, level.parent(), &child)? => {}
            Some(child) => {
                let below = Level::open(tree, level.parent(), &child)?;
                levels.push(below);
            }
            None => {
                let emptied = levels.pop().expect("there is a last level");
                let parent = levels.last().map_or(directory.fd, |level| &level.fd);
                if let Some(keeper) = tree.keeper().filter(|_| emptied.is_own) {
                    keeper.note_directory(&emptied.fd)?;
                }
                match rustix::fs::unlinkat(parent, &*emptied.name, AtFlags::REMOVEDIR) {
                    Ok(()) => {}
                    // Some file systems skip names when others are removed while listing: list once more.
                    Err(Errno::NOTEMPTY) => levels.push(emptied.again()?),
                    Err(errno) => return Err(during("remove directory")(errno)),
                }
            }
        }
    }
    Ok(())
}

/// Removes a name that is not a directory; false when it is one.
fn is_unlinked(tree: &ObjectTree, directory: Parent<'_>, name: &[u8]) -> Result<bool, ApplyError> {
    tree.removing(directory.fd, name, || save_or_unlink(tree, directory, name))
}

fn save_or_unlink(
    tree: &ObjectTree,
    directory: Parent<'_>,
    name: &[u8],
) -> Result<bool, ApplyError> {
    release_flagged(tree, directory, name)?;
    if local::is_set_aside(tree, directory, name)? {
        return Ok(true);
    }
    if let Some(keeper) = tree.keeper()
        && let Some(is_taken) = is_taken(tree, keeper, directory, name)?
    {
        return Ok(is_taken);
    }
    match rustix::fs::unlinkat(directory.fd, name, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => Ok(true),
        Err(Errno::ISDIR) => Ok(false),
        Err(errno) => Err(during("unlink")(errno)),
    }
}

/// Lets a file be removed that the disk has as immutable or append-only. If it is the copy's own, it stays known as such.
fn release_flagged(
    tree: &ObjectTree,
    directory: Parent<'_>,
    name: &[u8],
) -> Result<(), ApplyError> {
    let how = OFlags::PATH | OFlags::NOFOLLOW;
    let opened = open_beneath(directory.fd, name, how, Mode::empty());
    let is_flagged = |file: &OwnedFd| flags::on_disk(file).is_ok_and(|flags| !flags.is_empty());
    let Some(file) = opened.ok().filter(is_flagged) else {
        return Ok(());
    };
    let stat = rustix::fs::fstat(&file).map_err(during("stat"))?;
    // `Level::open` judges a directory first.
    if FileType::from_raw_mode(stat.st_mode).is_dir() {
        return Ok(());
    }
    let above = directory.moved_in;
    if let Some(keeper) = tree.keeper().filter(|keeper| keeper.is_own(&stat, above)) {
        keeper.suspect(&stat, above, None)?;
    }
    tree.lift_flags(&file)
}

/// The same, but sets the object aside; `None` when replication put it there.
fn is_taken(
    tree: &ObjectTree,
    keeper: &Keeper,
    directory: Parent<'_>,
    name: &[u8],
) -> Result<Option<bool>, ApplyError> {
    let stat = match rustix::fs::statat(directory.fd, name, AtFlags::SYMLINK_NOFOLLOW) {
        Ok(stat) => stat,
        Err(Errno::NOENT) => return Ok(Some(true)),
        Err(errno) => return Err(during("stat")(errno)),
    };
    if FileType::from_raw_mode(stat.st_mode) == FileType::Directory {
        return Ok(Some(false));
    }
    if !keeper.is_own(&stat, directory.moved_in) {
        return Ok(None);
    }
    keeper
        .take(
            directory.fd,
            name,
            directory.moved_in,
            is_shared(tree, &stat),
        )
        .map(|()| Some(true))
}

fn is_shared(tree: &ObjectTree, stat: &Stat) -> bool {
    stat.st_nlink > 1 || tree.is_bound(InodeKey::of(stat))
}

/// One directory on the way down.
struct Level {
    name: Box<[u8]>,
    fd: OwnedFd,
    entries: Dir,
    listings: u32,
    /// Replication did not put the directory there. Its time shows that only until something in it is removed.
    is_own: bool,
    moved_in: Option<MovedIn>,
}

impl Level {
    fn open(tree: &ObjectTree, parent: Parent<'_>, name: &[u8]) -> Result<Level, ApplyError> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW;
        let opened = open_beneath(parent.fd, name, flags, Mode::empty());
        let fd = opened.map_err(during("open directory"))?;
        let entries = list(&fd)?;
        let stat = rustix::fs::fstat(&fd).map_err(during("stat"))?;
        let keeper = tree.keeper();
        let moved_in = keeper.and_then(|keeper| keeper.taken_in(&stat, parent.moved_in));
        let keeper = keeper.filter(|keeper| keeper.is_own(&stat, parent.moved_in));
        if let Some(keeper) = keeper {
            keeper.suspect(&stat, parent.moved_in, moved_in)?;
        }
        let is_own = keeper.is_some();
        tree.lift_flags(&fd)?;
        Ok(Level {
            name: name.into(),
            fd,
            entries,
            listings: 1,
            is_own,
            moved_in,
        })
    }

    fn parent(&self) -> Parent<'_> {
        Parent {
            fd: &self.fd,
            moved_in: self.moved_in,
        }
    }

    fn next(&mut self) -> Result<Option<Box<[u8]>>, ApplyError> {
        for entry in self.entries.by_ref() {
            let entry = entry.map_err(during("list directory"))?;
            let name = entry.file_name().to_bytes();
            if !is_dot(name) {
                return Ok(Some(name.into()));
            }
        }
        Ok(None)
    }

    fn again(mut self) -> Result<Level, ApplyError> {
        const LISTINGS_MAX: u32 = 8;
        if self.listings == LISTINGS_MAX {
            return Err(during("remove directory")(Errno::NOTEMPTY));
        }
        self.listings += 1;
        self.entries.rewind();
        Ok(self)
    }
}

fn list(directory: &OwnedFd) -> Result<Dir, ApplyError> {
    // A descriptor of its own: ours may be `O_PATH`, and shares its position with nobody.
    let flags = OFlags::RDONLY | OFlags::DIRECTORY;
    let readable = open_beneath(directory, b".", flags, Mode::empty());
    readable
        .and_then(Dir::new)
        .map_err(during("list directory"))
}

fn is_dot(name: &[u8]) -> bool {
    matches!(name, b"." | b"..")
}
