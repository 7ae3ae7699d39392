//! What is left of a tenure neither harms nor delays the next role.

use super::*;
use crate::journal::marks::Marked;

#[test]
#[ignore = "needs root and FUSE"]
fn regression_a_second_stop_does_not_end_the_next_use() {
    let mut pair = Pair::new(false, "true");
    pair.primary().stop(Unmount::Abort).unwrap();
    let copy = Arc::clone(&pair.ours.copy);
    let _next = Secondary::start(Arc::clone(&copy), Box::new(drop)).unwrap();
    let generation = copy.journal.next_generation();
    drop(pair.primary.take());
    assert!(copy.journal.is_current(generation));
}

#[test]
#[ignore = "needs root and FUSE"]
fn regression_no_tenure_begins_while_a_former_write_hangs() {
    needs::fuse();
    let ours = TestCopy::in_memory();
    let start = || {
        let (copy, gate) = (Arc::clone(&ours.copy), Arc::new(Gate::open_forever()));
        let options = PrimaryOptions::default();
        Primary::start(copy, Epoch(1), false, gate, Box::new(drop), options)
    };
    let hung = ours.copy.journal.changing();
    assert!(matches!(start(), Err(PrimaryStartError::FormerWrite)));
    drop(hung);
    start().unwrap();
}

/// Method: the sweeper has a time to ship, and the test holds its lock as a hung request would.
#[test]
#[ignore = "needs root and FUSE"]
fn regression_an_abort_does_not_wait_behind_a_hung_write() {
    let mut pair = Pair::new(false, "echo 1 > a");
    let root = pair.primary().fs.begin_resync(0, Marked::whole());
    pair.follow();
    let hung = loop {
        pair.sh("mktemp -p .");
        let hung = root.order.lock();
        if root.has_times_pending.load(Ordering::Relaxed) {
            break hung;
        }
    };
    let primary = pair.primary.take().unwrap();
    let stopping = thread::spawn(move || primary.stop(Unmount::Abort));
    eventually("the primary has stopped", || stopping.is_finished());
    drop(hung);
    stopping.join().unwrap().unwrap();
}
