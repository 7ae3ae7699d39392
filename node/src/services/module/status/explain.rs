//! `skcli module explain`: the latest role changes, each with its causes, the evidence of the servers that saw them, and its
//! cost.

mod outage;

use std::collections::BTreeSet;
use std::sync::Arc;

use api::v1::{
    ExplainReply, ExplainStep, ModuleState, ModuleStateReply, Quality, ServerModuleReply,
};
use consensus::state::{ClusterState, Event, EventId, EventKind, ModuleName};
use evidence::Cause;

use super::{log, state};
use crate::core::troubles::past::{is_move, is_unplanned};
use crate::daemon::Daemon;
use crate::services::rpc::disk_threads::STATE;
use crate::services::rpc::lookup::{require_member, require_outline};
use crate::services::rpc::refusal::Refusal;

/// Lines shown: one screen. The newest change is shown even if it needs more.
const LINES_MAX: usize = 40;
/// Lines of causes after which no earlier cause is shown.
const CAUSES_MAX: usize = 8;

/// Lines shown of what a server did without a change of roles.
const NOTES_MAX: usize = 8;

/// Explains the roles of `module`; with `shows_notes` also by lines from its log.
pub(crate) async fn explain(
    daemon: &Arc<Daemon>,
    module: &str,
    shows_notes: bool,
) -> Result<ExplainReply, Refusal> {
    const WHAT: &str = "there is nothing to explain";
    let member = require_member(daemon, WHAT)?;
    let (state, record) = require_outline(&member, WHAT, module).await?;
    let notes = if shows_notes {
        let directory = member.paths.scripts(&record.name);
        let notes = STATE.run(WHAT, move || log::notes(&directory, NOTES_MAX));
        notes.await.unwrap_or_default()
    } else {
        Vec::new()
    };
    Ok(ExplainReply {
        notes,
        steps: steps(&state, &record.name),
        now: now(&state::of_module(daemon, &member, &state, &record).await),
    })
}

/// The newest changes of `module` that fit on a screen, newest last. Causes are shown as far back as the state keeps events.
pub(crate) fn steps(state: &ClusterState, module: &ModuleName) -> Vec<ExplainStep> {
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
pub(crate) fn now(reply: &ModuleStateReply) -> Vec<String> {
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
pub(crate) fn headline(event: &Event) -> String {
    if let EventKind::SwitchedOver { from, to } = &event.kind
        && is_unplanned(event)
    {
        return format!("switchover after a failure: {to} is primary, {from} secondary");
    }
    if let EventKind::DivergedDiscarded { server, since } = &event.kind {
        return format!("the diverged files of set {since} on {server} are discarded");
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
            lines.push(format!("event #{cause} is no longer stored"));
            break;
        };
        lines.push(format!("{} (entry {})", headline(found), found.entry));
        lines.extend(seen(found));
        // The text of this event already contains what the voters saw.
        next = found
            .cause
            .filter(|_| !matches!(found.kind, EventKind::ServerDown { .. }));
    }
    // A takeover that had to wait has the return of the successor as its cause.
    if let EventKind::FailedOver { from, .. } = &event.kind {
        let loss = state.events.iter().rev().find(|other| {
            other.id < event.id && matches!(&other.kind, EventKind::ServerDown { server, .. } if server.id == from.id)
        });
        match loss {
            Some(loss) if told.contains(&loss.id) => {}
            Some(loss) => {
                lines.push(format!("{} (entry {})", headline(loss), loss.entry));
                lines.extend(seen(loss));
            }
            None => lines.push(format!(
                "the event that declared {from} down is no longer stored"
            )),
        }
    }
    lines
}

/// The evidence of an event, one line for each server that saw something.
fn seen(event: &Event) -> Vec<String> {
    let evidence = evidence::for_people(&event.evidence);
    let is_said = evidence.is_empty() || evidence == Cause::COMMAND;
    if is_said {
        return Vec::new();
    }
    evidence.split(". ").map(str::to_owned).collect()
}

/// The time without service around a change of the primary, if it is known.
pub(crate) fn gap_ms(state: &ClusterState, event: &Event) -> Option<u64> {
    Some(cost(state, event).1).filter(|gap_ms| *gap_ms > 0)
}

/// The cost of a change of the primary: as sentences, and as milliseconds without service. Zero when unknown.
fn cost(state: &ClusterState, event: &Event) -> (Vec<String>, u64) {
    let moves = |each: &Event| is_move(each, state.events.iter().rev());
    if !moves(event) {
        return (Vec::new(), 0);
    }
    let later = state.events.partition_point(|other| other.id <= event.id);
    let started = state
        .events
        .range(later..)
        .filter(|other| other.module == event.module)
        .take_while(|other| !moves(other))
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
    let gap_ms = outage::of(state, event).and_then(|it| it.length_ms(start.at_unix_ms, after_ms));
    match gap_ms {
        Some(gap_ms) => lines.push(format!(
            "about {} without service in total",
            seconds(gap_ms)
        )),
        None if matches!(event.kind, EventKind::PrimaryClaimed { .. }) => {}
        None => lines.push("it is not known how long the service was down before that".to_owned()),
    }
    (lines, gap_ms.unwrap_or(0))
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
    use crate::core::troubles::past::Past;
    use crate::services::story::{S1, S2, Story};
    use consensus::state::command::{
        AddSecondary, ApplicationStarted, Declare, Switchover, Withdraw,
    };
    use consensus::state::{Command, Incarnation, Round, ServerId};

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

    fn start_application(story: &mut Story, server: ServerId) {
        story.apply(Command::ApplicationStarted(ApplicationStarted {
            module: story.record().name.clone(),
            epoch: story.record().epoch,
            server,
            after_ms: 840,
        }));
    }

    /// Goal: a takeover names the servers that last heard the former primary, the LANs, the deciding entries and the cost.
    #[test]
    fn takeover_explains_itself() {
        let mut story = Story::mirrored();
        start_application(&mut story, S1);
        story.apply(declare(W, "w"));
        story.apply(declare(S2, "s2"));
        tell_ages(&mut story, "; last on LAN 1 1.9 s ago");
        let module = story.record().name.clone();
        let entry = story.index;
        start_application(&mut story, S2);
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
    fn a_delayed_takeover_shows_how_the_primary_was_lost() {
        let mut story = Story::mirrored();
        // s1 stays in sync after the first takeover, because s2 may have writes only in memory.
        let record = story.state.modules.values_mut().next().unwrap();
        record.received_only.insert(S2);
        story.apply(declare(W, "w"));
        story.apply(declare(S2, "s2"));
        let incarnation = Incarnation(1);
        let round = Round {
            incarnation,
            number: 1,
        };
        for voter in [W, S1] {
            story.apply(Command::Declare(Declare {
                voter,
                round,
                server: S2,
                incarnation,
                evidence: "s2 not heard".to_owned(),
            }));
        }
        story.apply(Command::Withdraw(Withdraw {
            voter: W,
            round,
            server: S1,
        }));
        let last = steps(&story.state, &story.record().name).pop().unwrap();
        assert!(last.what.starts_with("s1 took over"), "{last:?}");
        assert!(
            last.because.iter().any(|it| it == "s2 not heard"),
            "{last:?}"
        );
    }

    /// Gives the declaration of s2 this evidence, and that of the witness none, as after its start.
    fn tell_ages(story: &mut Story, ages: &str) {
        for event in &mut story.state.events {
            if matches!(&event.kind, EventKind::Declared { voter, .. } if voter.id == S2) {
                event.evidence = format!("s1 not heard by s2 for 1.9 s on any LAN{ages}");
            }
        }
    }

    /// The declarations waited for a quorum, and the outage was counted from their time.
    #[test]
    fn regression_an_outage_counts_from_the_loss_of_the_service_or_is_unknown() {
        let long = "; last on LAN 1 200.0 s ago; last on LAN 2 9000.5 s ago";
        for (had_started, ages, seconds) in [
            (true, long, Some(200)),
            (true, "; never heard since s2 watches it", None),
            (false, long, None),
        ] {
            let mut story = Story::mirrored();
            if had_started {
                start_application(&mut story, S1);
            }
            story.apply(declare(W, "w"));
            story.apply(declare(S2, "s2"));
            tell_ages(&mut story, ages);
            start_application(&mut story, S2);
            story
                .state
                .events
                .iter_mut()
                .for_each(|event| event.at_unix_ms = 1 << 40);
            let last = steps(&story.state, &story.record().name).pop().unwrap();
            assert_eq!(last.service_gap_ms / 1000, seconds.unwrap_or(0), "{last:?}");
            assert_eq!(
                last.cost[1].starts_with("it is not known"),
                seconds.is_none()
            );
        }
    }

    #[test]
    fn the_events_of_every_release_give_the_same_outage() {
        let samples = include_str!("../../../../../crates/evidence/testdata/outages.txt");
        for sample in samples.lines().filter(|line| !line.starts_with('#')) {
            let columns = Vec::from_iter(sample.split('|').map(str::trim));
            let [kind, start_s, expected, _, evidence, of_witness] = columns[..] else {
                panic!("{sample}");
            };
            let mut story = Story::mirrored();
            start_application(&mut story, S1);
            if kind == "failed_over" {
                story.apply(declare(W, "w"));
                story.apply(declare(S2, "s2"));
            } else {
                story.apply(Command::Switchover(Switchover {
                    module: story.record().name.clone(),
                    epoch: story.record().epoch,
                    from: S1,
                    to: S2,
                }));
            }
            start_application(&mut story, S2);
            for event in &mut story.state.events {
                let (second, stored) = match &event.kind {
                    EventKind::Declared { voter, .. } if voter.id == W => (42, of_witness),
                    EventKind::Declared { .. } | EventKind::SwitchedOver { .. } => (43, evidence),
                    EventKind::ApplicationStarted { .. } => (start_s.parse().unwrap(), ""),
                    _ => (43, ""),
                };
                (event.at_unix_ms, event.evidence) = (second * 1000, stored.to_owned());
            }
            let last = steps(&story.state, &story.record().name).pop().unwrap();
            assert_eq!(last.service_gap_ms.to_string(), expected, "{sample}");
        }
    }

    /// The time that the start script took was shown as the length of the outage.
    #[test]
    fn regression_a_start_after_a_rest_has_no_known_gap() {
        let mut story = Story::mirrored();
        story.want(S2, consensus::state::Wanted::Stopped);
        story.want(S1, consensus::state::Wanted::Stopped);
        story.want(S1, consensus::state::Wanted::Started);
        start_application(&mut story, S1);
        let last = steps(&story.state, &story.record().name).pop().unwrap();
        assert_eq!((last.service_gap_ms, last.cost.len()), (0, 2), "{last:?}");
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
        assert_eq!(
            seen(&event),
            ["application stopped, drained, unmounted in 1500 ms"]
        );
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
        // The application had died at an unknown time before this stop.
        event.evidence = format!("{}; {}", Cause::Failure("exit 1".into()), event.evidence);
        assert_eq!(gap_ms(&story.state, &event), None);
    }

    /// The start on s1 was told as the cost of "s2 took over", and that was shown as the last change of the primary.
    #[test]
    fn regression_a_role_that_goes_back_to_the_whole_copy_is_a_change_of_the_primary() {
        let mut story = Story::after_blackout();
        let module = story.record().name.clone();
        let last_move = |story: &Story| Past::of(&story.state).last_move(&module).unwrap().id;
        let forgot = story.record().last_cause;
        assert_eq!(last_move(&story), forgot);
        start_application(&mut story, S1);
        let mut steps = steps(&story.state, &module);
        let (back, undone) = (steps.pop().unwrap(), steps.pop().unwrap());
        assert!(undone.what.starts_with("s2 took over"), "{undone:?}");
        assert!(undone.cost.is_empty(), "{undone:?}");
        assert!(back.cost[0].starts_with("the application ran on s1"));

        // The same event moves nothing when s2 is secondary.
        story.apply(Command::AddSecondary(AddSecondary {
            module: module.clone(),
            epoch: story.record().epoch,
            primary: S1,
            server: S2,
        }));
        story.start_anew(S2);
        assert_eq!(story.record().in_sync.len(), 1);
        assert_eq!(last_move(&story), forgot);
    }

    #[test]
    fn discarded_files_are_named_by_their_set() {
        let mut event = Story::mirrored().state.events.back().unwrap().clone();
        event.kind = EventKind::DivergedDiscarded {
            server: consensus::state::Who {
                id: S1,
                name: "s1".parse().unwrap(),
            },
            since: consensus::state::Epoch(7),
        };
        assert_eq!(
            headline(&event),
            "the diverged files of set 7 on s1 are discarded"
        );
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
