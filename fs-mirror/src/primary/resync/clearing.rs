//! Makes room on a secondary that has run out of it: everything that has to go is removed before the resync adds anything.
//!
//! A resync works one directory at a time, so it may build a moved tree before it meets the old one. This walk costs round trips for
//! each directory, and so it is only made after the secondary has refused a change for want of room.
//!
//! It holds no lock. No object is bound yet, so the secondary gets no other change, and the numbers used here are forgotten at once.
//! It takes away only what differs from this copy at some moment. The journals have marked that, so the resync compares it afterwards.

use std::collections::HashMap;
use std::io;
use std::ops::Range;
use std::os::fd::OwnedFd;

use rustix::fs::{FileType, SeekFrom, seek};
use rustix::io::Errno;

use crate::fs::blocks::punch;
use crate::fs::names;
use crate::fs::shipping::{Completion, Shipping as _, Ticket};
use crate::journal::marks::{Marked, joined};
use crate::primary::journaling::Journaling;
use crate::stream::change::{AttributeChange, Attributes, Change, FileId, Kind, Time};
use crate::stream::probe::{Finding, ObjectStatus, PROBES_MAX, Question};

/// Files with several names that are remembered. Further ones keep their duplicates until the resync meets them.
const LINKS_MAX: usize = 1_000_000;

/// A directory that both copies have.
struct Directory {
    file: FileId,
    path: Vec<u8>,
    marked: Marked,
}

/// One walk.
pub(in crate::primary) struct Clearing<'a, C: Completion> {
    of: &'a Journaling<C>,
    waiting: Vec<Directory>,
    /// The secondary's inode for each of ours that has several names.
    links: HashMap<u64, u64>,
}

impl<'a, C: Completion> Clearing<'a, C> {
    pub(in crate::primary) fn new(of: &'a Journaling<C>) -> Self {
        Clearing {
            of,
            waiting: Vec::new(),
            links: HashMap::new(),
        }
    }

    /// # Errors
    /// The session is over.
    pub(in crate::primary) fn run(mut self, marked: Marked) -> io::Result<()> {
        self.waiting.push(Directory {
            file: FileId::ROOT,
            path: Vec::new(),
            marked,
        });
        while let Some(mut directory) = self.waiting.pop() {
            let mut names = match directory.marked.names() {
                Some(names) => names,
                None => Vec::from_iter(self.of.their_names(&directory.path)?),
            };
            names.retain(|name| names::check(name).is_ok());
            for some in names.chunks(PROBES_MAX) {
                self.clear_names(&mut directory, some)?;
            }
            if directory.file != FileId::ROOT {
                self.ship(&Change::Forget {
                    file: directory.file,
                })?;
            }
        }
        Ok(())
    }

    fn clear_names(&mut self, directory: &mut Directory, names: &[Box<[u8]>]) -> io::Result<()> {
        let probes: Vec<_> = names
            .iter()
            .map(|name| Question::Status.about(&joined(&directory.path, name)))
            .collect();
        let findings = self.of.ask(probes.clone())?;
        for ((name, probe), theirs) in names.iter().zip(probes).zip(findings) {
            let Finding::Status(theirs) = theirs else {
                continue;
            };
            let parent = directory.file;
            match self.of.copy.probe(&probe) {
                Finding::Status(ours) if self.is_same_object(&ours, &theirs) => {
                    let marked = directory.marked.take_child(name);
                    self.trim((parent, name), probe.path, marked, (&ours, &theirs))?;
                }
                Finding::Status(_) | Finding::Absent => {
                    self.ship(&Change::Absent { parent, name })?
                }
                // The resync decides.
                _unreadable_or_mounted => {}
            }
        }
        Ok(())
    }

    /// False for another kind, and for a file of its own where this copy has one more name of a file.
    fn is_same_object(&mut self, ours: &ObjectStatus, theirs: &ObjectStatus) -> bool {
        let kind = FileType::from_raw_mode(ours.mode);
        if kind != FileType::from_raw_mode(theirs.mode) {
            return false;
        }
        if !kind.is_dir() && ours.links > 1 && self.links.len() < LINKS_MAX {
            self.links.entry(ours.inode).or_insert(theirs.inode);
        }
        let first = self.links.get(&ours.inode).filter(|_| !kind.is_dir());
        first.is_none_or(|first| *first == theirs.inode)
    }

    /// Takes extended attributes that differ from an object, and from a file its surplus length and what is a hole here.
    fn trim(
        &mut self,
        (parent, name): (FileId, &[u8]),
        path: Vec<u8>,
        marked: Marked,
        (ours, theirs): (&ObjectStatus, &ObjectStatus),
    ) -> io::Result<()> {
        let kind = match FileType::from_raw_mode(ours.mode) {
            FileType::Directory => Kind::Directory,
            FileType::RegularFile => Kind::File,
            _small => return Ok(()),
        };
        // One that has grown may not fit beside the old value of one that has shrunk.
        let xattrs = match ours.xattrs_digest == theirs.xattrs_digest {
            true => self.of.copy.xattr_names(&path),
            false => Ok(Vec::new()),
        };
        let Ok(xattrs) = xattrs else { return Ok(()) };
        let (file, size) = (self.of.fs.next_file_id(), ours.size.min(theirs.size));
        let mtime = Time {
            seconds: theirs.mtime.0,
            nanoseconds: theirs.mtime.1 as u32,
        };
        let attributes = Attributes {
            mode: theirs.mode & 0o7777,
            uid: theirs.owner.0,
            gid: theirs.owner.1,
            size,
            mtime,
        };
        self.ship(&Change::Entry {
            parent,
            name,
            file,
            kind,
            attributes,
            xattrs: &xattrs,
        })?;
        if kind == Kind::Directory {
            self.waiting.push(Directory { file, path, marked });
            return Ok(());
        }
        if let Ok(open) = self.of.copy.open_file(&path) {
            self.punch_holes(file, &open, marked.bytes_within(size).ranges(None), mtime)?;
        }
        self.ship(&Change::Forget { file })
    }

    fn punch_holes(
        &self,
        file: FileId,
        open: &OwnedFd,
        marked: impl IntoIterator<Item = Range<u64>>,
        mtime: Time,
    ) -> io::Result<()> {
        let (mut hole, mut is_punched) = (0..0, false);
        for Range { mut start, end } in marked {
            while start < end {
                if hole.end <= start {
                    hole = next_hole(open, start);
                }
                let within = hole.start.max(start)..hole.end.min(end);
                start = within.end;
                if !within.is_empty() {
                    self.ship(&punch(file, within))?;
                    is_punched = true;
                }
            }
        }
        if is_punched {
            let change = AttributeChange {
                mtime: Some(mtime),
                ..AttributeChange::default()
            };
            self.ship(&Change::SetAttributes { file, change })?;
        }
        Ok(())
    }

    fn ship(&self, change: &Change<'_>) -> io::Result<()> {
        self.of.fs.pace();
        match self.of.replicator.ship(self.of.session, change) {
            Ticket::Shipped { .. } => Ok(()),
            Ticket::NotShipped => Err(io::ErrorKind::ConnectionAborted.into()),
        }
    }
}

/// The first hole at `offset` or behind it, which ends behind `offset`. Empty, at the greatest offset, when there is none.
fn next_hole(file: &OwnedFd, mut offset: u64) -> Range<u64> {
    while let Ok(start) = seek(file, SeekFrom::Hole(offset)) {
        match seek(file, SeekFrom::Data(start)) {
            Ok(end) if end > start => return start..end,
            // The application has filled it meanwhile.
            Ok(_) => offset = start + 1,
            Err(Errno::NXIO) => return start..u64::MAX,
            Err(_) => break,
        }
    }
    u64::MAX..u64::MAX
}
