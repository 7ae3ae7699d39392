//! Small files that must be whole or as they were: magic with version, content, checksum. Replaced by write, fsync, rename and fsync of
//! the directory.

use std::io;
use std::path::{Path, PathBuf};

use store::StateFile;

const MAGIC_BYTES: usize = 8;
const CHECKSUM_BYTES: usize = 4;

/// Why a file was not read or replaced.
#[derive(Debug, thiserror::Error)]
pub enum SealedError {
    /// The file is another one, or was damaged.
    #[error("{0} is damaged")]
    Damaged(PathBuf),
    /// Reading or writing failed.
    #[error("{action} {path}")]
    Io {
        /// What failed.
        action: &'static str,
        /// On which path.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
}

impl SealedError {
    /// For `map_err`.
    pub(super) fn io<E: Into<io::Error>>(
        action: &'static str,
        path: impl AsRef<Path>,
    ) -> impl Fn(E) -> SealedError {
        move |error| SealedError::Io {
            action,
            path: path.as_ref().to_owned(),
            source: error.into(),
        }
    }
}

/// The content of `name` in `directory`; `None` when there is no such file.
pub(super) fn read(
    directory: &Path,
    name: &str,
    magic: &[u8; MAGIC_BYTES],
) -> Result<Option<Vec<u8>>, SealedError> {
    let path = directory.join(name);
    let sealed = StateFile::new(&path)
        .read()
        .map_err(SealedError::io("read", &path))?;
    let content = sealed.map(|bytes| unseal(&bytes, magic).map(<[u8]>::to_vec));
    content
        .map(|it| it.ok_or(SealedError::Damaged(path)))
        .transpose()
}

/// Durable on return.
pub(super) fn replace(
    directory: &Path,
    name: &str,
    magic: &[u8; MAGIC_BYTES],
    content: &[u8],
) -> Result<(), SealedError> {
    let file = StateFile::new(directory.join(name));
    file.write(seal(magic, content))
        .map_err(SealedError::io("write", file.path()))
}

fn seal(magic: &[u8; MAGIC_BYTES], content: &[u8]) -> Vec<u8> {
    let mut bytes = [magic, content].concat();
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    bytes
}

fn unseal<'a>(bytes: &'a [u8], magic: &[u8; MAGIC_BYTES]) -> Option<&'a [u8]> {
    let (sealed, checksum) = bytes.split_at_checked(bytes.len().checked_sub(CHECKSUM_BYTES)?)?;
    let content = sealed.strip_prefix(magic)?;
    (crc32fast::hash(sealed).to_le_bytes() == *checksum).then_some(content)
}
