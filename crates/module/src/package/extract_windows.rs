//! Writes checked entries into a new directory on Windows, whole or not at all.

use super::entry::PackageEntry;
use super::error::PackageError;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

pub(super) fn extract(entries: &[PackageEntry], into: &Path) -> Result<(), PackageError> {
    if fs::symlink_metadata(into).is_ok() {
        return Err(PackageError::Exists {
            path: into.to_owned(),
        });
    }
    let failed = |path: &Path, source| PackageError::Io {
        action: "create",
        path: path.to_owned(),
        source,
    };
    let staging =
        tempfile::tempdir_in(into.parent().unwrap_or(into)).map_err(|error| failed(into, error))?;
    for entry in entries {
        write(staging.path(), entry).map_err(|error| failed(&into.join(&entry.name), error))?;
    }
    fs::rename(staging.path(), into).map_err(|error| failed(into, error))
}

/// The second of two names that differ only in case is refused.
fn write(root: &Path, entry: &PackageEntry) -> io::Result<()> {
    if entry.name.split('/').any(is_reserved) {
        return Err(io::Error::other(
            "Windows does not allow this name; export the module on Linux",
        ));
    }
    let path = root.join(&entry.name);
    let Some(content) = entry.unpacked() else {
        return fs::create_dir(path);
    };
    let mut file = File::create_new(path)?;
    file.write_all(&content)?;
    file.sync_all()
}

/// Windows takes these for a device, a stream of another file, or a shorter name.
fn is_reserved(name: &str) -> bool {
    let stem = name
        .split('.')
        .next()
        .unwrap_or(name)
        .trim_end()
        .to_ascii_uppercase();
    let is_port = stem
        .strip_suffix(char::is_numeric)
        .is_some_and(|it| ["COM", "LPT"].contains(&it));
    is_port
        || ["AUX", "CON", "CONIN$", "CONOUT$", "NUL", "PRN"].contains(&stem.as_str())
        || name.contains(':')
        || name.ends_with(['.', ' '])
}
