//! The daemon: idle until it belongs to a cluster, then a member with one agent per module.

pub(crate) mod clones;
pub mod covers;
pub mod kernel;
mod leftovers;
pub mod log_buffer;
mod own_record;
mod participation;
pub mod program;
pub(crate) mod renumbering;
mod reserve;
mod retry;
pub(crate) mod reverted;
mod shutdown;
mod state_directory;
pub mod stop_signal;
mod streams;
pub(crate) mod thread_safe;

use consensus::state::command::InitCluster;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};
use store::StateFile;

use anyhow::Context as _;
use arc_swap::ArcSwapOption;
use consensus::state::{Command, Incarnation, MemberKind, ModuleName, ServerId};
use consensus::{Consensus, Options, StoreHistory};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tonic::service::Routes;

use self::leftovers::{end_processes, remove_filters, take_lock};
use self::participation::{Arrival, check_run};
use self::state_directory::make_state_dirs;
use crate::agent::{self, AgentHandle, AskServer, CheckStart, Request};
use crate::listener::{ControlSocket, Listener, ListenerError, MemberDialer, MirrorConnection};
use crate::member::Member;
use crate::membership::activity::{self, ActivityFile};
use crate::membership::arbitration::Arbitration;
use crate::membership::cert_renewal::{keep_renewed, renew_alone};
use crate::membership::client_lans::ClientLans;
use crate::membership::leave;
use crate::membership::rejoin_check::recall;
use crate::paths::{self, Paths};
use crate::security::{Identity, Security};
use crate::shell::addresses::{pin_neighbours, remove_leftovers};
use crate::shell::cgroup::Cgroup;
use crate::shell::scripts::write_safekit;
use crate::shell::watchdog::{Before, Watchdog};

/// Exit status of a daemon whose log cannot be written (`EX_IOERR`).
const LOG_FAILED: i32 = 74;
/// How long the processes of an earlier daemon's applications may take to die.
const LEFTOVERS_DEADLINE: Duration = Duration::from_secs(10);
/// How long applications may take to die before a daemon ends that cannot write its log. Those that wait for its mount die after it.
const LAST_KILL_MAX: Duration = Duration::from_millis(200);
/// How long the applications may take to end when the daemon is asked to stop.
const LEAVE_DEADLINE: Duration = Duration::from_secs(300);
/// How long the applications may take after that, when the daemon ends them by force. This is more than a drain and all steps of fencing,
/// and less than the time that the unit allows beyond the first deadline.
const LEAVE_AT_ONCE_DEADLINE: Duration = Duration::from_secs(50);
/// How long answers to operators may take when everything else has ended.
const LAST_ANSWERS_MAX: Duration = Duration::from_millis(500);

/// The calls that a daemon answers and makes. It gets them from outside, because they use the daemon.
pub struct Services {
    /// The routes of the control socket.
    pub for_operators: fn(&Arc<Daemon>) -> Routes,
    /// The routes of the port between members.
    pub for_members: fn(&Arc<Daemon>, &Arc<Member>, &Arc<Security>) -> Routes,
    /// How agents ask another server about their module.
    pub ask_server: fn() -> AskServer,
    /// How agents have the copies checked before a start at boot.
    pub check_start: fn(&Arc<Daemon>) -> CheckStart,
    /// Adds the console to the routes for operators.
    pub with_console: fn(&Arc<Daemon>, Routes) -> LocalRoutes,
}

/// The routes of the two sockets of this machine.
pub struct LocalRoutes {
    /// For `skcli`.
    pub control: Routes,
    /// For `skconsole`.
    pub console: Routes,
}

/// One daemon.
pub struct Daemon {
    /// Where things are on disk.
    pub paths: Paths,
    /// Joins with a witness token only. Without it, the token decides: see [`Daemon::is_witness`].
    pub started_as_witness: bool,
    services: Services,
    watchdog: Watchdog,
    member: ArcSwapOption<Member>,
    has_joined: watch::Sender<bool>,
    agents: Mutex<BTreeMap<ModuleName, AgentHandle>>,
    stopping: watch::Sender<bool>,
    /// Why this server takes no part although it has an identity.
    unfit: ArcSwapOption<String>,
    pub(crate) reverted: reverted::Reverted,
    /// The addresses that an operator has given this member while it had none of its own.
    renumbered: Mutex<Vec<SocketAddr>>,
    /// This server is leaving its cluster. When everything has ended, it sets the state of that cluster aside.
    is_leaving_cluster: AtomicBool,
    /// The log of this server yields to that of the other. When everything has ended, the daemon starts anew (R21).
    must_restart: AtomicBool,
    /// An operator asked this server to leave, so it is no surprise when the others say that it is removed.
    asked_to_leave: AtomicBool,
    /// Set when this server, removed from its cluster, takes part in nothing any more.
    out: watch::Sender<bool>,
    /// Other daemons run in this process.
    is_one_of_many: AtomicBool,
    /// Set when this member has ended because it cannot write its log.
    failed: watch::Sender<bool>,
    /// Set when every application has ended, because until then the others must be able to reach this server.
    ended: watch::Sender<bool>,
    // Kept open for its lock.
    _lock: File,
}

thread_safe::thread_safe! { Daemon:
    paths started_as_witness services watchdog member has_joined agents stopping unfit reverted renumbered is_leaving_cluster must_restart
    asked_to_leave out is_one_of_many failed ended _lock
}

/// How a daemon ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// Somebody asked it to stop.
    Stopped,
    /// It has left its cluster, has to give up its log, or is upgraded, and should start again.
    Restart,
}

/// Why the daemon did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// This server was removed while it was away.
    #[error("this server was permanently removed from the cluster while it was away")]
    Removed,
    /// The others have seen later starts of this member.
    #[error(
        "start {next} of this daemon comes after start {known}, which the cluster has seen: its state directory was restored from an old copy, and a voter that forgot what it acknowledged must not vote again"
    )]
    RestoredRun {
        /// The number of this start.
        next: Incarnation,
        /// The newest that is committed.
        known: Incarnation,
    },
    /// The disk below the log failed, while this process serves other clusters.
    #[error(
        "this member cannot write its log: this cluster is not served any more; check the disk of the state directory, then start this process again"
    )]
    LogFailed,
    /// Another daemon works on the same directory.
    #[error("another sknode runs on {0}: stop it, or choose another --root")]
    Running(String),
    /// It needs root for mounts, addresses and control groups.
    #[error("sknode must run as root: it mounts file systems and sets network addresses")]
    NotRoot,
}

impl Daemon {
    /// Prepares the directories and takes the lock.
    ///
    /// # Errors
    /// Not root, another daemon runs here, or the directories cannot be made.
    pub fn new(
        paths: Paths,
        is_witness: bool,
        watchdog: Option<PathBuf>,
        services: Services,
    ) -> anyhow::Result<Arc<Self>> {
        if !rustix::process::geteuid().is_root() {
            return Err(StartError::NotRoot.into());
        }
        store::reserve::make_room(&paths.state());
        let lock = take_lock(&paths)?;
        if !is_witness {
            // If this daemon cannot start, another server leads, and no application may live on here.
            end_processes(paths.root(), LEFTOVERS_DEADLINE);
            if let Err(error) = covers::cover_after_boot(&paths) {
                tracing::warn!(
                    "a replicated directory is not covered until its module starts: {error:#}"
                );
            }
        }
        make_state_dirs(&paths)?;
        let run = paths.root().join("run/sidekick");
        fs::create_dir_all(&run).with_context(|| format!("create {}", run.display()))?;
        write_safekit(&paths.safekit(), &paths::programs(), paths.root())
            .with_context(|| format!("write to {}", paths.safekit().display()))?;
        let watchdog = Watchdog::new(watchdog.filter(|_| !is_witness), &paths.state());
        Ok(Arc::new(Self {
            paths,
            started_as_witness: is_witness,
            services,
            watchdog,
            member: ArcSwapOption::empty(),
            has_joined: watch::Sender::new(false),
            agents: Mutex::new(BTreeMap::new()),
            stopping: watch::Sender::new(false),
            unfit: ArcSwapOption::empty(),
            reverted: reverted::Reverted::default(),
            renumbered: Mutex::default(),
            is_leaving_cluster: AtomicBool::new(false),
            must_restart: AtomicBool::new(false),
            asked_to_leave: AtomicBool::new(false),
            out: watch::Sender::new(false),
            is_one_of_many: AtomicBool::new(false),
            failed: watch::Sender::new(false),
            ended: watch::Sender::new(false),
            _lock: lock,
        }))
    }

    /// Serves until somebody asks it to stop or to leave the cluster.
    ///
    /// # Errors
    /// The control socket cannot be bound, or this server's identity or log is damaged.
    pub async fn run(self: Arc<Self>) -> anyhow::Result<End> {
        let console = ControlSocket::bind_console(&self.paths.console_socket());
        let control = ControlSocket::bind(&self.paths.control_socket())?;
        self.spawn_for_server(self.watchdog.clone().keep_beating());
        self.spawn_for_server(reserve::keep_filled(self.paths.state()));
        if let Some(identity) = Identity::load(&self.paths.identity())? {
            let author = format!("{} {}", identity.kind, identity.server);
            self.become_member_again(identity, &author).await?;
        } else {
            covers::release_removed(&self.paths, |_| false);
            leave::finish(&self.paths)?;
            make_state_dirs(&self.paths)?;
            tracing::info!("in no cluster yet: skcli cluster init, or skcli cluster join");
        }
        let routes = (self.services.with_console)(&self, (self.services.for_operators)(&self));
        self.serve_console(console.map_err(anyhow::Error::new), routes.console);
        let router = tonic::transport::Server::builder().add_routes(routes.control);
        if let Err(error) = sd_notify::notify(&[sd_notify::NotifyState::Ready]) {
            tracing::debug!(%error, "no process waits for this daemon to be ready");
        }
        let ended = is_set(self.ended.subscribe());
        let mut serving =
            std::pin::pin!(router.serve_with_incoming_shutdown(control.incoming(), ended));
        let left = async {
            is_set(self.stopping.subscribe()).await;
            self.shut_down().await;
        };
        tokio::select! {
            served = &mut serving => served?,
            () = left => {}
            () = is_set(self.failed.subscribe()) => return Err(StartError::LogFailed.into()),
        }
        self.ended.send_replace(true);
        // Answers to operators get a moment to arrive. A client that follows events, or hangs, does not delay the end.
        match tokio::time::timeout(LAST_ANSWERS_MAX, serving).await {
            Ok(served) => served?,
            Err(_elapsed) => tracing::info!("calls that did not finish were aborted"),
        }
        if self.is_leaving_cluster.load(Ordering::SeqCst) {
            self.forget_cluster().await?;
            return Ok(End::Restart);
        }
        let must_restart = self.must_restart.load(Ordering::SeqCst);
        Ok(if must_restart {
            End::Restart
        } else {
            End::Stopped
        })
    }

    /// Modules run without the console when its socket cannot be made.
    fn serve_console(&self, socket: anyhow::Result<ControlSocket>, routes: Routes) {
        let socket = match socket {
            Ok(socket) => socket,
            Err(error) => {
                return tracing::warn!(
                    error = format!("{error:#}"),
                    "the console cannot reach this daemon"
                );
            }
        };
        let router = tonic::transport::Server::builder().add_routes(routes);
        tokio::spawn(
            router.serve_with_incoming_shutdown(socket.incoming(), is_set(self.ended.subscribe())),
        );
    }

    /// Why this server takes no part although it has an identity.
    pub fn unfit(&self) -> Option<Arc<String>> {
        self.unfit.load_full()
    }

    /// Asks `run` to end everything, set the state of the cluster aside, and return.
    pub fn leave_cluster(&self) {
        self.is_leaving_cluster.store(true, Ordering::SeqCst);
        self.stop();
    }

    async fn forget_cluster(&self) -> anyhow::Result<()> {
        if let Some(member) = self.member() {
            member.consensus.clone().shutdown().await;
        }
        let label = match Identity::load(&self.paths.identity())? {
            Some(identity) => format!("{}-{}", identity.cluster, identity.server_id),
            None => "unknown".to_owned(),
        };
        covers::release_removed(&self.paths, |_| false);
        let aside = leave::set_aside(&self.paths, &label)?;
        tracing::info!(
            "left the cluster; its former state on this server is in {}",
            aside.display()
        );
        Ok(())
    }

    /// Ends every application in order, so that the other servers take over without waiting for a lease.
    ///
    /// Applications that do not end in time are fenced. If the daemon just exited, its watchdog would stay armed and reset this machine
    /// because of an application that is slow to stop.
    async fn leave(&self) {
        let agents: Vec<AgentHandle> = self.agents.lock().values().cloned().collect();
        let in_order = ask_all(&agents, |done| Request::Leave { done });
        if tokio::time::timeout(LEAVE_DEADLINE, in_order).await.is_ok() {
            return;
        }
        tracing::warn!("some modules did not stop within {LEAVE_DEADLINE:?}");
        let at_once = ask_all(&agents, |done| Request::LeaveAtOnce { done });
        if tokio::time::timeout(LEAVE_AT_ONCE_DEADLINE, at_once)
            .await
            .is_err()
        {
            tracing::error!("some modules cannot be stopped");
        }
    }

    /// Notes that other daemons run in the same process, so that a failure of this one does not end it.
    pub fn share_process(&self) {
        self.is_one_of_many.store(true, Ordering::SeqCst);
    }

    /// Asks `run` to return.
    pub fn stop(&self) {
        self.must_restart.store(false, Ordering::SeqCst);
        self.stopping.send_replace(true);
    }

    /// This server as a member; `None` while it is in no cluster.
    pub fn member(&self) -> Option<Arc<Member>> {
        self.member.load_full()
    }

    /// Waits until this server is a member.
    pub async fn until_member(&self) -> Arc<Member> {
        is_set(self.has_joined.subscribe()).await;
        self.member()
            .expect("the flag is set after the member, which stays")
    }

    /// The agent of a module on this server.
    pub fn agent(&self, module: &ModuleName) -> Option<AgentHandle> {
        self.agents.lock().get(module).cloned()
    }

    /// Starts consensus, the listener and the agents with an identity that is on disk. `author` names who asked for it.
    ///
    /// # Errors
    /// The log does not belong to the identity, or the port is taken at every address.
    pub async fn become_member(
        self: &Arc<Self>,
        identity: Identity,
        author: &str,
    ) -> anyhow::Result<Arc<Member>> {
        let security = Arc::new(Security::load(&self.paths.identity(), &identity)?);
        let dialer = MemberDialer::new(Arc::clone(&security), identity.addresses.clone());
        let dialer = Arc::new(dialer.with_lease(identity.lease_ms));
        let incarnation = self.next_incarnation().with_context(|| {
            let state = self.paths.state();
            format!("record this start in {}", state.display())
        })?;
        let activity = ActivityFile::open(&self.paths, incarnation)
            .with_context(|| format!("write to {}", self.paths.identity().display()))?;
        renew_alone(&security, ServerId(identity.server_id), SystemTime::now());
        let recalled = recall(&dialer, &identity.known).await;
        let knowledge = recalled.knowledge;
        check_run(knowledge, incarnation)?;
        let enrolled = self.paths.identity().join("enrolled");
        let is_new = !StateFile::new(&enrolled).exists()?;
        let tiebreakers = tiebreaker::Client::new(tiebreaker::Proxies::from_environment());
        let client_lans = Arc::new(ClientLans::default());
        let consensus = Consensus::start(Options {
            me: ServerId(identity.server_id),
            cluster: identity.cluster_id,
            // Once this server has voted, an empty log under its number means a lost vote (R12).
            origin: if is_new {
                StoreHistory::New
            } else {
                StoreHistory::Existing
            },
            dir: self.paths.raft(),
            dialer: dialer.clone(),
            arbiter: Arc::new(Arbitration(tiebreakers.clone(), Arc::clone(&client_lans))),
            incarnation,
            known: identity
                .known
                .iter()
                .map(|known| (ServerId(known.id), known.addresses.clone()))
                .collect(),
            lease_ms: identity.lease_ms,
            remembered: knowledge.log,
            stances: recalled.stances.values().cloned().collect(),
            unchanged: activity.unchanged(),
            // A new member has no history that it could have forgotten.
            is_admitted: is_new,
            trust: security.trust(),
        })
        .await?;
        let mut member = Member::new(
            self.paths.clone(),
            identity,
            consensus,
            Arc::clone(&security),
            dialer,
            incarnation,
            self.watchdog.clone(),
        );
        member.tiebreakers = tiebreakers;
        member.activity = activity;
        let member = Arc::new(member);
        let is_server = member.identity.kind == MemberKind::Server;
        if is_server {
            // The first response to the peer may decide a split.
            activity::publish(&member).await;
        }
        let (listens_at, how_started) =
            match self.begin(&member, &security, &enrolled, author).await {
                Ok(begun) => begun,
                Err(error) => {
                    // Close the log, because the next attempt must be able to open it.
                    member.consensus.clone().shutdown().await;
                    return Err(error);
                }
            };
        self.member.store(Some(Arc::clone(&member)));
        self.has_joined.send_replace(true);
        let arrival = Arrival {
            recalled,
            is_new,
            how_started,
        };
        if is_server {
            tokio::spawn(activity::keep_published(Arc::clone(&member)));
            tokio::spawn(client_lans.keep_current(Arc::clone(&member)));
        }
        tokio::spawn(Arc::clone(self).take_part(Arc::clone(&member), arrival));
        tokio::spawn(Arc::clone(self).end_when_superseded(Arc::clone(&member)));
        tokio::spawn(Arc::clone(self).restart_when_yielded(Arc::clone(&member)));
        tokio::spawn(end_when_failed(Arc::clone(self), member.consensus.clone()));
        tokio::spawn(Arc::clone(self).end_when_removed(Arc::clone(&member)));
        tokio::spawn(keep_renewed(Arc::clone(&member), Arc::clone(&security)));
        tokio::spawn(Arc::clone(self).follow_own_record(Arc::clone(&member), security, listens_at));
        tracing::info!(server = %member.identity.server, id = member.id().0, "member of cluster {}", member.identity.cluster);
        Ok(member)
    }

    /// The steps that must succeed before this member takes part. Returns the addresses it listens on, and how the last daemon ended.
    async fn begin(
        self: &Arc<Self>,
        member: &Arc<Member>,
        security: &Arc<Security>,
        enrolled: &Path,
        author: &str,
    ) -> anyhow::Result<(BTreeSet<SocketAddr>, String)> {
        StateFile::new(enrolled).write(b"")?;
        let (listens_at, failures) = self
            .listen(member, security, &member.identity.addresses)
            .await?;
        for failure in failures {
            let error = format!("{:#}", anyhow::Error::new(failure));
            tracing::warn!(
                error,
                "this server does not listen at one of its addresses yet"
            );
        }
        self.found(member, author).await?;
        self.end_leftovers(member).await?;
        Ok((listens_at, self.how_started()?))
    }

    /// Ends processes and addresses of an earlier daemon before this one reports its start, because from then on another server may lead.
    async fn end_leftovers(&self, member: &Member) -> anyhow::Result<()> {
        if member.identity.kind == MemberKind::Witness {
            return Ok(());
        }
        let root = self.paths.root().to_owned();
        crate::shell::blocking::blocking(move || {
            crate::modules::workload::kill_all(&root, LEFTOVERS_DEADLINE)
        })
        .await?;
        Cgroup::of_root(self.paths.root())?
            .kill(LEFTOVERS_DEADLINE)
            .await?;
        let state = member.state();
        let addresses: Vec<_> = state
            .modules
            .values()
            .flat_map(|module| module.addresses.clone())
            .collect();
        remove_leftovers(&addresses)?;
        pin_neighbours(&[], |_| true)?;
        remove_filters(&self.paths)
    }

    /// The text for the event that records this start. Disarms a watchdog that an earlier daemon left armed, because nothing of that daemon
    /// lives any more.
    fn how_started(&self) -> anyhow::Result<String> {
        Ok(match self.watchdog.settle()? {
            Before::Quiet => "daemon started".to_owned(),
            Before::Disarmed => "daemon started; the previous one did not shut down cleanly".to_owned(),
            Before::Ticking => {
                "daemon started; the previous one did not shut down cleanly, and its watchdog cannot be disarmed"
                    .to_owned()
            }
            Before::Reset(cause) => {
                tracing::warn!("this server was rebooted: {cause}");
                format!("daemon started; this server was rebooted: {cause}")
            }
        })
    }

    /// Commits the first entry as the founder; repeats that after a crash in the middle of `cluster init`.
    async fn found(&self, member: &Arc<Member>, author: &str) -> anyhow::Result<()> {
        if let Some(founding) = member.identity.founding(member.incarnation)
            && member.state().cluster.is_none()
            && !member.consensus.is_rejoining()
        {
            let command = Command::InitCluster(InitCluster {
                info: founding.info,
                first: founding.first,
            });
            member
                .consensus
                .bootstrap(member.proposal_by(command, author, "skcli cluster init"))
                .await?;
        }
        Ok(())
    }

    /// Listens on as many of the addresses as possible. Returns these, and the errors of the others.
    ///
    /// # Errors
    /// It can listen on none.
    async fn listen(
        self: &Arc<Self>,
        member: &Arc<Member>,
        security: &Arc<Security>,
        addresses: &[SocketAddr],
    ) -> anyhow::Result<(BTreeSet<SocketAddr>, Vec<ListenerError>)> {
        let (listener, failures) = Listener::bind(addresses, security.server_config()?).await?;
        let mut bound: BTreeSet<SocketAddr> = addresses.iter().copied().collect();
        for failure in &failures {
            if let ListenerError::Bind { address, .. } = failure {
                bound.remove(address);
            }
        }
        let routes = (self.services.for_members)(self, member, security);
        let daemon = Arc::clone(self);
        let on_mirror = move |connection: MirrorConnection| daemon.on_mirror(connection);
        let (ended, out) = (self.ended.subscribe(), self.out.subscribe());
        tokio::spawn(async move {
            let served = listener.serve(routes, on_mirror);
            tokio::select! {
                ended = served => if let Err(error) = ended {
                    tracing::error!(%error, "the listener stopped");
                },
                () = is_set(ended) => {}
                () = is_set(out) => {}
            }
        });
        Ok((bound, failures))
    }

    /// Runs one agent for each installation of a module on this server. An agent stays listed until its task has ended, because a
    /// module that is installed again must not be prepared while its former installation is being removed.
    async fn run_agents(self: Arc<Self>, member: Arc<Member>) {
        // Until then the applied state may be any of the past.
        member.consensus.rejoined().await;
        let mut applied = member.consensus.watch();
        covers::release_removed(&self.paths, |module| {
            member
                .state()
                .modules
                .get(module)
                .is_some_and(|it| it.outline().is_on(member.id()))
        });
        let (ended, mut an_end) = mpsc::channel::<()>(1);
        let ask = (self.services.ask_server)();
        let check_start = (self.services.check_start)(&self);
        loop {
            let state = Arc::clone(&applied.borrow_and_update().state);
            {
                let mut agents = self.agents.lock();
                // When this flag is set, `leave` asks the agents that are listed to end. An agent that started later would lead again and
                // end with the process, its watchdog armed.
                if *self.stopping.borrow() {
                    return;
                }
                agents.retain(|_, agent| !agent.has_ended());
                for record in state.outlines().filter(|record| record.is_on(member.id())) {
                    agents.entry(record.name.clone()).or_insert_with(|| {
                        let (member, module) = (Arc::clone(&member), record.name.clone());
                        let (ask, check_start) = (Arc::clone(&ask), Arc::clone(&check_start));
                        agent::start(member, module, ask, check_start, ended.clone())
                    });
                }
            }
            tokio::select! {
                changed = applied.changed() => if changed.is_err() { return },
                _ = an_end.recv() => {}
            }
        }
    }

    /// Numbers this start. The number is durable before this daemon uses it.
    fn next_incarnation(&self) -> io::Result<Incarnation> {
        let file = StateFile::new(self.paths.state().join("incarnation"));
        let next = Incarnation(file.parse::<u64>()?.unwrap_or(0) + 1);
        file.write(next.0.to_string())?;
        Ok(next)
    }
}

/// Asks every agent, however busy, and waits for the answers. An agent that has ended has nothing left to stop.
async fn ask_all(agents: &[AgentHandle], request: impl Fn(oneshot::Sender<()>) -> Request) {
    let answers = agents.iter().map(|agent| {
        let (done, left) = oneshot::channel();
        let request = request(done);
        async move { agent.ask_when_free(request).await && left.await.is_ok() }
    });
    futures_util::future::join_all(answers).await;
}

/// Returns once the flag is set, or nobody is left to set it.
async fn is_set(mut flag: watch::Receiver<bool>) {
    if flag.wait_for(|is_set| *is_set).await.is_err() {
        tracing::debug!("the daemon is gone");
    }
}

/// Ends a member that cannot write its log. It ends at once, so that its leases and addresses run out and another server takes over; no
/// orderly step could be committed any more. A witness that serves other clusters as well ends for this one only.
async fn end_when_failed(daemon: Arc<Daemon>, consensus: Consensus) {
    let why = consensus.failed().await;
    if daemon.is_one_of_many.load(Ordering::SeqCst) {
        tracing::error!(why, "this member cannot write its log");
        daemon.out.send_replace(true);
        consensus.shutdown().await;
        daemon.failed.send_replace(true);
        return;
    }
    end_without_log(&daemon.paths, &why);
}

/// Ends the applications, the mounts and the process, without touching the state directory.
pub(crate) fn end_without_log(paths: &Paths, why: &str) -> ! {
    tracing::error!(
        why,
        "this member cannot write its log: the daemon exits, so that another server may take over; check the disk of the state directory, then start it again"
    );
    // The kernel would show them cached pages although another server leads.
    end_processes(paths.root(), LAST_KILL_MAX);
    fs_mirror::mount::abort_all();
    std::process::exit(LOG_FAILED);
}
