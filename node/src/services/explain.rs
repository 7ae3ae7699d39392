//! `skcli module explain`: the latest role changes, each with its causes, the evidence of the servers that saw them, and its
//! cost.

use std::collections::BTreeSet;

use api::v1::{ExplainStep, ModuleState, ModuleStateReply, Quality, ServerModuleReply};
use consensus::liveness::Timing;
use consensus::state::{ClusterState, Event, EventId, EventKind, ModuleName, ServerId};

use crate::core::past::{is_unplanned, stop_ms};

/// Lines shown: one screen. The newest change is shown even if it needs more.
const LINES_MAX: usize = 40;
/// Lines of causes after which no earlier cause is shown.
const CAUSES_MAX: usize = 8;
/// A new primary learns of its role within this time. A greater difference comes from the clocks of the two servers.
const LEARNING_MS_MAX: u64 = 2_000;

/// Lines shown of what a server did without a change of roles.
pub(super) const NOTES_MAX: usize = 8;

/// The newest changes of `module` that fit on a screen, newest last. Causes are shown as far back as the state keeps events.
pub(super) fn steps(state: &ClusterState, module: &ModuleName) -> Vec<ExplainStep> {
    let newest_first = state
        .events
        .iter()
        .rev()
        .filter(|event| event.module.as_ref() == Some(module))
        // The start of the application is shown as a cost of the change before it.
        .filter(|event| !matches!(event.kind, EventKind::ApplicationStarted { .. }))
        .map(|event| step(state, event));
    let mut lines = 0;
    let mut shown: Vec<ExplainStep> = Vec::new();
    for step in newest_first {
        lines += lines_of(&step);
        if lines > LINES_MAX && !shown.is_empty() {
            break;
        }
        shown.push(step);
    }
    shown.reverse();
    shown
}

/// Tells why servers are not ready now. This comes from their own reports, because a short problem may never get into the
/// cluster state.
pub(super) fn now(reply: &ModuleStateReply) -> Vec<String> {
    let is_in_trouble = |server: &&ServerModuleReply| {
        server.quality() == Quality::NotReady && server.state() != ModuleState::Stop
    };
    let troubled = reply.servers.iter().filter(is_in_trouble);
    troubled
        .map(|server| format!("{}: {}", server.server, server.detail))
        .collect()
}

/// Lines of a step on a terminal: the event, its author, an empty line, and one for each cause and cost.
fn lines_of(step: &ExplainStep) -> usize {
    3 + step.because.len() + step.cost.len()
}

fn step(state: &ClusterState, event: &Event) -> ExplainStep {
    let (cost, service_gap_ms) = cost(state, event);
    ExplainStep {
        event: event.id.0,
        at_unix_ms: event.at_unix_ms,
        epoch: event.epoch.map_or(0, |epoch| epoch.0),
        what: headline(event),
        because: because(state, event),
        service_gap_ms,
        entry: event.entry,
        author: event.author.clone(),
        cost,
    }
}

/// What has happened. The log has one command for every switchover, so only the evidence tells whether it was planned.
pub(super) fn headline(event: &Event) -> String {
    if let EventKind::SwitchedOver { from, to } = &event.kind
        && is_unplanned(event)
    {
        return format!("switchover after a failure: {to} is primary, {from} secondary");
    }
    event.kind.to_string()
}

/// The chain of causes with its evidence, without repetition.
fn because(state: &ClusterState, event: &Event) -> Vec<String> {
    let mut lines = Vec::new();
    if event.cause.is_none() || is_unplanned(event) {
        lines.extend(seen(event));
    }
    let mut told = BTreeSet::from([event.id]);
    let mut next = event.cause;
    while let Some(cause) = next.filter(|cause| lines.len() < CAUSES_MAX && told.insert(*cause)) {
        let Some(found) = find(state, cause) else {
            lines.push(format!("event #{cause} is not kept any more"));
            break;
        };
        lines.push(format!("{} (entry {})", headline(found), found.entry));
        lines.extend(seen(found));
        // The text of this event already contains what the voters saw.
        next = found
            .cause
            .filter(|_| !matches!(found.kind, EventKind::ServerDown { .. }));
    }
    lines
}

/// The evidence of an event, one line for each server that saw something.
fn seen(event: &Event) -> Vec<String> {
    let is_said = event.evidence.is_empty() || event.evidence == "command";
    if is_said {
        return Vec::new();
    }
    event.evidence.split(". ").map(str::to_owned).collect()
}

/// The time without service around a change of the primary, if it is known.
pub(super) fn gap_ms(state: &ClusterState, event: &Event) -> Option<u64> {
    Some(cost(state, event).1).filter(|gap_ms| *gap_ms > 0)
}

/// The cost of a change of the primary: as sentences, and as milliseconds without service. Zero when unknown.
fn cost(state: &ClusterState, event: &Event) -> (Vec<String>, u64) {
    if !event.kind.moves_primary() {
        return (Vec::new(), 0);
    }
    let later = state.events.partition_point(|other| other.id <= event.id);
    let started = state
        .events
        .range(later..)
        .filter(|other| other.module == event.module)
        .take_while(|other| !other.kind.moves_primary())
        .find_map(|other| {
            let EventKind::ApplicationStarted { server, after_ms } = &other.kind else {
                return None;
            };
            Some((other, server, *after_ms))
        });
    let Some((start, server, after_ms)) = started else {
        return (Vec::new(), 0);
    };
    let mut lines = vec![format!(
        "the application ran on {server} {} after it learned of its role (entry {})",
        seconds(after_ms),
        start.entry
    )];
    let gap_ms = if let Some(first_missed) = first_missed_unix_ms(state, event) {
        start.at_unix_ms.saturating_sub(first_missed)
    } else if let Some(stop_ms) = stop_ms(event) {
        let learning_ms = start
            .at_unix_ms
            .saturating_sub(event.at_unix_ms)
            .saturating_sub(after_ms);
        let learning_ms = if learning_ms > LEARNING_MS_MAX {
            0
        } else {
            learning_ms
        };
        stop_ms.saturating_add(learning_ms).saturating_add(after_ms)
    } else {
        return (lines, after_ms);
    };
    lines.push(format!("about {} without service in all", seconds(gap_ms)));
    (lines, gap_ms)
}

/// The approximate time at which the former primary was last heard. A voter waits for a lease and a margin before it declares a
/// server down. The lease may have changed since; this takes its present length.
fn first_missed_unix_ms(state: &ClusterState, event: &Event) -> Option<u64> {
    let EventKind::FailedOver { from, .. } = &event.kind else {
        return None;
    };
    let profile = Timing::new(state.cluster.as_ref()?.lease_ms);
    let declared = first_declared(state, from.id, event.id)?;
    let waited_ns = profile.of_server(state, from.id).declare_after_ns();
    Some(declared.at_unix_ms.saturating_sub(waited_ns / 1_000_000))
}

/// The first declaration of the silence that led to event `before`.
fn first_declared(state: &ClusterState, server: ServerId, before: EventId) -> Option<&Event> {
    let earlier = state.events.iter().rev().filter(|event| event.id < before);
    earlier
        .take_while(|event| !is_back(event, server))
        .filter(|event| {
            matches!(&event.kind, EventKind::Declared { server: who, .. } if who.id == server)
        })
        .last()
}

/// True when `server` started or was heard again with this event.
fn is_back(event: &Event, server: ServerId) -> bool {
    matches!(&event.kind, EventKind::ServerStarted { server: who, .. } | EventKind::ServerUp { server: who } if who.id == server)
}

fn seconds(ms: u64) -> String {
    format!("{}.{} s", ms / 1000, ms % 1000 / 100)
}

fn find(state: &ClusterState, id: EventId) -> Option<&Event> {
    state.events.iter().rev().find(|event| event.id == id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::story::{S1, S2, Story};
    use consensus::state::command::{ApplicationStarted, Declare, Switchover};
    use consensus::state::{Command, Incarnation, Round};

    const W: ServerId = ServerId(3);

    fn declare(voter: ServerId, name: &str) -> Command {
        Command::Declare(Declare {
            voter,
            round: Round {
                incarnation: Incarnation(1),
                number: 1,
            },
            server: S1,
            incarnation: Incarnation(1),
            evidence: format!(
                "s1 not heard by {name} for 1.9 s on any LAN; last on LAN 1 1.9 s ago"
            ),
        })
    }

    /// Goal: a takeover names the servers that last heard the former primary, the LANs, the deciding entries and the cost.
    #[test]
    fn takeover_explains_itself() {
        let mut story = Story::mirrored();
        story.apply(declare(W, "w"));
        story.apply(declare(S2, "s2"));
        let module = story.record().name.clone();
        let entry = story.index;
        story.apply(Command::ApplicationStarted(ApplicationStarted {
            module: module.clone(),
            epoch: story.record().epoch,
            server: S2,
            after_ms: 840,
        }));
        let steps = steps(&story.state, &module);
        let last = steps.last().expect("a step");
        assert_eq!(
            last.what,
            "s2 took over: s1, which was primary, counts as down"
        );
        assert_eq!(last.entry, entry);
        assert_eq!(
            last.because,
            [
                format!("s1 counts as down: declared by s2 and w, 2 of 3 votes (entry {entry})"),
                "s1 not heard by s2 for 1.9 s on any LAN; last on LAN 1 1.9 s ago".to_owned(),
                "s1 not heard by w for 1.9 s on any LAN; last on LAN 1 1.9 s ago".to_owned(),
            ]
        );
        let started = format!(
            "the application ran on s2 0.8 s after it learned of its role (entry {})",
            entry + 1
        );
        assert_eq!(last.cost[0], started);
        // A lease and its grace before the first voice, and the start.
        assert!(last.service_gap_ms >= 1815, "{}", last.service_gap_ms);
    }

    #[test]
    fn the_pause_of_a_switchover_has_the_stop_but_no_difference_of_clocks() {
        let mut story = Story::mirrored();
        let (module, epoch) = (story.record().name.clone(), story.record().epoch);
        story.apply(Command::Switchover(Switchover {
            module: module.clone(),
            epoch,
            from: S1,
            to: S2,
        }));
        let mut event = story.state.events.back().unwrap().clone();
        event.evidence = "application stopped, drained, unmounted in 1500 ms; errand 07".to_owned();
        assert_eq!(gap_ms(&story.state, &event), None);
        story.apply(Command::ApplicationStarted(ApplicationStarted {
            module,
            epoch: epoch.next(),
            server: S2,
            after_ms: 800,
        }));
        for (earlier_ms, expected) in [(900, 2400), (0, 2300), (60_000, 2300)] {
            event.at_unix_ms = story.state.events.back().unwrap().at_unix_ms - earlier_ms;
            assert_eq!(gap_ms(&story.state, &event), Some(expected));
        }
    }

    #[test]
    fn explanation_fits_on_a_screen() {
        let mut story = Story::mirrored();
        let module = story.record().name.clone();
        for _ in 0..40 {
            let epoch = story.record().epoch;
            let (from, to) = match story.record().primary {
                Some(S1) => (S1, S2),
                _ => (S2, S1),
            };
            story.apply(Command::Switchover(Switchover {
                module: module.clone(),
                epoch,
                from,
                to,
            }));
        }
        let steps = steps(&story.state, &module);
        let lines: usize = steps.iter().map(lines_of).sum();
        assert!(lines <= LINES_MAX && lines > LINES_MAX / 2, "{lines}");
        let newest = story.state.events.back().map(|event| event.id.0);
        assert_eq!(steps.last().map(|step| step.event), newest);
    }

    #[test]
    fn change_without_a_start_costs_nothing_that_is_known() {
        let story = Story::mirrored();
        let steps = steps(&story.state, &story.record().name);
        let last = steps.last().expect("a step");
        assert!(last.what.contains("is up to date"), "{}", last.what);
        assert_eq!((last.service_gap_ms, last.cost.len()), (0, 0));
    }
}
