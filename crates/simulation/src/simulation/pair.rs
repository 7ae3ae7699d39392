//! Runs of two servers without a witness (R20, R21), and the faults that only they have.

use clap::ValueEnum;
use consensus::state::command::SetTiebreaker;
use consensus::state::{Command, Tiebreaker, TiebreakerKind};

use super::arbiter::Condition;
use super::clock::{MS, SECOND};
use super::faults::{Deed, Draft, Kind, Plan};
use super::message::Place;
use super::outside::{Event, Outside};
use super::random::Random;

/// The tie-breakers of a run that may have any, or none.
const KINDS: [Option<TiebreakerKind>; 4] = [
    Some(TiebreakerKind::Store),
    Some(TiebreakerKind::Switch),
    Some(TiebreakerKind::Router),
    None,
];

/// How the two servers of a run break ties.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Pair {
    /// By a store
    Store,
    /// By a power switch
    Switch,
    /// By a router
    Router,
    /// By one tie-breaker after the other, or none
    Changing,
    /// By an operator, who may be wrong, beside any tie-breaker or none
    ByHand,
    /// By any tie-breaker or none, in long sequences of shutdowns, splits, takeovers and boots
    Operator,
    /// By a store, with a module on each server and a lasting fault in one direction
    OneWay,
}

impl Pair {
    /// As the command line calls it.
    pub fn name(self) -> String {
        self.to_possible_value()
            .map(|value| value.get_name().to_owned())
            .unwrap_or_default()
    }

    pub(super) fn first_tiebreaker(self, random: &mut Random) -> Option<TiebreakerKind> {
        match self {
            Self::Store | Self::OneWay => Some(TiebreakerKind::Store),
            Self::Switch => Some(TiebreakerKind::Switch),
            Self::Router => Some(TiebreakerKind::Router),
            Self::Changing | Self::ByHand | Self::Operator => random.pick(&KINDS),
        }
    }

    /// True when both servers may go on alone.
    pub(crate) fn may_split(self) -> bool {
        !matches!(self, Self::Store | Self::Switch | Self::OneWay)
    }

    /// Adds the faults of a pair to a plan that lasts until `end`.
    pub(super) fn draw(self, random: &mut Random, end: u64, lans: usize, plan: &mut Plan) {
        // A wiped server is replaced by a new member, and the members of a run are fixed.
        plan.kinds.retain(|kind| *kind != Kind::Wipe);
        let is_wipe = |deed: &Deed| matches!(deed, Deed::Wipe { .. });
        plan.deeds.retain(|(_, deed)| !is_wipe(deed));
        let mut kinds = Vec::new();
        for _ in 0..random.between(1, 3) {
            kinds.push(random.pick(&[
                Kind::CutPair,
                Kind::CutPair,
                Kind::CutBeats,
                Kind::PullCable,
                Kind::PowerCut,
                Kind::Freeze,
            ]));
        }
        kinds.extend((0..random.between(0, 2)).map(|_| Kind::Tiebreaker));
        let asked = match self {
            Self::Store | Self::Switch | Self::Router | Self::Operator | Self::OneWay => None,
            Self::Changing => Some((Kind::Change, random.between(1, 6))),
            Self::ByHand => Some((Kind::Seize, random.between(1, 3))),
        };
        if let Some((kind, count)) = asked {
            kinds.extend((0..count).map(|_| kind));
        }
        for kind in kinds {
            let at = random.between(SECOND, end - SECOND);
            add(kind, at, lans, random, plan);
            plan.kinds.push(kind);
        }
        plan.deeds.sort_by_key(|(at, _)| *at);
    }
}

/// Draws the rules of firewalls, in half of the runs. They have a random source of their own, so that the other faults of a seed stay
/// the same.
pub(super) fn draw_firewalls(seed: u64, end: u64, lans: usize, plan: &mut Plan) {
    let mut random = Random::new(seed.rotate_left(23) ^ 0xf17e);
    for _ in 0..random.pick(&[0, 0, 1, 2]) {
        let kind = random.pick(&[Kind::ClosePort, Kind::RefuseNewConnections]);
        let at = random.between(SECOND, end - SECOND);
        add(kind, at, lans, &mut random, plan);
        plan.kinds.push(kind);
    }
    plan.deeds.sort_by_key(|(at, _)| *at);
}

/// The command that sets a tie-breaker. Each `number` is another store, switch or router.
pub(crate) fn set_tiebreaker(kind: Option<TiebreakerKind>, number: u64) -> Command {
    let tiebreaker = kind.map(|kind| Tiebreaker {
        kind,
        name: format!("{kind} {number}"),
        settings: String::new(),
    });
    Command::SetTiebreaker(SetTiebreaker { tiebreaker })
}

/// Adds one fault. Some last for longer than the second server waits before it uses a switch.
fn add(kind: Kind, at: u64, lans: usize, random: &mut Random, plan: &mut Plan) {
    let length = random.pick(&[100, 900, 1700, 2500, 4000, 6000, 12_000]) * MS;
    let draft = Draft {
        at,
        until: at + length,
        places: 2,
        modules: 1,
        lans,
    };
    draft.add(kind, random, plan);
}

impl Draft {
    /// The server reaches neither the other one nor the tie-breaker.
    pub(super) fn pull_cable(self, place: Place, random: &mut Random, plan: &mut Plan) {
        self.add(Kind::CutPair, random, plan);
        self.trouble(place, Condition::Gone, plan);
    }

    /// The tie-breaker fails for one server or both, and for long enough to meet another fault.
    pub(super) fn trouble_tiebreaker(self, random: &mut Random, plan: &mut Plan) {
        let condition = random.pick(&[
            Condition::Slow,
            Condition::Gone,
            Condition::LosesAnswers,
            Condition::ActsLate,
        ]);
        let at = self.at.saturating_sub(random.between(0, 8) * SECOND);
        for place in random.pick::<&[Place]>(&[&[0], &[1], &[0, 1]]) {
            Draft { at, ..self }.trouble(*place, condition, plan);
        }
    }

    fn trouble(self, place: Place, condition: Condition, plan: &mut Plan) {
        let deed = |condition| Deed::Tiebreaker { place, condition };
        self.between(deed(condition), deed(Condition::Well), plan);
    }

    pub(super) fn change(self, random: &mut Random, plan: &mut Plan) {
        let kind = random.pick(&KINDS);
        plan.deeds.push((self.at, Deed::Change { kind }));
    }

    /// An operator takes over at `place`. The other server is off, or only seems so; then its own operator may take over too.
    pub(super) fn seize(self, place: Place, random: &mut Random, plan: &mut Plan) {
        let at = self.at + random.between(1600, 4000) * MS;
        let until = self.until.max(at + random.between(0, 4000) * MS);
        let draft = Draft { until, ..self };
        plan.deeds.push((at, Deed::Seize { place }));
        if random.chance(60) {
            draft.trouble(place, Condition::Gone, plan);
        }
        let place = 1 - place;
        if random.chance(40) {
            let power = true;
            return draft.between(Deed::Crash { place, power }, Deed::Boot { place }, plan);
        }
        draft.add(Kind::CutPair, random, plan);
        if random.chance(30) {
            draft.trouble(place, Condition::Gone, plan);
            let at = random.between(self.at + 1600 * MS, until);
            plan.deeds.push((at, Deed::Seize { place }));
        }
    }
}

impl Outside {
    /// Sometimes lets faults happen right now. Call this at each step of a take, a return or a change: such a step is over within a
    /// millisecond, so a fault at a time that was drawn beforehand would hardly ever hit it.
    pub(super) fn ambush(&mut self) {
        if self.ambushes == 0 || !self.random.chance(8) {
            return;
        }
        self.ambushes -= 1;
        let (random, mut plan) = (&mut self.random, Plan::default());
        for _ in 0..random.between(1, 2) {
            let kind = random.pick(&[
                Kind::CutPair,
                Kind::CutPair,
                Kind::CutPair,
                Kind::CutOneWay,
                Kind::CutControl,
                Kind::CutBeats,
                Kind::PullCable,
                Kind::Kill,
                Kind::RestartLoop,
                Kind::PowerCut,
                Kind::Blackout,
                Kind::Freeze,
                Kind::SlowDisk,
            ]);
            let at = self.now + random.pick(&[0, 0, MS / 4, MS, 100 * MS]);
            add(kind, at, self.network.lans, random, &mut plan);
        }
        for (at, deed) in plan.deeds {
            self.schedule(at, Event::Deed(deed));
        }
    }
}
