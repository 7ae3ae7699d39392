//! Marks each change in the journal before it is made (R9). Everything here runs within [`Journal::changing`].
//!
//! An object remembers its paths for one generation of marks. The move of a directory above it outdates them, which does no harm:
//! that move has marked everything below the new name, in the same generation.
//!
//! [`Journal::changing`]: crate::journal::Journal::changing

use std::ffi::OsStr;
use std::io;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::fs::{FileType, Stat};

use crate::fs::inodes::{Inode, MarkedPaths, Order};
use crate::fs::shipping::Completion;
use crate::fs::{Errno, Fs, NodeId};
use crate::journal::Generation;
use crate::journal::marks::{Part, Reach, joined};

/// A file with more names is marked by its number.
const PATHS_MAX: usize = 8;
/// A rename above an object may come between finding its path and checking it.
const PATH_ATTEMPTS: usize = 3;

/// A directory and a name in it.
pub(super) type NameIn<'a> = (&'a Inode, &'a [u8]);

impl<C: Completion> Fs<C> {
    /// Before these bytes change, or with an empty range the attributes. With the order lock held.
    pub(super) fn mark_bytes(
        &self,
        inode: &Inode,
        order: &mut Order,
        bytes: Range<u64>,
    ) -> Result<(), Errno> {
        let Some(generation) = self.journal.generation() else {
            return Ok(());
        };
        self.paths_of(inode, order, generation)?;
        // The block at the former end counts as data to its last byte. Without a mark the secondary would be expected to have all of it.
        if let Some(end) = order.former_end.take_if(|end| bytes.end > *end)
            && bytes.start > end
        {
            let paths = self.paths_of(inode, order, generation)?;
            self.mark_paths(paths, &Part::Bytes(end - 1..end))?;
        }
        let part = match inode.node {
            // Only a listing of the root carries its attributes.
            NodeId::ROOT => Part::Below(Reach::Directory),
            _ if bytes.is_empty() => Part::NAME,
            _ => Part::Bytes(bytes),
        };
        self.mark_paths(self.paths_of(inode, order, generation)?, &part)
    }

    /// Before an object is made. Returns its paths. With the namespace lock held, here and below.
    pub(super) fn mark_creation(
        &self,
        name: NameIn<'_>,
        is_directory: bool,
    ) -> Result<Option<(Generation, MarkedPaths)>, Errno> {
        let Some(generation) = self.journal.generation() else {
            return Ok(None);
        };
        let path = self.path_of_name(name, is_directory, generation)?;
        if let Some(path) = &path {
            self.journaled(match is_directory {
                true => self.journal.mark_new_directory(path),
                false => self.journal.mark(path, &Part::NAME),
            })?;
        }
        Ok(Some((generation, MarkedPaths::Known(Vec::from_iter(path)))))
    }

    /// Before a file gets another name.
    pub(super) fn mark_link(&self, inode: &Inode, name: NameIn<'_>) -> Result<(), Errno> {
        let Some(generation) = self.journal.generation() else {
            return Ok(());
        };
        let new = self.path_of_name(name, false, generation)?;
        let mut order = inode.order.lock();
        self.mark_names(
            self.paths_of(inode, &mut order, generation)?,
            &inode.stat()?,
            new,
        )
    }

    /// Before the object that has this name loses it, if there is one. It may get the name `to` instead.
    pub(super) fn mark_move(&self, from: NameIn<'_>, to: Option<NameIn<'_>>) -> Result<(), Errno> {
        let Some(generation) = self.journal.generation() else {
            return Ok(());
        };
        let stat = match self.stat_child(from.0, from.1) {
            Err(Errno::NOENT) => return Ok(()),
            stat => self.checked("stat", stat)?,
        };
        let is_directory = FileType::from_raw_mode(stat.st_mode).is_dir();
        let mut names = Vec::new();
        for name in std::iter::once(from).chain(to) {
            names.extend(self.path_of_name(name, is_directory, generation)?);
        }
        if is_directory {
            let part = match to {
                Some(_) => Part::WHOLE,
                None => Part::NAME,
            };
            if to.is_some() {
                self.journal.note_move();
            }
            self.check_by_hand(names.first(), &stat)?;
            return self.mark_paths(&MarkedPaths::Known(names), &part);
        }
        let Some(inode) = self.inodes.get(self.inodes.node_of(stat.st_ino)) else {
            self.check_by_hand(names.first(), &stat)?;
            return self.mark_names(&mut MarkedPaths::Unknown(stat.st_ino), &stat, names);
        };
        let mut order = inode.order.lock();
        let stat = inode.stat()?;
        if stat.st_nlink == 1 {
            if !names.is_empty() {
                self.check_by_hand(names.first(), &stat)?;
            }
            order.paths = Some((generation, MarkedPaths::Known(Vec::new())));
        }
        self.mark_names(self.paths_of(&inode, &mut order, generation)?, &stat, names)
    }

    /// Marks the content of a file under all its paths, and under `more`, which it remembers.
    fn mark_names(
        &self,
        paths: &mut MarkedPaths,
        stat: &Stat,
        more: impl IntoIterator<Item = Vec<u8>>,
    ) -> Result<(), Errno> {
        let content = Part::Bytes(0..stat.st_size as u64);
        for path in more {
            self.journaled(self.journal.mark(&path, &content))?;
            match paths {
                MarkedPaths::Known(known) if known.contains(&path) => {}
                MarkedPaths::Known(known) if known.len() < PATHS_MAX => known.push(path),
                MarkedPaths::Known(_) | MarkedPaths::Unknown(_) => {
                    self.journal.note_move();
                    *paths = MarkedPaths::Unknown(stat.st_ino);
                }
            }
        }
        self.mark_paths(paths, &content)
    }

    fn mark_paths(&self, paths: &MarkedPaths, part: &Part) -> Result<(), Errno> {
        self.journaled(match paths {
            MarkedPaths::Known(paths) => paths
                .iter()
                .try_for_each(|path| self.journal.mark(path, part)),
            MarkedPaths::Unknown(number) => self.journal.mark(&[], &Part::Inode(*number)),
        })
    }

    /// `None` when the name needs no mark.
    fn path_of_name(
        &self,
        (parent, name): NameIn<'_>,
        is_directory: bool,
        generation: Generation,
    ) -> Result<Option<Vec<u8>>, Errno> {
        let mut order = parent.order.lock();
        let MarkedPaths::Known(paths) = self.paths_of(parent, &mut order, generation)? else {
            self.journaled(
                self.journal
                    .give_up("the path of a changed directory was not found"),
            )?;
            return Ok(None);
        };
        let Some(directory) = paths.first() else {
            return Ok(None);
        };
        let path = joined(directory, name);
        if self.is_local_path(&path, is_directory) {
            // The time of the directory changes all the same.
            self.journaled(self.journal.mark(directory, &Part::NAME))?;
            return Ok(None);
        }
        Ok(Some(path))
    }

    fn paths_of<'o>(
        &self,
        inode: &Inode,
        order: &'o mut Order,
        generation: Generation,
    ) -> Result<&'o mut MarkedPaths, Errno> {
        let paths = match order.paths.take() {
            Some((of, paths)) if of == generation => paths,
            Some(_) | None => {
                let stat = self.checked("stat", inode.stat())?;
                order.former_end =
                    Some(stat.st_size as u64).filter(|end| *end > 0 && inode.kind.is_file());
                self.find_paths(inode, &stat)?
            }
        };
        Ok(&mut order.paths.insert((generation, paths)).1)
    }

    fn find_paths(&self, inode: &Inode, stat: &Stat) -> Result<MarkedPaths, Errno> {
        let has_one_name = inode.is_directory() || stat.st_nlink == 1;
        let path = has_one_name
            .then(|| (0..PATH_ATTEMPTS).find_map(|_| self.checked_path(inode)))
            .flatten();
        let is_local = path
            .as_ref()
            .is_some_and(|path| !path.is_empty() && self.is_local_path(path, inode.is_directory()));
        if is_local || inode.is_gone() {
            return Ok(MarkedPaths::Known(Vec::new()));
        }
        self.check_by_hand(path.as_ref(), stat)?;
        if path.is_none() {
            self.journal.note_move();
        }
        Ok(path.map_or(MarkedPaths::Unknown(stat.st_ino), |path| {
            MarkedPaths::Known(vec![path])
        }))
    }

    pub(crate) fn checked_path(&self, inode: &Inode) -> Option<Vec<u8>> {
        if inode.node == NodeId::ROOT {
            return Some(Vec::new());
        }
        let path = self.path_below_root(inode).ok()?;
        self.open_as(inode, self.inodes.root(), &path).map(|_| path)
    }

    fn is_local_path(&self, path: &[u8], is_directory: bool) -> bool {
        let path = Path::new(OsStr::from_bytes(path));
        self.border
            .as_ref()
            .is_some_and(|border| border.is_local_path(path, is_directory))
    }

    fn check_by_hand(&self, path: Option<&Vec<u8>>, stat: &Stat) -> Result<(), Errno> {
        if !self.unmarked.is_offline_change(stat) {
            return Ok(());
        }
        self.custody.withdraw_proof();
        self.journaled(
            self.unmarked
                .check(&self.journal, path.map(Vec::as_slice), stat),
        )
    }

    /// A server that can neither mark a change nor forget its checkpoint cannot lead (R11).
    pub(super) fn journaled(&self, marked: io::Result<()>) -> Result<(), Errno> {
        self.checked("write the journal", marked.map_err(|_| Errno::IO))
    }
}
