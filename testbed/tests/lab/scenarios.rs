//! The scenarios of `make test`. Each test has a fresh lab, and a seed that is the same every time.

use std::process::Command;

pub(crate) fn scenario(name: &str, options: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_testbed"));
    command
        .args(["scenario", "run", name])
        .args(options.split_whitespace());
    command
}

macro_rules! one_test {
    ($test:ident: $scenario:ident, $options:expr) => {
        #[test]
        #[ignore = "needs a lab"]
        fn $test() {
            crate::long::run(&mut crate::scenarios::scenario(
                stringify!($scenario),
                $options,
            ));
        }
    };
}

/// Passes each test of the registry to the macro `tier` of the calling module.
macro_rules! each_test {
    ($($name:ident: $about:literal, $start:expr => $round:expr, $round_s:literal s, limits $bounds:tt, tests [$($tier:ident $($options:literal)?),*];)*) => {
        $($(tier! { $tier $name concat!($($options)?) })*)*
    };
}

/// The tests of the registry that belong to `$tier`, with these further options.
macro_rules! tests_of {
    ($tier:ident $common:literal) => {
        macro_rules! tier {
            ($tier $name:ident $options:expr) => { one_test! { $name: $name, &[$common, $options].join(" ") } };
            ($other:ident $name:ident $options:expr) => {};
        }
        testbed::scenarios!(labs => each_test);
    };
}

#[test]
fn every_scenario_has_a_tier() {
    let tests = crate::long::all_tests();
    let has_tier = |name: &&str| {
        let modules = [
            "scenarios",
            "scenarios::light",
            "scenarios::full_load",
            "long::scenarios",
            "long::scenarios::light",
        ];
        modules
            .iter()
            .any(|module| tests.contains(&format!("{module}::{name}")))
    };
    let names = testbed::scenario::all().map(|scenario| scenario.name);
    let mut lacking = Vec::from_iter(names.filter(|name| !has_tier(name)));
    lacking.extend(testbed::guest::scenario_names().filter(|it| !crate::long::runs_on_guests(it)));
    assert!(
        lacking.is_empty(),
        "no command runs {lacking:?}: give them a test in registry.rs or long.rs"
    );
}

mod light {
    tests_of!(short "--seed 1 --light");
}

mod full_load {
    tests_of!(full_load "--seed 1");

    one_test! { blackout_semisync: blackout, "--seed 1 --ack semisync" }
    one_test! { primary_power_cut_on_receipt: primary_power_cut, "--seed 1 --ack receipt" }
    one_test! { primary_power_cut_with_a_fast_lease_written_behind: primary_power_cut, "--seed 1 --cache writebehind --profile fast" }
    one_test! { secondary_power_cut_on_receipt: secondary_power_cut, "--seed 1 --ack receipt" }
    one_test! { swap_on_receipt_written_behind: swap, "--seed 1 --ack receipt --cache writebehind" }
}
