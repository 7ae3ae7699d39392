//! What is known about the gaps of a copy: during which the cover stayed on, and which a resync has dealt with.
//!
//! Both notes only save work. One that is missing or damaged counts as empty.

use std::path::Path;

use super::{Custody, Foreign, Gap, limit};
use crate::copy::sealed;

const EXAMINED: &str = "examined";
const EXAMINED_MAGIC: &[u8; 8] = b"SKEXAMI1";

impl Foreign {
    fn of(gaps: Vec<Gap>) -> Foreign {
        Foreign {
            gaps,
            forgotten: None,
        }
    }

    pub(in crate::copy) fn remove(&mut self, other: &Foreign) {
        self.gaps.retain(|gap| !other.gaps.contains(gap));
    }
}

impl Custody {
    /// The closed gaps since the copies were last equal.
    pub(in crate::copy) fn past_gaps(&self) -> Foreign {
        Foreign::of(self.0.state.lock().record.gaps.clone())
    }

    /// Makes the changes of these gaps foreign again.
    pub(in crate::copy) fn restore(&self, foreign: &Foreign) {
        let gaps = &mut self.0.state.lock().record.gaps;
        if gaps.is_empty() && !foreign.is_of_new_copy() {
            gaps.clone_from(&foreign.gaps);
        }
    }

    /// The gaps that the previous daemon has left to be searched.
    pub(in crate::copy) fn unexamined(&self) -> Foreign {
        let mut gaps = self.past_gaps();
        gaps.remove(&self.examined());
        gaps
    }

    fn examined(&self) -> Foreign {
        let content = sealed::read(&self.0.directory, EXAMINED, EXAMINED_MAGIC)
            .ok()
            .flatten();
        Foreign::of(postcard::from_bytes(&content.unwrap_or_default()).unwrap_or_default())
    }

    pub(in crate::copy) fn record_examined(&self, examined: &Foreign) {
        if self.examined() != *examined
            && let Ok(content) = postcard::to_stdvec(&examined.gaps)
            && let Err(error) =
                sealed::replace(&self.0.directory, EXAMINED, EXAMINED_MAGIC, &content)
        {
            tracing::debug!(%error, "the next daemon will search for offline changes again");
        }
    }

    /// Begins a use, and adds the gap that it closes to `unexamined`. That gap was covered if the previous use had the same `cover`.
    /// `note` is a file in the run directory, so this waits for no disk.
    pub(in crate::copy) fn begin_below(
        &self,
        cover: Option<u32>,
        note: &Path,
        leads: bool,
        unexamined: &mut Foreign,
    ) {
        let gap = self.begin(leads);
        unexamined.gaps.extend(gap);
        limit(&mut unexamined.gaps);
        let stored = std::fs::read(note).unwrap_or_default();
        let (previous, mut covered): (Option<u32>, Vec<Gap>) =
            postcard::from_bytes(&stored).unwrap_or_default();
        let is_plain = |gap: &Gap| i64::MIN < gap.from && gap.from <= gap.to;
        covered.extend(gap.filter(|gap| cover.is_some() && cover == previous && is_plain(gap)));
        let past = self.past_gaps();
        covered.retain(|gap| past.gaps.contains(gap) || unexamined.gaps.contains(gap));
        if let Ok(content) = postcard::to_stdvec(&(cover, &covered))
            && let Err(error) = std::fs::write(note, content)
        {
            tracing::debug!(%error, "could not write {}", note.display());
        }
        self.0.state.lock().covered = covered;
    }

    /// True when nobody could reach the directory by its path during any of these gaps.
    pub(in crate::copy) fn were_covered(&self, foreign: &Foreign) -> bool {
        let state = self.0.state.lock();
        foreign.gaps.iter().all(|gap| state.covered.contains(gap))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sample_of_examined_gaps_opens() {
        let directory = tempfile::tempdir().unwrap();
        sealed::replace(directory.path(), "examined", b"SKEXAMI1", &[1, 6, 10]).unwrap();
        let examined = Custody::open(directory.path(), true).examined();
        assert_eq!(examined.gaps, [Gap { from: 3, to: 5 }]);
    }
}
