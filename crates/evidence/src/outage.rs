//! When an outage began and how long it lasted. The daemon and the console both measure with this.

use std::collections::BTreeMap;

use crate::{Evidence, LastHeard};

/// A new primary learns of its role within this time. A greater difference comes from the clocks of the two servers.
const LEARNING_MS_MAX: u64 = 2_000;

/// How the service of a module was lost.
#[derive(Debug, Clone, Copy)]
pub struct Outage {
    /// When it began.
    pub from_unix_ms: u64,
    /// How long an orderly stop took. `None`: the server became unreachable.
    stop_ms: Option<u64>,
}

impl Outage {
    /// The outage of a primary that gave up its role at `at_unix_ms`. `None`: the evidence does not say how long it took to stop.
    #[must_use]
    pub fn of_stop(at_unix_ms: u64, evidence: &str) -> Option<Outage> {
        let stop_ms = Evidence::read(evidence).stop_ms()?;
        Some(Outage {
            from_unix_ms: at_unix_ms.saturating_sub(stop_ms),
            stop_ms: Some(stop_ms),
        })
    }

    /// Its length if the application ran again at `until_unix_ms`, `start_ms` after its server learned of the promotion. `None`: the
    /// clocks contradict each other.
    #[must_use]
    pub fn length_ms(self, until_unix_ms: u64, start_ms: u64) -> Option<u64> {
        let by_clocks = until_unix_ms.checked_sub(self.from_unix_ms);
        let Some(stop_ms) = self.stop_ms else {
            return by_clocks.filter(|ms| *ms >= start_ms);
        };
        let least = stop_ms.saturating_add(start_ms);
        let plausible = least..=least.saturating_add(LEARNING_MS_MAX);
        Some(
            by_clocks
                .filter(|ms| plausible.contains(ms))
                .unwrap_or(least),
        )
    }
}

/// When each voter last heard the servers that it has declared down. `S` identifies a member.
#[derive(Debug, Default)]
pub struct Declarations<S>(BTreeMap<(S, S), u64>);

impl<S: Ord + Copy> Declarations<S> {
    /// Adds a declaration. Only its evidence dates the loss, because without quorum a declaration can wait for any time.
    pub fn add(&mut self, server: S, voter: S, at_unix_ms: u64, evidence: &str) {
        if let Some(heard) = LastHeard::age_ms(evidence).and_then(|age| at_unix_ms.checked_sub(age))
        {
            let latest = self.0.entry((server, voter)).or_default();
            *latest = heard.max(*latest);
        }
    }

    /// `server` has started or is reachable again.
    pub fn clear(&mut self, server: S) {
        self.0.retain(|(declared, _), _| *declared != server);
    }

    /// The outage that began when `server` was last heard. The declaration of `successor` is preferred, because its clock also dates the end.
    #[must_use]
    pub fn outage(&self, server: S, successor: Option<S>) -> Option<Outage> {
        let heard = self
            .0
            .iter()
            .filter(|((declared, _), _)| *declared == server);
        let (_, from_unix_ms) = heard
            .map(|((_, voter), at)| (Some(*voter) == successor, *at))
            .max()?;
        Some(Outage {
            from_unix_ms,
            stop_ms: None,
        })
    }
}
