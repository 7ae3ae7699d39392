//! Takes and returns the third vote of a pair (R20; `docs/internals/roles.md`).
//!
//! While nobody holds the vote it is silent, so both servers have every committed entry. A server that misses the other asks the
//! tie-breaker, takes the vote and commits alone. It returns the vote by an entry of the log. The tie-breaker has no lease and no clock.

mod asking;
mod contact;
mod one_way;
mod record;
mod shutdown;
mod takeover;
mod view;

use asking::Question;
pub use asking::{Answer, Ask};
use contact::Contact;
pub use record::TakeRecord;
use shutdown::Shutdowns;
use takeover::TakeoverState;
use view::View;

use super::stance::{Claim, Relation, Stance, VoteNote};
use super::time::{BootTime, Timing};
use super::watcher::REPROPOSE_NS;
use crate::position::LogPosition;
use crate::state::command::{ReturnVote, TakeVote};
use crate::state::{
    ClusterState, Command, Incarnation, Proposal, Round, ServerId, TiebreakerKind, VoteHolder,
};

/// What the shell has to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeeperAction {
    /// Make this note durable, and with it what is applied; then call [`VoteKeeper::on_saved`].
    Save(VoteNote),
    /// Ask the tie-breaker, then call [`VoteKeeper::on_tiebreaker`] with this number. Only the newest question counts.
    Ask(u64, Ask),
    /// Propose this, with its evidence. It is repeated until it is applied.
    Propose(Command, String),
    /// Append a configuration in which this server votes alone, and this proposal. A run is told so once for each takeover by hand.
    Seize(Proposal),
    /// Close the connections that carry the heartbeats of this server, and open new ones.
    Reconnect,
}

/// What Raft and its log say.
#[derive(Debug, Clone, Copy, Default)]
pub struct LogFacts {
    /// The end of the log on the disk.
    pub end: LogPosition,
    /// The log reaches this far for ever.
    pub kept: LogPosition,
    /// Raft's configuration has the third voter.
    pub has_third_voter: bool,
    /// Raft's configuration is committed, and has the voters of the applied state.
    pub is_configured: bool,
    /// For how long Raft or a proposal has been failing to connect to the other server; 0 if neither is.
    pub unconnected_ns: u64,
}

/// ```text
///          the tie-breaker agrees          the other grants again
///   Free -------------------------> Holding ----------------------> Returning
///     ^                                ^---- the tie-breaker agrees ----|
///     +---------------------------- the return is applied --------------+
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Free,
    /// `has_record`: this run has created a record in the store for this take.
    Holding {
        take: Round,
        has_record: bool,
    },
    Returning {
        take: Round,
        record: u64,
    },
}

/// The third vote, as one run of one server sees it.
#[derive(Debug, Clone)]
pub struct VoteKeeper {
    profile: Timing,
    me: ServerId,
    run: Incarnation,
    nonce: u64,
    note: VoteNote,
    /// The note on the disk; `None` when what is applied must be made durable.
    saved: Option<VoteNote>,
    saved_claim: Option<Claim>,
    view: View,
    /// The newest entry of the log that changes the tie-breaker.
    change_index: u64,
    log: LogFacts,
    contact: Contact,
    phase: Phase,
    takes: u64,
    evidence: String,
    may_act: bool,
    /// When the modules of this run had ended.
    left_at: Option<BootTime>,
    shutdowns: Shutdowns,
    takeover: TakeoverState,
    is_seizing: bool,
    /// This run has had an answer that makes it yield.
    has_yielded: bool,
    started: BootTime,
    last_look: BootTime,
    proposed: Option<BootTime>,
    questions: u64,
    question: Option<Question>,
    ask_from: BootTime,
    patrol_from: BootTime,
    /// When the head start of the other server at the switch ends.
    switch_from: Option<BootTime>,
    /// The records up to this number do not keep this run from taking the vote.
    passed: u64,
    /// The store had no record of this number at the last reading.
    vacant: Option<u64>,
    /// The next record exists.
    must_read: bool,
    obstacle: Option<String>,
}

impl VoteKeeper {
    /// A run that has just started, with the note on its disk. `nonce` is a random number.
    #[must_use]
    pub fn new(
        profile: Timing,
        me: ServerId,
        run: Incarnation,
        nonce: u64,
        note: VoteNote,
        now: BootTime,
    ) -> Self {
        let mut contact = Contact::default();
        contact.since = now;
        Self {
            profile,
            me,
            run,
            nonce,
            saved_claim: note.claim,
            saved: Some(note.clone()),
            note,
            view: View::default(),
            change_index: 0,
            log: LogFacts::default(),
            contact,
            phase: Phase::Free,
            takes: 0,
            evidence: "it held the vote when its daemon exited".to_owned(),
            may_act: false,
            left_at: None,
            shutdowns: Shutdowns::default(),
            takeover: TakeoverState::default(),
            is_seizing: false,
            has_yielded: false,
            started: now,
            last_look: now,
            proposed: None,
            questions: 0,
            question: None,
            ask_from: now,
            patrol_from: now,
            switch_from: None,
            passed: 0,
            vacant: None,
            must_read: false,
            obstacle: None,
        }
    }

    /// Lets this run take the vote, because nothing speaks of a clone (R19).
    pub fn allow(&mut self) {
        self.may_act = true;
    }

    /// Notes that the modules of this run have ended, so that the other server takes the vote at once, and switches nothing off.
    pub fn leave(&mut self, now: BootTime) {
        self.left_at.get_or_insert(now);
    }

    /// Takes over the state that is applied up to `index`.
    pub fn on_applied(&mut self, state: &ClusterState, index: u64) {
        let view = View::of(state, index, self.me, self.profile);
        let before = std::mem::replace(&mut self.view, view);
        let View { set_at, .. } = self.view;
        if set_at != before.set_at {
            (self.phase, self.question, self.obstacle) = (Phase::Free, None, None);
            (self.passed, self.vacant) = (0, None);
            self.contact.is_armed = false;
        }
        if self.view.other.as_ref().map(|(id, _)| id) != before.other.as_ref().map(|(id, _)| id) {
            let since = self.last_look;
            self.contact = Contact::default();
            self.contact.since = since;
        }
        self.note.claim.take_if(|claim| claim.set_at < set_at);
        let is_applied = |own: &mut Proposal| state.is_seized(self.me, own.at_unix_ms);
        if let Some(seizure) = self.note.seizure.take_if(is_applied) {
            self.note.claim = self.view.kind.map(|_| self.claim());
            self.evidence = format!("it has taken over: {}", seizure.evidence);
        }
        let is_returned = self.view.records_returned != before.records_returned
            || before.holder.is_some() && self.view.holder.is_none();
        if is_returned || set_at != before.set_at {
            // After a blackout this server can take the vote only if it still knows this.
            self.saved = None;
            self.takeover.is_held_in_store = false;
            self.patrol_from = BootTime::default();
        }
    }

    /// Notes the newest entry of the log that changes the tie-breaker. Call this before the entry is acknowledged: from then on the other
    /// server may ask the new tie-breaker, so this one must not rely on the old one.
    pub fn on_change_logged(&mut self, index: u64) {
        self.change_index = index;
    }

    /// Notes that this note is durable.
    pub fn on_saved(&mut self, note: VoteNote) {
        self.saved_claim = note.claim;
        self.takeover
            .announced
            .take_if(|_| note.lineage == self.note.lineage);
        self.saved = Some(note);
    }

    /// What this server tells the others.
    #[must_use]
    pub fn stance(&self) -> Stance {
        let is_seeking = self.question.is_some_and(|asked| asked.ask == Ask::Permit);
        let claim = self.note.claim.or(self.saved_claim);
        Stance {
            run: self.run,
            lineage: self.takeover.announced.unwrap_or(self.note.lineage),
            claim: claim.map(|claim| claim.weight),
            wants_vote: is_seeking || matches!(self.phase, Phase::Holding { .. }),
            is_leaving: self.left_at.is_some(),
            applied: self.view.applied,
            side: self.side(),
            is_stopping: self.shutdowns.since.is_some(),
        }
    }

    /// Takes the stance in a call of another member. Raft and leases must not answer the call unless the two are together. A server
    /// without a log has nothing to give up, and follows any lineage.
    pub fn on_call(
        &mut self,
        from: ServerId,
        theirs: &Stance,
        has_log: bool,
        now: BootTime,
    ) -> Relation {
        if !has_log {
            self.note.lineage = self.note.lineage.max(theirs.lineage);
        }
        if self.view.is_other(from) {
            self.contact.on_stance(theirs, now);
        }
        let own = Stance {
            lineage: self.note.lineage,
            ..self.stance()
        };
        let relation = match self.note.yields_to {
            Some(_) => Relation::Yields,
            None => own.relation(self.me, theirs, from),
        };
        if relation == Relation::Together {
            self.shutdowns.on_stance(from, theirs, now);
        }
        relation
    }

    /// Takes the stance in the answer to a call that was sent at `sent`. Only a fresh answer makes this server give up its log.
    pub fn on_answer(
        &mut self,
        from: ServerId,
        theirs: &Stance,
        sent: BootTime,
        is_grant: bool,
        now: BootTime,
    ) -> Relation {
        let relation = self.on_call(from, theirs, true, now);
        if now.ns_since(sent) > self.profile.declare_after_ns() {
            return relation;
        }
        self.contact.answered = self.contact.answered.max(sent);
        self.note
            .newer_takeover
            .take_if(|_| relation == Relation::Together);
        match relation {
            Relation::Together if is_grant && self.view.is_other(from) => {
                self.obstacle
                    .take_if(|_| self.view.kind != Some(TiebreakerKind::Store));
                let (applied, gap_ns) = (self.view.applied, self.gap_ns());
                self.contact.on_grant(theirs, applied, gap_ns, now);
            }
            // A former witness does not have the log that stays.
            Relation::Yields if self.note.yields_to > Some(theirs.lineage) => {}
            Relation::Yields if self.take_precedence(theirs) => return Relation::Prevails,
            Relation::Yields => {
                self.note.yields_to = Some(theirs.lineage);
                self.has_yielded = true;
                (self.phase, self.question) = (Phase::Free, None);
                self.contact.is_armed = false;
            }
            // The peer is about to take over, so a server that boots must not start its modules.
            Relation::Prevails if theirs.takes_precedence(&self.stance()) => {
                return Relation::Yields;
            }
            Relation::Together | Relation::Prevails => {}
        }
        relation
    }

    /// True when the third voter answers the Raft of this server.
    #[must_use]
    pub fn uses_vote(&self) -> bool {
        let Phase::Holding { take, .. } = self.phase else {
            return false;
        };
        self.note.claim == self.saved_claim && (self.is_on_record(take) || !self.is_changing())
    }

    /// True when the third voter grants this server its lease. It stops once the other server grants again, so that this lease has run out
    /// before the vote is returned.
    #[must_use]
    pub fn lends_lease(&self, now: BootTime) -> bool {
        let is_holder =
            matches!(self.phase, Phase::Holding { take, .. } if self.is_on_record(take));
        self.is_shielded() || is_holder && self.uses_vote() && self.granted_for_ns(now).is_none()
    }

    /// True when this run needs no grant and no vote for its lease, because a switch turns it off before it is replaced.
    #[must_use]
    pub fn is_shielded(&self) -> bool {
        self.view.kind == Some(TiebreakerKind::Switch)
            && self.contact.is_armed
            && !(self.is_changing() || self.left_at.is_some())
            && !matches!(self.phase, Phase::Holding { take, .. } if self.is_on_record(take))
    }

    /// True when this run is no clone, and has run for long enough to hear a server that lives.
    #[must_use]
    pub fn has_listened(&self, now: BootTime) -> bool {
        self.may_act && now.ns_since(self.started) > self.profile.declare_after_ns()
    }

    /// True when this server could take the vote if the other one died now.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        let is_allowed = match self.view.kind {
            None => false,
            Some(TiebreakerKind::Store) => self.vacant == Some(self.next_record()),
            Some(TiebreakerKind::Switch | TiebreakerKind::Router) => self.contact.is_armed,
        };
        is_allowed && self.log.is_configured && self.may_take()
    }

    /// Why this server cannot take the vote, as far as it knows.
    #[must_use]
    pub fn obstacle(&self) -> Option<String> {
        let other = self.view.other_name();
        let obstacle = match self.view.kind? {
            _ if matches!(self.phase, Phase::Holding { .. }) => return None,
            _ if self.note.is_outdated() => format!(
                "{other} has taken over, so the data here may be stale; no module runs here until {other} is reachable"
            ),
            _ if self.is_held_by_other() => format!("{other} holds the third vote"),
            _ if self.is_changing() => "the tie-breaker was being changed".to_owned(),
            TiebreakerKind::Switch | TiebreakerKind::Router
                if !self.contact.is_armed && self.obstacle.is_none() =>
            {
                format!("this server cannot know whether {other} has continued alone")
            }
            _ => return self.obstacle.clone(),
        };
        Some(obstacle)
    }

    /// True when the other server has what it needs to go on after this run, or cannot get it.
    #[must_use]
    pub fn has_handed_over(&self, now: BootTime) -> bool {
        let (contact, gap_ns) = (&self.contact, self.gap_ns());
        let is_told = self.left_at.is_some_and(|at| contact.answered > at);
        let is_done = contact.wants_vote || contact.has_left || contact.ungranted_ns(now) > gap_ns;
        self.view.kind.is_none() || contact.unheard_ns(now) > gap_ns || is_told && is_done
    }

    /// True when this run has learned of a log that outdates its own. It must stop its modules, and restart once the note is saved.
    #[must_use]
    pub fn has_yielded(&self) -> bool {
        self.has_yielded
    }

    /// The note on the disk, unless a newer one waits.
    #[must_use]
    pub fn saved_note(&self) -> Option<&VoteNote> {
        self.saved.as_ref().filter(|saved| **saved == self.note)
    }

    /// The note as it will be saved.
    #[must_use]
    pub fn note(&self) -> &VoteNote {
        &self.note
    }

    /// True when only a call, an answer or an applied entry can give this keeper something to do.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        let is_settled = |note: &VoteNote| note.rejoin.is_none() && note.seizure.is_none();
        self.view.kind.is_none()
            && self.left_at.or(self.shutdowns.since).is_none()
            && self.saved_note().is_some_and(is_settled)
    }

    /// Decides what to do now. Call this several times in a lease, and after each answer of the tie-breaker.
    pub fn on_tick(&mut self, log: LogFacts, now: BootTime) -> Vec<KeeperAction> {
        self.log = log;
        self.notice_freeze(now);
        if self.view.is_replaced {
            self.contact.forget_grants();
        }
        let rejoined = self.view.rejoined;
        self.note.rejoin.take_if(|own| rejoined >= Some(own.run));
        let mut actions = Vec::new();
        if let Some(seizure) = self
            .note
            .seizure
            .clone()
            .filter(|_| self.note.yields_to.is_none())
        {
            // Once the lineage is durable, the other log can only be given up.
            if self.saved_note().is_some() && !std::mem::replace(&mut self.is_seizing, true) {
                actions.push(KeeperAction::Seize(seizure));
            }
        } else if self.may_act && !self.note.is_outdated() {
            if self.note.rejoin.is_none() && self.view.kind.is_some() {
                self.advance(now);
                actions.extend(self.next_question(now));
                actions.extend(self.check_connections(now));
            }
            actions.extend(self.next_proposal(now));
        }
        if self.saved_note().is_none() {
            actions.push(KeeperAction::Save(self.note.clone()));
        }
        actions
    }

    /// Moves on to the phase that the note, the applied state and the other server call for.
    fn advance(&mut self, now: BootTime) {
        let settled_ns = match self.left_at.is_some() {
            true => 0,
            false => self.profile.declare_after_ns(),
        };
        let granted_ns = self.granted_for_ns(now);
        let may_return = self.log.is_configured && granted_ns.is_some_and(|ns| ns >= settled_ns);
        match (self.phase, self.note.claim) {
            (Phase::Free, Some(claim)) if claim.set_at != self.view.set_at => {}
            (Phase::Free, Some(claim)) if claim.is_returning => self.begin_return(),
            (Phase::Free, Some(_)) => self.hold(false),
            (Phase::Free, None) => {
                // An earlier run took the vote, or a request whose answer was lost.
                let is_unreturned = self.view.holder.is_some_and(|by| by.server == self.me)
                    || self.passed > self.view.records_returned;
                if is_unreturned && self.log.is_configured && granted_ns.is_some() {
                    self.begin_return();
                }
            }
            (Phase::Holding { take, .. }, _) if may_return && self.is_on_record(take) => {
                self.begin_return();
            }
            (Phase::Returning { take, .. }, _) if self.view.returned >= Some(take) => {
                (self.phase, self.note.claim) = (Phase::Free, None);
            }
            (Phase::Holding { .. } | Phase::Returning { .. }, _) => {}
        }
    }

    fn next_proposal(&mut self, now: BootTime) -> Option<KeeperAction> {
        let (server, set_at) = (self.me, self.view.set_at);
        let (command, evidence) = match (&self.note.rejoin, self.phase) {
            (Some(rejoin), _) => (
                Command::Rejoin(rejoin.clone()),
                "both servers had continued alone, or one had taken over manually".to_owned(),
            ),
            (None, _) if self.note.claim != self.saved_claim => return None,
            (None, Phase::Holding { take, .. }) if !self.is_on_record(take) => (
                Command::TakeVote(TakeVote {
                    server,
                    take,
                    set_at,
                }),
                self.evidence.clone(),
            ),
            (None, Phase::Returning { take, record }) => (
                Command::ReturnVote(ReturnVote {
                    server,
                    take,
                    set_at,
                    record,
                }),
                format!("{} is reachable again", self.view.other_name()),
            ),
            (None, Phase::Free | Phase::Holding { .. }) => return None,
        };
        if self
            .proposed
            .is_some_and(|at| now.ns_since(at) < REPROPOSE_NS)
        {
            return None;
        }
        self.proposed = Some(now);
        Some(KeeperAction::Propose(command, evidence))
    }

    fn may_take(&self) -> bool {
        (self.view.has_third_voter || self.log.has_third_voter)
            && self.note.rejoin.is_none()
            && !(self.left_at.is_some() || self.is_changing() || self.is_held_by_other())
    }

    fn hold(&mut self, has_record: bool) {
        let take = match self.phase {
            Phase::Holding { take, .. } => take,
            Phase::Free | Phase::Returning { .. } => self.next_take(),
        };
        self.phase = Phase::Holding { take, has_record };
        self.obstacle = None;
        self.contact.forget_grants();
        if let Some(claim) = &mut self.note.claim {
            claim.is_returning = false;
        }
    }

    fn hold_by_claim(&mut self) {
        self.note.claim = self.note.claim.or(Some(self.claim()));
        self.hold(false);
    }

    /// A record that is still being created is not among those that are returned.
    fn begin_return(&mut self) {
        self.phase = Phase::Returning {
            take: self.next_take(),
            record: self.passed,
        };
        if let Some(claim) = &mut self.note.claim {
            claim.is_returning = true;
        }
    }

    fn end_take(&mut self) {
        (self.phase, self.question, self.note.claim) = (Phase::Free, None, None);
    }

    fn next_take(&mut self) -> Round {
        self.takes += 1;
        self.proposed = None;
        Round {
            incarnation: self.run,
            number: self.takes,
        }
    }

    /// Messages that came during a freeze are still unread, and the other server may have taken the vote meanwhile.
    fn notice_freeze(&mut self, now: BootTime) {
        let last_look = std::mem::replace(&mut self.last_look, now);
        if now.ns_since(last_look) > self.profile.frozen_after_ns() {
            self.contact.since = now;
            self.contact.is_armed &= self.view.kind != Some(TiebreakerKind::Router);
        }
    }

    fn claim(&self) -> Claim {
        Claim {
            weight: self.view.weight,
            set_at: self.view.set_at,
            is_returning: false,
        }
    }

    fn next_record(&self) -> u64 {
        self.passed.max(self.view.records_returned) + 1
    }

    fn is_on_record(&self, take: Round) -> bool {
        let server = self.me;
        self.view.holder == Some(VoteHolder { server, take })
    }

    fn is_held_by_other(&self) -> bool {
        self.view.holder.is_some_and(|by| by.server != self.me)
    }

    fn is_changing(&self) -> bool {
        self.change_index > self.view.applied
    }

    fn gap_ns(&self) -> u64 {
        self.view.timing.lease_ns / 2
    }

    fn granted_for_ns(&self, now: BootTime) -> Option<u64> {
        let granted_ns = self.contact.granted_for_ns(self.gap_ns(), now);
        granted_ns.filter(|_| !self.view.is_replaced)
    }
}
