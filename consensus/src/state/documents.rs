//! Documents: bytes that all members keep and that the state does not read, except for [`super::LEASE_DOCUMENT`]. The daemon keeps the settings of the console in them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Most documents of a cluster.
pub const DOCUMENTS_MAX: usize = 16;
/// Most bytes of one document. Each change of it is one entry of the log with all of them.
pub const DOCUMENT_BYTES_MAX: usize = 257 * 1024;

/// All documents, by name. None is ever removed.
pub type Documents = BTreeMap<String, Document>;

/// The present content of a document.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Document {
    /// The entry that wrote it.
    pub version: u64,
    /// The bytes.
    pub content: Vec<u8>,
}

/// What an author has done, for the history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Note {
    /// A stable name, such as `user_added`.
    pub kind: String,
    /// The facts.
    pub fields: BTreeMap<String, String>,
    /// The sentence.
    pub text: String,
}

impl Note {
    /// A note of this kind.
    #[must_use]
    pub fn new(kind: &str, fields: &[(&str, &str)], text: String) -> Note {
        let fields = fields
            .iter()
            .map(|&(name, value)| (name.to_owned(), value.to_owned()));
        Note {
            kind: kind.to_owned(),
            fields: fields.collect(),
            text,
        }
    }
}
