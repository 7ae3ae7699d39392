//! The names of the directories of a module, on the wire and in the state directory. Directories count from 0, in the order of the
//! configuration.

use std::ffi::OsStr;
use std::fmt;
use std::path::{Path, PathBuf};

const STATE_PREFIX: &str = "directory-";

/// The name in a greeting: `db` for the first directory of the module `db`, then `db/1`. No module has a slash in its name, so a server
/// that knows only one directory refuses the others.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StreamName<'a> {
    /// The name of the module.
    pub module: &'a str,
    /// The number of the directory.
    pub directory: usize,
}

impl StreamName<'_> {
    /// Takes a name apart. A text without a number is the name of a module as a whole.
    pub fn of(text: &str) -> StreamName<'_> {
        let parts = text.split_once('/');
        let parts = parts.and_then(|(module, number)| Some((module, number.parse().ok()?)));
        let (module, directory) = parts.unwrap_or((text, 0));
        StreamName { module, directory }
    }
}

impl fmt::Display for StreamName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.directory {
            0 => f.write_str(self.module),
            directory => write!(f, "{}/{directory}", self.module),
        }
    }
}

/// The state directory of replicated directory number `directory`.
pub fn state_of_directory(module_dir: &Path, directory: usize) -> PathBuf {
    match directory {
        0 => module_dir.to_owned(),
        _ => module_dir.join(format!("{STATE_PREFIX}{directory}")),
    }
}

/// True when this entry of a module's state directory belongs to one of its further directories.
pub fn is_state_of_directory(name: &OsStr) -> bool {
    name.as_encoded_bytes().starts_with(STATE_PREFIX.as_bytes())
}
