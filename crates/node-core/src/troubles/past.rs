//! Reads from the events how modules and members came to be as they are, for display. Decisions use `consensus::state::Facts`.

use std::collections::BTreeMap;

use consensus::state::{
    ClusterState, Event, EventKind, ModuleName, ServerId, StepDownReason, Wanted,
};
use evidence::{Evidence, StoppedBy};

/// The events that the state keeps, by their subject.
#[derive(Default)]
pub struct Past<'a> {
    modules: BTreeMap<&'a str, Vec<&'a Event>>,
    presences: BTreeMap<ServerId, &'a Event>,
}

impl<'a> Past<'a> {
    /// Sorts the events of `state`.
    pub fn of(state: &'a ClusterState) -> Past<'a> {
        let mut past = Past::default();
        for event in &state.events {
            if let Some(module) = &event.module {
                let events = past.modules.entry(module.as_str()).or_default();
                events.push(event);
                if event.kind == EventKind::ModuleUninstalled {
                    events.clear();
                }
            } else if let EventKind::ServerDown { server, .. }
            | EventKind::ServerUp { server }
            | EventKind::ServerStarted { server, .. }
            | EventKind::MemberAdded { member: server, .. } = &event.kind
            {
                past.presences.insert(server.id, event);
            }
        }
        past
    }

    /// The events of the present installation of a module, newest first.
    pub fn of_module(&self, module: &ModuleName) -> impl Iterator<Item = &'a Event> {
        self.modules
            .get(module.as_str())
            .into_iter()
            .flatten()
            .rev()
            .copied()
    }

    /// The last time that a member came or went.
    pub fn presence_of(&self, server: ServerId) -> Option<&'a Event> {
        self.presences.get(&server).copied()
    }

    /// The last change of the primary.
    pub fn last_move(&self, module: &ModuleName) -> Option<&'a Event> {
        self.of_module(module)
            .find(|event| is_move(event, self.of_module(module)))
    }

    /// The last change of the primary, until the application has started after it. It does not use [`is_move`], because the log may
    /// never note the start that follows a `SecondaryForgot`.
    pub fn unfinished_move(&self, module: &ModuleName) -> Option<&'a Event> {
        self.of_module(module)
            .take_while(|event| !matches!(event.kind, EventKind::ApplicationStarted { .. }))
            .find(|event| event.kind.moves_primary())
    }

    /// The events since both copies last became whole, newest first.
    pub fn since_mirrored(&self, module: &ModuleName) -> impl Iterator<Item = &'a Event> {
        self.of_module(module)
            .take_while(|event| !matches!(event.kind, EventKind::SecondaryAdded { .. }))
    }

    /// The event since which the copy of `server` lacks writes.
    pub fn outdated(&self, module: &ModuleName, server: ServerId) -> Option<&'a Event> {
        let leads_alone = |event: &&Event| {
            matches!(
                event.kind,
                EventKind::TookOver { .. } | EventKind::PrimaryClaimed { .. }
            )
        };
        self.since_mirrored(module)
            .find(|event| event.kind.outdates().is_some_and(|who| who.id == server))
            .or_else(|| self.since_mirrored(module).filter(leads_alone).last())
    }

    /// The stops since the last start, each with its server, newest first.
    pub fn stops(&self, module: &ModuleName) -> impl Iterator<Item = (&'a Event, ServerId)> {
        let wishes = self.of_module(module).filter_map(|event| {
            let EventKind::WantedChanged { server, wanted } = &event.kind else {
                return None;
            };
            Some((*wanted == Wanted::Stopped).then_some((event, server.id)))
        });
        wishes.map_while(std::convert::identity)
    }
}

/// True when `event` changes the primary. `newest_first` are the events among which it stands.
///
/// A server that took over with writes that it had only received loses the role again when it starts anew (R16). That event is the same
/// as for a secondary, and only the change before it tells them apart. [`EventKind::moves_primary`] must not count it: `apply()` asks
/// it, and must give the same state on every release (R1).
pub fn is_move<'a>(event: &Event, newest_first: impl Iterator<Item = &'a Event>) -> bool {
    let EventKind::SecondaryForgot { server, .. } = &event.kind else {
        return event.kind.moves_primary();
    };
    let before = newest_first
        .filter(|each| each.id < event.id && each.module == event.module)
        .map(|each| &each.kind)
        .find(|kind| kind.moves_primary() || matches!(kind, EventKind::SecondaryForgot { .. }));
    matches!(
        before,
        Some(
            EventKind::FailedOver { to, .. }
            | EventKind::HandedOver { to, .. }
            | EventKind::SteppedDown { next: Some(to), .. }
        ) if to.id == server.id
    )
}

/// Who has made the stop that `event` records.
pub fn stopped_by(event: &Event) -> StoppedBy {
    StoppedBy::read(&event.author, &event.evidence)
}

/// True for a hand-over in order that a failure or a rule has caused.
pub fn is_unplanned(event: &Event) -> bool {
    Evidence::read(&event.evidence).cause.is_unplanned()
}

/// True for a change of the primary that nobody asked for.
pub fn follows_failure(event: &Event) -> bool {
    is_unplanned(event)
        || matches!(
            event.kind,
            EventKind::FailedOver { .. }
                | EventKind::HandedOver { .. }
                | EventKind::PrimaryResumed { .. }
                | EventKind::SteppedDown {
                    reason: StepDownReason::ApplicationFailed | StepDownReason::DiskFailed,
                    ..
                }
        )
}

/// The names of the former and the new primary, if the role went from one server to the other without force.
pub fn moved(event: &Event) -> Option<(&str, &str)> {
    let (EventKind::SwitchedOver { from, to }
    | EventKind::FailedOver { from, to }
    | EventKind::HandedOver { from, to }
    | EventKind::SteppedDown {
        server: from,
        next: Some(to),
        ..
    }) = &event.kind
    else {
        return None;
    };
    Some((from.name.as_str(), to.name.as_str()))
}

/// How long the former primary took to end before this hand-over.
pub fn stop_ms(event: &Event) -> Option<u64> {
    Evidence::read(&event.evidence).stop_ms()
}
