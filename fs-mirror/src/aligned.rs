//! Memory for direct I/O.

use std::ops::{Deref, DerefMut};

/// Every file system accepts this alignment.
const PAGE_BYTES: usize = 4096;

/// Starts at a page, and shares no page with other data. Before Linux 6.5, a write to such data after a `fork` would move the page while
/// the disk still fills the old one.
#[derive(Debug, Default)]
pub(crate) struct AlignedBuffer {
    memory: Vec<u8>,
    start: usize,
    length: usize,
}

impl AlignedBuffer {
    pub(crate) fn new(length: usize) -> AlignedBuffer {
        let memory = vec![0; length.next_multiple_of(PAGE_BYTES) + PAGE_BYTES];
        let start = memory.as_ptr().addr().wrapping_neg() % PAGE_BYTES;
        AlignedBuffer {
            memory,
            start,
            length,
        }
    }
}

impl Deref for AlignedBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.memory[self.start..][..self.length]
    }
}

impl DerefMut for AlignedBuffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.memory[self.start..][..self.length]
    }
}
