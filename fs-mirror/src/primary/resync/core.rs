//! The decisions of the source of a resync: pure, no file and no thread.
//!
//! Directories are listed first, as long as not too many files are held; then files are compared block by block. Two
//! windows limit the digests that are not answered and the content that is not applied, so that the application's
//! writes never wait behind much of ours. A file is compared up to the length that it had when it was bound, so a
//! resync ends under any load: later writes are shipped as they are written. While everything in a file differs, most of
//! its blocks are sent without a digest.

use std::collections::{HashMap, HashSet, VecDeque};
use std::ops::Range;

use crate::stream::change::FileId;

/// Files that may be known and not complete yet before listing waits: each holds a descriptor.
pub(crate) const FILES_HELD_MAX: usize = 100_000;
/// Digests under way.
pub(crate) const DIGESTS_OUT_MAX: usize = 64;
/// Blocks that may wait to be sent before comparing waits.
const WANTED_MAX: usize = 1024;
/// Content under way, in bytes: 400 MiB/s over a round trip of 10 ms. Everything the application writes queues behind it, and gets the
/// other half of what may be in flight during a resync.
pub(crate) const CONTENT_OUT_BYTES_MAX: u64 = 4 << 20;

/// A block that differs is compared again in pieces of this size, as long as that pays: a database changes single pages.
const PIECE_BYTES: u32 = 4096;
/// Each piece costs one credit, and earns two if it is equal. A block that is sent as a whole earns one.
const CREDIT_MAX: u32 = 4096;

/// When so many bytes of a file have differed in a row, digests only cost a second reading. It is more than is sent in vain
/// before an equal block is noticed.
const DIFFERING_BYTES_MIN: u64 = 32 << 20;
/// Blocks that are then sent unasked between two that are compared.
const UNASKED_MAX: u32 = 15;

/// A part of a file: one block, shorter at the end of the file.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct BlockRange {
    pub(crate) file: FileId,
    pub(crate) offset: u64,
    pub(crate) length: u32,
}

/// The next step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ResyncStep {
    /// List this directory.
    List(FileId),
    /// Ship the digest of this block.
    Compare(BlockRange),
    /// Ship the content of this block.
    Send(BlockRange),
    /// Nothing before something is answered.
    Wait,
    /// Everything is equal: only the barrier is left.
    Finish,
}

/// The change that was shipped under a sequence number.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Shipped {
    Digest(BlockRange),
    Piece(BlockRange),
    Content(BlockRange),
}

#[derive(Debug, Default)]
struct FileState {
    /// Blocks compared and not known to be equal yet.
    pending: usize,
    is_read: bool,
}

struct FileReading {
    file: FileId,
    /// What is left of the present run; not empty. `None` before the first run and after the last.
    run: Option<Range<u64>>,
    later: Box<dyn Iterator<Item = Range<u64>>>,
    bytes_left: u64,
    /// Bytes that were asked for since something was equal, or the run began.
    differing_bytes: u64,
    /// Blocks that were sent since the last digest.
    unasked: u32,
}

impl FileReading {
    fn skips_digest(&self) -> bool {
        self.differing_bytes >= DIFFERING_BYTES_MIN && self.unasked < UNASKED_MAX
    }
}

/// Bytes of the comparison. `done <= total`, `sent <= done` when it is over.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct Bytes {
    pub(crate) total: u64,
    pub(crate) done: u64,
    pub(crate) sent: u64,
}

/// The state of a resync.
#[derive(Default)]
pub(crate) struct Plan {
    directories: Vec<FileId>,
    files: VecDeque<FileReading>,
    files_max: usize,
    block_bytes: u64,
    /// Pieces to compare, of blocks that differ.
    pieces: VecDeque<BlockRange>,
    credit: u32,
    reading: Option<FileReading>,
    out: HashMap<u64, Shipped>,
    digests_out: usize,
    content_out: u64,
    /// Blocks that the secondary asked for and whose digest is not acknowledged yet.
    differing: HashSet<(FileId, u64)>,
    /// Blocks to send.
    wanted: VecDeque<BlockRange>,
    states: HashMap<FileId, FileState>,
    /// Files and directories that are not needed any more.
    over: Vec<FileId>,
    bytes: Bytes,
}

impl Plan {
    pub(crate) fn new(block_bytes: u64) -> Plan {
        Plan {
            block_bytes,
            credit: CREDIT_MAX,
            files_max: FILES_HELD_MAX,
            ..Plan::default()
        }
    }

    /// Lowers the number of incomplete files at which listing pauses.
    pub(crate) fn limited_to(self, files: usize) -> Plan {
        Plan {
            files_max: self.files_max.min(files),
            ..self
        }
    }

    /// A directory was bound and is to be listed.
    pub(crate) fn on_directory(&mut self, directory: FileId) {
        self.directories.push(directory);
    }

    /// A file was bound, and these `ranges` of it are to be compared, `bytes` in all. They are taken one by one when its turn comes.
    pub(crate) fn on_file(
        &mut self,
        file: FileId,
        bytes: u64,
        ranges: Box<dyn Iterator<Item = Range<u64>>>,
    ) {
        self.bytes.total += bytes;
        self.files.push_back(FileReading {
            file,
            run: None,
            later: ranges,
            bytes_left: bytes,
            differing_bytes: 0,
            unasked: 0,
        });
    }

    /// Chooses the next step. `List`, `Compare` and `Send` are begun by this call: each must be followed by its
    /// outcome.
    pub(crate) fn next(&mut self) -> ResyncStep {
        if let Some(block) = self.next_wanted() {
            return ResyncStep::Send(block);
        }
        if self.files.len() + self.states.len() < self.files_max
            && let Some(directory) = self.directories.pop()
        {
            return ResyncStep::List(directory);
        }
        if self.digests_out < DIGESTS_OUT_MAX
            && let Some(block) = self.next_block()
        {
            if !self.pieces.is_empty()
                || !self.reading.as_ref().is_some_and(FileReading::skips_digest)
            {
                return ResyncStep::Compare(block);
            }
            if self.content_out < CONTENT_OUT_BYTES_MAX {
                return self.send_unasked(block);
            }
        }
        let is_idle = self.out.is_empty() && self.wanted.is_empty() && self.reading.is_none();
        if is_idle && self.files.is_empty() && self.directories.is_empty() {
            ResyncStep::Finish
        } else {
            ResyncStep::Wait
        }
    }

    fn send_unasked(&mut self, block: BlockRange) -> ResyncStep {
        if let Some(reading) = self.reading_of(block) {
            reading.unasked += 1;
        }
        // Only pieces show that the blocks have begun to differ in part.
        self.credit = CREDIT_MAX.min(self.credit + 1);
        self.advance(block);
        ResyncStep::Send(block)
    }

    /// `None` when all blocks of its file are under way.
    fn reading_of(&mut self, block: BlockRange) -> Option<&mut FileReading> {
        self.reading
            .as_mut()
            .filter(|reading| reading.file == block.file)
    }

    fn next_wanted(&mut self) -> Option<BlockRange> {
        if self.content_out >= CONTENT_OUT_BYTES_MAX {
            return None;
        }
        self.wanted.pop_front()
    }

    fn next_block(&mut self) -> Option<BlockRange> {
        if let Some(piece) = self.pieces.front() {
            return Some(*piece);
        }
        if self.wanted.len() >= WANTED_MAX {
            return None;
        }
        while self.reading.is_none() {
            let mut reading = self.files.pop_front()?;
            self.states.insert(reading.file, FileState::default());
            reading.run = reading.later.next();
            match reading.run {
                Some(_) => self.reading = Some(reading),
                None => self.read(reading.file),
            }
        }
        let reading = self.reading.as_ref()?;
        let run = reading.run.as_ref()?;
        Some(BlockRange {
            file: reading.file,
            offset: run.start,
            length: self.block_bytes.min(run.end - run.start) as u32,
        })
    }

    /// The directory was listed.
    pub(crate) fn on_listed(&mut self, directory: FileId) {
        self.over.push(directory);
    }

    /// The digest of `block` was shipped as `seq`.
    pub(crate) fn on_compared(&mut self, block: BlockRange, seq: u64) {
        self.digests_out += 1;
        if self.pieces.pop_front().is_some() {
            self.out.insert(seq, Shipped::Piece(block));
            return;
        }
        self.out.insert(seq, Shipped::Digest(block));
        if let Some(reading) = self.reading_of(block) {
            reading.unasked = 0;
        }
        self.advance(block);
    }

    /// The file has no such block any more: it is gone, or was cut off before it.
    pub(crate) fn on_file_ended(&mut self, block: BlockRange) {
        if self.pieces.pop_front().is_some() {
            self.block_done(block);
        } else if let Some(reading) = self.reading.take_if(|reading| reading.file == block.file) {
            self.bytes.done += reading.bytes_left;
            self.read(block.file);
        }
    }

    /// The next block of the file is under way.
    fn advance(&mut self, block: BlockRange) {
        self.states.entry(block.file).or_default().pending += 1;
        let Some(reading) = self.reading_of(block) else {
            return;
        };
        reading.bytes_left = reading.bytes_left.saturating_sub(block.length.into());
        let end = block.offset + u64::from(block.length);
        reading.run = match reading.run.take() {
            Some(run) if end < run.end => Some(end..run.end),
            Some(_) | None => {
                // After a crash, pages that differ alternate with runs that are only suspect.
                reading.differing_bytes = 0;
                reading.later.next()
            }
        };
        if reading.run.is_none() {
            self.reading = None;
            self.read(block.file);
        }
    }

    fn read(&mut self, file: FileId) {
        self.states.entry(file).or_default().is_read = true;
        self.end_if_over(file);
    }

    /// The secondary's block differs. Called before the digest is acknowledged; a block that is not under comparison is
    /// ignored.
    pub(crate) fn on_needed(&mut self, file: FileId, offset: u64) {
        let is_asked = |shipped: &Shipped| matches!(shipped, Shipped::Digest(block) | Shipped::Piece(block) if (block.file, block.offset) == (file, offset));
        if self.out.values().any(is_asked) {
            self.differing.insert((file, offset));
        }
    }

    /// The content of `block` was shipped: sequence number and bytes; or there was none to ship any more.
    pub(crate) fn on_sent(&mut self, block: BlockRange, shipped: Option<(u64, u32)>) {
        match shipped {
            Some((seq, length)) => {
                self.content_out += u64::from(block.length);
                self.bytes.sent += u64::from(length);
                self.out.insert(seq, Shipped::Content(block));
            }
            None => self.block_done(block),
        }
    }

    /// The secondary has applied `seq`.
    pub(crate) fn on_acknowledged(&mut self, seq: u64) {
        match self.out.remove(&seq) {
            Some(Shipped::Digest(block)) => {
                self.digests_out -= 1;
                if self.differing.remove(&(block.file, block.offset)) {
                    self.split_or_want(block);
                } else {
                    self.found_equal(block);
                }
            }
            Some(Shipped::Piece(piece)) => {
                self.digests_out -= 1;
                if self.differing.remove(&(piece.file, piece.offset)) {
                    self.want(piece);
                } else {
                    self.credit = CREDIT_MAX.min(self.credit + 2);
                    self.found_equal(piece);
                }
            }
            Some(Shipped::Content(block)) => {
                self.content_out -= u64::from(block.length);
                self.block_done(block);
            }
            None => {}
        }
    }

    fn split_or_want(&mut self, block: BlockRange) {
        let count = block.length.div_ceil(PIECE_BYTES);
        if count == 1 || self.credit < count {
            self.credit = CREDIT_MAX.min(self.credit + 1);
            return self.want(block);
        }
        self.credit -= count;
        self.states.entry(block.file).or_default().pending += count as usize - 1;
        let piece = |start: u32| BlockRange {
            file: block.file,
            offset: block.offset + u64::from(start),
            length: PIECE_BYTES.min(block.length - start),
        };
        self.pieces
            .extend((0..count).map(|index| piece(index * PIECE_BYTES)));
    }

    fn want(&mut self, block: BlockRange) {
        if let Some(reading) = self.reading_of(block) {
            reading.differing_bytes += u64::from(block.length);
        }
        self.wanted.push_back(block);
    }

    fn found_equal(&mut self, block: BlockRange) {
        if let Some(reading) = self.reading_of(block) {
            reading.differing_bytes = 0;
        }
        self.block_done(block);
    }

    /// The block is equal on both sides now.
    fn block_done(&mut self, block: BlockRange) {
        self.bytes.done += u64::from(block.length);
        if let Some(state) = self.states.get_mut(&block.file) {
            state.pending -= 1;
        }
        self.end_if_over(block.file);
    }

    fn end_if_over(&mut self, file: FileId) {
        if self
            .states
            .get(&file)
            .is_some_and(|state| state.is_read && state.pending == 0)
        {
            self.states.remove(&file);
            self.over.push(file);
        }
    }

    /// Takes the files and directories that are not needed any more since the last call.
    pub(crate) fn take_over(&mut self) -> Vec<FileId> {
        std::mem::take(&mut self.over)
    }

    /// For each file whose comparison has begun, the offset below which it is equal.
    pub(crate) fn equal_below(&self) -> HashMap<FileId, u64> {
        let shipped = self.out.values().map(
            |(Shipped::Digest(block) | Shipped::Piece(block) | Shipped::Content(block))| block,
        );
        let pending = shipped
            .chain(&self.pieces)
            .chain(&self.wanted)
            .map(|block| (block.file, block.offset));
        let unread = self
            .reading
            .as_ref()
            .and_then(|it| Some((it.file, it.run.as_ref()?.start)));
        let mut offsets = HashMap::new();
        for (file, offset) in pending.chain(unread) {
            let least = offsets.entry(file).or_insert(offset);
            *least = offset.min(*least);
        }
        offsets
    }

    pub(crate) fn bytes(&self) -> Bytes {
        // A journal that fails during the resync yields more ranges than were counted.
        Bytes {
            total: self.bytes.total.max(self.bytes.done),
            ..self.bytes
        }
    }

    /// True while directories are still to be listed, so that the total is not known yet.
    pub(crate) fn is_listing(&self) -> bool {
        !self.directories.is_empty()
    }
}

#[cfg(test)]
mod tests;
