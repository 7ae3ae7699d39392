//! Reads the files of a set.

use std::fs::Metadata;
use std::io;
use std::path::{Path, PathBuf};

use super::{
    ATTRIBUTES, Aside, OF_DIRECTORY, OVERWRITTEN, REMOVED, REPLACED, UPDATE, changed_at_unix_ms,
    entries_of,
};

/// Why a file was saved.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Reason {
    /// Its content was about to change.
    Overwritten,
    /// It had no name on the primary.
    Removed,
    /// Only its owner, mode or extended attributes were about to change.
    Attributes,
    /// It was written on the standby during a package update.
    Update,
}

impl Reason {
    /// The subdirectory of the set, which is also the word in the API.
    pub fn word(self) -> &'static str {
        match self {
            Reason::Overwritten => OVERWRITTEN,
            Reason::Removed => REMOVED,
            Reason::Attributes => ATTRIBUTES,
            Reason::Update => UPDATE,
        }
    }
}

/// A set that is not empty.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SetSummary {
    /// Where it is.
    pub directory: PathBuf,
    /// It may have acknowledged data or manual changes, and has no saved tree that raises an alert.
    pub needs_review: bool,
    /// When one of its files was saved.
    pub at_unix_ms: u64,
}

impl Aside {
    /// Unlike [`Aside::sets`], this reads each set only up to its first file.
    ///
    /// # Errors
    /// A set cannot be read.
    pub fn summaries(&self) -> io::Result<Vec<SetSummary>> {
        let mut summaries = Vec::new();
        for since in self.epochs()? {
            let directory = self.directory_of(since);
            any_file(&directory, |_, status, _| {
                summaries.push(SetSummary {
                    directory: directory.clone(),
                    needs_review: directory.join(REPLACED).exists(),
                    at_unix_ms: changed_at_unix_ms(status),
                });
                true
            })?;
        }
        Ok(summaries)
    }
}

/// Visits the files of `set`, with their paths in the replicated directory, until `visit` returns true.
pub(super) fn any_file(
    set: &Path,
    mut visit: impl FnMut(&Path, &Metadata, Reason) -> bool,
) -> io::Result<bool> {
    for reason in [
        Reason::Removed,
        Reason::Overwritten,
        Reason::Attributes,
        Reason::Update,
    ] {
        let is_placeholder = reason == Reason::Attributes;
        let mut directories = vec![PathBuf::new()];
        while let Some(directory) = directories.pop() {
            for entry in entries_of(&set.join(reason.word()).join(&directory))? {
                let (status, path) = (entry.metadata()?, directory.join(entry.file_name()));
                let is_found = if is_placeholder && entry.file_name() == OF_DIRECTORY {
                    visit(&directory.join("."), &status, reason)
                } else if status.is_dir() {
                    directories.push(path);
                    false
                } else {
                    let is_listed = is_placeholder && set.join(OVERWRITTEN).join(&path).exists();
                    !is_listed && visit(&path, &status, reason)
                };
                if is_found {
                    return Ok(true);
                }
            }
        }
    }
    Ok(false)
}
