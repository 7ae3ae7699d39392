//! The handle through which the node uses consensus.

mod pair;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::Fatal;
use openraft::{EmptyNode, Instant as _};
use parking_lot::Mutex;
use store::{BindError, OpenError, Store, StoreHistory, StoreIdentity};
use thiserror::Error;
use tokio::sync::watch;
use tokio::task::{JoinError, JoinHandle, spawn, spawn_blocking};
use tokio::time::{Instant, sleep};
use tonic::service::Routes;

pub use pair::{SeizeError, ThirdVoteStatus};

use crate::admission::Admission;
use crate::heard::Heard;
use crate::liveness::{Sighting, Timing, VoteKeeper};
use crate::liveness_shell::{
    Arbiter, Beats, HeartbeatService, Keeping, Lease, Liveness, LivenessThread, Pulse, declare,
    newest_lineage,
};
use crate::position::LogPosition;
use crate::proto::heartbeats_server::HeartbeatsServer;
use crate::proto::proposals_server::ProposalsServer;
use crate::proto::raft_server::RaftServer;
use crate::raft::config::{SILENCE_HEARTBEATS, raft_config};
use crate::raft::dial::{AddressBook, Dialer, Links};
use crate::raft::flusher::Flusher;
use crate::raft::fork::open_note;
use crate::raft::guard::Guard;
use crate::raft::leadership::{hand_over, replace_lost_leader};
use crate::raft::log::{RaftLog, SnapshotStore};
use crate::raft::machine::{Applied, Machine};
use crate::raft::membership::maintain;
use crate::raft::network::{MESSAGE_BYTES_MAX, Network};
use crate::raft::proposals::{ProposalService, ProposeError, Proposer, ReadError};
use crate::raft::recent::Recent;
use crate::raft::service::RaftService;
use crate::raft::third_voter::ThirdVoter;
use crate::raft::types::Raft;
use crate::state::{Accepted, ClusterState, Incarnation, ModuleName, Proposal, ServerId};

/// How long the first server waits to become leader of its own group.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(10);

/// Pause between two checks whether the others still count the vote of a removed member.
const VOTE_LOOK_INTERVAL: Duration = Duration::from_millis(50);

/// The settings of consensus.
#[derive(Clone)]
pub struct Options {
    /// This member.
    pub me: ServerId,
    /// Random id of the cluster: the store is bound to it and to `me` (rule R12).
    pub cluster: [u8; 16],
    /// Says if this member has just received its identity, or has run before.
    pub origin: StoreHistory,
    /// Directory of the store.
    pub dir: PathBuf,
    /// Opens connections to other members.
    pub dialer: Arc<dyn Dialer>,
    /// Reaches the tie-breaker of a pair.
    pub arbiter: Arc<dyn Arbiter>,
    /// The number of this start, larger than any before.
    pub incarnation: Incarnation,
    /// Addresses of members known from joining, used until the cluster state has arrived.
    pub known: BTreeMap<ServerId, Vec<SocketAddr>>,
    /// The lease time `L` of the cluster's profile in milliseconds; modules lower it for their servers.
    pub lease_ms: u64,
    /// How far the log of this member reached, as other members remember it ([`Consensus::remembered`]); zero when none does.
    pub remembered: LogPosition,
    /// The [stances](Consensus::stance) of the members that have just answered. A log that has to yield is given up only if the one that
    /// stays is among them, because it may be gone (R21).
    pub stances: Vec<Vec<u8>>,
    /// The modules in which this server has acknowledged nothing alone. Their copies have not diverged if it gives up its log.
    pub unchanged: BTreeSet<ModuleName>,
    /// True when this member may take part at once. Otherwise it does not vote, append, grant leases or send heartbeats before
    /// [`Consensus::admit`].
    pub is_admitted: bool,
}

/// Why consensus did not start.
#[derive(Debug, Error)]
pub enum StartError {
    /// The store cannot be opened.
    #[error("open consensus store")]
    Open(#[from] OpenError),
    /// The store belongs to another member.
    #[error("bind consensus store")]
    Bind(#[from] BindError),
    /// The store is older than what this member has acknowledged, because it was restored from a copy.
    #[error(
        "the log ends at {found}, but this member held it up to {remembered}: its state directory was \
         restored from an old copy, and a voter that forgot what it acknowledged must not vote again"
    )]
    Restored {
        /// Where the log ends.
        found: LogPosition,
        /// The end that the others remember.
        remembered: LogPosition,
    },
    /// The log cannot be read.
    #[error("read raft log")]
    Log(#[source] io::Error),
    /// A thread could not be started.
    #[error("start thread")]
    Thread(#[source] io::Error),
    /// Raft could not recover.
    #[error("start raft")]
    Raft(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// Why the cluster could not be created.
#[derive(Debug, Error)]
pub enum BootstrapError {
    /// This server belongs to a cluster already.
    #[error("this server belongs to a cluster already")]
    AlreadyMember,
    /// Raft refused to start the group.
    #[error("form raft group")]
    Raft(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The group of one did not elect its only voter in time.
    #[error("this server did not become leader of its own group within {BOOTSTRAP_TIMEOUT:?}")]
    NoLeader,
    /// The first entry was not accepted.
    #[error("commit first entry")]
    Propose(#[from] ProposeError),
}

/// The state for operators. It is this member's view, not a decision.
#[derive(Debug, Clone)]
pub struct Status {
    /// The leader, as this member knows it. A leader that has lost its quorum goes on calling itself leader: see `last_quorum_age`.
    pub leader: Option<ServerId>,
    /// Raft term.
    pub term: u64,
    /// Index of the last entry applied here.
    pub applied_index: u64,
    /// The state after that entry.
    pub state: Arc<ClusterState>,
    /// On the leader: the time since a quorum last acknowledged it.
    pub last_quorum_age: Option<Duration>,
    /// The voters of Raft's committed configuration; while it changes, the members that vote before and after. It follows the cluster state
    /// with some delay.
    pub voters: BTreeSet<ServerId>,
    /// The sets of which Raft needs a majority each; more than one while the configuration changes.
    pub configurations: Vec<BTreeSet<ServerId>>,
    /// True when Raft's newest configuration known here, committed or not, counts the vote of this member.
    pub votes: bool,
    /// The members that say that this one was removed from the cluster for good.
    pub removed_by: BTreeSet<ServerId>,
    /// How often this member has asked for an election since this start, because the leader was lost.
    pub elections_asked: u64,
    /// The time since each other member was heard, per LAN; `None`: never since this start.
    pub heard: BTreeMap<(ServerId, usize), Option<Duration>>,
}

/// The running consensus. Clones are cheap.
#[derive(Clone)]
pub struct Consensus {
    inner: Arc<ConsensusInner>,
}

struct ConsensusInner {
    me: ServerId,
    raft: Raft,
    applied: watch::Receiver<Applied>,
    proposer: Proposer,
    guard: Guard,
    liveness: Arc<Liveness>,
    lease: Lease,
    heard: Arc<Heard>,
    admission: Arc<Admission>,
    log: RaftLog,
    elections_asked: Arc<AtomicU64>,
    running: Mutex<Option<RunningTasks>>,
}

/// The tasks and the thread that a shutdown ends.
struct RunningTasks {
    tasks: Vec<JoinHandle<()>>,
    thread: LivenessThread,
}

impl RunningTasks {
    /// Ends them all; blocks until the liveness thread has ended, at its next await.
    fn stop(self) {
        self.tasks.iter().for_each(JoinHandle::abort);
        self.thread.stop();
    }
}

/// The outcome of a proposal, and a state that contains it if it was applied here in time.
type Committed = (Accepted, Option<Arc<ClusterState>>);

// Calls with many callers return boxed futures. The compiler would otherwise prove openraft's futures `Send` again for each caller.
impl Consensus {
    /// Opens the store, recovers the state and takes part.
    ///
    /// # Errors
    /// [`StartError`]; nothing runs then.
    pub async fn start(options: Options) -> Result<Consensus, StartError> {
        let Options {
            me,
            cluster,
            origin,
            dir,
            dialer,
            arbiter,
            incarnation,
            known,
            lease_ms,
            remembered,
            stances,
            unchanged,
            is_admitted,
        } = options;
        let store = open_store(
            dir,
            StoreIdentity {
                cluster,
                server: me.0,
            },
            origin,
        )
        .await?;
        let timing = Timing::new(lease_ms);
        let heard = Arc::new(Heard::new(
            Duration::from_nanos(timing.heartbeat_ns) * SILENCE_HEARTBEATS,
        ));
        let flusher = Flusher::start().map_err(StartError::Thread)?;
        let log = RaftLog::new(&store, flusher.clone()).map_err(StartError::Log)?;
        let snapshots = SnapshotStore::new(&store, flusher);
        let answered = newest_lineage(&stances);
        let note = open_note(&log, &snapshots, me, incarnation, answered, &unchanged).await;
        let note = note.map_err(StartError::Log)?;
        let (marks, is_rejoining) = (log.marks(), note.rejoin.is_some());
        let found = marks.end();
        if found < remembered && !is_rejoining {
            return Err(StartError::Restored { found, remembered });
        }
        let recent = Recent::default();
        let (machine, applied) = Machine::new(snapshots, recent.clone());
        let book = AddressBook {
            applied: applied.clone(),
            known,
        };
        let links = Links::new(dialer.clone(), book, heard.clone(), timing);
        let config = raft_config(timing, is_rejoining);
        let config = Arc::new(config.map_err(|error| StartError::Raft(Box::new(error)))?);
        let (liveness, lease) = Liveness::new(
            timing,
            me,
            incarnation,
            applied.clone(),
            heard.clone(),
            marks.clone(),
            note,
        );
        let admission = Arc::new(Admission::new(is_admitted));
        let network = Network {
            me,
            links: links.clone(),
            admission: admission.clone(),
            third: ThirdVoter {
                liveness: liveness.clone(),
                log: marks,
            },
        };
        let raft = Raft::new(me.0, config, network, log.clone(), machine).await;
        let raft = raft.map_err(|error| StartError::Raft(Box::new(error)))?;

        let proposer = Proposer {
            me,
            raft: raft.clone(),
            links,
            applied: applied.clone(),
            heard: heard.clone(),
            recent,
            liveness: liveness.clone(),
        };
        let keeping = Keeping {
            liveness: liveness.clone(),
            proposer: proposer.clone(),
            log: log.clone(),
            arbiter,
            profile: timing,
        };
        if is_admitted {
            liveness.with_keeper(VoteKeeper::allow);
        }
        let beats = Beats {
            me,
            incarnation,
            profile: timing,
            dialer,
            applied: applied.clone(),
            heard: heard.clone(),
            liveness: liveness.clone(),
            admission: admission.clone(),
        };
        let (thread, actions) = LivenessThread::start(beats).map_err(StartError::Thread)?;
        let silence = Duration::from_nanos(timing.lease_ns / 2);
        let elections_asked = Arc::default();
        let replacing = replace_lost_leader(
            me,
            raft.clone(),
            heard.clone(),
            applied.clone(),
            timing,
            Arc::clone(&elections_asked),
            liveness.clone(),
        );
        let tasks = vec![
            spawn(maintain(raft.clone(), applied.clone())),
            spawn(hand_over(me, raft.clone(), heard.clone(), silence)),
            spawn(replacing),
            spawn(keeping.run()),
            spawn(declare(me, proposer.clone(), actions)),
        ];
        let guard = Guard {
            me,
            applied: applied.clone(),
        };
        let running = Mutex::new(Some(RunningTasks { tasks, thread }));
        let inner = ConsensusInner {
            me,
            raft,
            applied,
            proposer,
            guard,
            liveness,
            lease,
            heard,
            admission,
            log,
            elections_asked,
            running,
        };
        Ok(Consensus {
            inner: Arc::new(inner),
        })
    }

    /// Forms a group of this member alone and commits the first entry. After a crash in between, a repeated call continues.
    ///
    /// # Errors
    /// [`BootstrapError`].
    pub async fn bootstrap(&self, first: Proposal) -> Result<(), BootstrapError> {
        let raft_error = |error| BootstrapError::Raft(error);
        let ConsensusInner {
            me,
            raft,
            applied,
            proposer,
            ..
        } = &*self.inner;
        if applied.borrow().state.cluster.is_some() {
            return Err(BootstrapError::AlreadyMember);
        }
        if !raft
            .is_initialized()
            .await
            .map_err(|error| raft_error(Box::new(error)))?
        {
            let members = BTreeMap::from([(me.0, EmptyNode::new())]);
            raft.initialize(members)
                .await
                .map_err(|error| raft_error(Box::new(error)))?;
        }
        let until = Instant::now() + BOOTSTRAP_TIMEOUT;
        while proposer.leader() != Some(*me) {
            if Instant::now() >= until {
                return Err(BootstrapError::NoLeader);
            }
            sleep(Duration::from_millis(10)).await;
        }
        proposer.propose(first, BOOTSTRAP_TIMEOUT).await?;
        Ok(())
    }

    /// Proposes to the leader, whichever member that is, and tries again until `deadline`. On return, this member may not have applied the
    /// entry yet, unless it leads; [`Consensus::watch`] shows when it has.
    ///
    /// # Errors
    /// [`ProposeError::Rejected`] is final. After [`ProposeError::NoLeader`] and [`ProposeError::Removed`] nothing was proposed. After
    /// [`ProposeError::TimedOut`] the entry may still be committed.
    pub fn propose(
        &self,
        proposal: Proposal,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Accepted, ProposeError>> {
        Box::pin(self.inner.proposer.propose(proposal, deadline))
    }

    /// As [`Consensus::propose`], then waits up to `patience` until this member has applied the entry, too. The state contains the change,
    /// and perhaps later ones. `None`: the entry is committed, but not applied here yet.
    ///
    /// # Errors
    /// As [`Consensus::propose`].
    pub fn propose_and_apply(
        &self,
        proposal: Proposal,
        deadline: Duration,
        patience: Duration,
    ) -> BoxFuture<'_, Result<Committed, ProposeError>> {
        let proposer = &self.inner.proposer;
        Box::pin(proposer.propose_and_apply(proposal, deadline, patience))
    }

    /// The state that this member has applied, however old.
    pub fn state(&self) -> Arc<ClusterState> {
        self.inner.applied.borrow().state.clone()
    }

    /// Every newly applied state; a slow watcher sees only the last of several.
    pub fn watch(&self) -> watch::Receiver<Applied> {
        self.inner.applied.clone()
    }

    /// The state, with everything that was committed when this was called (rule R13).
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn read_index(
        &self,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Arc<ClusterState>, ReadError>> {
        Box::pin(self.inner.proposer.read_index(deadline))
    }

    /// Lets this member take part, because its log reaches as far as the others remember.
    pub fn admit(&self) {
        self.inner.admission.open();
    }

    /// The end of the log that this member has on disk.
    pub fn held(&self) -> LogPosition {
        self.inner.log.marks().end()
    }

    /// The end of the log that `server` has reported since this member started, in any of its runs; zero when it was not heard.
    pub fn remembered(&self, server: ServerId) -> LogPosition {
        self.inner.heard.durable(server)
    }

    /// What this member knows of the daemon of `server`, for one that starts there (R19).
    pub fn sighting(&self, server: ServerId) -> Sighting {
        self.inner.liveness.sighting(server)
    }

    /// Returns a voter that knows another machine under the number of this member, as soon as one says so (R19).
    pub async fn superseded(&self) -> ServerId {
        let mut said = self.inner.liveness.superseded.subscribe();
        let voter = said.wait_for(Option::is_some).await.ok().and_then(|by| *by);
        voter.expect("the sender lives as long as this handle")
    }

    /// The services that other members call. Each request must carry a [`crate::Peer`] extension.
    pub fn routes(&self) -> Routes {
        let ConsensusInner {
            raft,
            guard,
            liveness,
            heard,
            admission,
            ..
        } = &*self.inner;
        let raft = RaftServer::new(RaftService {
            raft: raft.clone(),
            guard: guard.clone(),
            admission: admission.clone(),
            liveness: liveness.clone(),
        })
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let proposals = self.proposal_service();
        let heartbeats = HeartbeatService {
            liveness: liveness.clone(),
            heard: heard.clone(),
            guard: guard.clone(),
            admission: admission.clone(),
        };
        Routes::new(raft)
            .add_service(ProposalsServer::new(proposals))
            .add_service(HeartbeatsServer::new(heartbeats))
    }

    /// The service for calls that other members forward.
    pub(crate) fn proposal_service(&self) -> ProposalService {
        ProposalService {
            proposer: self.inner.proposer.clone(),
            guard: self.inner.guard.clone(),
        }
    }

    /// The lease of this server.
    pub fn lease(&self) -> Lease {
        self.inner.lease.clone()
    }

    /// Makes this server send its heartbeats at least this often.
    pub fn ask_pulse(&self, every: Duration) -> Pulse {
        self.inner.liveness.pulses.ask(every)
    }

    /// True when `server` was heard on this LAN a moment ago.
    pub fn hears(&self, server: ServerId, lan: usize) -> bool {
        self.inner.heard.is_fresh(server, lan)
    }

    /// Whether `server` was heard `within` this time on `lan`, or on any LAN. `None`: the two exchange no heartbeats there. Unlike
    /// [`status`](Self::status) it copies nothing.
    pub fn has_heard(
        &self,
        server: ServerId,
        lan: Option<usize>,
        within: Duration,
    ) -> Option<bool> {
        let inner = &*self.inner;
        let lans = inner
            .applied
            .borrow()
            .state
            .members
            .get(&server)?
            .addresses
            .len();
        let metrics = inner.raft.metrics();
        // Heartbeats go to voters only.
        let one_votes = metrics
            .borrow_watched()
            .membership_config
            .get_joint_config()
            .iter()
            .any(|voters| voters.contains(&inner.me.0) || voters.contains(&server.0));
        let asked = (0..lans).filter(|each| one_votes && lan.is_none_or(|lan| lan == *each));
        asked
            .map(|lan| {
                inner
                    .heard
                    .age(server, lan)
                    .is_some_and(|age| age <= within)
            })
            .max()
    }

    /// How long each voter that is heard took to answer the newest heartbeat, for display.
    pub fn round_trips(&self) -> BTreeMap<ServerId, Duration> {
        self.inner.heard.round_trips()
    }

    /// The view of this member, for display.
    pub fn status(&self) -> Status {
        let ConsensusInner {
            me,
            raft,
            applied,
            heard,
            elections_asked,
            ..
        } = &*self.inner;
        let metrics = raft.metrics().borrow_watched().clone();
        let applied = applied.borrow().clone();
        let others = applied.state.members.iter().filter(|(id, _)| *id != me);
        let lans =
            others.flat_map(|(id, member)| (0..member.addresses.len()).map(|lan| (*id, lan)));
        Status {
            leader: metrics.current_leader.map(ServerId),
            term: metrics.current_term,
            applied_index: applied.position.index,
            state: applied.state.clone(),
            last_quorum_age: metrics.last_quorum_acked.map(|at| at.elapsed()),
            voters: voters(metrics.committed_membership_config.get_joint_config()),
            configurations: metrics
                .membership_config
                .get_joint_config()
                .iter()
                .map(|set| set.iter().copied().map(ServerId).collect())
                .collect(),
            votes: metrics.membership_config.voter_ids().any(|id| id == me.0),
            removed_by: heard.removers(),
            elections_asked: elections_asked.load(Ordering::Relaxed),
            heard: lans
                .map(|(id, lan)| ((id, lan), heard.age(id, lan)))
                .collect(),
        }
    }

    /// Returns the member that says that this one was removed from the cluster for good, as soon as one does. One is enough, because it has
    /// proved its identity and a removal is never undone.
    pub async fn removed(&self) -> ServerId {
        let mut removers = self.inner.heard.watch_removers();
        loop {
            if let Some(by) = removers.borrow_and_update().first() {
                return *by;
            }
            if removers.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Returns when the others decide without the vote of this member, which was removed. Either their configuration has no place for it,
    /// or those that have applied the removal are a majority by themselves. Until then, the change that removes the vote may itself need
    /// it.
    pub async fn vote_gone(&self) {
        let mut removers = self.inner.heard.watch_removers();
        loop {
            let status = self.status();
            let others = status.removed_by.intersection(&status.voters).count();
            if !status.votes || others > status.voters.len() / 2 {
                return;
            }
            let said = tokio::time::timeout(VOTE_LOOK_INTERVAL, removers.changed());
            if let Ok(Err(_)) = said.await {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Returns the reason when this member cannot take part any more, for example because its log cannot be written. From then on its vote
    /// must not count, and its applied state grows old. Never returns after a shutdown.
    pub async fn failed(&self) -> String {
        let mut metrics = self.inner.raft.metrics();
        let mut of_keeper = self.inner.liveness.failure.subscribe();
        loop {
            if let Some(why) = of_keeper.borrow_and_update().clone() {
                return why;
            }
            let running = metrics.borrow_watched().running_state.clone();
            match running {
                Ok(()) => {}
                Err(Fatal::Stopped) => std::future::pending().await,
                Err(error @ (Fatal::StorageError(_) | Fatal::Panicked)) => {
                    return error.to_string();
                }
            }
            tokio::select! {
                Ok(()) = metrics.changed() => {}
                Ok(()) = of_keeper.changed() => {}
                else => std::future::pending().await,
            }
        }
    }

    /// Stops taking part; later calls on clones fail. The store is closed when the last clone and the routes are gone.
    pub async fn shutdown(self) {
        let running = self.inner.running.lock().take();
        if let Some(running) = running
            && let Err(error) = spawn_blocking(move || running.stop()).await
        {
            log_join_error(&error);
        }
        if let Err(error) = self.inner.raft.shutdown().await {
            log_join_error(&error);
        }
    }
}

/// The members that vote in each of the configurations: while they change, a decision needs the majority of both.
fn voters(configurations: &[BTreeSet<u64>]) -> BTreeSet<ServerId> {
    let common = configurations
        .iter()
        .cloned()
        .reduce(|common, other| &common & &other);
    common
        .unwrap_or_default()
        .into_iter()
        .map(ServerId)
        .collect()
}

fn log_join_error(error: &JoinError) {
    tracing::error!(%error, "consensus did not stop cleanly");
}

async fn open_store(
    dir: PathBuf,
    identity: StoreIdentity,
    origin: StoreHistory,
) -> Result<Store, StartError> {
    let opening = spawn_blocking(move || {
        let store = Store::open(&dir)?;
        store.bind(identity, origin)?;
        Ok(store)
    });
    opening
        .await
        .map_err(|error| StartError::Thread(io::Error::other(error)))?
}
