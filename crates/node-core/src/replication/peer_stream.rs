//! The stream of one tenure to its peer: its state, and when the primary dials. The daemon and the simulation both run it. Times count
//! from the start of the tenure.

use std::time::Duration;

use consensus::state::{MirrorRecord, Wanted};

use super::peer_sync::{Facts, Move, StreamState, next_move};
use super::redial::RedialBackoff;

/// How long the primary may dial the peer for the first session after a switchover, before it drops and reintegrates it instead. Together
/// with the greeting (`GREETING_IN_SYNC_MAX`) this limits how long a switchover may keep writers waiting.
pub const HANDOVER_DIAL_MAX: Duration = Duration::from_millis(1700);
/// Pause between two attempts to reach a peer that is just becoming secondary in a switchover.
const HANDOVER_RETRY: Duration = Duration::from_millis(30);
/// Pause between two attempts to reach a peer that has to be reintegrated, and between two equal proposals.
pub const ATTACH_RETRY: Duration = Duration::from_millis(300);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum PeerSession {
    /// No session; the next move is due at this time.
    None { retry_at: Duration },
    /// The peer is catching up.
    Attached { id: u64 },
    /// All blocks are equal as long as the session lives.
    CaughtUp { id: u64 },
}

/// The stream to the peer, as far as the primary knows.
#[derive(Clone, Copy, Debug)]
pub struct PeerStream {
    session: PeerSession,
    is_first_tenure: bool,
    backoff: RedialBackoff,
    dialled_at: Duration,
    /// The primary does not dial before this time, because streams were lost in a row.
    not_before: Duration,
}

impl PeerStream {
    /// `is_first_tenure`: this server has not led at this epoch before, so copies that a switchover left identical are unchanged.
    pub fn new(is_first_tenure: bool) -> PeerStream {
        PeerStream {
            session: PeerSession::None {
                retry_at: Duration::ZERO,
            },
            is_first_tenure,
            backoff: RedialBackoff::default(),
            dialled_at: Duration::ZERO,
            not_before: Duration::ZERO,
        }
    }

    /// The value of [`Facts::stream`].
    pub fn state(&self) -> StreamState {
        match self.session {
            PeerSession::None { .. } => StreamState::Down,
            PeerSession::Attached { .. } => StreamState::Attached,
            PeerSession::CaughtUp { .. } => StreamState::CaughtUp,
        }
    }

    /// The value of [`Facts::may_begin_identical`].
    pub fn may_begin_identical(&self, now: Duration) -> bool {
        self.is_first_tenure && now < HANDOVER_DIAL_MAX
    }

    /// The time at which the primary must ask again although nothing has happened.
    pub fn retry_at(&self) -> Option<Duration> {
        match self.session {
            PeerSession::None { retry_at } => Some(retry_at),
            PeerSession::Attached { .. } | PeerSession::CaughtUp { .. } => None,
        }
    }

    /// The move that is due now. An `Attach` counts as failed until [`PeerStream::on_attached`] is called.
    pub fn due_move(&mut self, now: Duration, record: &MirrorRecord, facts: Facts) -> Move {
        if self.retry_at().is_some_and(|at| now < at) {
            return Move::Wait;
        }
        let peer = record.peer_of(facts.me);
        let is_wanted = peer.is_some_and(|peer| record.wanted_on(peer) == Wanted::Started);
        let (due, retry_at) = match next_move(record, facts) {
            Move::Attach { .. } if now < self.not_before => (Move::Wait, self.not_before),
            attach @ Move::Attach { identical } => {
                self.dialled_at = now;
                let pause = if identical {
                    HANDOVER_RETRY
                } else {
                    ATTACH_RETRY
                };
                (if is_wanted { attach } else { Move::Wait }, now + pause)
            }
            Move::Wait if self.state() == StreamState::Down => (Move::Wait, now + ATTACH_RETRY),
            other @ (Move::Wait | Move::DropPeer | Move::AddPeer) => return other,
        };
        self.session = PeerSession::None { retry_at };
        due
    }

    /// Session `id` has begun.
    pub fn on_attached(&mut self, id: u64, is_identical: bool) {
        self.session = match is_identical {
            true => PeerSession::CaughtUp { id },
            false => PeerSession::Attached { id },
        };
    }

    /// The peer of session `id` has every block. News of an earlier session change nothing.
    pub fn on_caught_up(&mut self, id: u64) {
        if self.session == (PeerSession::Attached { id }) {
            self.session = PeerSession::CaughtUp { id };
        }
    }

    /// Session `lost` is over. Returns the wait before the primary dials again, unless that session was over before.
    pub fn on_lost(&mut self, now: Duration, lost: u64) -> Option<Duration> {
        let (PeerSession::Attached { id } | PeerSession::CaughtUp { id }) = self.session else {
            return None;
        };
        (id == lost).then(|| {
            let wait = self.backoff.on_loss(now.saturating_sub(self.dialled_at));
            self.not_before = now + wait;
            // Writers wait until the peer is dropped, so that move is due at once.
            self.session = PeerSession::None { retry_at: now };
            wait
        })
    }

    /// Forgets the session, because it belongs to a server that is not the peer any more, or because the primary has ended it.
    pub fn on_new_peer(&mut self) {
        self.session = PeerSession::None {
            retry_at: Duration::ZERO,
        };
    }

    /// Streams that were lost in a row, each soon after it began.
    pub fn losses(&self) -> u32 {
        self.backoff.losses()
    }
}

#[cfg(test)]
mod tests {
    use consensus::state::ServerId;

    use super::*;
    use crate::story::record;

    const ME: ServerId = ServerId(1);
    const PEER: ServerId = ServerId(2);
    const COMPARE: Move = Move::Attach { identical: false };

    fn at(stream: &mut PeerStream, ms: u64, record: &MirrorRecord) -> Move {
        let now = Duration::from_millis(ms);
        let facts = Facts {
            me: ME,
            is_fresh: true,
            has_lease: true,
            stream: stream.state(),
            addition_open: None,
            peer_is_down: false,
            may_begin_identical: stream.may_begin_identical(now),
            is_obeyed: true,
            has_failed_disk: false,
        };
        stream.due_move(now, record, facts)
    }

    #[test]
    fn after_a_switchover_the_peer_is_dialled_often_and_then_dropped() {
        let mut handed_over = record(7, Some(ME), &[ME, PEER]);
        handed_over.identical = true;
        let mut stream = PeerStream::new(true);
        let moves = [0, 29, 30, 1700].map(|ms| at(&mut stream, ms, &handed_over));
        let dial = Move::Attach { identical: true };
        assert_eq!(moves, [dial, Move::Wait, dial, Move::DropPeer]);
    }

    #[test]
    fn losses_in_a_row_delay_the_dialling_but_not_the_drop() {
        let alone = record(8, Some(ME), &[ME]);
        let mut stream = PeerStream::new(false);
        for id in [1, 2] {
            assert_eq!(at(&mut stream, 0, &alone), COMPARE);
            stream.on_attached(id, false);
            stream.on_caught_up(id - 1);
            assert_eq!(stream.on_lost(Duration::ZERO, id - 1), None);
            assert_eq!(stream.state(), StreamState::Attached);
            stream.on_lost(Duration::ZERO, id);
        }
        let both = record(7, Some(ME), &[ME, PEER]);
        assert_eq!(at(&mut stream, 0, &both), Move::DropPeer);
        let moves = [0, 599, 600].map(|ms| at(&mut stream, ms, &alone));
        assert_eq!(moves, [Move::Wait, Move::Wait, COMPARE]);
    }

    #[test]
    fn a_stopped_peer_is_not_dialled_and_the_primary_sleeps() {
        let mut stopped = record(8, Some(ME), &[ME]);
        stopped.wanted.insert(PEER, Wanted::Stopped);
        let mut stream = PeerStream::new(false);
        assert_eq!(at(&mut stream, 0, &stopped), Move::Wait);
        assert_eq!(stream.retry_at(), Some(ATTACH_RETRY));
    }
}
