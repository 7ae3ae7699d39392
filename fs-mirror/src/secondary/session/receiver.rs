//! The thread that receives a session. It applies some changes itself and hands the rest to the workers.

use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::io::Errno;

use super::tracker::Tracker;
use crate::Copy;
use crate::Epoch;
use crate::copy::apply_error::{ApplyError, during};
use crate::copy::aside::Keeper;
use crate::fs::names;
use crate::secondary::compare::check_expected;
use crate::secondary::session::apply::{ChangeOrder, Files, Namespace, with_room_of_readers};
use crate::secondary::session::journaling::{Answering, of_journal};
use crate::secondary::session::object::Object;
use crate::secondary::session::pool::{Job, JobHandler, Owed, Pool, Syncs};
use crate::secondary::session::tree::{NameInDirectory, ObjectTree};
use crate::secondary::session::{
    EndCause, OnReceipt, PRIMARY_SILENCE_MAX, SessionOptions, subject,
};
use crate::stream::IN_FLIGHT_BYTES_MAX;
use crate::stream::change::{Change, FileId};
use crate::stream::link::{LinkError, LinkHandle, LinkReceiver, LinkSender, Received, TICK};
use crate::stream::notice::{self, Expected, ToSecondary};
use crate::stream::outbox::Outbox;
use crate::stream::wire::{self, FRAME_BYTES_MAX, Message, WireError};

/// A change with fewer bytes of data is applied at once: handing it over would cost more.
const INLINE_BYTES_MAX: usize = 16 << 10;
/// Acknowledgements that gather while more work is at hand.
const ACKS_GATHERED_MAX: usize = 16;
/// How long we go on reading after a failure was reported to the primary, so that the report is not lost with the
/// connection.
const LINGER_MAX: Duration = Duration::from_secs(2);

/// The state that all threads of a session share.
#[derive(Debug)]
pub(super) struct SessionState {
    pub(super) outbox: Outbox,
    pub(super) link: LinkHandle,
    pub(super) answering: Answering,
    pub(super) tracker: Arc<Tracker>,
    /// The same as that of the tree.
    pub(super) keeper: Mutex<Option<Arc<Keeper>>>,
    /// A thread answers probes. The primary sends the next ones after that.
    pub(super) is_probing: AtomicBool,
    files: Files,
    on_receipt: Arc<OnReceipt>,
    /// `finish` was called: what has arrived is applied, then the session ends.
    pub(super) is_finishing: AtomicBool,
    /// A change could not be applied; `failure` says which.
    has_failed: AtomicBool,
    failure: Mutex<Option<Failure>>,
    is_over: Mutex<bool>,
}

/// See [`EndCause::NotApplied`].
#[derive(Clone, Debug)]
struct Failure {
    seq: u64,
    subject: Option<String>,
    error: ApplyError,
}

impl SessionState {
    pub(super) fn new(
        sender: LinkSender,
        epoch: Epoch,
        files: Files,
        on_receipt: Arc<OnReceipt>,
    ) -> SessionState {
        SessionState {
            link: sender.handle(),
            answering: Answering::default(),
            tracker: Arc::default(),
            keeper: Mutex::default(),
            is_probing: AtomicBool::new(false),
            outbox: Outbox::new(sender, epoch),
            files,
            on_receipt,
            is_finishing: AtomicBool::new(false),
            has_failed: AtomicBool::new(false),
            failure: Mutex::new(None),
            is_over: Mutex::new(false),
        }
    }

    pub(super) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Acquire)
    }

    /// The first failure ends the session: nothing is applied after it.
    pub(super) fn fail(&self, seq: u64, error: ApplyError) {
        self.fail_about(None, seq, error);
    }

    fn fail_about(&self, subject: Option<String>, seq: u64, error: ApplyError) {
        if let Some(errno) = error.of_disk() {
            self.files.copy.note_disk_failure(errno);
        }
        let mut failure = self.failure.lock();
        if failure.is_none() {
            *failure = Some(Failure {
                seq,
                subject,
                error,
            });
            self.has_failed.store(true, Ordering::Release);
            self.outbox.append(
                0,
                &Message::Refused {
                    seq,
                    errno: error.errno(),
                },
            );
        }
    }

    /// Makes the session save every present object before it changes it.
    fn save_all(
        &self,
        tree: &mut ObjectTree,
        epoch: Epoch,
        origin: Option<i64>,
    ) -> Result<(), ApplyError> {
        let failed = |error: &(dyn std::error::Error + 'static)| {
            tracing::warn!(
                module = tree.copy.module(),
                error,
                "could not prepare to save the files of this copy"
            );
            // Not the errno of the cause: the disk of the copy has not failed.
            during("prepare to save the files that the resync replaces")(Errno::CANCELED)
        };
        tree.copy
            .keep_unproven(origin)
            .map_err(|error| failed(&error))?;
        let keeper = tree
            .copy
            .keeper(epoch, None)
            .map_err(|(_, error)| failed(&error))?;
        let mut shared = self.keeper.lock();
        if let Some(keeper) = keeper
            .as_ref()
            .filter(|_| self.is_finishing.load(Ordering::Acquire))
        {
            keeper.stop();
        }
        shared.clone_from(&keeper);
        tree.set_keeper(keeper);
        Ok(())
    }

    /// Call it after a wait for the workers, because they skip their changes after a failure.
    fn check_applied(&self) -> Result<(), ApplyError> {
        let failure = self.failure.lock();
        failure
            .as_ref()
            .map_or(Ok(()), |failure| Err(failure.error))
    }

    fn apply_to(
        &self,
        object: &Arc<Object>,
        owed: Owed,
        change: &Change<'_>,
    ) -> Result<(), ApplyError> {
        if let Some(block) = with_room_of_readers(|| self.files.apply(object, change))? {
            self.outbox.append(0, &Message::NeedBlock(block));
        }
        self.on_applied(owed);
        Ok(())
    }

    fn on_applied(&self, owed: Owed) {
        self.files.counters.changes.fetch_add(1, Ordering::Relaxed);
        match owed {
            Owed::Acknowledgement { seq } => self.outbox.acknowledge(seq),
            Owed::Nothing { .. } => {}
        }
    }

    /// The answer that the primary gets once `change`, number `seq` of a frame at `epoch`, is applied.
    fn owed(&self, seq: u64, epoch: Epoch, change: &Change<'_>) -> Owed {
        let is_semisync = || {
            matches!(change, Change::Sync { .. }) && self.files.copy.tuning().get().syncs_on_receipt
        };
        if self.on_receipt.allows(epoch) && (may_be_owed_nothing(change) || is_semisync()) {
            Owed::Nothing { seq }
        } else {
            Owed::Acknowledgement { seq }
        }
    }

    pub(super) fn is_over(&self) -> bool {
        *self.is_over.lock()
    }

    fn set_over(&self) {
        *self.is_over.lock() = true;
        self.outbox.end_pulse();
        self.end_dialogue();
    }
}

impl JobHandler for SessionState {
    fn perform(&self, object: &Arc<Object>, job: Job) {
        if self.has_failed() {
            return;
        }
        let frame = wire::decode(&job.frame).map(|frame| frame.message);
        let Ok(Message::Change(change)) = frame else {
            unreachable!("the receiving thread has decoded it")
        };
        if matches!(change, Change::Sync { .. } | Change::Barrier) {
            // This may take long, so changes that were applied before it are acknowledged first.
            self.outbox.kick();
        }
        match self.apply_to(object, job.owed, &change) {
            Ok(()) => job
                .merged
                .iter()
                .for_each(|sync| self.on_applied(sync.owed)),
            Err(error) => {
                self.fail_about(subject::of_object(object, &change), job.owed.seq(), error)
            }
        }
    }

    fn flush(&self) {
        self.outbox.kick();
    }
}

/// Owned by the receiving thread.
pub(super) struct Receiver {
    shared: Arc<SessionState>,
    receiver: LinkReceiver,
    namespace: Namespace,
    pool: Pool,
    copy: Arc<Copy>,
    epoch: Epoch,
    last_seq: u64,
    acks_gathered: usize,
    /// The primary has yet to prove that its copy supersedes this one (R24).
    awaits_proof: bool,
    /// What it has sent instead.
    origin: Option<i64>,
    /// Each job since the last notice holds a sender.
    since_notice: (mpsc::Sender<()>, mpsc::Receiver<()>),
}

impl Receiver {
    pub(super) fn new(
        shared: Arc<SessionState>,
        receiver: LinkReceiver,
        tree: ObjectTree,
        copy: Arc<Copy>,
        options: &SessionOptions,
    ) -> std::io::Result<Receiver> {
        let pool = Pool::start(options.workers, shared.clone())?;
        let epoch = copy.epoch();
        *shared.keeper.lock() = tree.keeper().cloned();
        let namespace = Namespace::new(tree);
        Ok(Receiver {
            // A diverged copy saves everything anyway.
            awaits_proof: options.is_resync && options.diverged_since.is_none(),
            shared,
            receiver,
            namespace,
            pool,
            copy,
            epoch,
            last_seq: 0,
            acks_gathered: 0,
            origin: None,
            since_notice: mpsc::channel(),
        })
    }

    /// Runs until the session ends. Every change that was received whole is applied by then, unless one could not be.
    /// `unmarked` is the reason why the journals will not cover the changes of this session, if there is one.
    pub(super) fn run(mut self, unmarked: Option<&str>) -> EndCause {
        if let Some(Err(error)) = unmarked.map(|reason| self.copy.journal.give_up(reason)) {
            self.shared.fail(0, of_journal(error));
        }
        if self.namespace.tree.doubted().is_some() {
            // Otherwise the sync at the end of the comparison would report the old failure, and everything would have
            // to be rewritten again.
            self.copy.hear_of_former_failures();
        }
        let cause = match self.receive() {
            Ok(never) => match never {},
            Err(cause) => cause,
        };
        self.pool.wait_all();
        self.shared.outbox.kick();
        let failure = self.shared.failure.lock().clone();
        let cause = match failure {
            Some(Failure {
                seq,
                subject,
                error,
            }) => {
                if error.is_unexplained() {
                    self.give_up_journal();
                }
                self.linger();
                EndCause::NotApplied {
                    seq,
                    subject,
                    error,
                }
            }
            None => cause,
        };
        self.shared.link.close();
        self.shared.set_over();
        cause
    }

    /// A reintegration from the journals would mend the marked parts of a damaged copy, and call it equal.
    fn give_up_journal(&self) {
        if let Err(error) = self
            .copy
            .journal
            .give_up("this copy could not apply a change")
        {
            tracing::warn!(module = self.copy.module(), %error, "could not remove the journal");
        }
    }

    fn receive(&mut self) -> Result<Infallible, EndCause> {
        let mut heard_at = Instant::now();
        let mut finishing_bytes = 0;
        loop {
            let seq_before = self.last_seq;
            while let Some(length) = self.receiver.whole_frame()? {
                if self.shared.has_failed() {
                    return Err(EndCause::Finished);
                }
                self.on_frame(length)?;
            }
            if let Some(bytes) = self.receiver.take_unconfirmed() {
                // Goes out with the next acknowledgement. A packet of its own would wake the primary in the middle of each large write.
                self.shared.outbox.append(0, &Message::Received { bytes });
            }
            self.flush();
            if self.shared.has_failed() {
                return Err(EndCause::Finished);
            }
            let buffered = self.receiver.buffered().len();
            let is_resting = buffered == 0 && self.last_seq == seq_before;
            let patience = if is_resting {
                PRIMARY_SILENCE_MAX / 3
            } else {
                TICK
            };
            match self.receiver.receive_within(patience) {
                Ok(Received::Bytes) => heard_at = Instant::now(),
                Ok(Received::Closed) | Err(_)
                    if self.shared.is_finishing.load(Ordering::Acquire) =>
                {
                    return Err(EndCause::Finished);
                }
                Ok(Received::Closed) => return Err(LinkError::Closed.into()),
                Ok(Received::Idle) => check_silence(heard_at)?,
                Err(error) => return Err(error.into()),
            }
            if self.shared.is_finishing.load(Ordering::Acquire) {
                // The kernel gives what has arrived, then the end. A primary that goes on sending must not hold us up.
                finishing_bytes += self.receiver.buffered().len() - buffered;
                if finishing_bytes > IN_FLIGHT_BYTES_MAX + FRAME_BYTES_MAX {
                    return Err(EndCause::Finished);
                }
            }
        }
    }

    fn on_frame(&mut self, length: usize) -> Result<(), EndCause> {
        let buffered = self.receiver.buffered();
        let is_last = wire::whole_frame_length(&buffered[length..])?.is_none();
        let frame = wire::decode(&buffered[..length])?;
        frame.check_epoch(self.epoch)?;
        let (epoch, seq) = (frame.epoch, frame.seq);
        if epoch > self.epoch {
            // Before the first answer at the new epoch (R3).
            self.copy
                .persist_epoch(epoch)
                .map_err(EndCause::NotDurable)?;
            self.epoch = epoch;
            self.shared.outbox.set_epoch(epoch);
        }
        match frame.message {
            Message::Change(change) => {
                check_seq(&mut self.last_seq, seq)?;
                if std::mem::take(&mut self.awaits_proof)
                    && let Err(error) =
                        self.shared
                            .save_all(&mut self.namespace.tree, self.epoch, self.origin)
                {
                    self.shared.fail(seq, error);
                    return Err(EndCause::Finished);
                }
                let applying = self.shared.tracker.admit(&self.namespace.tree, &change);
                let placed = PlacedChange {
                    owed: self.shared.owed(seq, self.epoch, &change),
                    length,
                    is_last,
                };
                let outcome = apply(
                    &mut self.namespace,
                    &self.pool,
                    &self.shared,
                    placed,
                    &change,
                );
                match outcome {
                    Ok(Dispatch::Applied) => self.acks_gathered += 1,
                    Ok(Dispatch::Queued(object)) => {
                        let syncs = Syncs::of(&change);
                        let (owed, frame) = (placed.owed, self.receiver.take(length));
                        self.acks_gathered += usize::from(owed == Owed::Nothing { seq });
                        self.pool.submit(
                            &object,
                            Job {
                                owed,
                                frame,
                                syncs,
                                merged: Vec::new(),
                                _unapplied: self.since_notice.0.clone(),
                                _applying: applying,
                            },
                        );
                        return Ok(());
                    }
                    Err(error) => {
                        let subject = subject::of_change(&self.namespace.tree, &change);
                        self.shared.fail_about(subject, seq, error);
                        return Err(EndCause::Finished);
                    }
                }
            }
            Message::EpochChange => {
                check_seq(&mut self.last_seq, seq)?;
                self.shared.on_applied(Owed::Acknowledgement { seq });
                self.acks_gathered += 1;
            }
            // The pulse thread sends a pong more often than pings arrive.
            Message::Ping => {}
            Message::Received { bytes } => self.shared.link.confirm(bytes),
            Message::Notice(bytes) => match notice::decode(bytes)? {
                ToSecondary::Supersedes => self.awaits_proof = false,
                ToSecondary::Origin(origin) => self.origin = Some(origin),
                ToSecondary::Expect(expected) => self.on_expected(&expected)?,
                notice => {
                    if matches!(notice, ToSecondary::ProbeInOrder(_)) {
                        self.pool.wait_all_changed();
                    }
                    let applied = || std::mem::replace(&mut self.since_notice, mpsc::channel()).1;
                    self.shared.on_notice(&self.copy, notice, applied)?;
                }
            },
            other @ (Message::Hello(_)
            | Message::HelloReply(_)
            | Message::Pong
            | Message::Ack(_)
            | Message::NeedBlock(_)
            | Message::Refused { .. }) => return Err(other.unexpected().into()),
        }
        self.receiver.advance(length);
        if self.acks_gathered >= ACKS_GATHERED_MAX {
            self.flush();
        }
        Ok(())
    }

    /// Refuses the change that follows, unless this copy has what that change relies on.
    fn on_expected(&self, expected: &Expected) -> Result<(), EndCause> {
        let place = NameInDirectory {
            parent: FileId(expected.parent),
            name: names::check(&expected.name).map_err(|_| WireError::Name)?,
        };
        let tree = &self.namespace.tree;
        check_expected(tree, place, expected).map_err(|error| {
            let subject = subject::of_name(tree, place);
            self.shared.fail_about(subject, self.last_seq + 1, error);
            EndCause::Finished
        })
    }

    fn flush(&mut self) {
        if std::mem::take(&mut self.acks_gathered) > 0 {
            self.shared.outbox.kick();
        }
    }

    /// Discards what arrives until the primary closes, because closing with unread bytes would destroy our last
    /// message.
    fn linger(&mut self) {
        let deadline = Instant::now() + LINGER_MAX;
        while Instant::now() < deadline && !self.shared.is_finishing.load(Ordering::Acquire) {
            let length = self.receiver.buffered().len();
            self.receiver.advance(length);
            match self.receiver.receive() {
                Ok(Received::Bytes | Received::Idle) => {}
                Ok(Received::Closed) | Err(_) => return,
            }
        }
    }
}

/// A change and its place in the stream.
#[derive(Clone, Copy)]
struct PlacedChange {
    owed: Owed,
    length: usize,
    /// No other whole frame is buffered behind it.
    is_last: bool,
}

enum Dispatch {
    Applied,
    /// To be done by a worker.
    Queued(Arc<Object>),
}

fn apply(
    namespace: &mut Namespace,
    pool: &Pool,
    shared: &SessionState,
    placed: PlacedChange,
    change: &Change<'_>,
) -> Result<Dispatch, ApplyError> {
    let order = namespace.order_of(change)?;
    if let Owed::Nothing { seq } = placed.owed {
        // The frame is whole, has the right number and an epoch that is durable here, and names known objects. Only
        // this copy can fail now.
        shared.outbox.acknowledge(seq);
        if placed.is_last {
            shared.outbox.kick();
        }
    }
    match order {
        ChangeOrder::Object(object) => {
            // Reads or waits for the disk: others must not wait with it.
            let is_slow = matches!(change, Change::Sync { .. } | Change::BlockDigest { .. })
                || matches!(change, Change::SetAttributes { change, .. } if object.is_replaced_by(change))
                || shared.files.writes_behind(change).is_some();
            let may_wait = placed.is_last || placed.length <= INLINE_BYTES_MAX;
            if is_slow || !may_wait || pool.is_busy(object.id) {
                return Ok(Dispatch::Queued(object.clone()));
            }
            shared.apply_to(object, placed.owed, change)?;
        }
        ChangeOrder::Names(file) => {
            if let Some(file) = file {
                pool.wait_idle(file);
            }
            if pool.has_jobs() {
                // A name must not overtake the content that it publishes: ext4 writes back only what a file has when it replaces another.
                for object in namespace.named_by(change)?.into_iter().flatten() {
                    match object.is_directory() {
                        true => pool.wait_all_changed(),
                        false => pool.wait_changed(object.id),
                    }
                }
            }
            shared.check_applied()?;
            namespace.apply(change)?;
            shared.on_applied(placed.owed);
        }
        ChangeOrder::Copy { source, target } => {
            pool.wait_changed(source.id);
            pool.wait_changed(target.id);
            shared.check_applied()?;
            with_room_of_readers(|| shared.files.copy(source, target, change))?;
            shared.on_applied(placed.owed);
        }
        ChangeOrder::Everything(root) => {
            pool.wait_all();
            return Ok(Dispatch::Queued(root.clone()));
        }
    }
    Ok(Dispatch::Applied)
}

/// True for changes that may be acknowledged on receipt. A copy, a barrier or a comparison is acknowledged only when it is done, and
/// so is a sync without `async="semisync"`.
fn may_be_owed_nothing(change: &Change<'_>) -> bool {
    match change {
        Change::Create { .. }
        | Change::CreateUnnamed { .. }
        | Change::Link { .. }
        | Change::Unlink { .. }
        | Change::Rmdir { .. }
        | Change::Rename { .. }
        | Change::Write { .. }
        | Change::SetAttributes { .. }
        | Change::SetXattr { .. }
        | Change::RemoveXattr { .. }
        | Change::Allocate { .. }
        | Change::Forget { .. }
        | Change::Unbind { .. }
        | Change::Bind { .. } => true,
        Change::Sync { .. }
        | Change::CopyRange { .. }
        | Change::Barrier
        | Change::DirectoryBegin { .. }
        | Change::Entry { .. }
        | Change::Absent { .. }
        | Change::DirectoryEnd { .. }
        | Change::BlockDigest { .. } => false,
    }
}

/// Changes are numbered without a gap: a lost or repeated one must never go unnoticed.
fn check_seq(last: &mut u64, seq: u64) -> Result<(), WireError> {
    if seq != *last + 1 {
        return Err(WireError::OutOfRange {
            field: "sequence number",
            value: seq,
        });
    }
    *last = seq;
    Ok(())
}

fn check_silence(heard_at: Instant) -> Result<(), EndCause> {
    let silent = heard_at.elapsed();
    if silent > PRIMARY_SILENCE_MAX {
        Err(EndCause::Silent { silent })
    } else {
        Ok(())
    }
}
