//! Sets the tie-breaker, records who holds the third vote (R20), and joins a server whose log went another way (R21).

use super::super::command::{
    Accepted, REASON_MAX, Rejoin, ReturnVote, SeizeVote, SetTiebreaker, TakeVote,
};
use super::super::{
    ClusterState, EventId, EventKind, Member, MemberKind, ModuleName, Note, Rejection, ServerId,
    TIEBREAKER_BYTES_MAX, Tiebreaker, VoteHolder,
};
use super::EntryContext;
use super::documents::noted;
use super::roles::leads_alone;

impl ClusterState {
    pub(super) fn set_tiebreaker(
        &mut self,
        entry: EntryContext<'_>,
        command: &SetTiebreaker,
    ) -> Result<Accepted, Rejection> {
        if command.tiebreaker.as_ref() == self.tiebreaker() {
            return Ok(Accepted::Unchanged);
        }
        if let Some(tiebreaker) = &command.tiebreaker {
            self.check_two_servers()?;
            if let Some(witness) = self.witness() {
                let name = witness.name.clone();
                return Err(Rejection::WitnessBreaksTies { name });
            }
            if tiebreaker.name.len() + tiebreaker.settings.len() > TIEBREAKER_BYTES_MAX {
                return Err(Rejection::TiebreakerTooLong);
            }
        }
        if let Some(down) = self.members.values().find(|member| member.is_down) {
            return Err(Rejection::PairIncomplete { server: down.who() });
        }
        // A server that has lost the other for good keeps the vote, and needs it no more.
        if self.members.len() > 1 || self.is_third_voter_replaced() {
            self.check_vote_free()?;
        }
        self.check_voters_may_change()?;
        let voters = self.voters();
        self.change_tiebreaker(entry, command.tiebreaker.clone());
        self.on_voters_changed(entry, voters);
        self.conclude(entry, None);
        Ok(Accepted::Done)
    }

    pub(super) fn change_tiebreaker(
        &mut self,
        entry: EntryContext<'_>,
        tiebreaker: Option<Tiebreaker>,
    ) {
        let note = match (&tiebreaker, self.tiebreaker()) {
            (Some(Tiebreaker { kind, name, .. }), _) => Note::new(
                "tiebreaker_set",
                &[("kind", &kind.to_string()), ("name", name)],
                format!("the tie-breaker is {name} from now on"),
            ),
            (None, Some(Tiebreaker { name, .. })) => Note::new(
                "tiebreaker_unset",
                &[("name", name)],
                format!("{name} is no longer the tie-breaker"),
            ),
            (None, None) => return,
        };
        let vote = &mut self.third_vote;
        vote.tiebreaker = tiebreaker;
        vote.set_at = entry.index;
        vote.holder = None;
        vote.records_returned = 0;
        self.record(entry, None, noted(&note), None);
    }

    /// The tie-breaker has decided already, so a take also replaces the other server as the holder on record.
    pub(super) fn take_vote(
        &mut self,
        entry: EntryContext<'_>,
        command: &TakeVote,
    ) -> Result<Accepted, Rejection> {
        let &TakeVote {
            server,
            take,
            set_at,
        } = command;
        self.check_take(server, set_at)?;
        let vote = &mut self.third_vote;
        let own = vote.holder.filter(|holder| holder.server == server);
        if vote.returned.get(&server).is_some_and(|last| take <= *last) {
            return Err(Rejection::StaleTake);
        }
        if own.is_some_and(|holder| take <= holder.take) {
            return Ok(Accepted::Unchanged);
        }
        vote.holder = Some(VoteHolder { server, take });
        let text = "holds the third vote and decides alone";
        let taken = self.note_on(entry, server, "vote_taken", text);
        self.conclude(entry, Some(taken));
        Ok(Accepted::Done)
    }

    pub(super) fn return_vote(
        &mut self,
        entry: EntryContext<'_>,
        command: &ReturnVote,
    ) -> Result<Accepted, Rejection> {
        let &ReturnVote {
            server,
            take,
            set_at,
            record,
        } = command;
        self.check_take(server, set_at)?;
        let vote = &mut self.third_vote;
        if vote.returned.get(&server).is_some_and(|last| take <= *last) {
            return Ok(Accepted::Unchanged);
        }
        vote.returned.insert(server, take);
        vote.records_returned = vote.records_returned.max(record);
        let ends = |holder: &mut VoteHolder| holder.server == server && holder.take <= take;
        if vote.holder.take_if(ends).is_some() {
            let text = "has returned the third vote: either server can take over";
            let returned = self.note_on(entry, server, "vote_returned", text);
            self.conclude(entry, Some(returned));
        }
        Ok(Accepted::Done)
    }

    /// Ends the say of every other member. The server declares the other one afterwards, as any voter does.
    pub(super) fn seize_vote(
        &mut self,
        entry: EntryContext<'_>,
        command: &SeizeVote,
    ) -> Result<Accepted, Rejection> {
        let server = command.server;
        let name = self.server(server)?.name.to_string();
        self.check_two_servers()?;
        let reason = command.reason.trim();
        if reason.is_empty() || reason.chars().count() > REASON_MAX {
            return Err(Rejection::SeizeReason);
        }
        if self.is_seized(server, entry.at_unix_ms) {
            return Ok(Accepted::Unchanged);
        }
        let note = match reason {
            SeizeVote::BY_PRECEDENCE => Note::new(
                "split_resolved",
                &[("server", &name)],
                format!("the split is resolved in favour of {name}, which has the newer data"),
            ),
            _ => Note::new(
                "vote_seized",
                &[("server", &name), ("reason", reason)],
                format!("{name} takes over by hand: the other server is switched off ({reason})"),
            ),
        };
        let seized = self.record(entry, None, noted(&note), None);
        if let Some(witness) = self.witness().map(|witness| witness.id) {
            self.take_out(entry, witness);
        }
        self.former_voters.clear();
        self.third_vote.seized_by = Some(server);
        self.third_vote.seized_at_unix_ms = entry.at_unix_ms;
        let holder = &mut self.third_vote.holder;
        holder.take_if(|holder| holder.server != server);
        self.conclude(entry, Some(seized));
        Ok(Accepted::Done)
    }

    pub(super) fn rejoin(
        &mut self,
        entry: EntryContext<'_>,
        command: &Rejoin,
    ) -> Result<Accepted, Rejection> {
        let server = command.server;
        self.member(server)?;
        if self.third_vote.rejoined.get(&server) >= Some(&command.run) {
            return Ok(Accepted::Unchanged);
        }
        self.third_vote.rejoined.insert(server, command.run);
        let text = "is back, and has given up what it decided without the other server";
        let rejoined = self.note_on(entry, server, "rejoined", text);
        self.epoch_floor = self.epoch_floor.max(command.epoch);
        for module in self.modules_of(server) {
            if let Some(record) = self.modules.get_mut(&module) {
                record.epoch = record.epoch.max(command.epoch).next();
                record.identical = false;
            }
            if !command.without_own_writes.contains(&module) {
                self.keep_own_writes(entry, &module, server, rejoined);
            }
        }
        Ok(Accepted::Done)
    }

    /// The copy on `server` may have writes that this log does not know of.
    fn keep_own_writes(
        &mut self,
        entry: EntryContext<'_>,
        module: &ModuleName,
        server: ServerId,
        cause: EventId,
    ) {
        let Some(record) = self.modules.get_mut(module) else {
            return;
        };
        let Some(other) = record
            .peer_of(server)
            .filter(|other| record.has_files() && record.in_sync.contains(other))
        else {
            return;
        };
        if !record.in_sync.contains(&server) {
            record.diverged.entry(server).or_insert(record.epoch);
            return;
        }
        // The other copy has no writes of its own, so nothing need be given up.
        let primary = record.primary.filter(|primary| *primary == server);
        let kind = EventKind::SecondaryDropped {
            primary: self.named(server),
            server: self.named(other),
        };
        let mut change = leads_alone(server, kind, Some(cause));
        change.primary = primary;
        self.change_roles(entry, module, change);
    }

    pub(super) fn check_vote_free(&self) -> Result<(), Rejection> {
        match self.vote_holder() {
            None => Ok(()),
            Some(holder) => Err(Rejection::VoteHeld {
                holder: self.named(holder),
            }),
        }
    }

    /// A server that has left grants nothing, so the one that stays could end the say of the third voter only as its holder.
    pub(super) fn check_pair_may_part(&self, leaves: ServerId) -> Result<(), Rejection> {
        match self.vote_holder() {
            Some(holder) if holder != leaves => Ok(()),
            _ if self.tiebreaker().is_some() => Err(Rejection::PairHasTiebreaker),
            _ if self.is_third_voter_replaced() => Err(Rejection::VotersChanging),
            _ => Ok(()),
        }
    }

    fn check_take(&self, server: ServerId, set_at: u64) -> Result<(), Rejection> {
        self.server(server)?;
        if self.tiebreaker().is_none() || set_at != self.third_vote.set_at {
            return Err(Rejection::StaleTake);
        }
        Ok(())
    }

    fn check_two_servers(&self) -> Result<(), Rejection> {
        match self.members.len() - usize::from(self.witness().is_some()) {
            2 => Ok(()),
            servers => Err(Rejection::NoPair { servers }),
        }
    }

    fn witness(&self) -> Option<&Member> {
        let mut members = self.members.values();
        members.find(|member| member.kind == MemberKind::Witness)
    }

    fn note_on(
        &mut self,
        entry: EntryContext<'_>,
        server: ServerId,
        kind: &str,
        text: &str,
    ) -> EventId {
        let name = self.name_of(server);
        let note = Note::new(kind, &[("server", &name)], format!("{name} {text}"));
        self.record(entry, None, noted(&note), None)
    }
}
