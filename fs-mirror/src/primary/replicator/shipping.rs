//! What the file system asks of the replicator.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use parking_lot::MutexGuard;

use super::{LossCause, ReplicationState, Replicator, Session};
use crate::fs::shipping::{Completion, Shipping, Ticket, Verdict};
use crate::primary::acknowledgement::{AckEvent, AnswerTime};
use crate::stream::change::Change;
use crate::stream::notice::{Expected, ToSecondary};
use crate::stream::wire::Message;

impl<C: Completion> Shipping<C> for Replicator<C> {
    fn session(&self) -> u64 {
        self.shared.session.load(Ordering::Acquire)
    }

    fn binds_on_use(&self) -> bool {
        self.shared.binds_on_use.load(Ordering::Acquire)
    }

    fn is_peer_equal(&self, session: u64) -> bool {
        self.shared.state.lock().core.is_in_sync(session)
    }

    fn reserve(&self, bytes: usize) {
        let mut state = self.shared.state.lock();
        let mut must_flush = true;
        while !state.has_room_for(bytes) {
            // The changes that fill the room may not be sent yet, because a request flushes after it has shipped
            // everything.
            if std::mem::take(&mut must_flush) {
                MutexGuard::unlocked(&mut state, || self.flush());
                continue;
            }
            state = self.shared.wait_changed(state, None);
        }
    }

    fn ship(&self, session: u64, change: &Change<'_>) -> Ticket {
        let mut state = self.shared.state.lock();
        match &state.running {
            Some(running) if running.id == session => {}
            Some(_) => return Ticket::NotShipped,
            None => {
                state.core.on_unshipped();
                return Ticket::NotShipped;
            }
        }
        Ticket::Shipped {
            session,
            seq: state.ship(&Message::Change(*change)),
        }
    }

    fn on_changed(&self) {
        self.track_change();
    }

    fn expect(&self, session: u64, expected: Expected) {
        if let Some(running) = self.session_numbered(session) {
            running.outbox.append_notice(&ToSecondary::Expect(expected));
        }
    }

    fn abandon(&self, session: u64, reason: &'static str) {
        if let Some(running) = self
            .shared
            .running()
            .filter(|running| running.id == session)
        {
            running.end(LossCause::Abandoned(reason));
            // The reading thread reports the end a moment later. Until then a change that was not shipped would count as one
            // that the peer has (R3).
            self.shared.step(AckEvent::SessionLost { session });
        }
    }

    fn complete_all(&self, ticket: Ticket, others: &[Ticket], completion: C) {
        let state = self.shared.state.lock();
        let time = state.core.answer(ticket);
        if let Some(session) = self.answer(state, time, ticket, others, completion) {
            session.outbox.kick();
        }
    }

    fn complete_queued(&self, ticket: Ticket, completion: C) {
        let mut state = self.shared.state.lock();
        let backlog = state.window.backlog(Instant::now());
        let time = state.core.answer_queued(ticket, backlog);
        match self.answer(state, time, ticket, &[], completion) {
            Some(session) if time == AnswerTime::Now => session.outbox.kick_soon(),
            Some(session) => session.outbox.kick(),
            None => {}
        }
    }

    fn is_acknowledged(&self, ticket: Ticket) -> bool {
        let mut state = self.shared.state.lock();
        match ticket {
            Ticket::Shipped { session, seq } => {
                state.last_session == session && state.window.is_acked(seq)
            }
            Ticket::NotShipped => false,
        }
    }

    fn flush(&self) {
        if let Some(session) = self.shared.running() {
            session.outbox.kick();
        }
    }

    fn flush_soon(&self) {
        if let Some(session) = self.shared.running() {
            session.outbox.kick_soon();
        }
    }
}

impl<C: Completion> Replicator<C> {
    /// How many requests wait for the peer or for the record.
    #[cfg(test)]
    pub(crate) fn waiting_count(&self) -> usize {
        let state = self.shared.state.lock();
        state.window.waiting_count() + state.stranded.len()
    }

    /// Answers the request at `time`. Returns the running session, whose frames are still to be sent.
    fn answer(
        &self,
        mut state: MutexGuard<'_, ReplicationState<C>>,
        time: AnswerTime,
        ticket: Ticket,
        others: &[Ticket],
        completion: C,
    ) -> Option<Arc<Session>> {
        let running = state.running.clone();
        let due = match time {
            AnswerTime::Now => Some((completion, Verdict::Acknowledged)),
            AnswerTime::Fenced => Some((completion, Verdict::Fenced)),
            AnswerTime::AfterAck => match ticket {
                Ticket::Shipped { session, seq } => {
                    let due = if others.is_empty() {
                        state.window.wait(seq, completion)
                    } else {
                        let mut seqs = numbers_in(session, others);
                        seqs.push(seq);
                        state.window.wait_all(seqs, completion)
                    };
                    due.map(|completion| (completion, Verdict::Acknowledged))
                }
                Ticket::NotShipped => {
                    unreachable!("nothing was shipped and its acknowledgement is awaited")
                }
            },
            AnswerTime::AfterRecord => {
                state.stranded.push(completion);
                None
            }
        };
        drop(state);
        if let Some((completion, verdict)) = due {
            self.shared.delivery.deliver(completion, verdict);
        }
        running
    }
}

/// The numbers of those tickets that `session` carries. Its resync makes up for the rest.
fn numbers_in(session: u64, tickets: &[Ticket]) -> Vec<u64> {
    let number = |ticket: &Ticket| match *ticket {
        Ticket::Shipped { session: of, seq } if of == session => Some(seq),
        Ticket::Shipped { .. } | Ticket::NotShipped => None,
    };
    tickets.iter().filter_map(number).collect()
}
