//! P13 in virtual time: failing applications and back ends on two servers, in steps of one second.
//!
//! The product's `Recovery`, `RestartLimit` and `Handover` decide. The supervisor is a model, and a change of roles takes one step, because
//! the rest of the simulation covers the control plane.

use std::ops::Range;
use std::time::Duration;

use node_core::app::recovery::{Handover, Recovery, START_FAILURES_MAX};
use node_core::app::restart_limit::{DeathResponse, Limit, RestartLimit};

use super::random::Random;

const SEEDS: u64 = 500;
const SERVED_WITHIN: u64 = 90;
const REDUNDANT_WITHIN: u64 = 210;
const LIMIT: Limit = Limit {
    restarts_max: 3,
    within: Duration::from_secs(24 * 3600),
};
/// How long a start takes, whether it succeeds or not.
const START: u64 = 5;

struct Fault {
    during: Range<u64>,
    servers: [bool; 2],
    /// How long the application lives meanwhile. With zero, its start fails.
    lifetime: u64,
}

#[derive(Default)]
struct Instance {
    recovery: Recovery,
    deaths: RestartLimit,
    handover: Option<Handover>,
    start_failures: u32,
    has_exceeded: bool,
    /// When its start ends, or has ended.
    started_at: Option<u64>,
}

impl Instance {
    fn step(&mut self, now: u64, lifetime: u64, retries: bool) {
        let time = Duration::from_secs(now);
        match self.started_at {
            None if self.recovery.is_paused(time) || self.has_exceeded && !retries => {}
            None => self.started_at = Some(now + START),
            Some(at) if now < at => {}
            Some(at) if now - at >= lifetime => {
                self.recovery.on_failure(time);
                self.started_at = None;
                self.has_exceeded |= if now == at {
                    self.start_failures += 1;
                    self.start_failures >= START_FAILURES_MAX
                } else {
                    matches!(self.deaths.on_death(now, LIMIT), DeathResponse::Stop { .. })
                };
            }
            Some(at) if now == at => {
                self.recovery.on_started(time);
                (self.start_failures, self.has_exceeded) = (0, false);
            }
            Some(_) => {
                if self.recovery.is_stable(time) && self.handover.take().is_some() {
                    self.deaths = RestartLimit::default();
                }
            }
        }
    }

    fn runs(&self, now: u64) -> bool {
        self.started_at.is_some_and(|at| now >= at)
    }
}

#[derive(Default)]
struct Module {
    instances: [Instance; 2],
    /// `None` in a farm.
    primary: Option<usize>,
    faults: Vec<Fault>,
    moves: Vec<u64>,
}

impl Module {
    fn step(&mut self, now: u64, has_back_end: bool, retries: bool) {
        for server in self.active() {
            let faults = self
                .faults
                .iter()
                .filter(|it| it.during.contains(&now) && it.servers[server]);
            let lifetime = faults
                .map(|it| it.lifetime)
                .chain((!has_back_end).then_some(1))
                .min();
            self.instances[server].step(now, lifetime.unwrap_or(u64::MAX), retries);
        }
        let Some(primary) = self.primary else { return };
        let theirs = self.instances[1 - primary].handover.clone();
        let ours = &mut self.instances[primary];
        let may_move = ours
            .recovery
            .may_move(theirs.is_some(), theirs.is_some_and(|it| it.is_recent(now)));
        if ours.has_exceeded && ours.started_at.is_none() && may_move {
            ours.handover = Some(std::mem::take(&mut ours.recovery).handover(now, String::new()));
            (ours.start_failures, ours.has_exceeded) = (0, !retries);
            self.primary = Some(1 - primary);
            self.moves.push(now);
        }
    }

    fn active(&self) -> Range<usize> {
        self.primary.map_or(0..2, |it| it..it + 1)
    }

    fn serves(&self, now: u64) -> bool {
        self.instances.iter().any(|it| it.runs(now))
    }

    fn is_redundant(&self, now: u64) -> bool {
        let is_proven =
            |it: &Instance| it.runs(now) && !it.recovery.is_on_probation(Duration::from_secs(now));
        self.instances[self.active()].iter().all(is_proven)
            && self.instances.iter().all(|it| !it.has_exceeded)
    }
}

/// The primary of each module. A module is the back end of the next one.
const SITES: [&[Option<usize>]; 3] = [&[Some(0)], &[None], &[Some(0), None]];

fn recovers(seed: u64, site: &[Option<usize>], retries: bool) -> bool {
    let mut random = Random::new(seed);
    let mut fault = |_| {
        let (from, longest) = (random.between(0, 1500), random.pick(&[10, 100, 1500]));
        Fault {
            during: from..from + random.between(1, longest),
            servers: random.pick(&[[true, false], [false, true], [true, true]]),
            lifetime: random.pick(&[0, 0, 1, 10, 25, 100, 700]),
        }
    };
    let mut modules = Vec::from_iter(site.iter().map(|it| Module {
        primary: *it,
        faults: (0..3).map(&mut fault).collect(),
        ..Module::default()
    }));
    let ended = modules
        .iter()
        .flat_map(|it| &it.faults)
        .map(|it| it.during.end)
        .max()
        .unwrap();
    (0..ended + 1000).all(|now| {
        let mut is_served = true;
        for module in &mut modules {
            module.step(now, is_served, retries);
            is_served &= module.serves(now);
        }
        (is_served || now < ended + SERVED_WITHIN)
            && (now < ended + REDUNDANT_WITHIN || modules.iter().all(|it| it.is_redundant(now)))
    })
}

#[test]
fn service_and_redundancy_return_after_the_last_fault() {
    for site in SITES {
        let failure = |retries| (0..SEEDS).find(|seed| !recovers(*seed, site, retries));
        assert_eq!(failure(true), None, "{site:?}");
        assert_ne!(failure(false), None, "{site:?} recovers without retries");
    }
}

#[test]
fn an_application_that_never_works_moves_once_in_ten_minutes() {
    for lifetime in [0, 1, 25, 130] {
        let faults = vec![Fault {
            during: 0..u64::MAX,
            servers: [true; 2],
            lifetime,
        }];
        let mut mirror = Module {
            primary: Some(0),
            faults,
            ..Module::default()
        };
        (0..24 * 3600).for_each(|now| mirror.step(now, true, true));
        let moves = mirror.moves;
        assert!(
            !moves.is_empty() && moves.windows(2).all(|it| it[1] - it[0] >= 600),
            "{lifetime}: {moves:?}"
        );
    }
}
