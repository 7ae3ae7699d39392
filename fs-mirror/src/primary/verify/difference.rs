//! Says in what two answers to one probe differ. Pure.

use std::ops::Range;
use std::path::PathBuf;

use rustix::fs::{FileType, major, minor};

use super::Both;
use crate::stream::probe::{Finding, ObjectStatus};

/// Byte ranges that one difference lists. The last one grows over all further ones.
const RANGES_MAX: usize = 32;

/// One way in which the copies differ at one path.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Difference {
    /// Begins with the replicated directory.
    pub path: PathBuf,
    /// What differs.
    pub aspect: Aspect,
}

impl Difference {
    /// No less than it takes in a message.
    pub(super) fn bytes(&self) -> usize {
        const FRAMING_BYTES: usize = 32;
        let Aspect {
            primary,
            secondary,
            ranges,
            ..
        } = &self.aspect;
        let texts = self.path.to_string_lossy().len() + primary.len() + secondary.len();
        texts + FRAMING_BYTES * (1 + ranges.len())
    }
}

/// What differs, with the value on each server where people can read one.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Aspect {
    /// `missing`, `extra`, `kind`, `owner`, `mode`, `time`, `size`, `target`, `xattrs`, `links`, `content` or `unreadable`.
    pub name: &'static str,
    /// The value on the primary.
    pub primary: String,
    /// The value on the secondary.
    pub secondary: String,
    /// Of `content`: the bytes, in whole pages.
    pub ranges: Vec<Range<u64>>,
}

impl Aspect {
    pub(super) fn named(name: &'static str) -> Aspect {
        Aspect {
            name,
            ..Aspect::default()
        }
    }

    pub(super) fn of<T>(
        name: &'static str,
        (ours, theirs): (T, T),
        text: impl Fn(T) -> String,
    ) -> Aspect {
        Aspect {
            name,
            primary: text(ours),
            secondary: text(theirs),
            ranges: Vec::new(),
        }
    }

    /// Adds bytes that lie behind all earlier ones.
    pub(super) fn add_range(&mut self, range: Range<u64>) {
        let is_full = self.ranges.len() == RANGES_MAX;
        match self.ranges.last_mut() {
            Some(last) if is_full || last.end == range.start => last.end = range.end,
            Some(_) | None => self.ranges.push(range),
        }
    }
}

pub(super) fn unreadable((ours, theirs): &Both) -> Option<Aspect> {
    let aspect = Aspect::of("unreadable", (ours, theirs), |finding| match finding {
        Finding::Unreadable { errno } => std::io::Error::from_raw_os_error(*errno).to_string(),
        _readable => String::new(),
    });
    (!aspect.primary.is_empty() || !aspect.secondary.is_empty()).then_some(aspect)
}

/// The differences between two answers to `Question::Status`.
pub(super) fn of_status(both: &Both) -> Vec<Aspect> {
    match both {
        (Finding::Status(ours), Finding::Status(theirs)) => of_objects(ours, theirs),
        (Finding::Status(ours), Finding::Absent | Finding::Elsewhere) => vec![Aspect {
            primary: kind(ours),
            ..Aspect::named("missing")
        }],
        (Finding::Absent, Finding::Status(theirs)) => vec![Aspect {
            secondary: kind(theirs),
            ..Aspect::named("extra")
        }],
        other => Vec::from_iter(unreadable(other)),
    }
}

fn of_objects(ours: &ObjectStatus, theirs: &ObjectStatus) -> Vec<Aspect> {
    let both = (ours, theirs);
    if kind(ours) != kind(theirs) {
        return vec![Aspect::of("kind", both, kind)];
    }
    let mut aspects = vec![
        Aspect::of("owner", both, |it| format!("{}:{}", it.owner.0, it.owner.1)),
        Aspect::of("mode", both, |it| format!("{:04o}", it.mode & 0o7777)),
        Aspect::of("time", both, |it| {
            format!("@{}.{:09}", it.mtime.0, it.mtime.1)
        }),
        Aspect::of("size", both, |it| it.size.to_string()),
        Aspect::of("target", both, |it| it.target.escape_ascii().to_string()),
    ];
    aspects.retain(|aspect| aspect.primary != aspect.secondary);
    if ours.xattrs_digest != theirs.xattrs_digest {
        aspects.push(Aspect::named("xattrs"));
    }
    aspects
}

fn kind(status: &ObjectStatus) -> String {
    let device = |kind| {
        format!(
            "{kind} device {}:{}",
            major(status.device),
            minor(status.device)
        )
    };
    match FileType::from_raw_mode(status.mode) {
        FileType::RegularFile => "file".to_owned(),
        FileType::Directory => "directory".to_owned(),
        FileType::Symlink => "symbolic link".to_owned(),
        FileType::Fifo => "pipe".to_owned(),
        FileType::Socket => "socket".to_owned(),
        FileType::CharacterDevice => device("character"),
        FileType::BlockDevice => device("block"),
        FileType::Unknown => "unknown".to_owned(),
    }
}
