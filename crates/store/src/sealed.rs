//! A database that is written once, and whose damage must never end the process.
//!
//! sled may panic on damaged files, and in its destructor on a failed disk. So it only works in a scratch directory, which it neither
//! syncs nor keeps. A finished database is copied out of there. It is copied back to be read, and sled sees it only if it still has its
//! [`Seal`]. Between two calls nothing is open and nothing is locked.

use std::fs::{self, DirEntry, File};
use std::io::{self, Read};
use std::path::Path;

use xxhash_rust::xxh3::Xxh3;

use crate::durability::sync_tree;

/// Page cache in bytes. Records come and go in their order, so only the last pages are needed again.
const CACHE_BYTES: u64 = 1 << 20;
/// So many records may wait in memory for sled's threads.
const UNWRITTEN_MAX: usize = 256;

/// The digests of the files of a database and of its records. Whoever wants to read it keeps them elsewhere.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seal(pub [u128; 2]);

/// Makes a database of `records`, whose keys ascend, in the new `directory`. Durable on return. `scratch` is a path that was never used.
///
/// # Errors
/// Both directories may be left, and the caller removes them.
pub fn write_sealed<K: AsRef<[u8]>, V: AsRef<[u8]>>(
    directory: &Path,
    scratch: &Path,
    records: impl IntoIterator<Item = (K, V)>,
) -> io::Result<Seal> {
    let database = open_scratch(scratch)?;
    let (mut of_files, mut of_records) = (Xxh3::new(), Xxh3::new());
    for (index, (key, value)) in records.into_iter().enumerate() {
        let (key, value): (&[u8], &[u8]) = (key.as_ref(), value.as_ref());
        add_record(&mut of_records, key, value);
        database.insert(key, value)?;
        if (index + 1).is_multiple_of(UNWRITTEN_MAX) {
            database.flush()?;
        }
    }
    database.flush()?;
    copy_files(scratch, directory, &mut of_files)?;
    sync_tree(directory)?;
    if let Some(parent) = directory.parent() {
        File::open(parent)?.sync_all()?;
    }
    Ok(Seal([of_files.digest128(), of_records.digest128()]))
}

/// Calls `each` with key and value of every record, in their order. Changes nothing in `directory`. `scratch` is as for [`write_sealed`].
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
        "the database is not as it was written",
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::durability::DATA_FILE;

    /// Goal: a database of several segments is read as often as wanted, and no damage of it reaches sled.
    #[test]
    fn a_sealed_database_is_read_whole_or_refused() {
        let place = tempfile::tempdir().unwrap();
        let directory = place.path().join("sealed");
        let scratch = |name: &str| place.path().join(name);
        let records: Vec<(Vec<u8>, Vec<u8>)> = (0..1000_u32)
            .map(|number| (number.to_be_bytes().to_vec(), vec![number as u8; 4096]))
            .collect();
        let seal = write_sealed(&directory, &scratch("written"), records.clone()).unwrap();
        let read = |name: &str| {
            let mut found = Vec::new();
            read_sealed(&directory, &scratch(name), seal, |key, value| {
                found.push((key.to_vec(), value.to_vec()));
            })
            .map(|()| found == records)
            .map_err(|error| error.kind())
        };
        assert_eq!([read("first"), read("second")], [Ok(true); 2]);

        let data = directory.join(DATA_FILE);
        let whole = fs::read(&data).unwrap();
        let mut flipped = whole.clone();
        flipped[whole.len() / 2] ^= 1;
        let cut = whole[..whole.len() / 2].to_vec();
        for (name, bytes) in [("flipped", flipped), ("cut", cut), ("empty", Vec::new())] {
            fs::write(&data, bytes).unwrap();
            assert_eq!(read(name), Err(io::ErrorKind::InvalidData), "{name}");
        }
    }
}
