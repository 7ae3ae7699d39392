//! A primary hands its role to the server that `defaultprim` names, once that server is ready.
//!
//! The modules of one server go one after the other, so that only one application is out of service at a time.

use consensus::state::{Event, MirrorRecord, ServerId};
use tokio::sync::oneshot;

use super::{MirrorAgent, Role};
use crate::core::mirror::failback::{EVENTS_WITHOUT_PAST, FailbackRun, last_primary, stays};
use crate::core::mirror::goal::Goal;
use crate::member::unix_ms;
use crate::modules::exclusive_locks::Purpose;

impl MirrorAgent {
    /// The other server, when `defaultprim` names it and this one leads.
    pub(crate) fn default_primary(&self, record: Option<&MirrorRecord>) -> Option<ServerId> {
        let (service, me) = (&self.installed.configuration.service, self.member.id());
        let peer = record
            .filter(|record| record.primary == Some(me))?
            .peer_of(me)?;
        if service.last_primary_returns {
            let state = self.member.state();
            let is_ours = |event: &&Event| event.module.as_ref() == Some(&self.module);
            let with_past = state
                .events
                .iter()
                .skip(EVENTS_WITHOUT_PAST)
                .filter(is_ours)
                .count();
            let events = state.events.iter().rev().filter(is_ours);
            return last_primary(events.map(|event| &event.kind), with_past)
                .filter(|last| *last == peer);
        }
        (*service.default_primary.as_ref()? == self.member.name_of(peer)).then_some(peer)
    }

    /// Asks for a switchover when it is time; true when the situation should be looked at again at once.
    pub(super) fn return_role(&mut self, record: Option<&MirrorRecord>, goal: Goal) -> bool {
        let named = self.default_primary(record);
        let is_ready = named.is_some_and(|named| {
            matches!(goal, Goal::Lead { .. }) && self.could_hand_over(record, named)
        });
        let now = self.now();
        if !self.homecoming.is_due(now, is_ready) {
            return false;
        }
        let Some((record, home)) = record.zip(named) else {
            return false;
        };
        let Some(turn) = self
            .member
            .exclusive_locks
            .take(Purpose::Failback, &self.module)
        else {
            self.homecoming.put_off();
            return false;
        };
        let way = FailbackRun {
            home,
            epoch: record.epoch,
            began: now,
        };
        self.way_home = Some((way, turn));
        tracing::info!(module = %self.module, "the server that defaultprim names is ready: it leads from now on");
        self.swap = Some((record.epoch, oneshot::channel().0));
        true
    }

    /// Lets the next module go once this one has arrived, or will not arrive.
    pub(super) fn look_at_way_home(&mut self, record: Option<&MirrorRecord>) {
        let (now, state) = (self.now(), self.member.state());
        self.way_home.take_if(|(way, _)| {
            record.is_none_or(|record| way.is_over(now, record, &state.events))
        });
    }

    fn could_hand_over(&mut self, record: Option<&MirrorRecord>, named: ServerId) -> bool {
        let is_in_sync = record.is_some_and(|record| record.in_sync.contains(&named));
        let is_busy = self.swap.is_some()
            || self.supervisor.restart.is_some()
            || self.leaving.is_some()
            || self.installed.application.is_busy()
            || !matches!(self.local, Role::Primary(_));
        if !is_in_sync || is_busy || !self.other.word().is_some_and(|word| word.is_ready) {
            return false;
        }
        let state = self.member.state();
        let of_module = |module: &Option<_>| module.as_ref() == Some(&self.module);
        let events = state.events.iter().filter(|event| of_module(&event.module));
        !stays(events, named, unix_ms())
    }
}
