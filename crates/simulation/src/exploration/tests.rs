use clap::ValueEnum as _;

use super::{
    ExplorationOutcome, case_for, cases, explore, explore_pair, pair_case_for, pair_cases,
};
use crate::planted::Bug;
use crate::simulation::Pair;

/// States of each case in a test run; more by `testbed explore --states`.
const STATES_MAX: usize = 60_000;

fn holds(number: usize) {
    let (name, case) = cases(STATES_MAX)[number];
    match explore(case) {
        ExplorationOutcome::Holds {
            states,
            is_complete,
            ..
        } => println!("{name}: {states} states, complete: {is_complete}"),
        ExplorationOutcome::Violated { what, trace, .. } => {
            panic!("{name}: {what}\n  {}", trace.join("\n  "))
        }
    }
}

#[test]
fn roles_hold_from_in_sync() {
    [0, 2, 4].into_iter().for_each(holds);
}

#[test]
fn roles_hold_from_alone() {
    [1, 3].into_iter().for_each(holds);
}

#[test]
fn roles_hold_with_acknowledgement_on_receipt() {
    [5, 6, 7].into_iter().for_each(holds);
}

/// Every order of events of a case that ends: no fault, three planned changes, two writes. With one fault no bound was found within
/// which the search ends (6 million states, 64 s).
#[test]
fn cases_without_faults_are_explored_to_their_end() {
    for (name, mut case) in [0, 1, 7].map(|number| cases(STATES_MAX).swap_remove(number)) {
        case.bounds.faults = 0;
        case.bounds.crashes = 0;
        case.bounds.planned = 3;
        case.bounds.writes = 2;
        match explore(case) {
            ExplorationOutcome::Holds {
                is_complete: true,
                states,
                depth,
            } => println!("{name}: {states} states, depth {depth}"),
            other => panic!("{name}: {other:?}"),
        }
    }
}

#[test]
fn every_planted_bug_within_reach_is_found() {
    for bug in Bug::value_variants() {
        let Some(case) = case_for(*bug, 10 * STATES_MAX) else {
            continue;
        };
        match explore(case) {
            ExplorationOutcome::Holds { states, .. } => {
                panic!("{bug:?} not found in {states} states")
            }
            ExplorationOutcome::Violated { what, trace, .. } => {
                println!("{bug:?}: {what} after {}", trace.join(", "));
            }
        }
    }
}

#[test]
fn the_third_vote_holds() {
    for pair in [Pair::Store, Pair::Switch, Pair::Router, Pair::Changing] {
        for &(name, bounds) in pair_cases(pair) {
            let outcome = explore_pair(pair, bounds, None, STATES_MAX / 3).unwrap();
            let holds = matches!(outcome, ExplorationOutcome::Holds { .. });
            assert!(holds, "{pair:?}, {name}: {outcome:#?}");
        }
    }
}

/// Dead ends are looked for only in a complete exploration.
#[test]
fn no_one_way_fault_leaves_the_module_down() {
    for &(name, bounds) in pair_cases(Pair::OneWay) {
        let outcome = explore_pair(Pair::OneWay, bounds, None, STATES_MAX).unwrap();
        let holds = matches!(
            outcome,
            ExplorationOutcome::Holds {
                is_complete: true,
                ..
            }
        );
        assert!(holds, "{name}: {outcome:#?}");
    }
}

#[test]
fn every_planted_bug_of_a_pair_within_reach_is_found() {
    for bug in Bug::value_variants() {
        let Some((pair, bounds)) = pair_case_for(*bug) else {
            continue;
        };
        let outcome = explore_pair(pair, bounds, Some(*bug), 10 * STATES_MAX).unwrap();
        let is_found = matches!(outcome, ExplorationOutcome::Violated { .. });
        assert!(is_found, "{bug:?}: {outcome:?}");
    }
}
