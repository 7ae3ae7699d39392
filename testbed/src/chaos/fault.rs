//! The faults of a chaos run, and how often each kind comes.

use crate::matrix::links::Cuts;
use rand::rngs::StdRng;
use rand::{RngExt as _, seq::IteratorRandom as _};
use std::fmt;
use std::time::Duration;

/// The member that a fault hits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FaultTarget {
    /// The server where the module is primary.
    Primary,
    /// The other server.
    Secondary,
    /// The witness.
    Witness,
    /// The store, in place of the witness.
    Store,
    /// The leader of Raft.
    Leader,
}

impl FaultTarget {
    fn name(self) -> &'static str {
        match self {
            FaultTarget::Primary => "primary",
            FaultTarget::Secondary => "secondary",
            FaultTarget::Witness => "witness",
            FaultTarget::Store => "store",
            FaultTarget::Leader => "leader",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// Links down, then everything on the server dies; it returns.
    PowerCut(FaultTarget),
    /// SIGKILL to the daemon; it is started again.
    Kill(FaultTarget),
    /// SIGSTOP to the daemon, and SIGCONT later.
    Freeze(FaultTarget, Duration),
    /// No frame from or to a server passes.
    Isolate(FaultTarget, Duration),
    /// Some of the six directions between the voters.
    Links(Cuts, Duration),
    /// One LAN between the members loses everything.
    LanLost(usize, Duration),
    /// A planned switchover.
    Swap,
    /// SIGTERM to the daemon; it is started again.
    Restart(FaultTarget),
    /// Everything loses power at once and returns in any order.
    Blackout,
}

/// How often each kind comes, in parts of the sum.
const WEIGHTS: [(FaultKind, u32); 17] = [
    (FaultKind::PowerCut(FaultTarget::Primary), 20),
    (FaultKind::Kill(FaultTarget::Primary), 20),
    (FaultKind::Freeze(FaultTarget::Primary), 9),
    (FaultKind::Isolate(FaultTarget::Primary), 9),
    (FaultKind::Links, 12),
    (FaultKind::PowerCut(FaultTarget::Leader), 6),
    (FaultKind::Swap, 5),
    (FaultKind::Restart(FaultTarget::Primary), 3),
    (FaultKind::Restart(FaultTarget::Secondary), 2),
    (FaultKind::PowerCut(FaultTarget::Secondary), 3),
    (FaultKind::Kill(FaultTarget::Secondary), 3),
    (FaultKind::Freeze(FaultTarget::Secondary), 4),
    (FaultKind::Isolate(FaultTarget::Secondary), 3),
    (FaultKind::PowerCut(FaultTarget::Witness), 3),
    (FaultKind::Freeze(FaultTarget::Leader), 3),
    (FaultKind::LanLost, 5),
    (FaultKind::Blackout, 3),
];

/// A fault without its details.
#[derive(Debug, Clone, Copy)]
enum FaultKind {
    PowerCut(FaultTarget),
    Kill(FaultTarget),
    Freeze(FaultTarget),
    Isolate(FaultTarget),
    Links,
    LanLost,
    Swap,
    Restart(FaultTarget),
    Blackout,
}

/// Milliseconds that a daemon stays frozen.
const FROZEN_MS: std::ops::RangeInclusive<u64> = 1000..=20_000;
/// Milliseconds that a server stays cut off: longer than any takeover, so that both sides act.
const CUT_MS: std::ops::RangeInclusive<u64> = 4000..=8000;

impl Fault {
    /// The next one.
    pub(super) fn choose(random: &mut StdRng) -> Fault {
        let sum: u32 = WEIGHTS.iter().map(|(_, weight)| weight).sum();
        let mut left = random.random_range(0..sum);
        let kind = WEIGHTS.into_iter().find(|(_, weight)| {
            let is_here = left < *weight;
            left = left.saturating_sub(*weight);
            is_here
        });
        let (kind, _) = kind.expect("the number is below the sum of the weights");
        Fault::of(kind, random)
    }

    fn of(kind: FaultKind, random: &mut StdRng) -> Fault {
        let frozen = Duration::from_millis(random.random_range(FROZEN_MS));
        let cut = Duration::from_millis(random.random_range(CUT_MS));
        match kind {
            FaultKind::PowerCut(target) => Fault::PowerCut(target),
            FaultKind::Kill(target) => Fault::Kill(target),
            FaultKind::Freeze(target) => Fault::Freeze(target, frozen),
            FaultKind::Isolate(target) => Fault::Isolate(target, cut),
            FaultKind::Links => {
                let cuts = Cuts::all().choose(random);
                Fault::Links(cuts.expect("there are 63"), cut)
            }
            FaultKind::LanLost => Fault::LanLost(random.random_range(1..=2), cut),
            FaultKind::Swap => Fault::Swap,
            FaultKind::Restart(target) => Fault::Restart(target),
            FaultKind::Blackout => Fault::Blackout,
        }
    }

    /// The same fault for a pair with a store, which is cut off where a witness loses power.
    pub(super) fn with_store(self) -> Fault {
        match self {
            Fault::PowerCut(FaultTarget::Witness) => {
                Fault::Isolate(FaultTarget::Store, Duration::from_millis(*CUT_MS.end()))
            }
            other => other,
        }
    }

    /// Its kind in a few words, the same for all faults of the kind: the lines of the report.
    pub(super) fn kind(self) -> String {
        match self {
            Fault::PowerCut(target) => format!("power of the {} cut", target.name()),
            Fault::Kill(target) => format!("daemon of the {} killed", target.name()),
            Fault::Freeze(target, _) => format!("daemon of the {} frozen 1-20 s", target.name()),
            Fault::Isolate(target, _) => format!("{} isolated", target.name()),
            Fault::Links(..) => "some of the six directed links cut".to_owned(),
            Fault::LanLost(lan, _) => format!("LAN {lan} lost"),
            Fault::Swap => "switchover asked for".to_owned(),
            Fault::Restart(target) => format!("daemon of the {} restarted", target.name()),
            Fault::Blackout => "blackout, any order of return".to_owned(),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::Freeze(target, d) => {
                write!(
                    f,
                    "daemon of the {} frozen {} ms",
                    target.name(),
                    d.as_millis()
                )
            }
            Fault::Isolate(target, d) => {
                write!(f, "{} isolated {} ms", target.name(), d.as_millis())
            }
            Fault::Links(cuts, d) => write!(f, "links cut {cuts} for {} ms", d.as_millis()),
            Fault::LanLost(lan, d) => write!(f, "LAN {lan} lost {} ms", d.as_millis()),
            Fault::PowerCut(_)
            | Fault::Kill(_)
            | Fault::Swap
            | Fault::Restart(_)
            | Fault::Blackout => f.write_str(&self.kind()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng as _;
    use std::collections::BTreeSet;

    #[test]
    fn every_kind_comes_and_one_seed_is_one_run() {
        let draw = |seed| {
            let mut random = StdRng::seed_from_u64(seed);
            (0..2000)
                .map(|_| Fault::choose(&mut random))
                .collect::<Vec<_>>()
        };
        assert_eq!(draw(5), draw(5));
        let kinds: BTreeSet<String> = draw(5).into_iter().map(Fault::kind).collect();
        assert_eq!(kinds.len(), WEIGHTS.len() + 1, "both LANs: {kinds:?}");
    }
}
