//! Writing file content: the one way in which both copies do it.

use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::AsFd;

use rustix::fs::{Advice, FallocateFlags, SeekFrom, fadvise, fallocate, fstat, ftruncate, seek};
use rustix::io::{Errno, pwrite};

/// The extended attribute with a program's capabilities, `capabilities(7)`. The kernel removes it when content, size or owner are set.
pub(crate) const CAPABILITY: &[u8] = b"security.capability";
/// The mode of `fallocate(2)` that makes a hole.
pub(crate) const PUNCH: FallocateFlags =
    FallocateFlags::PUNCH_HOLE.union(FallocateFlags::KEEP_SIZE);

/// Bytes given to the kernel at once, and the boundary they do not cross. The size of a write decides the size of the
/// page cache's folios, and ext4 looks at every block of a folio for each later write into it: in a file written by the
/// MiB a 4 KiB write costs 25 us (measured), in one written like this less than 1 us.
const PIECE_BYTES: u64 = 64 << 10;
/// The unit of [`write_behind`].
pub(crate) const STRETCH_BYTES: u64 = 8 << 20;
/// Pages can be freed only when the disk has them, so each stretch is named several times.
const STRETCHES_BEHIND: u64 = 8;

/// The result of a write, which may have ended early.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct WriteOutcome {
    /// Bytes, from the start of the data.
    pub(crate) bytes: usize,
    /// The error that ended it early. A write that takes nothing has none and counts as `EIO`.
    pub(crate) failure: Option<Errno>,
}

/// Writes `data` at `offset`, all of it unless the file system refuses.
pub(crate) fn write(file: impl AsFd, offset: u64, data: &[u8]) -> WriteOutcome {
    let mut bytes = 0;
    while bytes < data.len() {
        let at = offset + bytes as u64;
        let room = PIECE_BYTES - at % PIECE_BYTES;
        let end = data.len().min(bytes + room as usize);
        let failure = match pwrite(&file, &data[bytes..end], at) {
            Ok(0) => Errno::IO,
            Ok(more) => {
                bytes += more;
                continue;
            }
            Err(Errno::INTR) => continue,
            Err(errno) => errno,
        };
        return WriteOutcome {
            bytes,
            failure: Some(failure),
        };
    }
    WriteOutcome {
        bytes,
        failure: None,
    }
}

/// True unless the file system knows all these bytes to be a hole. Moves the position of `file`.
pub(crate) fn has_data(file: impl AsFd, bytes: Range<u64>) -> bool {
    match seek(file, SeekFrom::Data(bytes.start)) {
        Ok(data) => data < bytes.end,
        Err(errno) => errno != Errno::NXIO,
    }
}

/// Gives the file the content and size that `fallocate(2)` would, on a file system that lacks this mode. It reserves no room.
pub(crate) fn imitate_allocation(
    file: impl AsFd,
    mode: FallocateFlags,
    bytes: Range<u64>,
) -> Result<(), Errno> {
    if !(PUNCH | FallocateFlags::ZERO_RANGE).contains(mode) {
        return Err(Errno::OPNOTSUPP);
    }
    let size = fstat(&file)?.st_size as u64;
    let within = bytes.start..bytes.end.min(size);
    if mode.intersects(FallocateFlags::PUNCH_HOLE | FallocateFlags::ZERO_RANGE)
        && !within.is_empty()
    {
        match fallocate(&file, PUNCH, within.start, within.end - within.start) {
            Err(Errno::OPNOTSUPP) => write_zeros(&file, within)?,
            outcome => outcome?,
        }
    }
    if bytes.end > size && !mode.contains(FallocateFlags::KEEP_SIZE) {
        ftruncate(&file, bytes.end)?;
    }
    Ok(())
}

fn write_zeros(file: impl AsFd, bytes: Range<u64>) -> Result<(), Errno> {
    let zeros = vec![0; PIECE_BYTES as usize];
    bytes.clone().step_by(zeros.len()).try_for_each(|offset| {
        let length = PIECE_BYTES.min(bytes.end - offset) as usize;
        write(&file, offset, &zeros[..length])
            .failure
            .map_or(Ok(()), Err)
    })
}

/// The end of the stretch of its file that this write or read completes, if it does.
pub(crate) fn stretch_end(offset: u64, length: usize) -> Option<u64> {
    let end = offset.saturating_add(length as u64) / STRETCH_BYTES * STRETCH_BYTES;
    (end > offset).then_some(end)
}

/// Starts to write the stretch before `end` back, and frees the pages of earlier ones. The disk then works while more arrives, and a
/// large copy does not push everything else out of the page cache. May wait for the disk. It promises nothing; the next sync reports
/// a failure.
pub(crate) fn write_behind(file: impl AsFd, end: u64) {
    let start = end.saturating_sub(STRETCHES_BEHIND * STRETCH_BYTES);
    let _ = fadvise(file, start, NonZeroU64::new(end - start), Advice::DontNeed);
}

/// Starts to write the whole file back, and frees its clean pages. May wait for the disk; the next sync reports a failure.
pub(crate) fn start_writeback(file: impl AsFd) {
    let _ = fadvise(file, 0, None, Advice::DontNeed);
}

/// Frees the pages of the stretch before `end`. May wait for the disk.
pub(crate) fn free_stretch(file: impl AsFd, end: u64) {
    let length = NonZeroU64::new(STRETCH_BYTES);
    let _ = fadvise(file, end - STRETCH_BYTES, length, Advice::DontNeed);
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::FileExt as _;

    #[test]
    fn pieces_make_up_the_whole() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let file = std::fs::File::create_new(&path).unwrap();
        let data: Vec<u8> = (0..300_000_u32).map(|i| (i % 251) as u8).collect();
        let all = WriteOutcome {
            bytes: data.len(),
            failure: None,
        };
        assert_eq!(write(&file, 12_345, &data), all);
        let mut read = vec![0; data.len()];
        let file = std::fs::File::open(&path).unwrap();
        file.read_exact_at(&mut read, 12_345).unwrap();
        assert_eq!(read, data);
    }

    #[test]
    fn a_refusal_tells_how_far_it_came() {
        let full = std::fs::OpenOptions::new()
            .write(true)
            .open("/dev/full")
            .unwrap();
        let refused = WriteOutcome {
            bytes: 0,
            failure: Some(Errno::NOSPC),
        };
        assert_eq!(write(&full, 0, b"data"), refused);
    }
}
