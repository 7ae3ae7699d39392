//! Marks as sorted rows, and rows as database records. Pure.
//!
//! ```text
//! key:    batch: u64, path, NUL, kind: u8, end of the last range: u64      big endian
//! value:  up to 256 ranges, packed
//! ```

use std::io;
use std::iter::Peekable;
use std::ops::Range;
use std::rc::Rc;

use store::Record;

use super::marks::{Listed, Mark, Part, Reach};
use super::packed::Packed;

const RANGES_PER_RECORD: usize = 256;
const REACHES: [Reach; 4] = [
    Reach::Name,
    Reach::Directory,
    Reach::Directories,
    Reach::Whole,
];

/// What the range of a row means. Stored by its number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Kind {
    /// Indexes into [`REACHES`].
    Reach,
    Inodes,
    /// Bytes, in long ranges. They are kept apart, so that a coarse mark does not absorb the fine ones within it.
    Extents,
    /// Bytes.
    Blocks,
    /// Nothing.
    Names,
}

const KINDS: [Kind; 5] = [
    Kind::Reach,
    Kind::Inodes,
    Kind::Extents,
    Kind::Blocks,
    Kind::Names,
];

/// One mark. Rows sort as their keys do.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Row {
    pub(super) path: Rc<[u8]>,
    pub(super) kind: Kind,
    pub(super) start: u64,
    pub(super) end: u64,
}

/// Sorted rows, from memory or from the database.
pub(super) type Rows<'a> = Box<dyn Iterator<Item = io::Result<Row>> + 'a>;

/// The key of a record, without its batch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Key<'a> {
    pub(super) path: &'a [u8],
    pub(super) kind: Kind,
    pub(super) end: u64,
}

impl Key<'_> {
    pub(super) fn encode(self, batch: u64) -> Vec<u8> {
        [
            &batch.to_be_bytes(),
            self.path,
            &[0, self.kind as u8],
            &self.end.to_be_bytes(),
        ]
        .concat()
    }

    /// Also returns the batch.
    pub(super) fn decode(bytes: &[u8]) -> io::Result<(u64, Key<'_>)> {
        if let Some((batch, rest)) = bytes.split_first_chunk()
            && let Some(([path @ .., 0, kind], end)) = rest.split_last_chunk()
            && let Some(&kind) = KINDS.get(usize::from(*kind))
        {
            return Ok((
                u64::from_be_bytes(*batch),
                Key {
                    path,
                    kind,
                    end: u64::from_be_bytes(*end),
                },
            ));
        }
        Err(io::ErrorKind::InvalidData.into())
    }
}

impl Row {
    fn of(Mark { path, part }: Mark) -> Row {
        let reach = |reach: Reach| (Kind::Reach, 0..reach as u64 + 1);
        let (kind, Range { start, end }) = match part {
            Part::Below(below) => reach(below),
            Part::Bytes(bytes) if bytes.is_empty() => reach(Reach::Name),
            Part::Bytes(bytes) => (Kind::Extents, bytes),
            Part::Names => (Kind::Names, 0..1),
            Part::Inode(u64::MAX) => reach(Reach::Whole),
            Part::Inode(number) => (Kind::Inodes, number..number + 1),
        };
        Row {
            path: path.into(),
            kind,
            start,
            end,
        }
    }

    pub(super) fn parts(&self) -> Vec<Part> {
        match self.kind {
            Kind::Reach => REACHES
                .into_iter()
                .take(self.end as usize)
                .map(Part::Below)
                .collect(),
            Kind::Names => vec![Part::Names],
            Kind::Inodes => (self.start..self.end).map(Part::Inode).collect(),
            Kind::Extents | Kind::Blocks => vec![Part::Bytes(self.start..self.end)],
        }
    }

    fn is_like(&self, other: &Row) -> bool {
        self.kind == other.kind && self.path == other.path
    }
}

pub(super) fn of_marks(
    Listed {
        unpacked,
        mut packed,
    }: Listed,
) -> Rows<'static> {
    let mut plain: Vec<Row> = unpacked.into_iter().map(Row::of).collect();
    plain.sort();
    packed.sort_by(|one, other| one.0.cmp(&other.0));
    packed.dedup_by(|(path, ranges), (kept_path, kept)| {
        if path == kept_path {
            kept.add(ranges);
        }
        path == kept_path
    });
    let blocks = packed
        .into_iter()
        .flat_map(|(path, ranges)| of_ranges(path.into(), Kind::Blocks, ranges));
    let all = merge(vec![Box::new(plain.into_iter().map(Ok)), Box::new(blocks)]);
    // Only a faulty peer sends such a path. It names no file, and would break the order of the keys.
    Box::new(all.filter(|row| !matches!(row, Ok(row) if row.path.contains(&0))))
}

pub(super) fn of_record(record: io::Result<Record>) -> Rows<'static> {
    let decoded = record.and_then(|(key, value)| {
        let (_, key) = Key::decode(&key)?;
        Ok(of_ranges(key.path.into(), key.kind, Packed(value.into())))
    });
    decoded.unwrap_or_else(|error| Box::new(std::iter::once(Err(error))))
}

fn of_ranges(path: Rc<[u8]>, kind: Kind, ranges: Packed) -> Rows<'static> {
    Box::new(ranges.into_iter().map(move |Range { start, end }| {
        Ok(Row {
            path: Rc::clone(&path),
            kind,
            start,
            end,
        })
    }))
}

/// Takes the next row if it has the path and kind of `first`.
pub(super) fn next_like(rows: &mut Peekable<Rows<'_>>, first: &Row) -> Option<Range<u64>> {
    let row = rows
        .next_if(|row| matches!(row, Ok(row) if row.is_like(first)))?
        .ok()?;
    Some(row.start..row.end)
}

pub(super) fn into_records(batch: u64, rows: Rows<'_>) -> impl Iterator<Item = io::Result<Record>> {
    let mut rows = rows.peekable();
    std::iter::from_fn(move || {
        Some(rows.next()?.map(|first| {
            let mut end = first.end;
            let more = std::iter::from_fn(|| next_like(&mut rows, &first))
                .inspect(|range| end = range.end);
            let ranges: Packed = std::iter::once(first.start..first.end)
                .chain(more)
                .take(RANGES_PER_RECORD)
                .collect();
            (
                Key {
                    path: &first.path,
                    kind: first.kind,
                    end,
                }
                .encode(batch),
                ranges.0.into(),
            )
        }))
    })
}

/// Merges sorted sources, and joins ranges that touch. An error comes before any row that the failed source might precede.
pub(super) fn merge(sources: Vec<Rows<'_>>) -> Rows<'_> {
    let mut sources: Vec<_> = sources.into_iter().map(Iterator::peekable).collect();
    let sorted = std::iter::from_fn(move || {
        let heads = sources
            .iter_mut()
            .enumerate()
            .filter_map(|(index, rows)| Some((rows.peek()?.as_ref().ok(), index)));
        let (_, first) = heads.min()?;
        sources[first].next()
    });
    let mut sorted = sorted.peekable();
    Box::new(std::iter::from_fn(move || {
        Some(sorted.next()?.map(|mut row| {
            while let Some(Ok(next)) = sorted.next_if(
                |next| matches!(next, Ok(next) if next.start <= row.end && next.is_like(&row)),
            ) {
                row.end = row.end.max(next.end);
            }
            row
        }))
    }))
}
