//! A daemon that belongs to a cluster: its identity, its consensus, and its connections to the others.

use consensus::state::command::ServerStarted;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use api::peer::v1::ServerSurvey;
use consensus::liveness::{BootTime, Timing};
use consensus::state::{
    ClusterState, Command, Incarnation, MemberName, ModuleName, Proposal, Rejection, ServerId,
};
use consensus::{Consensus, ProposeError};
use fs_mirror::Link;
use fs_mirror::stream::link::LinkError;
use tokio::sync::watch;

use crate::core::troubles::Reported;
use crate::daemon::thread_safe::thread_safe;
use crate::listener::MemberDialer;
use crate::membership::activity::ActivityFile;
use crate::membership::lease_watch::LeaseWatch;
use crate::modules::exclusive_locks::ExclusiveLocks;
use crate::modules::package_updates::PackageUpdates;
use crate::modules::probe_table::ProbeTable;
use crate::modules::start_times::StartTimes;
use crate::on_demand::OnDemand;
use crate::paths::Paths;
use crate::security::{Identity, Security};
use crate::shell::watchdog::Watchdog;

/// How long one attempt to commit this daemon's start looks for a leader.
const START_PROPOSAL_DEADLINE: Duration = Duration::from_secs(5);

/// This server as a member of its cluster.
pub struct Member {
    /// Where things are on disk.
    pub paths: Paths,
    /// The identity of this server.
    pub identity: Identity,
    /// The cluster's state and its changes.
    pub consensus: Consensus,
    /// Its certificate and keys.
    pub security: Arc<Security>,
    /// Connections to the others.
    pub dialer: Arc<MemberDialer>,
    /// Reaches tie-breakers.
    pub tiebreakers: tiebreaker::Client,
    /// Number of this start of the daemon.
    pub incarnation: Incarnation,
    /// The last step of fencing.
    pub watchdog: Watchdog,
    /// Passes the renewals of the lease on.
    pub lease_watch: LeaseWatch,
    /// When the applications started that run here.
    pub start_times: StartTimes,
    /// What only one module may do here at a time.
    pub exclusive_locks: ExclusiveLocks,
    /// What it says of itself while somebody watches.
    pub reported: OnDemand<Reported>,
    /// What it has found of its readiness.
    pub survey: watch::Sender<Arc<ServerSurvey>>,
    /// Counts the requests for a new survey.
    pub surveys_asked: watch::Sender<u64>,
    /// The runs of its package manager.
    pub(crate) updates: PackageUpdates,
    /// An application has given a file to a new user or group.
    pub owners_assigned: Arc<tokio::sync::Notify>,
    /// What the probes of its modules have found.
    pub(crate) probes: ProbeTable,
    /// What it has found of the tie-breaker.
    pub tiebreaker_check: parking_lot::Mutex<TiebreakerCheck>,
    /// What it has done without its peer.
    pub(crate) activity: ActivityFile,
    start_is_applied: watch::Sender<bool>,
    is_excluded: watch::Sender<bool>,
    sessions: AtomicU64,
}

thread_safe! { Member:
    paths identity consensus security dialer tiebreakers incarnation watchdog lease_watch start_times exclusive_locks reported survey
    surveys_asked updates owners_assigned probes tiebreaker_check activity start_is_applied is_excluded sessions
}

/// The last check of the tie-breaker from this server.
#[derive(Clone, Default)]
pub struct TiebreakerCheck {
    /// Those that were checked.
    pub settings: String,
    /// Why they cannot be used.
    pub failure: Option<String>,
    /// Since when this server could not take the third vote.
    pub unready_since_unix_ms: Option<u64>,
    /// When the check finished.
    pub checked_at: Option<tokio::time::Instant>,
    /// When the credentials for a store expire.
    pub expires_unix_ms: Option<u64>,
    /// The member that runs the proxy for a store.
    pub proxy_server: Option<String>,
}

/// Why the mirror stream to a server could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum MirrorDialError {
    /// The cluster does not know the server.
    #[error("server {0} is not a member of this cluster")]
    Unknown(ServerId),
    /// The connection cannot carry the stream.
    #[error("set up the stream")]
    Link(#[source] LinkError),
    /// No address of the server answered.
    #[error("server {server} does not respond on any LAN")]
    Unreachable {
        /// The server.
        server: ServerId,
        /// The error of the last LAN.
        source: std::io::Error,
    },
}

impl Member {
    /// Joins identity, consensus and connections.
    pub fn new(
        paths: Paths,
        identity: Identity,
        consensus: Consensus,
        security: Arc<Security>,
        dialer: Arc<MemberDialer>,
        incarnation: Incarnation,
        watchdog: Watchdog,
    ) -> Self {
        Self {
            lease_watch: LeaseWatch::start(consensus.lease().changed()),
            paths,
            identity,
            consensus,
            security,
            dialer,
            incarnation,
            watchdog,
            tiebreakers: tiebreaker::Client::default(),
            start_times: StartTimes::default(),
            exclusive_locks: ExclusiveLocks::default(),
            reported: OnDemand::default(),
            survey: watch::Sender::default(),
            surveys_asked: watch::Sender::default(),
            updates: PackageUpdates::default(),
            owners_assigned: Arc::default(),
            probes: ProbeTable::default(),
            tiebreaker_check: parking_lot::Mutex::default(),
            activity: ActivityFile::default(),
            start_is_applied: watch::Sender::new(false),
            is_excluded: watch::Sender::new(false),
            sessions: AtomicU64::new(incarnation.0 << 32),
        }
    }

    /// This server.
    pub fn id(&self) -> ServerId {
        ServerId(self.identity.server_id)
    }

    /// This server's name in the cluster; until it has applied that, the name it joined with.
    pub fn name(&self) -> MemberName {
        let state = self.state();
        let member = state.members.get(&self.id());
        member.map_or_else(
            || self.identity.server.clone(),
            |member| member.name.clone(),
        )
    }

    /// The applied cluster state.
    pub fn state(&self) -> Arc<ClusterState> {
        self.consensus.state()
    }

    /// True once this daemon's start has been applied, so that the state it reads is not from before its restart.
    pub fn start_is_applied(&self) -> watch::Receiver<bool> {
        self.start_is_applied.subscribe()
    }

    /// True once this member knows that it was removed from the cluster for good, or that it runs on an old copy of its state. From then on
    /// it has no right to serve anything.
    pub fn is_excluded(&self) -> watch::Receiver<bool> {
        self.is_excluded.subscribe()
    }

    /// Ends the participation of this member, which fences every module here.
    pub fn set_out(&self) {
        self.is_excluded.send_replace(true);
    }

    /// A number for a mirror session, greater than all earlier ones, even those of earlier runs of this daemon.
    pub fn next_session(&self) -> u64 {
        self.sessions.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// A proposal of this daemon itself.
    pub fn proposal(&self, command: Command, evidence: &str) -> Proposal {
        self.proposal_by(command, &self.author(), evidence)
    }

    /// The author of what this member does without a command.
    pub fn author(&self) -> String {
        format!("{} {}", self.identity.kind, self.name())
    }

    /// A proposal in the name of `author`.
    pub fn proposal_by(&self, command: Command, author: &str, evidence: &str) -> Proposal {
        Proposal {
            command,
            author: author.to_owned(),
            evidence: evidence.to_owned(),
            at_unix_ms: unix_ms(),
        }
    }

    /// Opens a connection for the mirror stream to `peer`, trying its LANs in turn.
    ///
    /// # Errors
    /// The peer is unknown, or no LAN answers.
    pub async fn dial_mirror(
        &self,
        peer: ServerId,
        preferred_lan: usize,
    ) -> Result<Link, MirrorDialError> {
        let state = self.state();
        let member = state
            .members
            .get(&peer)
            .ok_or(MirrorDialError::Unknown(peer))?;
        let (socket, tls) = self
            .dialer
            .dial_mirror(peer, &member.addresses, preferred_lan)
            .await
            .map_err(|source| MirrorDialError::Unreachable {
                server: peer,
                source,
            })?;
        Link::client(socket, tls).map_err(MirrorDialError::Link)
    }

    /// The lengths that follow from the cluster's profile.
    pub fn profile(&self) -> Timing {
        Timing::new(self.identity.lease_ms)
    }

    /// The longest lease of the cluster, given by its profile.
    pub fn lease_length_max(&self) -> Duration {
        Duration::from_millis(self.identity.lease_ms)
    }

    /// The length of this server's lease: that of the profile, or the one that a module asks for.
    pub fn lease_length(&self) -> Duration {
        self.consensus.lease().length()
    }

    /// The rest of this server's lease; `None` when it has run out.
    pub fn lease_remaining(&self) -> Option<Duration> {
        let left = self
            .consensus
            .lease()
            .valid_until()
            .ns_since(consensus::boot_time());
        (left > 0).then(|| Duration::from_nanos(left))
    }

    /// Waits until a majority has granted this member a lease, at most for `patience`; true when it has one. A member that has just started
    /// has not heard anybody yet, which is no reason for an alarm.
    pub async fn hear_majority(&self, patience: Duration) -> bool {
        let mut granted = self.consensus.lease().changed();
        let heard =
            async { while self.lease_remaining().is_none() && granted.changed().await.is_ok() {} };
        // Check the lease itself, however the wait ended.
        let _ = tokio::time::timeout(patience, heard).await;
        self.lease_remaining().is_some()
    }

    /// The age of the newest answer from a majority of voters; the state shown here may be that old (R13). `None`: there was none yet.
    pub fn majority_age(&self) -> Option<Duration> {
        let heard_at = self.consensus.lease().heard_at();
        let age_ns = consensus::boot_time().ns_since(heard_at);
        (heard_at != BootTime::default()).then(|| Duration::from_nanos(age_ns))
    }

    /// The present name of a member, for operators. When you show other parts of a state, take the name from that same state.
    pub fn name_of(&self, server: ServerId) -> String {
        self.state().name_of(server)
    }

    /// Commits that this daemon has started, with the `evidence` of how. That ends every session with its predecessor. Repeats the proposal
    /// until it is applied.
    ///
    /// # Errors
    /// The cluster has seen a later run of this member, or has removed it, so repeating is useless.
    pub async fn announce_start(&self, evidence: String) -> Result<(), Rejection> {
        let mut applied = self.consensus.watch();
        loop {
            let is_known = |state: &ClusterState| {
                state
                    .members
                    .get(&self.id())
                    .is_some_and(|member| member.incarnation >= self.incarnation)
            };
            if is_known(&applied.borrow_and_update().state) {
                tracing::info!(
                    incarnation = self.incarnation.0,
                    "the start of this daemon is applied"
                );
                self.start_is_applied.send_replace(true);
                return Ok(());
            }
            let command = Command::ServerStarted(ServerStarted {
                server: self.id(),
                incarnation: self.incarnation,
            });
            match self
                .consensus
                .propose(self.proposal(command, &evidence), START_PROPOSAL_DEADLINE)
                .await
            {
                Ok(_) => self.wait_applied(&mut applied, is_known).await,
                Err(ProposeError::Rejected(
                    rejection
                    @ (Rejection::OldIncarnation { .. } | Rejection::RemovedServer { .. }),
                )) => return Err(rejection),
                Err(ProposeError::Rejected(rejection)) => {
                    tracing::error!(%rejection, "the cluster refuses this server");
                    tokio::time::sleep(START_PROPOSAL_DEADLINE).await;
                }
                Err(error) => tracing::info!(%error, "no quorum yet"),
            }
        }
    }

    async fn wait_applied(
        &self,
        applied: &mut watch::Receiver<consensus::Applied>,
        is_known: impl Fn(&ClusterState) -> bool,
    ) {
        let known = applied.wait_for(|applied| is_known(&applied.state));
        if tokio::time::timeout(START_PROPOSAL_DEADLINE, known)
            .await
            .is_err()
        {
            tracing::warn!("the start of this daemon is committed but not applied here yet");
        }
    }

    /// The directory of a module on this server; created if missing.
    ///
    /// # Errors
    /// The state directory cannot be written.
    pub fn module_dir(&self, module: &ModuleName) -> std::io::Result<std::path::PathBuf> {
        let dir = self.paths.module(module);
        std::fs::create_dir_all(&dir)?;
        Ok(dir)
    }
}

pub use consensus::unix_ms;
