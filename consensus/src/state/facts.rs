//! What decisions need to know about the past. The state keeps only the newest events, which all modules share, so each event is also
//! folded into these facts.
//!
//! **Invariant:** `apply` never reads them. A snapshot of a release before 0.4 lacks them, and they are then derived from its events, so one
//! member may know less than another.

use std::collections::BTreeMap;

use evidence::{Cause, Evidence, StoppedBy};
use serde::{Deserialize, Serialize};

use super::uncounted::SinceMirrored;
use super::{Epoch, Event, EventId, EventKind, FarmEvent, ModuleName, ServerId, Wanted};

/// The kind of the note by which an operator stops a module that a refused start at boot has stopped already. Its field `server_id` says where.
pub const STOP_CONFIRMED: &str = "stop_confirmed";
/// In a snapshot without facts, what led to this many of the oldest events may be missing.
const EVENTS_WITHOUT_PAST: u64 = 100;

/// The facts of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Facts {
    modules: BTreeMap<ModuleName, ModuleFacts>,
    /// For each member, the log index and the time in milliseconds at which it joined.
    pub joined: BTreeMap<ServerId, (u64, u64)>,
    first_event: Option<EventId>,
}

/// The facts of the present installation of a module.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ModuleFacts {
    /// The server on which the application last ran. A secondary that stops last gets the role without using it, and does not count.
    pub last_served: Option<ServerId>,
    /// The last server that ran the application and lost the role, unless a switchover or an operator has moved the role since.
    pub displaced: Option<ServerId>,
    /// The last switchover, or promotion by an operator.
    pub last_choice: Option<EventId>,
    /// The number of changes of the primary; `None` if the facts do not reach back to the installation.
    pub primary_changes: Option<u64>,
    /// The last start or stop on each server.
    pub requests: BTreeMap<ServerId, Request>,
    /// The last promotion of a copy that was modified while the module was stopped; at least the epoch at which the facts begin.
    pub modified_at_most: Option<Epoch>,
    tenure: Tenure,
    pub(super) since_mirrored: Option<SinceMirrored>,
}

/// Whether the present primary has run the application.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Tenure {
    #[default]
    Unknown,
    Unused,
    Served(ServerId),
}

/// A start or stop of a module on one server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Request {
    /// What it was.
    pub kind: RequestKind,
    /// Its event.
    pub event: EventId,
    /// The epoch of the module at that time.
    pub epoch: Option<Epoch>,
    /// Its time.
    pub at_unix_ms: u64,
    /// Its reason, for operators.
    pub reason: String,
    is_reconfigured: bool,
}

/// The kinds of [`Request`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RequestKind {
    /// A start by `boot="on"`.
    BootStart,
    /// Any other start.
    Start,
    /// The stop by which the server has refused its start at boot.
    BootRefusal,
    /// A stop after too many failures of the application.
    GivenUp,
    /// Any other stop.
    #[default]
    Stop,
}

impl Facts {
    /// The facts that follow from `events`, oldest first.
    pub fn of<'a>(events: impl IntoIterator<Item = &'a Event>) -> Facts {
        let mut facts = Facts::default();
        events.into_iter().for_each(|event| facts.add(event));
        facts
    }

    /// `None` if nothing is known about it.
    #[must_use]
    pub fn module(&self, module: &ModuleName) -> Option<&ModuleFacts> {
        self.modules.get(module)
    }

    /// The last start or stop of `module` on `server`, if it is of this `kind`.
    #[must_use]
    pub fn request(
        &self,
        module: &ModuleName,
        server: ServerId,
        kind: RequestKind,
    ) -> Option<&Request> {
        let last = self.module(module)?.requests.get(&server);
        last.filter(|it| it.kind == kind)
    }

    pub(super) fn add(&mut self, event: &Event) {
        let first = *self.first_event.get_or_insert(event.id);
        let has_past = event.id.0.saturating_sub(first.0) >= EVENTS_WITHOUT_PAST;
        match (&event.module, &event.kind) {
            (Some(module), EventKind::ModuleUninstalled) => _ = self.modules.remove(module),
            (Some(module), _) => self
                .modules
                .entry(module.clone())
                .or_default()
                .add(event, has_past),
            (None, EventKind::MemberAdded { member, .. }) => {
                self.joined
                    .insert(member.id, (event.entry, event.at_unix_ms));
            }
            (None, EventKind::MemberRemoved { member }) => {
                self.joined.remove(&member.id);
                for module in self.modules.values_mut() {
                    module.requests.remove(&member.id);
                }
            }
            (None, _) => {}
        }
    }
}

impl ModuleFacts {
    /// The server of the newest request, if that was a stop.
    #[must_use]
    pub fn stopped_last(&self) -> Option<ServerId> {
        let (server, last) = self.requests.iter().max_by_key(|it| it.1.event)?;
        (!matches!(last.kind, RequestKind::Start | RequestKind::BootStart)).then_some(*server)
    }

    fn add(&mut self, event: &Event, has_past: bool) {
        match &event.kind {
            EventKind::ModuleInstalled { .. } | EventKind::Farm(FarmEvent::Installed(_)) => {
                *self = ModuleFacts {
                    primary_changes: Some(0),
                    tenure: Tenure::Unused,
                    ..ModuleFacts::default()
                };
            }
            EventKind::ModuleReconfigured { .. } => {
                self.requests
                    .values_mut()
                    .for_each(|it| it.is_reconfigured = true);
            }
            EventKind::WantedChanged { server, wanted } => {
                self.add_request(event, server.id, *wanted)
            }
            EventKind::Noted { kind, fields, .. } if kind == STOP_CONFIRMED => {
                let server = fields.get("server_id").and_then(|it| it.parse().ok());
                if let Some(request) = server.and_then(|it| self.requests.get_mut(&ServerId(it)))
                    && request.kind == RequestKind::BootRefusal
                {
                    request.kind = RequestKind::Stop;
                }
            }
            EventKind::ApplicationStarted { server, .. } => {
                (self.last_served, self.tenure) = (Some(server.id), Tenure::Served(server.id));
            }
            EventKind::SwitchedOver { to, .. } => {
                self.last_served = Some(to.id);
                self.add_choice(event);
            }
            EventKind::PrimaryClaimed { server } | EventKind::PrimaryForced { server, .. } => {
                // Both start the module without an event of that kind.
                self.add_request(event, server.id, Wanted::Started);
                self.add_choice(event);
            }
            EventKind::FailedOver { from, .. }
            | EventKind::HandedOver { from, .. }
            | EventKind::SteppedDown { server: from, .. } => {
                let tenure = std::mem::replace(&mut self.tenure, Tenure::Unused);
                if tenure == Tenure::Served(from.id) || tenure == Tenure::Unknown && has_past {
                    self.displaced = Some(from.id);
                }
            }
            _ => {}
        }
        if event.kind.moves_primary() {
            self.primary_changes = self.primary_changes.map(|it| it.saturating_add(1));
        }
        self.modified_at_most = self.modified_at_most.or(event.epoch);
        self.since_mirrored = SinceMirrored::after(self.since_mirrored, event);
    }

    fn add_choice(&mut self, event: &Event) {
        (self.last_choice, self.displaced, self.tenure) = (Some(event.id), None, Tenure::Unused);
        if Evidence::read(&event.evidence).cause == Cause::Modified {
            self.modified_at_most = event.epoch;
        }
    }

    fn add_request(&mut self, event: &Event, server: ServerId, wanted: Wanted) {
        // Under one configuration, `boot="off"` never follows a start by `boot="on"`.
        let follows_boot_start = self
            .requests
            .get(&server)
            .is_some_and(|it| it.kind == RequestKind::BootStart && !it.is_reconfigured);
        let kind = match (wanted, StoppedBy::read(&event.author, &event.evidence)) {
            (Wanted::Started, StoppedBy::Boot) => RequestKind::BootStart,
            (Wanted::Started, _) => RequestKind::Start,
            (Wanted::Stopped, StoppedBy::Boot) if follows_boot_start => RequestKind::BootRefusal,
            (Wanted::Stopped, StoppedBy::Failure) => RequestKind::GivenUp,
            (Wanted::Stopped, _) => RequestKind::Stop,
        };
        let request = Request {
            kind,
            event: event.id,
            epoch: event.epoch,
            at_unix_ms: event.at_unix_ms,
            reason: event.evidence.clone(),
            is_reconfigured: false,
        };
        self.requests.insert(server, request);
    }
}

#[cfg(test)]
mod tests;
