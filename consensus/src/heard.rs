//! When each member was last heard, per LAN; connections prefer fresh LANs, and operators see the ages.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::clock;
use crate::liveness::BootTime;
use crate::position::LogPosition;
use crate::state::ServerId;

/// The last signs of life (heartbeats received and answered), and the members that the others say they hear.
pub(crate) struct Heard {
    last: Mutex<BTreeMap<(ServerId, usize), BootTime>>,
    /// The last heartbeat from each member, which shows that it can call this one.
    calls: Mutex<BTreeMap<ServerId, BootTime>>,
    /// The last response from each member, which shows that this one can call it.
    responses: Mutex<BTreeMap<ServerId, BootTime>>,
    /// Of the newest heartbeat that was answered.
    round_trips: Mutex<BTreeMap<(ServerId, usize), Duration>>,
    reports: Mutex<BTreeMap<ServerId, BTreeSet<ServerId>>>,
    /// The end of the log that each member has reported as being on its disk, in any of its runs.
    durable: Mutex<BTreeMap<ServerId, LogPosition>>,
    /// The members that say that this one was removed from the cluster.
    removers: watch::Sender<BTreeSet<ServerId>>,
    fresh: Duration,
}

impl Heard {
    /// `fresh`: how long after a sign of life a LAN counts as alive.
    pub(crate) fn new(fresh: Duration) -> Heard {
        Heard {
            last: Mutex::default(),
            calls: Mutex::default(),
            responses: Mutex::default(),
            round_trips: Mutex::default(),
            reports: Mutex::default(),
            durable: Mutex::default(),
            removers: watch::Sender::default(),
            fresh,
        }
    }

    /// Notes a heartbeat of `server`.
    pub(crate) fn note_call(&self, server: ServerId, lan: usize, at: BootTime) {
        self.last.lock().insert((server, lan), at);
        self.calls.lock().insert(server, at);
    }

    /// Notes a response of `server` to a heartbeat.
    pub(crate) fn note_response(&self, server: ServerId, lan: usize, at: BootTime) {
        self.last.lock().insert((server, lan), at);
        self.responses.lock().insert(server, at);
    }

    /// Time since the last heartbeat of `server`.
    pub(crate) fn call_age(&self, server: ServerId) -> Option<Duration> {
        self.calls.lock().get(&server).copied().map(clock::since)
    }

    /// Time since `server` last responded to a heartbeat.
    pub(crate) fn response_age(&self, server: ServerId) -> Option<Duration> {
        self.responses
            .lock()
            .get(&server)
            .copied()
            .map(clock::since)
    }

    /// True when `server` has responded a moment ago.
    pub(crate) fn responds(&self, server: ServerId) -> bool {
        self.response_age(server)
            .is_some_and(|age| age <= self.fresh)
    }

    /// Notes that `server` has answered the heartbeat that was `sent` then.
    pub(crate) fn note_round_trip(&self, server: ServerId, lan: usize, sent: BootTime) {
        let took = clock::since(sent);
        self.round_trips.lock().insert((server, lan), took);
    }

    /// For each member, the shortest among the LANs on which it is heard.
    pub(crate) fn round_trips(&self) -> BTreeMap<ServerId, Duration> {
        let all = self.round_trips.lock().clone();
        let mut shortest = BTreeMap::new();
        for ((server, lan), took) in all {
            if self.is_fresh(server, lan) {
                let least = shortest.entry(server).or_insert(took);
                *least = took.min(*least);
            }
        }
        shortest
    }

    /// Notes that `server` says that this member was removed from the cluster for good. True when it says so for the first time.
    pub(crate) fn note_remover(&self, server: ServerId) -> bool {
        self.removers
            .send_if_modified(|removers| removers.insert(server))
    }

    /// Notes that `server` has the log up to `end` on disk.
    pub(crate) fn note_durable(&self, server: ServerId, end: LogPosition) {
        let mut durable = self.durable.lock();
        let latest = durable.entry(server).or_default();
        *latest = end.max(*latest);
    }

    /// Notes that `server` has given up its log.
    pub(crate) fn forget_durable(&self, server: ServerId) {
        self.durable.lock().remove(&server);
    }

    /// The end of the log that `server` has reported; zero when it has not been heard since this start.
    pub(crate) fn durable(&self, server: ServerId) -> LogPosition {
        self.durable
            .lock()
            .get(&server)
            .copied()
            .unwrap_or_default()
    }

    /// The members that say that this one was removed.
    pub(crate) fn removers(&self) -> BTreeSet<ServerId> {
        self.removers.borrow().clone()
    }

    /// Every change of [`Heard::removers`].
    pub(crate) fn watch_removers(&self) -> watch::Receiver<BTreeSet<ServerId>> {
        self.removers.subscribe()
    }

    /// Notes that `server` says that it hears `hears`.
    pub(crate) fn note_report(&self, server: ServerId, hears: BTreeSet<ServerId>) {
        self.reports.lock().insert(server, hears);
    }

    /// The members that `server` says it hears; none when it has not been heard itself lately.
    pub(crate) fn report(&self, server: ServerId) -> BTreeSet<ServerId> {
        if self.is_fresh_any(server) {
            self.reports
                .lock()
                .get(&server)
                .cloned()
                .unwrap_or_default()
        } else {
            BTreeSet::new()
        }
    }

    pub(crate) fn is_fresh(&self, server: ServerId, lan: usize) -> bool {
        self.age(server, lan).is_some_and(|age| age <= self.fresh)
    }

    pub(crate) fn is_fresh_any(&self, server: ServerId) -> bool {
        self.age_any(server).is_some_and(|age| age <= self.fresh)
    }

    /// Time since `server` was last heard on `lan`; `None` when it never was.
    pub(crate) fn age(&self, server: ServerId, lan: usize) -> Option<Duration> {
        let last = self.last.lock().get(&(server, lan)).copied()?;
        Some(clock::since(last))
    }

    /// Time since the last contact with `server`, or with a member that reported contact with it and can relay proposals.
    pub(crate) fn age_with_relays(&self, server: ServerId) -> Option<Duration> {
        let reports = self.reports.lock();
        let relays = reports.iter().filter(|(_, hears)| hears.contains(&server));
        relays
            .map(|(relay, _)| *relay)
            .chain([server])
            .filter_map(|member| self.age_any(member))
            .min()
    }

    /// Time since `server` was last heard on any LAN.
    pub(crate) fn age_any(&self, server: ServerId) -> Option<Duration> {
        let last = self.last.lock();
        let heard = last
            .range((server, 0)..=(server, usize::MAX))
            .map(|(_, at)| *at)
            .max()?;
        Some(clock::since(heard))
    }
}
