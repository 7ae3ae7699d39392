//! The activity log on the disk.
//!
//! ```text
//! file:    "SKJOURN1", record, record, ..., zeros
//! record:  length: u32, CRC-32 of the length, CRC-32 of the payload, payload in postcard
//! ```
//!
//! The first record is the [`Heading`] with marks, and comes with the file, which is replaced as a whole. Each later one is a batch
//! of marks. It overwrites zeros, so that its flush waits for no journal of the file system. A batch begins only when the one before
//! is on the disk, so only the last record can be torn.
//!
//! A file that begins with "SKJOURN2" or "SKJOURN3" has a [`DatabaseRef`] at the end of its first record, and only the marks that came
//! after it. A release that does not know that kind of database refuses the file.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use serde::{Deserialize, Serialize};
use store::TreeVersion;

use super::CheckpointId;
use super::marks::Mark;
use super::sealed::Sealed;

pub(crate) const FILE_NAME: &str = "journal";
const MAGIC: &[u8; 8] = b"SKJOURN1";
const MAGIC_SEALED: &[u8; 8] = b"SKJOURN2";
const MAGIC_TREE: &[u8; 8] = b"SKJOURN3";
const RECORD_HEADER_BYTES: usize = 12;
/// Zeros that are written ahead.
const SPARE_BYTES: usize = 16 << 10;
/// A longer file is neither written nor read.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// What the marks refer to.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Heading {
    /// The marks cover all changes since each of these.
    pub(super) checkpoints: Vec<CheckpointId>,
    /// The change time of the replicated directory is at least this one, unless its disk was set back.
    pub(super) stamp: (i64, i64),
    /// The digest of the rule for local files, which have no marks.
    pub(super) local_files: u64,
    /// Has the marks that the file lacks.
    #[serde(skip)]
    pub(super) database: Option<DatabaseRef>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum DatabaseRef {
    /// Format 2. Its marks stay in memory until the next save replaces it.
    Sealed(Sealed),
    Tree(TreeVersion),
}

impl DatabaseRef {
    pub(super) fn id(self) -> u64 {
        match self {
            DatabaseRef::Sealed(sealed) => sealed.id,
            DatabaseRef::Tree(version) => version.id,
        }
    }
}

/// Why the activity log cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum JournalFileError {
    #[error("the journal is damaged at byte {0}")]
    Damaged(usize),
    #[error("the format of the journal is not version 1, 2 or 3")]
    Version,
    #[error("the journal cannot be read: {0}")]
    Io(#[from] io::Error),
}

#[derive(Debug)]
pub(super) struct JournalFile {
    file: File,
    end: u64,
    length: u64,
}

impl JournalFile {
    /// `None` when there is no file. Everything that is returned is on the disk.
    pub(super) fn open(
        directory: &Path,
    ) -> Result<Option<(JournalFile, Heading, Vec<Mark>)>, JournalFileError> {
        let file = match File::options()
            .read(true)
            .write(true)
            .open(directory.join(FILE_NAME))
        {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        let mut bytes = Vec::new();
        (&file).take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
        let (heading, marks, end) = decode(&bytes)?;
        // Cuts a torn tail. A daemon that was killed may have left its last record, or the name of the file, in memory only.
        file.set_len(end)?;
        file.sync_data()?;
        File::open(directory)?.sync_all()?;
        Ok(Some((
            JournalFile {
                file,
                end,
                length: end,
            },
            heading,
            marks,
        )))
    }

    /// Replaces the file. Durable on return.
    pub(super) fn create(
        directory: &Path,
        heading: &Heading,
        marks: &[Mark],
    ) -> io::Result<JournalFile> {
        let fresh = directory.join(FILE_NAME).with_extension("new");
        let file = File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&fresh)?;
        let mut file = JournalFile {
            file,
            end: 0,
            length: 0,
        };
        let (magic, first) = match heading.database {
            None => (MAGIC, record(&(heading, marks))?),
            Some(DatabaseRef::Sealed(sealed)) => (MAGIC_SEALED, record(&(heading, marks, sealed))?),
            Some(DatabaseRef::Tree(version)) => (MAGIC_TREE, record(&(heading, marks, version))?),
        };
        file.write([&magic[..], &first].concat())?;
        fs::rename(fresh, directory.join(FILE_NAME))?;
        File::open(directory)?.sync_all()?;
        Ok(file)
    }

    /// Durable on return. After an error the file must be removed.
    pub(super) fn append(&mut self, marks: &[Mark]) -> io::Result<()> {
        self.write(record(&marks)?)
    }

    /// Durable on return. Needs no room on the disk.
    pub(super) fn remove(directory: &Path) -> io::Result<()> {
        match fs::remove_file(directory.join(FILE_NAME)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Ok(()) | Err(_) => File::open(directory)?.sync_all(),
        }
    }

    fn write(&mut self, mut bytes: Vec<u8>) -> io::Result<()> {
        let end = self.end + bytes.len() as u64;
        if end > FILE_BYTES_MAX {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        if end > self.length {
            bytes.resize(bytes.len() + SPARE_BYTES, 0);
            self.length = end + SPARE_BYTES as u64;
        }
        self.file.write_all_at(&bytes, self.end)?;
        self.end = end;
        self.file.sync_data()
    }
}

fn record(content: &impl Serialize) -> io::Result<Vec<u8>> {
    let payload = postcard::to_stdvec(content).map_err(io::Error::other)?;
    let length = u32::try_from(payload.len())
        .map_err(io::Error::other)?
        .to_le_bytes();
    Ok([
        &length[..],
        &checksum(&length),
        &checksum(&payload),
        &payload,
    ]
    .concat())
}

fn checksum(bytes: &[u8]) -> [u8; 4] {
    crc32fast::hash(bytes).to_le_bytes()
}

/// The payload of the record at the start of `bytes`, if that is whole.
fn payload_of(bytes: &[u8]) -> Option<&[u8]> {
    let (header, rest) = bytes.split_at_checked(RECORD_HEADER_BYTES)?;
    let length = header
        .first_chunk::<4>()
        .filter(|length| checksum(*length) == header[4..8])?;
    let payload = rest.get(..u32::from_le_bytes(*length) as usize)?;
    (checksum(payload) == header[8..]).then_some(payload)
}

/// The content, and the end of the last whole record.
pub(super) fn decode(bytes: &[u8]) -> Result<(Heading, Vec<Mark>, u64), JournalFileError> {
    use JournalFileError::{Damaged, Version};

    if ![MAGIC, MAGIC_SEALED, MAGIC_TREE]
        .iter()
        .any(|magic| bytes.starts_with(*magic))
    {
        return Err(Version);
    }
    let first = payload_of(&bytes[MAGIC.len()..]).ok_or(Damaged(MAGIC.len()))?;
    let ((mut heading, mut marks), rest) = postcard::take_from_bytes::<(Heading, Vec<Mark>)>(first)
        .map_err(|_| Damaged(MAGIC.len()))?;
    // No checksum covers the magic, so the record decides.
    if !bytes.starts_with(MAGIC) || !rest.is_empty() {
        let database = match bytes.starts_with(MAGIC_TREE) {
            true => postcard::from_bytes(rest).map(DatabaseRef::Tree),
            false => postcard::from_bytes(rest).map(DatabaseRef::Sealed),
        };
        heading.database = Some(database.map_err(|_| Damaged(MAGIC.len()))?);
    }
    let mut end = MAGIC.len() + RECORD_HEADER_BYTES + first.len();
    while let Some(payload) = payload_of(&bytes[end..]) {
        marks.extend(postcard::from_bytes::<Vec<Mark>>(payload).map_err(|_| Damaged(end))?);
        end += RECORD_HEADER_BYTES + payload.len();
    }
    if (end..bytes.len()).any(|later| payload_of(&bytes[later..]).is_some()) {
        return Err(Damaged(end));
    }
    Ok((heading, marks, end as u64))
}
