//! The source's thread: carries out the plan against the file system and the running session.
//!
//! It never holds a lock while it waits, ships no more than the plan's windows allow, and reads without keeping the
//! application's writes waiting. It ends with the acknowledged barrier, or with the session.

mod resume_points;

use std::collections::{HashMap, HashSet};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use crate::copy::errno::Errno;
use crate::fs::Fs;
use crate::fs::blocks::{BlockOf, BlockShipment};
use crate::fs::inodes::Inode;
use crate::fs::shipping::{Completion, Ticket};
use crate::journal::Snapshot;
use crate::journal::marks::FileMarks;
use crate::primary::journaling::Journaling;
use crate::primary::resync::core::{BlockRange, DIGESTS_OUT_MAX, Plan, ResyncStep};
use crate::primary::resync::stopwatch::Stopwatch;
use crate::primary::resync::{Progress, ResyncLimit, ResyncListener, ResyncPhase};
use crate::stream::change::FileId;
use resume_points::ResumePoints;

/// The resync thread gives way to the application's (see `nice(1)`).
const NICENESS: i32 = 5;

/// Frames that may be shipped before they are sent.
const UNSENT_MAX: usize = 16;
/// The same for their content. It is a small part of the plan's window, so that both servers work at the same time.
const UNSENT_BYTES_MAX: u64 = 256 << 10;

/// How a resync ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ResyncOutcome {
    /// The secondary has everything, on its disk.
    Complete {
        /// Bytes of all files compared.
        bytes_total: u64,
        /// Bytes that differed and were sent.
        bytes_sent: u64,
        /// How long it took.
        took: Duration,
    },
    /// The session ended before.
    SessionOver,
}

/// One resync, of one session.
#[derive(Debug)]
pub struct ResyncSource<C: Completion> {
    fs: Arc<Fs<C>>,
    copy: Arc<crate::Copy>,
    session: u64,
    inbox: Mutex<ResyncInbox>,
    told: Condvar,
    progress: Mutex<Progress>,
    stopwatch: Stopwatch,
}

/// The events that the source has not read yet.
#[derive(Debug, Default)]
struct ResyncInbox {
    events: Vec<ResyncEvent>,
    /// How many of them ask for a block.
    needed_count: usize,
    /// Numbers of our own changes that are not acknowledged. Those of the application do not count here.
    own: HashSet<u64>,
    /// While a change of ours is being shipped its number is not in `own` yet: every acknowledged number is kept here.
    early: Option<Vec<u64>>,
    is_session_over: bool,
}

impl ResyncInbox {
    fn note_needed(&mut self, file: FileId, offset: u64) {
        // No more blocks can be under comparison, so further requests of the peer are ignored.
        if self.needed_count < DIGESTS_OUT_MAX {
            self.needed_count += 1;
            self.events.push(ResyncEvent::Needed(file, offset));
        }
    }

    fn take_events(&mut self) -> Vec<ResyncEvent> {
        self.needed_count = 0;
        std::mem::take(&mut self.events)
    }
}

#[derive(Clone, Copy, Debug)]
enum ResyncEvent {
    Needed(FileId, u64),
    Acknowledged(u64),
}

/// Something the plan works on.
#[derive(Debug)]
struct PlannedObject {
    inode: Arc<Inode>,
    marks: FileMarks,
    open: Option<OwnedFd>,
    is_logged: bool,
    bytes_unsynced: u64,
}

/// The session ended, or the disk failed so that it will.
#[derive(Debug)]
struct Over;

impl<C: Completion> ResyncSource<C> {
    /// A resync of `session`, which need not have begun yet.
    pub fn new(fs: Arc<Fs<C>>, copy: Arc<crate::Copy>, session: u64) -> Arc<ResyncSource<C>> {
        Arc::new(ResyncSource {
            fs,
            copy,
            session,
            inbox: Mutex::default(),
            told: Condvar::new(),
            progress: Mutex::default(),
            stopwatch: Stopwatch::default(),
        })
    }

    /// The progress of the resync.
    pub fn progress(&self) -> Progress {
        let spent = self.stopwatch.spent();
        Progress {
            spent,
            elapsed: spent.iter().sum(),
            ..*self.progress.lock()
        }
    }

    /// Runs the resync. Call once, on a thread of its own, when the session has begun.
    pub(in crate::primary) fn run(&self, journaling: &Arc<Journaling<C>>) -> ResyncOutcome {
        // Being nice is a courtesy: without it everything works as well.
        let _ = rustix::process::setpriority_process(Some(rustix::thread::gettid()), NICENESS);
        let started = Instant::now();
        let (root, snapshot) = match journaling.begin_resync() {
            Ok(begun) => begun,
            Err(error) => {
                tracing::debug!(%error, "the journals were not exchanged");
                self.fs
                    .abandon(self.session, "the journal cannot be removed");
                return ResyncOutcome::SessionOver;
            }
        };
        self.progress.lock().is_from_journals = self.fs.is_from_journals(self.session);
        let mut work = ResyncWork {
            source: self,
            journaling,
            resume_points: ResumePoints::default(),
            snapshot,
            plan: Plan::new(self.copy.tuning().get().block_bytes)
                .limited_to(self.fs.retained_max()),
            held: HashMap::new(),
            buffer: Vec::new(),
            unsent: 0,
            unsent_bytes: 0,
        };
        work.report(ResyncPhase::Listing);
        let is_complete = self
            .stopwatch
            .during(ResyncLimit::Reading, || work.run(root).is_ok());
        work.give_back_all();
        if !is_complete {
            return ResyncOutcome::SessionOver;
        }
        self.progress.lock().phase = ResyncPhase::Done;
        let bytes = work.plan.bytes();
        ResyncOutcome::Complete {
            bytes_total: bytes.total,
            bytes_sent: bytes.sent,
            took: started.elapsed(),
        }
    }

    /// Ships a change of ours so that its acknowledgement is noticed, however fast it comes.
    fn shipping_own<T>(
        &self,
        ship: impl FnOnce() -> T,
        seq_of: impl FnOnce(&T) -> Option<u64>,
    ) -> T {
        self.inbox.lock().early = Some(Vec::new());
        let shipped = ship();
        let mut inbox = self.inbox.lock();
        let early = inbox.early.take().unwrap_or_default();
        match seq_of(&shipped) {
            Some(seq) if early.contains(&seq) => inbox.events.push(ResyncEvent::Acknowledged(seq)),
            Some(seq) => {
                inbox.own.insert(seq);
            }
            None => {}
        }
        shipped
    }

    /// Takes the events since the last call; waits for one when `waits`.
    fn take_told(&self, waits: bool) -> Result<Vec<ResyncEvent>, Over> {
        let mut inbox = self.inbox.lock();
        while waits && inbox.events.is_empty() && !inbox.is_session_over {
            self.stopwatch
                .during(ResyncLimit::Peer, || self.told.wait(&mut inbox));
        }
        if inbox.is_session_over {
            Err(Over)
        } else {
            Ok(inbox.take_events())
        }
    }
}

impl<C: Completion> ResyncListener for ResyncSource<C> {
    fn need_block(&self, file: FileId, offset: u64, _length: u32) {
        // The plan knows its blocks, and goes on when the digest is acknowledged. So this wakes no thread.
        self.inbox.lock().note_needed(file, offset);
    }

    fn acknowledged(&self, seq: u64) {
        let mut inbox = self.inbox.lock();
        if let Some(early) = inbox.early.as_mut() {
            early.push(seq);
        }
        if inbox.own.remove(&seq) {
            inbox.events.push(ResyncEvent::Acknowledged(seq));
            self.told.notify_one();
        }
    }

    fn session_ended(&self) {
        self.inbox.lock().is_session_over = true;
        self.told.notify_one();
    }
}

/// The resync thread's own state.
struct ResyncWork<'a, C: Completion> {
    source: &'a ResyncSource<C>,
    snapshot: Option<Arc<Snapshot>>,
    journaling: &'a Arc<Journaling<C>>,
    resume_points: ResumePoints,
    plan: Plan,
    held: HashMap<FileId, PlannedObject>,
    buffer: Vec<u8>,
    unsent: usize,
    unsent_bytes: u64,
}

impl<C: Completion> ResyncWork<'_, C> {
    fn run(&mut self, root: Arc<Inode>) -> Result<(), Over> {
        self.held.insert(
            FileId::ROOT,
            PlannedObject {
                inode: root,
                marks: FileMarks::default(),
                open: None,
                is_logged: false,
                bytes_unsynced: 0,
            },
        );
        self.plan.on_directory(FileId::ROOT);
        loop {
            self.hear(false)?;
            match self.plan.next() {
                ResyncStep::List(directory) => self.list(directory),
                ResyncStep::Compare(block) => self.compare(block)?,
                ResyncStep::Send(block) => self.send(block)?,
                ResyncStep::Wait => {
                    self.flush();
                    self.hear(true)?;
                }
                // A rename may have listed more in the meantime.
                ResyncStep::Finish if !self.source.fs.end_listing() => {}
                ResyncStep::Finish => return self.finish(),
            }
            self.give_back_over();
            // The total is known only when the plan has what the last listing found.
            self.take_found();
            self.report(if self.plan.is_listing() {
                ResyncPhase::Listing
            } else {
                ResyncPhase::Comparing
            });
            self.begin_resume_point_if_due();
        }
    }

    fn hear(&mut self, waits: bool) -> Result<(), Over> {
        for told in self.source.take_told(waits)? {
            match told {
                ResyncEvent::Needed(file, offset) => self.plan.on_needed(file, offset),
                ResyncEvent::Acknowledged(seq) => self.plan.on_acknowledged(seq),
            }
        }
        self.take_found();
        Ok(())
    }

    /// Plans what listings have bound.
    fn take_found(&mut self) {
        for found in self.source.fs.take_found() {
            if found.inode.is_directory() {
                self.plan.on_directory(found.file);
            } else {
                let ranges = || found.bytes.ranges(self.snapshot.as_deref());
                let bytes = ranges().map(|range| range.end - range.start).sum();
                self.plan.on_file(found.file, bytes, ranges());
                self.source.progress.lock().files_total += 1;
            }
            self.held.insert(
                found.file,
                PlannedObject {
                    inode: found.inode,
                    marks: found.bytes,
                    open: None,
                    is_logged: false,
                    bytes_unsynced: 0,
                },
            );
        }
    }

    fn list(&mut self, directory: FileId) {
        if let Some(held) = self.held.get(&directory) {
            self.source.fs.limit_bindings();
            self.source
                .stopwatch
                .during(ResyncLimit::Peer, || self.source.fs.pace());
            self.source.fs.list(&held.inode, self.source.session);
            self.flush();
        }
        self.plan.on_listed(directory);
    }

    fn compare(&mut self, block: BlockRange) -> Result<(), Over> {
        match self.ship(block, Fs::ship_digest)? {
            BlockShipment::Shipped { seq, .. } => self.plan.on_compared(block, seq),
            BlockShipment::Nothing => self.plan.on_file_ended(block),
            BlockShipment::SessionOver => return Err(Over),
        }
        Ok(())
    }

    fn send(&mut self, block: BlockRange) -> Result<(), Over> {
        self.wait_for_allowance(block.length)?;
        self.log_once(block.file);
        self.unsent_bytes += u64::from(block.length);
        match self.ship(block, Fs::ship_content)? {
            BlockShipment::Shipped { seq, length } => self.plan.on_sent(block, Some((seq, length))),
            BlockShipment::Nothing => self.plan.on_sent(block, None),
            BlockShipment::SessionOver => return Err(Over),
        }
        self.sync_now_and_then(block);
        Ok(())
    }

    /// Keeps the secondary from gathering unwritten pages, if the operator has asked for that.
    fn sync_now_and_then(&mut self, sent: BlockRange) {
        if let Some(bytes) = self.source.copy.tuning().get().bytes_between_syncs
            && let Some(held) = self.held.get_mut(&sent.file)
        {
            held.bytes_unsynced += u64::from(sent.length);
            if held.bytes_unsynced >= bytes {
                held.bytes_unsynced = 0;
                self.source.fs.ship_sync(&held.inode, true);
            }
        }
    }

    /// Waits until the bandwidth of resyncs allows `bytes` more.
    fn wait_for_allowance(&mut self, bytes: u32) -> Result<(), Over> {
        let now = Instant::now();
        let at = self.source.copy.tuning().allow_resync(bytes, now);
        if at <= now {
            return Ok(());
        }
        self.flush();
        let mut inbox = self.source.inbox.lock();
        self.source.stopwatch.during(ResyncLimit::Bandwidth, || {
            self.source
                .told
                .wait_while_until(&mut inbox, |inbox| !inbox.is_session_over, at)
        });
        if inbox.is_session_over {
            Err(Over)
        } else {
            Ok(())
        }
    }

    /// Names a file that differs, if the operator has asked for that.
    fn log_once(&mut self, file: FileId) {
        let ResyncSource { fs, copy, .. } = self.source;
        if copy.tuning().get().logs_resynced_files
            && let Some(held) = self.held.get_mut(&file)
            && !std::mem::replace(&mut held.is_logged, true)
            && let Ok(path) = fs.path_below_root(&held.inode)
        {
            let (directory, path) = (copy.directory().display(), path.escape_ascii());
            tracing::info!(module = %copy.module(), "resyncing {directory}/{path}");
        }
    }

    fn ship(
        &mut self,
        block: BlockRange,
        ship: impl FnOnce(&Fs<C>, u64, BlockOf<'_>, &mut Vec<u8>) -> Result<BlockShipment, Errno>,
    ) -> Result<BlockShipment, Over> {
        let fs = &self.source.fs;
        let Some(held) = self.held.get_mut(&block.file) else {
            return Ok(BlockShipment::Nothing);
        };
        if held.inode.is_gone() {
            return Ok(BlockShipment::Nothing);
        }
        if held.open.is_none() {
            held.open = Some(self.source.opened(&held.inode)?);
        }
        let Some(open) = &held.open else {
            return Ok(BlockShipment::Nothing);
        };
        // Blocks do not wait for room in flight, which smaller writes would always take first. The plan limits them.
        let BlockRange {
            file,
            offset,
            length,
        } = block;
        let of = BlockOf {
            inode: &held.inode,
            file,
            open,
            offset,
            length,
        };
        let buffer = &mut self.buffer;
        let shipped = self.source.shipping_own(
            || ship(fs, self.source.session, of, buffer),
            |outcome| match outcome {
                Ok(BlockShipment::Shipped { seq, .. }) => Some(*seq),
                Ok(BlockShipment::Nothing | BlockShipment::SessionOver) | Err(_) => None,
            },
        );
        self.unsent += 1;
        if self.unsent >= UNSENT_MAX || self.unsent_bytes >= UNSENT_BYTES_MAX {
            self.flush();
        }
        shipped.map_err(|errno| self.source.unreadable(errno))
    }

    fn flush(&mut self) {
        self.source
            .stopwatch
            .during(ResyncLimit::Peer, || self.source.fs.flush());
        (self.unsent, self.unsent_bytes) = (0, 0);
    }

    fn give_back_over(&mut self) {
        for file in self.plan.take_over() {
            if let Some(held) = self.held.remove(&file) {
                self.source.progress.lock().files_done += u64::from(!held.inode.is_directory());
                self.source.fs.release_found(&held.inode);
            }
        }
    }

    fn give_back_all(&mut self) {
        self.take_found();
        for (_, held) in self.held.drain() {
            self.source.fs.release_found(&held.inode);
        }
    }

    fn report(&self, phase: ResyncPhase) {
        let bytes = self.plan.bytes();
        let mut progress = self.source.progress.lock();
        progress.entries = self.source.fs.listed_count();
        progress.bytes_total = bytes.total;
        progress.bytes_done = bytes.done;
        progress.bytes_sent = bytes.sent;
        progress.phase = phase;
    }

    fn finish(&mut self) -> Result<(), Over> {
        let source = self.source;
        self.give_back_over();
        self.report(ResyncPhase::Finishing);
        let ticket = source.shipping_own(
            || source.fs.ship_barrier(source.session),
            |ticket| match ticket {
                Ticket::Shipped { seq, .. } => Some(*seq),
                Ticket::NotShipped => None,
            },
        );
        let Ticket::Shipped { seq: barrier, .. } = ticket else {
            return Err(Over);
        };
        loop {
            let told = source.take_told(true)?;
            if told
                .iter()
                .any(|told| matches!(told, ResyncEvent::Acknowledged(seq) if *seq == barrier))
            {
                return Ok(());
            }
        }
    }
}

impl<C: Completion> ResyncSource<C> {
    fn opened(&self, inode: &Inode) -> Result<OwnedFd, Over> {
        self.fs
            .open_for_resync(inode)
            .map_err(|errno| self.unreadable(errno))
    }

    /// Without being read the file cannot be compared, so this session cannot succeed.
    fn unreadable(&self, errno: Errno) -> Over {
        tracing::warn!(%errno, "could not read a file for the secondary: closing the session");
        self.fs.abandon(self.session, "a file cannot be read");
        Over
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: no block counts as equal because its request was dropped. Method: the acknowledgements of many small files wait; then
    /// the peer asks for every block under comparison, and for one more.
    #[test]
    fn regression_waiting_acknowledgements_push_out_no_request_for_a_block() {
        let mut inbox = ResyncInbox::default();
        for waiting in [2000, 1000, 0] {
            inbox
                .events
                .extend((0..waiting).map(ResyncEvent::Acknowledged));
            for block in 0..=DIGESTS_OUT_MAX as u64 {
                inbox.note_needed(FileId(5), block << 17);
            }
            let mut needed = inbox.take_events();
            needed.retain(|event| matches!(event, ResyncEvent::Needed(..)));
            assert_eq!(needed.len(), DIGESTS_OUT_MAX, "{waiting} wait");
        }
    }
}
