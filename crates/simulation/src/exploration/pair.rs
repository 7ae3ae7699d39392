//! Every order of events of two servers and a tie-breaker, up to a bound (R20, R21).
//!
//! The product's `VoteKeeper` and `ClusterState::apply` decide. Raft is a model with terms, logs and truncation, whose third voter answers
//! only a server that uses the vote. Each step may happen or not, which covers all cuts. Both copies of the one module always count, so
//! every "down" of the primary is a takeover.
//!
//! Checked in every state: committed entries never fork or vanish, and two servers never serve or use the vote. With a router that may happen while both
//! servers have a claim, because they then find out before their logs meet.
//!
//! With `Pair::OneWay` a fault forbids some steps for good, and the primary may drop its peer. A served module must then be within reach
//! of every state.

mod one_way;
mod parts;
mod steps;

use std::collections::HashMap;
use std::fmt;

use consensus::state::TiebreakerKind::{self, Router, Store, Switch};

use super::ExplorationOutcome;
use crate::planted::Bug;
use crate::simulation::{Pair, mirrored_pair, set_tiebreaker};
use one_way::{Fault, first_dead_end};
use parts::{Input, Parts, number_in};
use steps::{Moment, Server, Step, Steps, id};

/// How many events of each kind may happen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct PairBounds {
    entries: u8,
    terms: u8,
    takes: u8,
    crashes: u8,
    /// Requests to the tie-breaker that fail.
    failures: u8,
    declarations: u8,
}

impl fmt::Display for PairBounds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            entries,
            terms,
            takes,
            crashes,
            failures,
            declarations,
        } = self;
        write!(
            f,
            "entries {entries}, terms {terms}, takes {takes}, crashes {crashes}, failed requests {failures}, declarations {declarations}"
        )
    }
}

const TAKES: PairBounds = PairBounds {
    entries: 3,
    terms: 3,
    takes: 2,
    crashes: 0,
    failures: 0,
    declarations: 0,
};
const CRASH: PairBounds = PairBounds {
    entries: 2,
    terms: 2,
    takes: 3,
    crashes: 1,
    ..TAKES
};
const FAULTS: PairBounds = PairBounds {
    terms: 2,
    crashes: 1,
    failures: 1,
    ..TAKES
};
const LEASES: PairBounds = PairBounds {
    terms: 2,
    declarations: 1,
    ..TAKES
};

/// Enough for every step that a one-way fault allows, so that no bound causes a dead end.
const ONE_WAY: PairBounds = PairBounds {
    entries: 6,
    declarations: 2,
    ..TAKES
};

/// The names and bounds of the cases of `pair`.
pub fn pair_cases(pair: Pair) -> &'static [(&'static str, PairBounds)] {
    match pair {
        Pair::OneWay => &[("a lasting fault in one direction", ONE_WAY)],
        _ => &PAIR_CASES,
    }
}

const PAIR_CASES: [(&str, PairBounds); 4] = [
    ("two takes", TAKES),
    ("three takes and a crash", CRASH),
    ("a crash and a failed request", FAULTS),
    ("a declaration", LEASES),
];

/// The pair and the bounds within which a planted bug is looked for. `None`: this exploration has no model of the part with this bug.
pub fn pair_case_for(bug: Bug) -> Option<(Pair, PairBounds)> {
    let bounds = match bug {
        Bug::StoreOverwrites
        | Bug::UnreturnedVoteTaken
        | Bug::VoteUsedWhileReturning
        | Bug::ArmedAfterStart
        | Bug::ArmedWhileSeeking
        | Bug::ClaimsUncompared
        | Bug::ClaimDroppedEarly
        | Bug::ChangeUnnoticed => TAKES,
        Bug::OldRecordTrusted => CRASH,
        Bug::FailedAgentCounts => FAULTS,
        Bug::DownWithoutVote | Bug::RouterShields => LEASES,
        Bug::HolderFollows | Bug::DropUnconfirmed | Bug::OldConnectionTrusted => ONE_WAY,
        _ => return None,
    };
    Some((bug.pair()?, bounds))
}

/// Explores a pair breadth first, so that a violation comes with one of the shortest ways to it.
///
/// # Errors
/// The exploration has no model of this pair.
pub fn explore_pair(
    pair: Pair,
    bounds: PairBounds,
    bug: Option<Bug>,
    states_max: usize,
) -> anyhow::Result<ExplorationOutcome> {
    let kinds = [Store, Switch, Router];
    let beginnings = match pair {
        Pair::Store | Pair::OneWay => vec![(Store, None)],
        Pair::Switch => vec![(Switch, None)],
        Pair::Router => vec![(Router, None)],
        Pair::Changing => kinds.map(|from| kinds.map(|to| (from, Some(to)))).concat(),
        Pair::ByHand | Pair::Operator => anyhow::bail!(
            "the exploration has no takeover by hand, which changes the voters; use testbed simulate --pair by-hand"
        ),
    };
    let mut parts = Parts::new(bug);
    // Each state with the number of the one before, and the step from there.
    let mut reached: Vec<(Moment, Option<(usize, Step)>)> = Vec::new();
    for (from, to) in beginnings {
        let moments = begin(&mut parts, from, to, bounds)?;
        reached.extend(moments.map(|moment| (moment, None)));
    }
    if pair == Pair::OneWay {
        let with_faults = |(moment, _): (Moment, _)| {
            Fault::all().map(move |fault| {
                (
                    Moment {
                        fault: Some(fault),
                        ..moment
                    },
                    None,
                )
            })
        };
        reached = reached.into_iter().flat_map(with_faults).collect();
    }
    let mut seen: HashMap<Moment, usize> =
        reached.iter().map(|(moment, _)| *moment).zip(0..).collect();
    let (mut next, mut found, mut edges) = (0, Vec::new(), Vec::new());
    while next < reached.len() && reached.len() < states_max {
        let now = reached[next].0;
        // What follows the decision whose log stays is left to the simulation.
        let has_yielded = |server: &Server| parts.run(server.run).keeper.has_yielded();
        if !now.servers.iter().any(has_yielded) {
            for me in 0..2 {
                let (parts, found) = (&mut parts, &mut found);
                Steps {
                    parts,
                    now,
                    me,
                    found,
                }
                .all();
            }
        }
        for (step, moment) in found.drain(..) {
            let number = *seen.entry(moment).or_insert(reached.len());
            edges.extend(moment.fault.map(|_| (next, number)));
            if number < reached.len() {
                continue;
            }
            reached.push((moment, Some((next, step))));
            if let Some(what) = violation(&parts, &moment, pair) {
                return Ok(ExplorationOutcome::Violated {
                    what: what.to_owned(),
                    trace: way_to_last(&parts, &reached),
                    states: reached.len(),
                });
            }
        }
        next += 1;
    }
    let moments = reached.iter().map(|(moment, _)| moment);
    if pair == Pair::OneWay
        && next == reached.len()
        && let Some(last) = first_dead_end(&parts, moments, &edges)
    {
        return Ok(ExplorationOutcome::Violated {
            what: "the module stays down while the fault lasts".to_owned(),
            trace: way_to_last(&parts, &reached[..=last]),
            states: reached.len(),
        });
    }
    Ok(ExplorationOutcome::Holds {
        states: reached.len(),
        depth: way_to_last(&parts, &reached).len(),
        is_complete: next == reached.len(),
    })
}

/// A mirrored pair in which each server has heard the other, with either as the leader. An operator may set `to` at any time.
fn begin(
    parts: &mut Parts,
    from: TiebreakerKind,
    to: Option<TiebreakerKind>,
    left: PairBounds,
) -> anyhow::Result<[Moment; 2]> {
    let log = parts.first_log(mirrored_pair(from)?);
    let runs = [0, 1].map(|server| parts.first_run(id(server), log));
    let runs = [0, 1].map(|server| {
        let answer = Input::Answered(parts.run(runs[1 - server]).stance, true);
        parts.feed(runs[server], answer, 0).0
    });
    let change = to.map(|to| number_in(&mut parts.commands, set_tiebreaker(Some(to), 1)));
    Ok([0, 1].map(|leader| Moment {
        servers: [0, 1].map(|server| Server {
            run: runs[server],
            term: 1,
            leads: server == leader,
            log,
            committed: 0,
            is_granted: true,
            has_declared: false,
            has_switched: false,
        }),
        store: 0,
        fault: None,
        forgotten: None,
        change,
        left,
        is_overwritten: false,
    }))
}

fn violation(parts: &Parts, moment: &Moment, pair: Pair) -> Option<&'static str> {
    let [a, b] = moment.servers;
    let has_claim = |server: Server| parts.run(server.run).note.claim.is_some();
    let uses_vote = |server: Server| parts.run(server.run).keeper.uses_vote();
    let serves = |at: usize| {
        let run = parts.run(moment.servers[at].run);
        let mut records = parts.logs[run.applied].state.modules.values();
        let has_lease = moment.servers[at].is_granted || run.keeper.lends_lease(run.now);
        has_lease && records.any(|record| record.primary == Some(id(at)))
    };
    if moment.is_overwritten {
        Some("a committed entry is overwritten")
    } else if pair.may_split() && has_claim(a) && has_claim(b) {
        None
    } else if parts.shared(a.log, b.log) < a.committed.min(b.committed) {
        Some("committed entries fork")
    } else if uses_vote(a) && uses_vote(b) {
        Some("both servers use the third vote")
    } else {
        (serves(0) && serves(1)).then_some("two servers serve")
    }
}

fn way_to_last(parts: &Parts, reached: &[(Moment, Option<(usize, Step)>)]) -> Vec<String> {
    let mut way = Vec::new();
    let mut last = reached.last();
    while let Some((_, Some((before, (server, what, command))))) = last {
        let command = command.map(|command| format!(": {:?}", parts.commands[command]));
        let name = ["a", "b"][*server];
        way.push(format!("{name} {what}{}", command.unwrap_or_default()));
        last = reached.get(*before);
    }
    if let Some((first, _)) = last
        && let Some(fault) = first.fault
    {
        let leader = if first.servers[0].leads { "a" } else { "b" };
        way.push(format!("{leader} leads, and {}", fault.describe()));
    }
    way.reverse();
    way
}
