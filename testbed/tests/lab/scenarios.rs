//! Short runs of the scenarios with the ledger. The others are in [`crate::long`].
//!
//! Most scenarios wait for leases and scripts, and their client only has to show who serves. It rests between its writes, so
//! that more labs run side by side (`.config/nextest.toml`).

use testbed::cluster::package::{Acknowledgement, Cache, Mode};
use testbed::cluster::profile::Profile;
use testbed::lab::Tiebreaker;
use testbed::oracle::Application;
use testbed::scenario::command_line::{RunOptions, perform};
use testbed::scenario::named;

/// One round in a fresh lab, with a seed that is the same every time.
fn full(name: &str) -> RunOptions {
    RunOptions {
        name: name.to_owned(),
        repeat: 1,
        seed: Some(1),
        seconds: None,
        minutes: None,
        json: true,
        app: Application::Ledger,
        profile: Profile::Default,
        mode: Mode::default(),
        tiebreaker: None,
        light: false,
        keep: false,
    }
}

fn light(name: &str) -> RunOptions {
    RunOptions {
        light: true,
        ..full(name)
    }
}

fn run(options: RunOptions) {
    let scenario = named(&options.name).unwrap();
    needs::skip_if(scenario.missing());
    needs::that(options.app.is_installed(), options.app.name());
    let outcome = perform(scenario, &options);
    assert!(outcome.failure.is_none(), "{}", outcome.failure.unwrap());
}

/// A test for each of these scenarios, with the options that this function makes.
macro_rules! one_round_of {
    ($options:ident: $($name:ident)*) => {
        $(
            #[test]
            #[ignore = "needs a lab"]
            fn $name() {
                run($options(stringify!($name)));
            }
        )*
    };
}

#[test]
fn every_scenario_has_a_tier() {
    let tests = crate::long::all_tests();
    let has_tier = |name: &&str| {
        let modules = [
            "scenarios",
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
        "no command runs {lacking:?}: name them in scenarios.rs or long.rs"
    );
}

one_round_of! { light:
    addition_cannot_be_noted
    address_taken
    alone_without_quorum
    application_dies
    as_in_safekit
    blackout_disk_missing
    both_wait
    cached_reads_end
    checkers_act
    cover_holds
    disk_not_mounted
    farm_server_cut_off
    farm_server_drained
    farm_server_joins_directed
    farm_server_power_cut_directed
    farm_shares
    fence_address_stays
    forced_unmount
    foreign_files
    mount_inside
    n_1_double_loss
    old_disks
    outside_writers
    pair_starts_anew
    pair_waits_for_its_voter
    prestart_helpers
    reinstalled_at_once
    remedies
    removed_while_alone
    router_split
    saved_tree_no_space
    router_stale_server_boots
    scripts_and_rules
    server_moves
    server_replaced
    several_directories
    stale_server_starts_first
    start_words
    stop_script_defies
    stopped_everywhere
    store_records_takeover
    switch_takeover
    takeover_by_hand
    upgrade_mirror
    takeover_by_mistake
    unfit_disks
    ups_shutdown
    virtual_machine
    witness_by_token
    witness_lost
    witness_of_two_clusters
}

#[test]
#[ignore = "needs a lab"]
fn flapping_link() {
    run(RunOptions {
        seconds: Some(8),
        ..light("flapping_link")
    });
}

/// The seed selects a store.
#[test]
#[ignore = "needs a lab"]
fn operator_sequences() {
    needs::skip_if(Tiebreaker::Share.missing());
    run(light("operator_sequences"));
}

#[test]
#[ignore = "needs a lab"]
fn saved_tree_postgresql() {
    run(RunOptions {
        app: Application::Postgresql,
        ..light("saved_tree_postgresql")
    });
}

#[test]
#[ignore = "needs a lab"]
fn tiebreaker_bad_input() {
    needs::skip_if(Tiebreaker::Bucket.missing());
    run(light("tiebreaker_bad_input"));
}

/// Here the fault has to meet writes that are under way, so the client never rests.
mod full_load {
    use super::*;

    one_round_of! { full:
        blackout
        failed_disk_of_primary
        heart_timeout
        pair_link_cut
        primary_daemon_frozen_briefly
        primary_daemon_killed
        primary_daemon_paused
        primary_isolated
        primary_power_cut
        secondary_power_cut
        swap
        trees_git_build
    }

    #[test]
    #[ignore = "needs a lab"]
    fn primary_daemon_frozen() {
        run(RunOptions {
            seconds: Some(4),
            ..full("primary_daemon_frozen")
        });
    }

    #[test]
    #[ignore = "needs a lab"]
    fn primary_power_cut_with_a_fast_lease_written_behind() {
        run(RunOptions {
            mode: Mode::new(Acknowledgement::Disk, Cache::Writebehind),
            profile: Profile::Fast,
            ..full("primary_power_cut")
        });
    }

    fn in_mode(name: &str, ack: Acknowledgement, cache: Cache) {
        run(RunOptions {
            mode: Mode::new(ack, cache),
            ..full(name)
        });
    }

    fn on_receipt(name: &str) {
        in_mode(name, Acknowledgement::Receipt, Cache::Writethrough);
    }

    #[test]
    #[ignore = "needs a lab"]
    fn blackout_semisync() {
        in_mode("blackout", Acknowledgement::Semisync, Cache::Writethrough);
    }

    #[test]
    #[ignore = "needs a lab"]
    fn primary_power_cut_on_receipt() {
        on_receipt("primary_power_cut");
    }

    #[test]
    #[ignore = "needs a lab"]
    fn secondary_power_cut_on_receipt() {
        on_receipt("secondary_power_cut");
    }

    #[test]
    #[ignore = "needs a lab"]
    fn swap_on_receipt_written_behind() {
        in_mode("swap", Acknowledgement::Receipt, Cache::Writebehind);
    }

    #[test]
    #[ignore = "needs a lab"]
    fn store_power_cut() {
        run(RunOptions {
            app: Application::Postgresql,
            ..full("store_power_cut")
        });
    }
}
