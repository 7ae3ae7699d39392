//! Figures of a session: frames, bytes and latency.

use std::time::Duration;

const BUCKETS: usize = 40;

/// Durations by powers of two of a nanosecond.
#[derive(Clone, Debug)]
pub struct LatencyHistogram {
    counts: [u64; BUCKETS],
    sum: Duration,
}

impl Default for LatencyHistogram {
    fn default() -> LatencyHistogram {
        LatencyHistogram {
            counts: [0; BUCKETS],
            sum: Duration::ZERO,
        }
    }
}

impl LatencyHistogram {
    /// Counts one duration.
    pub fn record(&mut self, duration: Duration) {
        let nanoseconds = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        let bucket = (u64::BITS - nanoseconds.leading_zeros()) as usize;
        self.counts[bucket.min(BUCKETS - 1)] += 1;
        self.sum = self.sum.saturating_add(duration);
    }

    /// The sum of those counted.
    pub fn sum(&self) -> Duration {
        self.sum
    }

    /// How many took less than two to this `power` nanoseconds.
    pub fn count_below(&self, power: usize) -> u64 {
        self.counts.iter().take(power + 1).sum()
    }

    /// How many were counted.
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }
}

/// Figures of the running session, or of the last one.
#[derive(Clone, Debug, Default)]
pub struct ReplicationStats {
    /// Its number.
    pub session: u64,
    /// Frames shipped.
    pub frames_shipped: u64,
    /// Plaintext bytes sent.
    pub bytes_sent: u64,
    /// Frames shipped and not acknowledged.
    pub frames_in_flight: usize,
    /// Bytes of them.
    pub bytes_in_flight: usize,
    /// Since the oldest of them was shipped, syncs aside.
    pub age_in_flight: Duration,
    /// From shipping a change to its acknowledgement.
    pub latency: LatencyHistogram,
    /// How many of those changes were syncs.
    pub syncs: u64,
    /// The sum of their latencies.
    pub sync_wait: Duration,
    /// Writers have often waited long for the peer of late.
    pub is_peer_slow: bool,
    /// The mode in which the directory is mounted.
    pub cache: crate::CacheMode,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_counted_by_powers_of_two() {
        let mut histogram = LatencyHistogram::default();
        for _ in 0..99 {
            histogram.record(Duration::from_nanos(1000));
        }
        histogram.record(Duration::from_secs(1));
        assert_eq!(histogram.sum(), Duration::from_micros(1_000_099));
        let below = [9, 10, 30].map(|power| histogram.count_below(power));
        assert_eq!(below, [0, 99, 100]);
    }
}
