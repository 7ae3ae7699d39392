use clap::ValueEnum as _;

use super::Bug;
use super::table::look_for;
use crate::exploration::{case_for, pair_case_for};

/// Seeds within which the simulation finds the bugs that only it can find. `testbed planted` gives more.
const SEEDS: u64 = 400;

#[test]
fn every_planted_bug_at_an_even_place_is_found() {
    find_every_second_from(0);
}

#[test]
fn every_planted_bug_at_an_odd_place_is_found() {
    find_every_second_from(1);
}

/// Two halves keep two cores busy. The tests of the exploration cover the bugs that it has a case for.
fn find_every_second_from(first: usize) {
    let mut missed = Vec::new();
    let beyond_exploration = Bug::value_variants()
        .iter()
        .filter(|bug| case_for(**bug, 0).is_none() && pair_case_for(**bug).is_none());
    for bug in beyond_exploration.skip(first).step_by(2) {
        let found = look_for(*bug, SEEDS).expect("both ran");
        println!("{found:?}");
        if !found.is_found() {
            missed.push(bug);
        }
    }
    assert!(missed.is_empty(), "not found: {missed:?}");
}
