//! Reads from the history when each module served. Time about which the events say nothing is unknown, never up.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use api::console::v1::Event;
use evidence::StoppedBy;
use evidence::outage::{Declarations, Outage};
use serde::Serialize;
use utoipa::ToSchema;

/// Stops that follow each other so closely come from one command.
const ONE_STOP_MS_MAX: u64 = 5000;
/// The most events that one answer holds in memory.
pub(crate) const EVENTS_MAX: u32 = 10_000;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ServiceState {
    Up,
    Down,
    /// On purpose, or not started yet.
    Stopped,
    #[default]
    Unknown,
}

impl ServiceState {
    pub(crate) fn word(self) -> &'static str {
        match self {
            ServiceState::Up => "up",
            ServiceState::Down => "down",
            ServiceState::Stopped => "stopped",
            ServiceState::Unknown => "unknown",
        }
    }
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct ServicePeriod {
    pub(crate) state: ServiceState,
    pub(crate) from_unix_ms: u64,
    pub(crate) until_unix_ms: u64,
    /// The event that marks its start.
    pub(crate) cause: Option<Event>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct ModuleAvailability {
    pub(crate) module: String,
    pub(crate) up_ms: u64,
    pub(crate) down_ms: u64,
    pub(crate) stopped_ms: u64,
    pub(crate) unknown_ms: u64,
    /// Oldest first, without a gap, from the installation or for 30 days. Fewer if there are too many events.
    pub(crate) periods: Vec<ServicePeriod>,
}

/// What is asked about.
pub(crate) struct Question<'a> {
    pub(crate) module: &'a str,
    /// Those that have the module now.
    pub(crate) servers: BTreeSet<&'a str>,
    pub(crate) from_unix_ms: u64,
    pub(crate) until_unix_ms: u64,
    /// The picture is current, and has the module running.
    pub(crate) serves_now: bool,
}

/// The part of the history that bears on some modules.
pub(crate) struct Excerpt {
    /// Those whose installation is still to be found.
    modules: BTreeSet<String>,
    /// Newest first.
    pub(crate) events: Vec<Event>,
}

impl Excerpt {
    pub(crate) fn of(modules: BTreeSet<String>) -> Excerpt {
        let events = Vec::new();
        Excerpt { modules, events }
    }

    /// Takes the next older line. False when no further one is wanted.
    pub(crate) fn add(&mut self, event: Event) -> bool {
        // The event before a gap tells when that began.
        let is_before_gap = self
            .events
            .last()
            .is_some_and(|last| last.kind == "history_gap");
        let bears = event.module.is_empty() || self.modules.contains(&event.module);
        if event.id > 0 && (bears || is_before_gap) {
            if matches!(event.kind.as_str(), "module_installed" | "farm_installed") {
                self.modules.remove(&event.module);
            }
            self.events.push(event);
        }
        !self.modules.is_empty() && !self.is_full()
    }

    /// The time of the oldest event, if older ones had no room.
    pub(crate) fn cut_unix_ms(&self) -> Option<u64> {
        let oldest = self.events.last().filter(|_| self.is_full());
        oldest.map(|event| event.at_unix_ms)
    }

    fn is_full(&self) -> bool {
        self.events.len() >= EVENTS_MAX as usize
    }
}

/// `events` are those of the whole cluster, newest first.
pub(crate) fn of_module(events: &[Event], question: &Question<'_>) -> ModuleAvailability {
    let mut line = Timeline {
        untold: question.servers.clone(),
        ..Timeline::default()
    };
    for event in events.iter().rev().filter(|event| event.id > 0) {
        if event.kind == "history_gap" {
            line.untold.clone_from(&question.servers);
        }
        if event.module.is_empty() {
            line.on_cluster_event(event);
        } else if event.module == question.module {
            line.on_module_event(event);
        }
        line.last_event_ms = event.at_unix_ms;
    }
    if line.state() == ServiceState::Up && !question.serves_now {
        line.set(line.proved_ms, ServiceState::Unknown, None);
    }
    if question.serves_now {
        line.doubt_outage();
    }
    if !line.is_whole {
        line.changes.insert(0, (0, ServiceState::Unknown, None));
    }
    let ends = line.changes.iter().skip(1).map(|(at_ms, ..)| *at_ms);
    let periods: Vec<ServicePeriod> = (line.changes.iter().zip(ends.chain([u64::MAX])))
        .filter_map(|(&(at_ms, state, cause), end_ms)| {
            let from_unix_ms = at_ms.max(question.from_unix_ms);
            let until_unix_ms = end_ms.min(question.until_unix_ms);
            (from_unix_ms < until_unix_ms).then(|| ServicePeriod {
                state,
                from_unix_ms,
                until_unix_ms,
                cause: cause.cloned(),
            })
        })
        .collect();
    let total = |state: ServiceState| -> u64 {
        let those = periods.iter().filter(|each| each.state == state);
        those
            .map(|each| each.until_unix_ms - each.from_unix_ms)
            .sum()
    };
    ModuleAvailability {
        module: question.module.to_owned(),
        up_ms: total(ServiceState::Up),
        down_ms: total(ServiceState::Down),
        stopped_ms: total(ServiceState::Stopped),
        unknown_ms: total(ServiceState::Unknown),
        periods,
    }
}

#[derive(Default)]
struct Timeline<'a> {
    /// Their times never fall.
    changes: Vec<(u64, ServiceState, Option<&'a Event>)>,
    /// It begins with the installation.
    is_whole: bool,
    serving: BTreeSet<&'a str>,
    /// The servers on which the module should run.
    started: BTreeSet<&'a str>,
    /// The servers on which it may run although no event says so, because the beginning of the history or a later part is missing.
    untold: BTreeSet<&'a str>,
    is_farm: bool,
    declarations: Declarations<&'a str>,
    /// A primary that counts as down and has kept its role. No event tells that its application runs when it is heard again.
    unheard: Option<&'a str>,
    /// The last event that shows the service up.
    proved_ms: u64,
    /// When the role of primary last moved. The start that follows may be missing: the log notes none after `secondary_forgot`, and a
    /// primary without a quorum cannot propose it.
    moved_ms: u64,
    /// The number of changes before the service was taken to be up for lack of a start.
    inferred_after: Option<usize>,
    last_event_ms: u64,
}

impl<'a> Timeline<'a> {
    fn state(&self) -> ServiceState {
        let last = self.changes.last();
        last.map(|(_, state, _)| *state).unwrap_or_default()
    }

    fn set(&mut self, at_ms: u64, state: ServiceState, cause: Option<&'a Event>) {
        if state != self.state() {
            let earliest_ms = self.changes.last().map_or(0, |(at_ms, ..)| *at_ms);
            self.changes.push((at_ms.max(earliest_ms), state, cause));
        }
    }

    fn on_cluster_event(&mut self, event: &'a Event) {
        let server = field(event, "server");
        match event.kind.as_str() {
            "declared" => {
                let voter = field(event, "voter");
                self.declarations
                    .add(server, voter, event.at_unix_ms, &event.evidence);
            }
            "withdrawn" | "server_up" => {
                self.declarations.clear(server);
                if event.kind == "server_up" && self.unheard == Some(server) {
                    self.serve(server, event);
                }
            }
            "server_down" => {
                if self.serving.contains(server) {
                    self.unheard = Some(server);
                }
                self.lose(server, event);
            }
            "server_started" => {
                self.lose(server, event);
                self.declarations.clear(server);
            }
            "member_changed" => {
                for servers in [&mut self.serving, &mut self.started] {
                    if servers.remove(field(event, "before")) {
                        servers.insert(field(event, "now"));
                    }
                }
            }
            "member_removed" => {
                self.started.remove(field(event, "member"));
            }
            "history_gap" => {
                self.serving.clear();
                self.inferred_after = None;
                self.unheard = None;
                self.set(self.last_event_ms, ServiceState::Unknown, Some(event));
            }
            _ => {}
        }
    }

    fn on_module_event(&mut self, event: &'a Event) {
        let (at_ms, server) = (event.at_unix_ms, field(event, "server"));
        match event.kind.as_str() {
            "farm_presence_changed" | "farm_server_lost" => {
                self.is_farm = true;
                self.untold.remove(server);
            }
            "wanted_changed" | "copy_given_up" => {
                self.untold.remove(server);
            }
            _ => {}
        }
        match event.kind.as_str() {
            "module_installed" | "farm_installed" => {
                *self = Timeline::default();
                self.is_whole = true;
                self.set(at_ms, ServiceState::Stopped, Some(event));
            }
            "application_started" => {
                // The resync was faster than the application.
                if let Some(count) = self.inferred_after {
                    self.changes.truncate(count);
                }
                // It was not up then, although no event has said so.
                if self.state() == ServiceState::Up {
                    self.set(self.proved_ms, ServiceState::Unknown, Some(event));
                }
                self.serving.clear();
                self.serve(server, event);
            }
            "farm_presence_changed" if field(event, "presence") == "taking" => {
                self.serve(server, event);
            }
            "farm_presence_changed" => self.end(server, at_ms, event),
            "farm_server_lost" => self.lose(server, event),
            "secondary_added" => self.on_resync(field(event, "primary"), event),
            "secondary_forgot" => self.moved_ms = at_ms,
            "primary_claimed" => {
                self.moved_ms = at_ms;
                self.started.insert(server);
            }
            "copy_placed" if !self.started.is_empty() => {
                self.started.insert(server);
            }
            "copy_given_up" => {
                self.started.remove(server);
            }
            "switched_over" | "stepped_down" => {
                self.moved_ms = at_ms;
                // The application may never have started.
                if event.kind == "stepped_down" && self.inferred_after.is_some() {
                    self.set(self.proved_ms, ServiceState::Unknown, Some(event));
                }
                let former = if server.is_empty() {
                    field(event, "from")
                } else {
                    server
                };
                let outage = Outage::of_stop(at_ms, &event.evidence);
                self.end(former, outage.map_or(at_ms, |it| it.from_unix_ms), event);
            }
            "failed_over" | "handed_over" | "primary_resumed" | "primary_forced" | "took_over" => {
                self.moved_ms = at_ms;
                if event.kind == "primary_forced" {
                    self.started.insert(server);
                }
                self.unheard = None;
                for former in self.serving.clone() {
                    self.lose(former, event);
                }
                self.name_outage(event);
            }
            "service_interrupted" => self.on_interruption(event),
            "wanted_changed" => self.on_wish(server, event),
            _ => {}
        }
    }

    /// The primary records an interruption after its end, so this corrects time that was counted as up.
    fn on_interruption(&mut self, event: &'a Event) {
        let [Ok(from_ms), Ok(until_ms)] =
            ["from_unix_ms", "until_unix_ms"].map(|name| field(event, name).parse::<u64>())
        else {
            return;
        };
        let first = self
            .changes
            .partition_point(|(at_ms, ..)| *at_ms <= from_ms)
            .saturating_sub(1);
        let later = self.changes.split_off(first);
        let ends = later
            .iter()
            .skip(1)
            .map(|(at_ms, ..)| *at_ms)
            .chain([u64::MAX]);
        for (&(at_ms, state, cause), end_ms) in later.iter().zip(ends) {
            self.set(at_ms, state, cause);
            if state == ServiceState::Up && from_ms.max(at_ms) < until_ms.min(end_ms) {
                self.set(from_ms, ServiceState::Down, Some(event));
                if until_ms < end_ms {
                    self.set(until_ms, state, cause);
                }
            }
        }
        self.inferred_after = None;
    }

    /// A primary that has resynced its secondary is at work, even if its start is not on record.
    fn on_resync(&mut self, primary: &'a str, event: &'a Event) {
        match self.state() {
            ServiceState::Up => self.proved_ms = event.at_unix_ms,
            ServiceState::Stopped => {}
            ServiceState::Down
                if !self.started.contains(primary) && !self.untold.contains(primary) => {}
            ServiceState::Down | ServiceState::Unknown => {
                let count = self.changes.len();
                self.doubt_outage();
                self.serve(primary, event);
                self.inferred_after = Some(count);
            }
        }
    }

    /// The service runs, and no event tells when its outage ended.
    fn doubt_outage(&mut self) {
        if let Some(&(_, ServiceState::Down, cause)) = self.changes.last() {
            self.set(self.moved_ms, ServiceState::Unknown, cause);
        }
    }

    fn on_wish(&mut self, server: &'a str, event: &'a Event) {
        if field(event, "wanted") == "started" {
            self.started.insert(server);
            if self.state() == ServiceState::Stopped && self.proved_ms > 0 {
                self.set(event.at_unix_ms, ServiceState::Down, Some(event));
            }
            return;
        }
        self.started.remove(server);
        self.end(server, event.at_unix_ms, event);
        let stopped_by = StoppedBy::read(&event.author, &event.evidence);
        let (is_last, is_planned) = (
            stopped_by == StoppedBy::LastOfAll,
            stopped_by != StoppedBy::Failure,
        );
        if !is_planned || !self.started.is_empty() || !self.serving.is_empty() {
            return;
        }
        // A stop on all servers is an event for each, and no outage between them.
        if let Some((at_ms, state @ ServiceState::Down, Some(cause))) = self.changes.last_mut()
            && field(cause, "wanted") == "stopped"
            && (is_last || event.at_unix_ms.saturating_sub(*at_ms) <= ONE_STOP_MS_MAX)
        {
            *state = ServiceState::Stopped;
        }
        self.set(event.at_unix_ms, ServiceState::Stopped, Some(event));
    }

    fn serve(&mut self, server: &'a str, event: &'a Event) {
        self.unheard = None;
        self.inferred_after = None;
        self.serving.insert(server);
        self.started.insert(server);
        self.proved_ms = event.at_unix_ms;
        self.set(event.at_unix_ms, ServiceState::Up, Some(event));
    }

    fn end(&mut self, server: &str, at_ms: u64, event: &'a Event) {
        if event.kind != "server_down" && self.unheard == Some(server) {
            self.unheard = None;
        }
        if self.serving.remove(server) && self.serving.is_empty() {
            self.inferred_after = None;
            let state = match self.is_farm && !self.untold.is_empty() {
                true => ServiceState::Unknown,
                false => ServiceState::Down,
            };
            self.set(at_ms, state, Some(event));
        }
    }

    /// `server` has ended at some time before `event`.
    fn lose(&mut self, server: &'a str, event: &'a Event) {
        let outage = self.declarations.outage(server, None);
        let heard_ms = outage.map(|it| it.from_unix_ms);
        if heard_ms.is_none() && self.serving.len() == 1 && self.serving.contains(server) {
            self.set(self.proved_ms, ServiceState::Unknown, Some(event));
        }
        self.end(server, heard_ms.unwrap_or(event.at_unix_ms), event);
    }

    /// The change of roles says more than the event of the same entry that has led to it.
    fn name_outage(&mut self, event: &'a Event) {
        if let Some((_, ServiceState::Down, Some(cause))) = self.changes.last_mut()
            && cause.id == event.cause
        {
            *cause = event;
        }
    }
}

fn field<'a>(event: &'a Event, name: &str) -> &'a str {
    event.fields.get(name).map_or("", String::as_str)
}
