//! The renames that the secondary has missed, so that it can move what it has instead of getting it again. Pure.
//!
//! They are hints. The secondary marks what it moves, so one that is missing or wrong costs only bytes.

use serde::{Deserialize, Serialize};

use super::marks::{Marks, Part};

/// When there are more, those of the smallest files are left out.
pub(crate) const RENAMES_MAX: usize = 4096;
/// A smaller file is simply sent again.
pub(crate) const MOVED_BYTES_MIN: u64 = 64 << 10;

/// Two paths below the replicated directory, as they were at the time of the rename. Sent.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Rename {
    pub(crate) from: Vec<u8>,
    pub(crate) to: Vec<u8>,
}

/// What the secondary is told of a rename. Sent.
#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Hint {
    pub(crate) rename: Rename,
    /// So many directories on the way to the new name were there at the checkpoint. A secondary that lacks one is damaged, and would
    /// hide that by making it.
    pub(crate) old_parents: usize,
}

impl Hint {
    /// `marks` are those of the primary. Without them everything is compared anyway.
    pub(crate) fn new(rename: Rename, marks: Option<&Marks>) -> Hint {
        let to = &rename.to;
        let is_old =
            |end: &usize| marks.is_some_and(|marks| !marks.covers(&to[..*end], &Part::WHOLE));
        let ends = (0..to.len()).filter(|at| to[*at] == b'/');
        let old_parents = ends.take_while(is_old).count();
        Hint {
            rename,
            old_parents,
        }
    }
}

/// A rename, and what decides whether it is kept. Stored.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Missed {
    pub(crate) rename: Rename,
    /// The size of a file; `u64::MAX` for a directory.
    pub(crate) bytes: u64,
    pub(crate) is_exchange: bool,
}

/// In the order in which they were made.
#[derive(Clone, Debug, Default)]
pub(crate) struct Renames {
    pub(super) missed: Vec<Missed>,
    /// The database has earlier ones, from the previous run of the daemon.
    pub(super) needs_restore: bool,
}

impl Renames {
    pub(crate) fn note(&mut self, new: Missed) {
        if !new.is_exchange && self.is_vacated(&new.rename.from) {
            return;
        }
        let new = match self.missed.pop_if(|last| last.is_continued_by(&new)) {
            Some(last) if last.rename.from == new.rename.to => return,
            Some(mut last) => {
                last.rename.to = new.rename.to;
                last
            }
            None => new,
        };
        self.missed.push(new);
        if self.missed.len() > RENAMES_MAX {
            // Of equal ones the newest, whose object the secondary is least likely to have.
            let newest_first = self.missed.iter().enumerate().rev();
            if let Some((least, _)) = newest_first.min_by_key(|(_, missed)| missed.bytes) {
                self.missed.remove(least);
            }
        }
    }

    /// Those whose new name `exists`, and those that they build on. Another one would only move away what may still be of use where
    /// it is.
    pub(crate) fn useful(&self, exists: impl Fn(&[u8]) -> bool) -> Vec<Rename> {
        let mut kept: Vec<&Missed> = Vec::new();
        for missed in self.missed.iter().rev() {
            let to = missed.rename.to.as_slice();
            if exists(to) || kept.iter().any(|later| later.takes_from(to)) {
                kept.push(missed);
            }
        }
        let oldest_first = kept.iter().rev();
        oldest_first.map(|missed| missed.rename.clone()).collect()
    }

    pub(crate) fn clear(&mut self) {
        *self = Renames::default();
    }

    pub(super) fn restore(&mut self, stored: Vec<Missed>) {
        if std::mem::take(&mut self.needs_restore) {
            for later in std::mem::replace(&mut self.missed, stored) {
                self.note(later);
            }
        }
    }

    /// True when an earlier rename has moved away what the secondary has under this path. What has the path now is new.
    fn is_vacated(&self, path: &[u8]) -> bool {
        let verdict = |missed: &Missed| {
            if overlap(path, &missed.rename.to) {
                return Some(false);
            }
            is_within(path, &missed.rename.from).then_some(!missed.is_exchange)
        };
        self.missed.iter().rev().find_map(verdict) == Some(true)
    }
}

impl Missed {
    /// True when this moves what has the path, or a part of it.
    fn takes_from(&self, path: &[u8]) -> bool {
        overlap(path, &self.rename.from) || (self.is_exchange && overlap(path, &self.rename.to))
    }

    /// True when one rename does the work of both.
    fn is_continued_by(&self, next: &Missed) -> bool {
        let (from, to) = (&self.rename.from, &next.rename.to);
        let is_nested = from != to && overlap(from, to);
        self.rename.to == next.rename.from && !self.is_exchange && !next.is_exchange && !is_nested
    }
}

fn overlap(one: &[u8], other: &[u8]) -> bool {
    is_within(one, other) || is_within(other, one)
}

/// True for `top` itself too.
fn is_within(path: &[u8], top: &[u8]) -> bool {
    matches!(path.strip_prefix(top), Some([] | [b'/', ..]))
}

#[cfg(test)]
impl Renames {
    pub(crate) fn note_paths(&mut self, from: &str, to: &str, bytes: u64) {
        let (from, to) = (from.as_bytes().to_vec(), to.as_bytes().to_vec());
        self.note(Missed {
            rename: Rename { from, to },
            bytes,
            is_exchange: false,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(renames: &Renames, exists: impl Fn(&[u8]) -> bool) -> Vec<String> {
        let show = |rename: &Rename| {
            let (from, to) = (rename.from.escape_ascii(), rename.to.escape_ascii());
            format!("{from}>{to}")
        };
        renames.useful(exists).iter().map(show).collect()
    }

    fn noted(made: &str) -> Renames {
        let mut renames = Renames::default();
        for (from, to) in made.split(' ').filter_map(|one| one.split_once('>')) {
            renames.note_paths(from, to, 1);
        }
        renames
    }

    #[test]
    fn chains_are_folded_and_new_objects_are_left_out() {
        for (made, kept) in [
            ("a>b b>c", "a>c"),
            ("a>b b>a", ""),
            ("a>b b>a/old", "a>b b>a/old"),
            ("new>f new>f new>f", "new>f"),
            ("a>b a/f>g ab>c", "a>b ab>c"),
            ("a>b c>a/c a>e", "a>b c>a/c a>e"),
            ("1>2 0>1 1>2 0>1", "1>2 0>2"),
            ("a>t b>a t>b", "a>t b>a t>b"),
        ] {
            assert_eq!(shown(&noted(made), |_| true).join(" "), kept, "{made}");
        }
    }

    #[test]
    fn a_rename_to_a_name_that_is_gone_is_kept_only_for_a_later_one() {
        for (made, existing, kept) in [
            ("cur>old new>cur", "cur", "new>cur"),
            ("a>b b/f>g", "g", "a>b b/f>g"),
            ("f>d/f d>e", "e", "f>d/f d>e"),
            ("a>b b/f>g", "a", ""),
            ("b/f>g a>b", "g", "b/f>g"),
        ] {
            let found = shown(&noted(made), |path| path == existing.as_bytes());
            assert_eq!(found.join(" "), kept, "{made}");
        }
    }

    #[test]
    fn temporary_files_push_out_no_directory() {
        let mut renames = Renames::default();
        renames.note_paths("early", "first", u64::MAX);
        for number in 0..RENAMES_MAX + 10 {
            renames.note_paths(&format!("tmp{number}"), "f", MOVED_BYTES_MIN);
        }
        renames.note_paths("late", "last", u64::MAX);
        let kept = shown(&renames, |_| true);
        assert_eq!(kept.len(), RENAMES_MAX);
        assert_eq!(kept[0], "early>first");
        assert_eq!(kept[RENAMES_MAX - 1], "late>last");
    }
}
