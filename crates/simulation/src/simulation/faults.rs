//! The faults of a run, drawn from its seed. Each run has only a few kinds, so that runs differ.

use consensus::state::TiebreakerKind;

use super::arbiter::Condition;
use super::clock::{MS, SECOND};
use super::firewall::Filter;
use super::message::{Channel, Place};
use super::network::Link;
use super::place::holds_copies;
use super::random::Random;

/// The kinds of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    IsolateOne,
    CutPair,
    CutOneWay,
    CutSeveralOneWay,
    CutMirror,
    CutControl,
    CutBeats,
    LoseLan,
    Flap,
    Slow,
    Lossy,
    Duplicates,
    Stragglers,
    Freeze,
    FreezeAll,
    Kill,
    PowerCut,
    RestartLoop,
    Blackout,
    Wipe,
    SlowDisk,
    DiskFails,
    WallClockJumps,
    Swap,
    Rest,
    // Only pairs have the rest.
    PullCable,
    Tiebreaker,
    Change,
    Seize,
    ClosePort,
    RefuseNewConnections,
}

pub(super) const KINDS: [Kind; 25] = [
    Kind::IsolateOne,
    Kind::CutPair,
    Kind::CutOneWay,
    Kind::CutSeveralOneWay,
    Kind::CutMirror,
    Kind::CutControl,
    Kind::CutBeats,
    Kind::LoseLan,
    Kind::Flap,
    Kind::Slow,
    Kind::Lossy,
    Kind::Duplicates,
    Kind::Stragglers,
    Kind::Freeze,
    Kind::FreezeAll,
    Kind::Kill,
    Kind::PowerCut,
    Kind::RestartLoop,
    Kind::Blackout,
    Kind::Wipe,
    Kind::SlowDisk,
    Kind::DiskFails,
    Kind::WallClockJumps,
    Kind::Swap,
    Kind::Rest,
];

/// One thing done to the cluster, or undone.
#[derive(Debug, Clone)]
pub(super) enum Deed {
    Cut {
        links: Vec<Link>,
        channels: Vec<Channel>,
    },
    Mend {
        links: Vec<Link>,
        channels: Vec<Channel>,
    },
    /// The firewall of a server of a pair has this rule from now on, or none.
    Firewall {
        place: Place,
        filter: Option<Filter>,
    },
    Latency {
        microseconds: (u64, u64),
    },
    Loss {
        percent: u64,
    },
    Duplicate {
        percent: u64,
    },
    Straggle {
        percent: u64,
    },
    Freeze {
        place: Place,
    },
    Thaw {
        place: Place,
    },
    Crash {
        place: Place,
        power: bool,
    },
    /// The daemon is stopped in order, as for an update.
    Stop {
        place: Place,
    },
    Boot {
        place: Place,
    },
    Wipe {
        place: Place,
    },
    Disk {
        place: Place,
        microseconds: (u64, u64),
    },
    DiskFails {
        place: Place,
    },
    WallClock {
        place: Place,
        offset_ms: u64,
    },
    Swap {
        module: usize,
    },
    Rest {
        module: usize,
        place: Place,
    },
    Resume {
        module: usize,
        place: Place,
    },
    /// A clone of the member boots beside it.
    Clone {
        place: Place,
    },
    /// A `wait` rule begins or ends to hold on a server.
    WaitRule {
        place: Place,
        holds: bool,
    },
    /// An operator changes the lease that the module asks for.
    Heart {
        module: usize,
        ms: Option<u32>,
    },
    /// The tie-breaker treats a server in this way from now on.
    Tiebreaker {
        place: Place,
        condition: Condition,
    },
    /// An operator sets another tie-breaker, or none.
    Change {
        kind: Option<TiebreakerKind>,
    },
    /// The clients of a server pause or resume their writes.
    Clients {
        place: Place,
        are_idle: bool,
    },
    /// An operator takes over by hand.
    Seize {
        place: Place,
    },
}

/// The faults and repairs of a run, in order of time.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) deeds: Vec<(u64, Deed)>,
    pub(super) kinds: Vec<Kind>,
}

pub(super) const EVERY_CHANNEL: [Channel; 3] = [Channel::Beats, Channel::Control, Channel::Mirror];
pub(super) const DISK_USUAL_US: (u64, u64) = (150, 900);
pub(super) const LATENCY_USUAL_US: (u64, u64) = (80, 400);
/// How many kinds one run draws from.
const KINDS_MAX: u64 = 4;

/// Draws the faults of a run that lasts until `end`.
pub(super) fn draw(
    random: &mut Random,
    end: u64,
    places: usize,
    modules: usize,
    lans: usize,
) -> Plan {
    let mut plan = Plan::default();
    let kinds: Vec<Kind> = (0..random.between(1, KINDS_MAX))
        .map(|_| random.pick(&KINDS))
        .collect();
    let count = random.between(1, 9);
    // Some runs leave time to recover between faults, others do not.
    let begin = random.pick(&[200 * MS, 2 * SECOND, 3 * SECOND]);
    for _ in 0..count {
        let kind = random.pick(&kinds);
        let at = random.between(begin, end - SECOND);
        let longest = (end - at).min(6 * SECOND);
        let length = random.pick(&[30, 200, 600, 1200, 1700, 2200, 3000, 6000]) * MS;
        let draft = Draft {
            at,
            until: at + length.min(longest),
            places,
            modules,
            lans,
        };
        draft.add(kind, random, &mut plan);
        plan.kinds.push(kind);
    }
    plan.deeds.sort_by_key(|(at, _)| *at);
    plan
}

/// Draws when modules ask for other leases, in a third of the runs. They have a random source of their own, so that the faults
/// of a seed stay the same.
pub(super) fn draw_hearts(seed: u64, end: u64, modules: usize, plan: &mut Plan) {
    let mut random = Random::new(!seed);
    if !random.chance(33) {
        return;
    }
    for _ in 0..random.between(1, 6) {
        let at = random.between(0, end - SECOND);
        let module = random.between(0, modules as u64 - 1) as usize;
        let ms = random.pick(&[None, Some(500), Some(500), Some(800), Some(2000)]);
        plan.deeds.push((at, Deed::Heart { module, ms }));
    }
    plan.deeds.sort_by_key(|(at, _)| *at);
}

/// Draws when daemons are stopped in order and started again, in a third of the runs; also from a random source of their own.
pub(super) fn draw_stops(seed: u64, end: u64, places: usize, plan: &mut Plan) {
    let mut random = Random::new(seed.rotate_left(32) ^ 0x5707);
    if !random.chance(33) {
        return;
    }
    for _ in 0..random.between(1, 3) {
        let at = random.between(0, end - SECOND);
        let place = random.between(0, places as u64 - 1) as Place;
        let back = at + random.between(200, 4000) * MS;
        plan.deeds.push((at, Deed::Stop { place }));
        plan.deeds.push((back, Deed::Boot { place }));
    }
    plan.deeds.sort_by_key(|(at, _)| *at);
}

/// Draws when `wait` rules hold, in a third of the runs; also from a random source of their own. Some go on to hold after the last fault,
/// because users must be served all the same.
pub(super) fn draw_wait_rules(seed: u64, end: u64, plan: &mut Plan) {
    let mut random = Random::new(seed.rotate_left(17) ^ 0x3a17);
    if !random.chance(33) {
        return;
    }
    for _ in 0..random.between(1, 4) {
        let place = random.between(0, 1) as Place;
        let at = random.between(0, end - SECOND);
        plan.deeds.push((at, Deed::WaitRule { place, holds: true }));
        if random.chance(60) {
            let until = at + random.between(100, 6000) * MS;
            plan.deeds.push((
                until,
                Deed::WaitRule {
                    place,
                    holds: false,
                },
            ));
        }
    }
    plan.deeds.sort_by_key(|(at, _)| *at);
}

/// Draws when a clone boots, in a fifth of the runs; also from a random source of its own.
pub(super) fn draw_clone(seed: u64, end: u64, places: usize, plan: &mut Plan) {
    let mut random = Random::new(seed.rotate_left(41) ^ 0xc10e);
    if random.chance(20) {
        let place = random.between(0, places as u64 - 1) as Place;
        let at = random.between(SECOND, end - SECOND);
        plan.deeds.push((at, Deed::Clone { place }));
        plan.deeds.sort_by_key(|(at, _)| *at);
    }
}

/// One fault on its way into the plan.
#[derive(Clone, Copy)]
pub(super) struct Draft {
    pub(super) at: u64,
    pub(super) until: u64,
    pub(super) places: usize,
    pub(super) modules: usize,
    pub(super) lans: usize,
}

impl Draft {
    pub(super) fn add(self, kind: Kind, random: &mut Random, plan: &mut Plan) {
        let place = random.between(0, self.places as u64 - 1) as Place;
        let server = random.between(0, 1) as Place;
        let module = random.between(0, self.modules as u64 - 1) as usize;
        match kind {
            Kind::IsolateOne => self.cut(self.links(|a, b| a == place || b == place), plan),
            Kind::CutPair => self.cut(self.links(|a, b| holds_copies(a) && holds_copies(b)), plan),
            Kind::CutOneWay => {
                let (from, to) = self.one_way(random);
                self.cut(self.links(|a, b| (a, b) == (from, to)), plan);
            }
            Kind::CutSeveralOneWay => {
                let directions = self.places * (self.places - 1);
                let mask = random.between(1, (1 << directions) - 1);
                let links = self.links(|a, b| mask & (1 << self.bit(a, b)) != 0);
                self.cut(links, plan);
            }
            Kind::CutMirror => self.cut_channel(Channel::Mirror, |_, _| true, plan),
            Kind::CutControl => {
                let far = |a: Place, b: Place| a == place || b == place;
                self.cut_channel(Channel::Control, far, plan);
            }
            Kind::CutBeats => {
                let (from, to) = self.one_way(random);
                self.cut_channel(Channel::Beats, move |a, b| (a, b) == (from, to), plan);
            }
            Kind::LoseLan => {
                let lan = random.between(0, self.lans as u64 - 1) as usize;
                let links = self.links(|_, _| true);
                let links = links.into_iter().filter(|link| link.lan == lan).collect();
                self.cut(links, plan);
            }
            Kind::Flap => self.flap(random, plan),
            Kind::Slow => self.between(
                Deed::Latency {
                    microseconds: random.pick(&[(2000, 20_000), (20_000, 120_000)]),
                },
                Deed::Latency {
                    microseconds: LATENCY_USUAL_US,
                },
                plan,
            ),
            Kind::Lossy => self.between(
                Deed::Loss {
                    percent: random.pick(&[2, 10, 40]),
                },
                Deed::Loss { percent: 0 },
                plan,
            ),
            Kind::Duplicates => self.between(
                Deed::Duplicate { percent: 20 },
                Deed::Duplicate { percent: 0 },
                plan,
            ),
            Kind::Stragglers => self.between(
                Deed::Straggle {
                    percent: random.pick(&[3, 15]),
                },
                Deed::Straggle { percent: 0 },
                plan,
            ),
            Kind::Freeze => self.between(Deed::Freeze { place }, Deed::Thaw { place }, plan),
            Kind::FreezeAll => {
                for place in 0..self.places {
                    self.between(Deed::Freeze { place }, Deed::Thaw { place }, plan);
                }
            }
            Kind::Kill => {
                let power = false;
                self.between(Deed::Crash { place, power }, Deed::Boot { place }, plan);
            }
            Kind::PowerCut => {
                let power = true;
                self.between(Deed::Crash { place, power }, Deed::Boot { place }, plan);
            }
            Kind::RestartLoop => self.restart_loop(place, random, plan),
            Kind::Blackout => {
                for place in 0..self.places {
                    let power = true;
                    let late = random.between(0, 3000) * MS;
                    plan.deeds.push((self.at, Deed::Crash { place, power }));
                    plan.deeds.push((self.until + late, Deed::Boot { place }));
                }
            }
            Kind::Wipe => {
                plan.deeds.push((self.at, Deed::Wipe { place }));
                plan.deeds.push((self.until, Deed::Boot { place }));
                if random.between(0, 1) == 1 {
                    self.leave_only_wiped_and_lagging(place, random, plan);
                }
            }
            Kind::SlowDisk => self.between(
                Deed::Disk {
                    place,
                    microseconds: random.pick(&[(10_000, 60_000), (200_000, 900_000)]),
                },
                Deed::Disk {
                    place,
                    microseconds: DISK_USUAL_US,
                },
                plan,
            ),
            Kind::DiskFails => plan
                .deeds
                .push((self.at, Deed::DiskFails { place: server })),
            Kind::WallClockJumps => {
                let offset_ms = random.pick(&[0, 3_600_000, 86_400_000]);
                plan.deeds
                    .push((self.at, Deed::WallClock { place, offset_ms }));
            }
            Kind::Swap => plan.deeds.push((self.at, Deed::Swap { module })),
            Kind::PullCable => self.pull_cable(server, random, plan),
            Kind::Tiebreaker => self.trouble_tiebreaker(random, plan),
            Kind::Change => self.change(random, plan),
            Kind::Seize => self.seize(server, random, plan),
            Kind::ClosePort => self.filter(server, Filter::Port, plan),
            Kind::RefuseNewConnections => self.filter(server, Filter::NewConnections, plan),
            Kind::Rest => self.between(
                Deed::Rest {
                    module,
                    place: server,
                },
                Deed::Resume {
                    module,
                    place: server,
                },
                plan,
            ),
        }
    }

    pub(super) fn between(self, begin: Deed, end: Deed, plan: &mut Plan) {
        plan.deeds.push((self.at, begin));
        plan.deeds.push((self.until, end));
    }

    fn filter(self, place: Place, filter: Filter, plan: &mut Plan) {
        let deed = |filter| Deed::Firewall { place, filter };
        self.between(deed(Some(filter)), deed(None), plan);
    }

    fn links(self, is_hit: impl Fn(Place, Place) -> bool) -> Vec<Link> {
        let mut links = Vec::new();
        for lan in 0..self.lans {
            for from in 0..self.places {
                for to in (0..self.places).filter(|to| *to != from && is_hit(from, *to)) {
                    links.push(Link { from, to, lan });
                }
            }
        }
        links
    }

    fn cut(self, links: Vec<Link>, plan: &mut Plan) {
        let channels = EVERY_CHANNEL.to_vec();
        let mend = Deed::Mend {
            links: links.clone(),
            channels: channels.clone(),
        };
        self.between(Deed::Cut { links, channels }, mend, plan);
    }

    fn cut_channel(self, channel: Channel, is_hit: impl Fn(Place, Place) -> bool, plan: &mut Plan) {
        let (links, channels) = (self.links(is_hit), vec![channel]);
        let mend = Deed::Mend {
            links: links.clone(),
            channels: channels.clone(),
        };
        self.between(Deed::Cut { links, channels }, mend, plan);
    }

    fn flap(self, random: &mut Random, plan: &mut Plan) {
        let (from, to) = self.one_way(random);
        let links = self.links(|a, b| (a, b) == (from, to) || (b, a) == (from, to));
        let mut at = self.at;
        while at + 400 * MS < self.until {
            let down = random.between(50, 1200) * MS;
            let until = (at + down).min(self.until);
            let turn = Draft { at, until, ..self };
            turn.cut(links.clone(), plan);
            at = until + random.between(50, 1200) * MS;
        }
    }

    /// Leaves the newest committed entries only with the wiped member and with members that now lose power. The others lack
    /// them. If the wiped one voted again, it could elect a leader among those others (R12).
    fn leave_only_wiped_and_lagging(self, wiped: Place, random: &mut Random, plan: &mut Plan) {
        let mut others: Vec<Place> = (1..self.places)
            .map(|step| (wiped + step) % self.places)
            .collect();
        if random.between(0, 1) == 1 {
            others.reverse();
        }
        let (lagging, gone) = others.split_at(self.places / 2);
        let before = Draft {
            at: self.at.saturating_sub(3 * SECOND),
            until: self.at,
            ..self
        };
        let is_far = |a: Place, b: Place| lagging.contains(&a) != lagging.contains(&b);
        before.cut(self.links(is_far), plan);
        let power = true;
        for &place in gone {
            plan.deeds.push((self.at, Deed::Crash { place, power }));
            plan.deeds
                .push((self.until + 4 * SECOND, Deed::Boot { place }));
        }
    }

    fn restart_loop(self, place: Place, random: &mut Random, plan: &mut Plan) {
        let mut at = self.at;
        for _ in 0..random.between(2, 5) {
            plan.deeds.push((
                at,
                Deed::Crash {
                    place,
                    power: false,
                },
            ));
            at += random.between(20, 900) * MS;
            plan.deeds.push((at, Deed::Boot { place }));
            at += random.between(20, 900) * MS;
        }
    }

    fn one_way(self, random: &mut Random) -> (Place, Place) {
        let last = self.places as u64 - 1;
        let from = random.between(0, last) as Place;
        let to = (from + random.between(1, last) as Place) % self.places;
        (from, to)
    }

    /// Number of a directed link.
    fn bit(self, from: Place, to: Place) -> usize {
        from * (self.places - 1) + if to < from { to } else { to - 1 }
    }
}
