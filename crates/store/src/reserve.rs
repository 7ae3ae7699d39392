//! Disk space that is set aside, so that roles can still change after another program has filled the disk of the state directory.
//!
//! The reserve is a directory of preallocated files. It is released one file at a time, immediately before a write that needs the space,
//! because the program that filled the disk would otherwise consume all of it.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use rustix::fs::{FallocateFlags, Mode, OFlags, StatVfs, fallocate, statvfs};
use rustix::io::Errno;

const DIRECTORY: &str = "space-reserve";
const PIECES: u64 = 32;
/// More than the writes of one role change need. sled pads a segment to 512 KiB.
const PIECE_BYTES: u64 = 1 << 20;
/// The files that one role change creates.
const INODES_MIN: u64 = 4;
/// With less available space, the reserve is not refilled, and a write may need it.
const AMPLE_BYTES: u64 = 4 * PIECES * PIECE_BYTES;
const AMPLE_INODES: u64 = 4 * PIECES;

/// Creates the missing parts of the reserve in the directory `state`, while its disk has ample space.
///
/// # Errors
/// The file system failed, or cannot preallocate.
pub fn refill(state: &Path) -> io::Result<()> {
    let reserve = state.join(DIRECTORY);
    if !is_ample(&statvfs(state)?) {
        return Ok(());
    }
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&reserve)?;
    for piece in (0..PIECES).map(|number| reserve.join(number.to_string())) {
        if !fs::metadata(&piece).is_ok_and(|it| it.len() == PIECE_BYTES) {
            allocate(&File::create(piece)?)?;
        }
    }
    Ok(())
}

/// Prepares for small writes in `directory`. If its disk is full, releases a part of the reserve in it or above it.
///
/// Errors are ignored, because the write that follows reports them.
pub fn make_room(directory: &Path) {
    if statvfs(directory).is_ok_and(|disk| is_ample(&disk)) {
        return;
    }
    let mut reserves = directory.ancestors().map(|it| it.join(DIRECTORY));
    let Some(reserve) = reserves.find(|it| it.is_dir()) else {
        return;
    };
    let mut pieces = fs::read_dir(&reserve).into_iter().flatten().flatten();
    while is_full(&reserve)
        && let Some(piece) = pieces.next()
    {
        if fs::remove_file(piece.path()).is_ok() {
            tracing::warn!(
                "the disk is full: released 1 MiB from {}",
                reserve.display()
            );
        }
    }
}

fn is_ample(disk: &StatVfs) -> bool {
    disk.f_bavail.saturating_mul(disk.f_frsize) >= AMPLE_BYTES && has_inodes(disk, AMPLE_INODES)
}

/// A file system without a fixed number of inodes reports none.
fn has_inodes(disk: &StatVfs, count: u64) -> bool {
    disk.f_files == 0 || disk.f_ffree >= count
}

/// Tries an allocation, because `statvfs` does not show how much root can still write.
fn is_full(directory: &Path) -> bool {
    let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
    let probe = rustix::fs::open(directory, flags, Mode::RUSR);
    let allocated = probe.and_then(|file| allocate(&file.into()));
    matches!(allocated, Err(Errno::NOSPC | Errno::DQUOT))
        || statvfs(directory).is_ok_and(|disk| !has_inodes(&disk, INODES_MIN))
}

fn allocate(file: &File) -> rustix::io::Result<()> {
    fallocate(file, FallocateFlags::empty(), 0, PIECE_BYTES)
}
