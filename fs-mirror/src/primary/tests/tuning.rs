//! The bandwidth of a resync.

use super::*;
use crate::TuningValues;

/// A primary with nine blocks that the secondary lacks.
fn pair(bytes_per_second: u64) -> Pair {
    let fill = "head -c 1152k /dev/urandom >data";
    let pair = Pair::of(TestCopy::in_memory(), TestCopy::in_memory(), false, fill);
    pair.ours.copy.tuning().set(TuningValues {
        resync_bytes_per_second: Some(bytes_per_second),
        ..TuningValues::default()
    });
    pair
}

#[test]
#[ignore = "needs root and FUSE"]
fn a_resync_keeps_to_its_bandwidth() {
    let mut pair = pair(2 << 20);
    let began = Instant::now();
    pair.follow();
    assert!(began.elapsed() >= Duration::from_millis(500));
    pair.finish_equal();
}

#[test]
#[ignore = "needs root and FUSE"]
fn a_resync_that_waits_delays_neither_writes_nor_a_stop() {
    let mut pair = pair(4096);
    let began = Instant::now();
    pair.attach(false);
    eventually("a block is sent", || {
        pair.primary().progress().bytes_sent > 0
    });
    pair.sh("head -c 1M /dev/zero >live");
    pair.primary().drain(Duration::from_secs(20)).unwrap();
    pair.primary().stop(Unmount::Abort).unwrap();
    assert!(
        began.elapsed() < Duration::from_secs(30),
        "the next block was awaited"
    );
}
