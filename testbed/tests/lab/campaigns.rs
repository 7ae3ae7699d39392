//! Short parts of the long runs: the day's slice of the matrix of cuts, a few faults of chaos, power cuts and file operations.

use testbed::cluster::missing_for;
use testbed::cluster::package::Mode;
use testbed::lab::Tiebreaker;
use testbed::{chaos, file_operations, matrix};

/// Goal: all cells in the course of time, a few every day. Method: the matrix itself.
#[test]
#[ignore = "needs a lab"]
fn matrix_slice_of_the_day() {
    matrix_slice(None, false);
}

pub(crate) fn matrix_slice(slice: Option<matrix::Slice>, store: bool) {
    play_matrix(&matrix::Options {
        slice,
        today: slice.is_none(),
        ..whole_matrix(store)
    });
}

pub(crate) fn whole_matrix(store: bool) -> matrix::Options {
    matrix::Options {
        state: None,
        leader: None,
        cuts: None,
        firewalls: false,
        slice: None,
        today: false,
        store,
        labs: 1,
        seed: 1,
        json: false,
    }
}

pub(crate) fn play_matrix(options: &matrix::Options) {
    needs::skip_if(missing_for(options.store.then_some(Tiebreaker::Bucket)));
    let failed = matrix::perform(options).unwrap();
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

/// Goal: the harness of the long run works. Method: a run of two faults.
#[test]
#[ignore = "needs a lab"]
fn chaos_of_two_faults() {
    two_faults(SHORT_FAULTS, false);
}

pub(crate) fn two_faults(seed: u64, store: bool) {
    needs::skip_if(missing_for(store.then_some(Tiebreaker::Bucket)));
    let options = chaos::Options {
        minutes: 5,
        seed: Some(seed),
        every: std::time::Duration::ZERO,
        mode: Mode::default(),
        store,
        app: testbed::oracle::Application::Ledger,
        soak: false,
        faults: Some(2),
        json: false,
        report: None,
        keep: false,
    };
    let campaign = chaos::perform(&options);
    assert!(campaign.failure.is_none(), "{}", campaign.failure.unwrap());
}

/// Goal: the journals survive each kind of power cut in each mode, and the campaign notices when they do not.
#[test]
#[ignore = "needs a lab"]
fn power_cuts_of_each_kind() {
    let run = |options: &[&str]| {
        let mut testbed = std::process::Command::new(env!("CARGO_BIN_EXE_testbed"));
        let ended = testbed.arg("power-cuts").args(options).output().unwrap();
        let said = [ended.stdout, ended.stderr].concat();
        (ended.status, String::from_utf8(said).unwrap())
    };
    let (status, said) = run(&["--points", "45"]);
    if let Some(why) = said.strip_prefix("skipped: ") {
        needs::skip(why.trim_end());
    }
    assert!(status.success(), "{said}");
    let (_, said) = run(&["--lose-marks"]);
    assert!(said.contains("the copies differ"), "{said}");
}

/// Goal: copies that are in sync are equal. Method: one round of random file operations for each kind of event.
#[test]
#[ignore = "needs a lab"]
fn file_operations_across_each_event() {
    needs::skip_if(missing_for(None));
    let options = file_operations::Options {
        minutes: 5,
        rounds: Some(6),
        seed: Some(1),
        mode: Mode::default(),
    };
    file_operations::perform(&options).unwrap();
}

/// A seed whose first two faults are quick ones: a daemon killed, a power cut.
const SHORT_FAULTS: u64 = 3;
