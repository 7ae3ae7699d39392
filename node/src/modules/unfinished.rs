//! A mirror module whose `<replicated dir="">` is still to be filled in. It is installed, and nothing of it runs.
//!
//! The members of every release refuse a record without a directory, so the record names a placeholder that no configuration can name.

use consensus::state::{MirrorRecord, ModuleName};

const PLACEHOLDERS: &str = "/dev/null/";

pub(crate) const WHY: &str =
    "dir of <replicated> is empty: write the directory of the application's data there";

pub(crate) fn placeholder(module: &ModuleName) -> String {
    format!("{PLACEHOLDERS}{module}")
}

pub(crate) fn is_unfinished(record: &MirrorRecord) -> bool {
    record
        .directories
        .iter()
        .any(|each| each.starts_with(PLACEHOLDERS))
}

/// The commands that fill the directory in.
pub(crate) fn next(module: &ModuleName) -> String {
    format!(
        "skcli module config {module} --export DIR && vi DIR/conf/userconfig.xml && skcli module config {module} DIR"
    )
}
