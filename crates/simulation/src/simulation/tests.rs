use clap::ValueEnum as _;

use super::batch;
use super::command_line::told;
use super::{Options, Pair, simulate};

/// Seeds of a test run; more by `testbed simulate`.
const SEEDS: u64 = 1000;
/// Seeds for each way in which a pair breaks ties.
const PAIR_SEEDS: u64 = 100;
/// Seeds that are run twice.
const TWICE: u64 = 40;

#[test]
fn no_seed_breaks_a_property() {
    let totals = batch::run(1..1 + SEEDS, Options::default(), false).unwrap();
    let told: String = totals
        .failures
        .iter()
        .take(3)
        .map(|failure| told(failure, Options::default()))
        .collect();
    assert!(totals.failures.is_empty(), "{told}");
    // Not vacuous: each kind of fault was hit, and the service moved.
    let rarest = totals.faults.values().min().copied();
    assert!(rarest >= Some(SEEDS / 50), "{:?}", totals.faults);
    // About every second seed has a failover, and any change of the code draws other runs.
    assert!(totals.failovers > SEEDS * 2 / 5, "{}", totals.failovers);
    assert!(totals.acknowledged > 50 * SEEDS, "{}", totals.acknowledged);
}

#[test]
fn no_seed_breaks_a_property_of_a_pair() {
    for pair in Pair::value_variants() {
        let options = Options {
            pair: Some(*pair),
            ..Options::default()
        };
        let totals = batch::run(1..1 + PAIR_SEEDS, options, true).unwrap();
        if let Some(failure) = totals.failures.first() {
            panic!("{}", told(failure, options));
        }
        // Not vacuous: beside the take at the end of each run there were others, and logs forked where they may.
        assert!(totals.takes > PAIR_SEEDS * 3 / 2, "{pair:?}: {totals:?}");
        let splits_often = matches!(pair, Pair::Router | Pair::ByHand | Pair::Operator);
        assert!(totals.rejoins > 0 || !splits_often, "{pair:?}");
    }
}

#[test]
fn the_same_seed_is_the_same_run_to_the_byte() {
    for seed in 1..=TWICE {
        let options = Options {
            bug: None,
            pair: seed.is_multiple_of(3).then_some(Pair::ByHand),
            keeps_trace: true,
        };
        let (first, second) = (
            simulate(seed, options).unwrap(),
            simulate(seed, options).unwrap(),
        );
        assert_eq!(first.trace, second.trace, "seed {seed}");
        assert_eq!(first.digest, second.digest, "seed {seed}");
    }
}
