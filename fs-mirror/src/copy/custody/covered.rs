//! The gaps during which nobody can have changed the copy through its path: the same cover stayed on, or a [`ChangeWatch`] saw nothing.

use serde::{Deserialize, Serialize};

use super::{Custody, Foreign, Gap, limit};
use crate::Copy;
use crate::copy::{ChangeWatch, mount_table};

/// Kept in the run directory, so it needs no disk and ends with the boot. One that cannot be read counts as empty.
#[derive(Default, PartialEq, Debug, Serialize, Deserialize)]
struct CoverNote {
    /// The id of the cover during the last use.
    cover: Option<u32>,
    gaps: Vec<Gap>,
}

impl Custody {
    /// Valid while the copy is in use.
    pub(in crate::copy) fn were_covered(&self, foreign: &Foreign) -> bool {
        let state = self.0.state.lock();
        foreign.gaps.iter().all(|gap| state.covered.contains(gap))
    }
}

impl Copy {
    /// Call it before the cover is removed for a script. If the kernel cannot watch this file system, the next resync searches the copy.
    pub fn watch_changes(&self) {
        let mut watch = self.watch.lock();
        if watch.is_none() && !self.is_nested() {
            *watch = ChangeWatch::start(&self.directory, self.root()).ok();
        }
    }

    /// True if it is known without a search that the copy has no offline change.
    pub fn is_untouched(&self) -> bool {
        let (note, past) = (self.cover_note(), self.custody.past_gaps());
        !self.custody.is_by_hand()
            && self.has_cover_held(&note)
            && past.gaps.iter().all(|gap| note.gaps.contains(gap))
    }

    /// Begins a use, and records the gap that it closes.
    pub(in crate::copy) fn close_gap(&self, leads: bool) {
        let (mut unexamined, mut note) = (self.unmarked.unexamined.lock(), self.cover_note());
        let gap = self.custody.begin(leads);
        unexamined.gaps.extend(gap);
        limit(&mut unexamined.gaps);
        // Neither a new copy nor a clock that was set back can wait for the deferred search.
        note.gaps.extend(
            gap.filter(|gap| {
                i64::MIN < gap.from && gap.from <= gap.to && self.has_cover_held(&note)
            }),
        );
        let past = self.custody.past_gaps();
        note.gaps
            .retain(|gap| past.gaps.contains(gap) || unexamined.gaps.contains(gap));
        note.cover = mount_table::cover_id(self.outermost());
        if let Ok(content) = postcard::to_stdvec(&note)
            && let Err(error) = std::fs::write(self.mounted_note.with_extension("cover"), content)
        {
            tracing::debug!(%error, "could not record the cover");
        }
        self.custody.0.state.lock().covered = note.gaps;
        *self.watch.lock() = None;
    }

    fn has_cover_held(&self, note: &CoverNote) -> bool {
        let cover = match &mut *self.watch.lock() {
            Some(watch) => watch.cover(self.root()),
            None => mount_table::cover_id(self.outermost()),
        };
        cover.is_some() && cover == note.cover
    }

    fn cover_note(&self) -> CoverNote {
        let content = std::fs::read(self.mounted_note.with_extension("cover")).unwrap_or_default();
        postcard::from_bytes(&content).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sample_of_a_cover_note_opens() {
        let note = CoverNote {
            cover: Some(9),
            gaps: vec![Gap { from: 3, to: 5 }],
        };
        assert_eq!(postcard::from_bytes(&[1, 9, 1, 6, 10]), Ok(note));
    }
}
