//! The files of an identity: private, and replaced as a whole or not at all.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;

use store::StateFile;

use super::SecurityError;

pub(super) const IDENTITY: &str = "identity.json";
pub(super) const AUTHORITY_CERTIFICATE: &str = "ca.crt";
pub(super) const AUTHORITY_KEY: &str = "ca.key";
pub(super) const CERTIFICATE: &str = "server.crt";
pub(super) const KEY: &str = "server.key";

/// Files of an identity are never larger, so a larger one is not ours.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Makes the folder and gives only its owner access, whatever its permissions were.
pub(super) fn make_folder(folder: &Path) -> Result<(), SecurityError> {
    let made = DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(folder)
        .and_then(|()| fs::set_permissions(folder, fs::Permissions::from_mode(0o700)));
    made.map_err(SecurityError::io("create folder", folder))
}

/// Writes `folder/name` durably: after a power loss the file has the old content or the new one.
pub fn write(folder: &Path, name: &str, content: &[u8]) -> Result<(), SecurityError> {
    let path = folder.join(name);
    StateFile::new(&path)
        .write(content)
        .map_err(SecurityError::io("write", &path))
}

/// The text of `folder/name`; `None` when there is no such file.
pub(super) fn read(folder: &Path, name: &str) -> Result<Option<String>, SecurityError> {
    let path = folder.join(name);
    let mut text = String::new();
    match File::open(&path) {
        Ok(file) => file
            .take(FILE_BYTES_MAX)
            .read_to_string(&mut text)
            .map_err(SecurityError::io("read", &path))?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(SecurityError::io("read", &path)(error)),
    };
    Ok(Some(text))
}

/// The text of a file that must exist.
pub(super) fn require(folder: &Path, name: &str) -> Result<String, SecurityError> {
    read(folder, name)?.ok_or_else(|| {
        SecurityError::io("read", &folder.join(name))(io::ErrorKind::NotFound.into())
    })
}
