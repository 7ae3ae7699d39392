//! The copy's epoch on disk.

use std::path::{Path, PathBuf};

use crate::copy::sealed::{self, SealedError};
use crate::epoch::Epoch;

const FILE_NAME: &str = "epoch";
const MAGIC: &[u8; 8] = b"SKEPOCH1";

/// Why an epoch was not taken.
#[derive(Debug, thiserror::Error)]
pub enum EpochError {
    /// The copy has taken part in a newer epoch.
    #[error("epoch {given} is older than epoch {current} of this copy")]
    Stale {
        /// The epoch that was asked for.
        given: Epoch,
        /// The epoch of the copy.
        current: Epoch,
    },
    /// The file is not an epoch file, or was damaged.
    #[error("epoch file {0} is damaged; restore it or remove the copy and synchronise it again")]
    Damaged(PathBuf),
    /// Reading or writing failed.
    #[error(transparent)]
    Io(SealedError),
}

impl From<SealedError> for EpochError {
    fn from(error: SealedError) -> EpochError {
        match error {
            SealedError::Damaged(path) => EpochError::Damaged(path),
            SealedError::Io { .. } => EpochError::Io(error),
        }
    }
}

/// The durable epoch and what it is now.
#[derive(Debug)]
pub(super) struct EpochFile {
    directory: PathBuf,
    epoch: Epoch,
}

impl EpochFile {
    /// Reads the file; a missing one is epoch zero.
    pub(super) fn open(directory: &Path) -> Result<EpochFile, EpochError> {
        let epoch = match sealed::read(directory, FILE_NAME, MAGIC)? {
            Some(bytes) => {
                let damaged = |_| EpochError::Damaged(directory.join(FILE_NAME));
                Epoch(u64::from_le_bytes(
                    bytes.as_slice().try_into().map_err(damaged)?,
                ))
            }
            None => Epoch(0),
        };
        Ok(EpochFile {
            directory: directory.to_owned(),
            epoch,
        })
    }

    pub(super) fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Makes a newer epoch durable, then current.
    pub(super) fn advance(&mut self, epoch: Epoch) -> Result<(), EpochError> {
        if epoch < self.epoch {
            return Err(EpochError::Stale {
                given: epoch,
                current: self.epoch,
            });
        }
        if epoch > self.epoch {
            sealed::replace(&self.directory, FILE_NAME, MAGIC, &epoch.0.to_le_bytes())?;
            self.epoch = epoch;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn epochs_survive_a_restart_and_only_grow() {
        let dir = tempfile::tempdir().unwrap();
        let mut file = EpochFile::open(dir.path()).unwrap();
        assert_eq!(file.epoch(), Epoch(0));
        file.advance(Epoch(7)).unwrap();
        let mut file = EpochFile::open(dir.path()).unwrap();
        assert_eq!(file.epoch(), Epoch(7));
        file.advance(Epoch(7)).unwrap();
        let refused = file.advance(Epoch(6)).unwrap_err();
        assert!(
            matches!(
                refused,
                EpochError::Stale {
                    given: Epoch(6),
                    current: Epoch(7)
                }
            ),
            "{refused}"
        );
    }

    /// Goal: the file of the first release, byte for byte, stays readable.
    #[test]
    fn an_epoch_of_version_1_is_read() {
        let dir = tempfile::tempdir().unwrap();
        let mut file = *b"SKEPOCH1\x07\0\0\0\0\0\0\0\0\0\0\0";
        let checksum = crc32fast::hash(&file[..16]).to_le_bytes();
        file[16..].copy_from_slice(&checksum);
        fs::write(dir.path().join(FILE_NAME), file).unwrap();
        assert_eq!(EpochFile::open(dir.path()).unwrap().epoch(), Epoch(7));
    }

    #[test]
    fn a_damaged_file_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        EpochFile::open(dir.path())
            .unwrap()
            .advance(Epoch(7))
            .unwrap();
        for damage in [&b""[..], b"SKEPOCH1\x07\0\0\0\0\0\0\0\0\0\0\0", b"nonsense"] {
            fs::write(dir.path().join(FILE_NAME), damage).unwrap();
            assert!(matches!(
                EpochFile::open(dir.path()),
                Err(EpochError::Damaged(_))
            ));
        }
    }
}
