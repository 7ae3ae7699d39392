//! Small files whose content or absence must survive a power cut.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use serde::Serialize;
use serde::de::DeserializeOwned;

/// A file that is replaced as a whole. All methods block, and a change is durable on return.
///
/// Only a missing file reads as `None`. One that is unreadable or damaged is an error, and its owner decides what that means.
#[derive(Clone, Debug)]
pub struct StateFile {
    path: PathBuf,
    mode: u32,
}

impl StateFile {
    /// A file that only its owner can read.
    pub fn new(path: impl Into<PathBuf>) -> StateFile {
        StateFile {
            path: path.into(),
            mode: 0o600,
        }
    }

    /// The same file with other permissions.
    #[must_use]
    pub fn with_mode(self, mode: u32) -> StateFile {
        StateFile { mode, ..self }
    }

    /// Its path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether it exists.
    pub fn exists(&self) -> io::Result<bool> {
        self.path.try_exists()
    }

    /// Its content.
    pub fn read(&self) -> io::Result<Option<Vec<u8>>> {
        unless_missing(fs::read(&self.path))
    }

    /// Its text as a value, without surrounding white space.
    pub fn parse<T: FromStr>(&self) -> io::Result<Option<T>> {
        self.decode(|bytes| str::from_utf8(bytes).ok()?.trim().parse().ok())
    }

    /// Its content as JSON.
    pub fn read_json<T: DeserializeOwned>(&self) -> io::Result<Option<T>> {
        self.decode(|bytes| serde_json::from_slice(bytes).ok())
    }

    fn decode<T>(&self, decode: impl Fn(&[u8]) -> Option<T>) -> io::Result<Option<T>> {
        let damaged = || {
            io::Error::new(
                io::ErrorKind::InvalidData,
                format!("{} is damaged", self.path.display()),
            )
        };
        self.read()?
            .map(|it| decode(&it).ok_or_else(damaged))
            .transpose()
    }

    /// Replaces it. After an error or a power cut it has the old content or the new one. On a full disk it uses the reserve.
    pub fn write(&self, content: impl AsRef<[u8]>) -> io::Result<()> {
        let mut new = self.path.clone().into_os_string();
        new.push(".new");
        crate::reserve::make_room(self.directory());
        let mut file = File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(self.mode)
            .open(&new)?;
        file.write_all(content.as_ref())?;
        file.sync_all()?;
        fs::rename(&new, &self.path)?;
        self.sync_directory()
    }

    /// Replaces it with `value` as JSON.
    pub fn write_json(&self, value: &impl Serialize) -> io::Result<()> {
        self.write(serde_json::to_vec(value)?)
    }

    /// Removes it if it exists.
    pub fn remove(&self) -> io::Result<()> {
        unless_missing(fs::remove_file(&self.path))?.map_or(Ok(()), |()| self.sync_directory())
    }

    fn directory(&self) -> &Path {
        self.path.parent().unwrap_or(Path::new("."))
    }

    fn sync_directory(&self) -> io::Result<()> {
        File::open(self.directory())?.sync_all()
    }
}

/// `None` instead of the error of a missing file.
pub fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn only_a_missing_file_reads_as_none() {
        let directory = tempfile::tempdir().unwrap();
        let file = StateFile::new(directory.path().join("number"));
        file.write("7\n").unwrap();
        assert_eq!(file.parse().unwrap(), Some(7));
        assert_eq!(file.path().metadata().unwrap().mode() & 0o777, 0o600);
        file.write("seven").unwrap();
        assert!(file.parse::<u8>().is_err() && file.read_json::<u8>().is_err());
        let unreachable = StateFile::new(file.path().join("below"));
        assert!(unreachable.read().is_err() && unreachable.exists().is_err());
        for _ in 0..2 {
            file.remove().unwrap();
            assert_eq!(file.read().unwrap(), None);
        }
    }
}
