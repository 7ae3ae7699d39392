//! Everything at once: the queue of future events, the members, the faults, and the oracle.

mod checks;
mod one_way;
mod ups;

use consensus::state::command::{ReconfigureModule, SetWanted};
use std::cmp::Reverse;
use std::collections::BinaryHeap;

use consensus::liveness::Timing;
use consensus::state::{AckMode, Command, MirrorRecord, TiebreakerKind, Wanted};

use super::Options;
use super::arbiter::Arbiter;
use super::clock::{Clock, DRIFT_PPM_MAX, MS, SECOND};
use super::faults::{
    DISK_USUAL_US, Deed, Plan, draw, draw_clone, draw_hearts, draw_stops, draw_wait_rules,
};
use super::genesis::Genesis;
use super::member::Member;
use super::message::{Channel, Place};
use super::network::{Link, Network, PLACES_MAX};
use super::operator::draw_sequence;
use super::oracle::{Broken, Oracle};
use super::outcome::Outcome;
use super::outside::{Event, NAMES, Outside};
use super::pair::{Pair, draw_firewalls, set_tiebreaker};
use super::place::{holds_copies, id};
use super::random::Random;
use super::rules::Rules;
use super::trace::Trace;
use super::twin::Twin;

const CHECK_EVERY: u64 = 100 * MS;
/// After the last fault everything must be well again within this time: a start script may take 4 s, a session that
/// stands still 5 s, and each is tried again.
const HEALED_WITHIN: u64 = 40 * SECOND;
/// A service that looks well acknowledges a write within this time.
const ANSWERED_WITHIN: u64 = 15 * SECOND;
/// The service must then stay well for this time.
const WELL_FOR: u64 = 1500 * MS;

/// A run in progress.
pub(super) struct World {
    members: Vec<Member>,
    twin: Option<Twin>,
    genesis: Genesis,
    out: Outside,
    plan: Plan,
    /// The wishes of operators: module, place, wish.
    wishes: Vec<(usize, Place, Wanted)>,
    healing_from: Option<u64>,
    well_since: Option<(u64, u64)>,
    /// A member that stays away in the healing phase.
    absent: Option<Place>,
    /// Only the link between the servers stays cut.
    pair_stays_cut: bool,
    ups: ups::Ups,
    one_way: one_way::OneWay,
    events: u64,
}

impl World {
    pub(super) fn new(seed: u64, options: Options) -> anyhow::Result<Self> {
        let mut random = Random::new(seed);
        let is_one_way = options.pair == Some(Pair::OneWay);
        let modules = random.between(if is_one_way { 2 } else { 1 }, 2) as usize;
        let acks: Vec<AckMode> = (0..modules)
            .map(|_| random.pick(&[AckMode::Disk, AckMode::Disk, AckMode::Receipt]))
            .collect();
        let lease_ms = random.pick(&[1500, 1500, 1500, 3000]);
        // A part of the seeds has five voters, the others three.
        let (pair, is_pair) = (options.pair, options.pair.is_some());
        let places = match pair {
            Some(_) => 2,
            None if seed.is_multiple_of(4) => 5,
            None => 3,
        };
        let tiebreaker = pair.and_then(|pair| pair.first_tiebreaker(&mut random));
        let genesis = Genesis::new(places, pair, tiebreaker, lease_ms, &acks)?;
        let lans = random.pick(&[1, 1, 2]);
        let mut safety = random.between(8, if is_pair { 24 } else { 16 }) * SECOND;
        let mut plan = draw(&mut random, safety, places, modules, lans);
        draw_hearts(seed, safety, modules, &mut plan);
        draw_stops(seed, safety, places, &mut plan);
        if !is_one_way {
            draw_wait_rules(seed, safety, &mut plan);
        }
        match pair {
            Some(Pair::Operator) => (plan, safety) = draw_sequence(&mut random, lans),
            Some(pair) => {
                pair.draw(&mut random, safety, lans, &mut plan);
                draw_firewalls(seed, safety, lans, &mut plan);
            }
            None => draw_clone(seed, safety, places, &mut plan),
        }
        let members = (0..places)
            .map(|place| {
                let ppm = random.between(0, 2 * DRIFT_PPM_MAX) as i64 - DRIFT_PPM_MAX as i64;
                Member::new(place, Clock::new(ppm), &genesis, modules)
            })
            .collect();
        let absent = random
            .chance(30)
            .then(|| random.between(0, places as u64 - 1) as Place)
            .filter(|_| !is_pair);
        let pair_stays_cut = absent.is_none() && random.chance(15) && !is_pair;
        let ambushed = pair.filter(|pair| *pair != Pair::Operator);
        let ambushes = ambushed.map_or(0, |_| random.between(0, 4));
        let log = genesis.durable.log.clone();
        let mut out = Outside {
            now: 0,
            queue: BinaryHeap::new(),
            order: 0,
            network: Network::new(places, lans),
            stream_last: [[0; PLACES_MAX]; PLACES_MAX],
            disks_us: [DISK_USUAL_US; PLACES_MAX],
            is_running: [false; PLACES_MAX],
            are_clients_idle: [false; 2],
            arbiter: Arbiter::default(),
            ambushes,
            random,
            rules: Rules::default(),
            trace: Trace::new(options.keeps_trace),
            oracle: Oracle::new(genesis.state.clone(), log, modules, pair),
            bug: options.bug,
            must_check: false,
            acknowledged: 0,
        };
        for (at, deed) in &plan.deeds {
            out.schedule(*at, Event::Deed(deed.clone()));
        }
        out.schedule(safety, Event::Heal);
        out.schedule(CHECK_EVERY, Event::Check);
        let wishes = (0..modules)
            .flat_map(|module| [(module, 0, Wanted::Started), (module, 1, Wanted::Started)])
            .collect();
        Ok(Self {
            members,
            twin: None,
            genesis,
            out,
            plan,
            wishes,
            healing_from: None,
            well_since: None,
            absent,
            pair_stays_cut,
            ups: ups::Ups::Unused,
            one_way: one_way::OneWay::Unused,
            events: 0,
        })
    }

    pub(super) fn run(mut self, seed: u64) -> Outcome {
        for member in &mut self.members {
            member.boot(&self.genesis, &mut self.out);
        }
        let mut is_over = false;
        while !is_over && self.out.oracle.broken.is_none() {
            let Some(Reverse(next)) = self.out.queue.pop() else {
                break;
            };
            self.out.now = next.at;
            self.events += 1;
            is_over = self.step(next.event);
            if std::mem::take(&mut self.out.must_check) {
                self.check();
            }
        }
        Outcome {
            seed,
            broken: self.out.oracle.broken.clone(),
            digest: self.out.trace.digest(),
            virtual_ns: self.out.now,
            events: self.events,
            acknowledged: self.out.acknowledged,
            failovers: self.out.oracle.failovers,
            role_changes: self.out.oracle.role_changes,
            takes: self.out.oracle.takes,
            rejoins: self
                .out
                .oracle
                .branches
                .map_or(0, |branches| branches.rejoins),
            faults: self
                .plan
                .kinds
                .iter()
                .map(|kind| format!("{kind:?}"))
                .collect(),
            trace: self.out.trace.into_lines(),
        }
    }

    /// True when the run is over.
    fn step(&mut self, event: Event) -> bool {
        let target = match &event {
            Event::Of { place, .. } => Some(*place),
            Event::Deliver { to, .. } => Some(*to),
            Event::Deed(_) | Event::Arbitrate(..) | Event::Heal | Event::Check => None,
        };
        if let Some(member) = target.map(|place| &mut self.members[place])
            && member.is_frozen
        {
            member.backlog.push(event);
            return false;
        }
        match event {
            Event::Of { place, run, what } => {
                let member = &mut self.members[place];
                if member.run == run {
                    member.on_happening(what, &self.genesis, &mut self.out);
                }
            }
            Event::Deliver { from, to, message } => {
                self.out.trace.detail(
                    self.out.now,
                    format_args!("{} to {}: {message:?}", NAMES[from], NAMES[to]),
                );
                let member = &mut self.members[to];
                if member.is_up() {
                    member.on_message(from, message, &self.genesis, &mut self.out);
                }
            }
            Event::Deed(deed) => self.perform(deed),
            Event::Arbitrate(request, answers_after) => {
                request.act(answers_after, &mut self.members, &mut self.out);
            }
            Event::Heal => self.heal(),
            Event::Check => return self.on_check(),
        }
        false
    }

    fn perform(&mut self, deed: Deed) {
        // After the healing has begun, no planned fault happens. Only planned starts of daemons still do.
        let is_late = self.healing_from.is_some();
        if is_late && !matches!(deed, Deed::Boot { place } if Some(place) != self.absent) {
            return;
        }
        let out = &mut self.out;
        if !matches!(deed, Deed::Cut { .. } | Deed::Mend { .. }) {
            out.trace.note(out.now, format_args!("FAULT {deed:?}"));
        }
        match deed {
            Deed::Cut { links, channels } => {
                let shown: Vec<String> = links
                    .iter()
                    .map(|link| format!("{}>{}/{}", NAMES[link.from], NAMES[link.to], link.lan))
                    .collect();
                let shown = shown.join(" ");
                out.trace
                    .note(out.now, format_args!("FAULT cut {shown} {channels:?}"));
                for (link, channel) in pairs(&links, &channels) {
                    out.network.cut(link, channel);
                }
            }
            Deed::Mend { links, channels } => {
                out.trace.note(out.now, format_args!("mended {channels:?}"));
                for (link, channel) in pairs(&links, &channels) {
                    out.network.mend(link, channel);
                }
            }
            Deed::Firewall { place, filter } => out.network.firewalls.filters[place] = filter,
            Deed::Latency { microseconds } => out.network.latency_us = microseconds,
            Deed::Loss { percent } => out.network.loss_percent = percent,
            Deed::Duplicate { percent } => out.network.duplicate_percent = percent,
            Deed::Straggle { percent } => out.network.straggler_percent = percent,
            Deed::Freeze { place } => self.members[place].is_frozen = true,
            Deed::Thaw { place } => self.thaw(place),
            Deed::Crash { place, power } => self.members[place].crash(power, out),
            Deed::Stop { place } => self.members[place].leave(out),
            Deed::Boot { place } => self.members[place].boot(&self.genesis, out),
            Deed::Clone { place } => {
                let profile = Timing::new(self.genesis.lease_ms);
                self.twin = Some(Twin::boot(&self.members[place], profile));
            }
            Deed::Wipe { place } => self.wipe(place),
            Deed::Disk {
                place,
                microseconds,
            } => out.disks_us[place] = microseconds,
            Deed::DiskFails { place } => {
                self.members[place].each_agent(&self.genesis, out, super::agent::Agent::fail_disk);
            }
            Deed::WallClock { place, offset_ms } => {
                self.members[place].clock.wall_offset_ms = offset_ms;
            }
            Deed::Swap { module } => self.swap(module),
            Deed::Rest { module, place } => self.wish(module, place, Wanted::Stopped),
            Deed::Resume { module, place } => self.wish(module, place, Wanted::Started),
            Deed::WaitRule { place, holds } => out.rules.set(place, holds),
            Deed::Heart { module, ms } => self.reconfigure(module, ms),
            Deed::Tiebreaker { place, condition } => out.arbiter.conditions[place] = condition,
            Deed::Change { kind } => self.ask_anybody(set_tiebreaker(kind, self.out.now / MS)),
            Deed::Clients { place, are_idle } => out.are_clients_idle[place] = are_idle,
            Deed::Seize { place } => self.members[place].seize(out),
        }
    }

    /// Continues a frozen member, and delivers its waiting events.
    fn thaw(&mut self, place: Place) {
        let member = &mut self.members[place];
        if !member.is_frozen {
            return;
        }
        member.is_frozen = false;
        for event in std::mem::take(&mut member.backlog) {
            self.out.schedule(self.out.now, event);
        }
    }

    /// Wipes a member, but never the only copy or a second member, because nothing helps against the loss of everything.
    fn wipe(&mut self, place: Place) {
        let is_only_copy = self.out.oracle.truth.modules.values().any(|record| {
            let others = record.in_sync.iter().filter(|server| **server != id(place));
            others.count() == 0 || record.received_only.iter().any(|s| *s != id(place))
        });
        let is_first = self.members.iter().all(|member| !member.is_wiped);
        if is_first && !(is_only_copy && holds_copies(place)) {
            self.members[place].wipe(&mut self.out);
        }
    }

    /// An operator asks the primary for a switchover.
    fn swap(&mut self, module: usize) {
        let Some(name) = self.genesis.modules.get(module) else {
            return;
        };
        for member in &mut self.members {
            let me = id(member.place);
            let Some(daemon) = &mut member.daemon else {
                continue;
            };
            let Some(record) = daemon.state.modules.get(name) else {
                continue;
            };
            if record.primary == Some(me) && record.in_sync.len() > 1 {
                let epoch = record.epoch;
                if let Some(agent) = daemon.agents.get_mut(module) {
                    agent.asked.swap_at = Some(epoch);
                }
            }
        }
    }

    /// An operator asks any running member, and does not repeat a lost request. A change that shortens the lease also switches the way
    /// in which writes are acknowledged.
    fn reconfigure(&mut self, module: usize, heart_timeout_ms: Option<u32>) {
        let records = &self.out.oracle.truth.modules;
        let Some(record) = self
            .genesis
            .modules
            .get(module)
            .and_then(|name| records.get(name))
        else {
            return;
        };
        let command = Command::ReconfigureModule(ReconfigureModule {
            name: record.name.clone(),
            package: record.package,
            ack: match (heart_timeout_ms, record.ack) {
                (None, ack) => ack,
                (Some(_), AckMode::Disk) => AckMode::Receipt,
                (Some(_), AckMode::Receipt) => AckMode::Disk,
            },
            directories: record.directories.clone(),
            addresses: record.addresses.clone(),
            heart_timeout_ms,
        });
        self.ask_anybody(command);
    }

    fn ask_anybody(&mut self, command: Command) {
        let listener = self
            .members
            .iter_mut()
            .find(|member| member.is_up() && !member.is_frozen);
        if let Some(member) = listener {
            member.ask(command, &self.out);
        }
    }

    fn wish(&mut self, module: usize, place: Place, wanted: Wanted) {
        for wish in &mut self.wishes {
            if (wish.0, wish.1) == (module, place) {
                wish.2 = wanted;
            }
        }
    }

    /// Operators repeat their wishes until they come true.
    fn ask(&mut self) {
        let is_healing_pair = self.genesis.pair.is_some() && self.healing_from.is_some();
        if is_healing_pair && self.out.oracle.truth.tiebreaker().is_none() {
            self.ask_anybody(set_tiebreaker(Some(TiebreakerKind::Store), 1));
        }
        for (module, place, wanted) in self.wishes.clone() {
            let Some(record) = self
                .genesis
                .modules
                .get(module)
                .and_then(|name| self.out.oracle.truth.modules.get(name))
            else {
                continue;
            };
            if record.wanted_on(id(place)) == wanted {
                continue;
            }
            let command = Command::SetWanted(SetWanted {
                module: record.name.clone(),
                server: id(place),
                wanted,
            });
            self.ask_anybody(command);
            return;
        }
    }

    /// Ends all faults, except the one that this run must tolerate.
    fn heal(&mut self) {
        self.healing_from = Some(self.out.now);
        self.out.network.mend_all();
        self.out.are_clients_idle = [false; 2];
        (self.out.arbiter.conditions, self.out.ambushes) = Default::default();
        self.out.disks_us = [DISK_USUAL_US; PLACES_MAX];
        self.wishes
            .iter_mut()
            .for_each(|wish| wish.2 = Wanted::Started);
        let wiped = self.members.iter().position(|member| member.is_wiped);
        self.absent = wiped.or(self.absent.filter(|place| self.can_spare(*place)));
        if self.pair_stays_cut && self.absent.is_none() && self.pair_can_be_cut() {
            for lan in 0..self.out.network.lans {
                for (from, to) in [(0, 1), (1, 0)] {
                    for channel in [Channel::Beats, Channel::Control, Channel::Mirror] {
                        self.out.network.cut(Link { from, to, lan }, channel);
                    }
                }
            }
        } else {
            self.pair_stays_cut = false;
        }
        let (absent, cut) = (self.absent, self.pair_stays_cut);
        self.out.trace.note(
            self.out.now,
            format_args!("HEALING, absent: {absent:?}, pair stays cut: {cut}"),
        );
        for place in 0..self.genesis.places {
            if Some(place) == self.absent {
                self.members[place].crash(true, &mut self.out);
                continue;
            }
            self.thaw(place);
            let has_bad_disk = self.members[place]
                .daemon
                .iter()
                .flat_map(|daemon| &daemon.agents)
                .any(super::agent::Agent::has_failed_disk);
            if has_bad_disk {
                // The disk was replaced or repaired, and the daemon started again.
                self.members[place].crash(false, &mut self.out);
            }
            if !self.members[place].is_up() || self.members[place].is_leaving() {
                let wait = self.out.random.between(0, 1500) * MS;
                self.out
                    .schedule(self.out.now + wait, Event::Deed(Deed::Boot { place }));
            }
        }
    }

    /// True when the cluster can do without `place`: the other server has a whole copy.
    fn can_spare(&self, place: Place) -> bool {
        !holds_copies(place)
            || self.out.oracle.truth.modules.values().all(|record| {
                let other = id(1 - place);
                let is_live = self.members[1 - place].is_up();
                record.in_sync.contains(&other)
                    && (!record.received_only.contains(&other) || is_live)
                    && record.primary.is_some()
            })
    }

    /// Both modules have a copy that can lead without the other one.
    fn pair_can_be_cut(&self) -> bool {
        self.out
            .oracle
            .truth
            .modules
            .values()
            .all(|record| record.received_only.is_empty())
    }

    /// Runs regularly: repeats the wishes, and checks whether all is well. True when the run is over.
    fn on_check(&mut self) -> bool {
        self.ask();
        self.twin
            .take_if(|twin| !twin.step(&mut self.members, &mut self.out));
        self.out.must_check = true;
        self.out.schedule(self.out.now + CHECK_EVERY, Event::Check);
        self.continue_one_way_fault();
        let Some(from) = self.healing_from else {
            return false;
        };
        if self.continue_ups_shutdown() {
            return false;
        }
        let now = self.out.now;
        let is_mute = self.well_since.is_some_and(|(since, acknowledged)| {
            now - since > ANSWERED_WITHIN && self.out.acknowledged == acknowledged
        });
        let missing = match self.missing() {
            None if is_mute && self.can_serve() => Some("no write is acknowledged"),
            missing => missing,
        };
        match (missing, self.well_since) {
            (None, None) => {
                self.well_since = Some((now, self.out.acknowledged));
                false
            }
            (None, Some((since, acknowledged))) => {
                let is_served = self.out.acknowledged > acknowledged || !self.can_serve();
                now - since >= WELL_FOR
                    && is_served
                    && !self.begin_ups_shutdown()
                    && !self.begin_one_way_fault()
                    && !self.kill_one_of_pair()
            }
            (Some(what), _) if is_mute => {
                self.report_not_served(what, now - from);
                true
            }
            (Some(what), _) => {
                self.well_since = None;
                if now - from > HEALED_WITHIN {
                    self.report_not_served(what, now - from);
                }
                false
            }
        }
    }

    /// A healed pair must survive the death of either server, and with a store a blackout after which only one returns. False when this is no pair, or has been shown.
    fn kill_one_of_pair(&mut self) -> bool {
        if self.genesis.pair.is_none() || self.absent.is_some() {
            return false;
        }
        let (place, now) = (self.out.random.pick(&[0, 1]), self.out.now);
        let dies = format_args!("HEALED, and {} loses its power", NAMES[place]);
        self.out.trace.note(now, dies);
        self.members[place].crash(true, &mut self.out);
        let tiebreaker = self.out.oracle.truth.tiebreaker();
        let has_store = tiebreaker.is_some_and(|by| by.kind == TiebreakerKind::Store);
        if has_store && self.out.random.chance(30) {
            let place = 1 - place;
            self.members[place].crash(true, &mut self.out);
            self.out
                .schedule(now + SECOND, Event::Deed(Deed::Boot { place }));
        }
        (self.absent, self.healing_from, self.well_since) = (Some(place), Some(now), None);
        true
    }

    /// True when only the member that stays away has a whole copy. A proposal on its way may have caused that.
    fn is_lost(&self, record: &MirrorRecord) -> bool {
        let absent = self.absent.map(id);
        record.in_sync.iter().all(|server| Some(*server) == absent)
    }

    fn can_serve(&self) -> bool {
        let mut records = self.out.oracle.truth.modules.values();
        records.any(|record| !self.is_lost(record) && !self.out.rules.forbid_start(record))
    }

    fn report_not_served(&mut self, what: &'static str, after_ns: u64) {
        let situation = self.situation();
        self.out.oracle.report(Broken::NotServed {
            what,
            seconds: after_ns / SECOND,
            situation,
        });
    }

    /// The first thing that is still missing from a healed cluster (P5, P7).
    fn missing(&self) -> Option<&'static str> {
        for (module, name) in self.genesis.modules.iter().enumerate() {
            let record = self.out.oracle.truth.modules.get(name)?;
            if self.is_lost(record) || self.out.rules.forbid_start(record) {
                continue;
            }
            let serves = |member: &Member| {
                let now = member.now(&self.out);
                member
                    .daemon
                    .iter()
                    .any(|daemon| daemon.agents.get(module).is_some_and(|a| a.serves(now)))
            };
            if !self.members.iter().any(serves) {
                return Some("nobody serves");
            }
            let is_whole = !self.absent.is_some_and(holds_copies) && !self.pair_stays_cut;
            if is_whole {
                let follows = |member: &Member| {
                    let mut agents = member.daemon.iter().flat_map(|d| d.agents.get(module));
                    agents.any(super::agent::Agent::follows)
                };
                if record.in_sync.len() < 2 {
                    return Some("the secondary is not in sync");
                }
                if !self.members.iter().any(follows) {
                    return Some("nobody follows");
                }
            }
        }
        self.missing_in_pair()
    }

    fn situation(&self) -> String {
        let records = self.out.oracle.truth.modules.values().map(|record| {
            format!(
                "{}: epoch {}, primary {:?}, in sync {:?}, wanted {:?}",
                record.name, record.epoch, record.primary, record.in_sync, record.wanted
            )
        });
        let members = self.members.iter().map(|member| {
            let raft = member
                .daemon
                .as_ref()
                .map(|daemon| format!("{:?} term {}", daemon.raft.role, daemon.raft.term));
            let raft = raft.unwrap_or_default();
            let keepings = member.daemon.iter().flat_map(|daemon| &daemon.keeping);
            let obstacle: String = keepings.flat_map(|k| k.keeper.obstacle()).collect();
            let (name, modules) = (NAMES[member.place], member.modules_shown());
            format!("{name}: {modules} {raft} {obstacle}")
        });
        records.chain(members).collect::<Vec<_>>().join(" | ")
    }
}

fn pairs<'a>(
    links: &'a [Link],
    channels: &'a [Channel],
) -> impl Iterator<Item = (Link, Channel)> + 'a {
    links
        .iter()
        .flat_map(|link| channels.iter().map(|channel| (*link, *channel)))
}
