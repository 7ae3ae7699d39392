//! Reads and writes the data of a file, and leaves its holes out.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

use super::entry::short_digest;

const BLOCK_BYTES: usize = 4096;
const ZEROS: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];
const EXTENT_BYTES_MAX: u64 = 1 << 20;

/// Some bytes of a file. Its offset is a multiple of the block size, and so is its end, unless the file ends there.
pub(super) struct Extent {
    pub(super) offset: u64,
    pub(super) bytes: Vec<u8>,
}

impl Extent {
    /// The first data of `file` at or after `from`, which is 0 or the end of another extent. `None` if only a hole follows.
    pub(super) fn read(file: &File, from: u64) -> io::Result<Option<Extent>> {
        let data = match seek(file, SeekFrom::Data(from)) {
            Err(Errno::NXIO) => return Ok(None),
            data => data?,
        };
        let (block, size) = (BLOCK_BYTES as u64, file.metadata()?.len());
        let offset = (data - data % block).max(from);
        let end = seek(file, SeekFrom::Hole(data))?.next_multiple_of(block);
        let length = end.min(size).saturating_sub(offset).min(EXTENT_BYTES_MAX);
        let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        file.read_exact_at(&mut bytes, offset)?;
        Ok((length > 0).then_some(Extent { offset, bytes }))
    }

    pub(super) fn end(&self) -> u64 {
        self.offset + self.bytes.len() as u64
    }

    /// The blocks that are not all zeros, with their offsets.
    fn blocks(&self) -> impl Iterator<Item = (u64, &[u8])> {
        let offsets = (self.offset..).step_by(BLOCK_BYTES);
        offsets
            .zip(self.bytes.chunks(BLOCK_BYTES))
            .filter(|(_, block)| **block != ZEROS[..block.len()])
    }

    /// Writes into a new file. Blocks of zeros become holes, so the caller must set the length of the file.
    pub(super) fn write(&self, file: &File) -> io::Result<()> {
        if self.blocks().count() == self.bytes.len().div_ceil(BLOCK_BYTES) {
            return file.write_all_at(&self.bytes, self.offset);
        }
        self.blocks()
            .try_for_each(|(offset, block)| file.write_all_at(block, offset))
    }
}

pub(super) fn for_each_extent(
    file: &File,
    mut visit: impl FnMut(&Extent) -> io::Result<()>,
) -> io::Result<()> {
    let mut offset = 0;
    while let Some(extent) = Extent::read(file, offset)? {
        visit(&extent)?;
        offset = extent.end();
    }
    Ok(())
}

/// The same for a hole and for written zeros, because file systems differ in that.
pub(super) fn digest(file: &File) -> io::Result<u64> {
    let mut hasher = blake3::Hasher::new();
    let mut offsets = blake3::Hasher::new();
    for_each_extent(file, |extent| {
        for (offset, block) in extent.blocks() {
            offsets.update(&offset.to_le_bytes());
            hasher.update(block);
        }
        Ok(())
    })?;
    Ok(short_digest(hasher.update(offsets.finalize().as_bytes())))
}
