//! The dialogue about journals and probes. A notice has its place in the order of the stream, but no number: its answer may take minutes,
//! and no change waits for it. Only `ProbeInOrder` holds later changes back until it is answered. New variants go to the end.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::journal::CheckpointId;
use crate::journal::marks::Mark;
use crate::journal::renames::Hint;
use crate::stream::outbox::Outbox;
use crate::stream::probe::{Finding, Probe};
use crate::stream::wire::{Message, WireError, tag};

/// Marks in one notice. So many fit a frame with the longest paths.
pub(crate) const MARKS_IN_NOTICE_MAX: usize = 64;
/// The same for renames, which have two paths.
pub(crate) const RENAMES_IN_NOTICE_MAX: usize = MARKS_IN_NOTICE_MAX / 2;

/// From the primary.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ToSecondary {
    /// Begins a resync: the primary has marks since these checkpoints, and asks for those of the secondary.
    AskMarks(Vec<CheckpointId>),
    /// The primary has everything before this notice on its disk.
    Checkpoint(CheckpointId),
    /// A verification asks. Changes go on while the secondary looks.
    Probes(Vec<Probe>),
    /// The same at this point of the order: after every change before it, and before every later one.
    ProbeInOrder(Probe),
    /// Comes before a `Bind` or an `Entry`. The secondary refuses it unless it has the object.
    Expect(Expected),
    /// Comes before `AskMarks`: some renames that the secondary has missed, which it may follow.
    Renames(Vec<Hint>),
    /// A checkpoint during a resync. The journal of the primary has marks for all that is still to be compared.
    ResumePoint(CheckpointId),
    /// Precedes the first change of a resync: every change of the primary's copy has passed the mount since both were equal. Without
    /// it, the secondary saves all that it replaces (R24).
    Supersedes,
    /// Sent in its place: the time since which that is true, by the clock of the primary.
    Origin(i64),
}

/// What the secondary has under a name unless its copy is damaged, because no journal has marked it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Expected {
    /// The number of the directory.
    pub(crate) parent: u64,
    pub(crate) name: Vec<u8>,
    /// As in `st_mode`. Only the kind counts.
    pub(crate) mode: u32,
    /// The least size of a regular file; 0 for other kinds.
    pub(crate) size_min: u64,
}

/// From the secondary.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ToPrimary {
    /// Some of its marks.
    Marks(Vec<Mark>),
    /// These were all its marks since this checkpoint. `None`: everything must be compared.
    MarksEnd(Option<CheckpointId>),
    /// The answer to `Checkpoint`.
    Checkpointed { id: CheckpointId, is_durable: bool },
    /// It is about to stop, and asks for a checkpoint.
    Leaving,
    /// One answer for each probe.
    Findings(Vec<Finding>),
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, WireError> {
    postcard::from_bytes(bytes).map_err(|_| WireError::Truncated(tag::NOTICE))
}

impl Outbox {
    /// Sends a notice after everything that was appended before. Does not block.
    pub(crate) fn notify(&self, notice: &impl Serialize) {
        self.append_notice(notice);
        self.wake_pulse();
    }

    /// The same for one that goes out with the next change.
    pub(crate) fn append_notice(&self, notice: &impl Serialize) {
        let bytes = postcard::to_stdvec(notice).expect("a notice has only numbers and lists");
        self.append(0, &Message::Notice(&bytes));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journal::marks::Part;
    use crate::journal::renames::Rename;

    #[test]
    fn samples_of_version_3_are_understood() {
        assert!(
            matches!(decode(&[0, 1, 7]), Ok(ToSecondary::AskMarks(ids)) if ids == [CheckpointId(7)])
        );
        assert!(matches!(
            decode(&[1, 7]),
            Ok(ToSecondary::Checkpoint(CheckpointId(7)))
        ));
        let mark = Mark {
            path: b"f".to_vec(),
            part: Part::Bytes(2..5),
        };
        assert!(
            matches!(decode(&[0, 1, 1, b'f', 0, 2, 5]), Ok(ToPrimary::Marks(marks)) if marks == [mark])
        );
        assert!(matches!(decode(&[1, 0]), Ok(ToPrimary::MarksEnd(None))));
        assert!(matches!(
            decode(&[2, 7, 1]),
            Ok(ToPrimary::Checkpointed {
                id: CheckpointId(7),
                is_durable: true
            })
        ));
        assert!(matches!(decode(&[3]), Ok(ToPrimary::Leaving)));
    }

    #[test]
    fn the_sample_of_version_4_is_understood() {
        let expected = Expected {
            parent: 1,
            name: b"f".to_vec(),
            mode: 0o100_000,
            size_min: 9,
        };
        let sample = [4, 1, 1, b'f', 0x80, 0x80, 2, 9];
        assert!(matches!(decode(&sample), Ok(ToSecondary::Expect(found)) if found == expected));
    }

    #[test]
    fn the_sample_of_version_5_is_understood() {
        let rename = Rename {
            from: b"a".to_vec(),
            to: b"d/b".to_vec(),
        };
        let hint = Hint {
            rename,
            old_parents: 1,
        };
        let sample = [5, 1, 1, b'a', 3, b'd', b'/', b'b', 1];
        assert!(matches!(decode(&sample), Ok(ToSecondary::Renames(found)) if found == [hint]));
    }

    #[test]
    fn the_sample_of_version_7_is_understood() {
        assert!(matches!(decode(&[7]), Ok(ToSecondary::Supersedes)));
        assert!(matches!(decode(&[8, 6]), Ok(ToSecondary::Origin(3))));
    }

    #[test]
    fn the_samples_of_version_6_are_understood() {
        assert!(matches!(
            decode(&[6, 7]),
            Ok(ToSecondary::ResumePoint(CheckpointId(7)))
        ));
        let mark = Mark {
            path: b"d".to_vec(),
            part: Part::Names,
        };
        assert!(
            matches!(decode(&[0, 1, 1, b'd', 3]), Ok(ToPrimary::Marks(marks)) if marks == [mark])
        );
    }
}
