//! Small files that must survive a power cut.

use std::fs;
use std::io::{self, Write as _};
use std::path::Path;

/// Replaces a small file so that after a power cut it holds the old or the new content, whole.
///
/// # Errors
/// The old content stands.
pub(crate) fn replace_durably(path: &Path, content: &[u8]) -> io::Result<()> {
    let directory = path.parent().unwrap_or(Path::new("."));
    let fresh = path.with_extension("new");
    store::reserve::make_room(directory);
    let mut file = fs::File::create(&fresh)?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(&fresh, path)?;
    fs::File::open(directory)?.sync_all()
}

/// Removes a file unless it is already gone. It does not sync the directory.
pub(crate) fn remove_if_exists(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}
