//! Starts a member, and creates a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use openraft::EmptyNode;
use parking_lot::Mutex;
use store::{BindError, OpenError, Store, StoreHistory, StoreIdentity};
use thiserror::Error;
use tokio::task::{spawn, spawn_blocking};
use tokio::time::{Instant, sleep};

use super::{Consensus, ConsensusInner, RunningTasks};
use crate::admission::Admission;
use crate::heard::Heard;
use crate::liveness::{Timing, VoteKeeper};
use crate::liveness_shell::{
    Arbiter, Beats, Keeping, Liveness, LivenessThread, declare, newest_lineage,
};
use crate::position::LogPosition;
use crate::raft::candidacy::Candidacy;
use crate::raft::config::{SILENCE_HEARTBEATS, raft_config};
use crate::raft::dial::{AddressBook, Dialer, Links};
use crate::raft::flusher::Flusher;
use crate::raft::fork::open_note;
use crate::raft::guard::Guard;
use crate::raft::leadership::{hand_over, replace_lost_leader};
use crate::raft::log::{RaftLog, SnapshotStore};
use crate::raft::machine::Machine;
use crate::raft::membership::maintain;
use crate::raft::network::Network;
use crate::raft::proposals::{ProposeError, Proposer};
use crate::raft::recent::Recent;
use crate::raft::third_voter::ThirdVoter;
use crate::raft::trust::Trust;
use crate::raft::types::Raft;
use crate::state::{Incarnation, ModuleName, Proposal, ServerId};

/// How long the first server waits to become leader of its own group.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(10);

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
    /// What the servers accept from this member.
    pub trust: Trust,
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
    #[error("this server already belongs to a cluster")]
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

impl Consensus {
    /// Opens the store, recovers the state and takes part.
    ///
    /// # Errors
    /// [`StartError`]; nothing runs then.
    pub fn start(options: Options) -> BoxFuture<'static, Result<Consensus, StartError>> {
        // The code of an `async fn` is generated in the crate that awaits it. That would be all of openraft, in `node`, which the
        // development profile does not optimise.
        Box::pin(Consensus::open(options))
    }

    async fn open(options: Options) -> Result<Consensus, StartError> {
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
            trust,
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
        let config = raft_config(timing, is_rejoining, trust);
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
        let candidacy = Arc::new(Candidacy::new(&config));
        let network = Network {
            me,
            trust,
            candidacy: candidacy.clone(),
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
            trust,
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
            spawn(hand_over(me, raft.clone(), heard.clone(), silence, trust)),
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
            candidacy,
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
