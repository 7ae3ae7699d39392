//! Frames on their way to the peer. A thread that sends takes the frames of the others along.
//!
//! Flat combining: frames are appended under a short lock; [`Outbox::kick`] makes its caller the sender when nobody
//! sends, so that a single writer pays no hand-over to another thread, and many writers share one system call. Frames
//! that are appended meanwhile go with the sender's next batch.

use std::time::Instant;

use parking_lot::Mutex;

use crate::Epoch;
use crate::stream::link::{LinkHandle, LinkSender};
use crate::stream::wire::{self, ACK_SEQS_MAX, Acks, Message};

/// Both sides have one per session. The limit of changes in flight bounds its size.
#[derive(Debug)]
pub(crate) struct Outbox {
    state: Mutex<OutboxState>,
    link: LinkHandle,
}

#[derive(Debug)]
struct OutboxState {
    /// Frames that wait.
    pending: Vec<u8>,
    /// Acknowledgements that wait. They follow the frames, so a frame that a change causes precedes the acknowledgement
    /// of that change.
    acks: Vec<u64>,
    epoch: Epoch,
    /// Absent while somebody sends, and once the link has failed.
    sender: Option<LinkSender>,
    /// The buffer for frames that are appended while a batch is being sent.
    spare: Vec<u8>,
    sending_since: Option<Instant>,
    has_failed: bool,
    /// Something was sent since the last [`Outbox::take_was_used`].
    was_used: bool,
    bytes_sent: u64,
}

impl Outbox {
    pub(crate) fn new(sender: LinkSender, epoch: Epoch) -> Outbox {
        let link = sender.handle();
        let state = OutboxState {
            pending: Vec::new(),
            acks: Vec::new(),
            epoch,
            sender: Some(sender),
            spare: Vec::new(),
            sending_since: None,
            has_failed: false,
            was_used: false,
            bytes_sent: 0,
        };
        Outbox {
            state: Mutex::new(state),
            link,
        }
    }

    /// Appends one frame and returns its length.
    pub(crate) fn append(&self, seq: u64, message: &Message<'_>) -> usize {
        let mut state = self.state.lock();
        let (epoch, start) = (state.epoch, state.pending.len());
        wire::encode(&mut state.pending, epoch, seq, message);
        let length = state.pending.len() - start;
        if state.has_failed {
            // The session is about to be declared lost, so the peer will not read this.
            state.pending.clear();
        }
        length
    }

    /// Frames appended from now on carry this epoch.
    pub(crate) fn set_epoch(&self, epoch: Epoch) {
        self.state.lock().epoch = epoch;
    }

    /// Adds an acknowledgement to the next frames.
    pub(crate) fn acknowledge(&self, seq: u64) {
        let mut state = self.state.lock();
        state.acks.push(seq);
        if state.acks.len() == ACK_SEQS_MAX {
            state.encode_acks();
        }
    }

    /// Sends the waiting frames, or leaves them to a thread that is sending already. May block while the peer does not
    /// read.
    /// A failure closes the link, which ends the session in the thread that reads.
    pub(crate) fn kick(&self) {
        let mut state = self.state.lock();
        let Some(mut sender) = state.sender.take() else {
            return;
        };
        loop {
            state.encode_acks();
            // Checked under the lock: the thread that moves the link calls `kick` afterwards.
            if state.pending.is_empty() && !sender.must_follow() {
                state.sender = Some(sender);
                return;
            }
            let spare = std::mem::take(&mut state.spare);
            let batch = std::mem::replace(&mut state.pending, spare);
            state.sending_since = Some(Instant::now());
            drop(state);
            let bytes = batch.len() as u64;
            let sent = sender.send(batch);
            state = self.state.lock();
            state.sending_since = None;
            state.was_used = true;
            state.bytes_sent += bytes;
            match sent {
                Ok(spare) => state.spare = spare,
                Err(error) => {
                    tracing::debug!(
                        error = &error as &dyn std::error::Error,
                        "mirror link failed while sending"
                    );
                    state.has_failed = true;
                    state.pending = Vec::new();
                    drop(state);
                    self.link.close();
                    return;
                }
            }
        }
    }

    /// True when anything was sent since the last call.
    pub(crate) fn take_was_used(&self) -> bool {
        std::mem::take(&mut self.state.lock().was_used)
    }

    /// The time at which the batch that is being sent began.
    pub(crate) fn sending_since(&self) -> Option<Instant> {
        self.state.lock().sending_since
    }

    /// Plaintext bytes sent so far.
    pub(crate) fn bytes_sent(&self) -> u64 {
        self.state.lock().bytes_sent
    }
}

impl OutboxState {
    fn encode_acks(&mut self) {
        if !self.acks.is_empty() {
            wire::encode(
                &mut self.pending,
                self.epoch,
                0,
                &Message::Ack(Acks::new(&self.acks)),
            );
            self.acks.clear();
        }
    }
}
