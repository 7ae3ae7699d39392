//! Applies one change. Changes of names and directories: in the receiving thread, through [`Namespace`]. Changes of one
//! file: in any thread, in the file's order, through [`Files`].

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use rustix::fs::{FallocateFlags, RenameFlags, copy_file_range};
use rustix::io::Errno;

use crate::Copy;
use crate::copy::apply_error::{ApplyError, during};
use crate::copy::content::{stretch_end, write_behind};
use crate::early_writeback::EarlyWriteback;
use crate::fs::descriptors::Descriptors;
use crate::fs::room::Room;
use crate::secondary::compare::{ListedEntry, ListingTarget, compare, local, remove_absent};
use crate::secondary::session::object::{Object, OpenFiles};
use crate::secondary::session::tree::{NameInDirectory, ObjectTree};
use crate::stream::change::{Change, FileId};
use crate::stream::wire::Block;

/// The figures of a session so far.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) changes: AtomicU64,
    pub(crate) bytes_written: AtomicU64,
    pub(crate) blocks_compared: AtomicU64,
    pub(crate) blocks_different: AtomicU64,
}

/// The tree and the listing that is going on.
#[derive(Debug)]
pub(crate) struct Namespace {
    pub(crate) tree: ObjectTree,
    target: ListingTarget,
}

/// The order that a change belongs to.
pub(crate) enum ChangeOrder<'a> {
    /// To the order of this one object.
    Object(&'a Arc<Object>),
    /// To the order of names and directories, after what is under way for this object, if it is known.
    Names(Option<FileId>),
    /// To the orders of both files.
    Copy {
        source: &'a Arc<Object>,
        target: &'a Arc<Object>,
    },
    /// After everything.
    Everything(&'a Arc<Object>),
}

impl Namespace {
    pub(crate) fn new(tree: ObjectTree) -> Namespace {
        Namespace {
            tree,
            target: ListingTarget::default(),
        }
    }

    pub(crate) fn order_of(&self, change: &Change<'_>) -> Result<ChangeOrder<'_>, ApplyError> {
        Ok(match change {
            Change::Write { file, .. }
            | Change::Allocate { file, .. }
            | Change::BlockDigest { file, .. } => ChangeOrder::Object(self.tree.object(*file)?),
            // The directory itself is synced by a worker, so that it delays nobody.
            Change::Sync { file, .. } => ChangeOrder::Object(self.tree.object(*file)?),
            Change::SetAttributes { file, .. }
            | Change::SetXattr { file, .. }
            | Change::RemoveXattr { file, .. } => {
                let object = self.tree.object(*file)?;
                if object.is_directory() {
                    ChangeOrder::Names(None)
                } else {
                    ChangeOrder::Object(object)
                }
            }
            // The inode may be named anew: nothing of its old order may come after that.
            Change::Forget { file } | Change::Unbind { file } => ChangeOrder::Names(Some(*file)),
            Change::Entry { file, .. } => ChangeOrder::Names(Some(*file)),
            Change::CopyRange { source, file, .. } => ChangeOrder::Copy {
                source: self.tree.object(*source)?,
                target: self.tree.object(*file)?,
            },
            // A file gets its first name only when it has its content.
            Change::Link { file, .. } if self.tree.object(*file)?.stat()?.st_nlink == 0 => {
                ChangeOrder::Names(Some(*file))
            }
            Change::Create { .. }
            | Change::CreateUnnamed { .. }
            | Change::Link { .. }
            | Change::Unlink { .. }
            | Change::Rmdir { .. }
            | Change::Absent { .. }
            | Change::Rename { .. }
            | Change::Bind { .. }
            | Change::DirectoryBegin { .. }
            | Change::DirectoryEnd { .. } => ChangeOrder::Names(None),
            Change::Barrier => ChangeOrder::Everything(self.tree.object(FileId::ROOT)?),
        })
    }

    /// The objects that get a new name by `change`.
    pub(crate) fn named_by(
        &self,
        change: &Change<'_>,
    ) -> Result<[Option<&Arc<Object>>; 2], ApplyError> {
        let named = |parent, name| self.tree.named(NameInDirectory { parent, name });
        Ok(match *change {
            Change::Link { file, .. } => [self.tree.find(file), None],
            Change::Rename {
                parent,
                name,
                new_parent,
                new_name,
                flags,
            } if flags & RenameFlags::EXCHANGE.bits() != 0 => {
                [named(parent, name)?, named(new_parent, new_name)?]
            }
            Change::Rename { parent, name, .. } => [named(parent, name)?, None],
            _ => [None, None],
        })
    }

    pub(crate) fn apply(&mut self, change: &Change<'_>) -> Result<(), ApplyError> {
        let Namespace { tree, target } = self;
        match *change {
            Change::Create {
                parent,
                name,
                file,
                kind,
                attributes,
            } => tree.create(NameInDirectory { parent, name }, file, kind, &attributes),
            Change::CreateUnnamed {
                parent,
                file,
                attributes,
            } => tree.create_unnamed(parent, file, &attributes),
            Change::Link { file, parent, name } => {
                tree.link(file, NameInDirectory { parent, name })
            }
            Change::Unlink { parent, name } => tree.unlink(NameInDirectory { parent, name }),
            Change::Rmdir { parent, name } => {
                local::before_removal(tree, NameInDirectory { parent, name })?;
                tree.rmdir(NameInDirectory { parent, name })
            }
            Change::Rename {
                parent,
                name,
                new_parent,
                new_name,
                flags,
            } => {
                let to = NameInDirectory {
                    parent: new_parent,
                    name: new_name,
                };
                let from = NameInDirectory { parent, name };
                local::before_rename(tree, from, to, flags)?;
                tree.rename(from, to, flags)
            }
            Change::Unbind { file } => tree.unbind(file),
            Change::Absent { parent, name } => {
                remove_absent(tree, NameInDirectory { parent, name })
            }
            Change::Bind { parent, name, file } => {
                tree.bind(NameInDirectory { parent, name }, file)
            }
            Change::Forget { file } => {
                tree.forget(file);
                Ok(())
            }
            Change::DirectoryBegin {
                directory,
                attributes,
            } => target.begin(tree, directory, &attributes),
            Change::Entry {
                parent,
                name,
                file,
                kind,
                attributes,
                xattrs,
            } => target.entry(
                tree,
                &ListedEntry {
                    place: NameInDirectory { parent, name },
                    file,
                    kind,
                    attributes,
                    xattrs,
                },
            ),
            Change::DirectoryEnd {
                directory,
                attributes,
            } => target.end(tree, directory, &attributes),
            Change::SetAttributes { file, change } => {
                tree.object(file)?.set(&tree.open_files, &change)
            }
            Change::SetXattr { file, name, value } => {
                with_room_of_readers(|| set_xattr(&tree.copy, tree.object(file)?, name, value))
            }
            Change::RemoveXattr { file, name } => tree.object(file)?.remove_xattr(name),
            Change::Write { file, .. }
            | Change::Allocate { file, .. }
            | Change::CopyRange { file, .. }
            | Change::Sync { file, .. }
            | Change::BlockDigest { file, .. } => Err(ApplyError::WrongKind(file)),
            Change::Barrier => Err(ApplyError::WrongKind(FileId::ROOT)),
        }
    }
}

fn set_xattr(copy: &Copy, object: &Object, name: &[u8], value: &[u8]) -> Result<(), ApplyError> {
    if name == crate::copy::flags::ATTRIBUTE {
        let noted = copy.flags.note();
        noted.map_err(during("store the flags of a file"))?;
    }
    object.set_xattr(name, value)
}

/// Takes a step that may be repeated. If the disk is full, it gets the room of removed files that the read-only mount still holds.
pub(crate) fn with_room_of_readers<T>(
    step: impl Fn() -> Result<T, ApplyError>,
) -> Result<T, ApplyError> {
    match step() {
        Err(ApplyError::System {
            errno: Errno::NOSPC | Errno::DQUOT,
            ..
        }) => {
            Descriptors::of_process().close_those_of_readers();
            step()
        }
        outcome => outcome,
    }
}

/// Applies changes of one object; shared by all threads.
#[derive(Debug)]
pub(crate) struct Files {
    pub(crate) copy: Arc<Copy>,
    pub(crate) open_files: Arc<OpenFiles>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) room: Room,
    pub(crate) early_writeback: EarlyWriteback,
    /// A block has differed since the last barrier, so a reintegration is sending content.
    pub(crate) is_catching_up: AtomicBool,
}

thread_local! {
    /// Where a block is read to be compared; one per thread that applies, at most one block long.
    static BLOCK: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

impl Files {
    /// Gives the block that the primary must ship, when a digest differs.
    pub(crate) fn apply(
        &self,
        object: &Arc<Object>,
        change: &Change<'_>,
    ) -> Result<Option<Block>, ApplyError> {
        let open_files = &self.open_files;
        match *change {
            Change::Write { offset, data, .. } => {
                self.counters
                    .bytes_written
                    .fetch_add(data.len() as u64, Ordering::Relaxed);
                self.take_room(object, offset + data.len() as u64, data.len())?;
                let (content, bytes) = (
                    object.content(open_files)?,
                    offset..offset + data.len() as u64,
                );
                let write = || object.write(open_files, offset, data);
                self.early_writeback
                    .after(&content, Some(&object.held), bytes, write)?;
                if let Some(end) = self.writes_behind(change) {
                    write_behind(&*object.content(open_files)?, end);
                }
            }
            Change::SetAttributes { change, .. } => object.set(open_files, &change)?,
            Change::SetXattr { name, value, .. } => set_xattr(&self.copy, object, name, value)?,
            Change::RemoveXattr { name, .. } => object.remove_xattr(name)?,
            Change::Allocate {
                mode,
                offset,
                length,
                ..
            } => {
                if mode & FallocateFlags::PUNCH_HOLE.bits() == 0 {
                    let bytes = usize::try_from(length).unwrap_or(usize::MAX);
                    self.take_room(object, offset.saturating_add(length), bytes)?;
                }
                object.allocate(open_files, mode, offset, length)?;
            }
            Change::Sync { data_only, .. } => {
                object.sync(open_files, data_only)?;
                if let Ok(content) = object.content(open_files) {
                    self.early_writeback.after_sync(&content, &object.held);
                }
            }
            Change::BlockDigest {
                file,
                offset,
                length,
                digest,
            } => {
                let block = Block {
                    file,
                    offset,
                    length,
                };
                return self.compare(object, block, digest);
            }
            Change::Barrier => {
                self.is_catching_up.store(false, Ordering::Relaxed);
                self.copy.sync().map_err(ApplyError::NotSynced)?;
            }
            Change::Create { file, .. }
            | Change::CreateUnnamed { file, .. }
            | Change::CopyRange { file, .. }
            | Change::Link { file, .. }
            | Change::Forget { file }
            | Change::Unbind { file }
            | Change::Bind { file, .. }
            | Change::Entry { file, .. } => return Err(ApplyError::WrongKind(file)),
            Change::Unlink { parent, .. }
            | Change::Rmdir { parent, .. }
            | Change::Absent { parent, .. }
            | Change::Rename { parent, .. } => {
                return Err(ApplyError::WrongKind(parent));
            }
            Change::DirectoryBegin { directory, .. } | Change::DirectoryEnd { directory, .. } => {
                return Err(ApplyError::WrongKind(directory));
            }
        }
        Ok(None)
    }

    /// The offset up to which this change starts to write its file back, if it does.
    pub(crate) fn writes_behind(&self, change: &Change<'_>) -> Option<u64> {
        let Change::Write { offset, data, .. } = *change else {
            return None;
        };
        stretch_end(offset, data.len()).filter(|_| self.is_catching_up.load(Ordering::Relaxed))
    }

    /// Applies a `CopyRange`. The orders of both files must be idle.
    pub(crate) fn copy(
        &self,
        source: &Arc<Object>,
        target: &Arc<Object>,
        change: &Change<'_>,
    ) -> Result<(), ApplyError> {
        let Change::CopyRange {
            mut source_offset,
            mut offset,
            length,
            ..
        } = *change
        else {
            return Err(ApplyError::WrongKind(target.id));
        };
        let (open_files, end) = (&self.open_files, offset + u64::from(length));
        self.take_room(target, end, length as usize)?;
        target.give_up_doubted(open_files)?;
        target.keep_own_content()?;
        let (from, to) = (source.content(open_files)?, target.content(open_files)?);
        while offset < end {
            let left = (end - offset) as usize;
            match copy_file_range(
                &from,
                Some(&mut source_offset),
                &to,
                Some(&mut offset),
                left,
            ) {
                Ok(0) => return Err(during("copy a range")(Errno::NODATA)),
                Ok(_) | Err(Errno::INTR) => {}
                Err(errno) => return Err(during("copy a range")(errno)),
            }
        }
        for object in [source, target] {
            self.early_writeback.count(&object.held, length.into());
        }
        Ok(())
    }

    /// This server's log is worth more than its copy: without room for both, the copy falls behind.
    fn take_room(&self, object: &Arc<Object>, end: u64, bytes: usize) -> Result<(), ApplyError> {
        let taken = match self.room.take(bytes) {
            Err(Errno::NOSPC) => self.room.take_in(&*object.fd()?, end, bytes),
            outcome => outcome,
        };
        taken.map_err(during("reserve free space for this server's own records"))
    }

    fn compare(
        &self,
        object: &Arc<Object>,
        block: Block,
        digest: u128,
    ) -> Result<Option<Block>, ApplyError> {
        let differing = BLOCK
            .with_borrow_mut(|buffer| compare(object, &self.open_files, block, digest, buffer))?;
        self.early_writeback
            .count(&object.held, block.length.into());
        self.counters
            .blocks_compared
            .fetch_add(1, Ordering::Relaxed);
        if differing.is_some() {
            self.is_catching_up.store(true, Ordering::Relaxed);
            self.counters
                .blocks_different
                .fetch_add(1, Ordering::Relaxed);
        }
        Ok(differing)
    }
}
