//! A secondary that stops after its primary, so that both copies stay whole.
//!
//! A secondary that stops while its primary leads misses later writes, so the primary drops it from the in-sync set. So when an operator
//! stops the module everywhere, the primary ends first. The record then names the secondary, which must stop instead of leading.

use std::time::Duration;

use consensus::state::{MirrorRecord, ServerId, Wanted};

/// The plan of a secondary for the end of its primary.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum StopLast {
    /// It takes over.
    #[default]
    No,
    /// It stops after the primary. The stop of the primary is not on record yet.
    Told {
        /// If the stop is not on record by then, it was not committed.
        until: Duration,
    },
    /// The primary is stopping.
    Waits,
}

impl StopLast {
    /// The plan of the server `me` after it has applied `record`.
    #[must_use]
    pub fn after(self, record: &MirrorRecord, me: ServerId, now: Duration) -> StopLast {
        if record.wanted_on(me) == Wanted::Stopped {
            return StopLast::No;
        }
        let peer = record.peer_of(me);
        let peer_stops = peer.is_some_and(|peer| record.wanted_on(peer) == Wanted::Stopped);
        match self {
            StopLast::Told { .. } | StopLast::Waits if peer_stops => StopLast::Waits,
            StopLast::Told { until } if now < until => self,
            // Somebody started the primary again, or its stop was never committed.
            StopLast::No | StopLast::Told { .. } | StopLast::Waits => StopLast::No,
        }
    }

    /// True when `me` stops now, because its primary has ended.
    #[must_use]
    pub fn is_due(self, record: &MirrorRecord, me: ServerId) -> bool {
        self == StopLast::Waits && record.primary.is_none_or(|primary| primary == me)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::story::record;

    const ME: ServerId = ServerId(2);
    const PEER: ServerId = ServerId(1);

    fn told(now: Duration) -> StopLast {
        let until = now + Duration::from_secs(5);
        StopLast::Told { until }
    }

    /// Goal: the secondary stops when the primary has ended, and not earlier.
    #[test]
    fn secondary_rests_when_its_primary_has_ended() {
        let now = Duration::from_secs(100);
        let mut record = record(7, Some(PEER), &[PEER, ME]);
        record.wanted = [(PEER, Wanted::Started), (ME, Wanted::Started)].into();
        assert_eq!(told(now).after(&record, ME, now), told(now));
        record.wanted.insert(PEER, Wanted::Stopped);
        let waits = told(now).after(&record, ME, now);
        assert_eq!(waits, StopLast::Waits);
        assert!(!waits.is_due(&record, ME));
        for ended in [Some(ME), None] {
            record.primary = ended;
            assert!(waits.after(&record, ME, now).is_due(&record, ME));
        }
        record.wanted.insert(ME, Wanted::Stopped);
        assert_eq!(waits.after(&record, ME, now), StopLast::No);
    }

    /// Goal: a stop that was never committed, or was withdrawn, does not keep this server from taking over.
    #[test]
    fn secondary_takes_over_when_the_module_was_not_stopped() {
        let now = Duration::from_secs(100);
        let mut record = record(7, Some(ME), &[PEER, ME]);
        record.wanted = [(PEER, Wanted::Started), (ME, Wanted::Started)].into();
        assert!(!told(now).after(&record, ME, now).is_due(&record, ME));
        let later = now + Duration::from_secs(6);
        assert_eq!(told(now).after(&record, ME, later), StopLast::No);
        assert_eq!(StopLast::Waits.after(&record, ME, now), StopLast::No);
        record.wanted.insert(PEER, Wanted::Stopped);
        assert_eq!(StopLast::No.after(&record, ME, now), StopLast::No);
    }
}
