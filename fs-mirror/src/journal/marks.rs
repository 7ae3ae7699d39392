//! The parts of a tree that may have changed, by path. Pure.
//!
//! A path is relative to the replicated directory, whose own path is empty. Every mark also says that each name of its path may have
//! come or gone, or may have other attributes.

mod fine;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::packed::{Packed, closed, cut_at};
use super::ranges::{Ranges, widened};
pub(crate) use fine::{FileMarks, Listed, StoredBlocks};

/// The head of a file: the bytes that a mark of its directory covers.
pub(crate) const HEAD_BYTES: u64 = 1 << 20;
/// The unit of a coarse mark.
const EXTENT_BYTES: u64 = 4 << 20;
/// The unit in a file of which so much is marked already.
const WIDE_EXTENT_BYTES: u64 = 64 << 20;
/// How far a coarse mark reaches ahead of a sequential writer.
const AHEAD_BYTES_MAX: u64 = 256 << 20;
/// With so many marked names a directory is marked as a whole.
const BUSY_DIRECTORY_FROM: usize = 8;
/// With so many marked names a directory is marked with all directories below it.
const BUSY_TREE_FROM: usize = 64;
/// With so many entries in all, no small file gets a coarse mark of its own any more.
const BUSY_COPY_FROM: usize = 256;
/// Names, inodes and runs of one set, without the packed runs. A set that has more becomes coarser.
const ENTRIES_MAX: usize = 200_000;
/// Everything that lies deeper is marked through its ancestor.
const DEPTH_MAX: usize = 48;

/// How much below a name is marked. Each level includes those before it.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) enum Reach {
    /// Only what has a mark of its own.
    #[default]
    Name,
    /// All names in the directory, and the head of each file.
    Directory,
    /// The same for all directories below.
    Directories,
    /// Everything.
    Whole,
}

/// What a mark says of its path. Stored and sent: new variants go to the end.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Part {
    /// These bytes of the file.
    Bytes(Range<u64>),
    /// What lies below the name.
    Below(Reach),
    /// The file with this number on this server, under all its names. The path is empty.
    Inode(u64),
    /// The directory was changed offline, so it may have gained or lost any name. A resync first asks both copies which.
    Names,
}

impl Part {
    /// The name and the attributes alone.
    pub(crate) const NAME: Part = Part::Bytes(0..0);
    pub(crate) const WHOLE: Part = Part::Below(Reach::Whole);
}

/// One mark, as it is stored and sent.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Mark {
    pub(crate) path: Vec<u8>,
    pub(crate) part: Part,
}

/// The marks at and below one name.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Marked {
    reach: Reach,
    bytes: Ranges,
    /// More bytes, which may overlap those.
    packed: Packed,
    stored: Option<Box<StoredBlocks>>,
    children: BTreeMap<Box<[u8]>, Marked>,
}

/// A set of marks. It may cover more than was added, never less.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Marks {
    root: Marked,
    inodes: BTreeSet<u64>,
    /// The paths of the marks [`Part::Names`].
    pub(crate) edited_directories: BTreeSet<Vec<u8>>,
    entries: usize,
}

impl Marks {
    pub(crate) fn is_empty(&self) -> bool {
        self.entries == 0 && self.root.reach == Reach::Name
    }

    /// False may be wrong for packed runs, which are not searched.
    pub(crate) fn covers(&self, path: &[u8], part: &Part) -> bool {
        let (mut node, mut reach) = (Some(&self.root), self.root.reach);
        let mut has_head = false;
        for name in names_of(path) {
            has_head = reach >= Reach::Directory;
            node = node.and_then(|node| node.children.get(name));
            reach = reach
                .inherited()
                .max(node.map_or(Reach::Name, |node| node.reach));
        }
        let is_named = has_head || node.is_some();
        reach == Reach::Whole
            || match part {
                Part::Inode(number) => self.inodes.contains(number),
                Part::Names => self.edited_directories.contains(path),
                Part::Below(wanted) => is_named && reach >= *wanted,
                Part::Bytes(bytes) => {
                    let rest = bytes.start.max(if has_head { HEAD_BYTES } else { 0 })..bytes.end;
                    (has_head && rest.is_empty())
                        || node.is_some_and(|node| node.bytes.contains(rest))
                }
            }
    }

    pub(crate) fn add(&mut self, path: &[u8], part: &Part) {
        self.insert(path, part);
        if self.entries > ENTRIES_MAX {
            self.shrink();
        }
    }

    /// A coarser set that covers this one and `more`; `None` when `more` surely fits, so that adding it covers nothing else.
    pub(crate) fn shrunk_for(&self, more: &[Mark]) -> Option<Marks> {
        let entries_of = |mark: &Mark| names_of(&mark.path).count() + 1;
        let fits = self.entries + more.iter().map(entries_of).sum::<usize>() <= ENTRIES_MAX;
        (!fits).then(|| {
            let mut all = self.clone();
            all.add_all(more);
            all.shrink();
            all
        })
    }

    fn shrink(&mut self) {
        *self = self.coarsened();
        if self.entries > ENTRIES_MAX / 2 {
            *self = Marks::default();
            self.root = Marked::whole();
        }
    }

    pub(crate) fn add_all(&mut self, marks: &[Mark]) {
        for mark in marks {
            self.add(&mark.path, &mark.part);
        }
    }

    fn insert(&mut self, path: &[u8], mut part: &Part) -> bool {
        if self.covers(path, part) {
            return false;
        }
        let mut node = &mut self.root;
        for (depth, name) in names_of(path).enumerate() {
            if depth == DEPTH_MAX {
                part = &Part::WHOLE;
                break;
            }
            node = node.children.entry(name.into()).or_insert_with(|| {
                self.entries += 1;
                Marked::default()
            });
        }
        match part {
            Part::Inode(number) => self.entries += usize::from(self.inodes.insert(*number)),
            Part::Names => {
                self.entries += usize::from(self.edited_directories.insert(path.to_vec()))
            }
            Part::Below(reach) => node.reach = node.reach.max(*reach),
            Part::Bytes(bytes) => {
                self.entries -= node.bytes.runs().len();
                node.bytes.add(bytes.clone());
                self.entries += node.bytes.runs().len();
            }
        }
        true
    }

    /// The mark to write to the disk for this change: it covers the change, and those that are likely to follow.
    pub(crate) fn coarse(&self, path: &[u8], part: &Part) -> Mark {
        let (path, part) = match part {
            Part::Inode(_) if self.inodes.len() >= BUSY_TREE_FROM => (&[][..], Part::WHOLE),
            Part::Inode(_) | Part::Below(_) | Part::Names => (path, part.clone()),
            Part::Bytes(bytes) => {
                match self.busy_ancestor(path).filter(|_| bytes.end <= HEAD_BYTES) {
                    Some((ancestor, reach)) => (ancestor, Part::Below(reach)),
                    None => (path, Part::Bytes(self.extents(path, bytes.clone()))),
                }
            }
        };
        Mark {
            path: path.to_vec(),
            part,
        }
    }

    fn busy_ancestor<'p>(&self, path: &'p [u8]) -> Option<(&'p [u8], Reach)> {
        let names_in = |path| self.find(path).map_or(0, |node| node.children.len());
        let parent = parent_of(path)?;
        let mut above = std::iter::successors(parent_of(parent), |path| parent_of(path));
        if let Some(top) = above.find(|path| names_in(path) >= BUSY_TREE_FROM) {
            return Some((top, Reach::Directories));
        }
        let is_busy = names_in(parent) >= BUSY_DIRECTORY_FROM || self.entries >= BUSY_COPY_FROM;
        is_busy.then_some((parent, Reach::Directory))
    }

    fn extents(&self, path: &[u8], bytes: Range<u64>) -> Range<u64> {
        let marked = self.find(path).map(|node| &node.bytes);
        let lengths = marked
            .into_iter()
            .flat_map(Ranges::runs)
            .map(|run| run.end - run.start);
        let unit = if lengths.sum::<u64>() >= WIDE_EXTENT_BYTES {
            WIDE_EXTENT_BYTES
        } else {
            EXTENT_BYTES
        };
        let ahead = marked
            .and_then(|marked| marked.last_from(bytes.start))
            .filter(|run| run.end >= bytes.start)
            .map_or(0, |run| AHEAD_BYTES_MAX.min(run.end - run.start));
        widened(bytes.start..bytes.end.saturating_add(ahead).max(1), unit)
    }

    fn find(&self, path: &[u8]) -> Option<&Marked> {
        names_of(path).try_fold(&self.root, |node, name| node.children.get(name))
    }

    /// The coarse marks that these changes would have caused.
    pub(crate) fn coarsened(&self) -> Marks {
        let mut coarse = Marks::default();
        for Mark { path, part } in self.list() {
            if !coarse.covers(&path, &part) {
                let mark = coarse.coarse(&path, &part);
                coarse.insert(&mark.path, &mark.part);
            }
        }
        coarse
    }

    /// Marks that cover the set. Of many packed runs the nearest are joined, so that the list has a limit.
    pub(crate) fn list(&self) -> Vec<Mark> {
        self.list_with(Some(self.gap_for_list()))
    }

    /// All marks but the packed runs, of whose files it has the names.
    pub(crate) fn list_unpacked(&self) -> Vec<Mark> {
        self.list_with(None)
    }

    fn list_with(&self, packed_gap: Option<u64>) -> Vec<Mark> {
        let of_inode = |number: &u64| Mark {
            path: Vec::new(),
            part: Part::Inode(*number),
        };
        let edited = self.edited_directories.iter().map(|path| Mark {
            path: path.clone(),
            part: Part::Names,
        });
        let mut marks = self.inodes.iter().map(of_inode).chain(edited).collect();
        self.root.list(&[], packed_gap, &mut marks);
        marks
    }

    /// The marks by path. Those of inodes and edited directories must have been resolved.
    pub(crate) fn into_tree(self) -> Marked {
        self.root
    }
}

impl Reach {
    fn inherited(self) -> Reach {
        match self {
            Reach::Name | Reach::Directory => Reach::Name,
            Reach::Directories | Reach::Whole => self,
        }
    }
}

impl Marked {
    pub(crate) fn whole() -> Marked {
        Marked {
            reach: Reach::Whole,
            ..Marked::default()
        }
    }

    pub(crate) fn is_whole(&self) -> bool {
        self.reach == Reach::Whole
    }

    /// The marked names of a directory; `None` when all of them are.
    pub(crate) fn names(&self) -> Option<Vec<Box<[u8]>>> {
        (self.reach == Reach::Name).then(|| self.children.keys().cloned().collect())
    }

    /// Takes the marks of one name out, with those that it has through this directory.
    pub(crate) fn take_child(&mut self, name: &[u8]) -> Marked {
        let mut child = self.children.remove(name).unwrap_or_default();
        child.reach = child.reach.max(self.reach.inherited());
        if self.reach >= Reach::Directory && !self.is_whole() {
            child.bytes.add(0..HEAD_BYTES);
        }
        child
    }

    /// True when nothing says that the directory may have gained or lost this name.
    pub(crate) fn leaves_out(&self, name: &[u8]) -> bool {
        self.reach == Reach::Name && !self.children.contains_key(name)
    }

    /// The bytes of a file of this size that are not marked. Of very many gaps, only the last ones.
    pub(crate) fn gaps_within(&self, size: u64) -> Vec<Range<u64>> {
        if self.is_whole() {
            return Vec::new();
        }
        let (mut gaps, mut start) = (VecDeque::new(), 0);
        for run in self
            .bytes_within(size)
            .ranges(None)
            .chain(std::iter::once(size..size))
        {
            gaps.extend((start < run.start).then_some(start..run.start));
            if gaps.len() > ENTRIES_MAX {
                gaps.pop_front();
            }
            start = run.end;
        }
        Vec::from(gaps)
    }

    /// The marked bytes of a file of this size. A packed run stays a run of its own within a coarse mark: it is likely to differ, and
    /// the bytes around it are not.
    pub(crate) fn bytes_within(&self, size: u64) -> FileMarks {
        if self.is_whole() {
            return FileMarks {
                loaded: std::iter::once(0..size).collect(),
                stored: None,
            };
        }
        FileMarks {
            loaded: self.runs_within(size).collect(),
            stored: self
                .stored
                .as_ref()
                .and_then(|stored| stored.within(0..size)),
        }
    }

    fn runs_within(&self, size: u64) -> impl Iterator<Item = Range<u64>> + '_ {
        cut_at(self.bytes.runs(), self.packed.runs())
            .take_while(move |run| run.start < size)
            .map(move |run| run.start..run.end.min(size))
    }

    pub(super) fn list(&self, path: &[u8], packed_gap: Option<u64>, marks: &mut Vec<Mark>) {
        let (before, mark) = (marks.len(), |part| Mark {
            path: path.to_vec(),
            part,
        });
        if self.reach > Reach::Name {
            marks.push(mark(Part::Below(self.reach)));
        }
        if self.is_whole() {
            return;
        }
        marks.extend(self.bytes.runs().map(Part::Bytes).map(mark));
        if let Some(gap) = packed_gap {
            marks.extend(closed(self.packed.runs(), gap).map(Part::Bytes).map(mark));
            marks.extend(
                self.stored
                    .iter()
                    .map(|stored| mark(Part::Bytes(stored.span.clone()))),
            );
        }
        for (name, child) in &self.children {
            child.list(&joined(path, name), packed_gap, marks);
        }
        if marks.len() == before && !path.is_empty() {
            marks.push(mark(Part::NAME));
        }
    }
}

pub(crate) fn joined(directory: &[u8], name: &[u8]) -> Vec<u8> {
    match directory {
        [] => name.to_vec(),
        _ => [directory, b"/", name].concat(),
    }
}

fn names_of(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    path.split(|byte| *byte == b'/')
        .filter(|name| !name.is_empty())
}

fn parent_of(path: &[u8]) -> Option<&[u8]> {
    let end = path.iter().rposition(|byte| *byte == b'/').unwrap_or(0);
    (!path.is_empty()).then(|| &path[..end])
}
