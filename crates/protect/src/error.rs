//! The error of this crate. It travels between processes and servers.

use std::fmt::Display;
use std::path::Path;

use serde::{Deserialize, Serialize};

/// The result of everything in this crate.
pub type Result<T> = std::result::Result<T, Error>;

/// Why something was not done. It never quotes the content of a file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, thiserror::Error)]
#[error("{why}")]
pub struct Error {
    /// The reason.
    pub why: String,
    /// What the operator can do; may be empty.
    pub next: String,
}

impl Error {
    /// An error with its remedy.
    pub fn new(why: impl Into<String>, next: impl Into<String>) -> Error {
        Error {
            why: why.into(),
            next: next.into(),
        }
    }
}

impl From<program::Error> for Error {
    fn from(error: program::Error) -> Error {
        Error::new(error.to_string(), "")
    }
}

pub(crate) trait Context<T> {
    fn at(self, action: &str, path: impl AsRef<Path>) -> Result<T>;
}

impl<T, E: Display> Context<T> for std::result::Result<T, E> {
    fn at(self, action: &str, path: impl AsRef<Path>) -> Result<T> {
        self.map_err(|error| {
            Error::new(
                format!("could not {action} {}: {error}", path.as_ref().display()),
                "",
            )
        })
    }
}
