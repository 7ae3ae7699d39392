//! Which server writes the messages, and which delivers them. No clock and no I/O: the time is an argument.
//!
//! Every console keeps a draft: the committed progress and what it has seen since. When a message is due, the first server that
//! is up commits it, and only then delivers it. The others see the same message fall due. If nobody commits it, they do so in
//! turn. So a dead console is noticed without heartbeats, and an idle cluster commits nothing.

use std::collections::{BTreeMap, BTreeSet};

use api::alerts::Kind;
use api::console::v1::{Event, Overview, Trouble};

use super::isolation::Isolation;
use super::ledger::{GATHER_MS, Ledger, unlisted};
use super::message::{Fact, Message};
use super::progress::{Progress, World};
use crate::channel_states::ChannelFailure;

/// Each server gives the one before it this long to commit what is due.
const COMMIT_PATIENCE_MS: u64 = 20_000;
/// The same for delivering a message.
const DELIVERY_PATIENCE_MS: u64 = 60_000;
/// A server that has been away needs a moment until its picture is true.
const SETTLE_MS: u64 = 3_000;
/// The wait after a failure; for deliveries it doubles.
const RETRY_MS: u64 = 5_000;
const RETRY_MS_MAX: u64 = 5 * 60_000;
/// After so many failures of a message other threads go first, because the receiver may reject only this one.
const BLOCKING_FAILURES_MAX: u32 = 3;
/// Further deliveries wait for a place.
const UNDER_WAY_MAX: usize = 16;
/// The progress is saved after this many events even if none was news, so that nobody has to read far back.
const UNSAVED_EVENTS_MAX: u64 = 500;

/// What the other side said: `Ok` when it has taken the message.
pub(super) type Answer = Result<String, String>;

/// What this server has done about the first message of a channel.
#[derive(Default)]
struct Attempt {
    /// The id of the message, and the settings of the channel.
    about: (String, String),
    since: u64,
    is_under_way: bool,
    failures: u32,
    failed_at: u64,
    /// The id of the later message that is under way in its place.
    overtaker: Option<String>,
    /// The later messages that have failed since its last try. They wait for its next one.
    failed_overtakers: Vec<String>,
}

impl Attempt {
    /// A later message that may go now. Each thread keeps its order.
    fn overtaker_in<'a>(&self, ledger: &'a Ledger, now: u64, turn: u64) -> Option<&'a Message> {
        if self.failures < BLOCKING_FAILURES_MAX {
            return None;
        }
        let mut threads = BTreeSet::new();
        ledger.queue.iter().find(|&message| {
            threads.insert(message.thread.as_str())
                && message.id != self.about.0
                && !self.failed_overtakers.contains(&message.id)
                && now.abs_diff(message.at_unix_ms) >= turn * DELIVERY_PATIENCE_MS
        })
    }

    fn is_due(&self, now: u64, turn: u64) -> bool {
        let wait = ((RETRY_MS / 2) << self.failures.min(16)).min(RETRY_MS_MAX);
        let has_rested = self.failures == 0 || now.abs_diff(self.failed_at) >= wait;
        has_rested && now.abs_diff(self.since) >= turn * DELIVERY_PATIENCE_MS
    }
}

#[derive(Default)]
pub(super) struct Sender {
    draft: Progress,
    saved_event: Option<u64>,
    has_new_settings: bool,
    /// Ids of messages that this server has delivered, and that the committed progress still lists.
    delivered: Vec<String>,
    /// The draft holds the outcome of a delivery, which no other server can know.
    has_outcome: bool,
    connected_since: Option<u64>,
    due_since: Option<u64>,
    proposed_at: Option<u64>,
    lacks_events_since: Option<u64>,
    attempts: BTreeMap<String, Attempt>,
    isolation: Isolation,
}

impl Sender {
    /// Events after this one are wanted by the next step.
    pub(super) fn seen_event(&self) -> Option<u64> {
        self.draft.event
    }

    /// The ledger of a channel that all servers share, and the one of this server alone.
    pub(super) fn ledgers(&self, channel: &str) -> impl Iterator<Item = &Ledger> {
        [
            self.draft.ledgers.get(channel),
            self.isolation.progress.ledgers.get(channel),
        ]
        .into_iter()
        .flatten()
    }

    /// This server or another one has committed `progress`.
    pub(super) fn on_committed(&mut self, progress: Progress) {
        self.saved_event = progress.event;
        self.draft = progress;
        let ledgers = &mut self.draft.ledgers;
        self.delivered
            .retain(|id| ledgers.values_mut().any(|ledger| strike(ledger, id)));
        self.has_outcome = !self.delivered.is_empty();
        (self.has_new_settings, self.due_since, self.proposed_at) = (false, None, None);
    }

    /// Looks at the world, and returns the progress that this server shall commit now. `older` are events that have left the
    /// overview.
    pub(super) fn step(&mut self, world: World<'_>, older: &[Event]) -> Option<Progress> {
        let World { now, overview, .. } = world;
        let newest = overview.events.first().map(|event| event.id);
        let turn = turn_of(overview, "").filter(|_| world.has_daemon && overview.has_majority);
        self.connected_since = turn.and(self.connected_since.or(Some(now)));
        self.isolation.step(world);
        if world.settings.channels.is_empty() {
            self.on_committed(Progress::default());
            self.draft.event = newest;
            return None;
        }
        self.draft.event = self.draft.event.or(newest);
        if !self.is_settled(now) {
            self.due_since = None;
            return None;
        }
        self.has_new_settings |= self.draft.adapt(world);
        let news = self.read_news(world, older);
        let shared = overview.troubles.iter().filter(|trouble| {
            trouble.kind != Kind::NoMajority.name() && trouble.accepted.is_none()
        });
        self.draft
            .observe(world, &shared.cloned().collect::<Vec<Trouble>>(), &news);
        self.propose(world, turn?)
    }

    fn is_settled(&self, now: u64) -> bool {
        self.connected_since
            .is_some_and(|since| now.abs_diff(since) >= SETTLE_MS)
    }

    /// Waits a moment for events that it lacks, and then says how many they are.
    fn read_news(&mut self, world: World<'_>, older: &[Event]) -> Vec<Fact> {
        let seen = self.draft.event.unwrap_or_default();
        let events = older
            .iter()
            .chain(&world.overview.events)
            .filter(|event| event.id > seen);
        let events: BTreeMap<u64, &Event> = events.map(|event| (event.id, event)).collect();
        let newest = events.keys().next_back().copied().unwrap_or(seen);
        let lacking = newest - seen - events.len() as u64;
        if lacking > 0
            && world
                .now
                .abs_diff(*self.lacks_events_since.get_or_insert(world.now))
                < GATHER_MS
        {
            return Vec::new();
        }
        self.lacks_events_since = None;
        self.draft.event = Some(newest);
        let news = events.into_values().filter_map(Fact::of_event);
        news.chain((lacking > 0).then(|| unlisted(lacking, world.now)))
            .collect()
    }

    fn propose(&mut self, world: World<'_>, turn: u64) -> Option<Progress> {
        let mut next = self.draft.clone();
        let is_far_ahead = next.event > self.saved_event.map(|saved| saved + UNSAVED_EVENTS_MAX);
        if !(next.compose(world) || self.has_new_settings || self.has_outcome || is_far_ahead) {
            (self.draft, self.due_since) = (next, None);
            return None;
        }
        let waited = world.now.abs_diff(*self.due_since.get_or_insert(world.now));
        let has_rested = self
            .proposed_at
            .is_none_or(|at| world.now.abs_diff(at) >= RETRY_MS);
        (has_rested && (self.has_outcome || waited >= turn * COMMIT_PATIENCE_MS)).then(|| {
            self.proposed_at = Some(world.now);
            next
        })
    }

    /// The messages to deliver now, with the names of their channels. Each must come back through `on_answer`.
    pub(super) fn deliveries(&mut self, world: World<'_>) -> Vec<(String, Message)> {
        let World {
            now,
            overview,
            settings,
            ..
        } = world;
        let is_settled = self.is_settled(now);
        self.attempts.retain(|name, attempt| {
            attempt.is_under_way
                || settings
                    .channels
                    .iter()
                    .any(|channel| channel.name == *name)
        });
        let under_way = self
            .attempts
            .values()
            .filter(|attempt| attempt.is_under_way)
            .count();
        let mut deliveries = Vec::new();
        for (name, own) in &self.isolation.progress.ledgers {
            let shared = self.draft.ledgers.get(name).filter(|_| is_settled);
            let shared =
                shared.and_then(|ledger| Some((ledger, turn_of(overview, &ledger.carrier)?)));
            let ledgers = || std::iter::once((own, 0)).chain(shared);
            let first = ledgers().find_map(|(ledger, turn)| Some((ledger.queue.front()?, turn)));
            let Some((message, turn)) = first else {
                continue;
            };
            let attempt = self.attempts.entry(name.clone()).or_default();
            if attempt.is_under_way {
                continue;
            }
            let about = (message.id.clone(), own.settings.clone());
            if attempt.about != about {
                *attempt = Attempt {
                    about,
                    since: now,
                    ..Attempt::default()
                };
            }
            let next = if attempt.is_due(now, turn) {
                Some(message)
            } else {
                ledgers().find_map(|(ledger, turn)| attempt.overtaker_in(ledger, now, turn))
            };
            if let Some(next) = next
                && under_way + deliveries.len() < UNDER_WAY_MAX
            {
                attempt.is_under_way = true;
                attempt.overtaker = (next.id != message.id).then(|| next.id.clone());
                deliveries.push((name.clone(), next.clone()));
            }
        }
        deliveries
    }

    /// The delivery that was under way on `channel` has ended.
    pub(super) fn on_answer(&mut self, world: World<'_>, channel: &str, answer: Answer) {
        let Some(attempt) = self.attempts.get_mut(channel) else {
            return;
        };
        attempt.is_under_way = false;
        match (&answer, &attempt.overtaker) {
            (Ok(_), _) => {}
            (Err(_), Some(id)) => attempt.failed_overtakers.push(id.clone()),
            (Err(_), None) => {
                (attempt.failures, attempt.failed_at) = (attempt.failures + 1, world.now);
                attempt.failed_overtakers.clear();
            }
        }
        let id = attempt.overtaker.as_ref().unwrap_or(&attempt.about.0);
        let server = &world.overview.answered_by;
        for (is_shared, progress) in [
            (false, &mut self.isolation.progress),
            (true, &mut self.draft),
        ] {
            let Some(ledger) = progress.ledgers.get_mut(channel) else {
                continue;
            };
            let waits = ledger.queue.iter().any(|message| message.id == *id);
            match &answer {
                Ok(_) if waits => {
                    strike(ledger, id);
                    ledger.carrier.clone_from(server);
                    self.delivered.extend(is_shared.then(|| id.clone()));
                }
                Ok(_) if ledger.failure.is_some() => ledger.failure = None,
                Err(answer) if waits && ledger.failure.is_none() => {
                    ledger.failure = Some(ChannelFailure {
                        since_unix_ms: world.now,
                        answer: answer.clone(),
                        server: server.clone(),
                    });
                }
                Ok(_) | Err(_) => continue,
            }
            self.has_outcome |= is_shared;
        }
    }

    /// A test has gone through, so the channel works again, and what waits need not wait any longer.
    pub(super) fn on_tested(&mut self, channel: &str) {
        if let Some(attempt) = self.attempts.get_mut(channel) {
            attempt.failures = 0;
        }
        if let Some(ledger) = self.isolation.progress.ledgers.get_mut(channel) {
            ledger.failure = None;
        }
        if let Some(ledger) = self.draft.ledgers.get_mut(channel) {
            self.has_outcome |= ledger.failure.take().is_some();
        }
    }
}

/// Takes a delivered message off the queue. True when it was there.
fn strike(ledger: &mut Ledger, id: &str) -> bool {
    let place = ledger.queue.iter().position(|message| message.id == id);
    if place == Some(0) {
        ledger.failure = None;
    }
    place.and_then(|place| ledger.queue.remove(place)).is_some()
}

/// How many servers that are up come before this one: `first`, then the others by number. `None` when it counts as down.
fn turn_of(overview: &Overview, first: &str) -> Option<u64> {
    let mut servers: Vec<_> = overview
        .members
        .iter()
        .filter(|member| !member.is_witness && !member.is_down)
        .collect();
    servers.sort_by_key(|server| (server.name != first, server.id));
    let place = servers
        .iter()
        .position(|server| server.name == overview.answered_by)?;
    Some(place as u64)
}
