//! The questions of a verification, and their answers. Both copies answer the same question. New variants go to the end.

use serde::{Deserialize, Serialize};

/// Probes in one notice, and names in one answer. So many fit a frame with the longest paths and link targets.
pub(crate) const PROBES_MAX: usize = 128;
/// The bytes of a file that one probe covers.
pub(crate) const PROBE_BYTES_MAX: u64 = 1 << 20;
/// The unit in which content is found to differ.
pub(crate) const PAGE_BYTES: u64 = 4096;

/// A question about the object at a path below the replicated directory.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Probe {
    pub(crate) path: Vec<u8>,
    pub(crate) question: Question,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Question {
    Status,
    /// The names of a directory, from a position that this copy has given; 0 is the beginning.
    Names {
        from: i64,
    },
    /// One digest of these bytes.
    Content {
        offset: u64,
        length: u64,
    },
    /// A digest for each page of these bytes.
    Pages {
        offset: u64,
        length: u64,
    },
    /// Whether this other path leads to the same file.
    LinkedTo(Vec<u8>),
}

/// The answer of one copy.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Finding {
    /// Nothing that is replicated has this path, or the question does not fit its kind.
    Absent,
    /// Another file system is mounted there.
    Elsewhere,
    Unreadable {
        errno: i32,
    },
    Status(ObjectStatus),
    Names {
        names: Vec<Vec<u8>>,
        next: Option<i64>,
    },
    Digests(Vec<u128>),
    Linked(bool),
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct ObjectStatus {
    /// Kind and permissions.
    pub(crate) mode: u32,
    pub(crate) owner: (u32, u32),
    pub(crate) mtime: (i64, i64),
    /// 0 unless it is a regular file.
    pub(crate) size: u64,
    pub(crate) device: u64,
    pub(crate) target: Vec<u8>,
    pub(crate) xattrs_digest: u128,
    /// Differs between equal copies.
    pub(crate) inode: u64,
    /// May differ between equal copies, because it counts names outside the directory.
    pub(crate) links: u64,
}

impl Question {
    pub(crate) fn about(self, path: &[u8]) -> Probe {
        Probe {
            path: path.to_vec(),
            question: self,
        }
    }
}

/// True when the answers to these probes fit one frame.
pub(crate) fn is_answerable(probes: &[Probe]) -> bool {
    let lists = |probe: &Probe| matches!(probe.question, Question::Names { .. });
    probes.len() == 1 || (probes.len() <= PROBES_MAX && !probes.iter().any(lists))
}
