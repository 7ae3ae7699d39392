//! The copy's directory as the primary names it: objects by their number, and changes of names.
//!
//! Owned by the receiving thread alone, so changes of names happen in the order of the wire. Everything is reached through
//! descriptors below the directory, one checked name at a time: no frame can lead out of it.

use std::collections::{HashMap, HashSet};
use std::os::fd::OwnedFd;
use std::sync::{Arc, Weak};

use rustix::fs::{AtFlags, CWD, FileType, Mode, OFlags, RenameFlags, ResolveFlags, Stat};
use rustix::io::Errno;

use crate::Copy;
use crate::copy::apply_error::{ApplyError, during};
use crate::copy::aside::Keeper;
use crate::copy::{Border, InodeKey};
use crate::fs::Fs;
use crate::fs::covered::open_covered;
use crate::fs::descriptors::{Descriptors, Volume};
use crate::fs::unnamed::open_unnamed;
use crate::mount::fuse::Answer;
use crate::secondary::session::apply::with_room_of_readers;
use crate::secondary::session::object::{Object, OpenFiles};
use crate::stream::change::{Attributes, FileId, Kind};

/// A name in a directory.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NameInDirectory<'a> {
    pub(crate) parent: FileId,
    pub(crate) name: &'a [u8],
}

/// All objects of one session.
#[derive(Debug)]
pub(crate) struct ObjectTree {
    volume: Arc<Volume>,
    by_id: HashMap<FileId, Arc<Object>>,
    /// An inode has one number at a time. Its inode number is not used again meanwhile, because a descriptor holds
    /// every object that loses its last name.
    by_inode: HashMap<InodeKey, FileId>,
    /// Inodes that were unbound while they had other names, which are other files for the primary.
    shared: HashSet<InodeKey>,
    pub(crate) open_files: Arc<OpenFiles>,
    keeper: Option<Arc<Keeper>>,
    pub(crate) copy: Arc<Copy>,
    is_doubted: bool,
    readers: Weak<Fs<Answer>>,
    pub(crate) border: Option<Border>,
}

impl ObjectTree {
    /// The directory itself is bound from the beginning. Content that only this copy has goes to `keeper` before it is
    /// changed. Content that is found in a doubted copy is rewritten.
    pub(crate) fn new(
        root: OwnedFd,
        keeper: Option<Arc<Keeper>>,
        copy: Arc<Copy>,
        readers: Weak<Fs<Answer>>,
    ) -> Result<ObjectTree, ApplyError> {
        let stat = rustix::fs::fstat(&root).map_err(during("stat"))?;
        let descriptors = Descriptors::of_process();
        let open_files = OpenFiles::new(descriptors.content_max());
        let volume = Volume::new(&root, descriptors).map_err(during("open the directory"))?;
        let mut tree = ObjectTree {
            volume,
            by_id: HashMap::new(),
            by_inode: HashMap::new(),
            shared: HashSet::new(),
            open_files: Arc::new(open_files),
            keeper,
            is_doubted: copy.is_doubted(),
            readers,
            border: copy.border(),
            copy,
        };
        let root = tree.insert(tree.new_object(FileId::ROOT, root, &stat))?;
        root.mark_removed();
        Ok(tree)
    }

    /// An object that is about to be known; `fd` is an `O_PATH` descriptor.
    pub(crate) fn new_object(&self, file: FileId, fd: OwnedFd, stat: &Stat) -> Object {
        // The change that follows would hide the time of one by hand.
        let path = (file == FileId::ROOT).then_some(&[][..]);
        if let Err(error) = self.copy.unmarked.check(&self.copy.journal, path, stat) {
            tracing::warn!(%error, "could not remove the journal");
        }
        Object::new(file, self.volume.hold(fd), stat)
    }

    pub(crate) fn object(&self, file: FileId) -> Result<&Arc<Object>, ApplyError> {
        self.by_id.get(&file).ok_or(ApplyError::Unbound(file))
    }

    pub(crate) fn find(&self, file: FileId) -> Option<&Arc<Object>> {
        self.by_id.get(&file)
    }

    pub(crate) fn directory(&self, file: FileId) -> Result<&Arc<Object>, ApplyError> {
        let object = self.object(file)?;
        if object.is_directory() {
            Ok(object)
        } else {
            Err(ApplyError::WrongKind(file))
        }
    }

    /// The keeper of content that only this copy has, while there may be any.
    pub(crate) fn keeper(&self) -> Option<&Arc<Keeper>> {
        self.keeper.as_ref().filter(|keeper| !keeper.is_over())
    }

    /// Call it before the first change.
    pub(super) fn set_keeper(&mut self, keeper: Option<Arc<Keeper>>) {
        self.keeper = keeper;
    }

    /// The copy, when data that is read from it may not be on its disk.
    pub(crate) fn doubted(&self) -> Option<&Arc<Copy>> {
        self.is_doubted.then_some(&self.copy)
    }

    /// Sets aside the own content of the object that is about to lose this name.
    fn keep_own(&self, place: NameInDirectory<'_>) -> Result<(), ApplyError> {
        if self.keeper().is_none() {
            return Ok(());
        }
        let Some((_, stat)) = self.look_up(place)? else {
            return Ok(());
        };
        let object = self.by_inode.get(&InodeKey::of(&stat));
        match object.and_then(|file| self.by_id.get(file)) {
            Some(object) => object.keep_own_content(),
            None => Ok(()),
        }
    }

    pub(crate) fn is_bound(&self, inode: InodeKey) -> bool {
        self.by_inode.contains_key(&inode) || self.shared.contains(&inode)
    }

    /// Opens the object that has the name now, without following a link.
    pub(crate) fn look_up(
        &self,
        place: NameInDirectory<'_>,
    ) -> Result<Option<(OwnedFd, Stat)>, ApplyError> {
        let directory = self.directory(place.parent)?;
        let directory = directory.fd()?;
        let flags = OFlags::PATH | OFlags::NOFOLLOW;
        let open = || match open_beneath(&directory, place.name, flags, Mode::empty()) {
            Err(Errno::XDEV) => open_covered(self.border.as_ref(), &directory, place.name),
            opened => opened,
        };
        match self.volume.descriptors().with_room(open) {
            Ok(fd) => {
                let stat = rustix::fs::fstat(&fd).map_err(during("stat"))?;
                Ok(Some((fd, stat)))
            }
            Err(Errno::NOENT) => Ok(None),
            Err(errno) => Err(during("look up name")(errno)),
        }
    }

    /// Both copies have this name: from now on its object is `file`.
    pub(crate) fn bind(
        &mut self,
        place: NameInDirectory<'_>,
        file: FileId,
    ) -> Result<(), ApplyError> {
        let (fd, stat) = self
            .look_up(place)?
            .ok_or(during("look up name")(Errno::NOENT))?;
        self.insert(self.new_object(file, fd, &stat)).map(drop)
    }

    pub(crate) fn insert(&mut self, object: Object) -> Result<Arc<Object>, ApplyError> {
        let (id, inode) = (object.id, object.inode);
        if self.by_id.contains_key(&id) || self.by_inode.contains_key(&inode) {
            return Err(ApplyError::AlreadyBound(id));
        }
        self.lift_flags(&*object.fd()?)?;
        let object = Arc::new(object);
        self.by_inode.insert(inode, id);
        self.by_id.insert(id, object.clone());
        Ok(object)
    }

    /// Call it before the first change of `object`, but after its change time has been judged.
    pub(crate) fn lift_flags(&self, object: &OwnedFd) -> Result<(), ApplyError> {
        let lifted = self.copy.flags.lift(object);
        lifted.map_err(during("store the flags of a file"))
    }

    /// Forgets an object that the primary will not name again.
    pub(crate) fn forget(&mut self, file: FileId) {
        if file == FileId::ROOT {
            return;
        }
        if let Some(object) = self.by_id.remove(&file) {
            self.by_inode.remove(&object.inode);
        }
    }

    /// Forgets a file that the primary has under one name.
    pub(crate) fn unbind(&mut self, file: FileId) -> Result<(), ApplyError> {
        let stat = self.object(file)?.stat()?;
        if stat.st_nlink > 1 {
            self.shared.insert(InodeKey::of(&stat));
        }
        self.forget(file);
        Ok(())
    }

    /// Makes a new object and binds it; its attributes are what the system gave it.
    pub(crate) fn make(
        &mut self,
        place: NameInDirectory<'_>,
        file: FileId,
        kind: Kind<'_>,
        mode: u32,
    ) -> Result<(Arc<Object>, Stat), ApplyError> {
        let directory = self.directory(place.parent)?.fd()?;
        // Set-id bits only once the owner is right.
        let mode = Mode::from_raw_mode(mode & 0o777);
        with_room_of_readers(|| make_node(&directory, place.name, kind, mode))?;
        let (fd, stat) = self
            .look_up(place)?
            .ok_or(during("look up name")(Errno::NOENT))?;
        let object = self.insert(self.new_object(file, fd, &stat))?;
        Ok((object, stat))
    }

    pub(crate) fn create(
        &mut self,
        place: NameInDirectory<'_>,
        file: FileId,
        kind: Kind<'_>,
        attributes: &Attributes,
    ) -> Result<(), ApplyError> {
        let (object, stat) = self.make(place, file, kind, attributes.mode)?;
        object.set_all(&self.open_files, &stat, attributes)
    }

    pub(crate) fn create_unnamed(
        &mut self,
        parent: FileId,
        file: FileId,
        attributes: &Attributes,
    ) -> Result<(), ApplyError> {
        let directory = self.directory(parent)?.fd()?;
        let fd = with_room_of_readers(|| {
            let descriptors = self.volume.descriptors();
            let made = descriptors.with_room(|| open_unnamed(&directory, Mode::empty()));
            made.map_err(during("create a file without a name"))
        })?;
        let stat = rustix::fs::fstat(&fd).map_err(during("stat"))?;
        let object = self.insert(self.new_object(file, fd, &stat))?;
        // The file of the primary may have inherited the ACL of another directory.
        object.prune_xattrs(&[])?;
        object.set_all(&self.open_files, &stat, attributes)
    }

    pub(crate) fn link(&self, file: FileId, place: NameInDirectory<'_>) -> Result<(), ApplyError> {
        let path = self.object(file)?.proc_path()?;
        let directory = self.directory(place.parent)?.fd()?;
        with_room_of_readers(|| {
            let follow = AtFlags::SYMLINK_FOLLOW;
            rustix::fs::linkat(CWD, path.as_c_str(), &*directory, place.name, follow)
                .map_err(during("link"))
        })
    }

    pub(crate) fn unlink(&self, place: NameInDirectory<'_>) -> Result<(), ApplyError> {
        self.keep_own(place)?;
        let _victim = self.victim(place)?;
        let directory = self.directory(place.parent)?.fd()?;
        self.removing(&directory, place.name, || {
            rustix::fs::unlinkat(&*directory, place.name, AtFlags::empty())
        })
        .map_err(during("unlink"))
    }

    /// Runs `remove`, which takes `name` from its file, and then makes the read-only mount release that file.
    pub(crate) fn removing<T>(
        &self,
        directory: &OwnedFd,
        name: &[u8],
        remove: impl FnOnce() -> T,
    ) -> T {
        let stat = rustix::fs::statat(directory, name, AtFlags::SYMLINK_NOFOLLOW);
        let result = remove();
        if let (Ok(stat), Some(readers)) = (stat, self.readers.upgrade()) {
            readers.on_removed(stat.st_ino);
        }
        result
    }

    pub(crate) fn rmdir(&self, place: NameInDirectory<'_>) -> Result<(), ApplyError> {
        let victim = self.victim(place)?;
        let directory = self.directory(place.parent)?.fd()?;
        rustix::fs::unlinkat(&*directory, place.name, AtFlags::REMOVEDIR)
            .map_err(during("remove directory"))?;
        if let Some((object, _)) = victim {
            object.mark_removed();
        }
        Ok(())
    }

    pub(crate) fn rename(
        &self,
        from: NameInDirectory<'_>,
        to: NameInDirectory<'_>,
        flags: u32,
    ) -> Result<(), ApplyError> {
        let (old, new) = (
            self.directory(from.parent)?.fd()?,
            self.directory(to.parent)?.fd()?,
        );
        let flags = RenameFlags::from_bits_retain(flags);
        let victim = if flags.contains(RenameFlags::EXCHANGE) {
            None
        } else {
            self.keep_own(to)?;
            self.victim(to)?
        };
        self.removing(&new, to.name, || {
            rustix::fs::renameat_with(&*old, from.name, &*new, to.name, flags)
        })
        .map_err(during("rename"))?;
        if let Some((object, _)) = victim.filter(|(object, _)| object.is_directory()) {
            object.mark_removed();
        }
        Ok(())
    }

    /// The object that is about to lose this name, if the primary knows it, with its descriptor: without one it would go
    /// with its last name, though the application may use it still.
    fn victim(&self, place: NameInDirectory<'_>) -> Result<Option<UnlinkedObject>, ApplyError> {
        let Some(object) = self.named(place)? else {
            return Ok(None);
        };
        Ok(Some((Arc::clone(object), object.fd()?)))
    }

    /// The object that has this name now, if it is bound.
    pub(crate) fn named(
        &self,
        place: NameInDirectory<'_>,
    ) -> Result<Option<&Arc<Object>>, ApplyError> {
        let directory = self.directory(place.parent)?.fd()?;
        let stat = match rustix::fs::statat(&*directory, place.name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(stat) => stat,
            Err(Errno::NOENT) => return Ok(None),
            Err(errno) => return Err(during("stat")(errno)),
        };
        let file = self.by_inode.get(&InodeKey::of(&stat));
        Ok(file.and_then(|file| self.by_id.get(file)))
    }
}

/// An object before it loses a name, and what keeps it.
type UnlinkedObject = (Arc<Object>, Arc<OwnedFd>);

/// Whether a rename with `RENAME_WHITEOUT` has already left its device at `name`.
fn is_whiteout(directory: &OwnedFd, name: &[u8]) -> bool {
    rustix::fs::statat(directory, name, AtFlags::SYMLINK_NOFOLLOW).is_ok_and(|stat| {
        FileType::from_raw_mode(stat.st_mode).is_char_device() && stat.st_rdev == 0
    })
}

fn make_node(
    directory: &OwnedFd,
    name: &[u8],
    kind: Kind<'_>,
    mode: Mode,
) -> Result<(), ApplyError> {
    let node = |file_type, rdev| {
        rustix::fs::mknodat(directory, name, file_type, mode, rdev)
            .map_err(during("create special file"))
    };
    match kind {
        Kind::File => node(FileType::RegularFile, 0).map_err(|error| match error {
            ApplyError::System { errno, .. } => during("create file")(errno),
            other => other,
        }),
        Kind::Directory => {
            rustix::fs::mkdirat(directory, name, mode).map_err(during("create directory"))
        }
        Kind::Symlink(target) => {
            rustix::fs::symlinkat(target, directory, name).map_err(during("create symbolic link"))
        }
        Kind::Fifo => node(FileType::Fifo, 0),
        Kind::Socket => node(FileType::Socket, 0),
        Kind::CharDevice { rdev: 0 } if is_whiteout(directory, name) => Ok(()),
        Kind::CharDevice { rdev } => node(FileType::CharacterDevice, rdev),
        Kind::BlockDevice { rdev } => node(FileType::BlockDevice, rdev),
    }
}

/// Opens one name in `directory`, without following a link and without entering another file system.
pub(crate) fn open_beneath(
    directory: &OwnedFd,
    name: &[u8],
    flags: OFlags,
    mode: Mode,
) -> Result<OwnedFd, Errno> {
    let resolve = ResolveFlags::BENEATH
        | ResolveFlags::NO_SYMLINKS
        | ResolveFlags::NO_MAGICLINKS
        | ResolveFlags::NO_XDEV;
    loop {
        match rustix::fs::openat2(directory, name, flags | OFlags::CLOEXEC, mode, resolve) {
            // A rename elsewhere made the kernel unsure: ask again.
            Err(Errno::AGAIN | Errno::INTR) => {}
            outcome => return outcome,
        }
    }
}
