//! The keeper of the third vote, with the planted bugs of a pair around it. Simulation and exploration both use it.

use std::ops::{Deref, DerefMut};

use consensus::liveness::{
    Answer, BootTime, KeeperAction, LogFacts, Relation, Stance, TakeRecord, Timing, VoteKeeper,
    VoteNote,
};
use consensus::state::{ClusterState, Command, Incarnation, ServerId};

use super::Bug;

/// Without a bug it is the product's keeper. Its methods hide those of the same name.
#[derive(Debug, Clone)]
pub(crate) struct Keeper {
    real: VoteKeeper,
    bug: Option<Bug>,
    me: ServerId,
    other: ServerId,
    is_allowed: bool,
    /// Whether the last answer was that the record exists; `None` before the first.
    has_met_record: Option<bool>,
    /// It has proposed a return that is not applied.
    is_returning: bool,
}

impl Keeper {
    /// The servers have the numbers 1 and 2.
    pub(crate) fn new(
        profile: Timing,
        me: ServerId,
        run: Incarnation,
        mut note: VoteNote,
        now: BootTime,
        bug: Option<Bug>,
    ) -> Self {
        let is_dropped = bug == Some(Bug::ClaimDroppedEarly);
        note.claim.take_if(|claim| is_dropped && claim.is_returning);
        Self {
            // No run has a clone, so its number is as good as a random one.
            real: VoteKeeper::new(profile, me, run, run.0, note, now),
            bug,
            me,
            other: ServerId(3 - me.0),
            is_allowed: false,
            has_met_record: None,
            is_returning: false,
        }
    }

    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    pub(crate) fn allow(&mut self, now: BootTime) {
        self.real.allow();
        if !std::mem::replace(&mut self.is_allowed, true) && self.has(Bug::ArmedAfterStart) {
            self.on_answer(Stance::default(), now, true, now);
        }
    }

    pub(crate) fn on_applied(&mut self, state: &ClusterState, index: u64) {
        self.is_returning &= state.vote_holder().is_some();
        self.real.on_applied(state, index);
    }

    pub(crate) fn begin_shutdown(&mut self, now: BootTime) {
        if !self.has(Bug::ShutdownUnannounced) {
            self.real.begin_shutdown(now);
        }
    }

    pub(crate) fn on_change_logged(&mut self, index: u64) {
        if !self.has(Bug::ChangeUnnoticed) {
            self.real.on_change_logged(index);
        }
    }

    pub(crate) fn on_tick(&mut self, mut log: LogFacts, now: BootTime) -> Vec<KeeperAction> {
        if self.has(Bug::OldConnectionTrusted) {
            log.unconnected_ns = 0;
        }
        let actions = self.real.on_tick(log, now);
        for action in &actions {
            if let KeeperAction::Propose(command, _) = action {
                let is_return = matches!(command, Command::ReturnVote(_));
                self.is_returning = is_return && self.has(Bug::VoteUsedWhileReturning);
            }
        }
        actions
    }

    pub(crate) fn on_tiebreaker(&mut self, number: u64, mut answer: Answer, now: BootTime) {
        let has_met_record = self.has_met_record.replace(answer == Answer::Exists);
        match (self.bug, &mut answer) {
            (Some(Bug::UnreturnedVoteTaken), Answer::Found(Some(record))) => {
                (record.server, record.run, record.log) = (self.me, Incarnation(0), (0, 0));
            }
            (Some(Bug::UnusedRecordStays), Answer::Found(found)) => {
                found.take_if(|_| has_met_record != Some(true));
            }
            // The first reading of a run would walk past the record.
            (Some(Bug::OldRecordTrusted), Answer::Found(found)) => {
                found.take_if(|_| has_met_record.is_none());
            }
            (Some(Bug::TakeoverIgnored), Answer::Found(Some(record))) => {
                record.lineage = record.lineage.min(self.note().lineage);
            }
            (Some(Bug::FailedAgentCounts), Answer::Failed(_)) => answer = Answer::Granted,
            _ => {}
        }
        self.real.on_tiebreaker(number, answer, now);
    }

    pub(crate) fn on_call(&mut self, theirs: Stance, has_log: bool, now: BootTime) -> Relation {
        let theirs = self.read(theirs);
        self.real.on_call(self.other, &theirs, has_log, now)
    }

    pub(crate) fn on_answer(
        &mut self,
        theirs: Stance,
        sent: BootTime,
        is_grant: bool,
        now: BootTime,
    ) -> Relation {
        let theirs = self.read(theirs);
        self.real
            .on_answer(self.other, &theirs, sent, is_grant, now)
    }

    fn read(&self, mut theirs: Stance) -> Stance {
        if self.has(Bug::ClaimsUncompared) && self.note().claim.is_some() {
            theirs.claim = None;
        }
        theirs.side.take_if(|_| self.has(Bug::TieRulesOnly));
        theirs
    }

    pub(crate) fn stance(&self) -> Stance {
        let mut stance = self.real.stance();
        let is_returning = self.note().claim.is_some_and(|claim| claim.is_returning);
        stance.wants_vote &= !self.has(Bug::ArmedWhileSeeking);
        if is_returning && self.has(Bug::ClaimDroppedEarly) {
            stance.claim = None;
        }
        stance
    }

    pub(crate) fn may_append(&self, command: &Command, arrived: BootTime) -> bool {
        self.real.may_append(command, arrived) || self.has(Bug::DropUnconfirmed)
    }

    pub(crate) fn uses_vote(&self) -> bool {
        self.real.uses_vote() || self.is_returning
    }

    pub(crate) fn lends_lease(&self, now: BootTime) -> bool {
        self.real.lends_lease(now) || self.has(Bug::RouterShields) && self.is_ready()
    }
}

impl Deref for Keeper {
    type Target = VoteKeeper;

    fn deref(&self) -> &VoteKeeper {
        &self.real
    }
}

impl DerefMut for Keeper {
    fn deref_mut(&mut self) -> &mut VoteKeeper {
        &mut self.real
    }
}

/// True when a store that has `old` under a number says that it has created `new` there.
pub(crate) fn creates(old: Option<&TakeRecord>, new: &TakeRecord, bug: Option<Bug>) -> bool {
    old.is_none_or(|old| match bug {
        Some(Bug::StoreOverwrites) => true,
        Some(Bug::OldRecordTrusted) => old.server == new.server,
        _ => false,
    })
}
