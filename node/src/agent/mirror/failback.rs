//! A primary hands its role to the server that `defaultprim` names, once that server is ready.
//!
//! The modules of one server go one after the other, so that only one application is out of service at a time.

use consensus::state::{Epoch, Event, MirrorRecord, ServerId};
use module::Service;

use super::context::Context;
use crate::agent::checks::remote::OtherServer;
use crate::core::mirror::failback::{Failback, FailbackRun, stays};
use crate::member::unix_ms;
use crate::modules::exclusive_locks::{ExclusiveGuard, Purpose};

/// The failback of one module.
#[derive(Default)]
pub(super) struct AutoFailback {
    /// How long the named server has been ready to lead.
    readiness: Failback,
    /// The module is on its way there, and the other modules of this server wait for their turn.
    under_way: Option<(FailbackRun, ExclusiveGuard)>,
}

impl AutoFailback {
    /// Begins the failback when it is time, and returns the epoch that its switchover ends. `is_idle`: this server leads, and nothing else
    /// is under way.
    pub(super) fn begin_if_due(
        &mut self,
        cx: &Context,
        service: &Service,
        other: &OtherServer,
        record: Option<&MirrorRecord>,
        is_idle: bool,
    ) -> Option<Epoch> {
        let named = record.zip(default_primary(cx, service, record));
        let is_ready =
            is_idle && named.is_some_and(|(record, id)| could_lead(cx, other, record, id));
        let now = cx.now();
        if !self.readiness.is_due(now, is_ready) {
            return None;
        }
        let (record, home) = named?;
        let Some(turn) = cx
            .member
            .exclusive_locks
            .take(Purpose::Failback, &cx.module)
        else {
            self.readiness.put_off();
            return None;
        };
        let run = FailbackRun {
            home,
            epoch: record.epoch,
            began: now,
        };
        self.under_way = Some((run, turn));
        tracing::info!(module = %cx.module, "the server that defaultprim names is ready: failing back to it");
        Some(record.epoch)
    }

    /// Lets the next module go once this one has arrived, or will not arrive.
    pub(super) fn follow(&mut self, cx: &Context, record: Option<&MirrorRecord>) {
        let (now, state) = (cx.now(), cx.member.state());
        self.under_way.take_if(|(run, _)| {
            record.is_none_or(|record| run.is_over(now, record, &state.events))
        });
    }
}

/// The other server, when `defaultprim` names it and this one leads.
pub(super) fn default_primary(
    cx: &Context,
    service: &Service,
    record: Option<&MirrorRecord>,
) -> Option<ServerId> {
    let me = cx.me();
    let peer = record
        .filter(|record| record.primary == Some(me))?
        .peer_of(me)?;
    if service.last_primary_returns {
        let displaced = cx.member.state().facts.module(&cx.module)?.displaced;
        return displaced.filter(|last| *last == peer);
    }
    (*service.default_primary.as_ref()? == cx.member.name_of(peer)).then_some(peer)
}

fn could_lead(cx: &Context, other: &OtherServer, record: &MirrorRecord, named: ServerId) -> bool {
    if !record.in_sync.contains(&named)
        || !other
            .word()
            .is_some_and(|word| word.is_ready && !word.has_failed && !word.is_updating_packages)
    {
        return false;
    }
    let state = cx.member.state();
    let is_ours = |event: &&Event| event.module.as_ref() == Some(&cx.module);
    !stays(state.events.iter().filter(is_ours), named, unix_ms())
        && !crate::core::cluster::upgrade::is_running(&state)
        && !crate::modules::interventions::is_updating_packages(cx.member.paths.root())
}
