//! A primary and its peer: the stream between them, and the proposals that add the peer to the in-sync set and drop it.
//!
//! Each tenure has one such task. Only this task proposes `DropSecondary` (R4) and `AddSecondary` (R10), and only this task tells the
//! mounted copy which record is in force.

mod peer_jobs;
mod scan;

pub(crate) use peer_jobs::PeerJobs;

use consensus::state::command::{AddSecondary, DropSecondary};
use std::sync::Arc;

use anyhow::Context as _;
use consensus::ProposeError;
use consensus::state::{Command, Epoch, MirrorRecord, ModuleName, ServerId};
use fs_mirror::primary::CHANGED_IN_SWITCHOVER;
use fs_mirror::primary::replicator::LossCause;
use fs_mirror::{Hello, PrimaryEvent, PrimaryGroup, Start};
use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::lease_gate::LeaseGate;
use super::pending_add::PendingAdd;
use super::role::Served;
use super::tuning::MirrorTuning;
use crate::agent::PROPOSAL_DEADLINE;
use crate::agent::mirror::copy::disk_failure::DiskFailure;
use crate::agent::mirror::copy::offline_changes::OfflineChanges;
use crate::core::replication::amounts::size;
use crate::core::replication::peer_stream::{ATTACH_RETRY, HANDOVER_DIAL_MAX, PeerStream};
use crate::core::replication::peer_sync::{
    Facts, HOLD_PATIENCE, Move, StreamState, prepares_addition, syncs_before_dropping,
};
use crate::core::replication::resync_progress::Reintegration;
use crate::member::Member;
use crate::shell::blocking::blocking;

/// So many connections are opened ahead of their greetings. Each occupies a thread of the peer until then.
const DIALS_MAX: usize = 16;

/// The parts that one tenure's peer sync works with.
pub(crate) struct PeerSync {
    /// The daemon.
    pub member: Arc<Member>,
    /// The module.
    pub module: ModuleName,
    /// The mounted copy.
    pub primary: Arc<PrimaryGroup>,
    /// Tells when that gets other directories.
    pub served: watch::Receiver<Served>,
    /// Names the LAN of replication.
    pub tuning: MirrorTuning,
    /// The note of a proposed addition.
    pub addition: Arc<PendingAdd>,
    /// Sets the gate.
    pub lease_gate: Arc<LeaseGate>,
    /// Events of the mounted copy.
    pub events: mpsc::UnboundedReceiver<PrimaryEvent>,
    /// Decides when the peer is dialled.
    pub stream: PeerStream,
    /// The start of the tenure, and of the clock of `stream`.
    pub started: Instant,
    /// Failures of the local disk (R11).
    pub disk_failure: DiskFailure,
    /// The history of the stream; empty at first.
    pub told: StreamHistory,
    /// Says if the peer has to set its own files aside; not known at first.
    pub offline_changes: OfflineChanges,
    /// The orders of operators, and the schedules.
    pub jobs: PeerJobs,
    /// The progress that operators see.
    pub reintegration: Arc<Mutex<Reintegration>>,
}

/// The history of the stream, as evidence for proposals.
#[derive(Debug, Default)]
pub(crate) struct StreamHistory {
    /// When and why the stream was last lost.
    lost: Option<(Instant, String)>,
    /// The amount of data that the last resynchronisation moved.
    resynced: Option<String>,
}

impl PeerSync {
    /// Works until this server is not the primary any more, or until the agent ends the task.
    pub(crate) async fn run(mut self) {
        if self.primary.directory_count() == 0 {
            return self.run_without_files().await;
        }
        let mut applied = self.member.consensus.watch();
        let mut fresh = self.member.start_is_applied();
        let mut lease = self.member.consensus.lease().changed();
        let (mut obeyed, mut partner) = (None, None);
        loop {
            applied.borrow_and_update();
            while let Ok(event) = self.events.try_recv() {
                self.on_event(event);
            }
            // Check for fencing first: a session that ended because of it is no reason to go on alone.
            if self.lease_gate.gate.is_fenced() {
                return;
            }
            let Some(record) = self.record() else { return };
            let served = self.served.borrow_and_update().clone();
            if !Arc::ptr_eq(&served.primary, &self.primary) {
                (self.primary, self.jobs.copy) = (served.primary, served.copy);
                (obeyed, partner) = (None, None);
            }
            let is_obeyed = self.obey(&record, &mut obeyed);
            // Streams name a directory by its position, so none may begin before those of the record are mounted.
            let peer = (record.peer_of(self.member.id()))
                .filter(|_| record.directories == *served.directories);
            if std::mem::replace(&mut partner, peer) != peer {
                self.stream.on_new_peer();
                *self.reintegration.lock() = Reintegration::default();
            }
            let is_fresh = *fresh.borrow_and_update();
            let has_lease = *lease.borrow_and_update() > consensus::boot_time();
            if let Some(peer) = peer
                && self
                    .act(
                        &record,
                        peer,
                        self.facts(peer, is_fresh, has_lease, is_obeyed),
                    )
                    .await
            {
                continue;
            }
            let retry_at = match is_obeyed {
                true => peer.and(self.stream.retry_at()),
                false => Some(self.started.elapsed() + ATTACH_RETRY),
            };
            let retry = tokio::time::sleep_until(self.started + retry_at.unwrap_or_default());
            tokio::select! {
                changed = applied.changed() => if changed.is_err() { return },
                changed = self.served.changed() => if changed.is_err() { return },
                changed = fresh.changed() => if changed.is_err() { return },
                changed = lease.changed(), if !has_lease => if changed.is_err() { return },
                event = self.events.recv() => match event {
                    Some(event) => self.on_event(event),
                    None => return,
                },
                order = self.jobs.next() => if let Some(order) = order { self.on_order(order) },
                () = retry, if retry_at.is_some() => {}
            }
        }
    }

    /// There is no stream, and the cluster state adds and drops the peer by itself. Only the end of the task matters.
    async fn run_without_files(self) {
        let mut applied = self.member.consensus.watch();
        while !self.lease_gate.gate.is_fenced() && self.record().is_some() {
            if applied.changed().await.is_err() {
                return;
            }
        }
    }

    fn facts(&self, peer: ServerId, is_fresh: bool, has_lease: bool, is_obeyed: bool) -> Facts {
        Facts {
            me: self.member.id(),
            is_fresh,
            has_lease,
            stream: self.stream.state(),
            addition_open: self.addition.epoch(),
            peer_is_down: self.counts_as_down(peer),
            may_begin_identical: self.stream.may_begin_identical(self.started.elapsed()),
            is_obeyed,
            has_failed_disk: self.disk_failure.is_noted() || self.primary.is_doubted(),
        }
    }

    /// Carries out the move that is due; false when there is none.
    async fn act(&mut self, record: &MirrorRecord, peer: ServerId, facts: Facts) -> bool {
        if facts.stream == StreamState::CaughtUp && record.in_sync.contains(&peer) {
            self.primary.set_equal();
            self.offline_changes.settle();
            self.reintegration
                .lock()
                .look(self.primary.progress(), true);
        }
        if self.do_duties(record, peer, facts).await {
            return true;
        }
        match self.stream.due_move(self.started.elapsed(), record, facts) {
            Move::Attach { .. } if self.jobs.rests() => return false,
            Move::Attach { identical } => self.attach(record, peer, identical).await,
            Move::DropPeer => self.drop_peer(record, peer).await,
            Move::AddPeer => self.add_peer(record, peer).await,
            Move::Wait => return false,
        }
        true
    }

    /// The record, as long as this server is its primary.
    fn record(&self) -> Option<MirrorRecord> {
        let state = self.member.consensus.state();
        let record = state.modules.get(&self.module)?;
        (record.primary == Some(self.member.id())).then(|| record.clone())
    }

    fn counts_as_down(&self, server: ServerId) -> bool {
        let state = self.member.consensus.state();
        state
            .members
            .get(&server)
            .is_none_or(|member| member.is_down)
    }

    /// Tells the mounted copy which record is in force; false when the task has to try again.
    fn obey(&self, record: &MirrorRecord, obeyed: &mut Option<Epoch>) -> bool {
        if *obeyed == Some(record.epoch) {
            return true;
        }
        let counts_peer = self.lease_gate.standing().counts_peer(record);
        let epoch = fs_mirror::Epoch(record.epoch.0);
        let set = tokio::task::block_in_place(|| self.primary.set_record(epoch, counts_peer));
        match set {
            Ok(()) => *obeyed = Some(record.epoch),
            Err(error) => {
                let is_of_disk = error.is_disk_failure();
                let error = format!("{:#}", anyhow::Error::new(error));
                tracing::error!(module = %self.module, error, "failed to adopt epoch {}", record.epoch);
                if is_of_disk {
                    self.disk_failure
                        .note(format!("adopt epoch {}: {error}", record.epoch));
                }
            }
        }
        *obeyed == Some(record.epoch)
    }

    fn on_event(&mut self, event: PrimaryEvent) {
        match event {
            PrimaryEvent::SessionLost { session, cause } => {
                if matches!(cause, LossCause::Abandoned(CHANGED_IN_SWITCHOVER)) {
                    self.offline_changes.keep_differing();
                }
                if let Some(wait) = self.stream.on_lost(self.started.elapsed(), session) {
                    self.primary.end_session();
                    self.reintegration.lock().on_lost(self.primary.progress());
                    let losses = self.stream.losses();
                    tracing::info!(module = %self.module, %cause, losses, ?wait, "the stream to the secondary ended");
                    self.told.lost = Some((Instant::now(), cause.to_string()));
                }
            }
            PrimaryEvent::Resynced {
                session,
                bytes_total,
                bytes_sent,
                took,
            } => {
                tracing::info!(module = %self.module, bytes_total, bytes_sent, ?took, "the secondary has caught up");
                let scope = match self.primary.progress().is_from_journals {
                    true => "the changes in the journals were compared",
                    false => "every directory listed, every block compared",
                };
                self.told.resynced = Some(format!(
                    "{scope}, in lock-step; {} of {} were sent, in {:.1} s",
                    size(bytes_sent),
                    size(bytes_total),
                    took.as_secs_f64()
                ));
                self.stream.on_caught_up(session);
            }
            // Other tasks handle these events, because this one may be waiting for the log.
            PrimaryEvent::LinkQuiet { .. }
            | PrimaryEvent::LocalDiskFailed { .. }
            | PrimaryEvent::MountLost => {}
        }
    }

    /// Starts a session. With `in_sync` the peer counts at once, because a switchover left both copies equal. Otherwise the session begins
    /// with a resync.
    async fn attach(&mut self, record: &MirrorRecord, peer: ServerId, in_sync: bool) {
        if !in_sync && self.offline_changes.is_looking() {
            self.reintegration.lock().begin();
        }
        if !in_sync
            && !self
                .offline_changes
                .peer_keeps_its_own(&self.member, record, peer)
                .await
        {
            return;
        }
        let id = self.member.next_session();
        let start = if in_sync {
            Start::Identical
        } else {
            Start::Compare
        };
        let hello = greeting(self.member.id(), record, peer, id, start);
        match self.dial_and_greet(peer, hello).await {
            Ok(()) => {
                tracing::info!(module = %self.module, peer = peer.0, in_sync, "attached the secondary");
                self.stream.on_attached(id, in_sync);
                if !in_sync {
                    self.reintegration.lock().on_attached();
                }
            }
            Err(error) => {
                tracing::debug!(module = %self.module, %error, "server {peer} did not accept the stream");
            }
        }
    }

    async fn dial_and_greet(&self, peer: ServerId, hello: Hello) -> anyhow::Result<()> {
        let (member, lan) = (Arc::clone(&self.member), self.tuning.lan());
        let dial = move |_| {
            let member = Arc::clone(&member);
            tokio::spawn(async move { member.dial_mirror(peer, lan).await })
        };
        let directories = stream::iter(0..self.primary.directory_count());
        let mut links = directories.map(dial).buffered(DIALS_MAX);
        let mut first = if hello.start == Start::Identical {
            tokio::time::timeout_at(self.started + HANDOVER_DIAL_MAX, links.next()).await?
        } else {
            links.next().await
        };
        let runtime = tokio::runtime::Handle::current();
        let next_link = move || {
            let dialled = first.take().or_else(|| runtime.block_on(links.next()));
            Ok(dialled.context("a directory has no connection")???)
        };
        let primary = Arc::clone(&self.primary);
        blocking(move || primary.attach(next_link, &hello)).await
    }

    async fn drop_peer(&self, record: &MirrorRecord, peer: ServerId) {
        let evidence = match self.stream.state() {
            StreamState::Down => self.how_lost(),
            StreamState::Attached | StreamState::CaughtUp => {
                "the addition of the secondary is cancelled: it is stopped, or counts as down"
                    .to_owned()
            }
        };
        self.drop_peer_because(record, peer, &evidence).await;
    }

    /// Proposes to drop the peer. Waiting writes stay unacknowledged until this server has applied that (R4). The task repeats the proposal
    /// until it has applied a newer record; Raft orders the drop against a promotion of the peer.
    ///
    /// A copy that leads with writes that it had only received is synced to disk before the other copy stops counting (R16).
    async fn drop_peer_because(&self, record: &MirrorRecord, peer: ServerId, evidence: &str) {
        if syncs_before_dropping(record, self.member.id()) && !self.sync_copy().await {
            return self.wait_for_news(record).await;
        }
        if self.lease_gate.gate.is_fenced() {
            return;
        }
        let command = Command::DropSecondary(DropSecondary {
            module: self.module.clone(),
            epoch: record.epoch,
            primary: self.member.id(),
            server: peer,
        });
        self.propose(command, evidence).await;
        self.wait_for_news(record).await;
    }

    /// Syncs the copy. False when the disk failed, now or earlier; the agent is notified of that, too.
    async fn sync_copy(&self) -> bool {
        let primary = Arc::clone(&self.primary);
        let synced = tokio::task::spawn_blocking(move || primary.sync()).await;
        let synced = synced
            .map_err(anyhow::Error::new)
            .and_then(|synced| synced.map_err(anyhow::Error::new));
        if let Err(error) = &synced {
            let error = format!("{error:#}");
            tracing::error!(module = %self.module, error, "could not sync the received writes to the disk");
        }
        synced.is_ok() && !self.disk_failure.is_noted()
    }

    /// Why the stream is down, and how long writers had waited when this primary proposed to go on alone.
    fn how_lost(&self) -> String {
        match &self.told.lost {
            Some((at, cause)) => format!(
                "the stream to the secondary is down: {cause}; no write was acknowledged for {} ms until this was proposed",
                at.elapsed().as_millis()
            ),
            None => "the stream to the secondary is down".to_owned(),
        }
    }

    /// Proposes to add the peer (R10). Before that the note is durable and the gate obeys both records (R6).
    async fn add_peer(&self, record: &MirrorRecord, peer: ServerId) {
        if prepares_addition(record, self.addition.epoch()) && !self.prepare_addition(record).await
        {
            return;
        }
        let command = Command::AddSecondary(AddSecondary {
            module: self.module.clone(),
            epoch: record.epoch,
            primary: self.member.id(),
            server: peer,
        });
        let evidence = self
            .told
            .resynced
            .as_deref()
            .unwrap_or("the copies are in lock-step");
        self.propose(command, evidence).await;
        self.wait_for_news(record).await;
    }

    /// Reaches lock-step, writes the durable note and sets the gate for both records.
    async fn prepare_addition(&self, record: &MirrorRecord) -> bool {
        let primary = Arc::clone(&self.primary);
        let held =
            tokio::task::spawn_blocking(move || primary.hold_for_addition(HOLD_PATIENCE)).await;
        let hold = match held
            .map_err(anyhow::Error::new)
            .and_then(|held| held.map_err(anyhow::Error::new))
        {
            Ok(hold) => hold,
            Err(error) => {
                tracing::warn!(module = %self.module, %error, "the secondary did not reach lock-step: not adding it yet");
                self.wait_for_news(record).await;
                return false;
            }
        };
        let noted = tokio::task::block_in_place(|| self.addition.open(record.epoch));
        if let Err(error) = noted {
            // No proposal was made and no note is open, so no record would ever release the held writes.
            self.primary.abandon_addition(hold);
            tracing::error!(module = %self.module, %error, "the resync cannot complete, because this server cannot write to its state directory; check that disk with `skcli cluster check`");
            self.wait_for_news(record).await;
            return false;
        }
        self.lease_gate.adjust(&self.member.consensus.lease());
        self.lease_gate.adjusted.notify_one();
        true
    }

    async fn propose(&self, command: Command, evidence: &str) {
        let proposal = self.member.proposal(command, evidence);
        match self
            .member
            .consensus
            .propose(proposal, PROPOSAL_DEADLINE)
            .await
        {
            Ok(_) => {}
            Err(ProposeError::Rejected(rejection)) => {
                tracing::info!(module = %self.module, %rejection, "refused");
            }
            Err(error) => {
                tracing::warn!(module = %self.module, %error, "proposal not committed yet")
            }
        }
    }

    /// Waits a moment until this server has applied the record that was committed, or that caused the refusal.
    async fn wait_for_news(&self, record: &MirrorRecord) {
        let mut applied = self.member.consensus.watch();
        let is_newer = |applied: &consensus::Applied| {
            let current = applied.state.modules.get(&self.module);
            current.map(|current| current.epoch) != Some(record.epoch)
        };
        let news = tokio::time::timeout(ATTACH_RETRY, applied.wait_for(is_newer)).await;
        if news.is_err() {
            tracing::debug!(module = %self.module, "no newer record yet");
        }
    }
}

/// How the primary of `record` greets `peer`.
pub(super) fn greeting(
    me: ServerId,
    record: &MirrorRecord,
    peer: ServerId,
    session: u64,
    start: Start,
) -> Hello {
    Hello {
        module: record.name.to_string(),
        from: me.0,
        to: peer.0,
        epoch: fs_mirror::Epoch(record.epoch.0),
        session,
        start,
    }
}
