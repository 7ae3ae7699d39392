//! The network part of liveness: sends and answers heartbeats, publishes the lease, and declares silent members (rule R7).
//!
//! Heartbeats and checks have a thread of their own, so that a busy daemon does not look dead. The cores decide. They sit behind one lock
//! that is held only briefly, because an answer must not wait for a queue.

mod beats;
mod declare;
mod keeping;
mod lease;
mod listen;
mod pulses;
mod stances;

use std::io;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{Instant, sleep_until};

pub(crate) use beats::Beats;
pub(crate) use declare::declare;
pub use keeping::Arbiter;
pub(crate) use keeping::Keeping;
pub use lease::Lease;
pub(crate) use lease::{LeasePublisher, Terms};
pub(crate) use listen::HeartbeatService;
pub use pulses::Pulse;
pub(crate) use stances::newest_lineage;

use crate::clock;
use crate::heard::Heard;
use crate::liveness::{
    BootTime, Heartbeat, HeartbeatVerdict, LeaseHolder, RunTime, Sighting, Timing, VoteKeeper,
    VoteNote, Watcher, WatcherAction,
};
use crate::raft::log::LogMarks;
use crate::raft::machine::Applied;
use crate::state::{ClusterState, Command, Incarnation, ServerId};

/// Opinions that wait to be proposed; the voter forms one that does not fit again 200 ms later.
const ACTIONS_MAX: usize = 64;

/// The cores and the state that they read.
pub(crate) struct Liveness {
    applied: watch::Receiver<Applied>,
    heard: Arc<Heard>,
    log: Arc<LogMarks>,
    cores: Mutex<Cores>,
    /// Wakes the task of the keeper while that is idle.
    keeper_woken: Notify,
    /// Makes the next heartbeat leave immediately.
    beat_wanted: Notify,
    /// Wakes those that wait for a response to a heartbeat.
    responded: Notify,
    /// Closes the open connections of heartbeats.
    reconnect: Notify,
    /// Changes whenever the keeper has decided something.
    pub(crate) kept: watch::Sender<()>,
    /// Why the task of the keeper has ended.
    pub(crate) failure: watch::Sender<Option<String>>,
    pub(crate) pulses: pulses::Pulses,
    /// A voter that knows another machine under the number of this member.
    pub(crate) superseded: watch::Sender<Option<ServerId>>,
}

struct Cores {
    watcher: Watcher,
    holder: LeaseHolder,
    keeper: VoteKeeper,
    lease: LeasePublisher,
    /// The index up to which the watcher knows the applied state.
    told: Option<u64>,
}

impl Liveness {
    pub(crate) fn new(
        profile: Timing,
        me: ServerId,
        incarnation: Incarnation,
        applied: watch::Receiver<Applied>,
        heard: Arc<Heard>,
        log: Arc<LogMarks>,
        note: VoteNote,
    ) -> (Arc<Liveness>, Lease) {
        let (publisher, lease) = LeasePublisher::new(profile.lease_ns);
        let cores = Cores {
            watcher: Watcher::new(profile, me, incarnation, clock::now()),
            holder: LeaseHolder::new(profile, me, incarnation),
            keeper: VoteKeeper::new(profile, me, incarnation, rand::random(), note, clock::now()),
            lease: publisher,
            told: None,
        };
        (
            Arc::new(Liveness {
                applied,
                heard,
                log,
                cores: Mutex::new(cores),
                keeper_woken: Notify::new(),
                beat_wanted: Notify::new(),
                responded: Notify::new(),
                reconnect: Notify::new(),
                kept: watch::Sender::default(),
                failure: watch::Sender::default(),
                pulses: pulses::Pulses::default(),
                superseded: watch::Sender::default(),
            }),
            lease,
        )
    }

    /// A voter's answer to a heartbeat. The watcher first takes over the applied state, because a grant must not be older than the record.
    pub(crate) fn on_heartbeat(&self, heartbeat: &Heartbeat) -> (HeartbeatVerdict, RunTime) {
        let mut cores = self.cores.lock();
        cores.catch_up(self);
        let now = clock::now();
        self.heard.note_call(heartbeat.from, heartbeat.lan, now);
        let verdict = cores.watcher.on_heartbeat(heartbeat, now);
        (verdict, cores.watcher.committed_run(heartbeat.from))
    }

    pub(crate) fn sighting(&self, server: ServerId) -> Sighting {
        let mut cores = self.cores.lock();
        cores.catch_up(self);
        cores.watcher.sighting(server, clock::now())
    }

    /// Lets `act` use the keeper, which knows the applied state and the log by then.
    pub(crate) fn with_keeper<T>(&self, act: impl FnOnce(&mut VoteKeeper) -> T) -> T {
        let mut cores = self.cores.lock();
        cores.catch_up(self);
        let result = act(&mut cores.keeper);
        if !cores.keeper.is_idle() {
            self.keeper_woken.notify_one();
        }
        result
    }

    pub(crate) fn on_superseded(&self, voter: ServerId) {
        self.superseded.send_replace(Some(voter));
    }

    /// Notes that `voter` answered the heartbeat sent at `sent`, and granted `lease_ns` or nothing.
    pub(crate) fn on_answer(
        &self,
        voter: ServerId,
        lan: usize,
        sent: BootTime,
        lease_ns: Option<u64>,
    ) {
        self.heard.note_round_trip(voter, lan, sent);
        let mut cores = self.cores.lock();
        let state = cores.catch_up(self);
        let now = clock::now();
        self.heard.note_response(voter, lan, now);
        cores.watcher.on_response(voter, now);
        cores.holder.on_answer(voter, sent, lease_ns, now);
        cores.publish_lease(&state, now);
        self.responded.notify_waiters();
    }

    /// Returns when the keeper lets this leader append `command`, which has just arrived. The caller sets the deadline.
    pub(crate) async fn await_right_to_append(&self, command: &Command) {
        let arrived = clock::now();
        let may_append = || self.cores.lock().keeper.may_append(command, arrived);
        if may_append() {
            return;
        }
        let mut kept = self.kept.subscribe();
        self.beat_wanted.notify_one();
        loop {
            let responded = self.responded.notified();
            if may_append() {
                return;
            }
            tokio::select! {
                () = responded => {}
                // The sender lives as long as `self`.
                _ = kept.changed() => {}
            }
        }
    }

    /// Notes that `voter` says that this member was removed from the cluster.
    pub(crate) fn on_removed(&self, voter: ServerId) {
        if self.heard.note_remover(voter) {
            // The daemon warns unless an operator asked this member to leave.
            tracing::info!(%voter, "a voter reports that this member was permanently removed from the cluster");
        }
    }

    /// Returns the proposals to make, and the pause until the next check.
    fn look(&self) -> (Vec<WatcherAction>, Duration) {
        let mut cores = self.cores.lock();
        let state = cores.catch_up(self);
        let now = clock::now();
        // Publish here as well: a sole voter grants itself, and a new record or configuration can begin or end a lease without any answer.
        cores.publish_lease(&state, now);
        let age_ns = |voter| u64::try_from(self.heard.age_with_relays(voter)?.as_nanos()).ok();
        cores.watcher.check_quorum(&state, age_ns, now);
        let actions = cores.watcher.on_tick(now);
        (actions, Duration::from_nanos(cores.watcher.look_ns()))
    }
}

impl Cores {
    fn catch_up(&mut self, liveness: &Liveness) -> Arc<ClusterState> {
        self.keeper.on_change_logged(liveness.log.change_index());
        let applied = liveness.applied.borrow();
        if self.told != Some(applied.position.index) {
            self.told = Some(applied.position.index);
            self.watcher.on_applied(&applied.state, clock::now());
            self.keeper
                .on_applied(&applied.state, applied.position.index);
        }
        applied.state.clone()
    }

    fn publish_lease(&mut self, state: &ClusterState, now: BootTime) {
        self.holder.count_third_vote(self.keeper.lends_lease(now));
        self.lease.publish(Terms {
            until: self.holder.valid_until(state, now).unwrap_or_default(),
            heard_at: self.holder.heard_at(state, now).unwrap_or_default(),
            length_ns: self.holder.length_ns(state),
        });
    }
}

/// The thread that sends heartbeats and checks for silent members.
pub(crate) struct LivenessThread {
    stop: watch::Sender<bool>,
    thread: JoinHandle<()>,
}

impl LivenessThread {
    /// Starts the thread; the receiver gets the opinions to propose.
    pub(crate) fn start(
        beats: Beats,
    ) -> io::Result<(LivenessThread, mpsc::Receiver<WatcherAction>)> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let (stop, mut stopped) = watch::channel(false);
        let (actions, to_propose) = mpsc::channel(ACTIONS_MAX);
        let thread = thread::Builder::new()
            .name("liveness".into())
            .spawn(move || {
                runtime.block_on(async {
                    let liveness = beats.liveness().clone();
                    tokio::select! {
                        () = beats.run() => {}
                        () = look_regularly(liveness, actions) => {}
                        // This also ends when the handle was dropped without stopping.
                        _ = stopped.wait_for(|is_stopped| *is_stopped) => {}
                    }
                });
            })?;
        Ok((LivenessThread { stop, thread }, to_propose))
    }

    /// Stops sending and waits for the thread.
    pub(crate) fn stop(self) {
        self.stop.send_replace(true);
        if self.thread.join().is_err() {
            tracing::error!("liveness thread panicked");
        }
    }
}

async fn look_regularly(liveness: Arc<Liveness>, actions: mpsc::Sender<WatcherAction>) {
    loop {
        let began = Instant::now();
        let (to_propose, look_again_after) = liveness.look();
        for action in to_propose {
            // When the queue is full or closed, the watcher forms the opinion again.
            let _ = actions.try_send(action);
        }
        sleep_until(began + look_again_after).await;
    }
}
