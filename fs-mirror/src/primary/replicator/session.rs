//! One session with the secondary: a thread that reads its answers, and one that keeps the link alive.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::slowness::{LATE_AFTER, Slowness};
use crate::Epoch;
use crate::primary::replicator::{
    ACKNOWLEDGE_SYNC_MAX, Completion, LossCause, PEER_SILENCE_MAX, ReplicatorEvent,
    ReplicatorShared, Verdict,
};
use crate::primary::resync::ResyncListener;
use crate::stream::PING_AT_REST;
use crate::stream::link::{Link, LinkError, LinkHandle, LinkReceiver, Received, TICK};
use crate::stream::outbox::Outbox;
use crate::stream::wire::{self, Acks, Hello, Message};

/// A link on which nothing was heard for so long is doubted: a pong is overdue.
const QUIET_AFTER: Duration = Duration::from_millis(350);
/// The first look at a silence comes after this time, so that the reader of a sound link wakes for frames alone.
const FIRST_LOOK: Duration = Duration::from_millis(400);

/// The running session.
pub(super) struct Session {
    pub(super) id: u64,
    pub(super) outbox: Outbox,
    pub(super) listener: Arc<dyn ResyncListener>,
    /// Epoch of the greeting: the secondary answers in no older one.
    epoch: Epoch,
    pub(super) link: LinkHandle,
    /// Nothing was heard for `QUIET_AFTER`.
    is_quiet: AtomicBool,
    ending: Mutex<SessionEnding>,
}

#[derive(Default)]
struct SessionEnding {
    /// The first reason given is the one that is reported.
    cause: Option<LossCause>,
    threads: Vec<std::thread::JoinHandle<()>>,
}

impl Session {
    pub(super) fn new(
        link: Link,
        hello: &Hello,
        listener: Arc<dyn ResyncListener>,
    ) -> (Session, LinkReceiver) {
        let (sender, receiver) = link.split();
        let session = Session {
            id: hello.session,
            link: sender.handle(),
            outbox: Outbox::new(sender, hello.epoch),
            listener,
            epoch: hello.epoch,
            is_quiet: AtomicBool::new(false),
            ending: Mutex::default(),
        };
        (session, receiver)
    }

    /// # Errors
    /// The system gives no thread; then the session must be declared over by the caller.
    pub(super) fn start_threads<C: Completion>(
        self: &Arc<Self>,
        shared: &Arc<ReplicatorShared<C>>,
        receiver: LinkReceiver,
    ) -> io::Result<()> {
        let builder = || std::thread::Builder::new();
        let (session, pulse) = (self.clone(), self.clone());
        let pulse = builder()
            .name("mirror-pulse".into())
            .spawn(move || pulse.outbox.run_pulse(&Message::Ping, PING_AT_REST))?;
        self.ending.lock().threads.push(pulse);
        let shared = shared.clone();
        let reader = builder()
            .name("mirror-acks".into())
            .spawn(move || session.read(&shared, receiver))?;
        self.ending.lock().threads.push(reader);
        Ok(())
    }

    /// True when nothing was heard for a while.
    pub(super) fn is_quiet(&self) -> bool {
        self.is_quiet.load(Ordering::Acquire)
    }

    /// Ends the session. The reading thread notices that and reports it.
    pub(super) fn end(&self, cause: LossCause) {
        self.ending.lock().cause.get_or_insert(cause);
        self.outbox.end_pulse();
        self.link.close();
    }

    /// Waits for the threads, unless called by one of them.
    pub(super) fn join(&self) {
        let threads = std::mem::take(&mut self.ending.lock().threads);
        let me = std::thread::current().id();
        for thread in threads
            .into_iter()
            .filter(|thread| thread.thread().id() != me)
        {
            // A thread that panicked has already taken the process down or left its message.
            let _ = thread.join();
        }
    }

    fn read<C: Completion>(&self, shared: &ReplicatorShared<C>, receiver: LinkReceiver) {
        let cause = match Reader::new(self, shared, receiver).run() {
            Ok(never) => match never {},
            Err(cause) => cause,
        };
        self.end(cause);
        let cause = self.ending.lock().cause.take().unwrap_or(LossCause::Ended);
        shared.on_session_over(self, cause);
    }
}

struct Reader<'s, C: Completion> {
    session: &'s Session,
    shared: &'s ReplicatorShared<C>,
    receiver: LinkReceiver,
    heard_at: Instant,
    /// Number of `LinkQuiet` events for this silence.
    told_quiet: u32,
    checked_at: Instant,
    slowness: Slowness,
    /// Requests to be answered, emptied after each batch of frames.
    due: Vec<C>,
    acknowledged: Vec<u64>,
}

impl<'s, C: Completion> Reader<'s, C> {
    fn new(
        session: &'s Session,
        shared: &'s ReplicatorShared<C>,
        receiver: LinkReceiver,
    ) -> Reader<'s, C> {
        let now = Instant::now();
        Reader {
            session,
            shared,
            receiver,
            heard_at: now,
            told_quiet: 0,
            checked_at: now,
            slowness: Slowness::default(),
            due: Vec::new(),
            acknowledged: Vec::new(),
        }
    }

    fn run(mut self) -> Result<Infallible, LossCause> {
        loop {
            let outcome = self.handle_frames();
            self.answer();
            outcome?;
            if let Some(bytes) = self.receiver.take_unconfirmed() {
                // Goes out with the next frames.
                self.session.outbox.append(0, &Message::Received { bytes });
            }
            let patience = if self.told_quiet == 0 {
                FIRST_LOOK
            } else {
                TICK
            };
            match self.receiver.receive_within(patience)? {
                Received::Bytes => {
                    self.heard_at = Instant::now();
                    self.told_quiet = 0;
                    self.session.is_quiet.store(false, Ordering::Release);
                }
                Received::Closed => return Err(LinkError::Closed.into()),
                Received::Idle => self.check_silence()?,
            }
            self.check_speed()?;
        }
    }

    fn handle_frames(&mut self) -> Result<(), LossCause> {
        while let Some(length) = self.receiver.whole_frame()? {
            let frame = wire::decode(&self.receiver.buffered()[..length])?;
            frame.check_epoch(self.session.epoch)?;
            let epoch = frame.epoch;
            match frame.message {
                Message::Ack(acks) => take_acks(
                    self.shared,
                    acks,
                    epoch,
                    &mut self.due,
                    &mut self.acknowledged,
                )?,
                Message::NeedBlock(block) => {
                    self.session
                        .listener
                        .need_block(block.file, block.offset, block.length);
                }
                Message::Refused { seq, errno } => return Err(LossCause::Refused { seq, errno }),
                Message::Notice(notice) => self.session.listener.notified(notice)?,
                Message::Pong => {}
                Message::Received { bytes } => self.session.link.confirm(bytes),
                other @ (Message::Hello(_)
                | Message::HelloReply(_)
                | Message::Ping
                | Message::EpochChange
                | Message::Change(_)) => return Err(other.unexpected().into()),
            }
            self.receiver.advance(length);
        }
        Ok(())
    }

    fn answer(&mut self) {
        for completion in self.due.drain(..) {
            self.shared
                .delivery
                .deliver(completion, Verdict::Acknowledged);
        }
        for seq in self.acknowledged.drain(..) {
            self.session.listener.acknowledged(seq);
        }
    }

    fn check_silence(&mut self) -> Result<(), LossCause> {
        let silent = self.heard_at.elapsed();
        if silent > PEER_SILENCE_MAX {
            return Err(LossCause::Silent { silent });
        }
        // Sent again while the silence lasts, because an attempt to go on may have failed.
        if silent > QUIET_AFTER * (self.told_quiet + 1) {
            self.told_quiet += 1;
            self.session.is_quiet.store(true, Ordering::Release);
            (self.shared.events)(ReplicatorEvent::LinkQuiet {
                session: self.session.id,
            });
        }
        Ok(())
    }

    fn check_speed(&mut self) -> Result<(), LossCause> {
        const CHECK_EVERY: Duration = Duration::from_secs(1);
        let now = Instant::now();
        if now.duration_since(self.checked_at) < CHECK_EVERY {
            return Ok(());
        }
        self.checked_at = now;
        let tuning = self.shared.tuning.get();
        if let (Some(limit), Some(since)) = (tuning.send_max, self.session.outbox.sending_since())
            && now.saturating_duration_since(since) > limit
        {
            return Err(LossCause::NotReading { limit });
        }
        let mut state = self.shared.state.lock();
        let is_late = state.core.waits_for_peer()
            && state.window.overdue(now, LATE_AFTER, LATE_AFTER).is_some();
        state.stats.is_peer_slow = self.slowness.look(is_late);
        let limit = if state.core.waits_for_peer() {
            tuning.acknowledge_max
        } else {
            tuning.acknowledge_resync_max
        };
        match state
            .window
            .overdue(now, limit, ACKNOWLEDGE_SYNC_MAX.max(limit))
        {
            Some(seq) => Err(LossCause::TooSlow { seq, limit }),
            None => Ok(()),
        }
    }
}

fn take_acks<C: Completion>(
    shared: &ReplicatorShared<C>,
    acks: Acks<'_>,
    epoch: Epoch,
    due: &mut Vec<C>,
    acknowledged: &mut Vec<u64>,
) -> Result<(), LossCause> {
    let now = Instant::now();
    let mut state = shared.state.lock();
    if epoch > state.epoch {
        return Err(LossCause::NewerEpoch {
            theirs: epoch,
            ours: state.epoch,
        });
    }
    let state_ref = &mut *state;
    for seq in acks.iter() {
        due.extend(
            state_ref
                .window
                .on_ack(seq, now, &mut state_ref.stats.latency)?,
        );
        acknowledged.push(seq);
    }
    if state.waiters > 0 {
        shared.changed.notify_all();
    }
    Ok(())
}
