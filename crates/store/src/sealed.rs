//! Reads the write-once database of journal format 2.
//!
//! sled may panic on damaged files, so it opens a scratch copy, and only if that still matches its [`Seal`].

use std::fs::{self, DirEntry, File};
use std::io::{self, Read};
use std::path::Path;

use xxhash_rust::xxh3::Xxh3;

/// Page cache in bytes. Records come and go in their order, so only the last pages are needed again.
const CACHE_BYTES: u64 = 1 << 20;

/// The digests of the files of a database and of its records. Whoever wants to read it keeps them elsewhere.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seal(pub [u128; 2]);

/// Calls `each` with key and value of every record, in their order. Changes nothing in `directory`. `scratch` is a path that was never used.
///
/// # Errors
/// `InvalidData`: the database is damaged, or another one. After any error, what `each` has got counts for nothing, and the caller
/// removes `scratch`.
pub fn read_sealed(
    directory: &Path,
    scratch: &Path,
    Seal([files, records]): Seal,
    mut each: impl FnMut(&[u8], &[u8]),
) -> io::Result<()> {
    let (mut of_files, mut of_records) = (Xxh3::new(), Xxh3::new());
    copy_files(directory, scratch, &mut of_files)?;
    check(&of_files, files)?;
    let database = open_scratch(scratch)?;
    for record in database.iter() {
        let (key, value) = record?;
        add_record(&mut of_records, &key, &value);
        each(&key, &value);
    }
    check(&of_records, records)
}

fn open_scratch(scratch: &Path) -> io::Result<sled::Db> {
    let config = sled::Config::new()
        .path(scratch)
        .temporary(true)
        .flush_every_ms(None)
        .cache_capacity(CACHE_BYTES);
    Ok(config.open()?)
}

fn add_record(digest: &mut Xxh3, key: &[u8], value: &[u8]) {
    for bytes in [key, value] {
        digest.update(&(bytes.len() as u64).to_le_bytes());
        digest.update(bytes);
    }
}

fn check(digest: &Xxh3, expected: u128) -> io::Result<()> {
    if digest.digest128() == expected {
        return Ok(());
    }
    Err(io::Error::new(
        io::ErrorKind::InvalidData,
        "the database differs from what was written",
    ))
}

/// Copies a directory, and adds the name and the content of each new file to `digest`.
fn copy_files(from: &Path, to: &Path, digest: &mut Xxh3) -> io::Result<()> {
    let mut entries = fs::read_dir(from)?.collect::<io::Result<Vec<DirEntry>>>()?;
    entries.sort_by_key(DirEntry::file_name);
    fs::create_dir(to)?;
    let mut buffer = vec![0; 64 << 10];
    for entry in entries {
        let name = entry.file_name();
        let target = to.join(&name);
        if entry.file_type()?.is_dir() {
            copy_files(&entry.path(), &target, digest)?;
            continue;
        }
        let length = fs::copy(entry.path(), &target)?;
        add_record(digest, name.as_encoded_bytes(), &length.to_le_bytes());
        let mut file = File::open(target)?;
        loop {
            match file.read(&mut buffer)? {
                0 => break,
                count => digest.update(&buffer[..count]),
            }
        }
    }
    Ok(())
}
