//! Starts a new lineage: on the word of an operator (R21), or because the data of this server wins a split (R22).
//!
//! Writes and service change while two servers compare them, so the two could reach opposite conclusions. Therefore only the server that
//! would lose by lineage and claim compares them. If it wins, it takes over, and its peer yields to the newer lineage.

use super::{Phase, VoteKeeper};
use crate::liveness::{BootTime, Lineage, Stance};
use crate::precedence::{Service, Side};
use crate::state::command::SeizeVote;
use crate::state::{Command, Proposal, TiebreakerKind};

/// What one run knows for a takeover.
#[derive(Debug, Clone, Default)]
pub(super) struct TakeoverState {
    side: Option<Side>,
    /// The wall clock when `side` was set.
    unix_ms: u64,
    /// An operator has told this run to take over.
    is_chosen: bool,
    /// The lineage that the peer is told until a newer one is durable. It must not yield to one that a crash could erase.
    pub(super) announced: Option<Lineage>,
    /// The store has a take of the peer that this log does not show as returned.
    pub(super) is_held_in_store: bool,
}

impl VoteKeeper {
    /// Notes what this server has done without its peer, as of the wall-clock time `unix_ms`.
    pub fn set_side(&mut self, side: Side, unix_ms: u64) {
        (self.takeover.side, self.takeover.unix_ms) = (Some(side), unix_ms);
    }

    /// Begins a new lineage, on the word of an operator that the other server is off.
    pub fn seize(&mut self, proposal: Proposal) {
        self.takeover.is_chosen = true;
        let known = self.note.yields_to.take().unwrap_or(self.note.lineage);
        self.start_lineage(known, proposal);
    }

    /// True when this server knows that its peer has continued without it, so that its copies may be stale.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        self.note.is_outdated() || self.is_held_by_other() || self.takeover.is_held_in_store
    }

    /// True until the store has shown whether the peer has taken over, or has failed to respond.
    #[must_use]
    pub fn is_reading_store(&self) -> bool {
        self.view.kind == Some(TiebreakerKind::Store)
            && self.note.seizure.is_none()
            && !matches!(
                self.phase,
                Phase::Holding {
                    has_record: true,
                    ..
                }
            )
            && self.vacant.is_none()
            && self.obstacle.is_none()
    }

    /// `None` when this server could not take over, so that its peer does not wait for that.
    pub(super) fn side(&self) -> Option<Side> {
        let has_own_log = self.note.yields_to.is_none() && self.note.rejoin.is_none();
        let can_take_over = has_own_log && self.view.name_in_pair.is_some();
        let mut side = self.takeover.side.filter(|_| can_take_over)?;
        if self.takeover.is_chosen {
            side.service = Service::Ongoing;
        }
        Some(side)
    }

    /// Takes over instead of yielding to `theirs`, if the data of this server wins.
    pub(super) fn take_precedence(&mut self, theirs: &Stance) -> bool {
        let own = self.stance();
        let wins = own.takes_precedence(theirs);
        let Some(name) = self.view.name_in_pair.as_ref().filter(|_| wins) else {
            return false;
        };
        let has_written = |stance: &Stance| stance.side.map(|side| side.has_written);
        let evidence = match has_written(&own) == has_written(theirs) {
            true => format!("{name} has been serving, and the other server has not"),
            false => format!("only {name} has written since the copies were in sync"),
        };
        // The time identifies the takeover, so it must differ from that of the last one.
        let earliest = self.note.lineage.at_unix_ms.saturating_add(1);
        let proposal = Proposal {
            command: Command::SeizeVote(SeizeVote {
                server: self.me,
                reason: SeizeVote::BY_PRECEDENCE.to_owned(),
            }),
            author: format!("server {name}"),
            evidence,
            at_unix_ms: self.takeover.unix_ms.max(earliest),
        };
        self.takeover.announced = Some(own.lineage);
        self.start_lineage(theirs.lineage, proposal);
        true
    }

    /// Stops this run, because the store shows a takeover that its log lacks. It keeps the log, since its data may still win.
    /// A reachable peer speaks for itself: the record may be that of a clone, which must not stop a healthy pair.
    pub(super) fn on_newer_takeover(&mut self, lineage: Lineage, now: BootTime) {
        let answered = self.contact.answered;
        if answered == BootTime::default() || now.ns_since(answered) > self.profile.lease_ns {
            self.note.newer_takeover = Some(lineage);
            self.has_yielded = true;
        }
    }

    fn start_lineage(&mut self, known: Lineage, proposal: Proposal) {
        let known = known.max(self.note.newer_takeover.take().unwrap_or(known));
        self.note.lineage = Lineage {
            seizures: known.seizures.saturating_add(1),
            at_unix_ms: proposal.at_unix_ms,
            by: self.me.0,
        };
        self.end_take();
        self.takeover.is_held_in_store = false;
        (self.note.seizure, self.is_seizing) = (Some(proposal), false);
    }
}
