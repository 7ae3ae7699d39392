//! The manual against the programs: the command reference, and the commands of the README and the tutorial.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod commands;
mod install;
mod transcript;
mod walkthrough;

use std::path::{Path, PathBuf};

/// A file of the repository.
fn file(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}
