//! Reads the marks of journal format 2: one [`Listed`] in postcard, split over the records of a sealed database.

use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::database::{check_space, path_of};
use super::marks::Listed;

/// Identifies the database. Stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Sealed {
    pub(super) id: u64,
    seal: [u128; 2],
    /// The length of all its values.
    bytes: u64,
}

impl Sealed {
    pub(super) fn read(self, state_dir: &Path) -> io::Result<Listed> {
        check_space(state_dir, self.bytes)?;
        let mut content = Vec::new();
        store::read_sealed(
            &path_of(state_dir, self.id),
            &path_of(state_dir, rand::random()),
            store::Seal(self.seal),
            |_, value| content.extend_from_slice(value),
        )?;
        postcard::from_bytes(&content).map_err(io::Error::other)
    }
}
