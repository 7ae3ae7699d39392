//! Which gaps of a copy a resync has dealt with. The note only saves work: if it is missing or damaged, they are searched again.

use super::{Custody, Foreign, Gap};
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
