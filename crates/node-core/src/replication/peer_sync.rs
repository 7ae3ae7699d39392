//! Decides what a primary does next about its peer (R4, R6, R10), from facts alone.

use std::time::Duration;

use consensus::state::{Epoch, MirrorRecord, ServerId, Wanted};

/// How long the primary may take to reach lock-step after it has compared every block.
pub const HOLD_PATIENCE: Duration = Duration::from_secs(5);

/// The stream to the peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StreamState {
    /// There is none.
    Down,
    /// Attached; the peer is being brought up to date, or in lock-step.
    Attached,
    /// Attached, and the peer has every block, now and as long as this stream lives.
    CaughtUp,
}

/// The facts about this primary that the record does not contain.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Facts {
    /// This server.
    pub me: ServerId,
    /// This daemon's start has been applied.
    pub is_fresh: bool,
    /// This server has a valid lease.
    pub has_lease: bool,
    /// The stream to the peer.
    pub stream: StreamState,
    /// The epoch at which an addition was, or may have been, proposed.
    pub addition_open: Option<Epoch>,
    /// The peer counts as down. An addition would be refused, but its note would make the right depend on a lease.
    pub peer_is_down: bool,
    /// A switchover left both copies equal, nothing has changed since, and the peer may still attach.
    pub may_begin_identical: bool,
    /// The stream is at the epoch of the record.
    pub is_obeyed: bool,
    /// The disk of this copy failed.
    pub has_failed_disk: bool,
}

/// The next move.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Move {
    /// Dial the peer.
    Attach {
        /// Both copies are equal, so no resync is needed.
        identical: bool,
    },
    /// Propose to go on alone. This also ends an open addition that the record does not show yet.
    DropPeer,
    /// Propose the peer as in sync.
    AddPeer,
    /// Nothing to do until something happens.
    Wait,
}

/// The next move of the primary of `record`.
pub fn next_move(record: &MirrorRecord, facts: Facts) -> Move {
    let is_named = record.in_sync.iter().any(|server| *server != facts.me);
    let may_have_been_added = facts.addition_open == Some(record.epoch);
    let identical = facts.may_begin_identical && record.identical && is_named;
    let peer = record.peer_of(facts.me);
    let is_wanted = peer.is_some_and(|peer| record.wanted_on(peer) == Wanted::Started);
    match facts.stream {
        // The peer's copy is on its disk, or will be, so this server steps down instead (R11). Often the same failure ended the stream.
        StreamState::Down if is_named && facts.has_failed_disk => Move::Wait,
        StreamState::Down if identical => Move::Attach { identical },
        StreamState::Down if is_named || may_have_been_added => Move::DropPeer,
        StreamState::Down => Move::Attach { identical: false },
        // The cluster refuses such an addition. As long as it is open, a primary that is alone needs a lease, so it ends the addition.
        StreamState::CaughtUp | StreamState::Attached
            if may_have_been_added && !is_named && (!is_wanted || facts.peer_is_down) =>
        {
            Move::DropPeer
        }
        // Wait until this daemon's start is applied. Before that it has no lease, and an open addition would make it depend on one.
        // The same holds without a lease: the stream may work although the link to the voters does not.
        // In an older epoch the peer may acknowledge on receipt writes that the new epoch does not tie to its run (R16).
        StreamState::CaughtUp
            if !is_named
                && is_wanted
                && facts.is_fresh
                && (facts.has_lease || may_have_been_added)
                && facts.is_obeyed
                && !facts.peer_is_down =>
        {
            Move::AddPeer
        }
        StreamState::CaughtUp | StreamState::Attached => Move::Wait,
    }
}

/// True when the primary must sync its copy before it drops the peer, because it leads with writes that it had only received (R16).
pub fn syncs_before_dropping(record: &MirrorRecord, me: ServerId) -> bool {
    record.received_only.contains(&me)
}

/// True when the primary must reach lock-step and write its note before it proposes the addition (R6, R10). With a note of this epoch it
/// has done both, and only repeats the proposal.
pub fn prepares_addition(record: &MirrorRecord, addition_open: Option<Epoch>) -> bool {
    addition_open != Some(record.epoch)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::story::record;

    const ME: ServerId = ServerId(1);
    const PEER: ServerId = ServerId(2);

    /// The facts for a stream and an open addition: this run is known, the peer is up, and there was no switchover.
    fn with_stream(stream: StreamState, addition_open: Option<u64>) -> Facts {
        Facts {
            me: ME,
            is_fresh: true,
            has_lease: true,
            stream,
            addition_open: addition_open.map(Epoch),
            peer_is_down: false,
            may_begin_identical: false,
            is_obeyed: true,
            has_failed_disk: false,
        }
    }

    #[test]
    fn moves_follow_record_stream_and_open_addition() {
        let alone = record(7, Some(ME), &[ME]);
        let both = record(7, Some(ME), &[ME, PEER]);
        let mut handed_over = both.clone();
        handed_over.identical = true;
        let attach = |identical| Move::Attach { identical };
        let table = [
            (&alone, StreamState::Down, None, false, attach(false)),
            (&alone, StreamState::Down, Some(6), false, attach(false)),
            (&alone, StreamState::Down, Some(7), false, Move::DropPeer),
            (&alone, StreamState::Attached, None, false, Move::Wait),
            (&alone, StreamState::CaughtUp, None, false, Move::AddPeer),
            (&alone, StreamState::CaughtUp, Some(7), false, Move::AddPeer),
            (&both, StreamState::Down, None, false, Move::DropPeer),
            (&both, StreamState::Down, None, true, Move::DropPeer),
            (&both, StreamState::Attached, None, false, Move::Wait),
            (&both, StreamState::CaughtUp, Some(7), false, Move::Wait),
            (&handed_over, StreamState::Down, None, true, attach(true)),
            (&handed_over, StreamState::Down, None, false, Move::DropPeer),
        ];
        for (record, stream, addition_open, may_begin_identical, expected) in table {
            let facts = Facts {
                may_begin_identical,
                ..with_stream(stream, addition_open)
            };
            assert_eq!(next_move(record, facts), expected, "{record:?} {facts:?}");
        }
    }

    /// Goal: a primary whose disk fails never drops the other copy that counts (R11), even when its own copy had only received its last
    /// writes (R16). Alone it goes on, and ends an addition that may have been proposed.
    #[test]
    fn regression_a_copy_whose_disk_failed_drops_nobody() {
        let alone = record(8, Some(ME), &[ME]);
        let both = record(8, Some(ME), &[ME, PEER]);
        let mut tied = both.clone();
        tied.received_only.insert(ME);
        let mut handed_over = both.clone();
        handed_over.identical = true;
        for (record, has_failed_disk, addition_open, expected) in [
            (&both, false, None, Move::DropPeer),
            (&both, true, None, Move::Wait),
            (&both, true, Some(8), Move::Wait),
            (&tied, false, None, Move::DropPeer),
            (&tied, true, None, Move::Wait),
            (&handed_over, true, None, Move::Wait),
            (&alone, true, None, Move::Attach { identical: false }),
            (&alone, true, Some(8), Move::DropPeer),
        ] {
            let facts = Facts {
                has_failed_disk,
                may_begin_identical: true,
                ..with_stream(StreamState::Down, addition_open)
            };
            assert_eq!(next_move(record, facts), expected, "{record:?} {facts:?}");
        }
    }

    /// Goal: no addition is proposed in an older epoch, because there the peer did not count and its barrier proves nothing (R16).
    #[test]
    fn regression_no_addition_before_the_record_is_obeyed() {
        let facts = Facts {
            is_obeyed: false,
            ..with_stream(StreamState::CaughtUp, None)
        };
        assert_eq!(next_move(&record(8, Some(ME), &[ME]), facts), Move::Wait);
    }

    #[test]
    fn regression_no_addition_before_the_start_of_this_run_is_applied() {
        let facts = Facts {
            is_fresh: false,
            ..with_stream(StreamState::CaughtUp, None)
        };
        assert_eq!(next_move(&record(7, Some(ME), &[ME]), facts), Move::Wait);
    }

    /// Goal: the only copy in sync keeps serving while its stream works but it gets no grants. An open addition is still repeated.
    #[test]
    fn regression_no_addition_is_opened_without_a_lease() {
        for (addition_open, expected) in [(None, Move::Wait), (Some(7), Move::AddPeer)] {
            let facts = Facts {
                has_lease: false,
                ..with_stream(StreamState::CaughtUp, addition_open)
            };
            assert_eq!(next_move(&record(7, Some(ME), &[ME]), facts), expected);
        }
    }

    #[test]
    fn regression_a_peer_dropped_while_its_stream_lives_is_added_again() {
        let facts = |peer_is_down, addition_open| Facts {
            peer_is_down,
            ..with_stream(StreamState::CaughtUp, addition_open)
        };
        let dropped = record(8, Some(ME), &[ME]);
        for (peer_is_down, addition_open, expected) in [
            (true, None, Move::Wait),
            (false, None, Move::AddPeer),
            (true, Some(8), Move::DropPeer),
            (false, Some(8), Move::AddPeer),
        ] {
            let facts = facts(peer_is_down, addition_open);
            assert_eq!(next_move(&dropped, facts), expected, "{facts:?}");
        }
    }

    /// Goal: a peer that was stopped is not added although its stream lives for another moment. The cluster would refuse the addition, and
    /// its note would make a primary that is alone depend on a majority.
    #[test]
    fn regression_a_stopped_peer_is_not_added() {
        let mut stopped = record(8, Some(ME), &[ME]);
        stopped.wanted.insert(PEER, Wanted::Stopped);
        for (addition_open, expected) in [
            (None, Move::Wait),
            (Some(7), Move::Wait),
            (Some(8), Move::DropPeer),
        ] {
            for stream in [StreamState::CaughtUp, StreamState::Attached] {
                let facts = with_stream(stream, addition_open);
                assert_eq!(next_move(&stopped, facts), expected, "{facts:?}");
            }
        }
    }
}
