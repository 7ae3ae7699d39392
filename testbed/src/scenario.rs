//! Named fault scenarios on real processes.
//!
//! A scenario is one round: a mirrored cluster under load goes in, a fault happens, and a mirrored cluster comes out. Rounds
//! are repeated in the same lab. The oracles judge every round. After the last one the bounds are checked over all rounds.

mod addresses;
mod alone;
mod application;
mod arena;
mod arm64;
mod as_in_safekit;
mod bad_input;
mod blackout;
mod checkers;
mod clocks;
mod clusters;
pub mod command_line;
mod copies;
mod covers;
mod directories;
mod dry_runs;
mod duration;
pub(crate) mod excuse;
mod failover;
mod farm;
mod fencing;
pub mod figures;
mod force;
mod helpers;
mod homecoming;
mod inner_mounts;
mod links;
pub(crate) mod machine;
mod membership;
mod names;
mod pairs;
mod relayed;
mod remedies;
mod scripts;
mod status;
mod survival;
mod templates;
mod topologies;
mod trees;
mod tuning;
mod unconfirmed;
mod unfit_disks;
mod upgrade;
mod upkeep;
mod watch_words;
mod without;
mod words;

use crate::cluster::profile::Profile;
use crate::lab::{Tiebreaker, Topology};
pub use arena::Arena;
pub(crate) use arena::{hold, ms_since};
pub(crate) use failover::own_start_ms;
use figures::{Bound, Figures, Percentile};
use machine::Starter;
use templates::Applications;
use unfit_disks::{Below, Role};

/// Attributes of a `<heart>` that asks for the shortest lease.
const SHORT_HEART: &str = r#"pulse="100ms" timeout="500ms""#;

/// The state of the lab before the first round of a scenario.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// A mirrored module under load.
    Mirrored,
    /// The same with a client that rests between its writes, because the scenario needs the processor itself.
    MirroredUnderLightLoad,
    /// A mirrored module under load that meets no fault. So it must keep unsynced writes with every cache.
    MirroredWithoutFault,
    /// A formed cluster, in which the scenario installs its own modules.
    Formed,
    /// The same on a machine that can start a virtual one in this way.
    FormedWith(Starter),
    /// The same on a machine that has these applications.
    FormedFor(Applications),
    /// A mirrored module under load on two of seven members.
    MirroredAmongSeven,
    /// A mirrored module under load that asks for a lease as short as there is.
    MirroredWithShortHeart,
    /// A formed cluster of three servers, in which the scenario installs its own modules.
    ThreeServers,
    /// The same, for an application with this program, which `tools/setup templates` installs.
    ThreeServersFor(&'static str),
    /// The same, of the members of this built-in topology.
    MembersOf(&'static str),
    /// A mirrored module under load on two servers without a witness.
    Pair(Option<Tiebreaker>),
    /// A formed cluster of two servers, in which the scenario installs its own modules.
    FormedPair(Option<Tiebreaker>),
}

impl Start {
    fn is_mirrored(self) -> bool {
        match self {
            Start::Mirrored
            | Start::MirroredUnderLightLoad
            | Start::MirroredWithoutFault
            | Start::MirroredAmongSeven
            | Start::Pair(_)
            | Start::MirroredWithShortHeart => true,
            Start::FormedPair(_)
            | Start::ThreeServers
            | Start::ThreeServersFor(_)
            | Start::MembersOf(_)
            | Start::Formed
            | Start::FormedFor(_)
            | Start::FormedWith(_) => false,
        }
    }

    /// The attributes of the module's `<heart>`.
    fn heart(self) -> Option<&'static str> {
        match self {
            Start::Mirrored
            | Start::MirroredUnderLightLoad
            | Start::MirroredWithoutFault
            | Start::Formed
            | Start::FormedFor(_)
            | Start::FormedWith(_)
            | Start::MembersOf(_)
            | Start::ThreeServers
            | Start::ThreeServersFor(_)
            | Start::Pair(_)
            | Start::FormedPair(_)
            | Start::MirroredAmongSeven => None,
            Start::MirroredWithShortHeart => Some(SHORT_HEART),
        }
    }

    fn topology(self) -> Topology {
        match self {
            Start::Mirrored
            | Start::MirroredUnderLightLoad
            | Start::MirroredWithoutFault
            | Start::Formed
            | Start::FormedFor(_)
            | Start::FormedWith(_)
            | Start::MirroredWithShortHeart => Topology::mirror(),
            Start::MirroredAmongSeven => Topology::seven(),
            Start::Pair(tiebreaker) | Start::FormedPair(tiebreaker) => Topology::pair(tiebreaker),
            Start::ThreeServers | Start::ThreeServersFor(_) => Topology::farm(),
            Start::MembersOf(name) => Topology::named(name).expect("a built-in topology"),
        }
    }
}

/// A named scenario.
#[derive(Debug)]
pub struct Scenario {
    /// Its name on the command line.
    pub name: &'static str,
    /// The behaviour that it tests, in one line.
    pub about: &'static str,
    /// The state of the lab before its first round.
    pub start: Start,
    /// Limits over all rounds.
    pub bounds: &'static [Limit],
    /// The usual duration of a round, with the start of its lab.
    pub round_s: u64,
    /// One round.
    pub round: fn(&mut Arena) -> anyhow::Result<Figures>,
}

impl Scenario {
    /// Why this machine cannot play it.
    pub fn missing(&self) -> Option<String> {
        let why = match self.start {
            Start::FormedWith(starter) => starter.missing(),
            Start::FormedFor(applications) => applications.missing(),
            Start::ThreeServersFor(program) => templates::missing(program),
            Start::Pair(kind) | Start::FormedPair(kind) => kind.and_then(Tiebreaker::missing),
            Start::Mirrored
            | Start::MirroredUnderLightLoad
            | Start::MirroredWithoutFault
            | Start::MirroredAmongSeven
            | Start::MirroredWithShortHeart
            | Start::Formed
            | Start::ThreeServers
            | Start::MembersOf(_) => None,
        };
        crate::cluster::missing().or(why)
    }
}

/// How soon a takeover starts.
const TAKEOVER: Limit = Limit {
    figure: "takeover_ms",
    max: Profile::takeover_ms_max,
};
/// The same where a module asks for the shortest lease. When the lost server led the log, the proposal waits for an election.
/// With the longest profile the election takes so long that the server proposes again.
const SHORT_TAKEOVER: Limit = Limit {
    figure: "takeover_ms",
    max: |profile| match profile {
        Profile::Fast | Profile::Default => Profile::Fast.takeover_ms_max(),
        Profile::Wide => ELECTION_WIDE_MS_MAX,
    },
};
/// Raft holds on to a leader for nine heartbeats of 0.3 s with the longest profile.
const ELECTION_WIDE_MS_MAX: f64 = 3500.0;
/// With a short lease the service is back before Raft's own timer would have made another leader, and the address has moved.
const SHORT_SERVED: Limit = Limit {
    figure: "served_ms",
    max: |profile| match profile {
        Profile::Fast | Profile::Default => 1900.0,
        Profile::Wide => ELECTION_WIDE_MS_MAX + 1100.0,
    },
};
/// How long a writer waits when the secondary dies.
const STALL: Limit = Limit {
    figure: "stall_ms",
    max: Profile::stall_ms_max,
};
/// The loss of a witness is hardly felt.
const WITNESS_STALL: Limit = Limit {
    figure: "stall_ms",
    max: |_profile| 1000.0,
};

/// A limit on the 99th percentile of a figure, which may follow the profile.
#[derive(Debug)]
pub struct Limit {
    figure: &'static str,
    max: fn(Profile) -> f64,
}

impl Scenario {
    /// The limits in a cluster of this profile.
    pub fn bounds_of(&self, profile: Profile) -> Vec<Bound> {
        let bound = |limit: &Limit| Bound {
            figure: limit.figure,
            percentile: Percentile::P99,
            max: (limit.max)(profile),
        };
        self.bounds.iter().map(bound).collect()
    }
}

/// As `STALL`, for the longest of many.
const STALL_GAP: Limit = Limit {
    figure: "gap_ms",
    max: Profile::stall_ms_max,
};

/// A pause that may or may not move the role: at most the pause itself, and then a takeover or a new session.
const BRIEF_GAP: Limit = Limit {
    figure: "gap_ms",
    max: |_profile| 4800.0,
};

macro_rules! table {
    ($($name:ident: $about:literal, $start:expr => $round:expr, $round_s:literal s, limits $bounds:tt, tests $tests:tt;)*) => {
        &[$(Scenario { name: stringify!($name), about: $about, start: $start, bounds: &$bounds, round_s: $round_s, round: $round }),*]
    };
}

/// All scenarios.
pub fn all() -> impl Iterator<Item = &'static Scenario> {
    use Start::*;
    use Tiebreaker::{Bucket, Router, Share, Switch};
    use module::Delivery::{Directed, Flooded};
    use pairs::sequences;
    const ALL: &[Scenario] = crate::scenarios!(labs => table);
    ALL.iter()
}

/// A scenario by its name.
pub fn named(name: &str) -> Option<&'static Scenario> {
    all().find(|scenario| scenario.name == name)
}
