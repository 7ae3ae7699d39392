//! Feeds events to the agent of a mirror, on a real log with one voter, real mounts and a real cgroup. The second server never answers.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::net::TcpListener;

use consensus::state::command::{
    AddMember, ClaimFirst, CreateToken, InitCluster, InstallModule, SetWanted, UninstallModule,
};
use consensus::state::{AckMode, Command, Incarnation, MemberKind, NewMember, ServerId};
use consensus::{Consensus, LogPosition, Options, StoreHistory};
use module::Package;
use tempfile::TempDir;
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use super::events::Event;
use super::*;
use crate::agent::{Asker, Report, SwapRefused};
use crate::core::mirror::plan::{Running, Stage};
use crate::listener::MemberDialer;
use crate::membership::arbitration::Arbitration;
use crate::modules::exclusive_locks::Purpose;
use crate::modules::packages;
use crate::paths::Paths;
use crate::security::{Identity, Security};
use crate::shell::cgroup::Cgroup;
use crate::shell::watchdog::Watchdog;

const ME: ServerId = ServerId(1);
const PEER: ServerId = ServerId(2);
const SERVING: Running = Running::Leading(Stage::Serving);
/// Only a test that fails waits so long.
const PATIENCE: Duration = Duration::from_secs(20);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and FUSE"]
async fn the_agent_follows_the_record_from_start_to_stop() {
    let mut rig = Rig::new("").await;
    assert_eq!(rig.report().running, Running::Nothing);

    rig.want(Wanted::Started).await;
    assert_eq!(rig.report().running, Running::Following);
    assert!(fs::write(rig.file(), "too early").is_err());

    rig.promote().await;
    assert_eq!(rig.report().running, SERVING);
    fs::write(rig.file(), "rows").unwrap();

    rig.want(Wanted::Stopped).await;
    assert_eq!(rig.report().running, Running::Nothing);
    assert_eq!(rig.record().primary, None, "it has stepped down");
    assert_eq!(fs::read_to_string(rig.file()).unwrap(), "rows");
    rig.leave().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and FUSE"]
async fn a_primary_that_is_excluded_from_the_cluster_is_fenced() {
    let mut rig = Rig::new("").await;
    rig.promote().await;
    let mut file = File::create(rig.file()).unwrap();
    let mut write = move || file.write_all(b"row").and_then(|()| file.sync_all());
    write().unwrap();

    rig.member.set_out();
    rig.feed(|event| matches!(event, Event::StandingChanged))
        .await;
    assert_eq!(rig.report().running, Running::Nothing);
    assert!(write().is_err());
    assert_eq!(rig.record().primary, Some(ME), "it has proposed nothing");
    drop(write);
    rig.leave().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and FUSE"]
async fn a_lone_primary_keeps_its_role_when_the_daemon_stops() {
    let mut rig = Rig::new("").await;
    rig.promote().await;
    let (member, module, report) = (Arc::clone(&rig.member), name(), rig.report.clone());
    rig.leave().await;
    assert_eq!(report.borrow().running, Running::Nothing);
    assert_eq!(member.state().modules[&module].primary, Some(ME));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and FUSE"]
async fn a_switchover_is_refused_with_its_reason() {
    let mut rig = Rig::new("").await;
    assert!(matches!(rig.swap(None).await, SwapRefused::NotPrimary));
    let before = rig.record().epoch;
    rig.promote().await;
    assert!(matches!(rig.swap(None).await, SwapRefused::NoSecondary));
    assert!(matches!(
        rig.swap(Some(before)).await,
        SwapRefused::Overtaken
    ));
    assert_eq!(rig.report().running, SERVING);
    rig.leave().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and FUSE"]
async fn a_restart_is_answered_when_the_application_runs_again() {
    let mut rig = Rig::new("").await;
    let restart = |done| Request::Restart {
        done,
        asker: Asker::default(),
    };
    let refused = rig.ask(restart).await;
    assert!(matches!(refused, Err(RestartRefused::NotServing)));

    rig.promote().await;
    let (done, mut answer) = oneshot::channel();
    assert!(
        rig.agent
            .on_event(Event::Asked(restart(done)))
            .is_continue()
    );
    assert!(matches!(
        rig.agent.turn(&mut rig.inbox).await,
        Turn::Wait(_)
    ));
    assert!(rig.report().is_script_running && answer.try_recv().is_err());
    rig.feed(|event| matches!(event, Event::ScriptEnded(_)))
        .await;
    assert!(matches!(answer.try_recv(), Ok(Ok(()))));
    assert_eq!(rig.report().running, SERVING);
    rig.leave().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and FUSE"]
async fn the_application_waits_for_the_lock_of_its_exclusive_group() {
    let mut rig = Rig::new(r#"exclusive="big""#).await;
    let (locks, other) = (rig.member.exclusive_locks.clone(), "mail".parse().unwrap());
    let group = Purpose::Group("big".to_owned());
    let of_other = locks.take(group.clone(), &other);
    rig.promote().await;
    assert_eq!(rig.report().running, Running::Leading(Stage::Mounted));
    assert_eq!(rig.report().excluded_by, Some(other));

    drop(of_other);
    assert!(rig.agent.on_event(Event::TimePassed).is_continue());
    rig.settle().await;
    assert_eq!(rig.report().running, SERVING);
    assert_eq!(locks.holder(&group), Some(name()));

    rig.want(Wanted::Stopped).await;
    assert_eq!(locks.holder(&group), None);
    rig.leave().await;
}

/// Goal: with `failover="off"` the choice of an operator is on disk before the first step as primary.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and FUSE"]
async fn the_upkeep_notes_a_chosen_primary_before_any_step() {
    let mut rig = Rig::new(r#"failover="off""#).await;
    let note = rig.member.paths.module(&name()).join("led-last");
    assert!(rig.report().is_bystander && !note.exists());
    commit(&rig.member, rig.claim()).await;
    let record = rig.record();
    rig.agent.upkeep(Some(&record));
    assert!(note.exists());
    assert_eq!(rig.agent.may_lead(), MayLead::Yes);
    rig.leave().await;
}

/// Goal: a primary without a lease hears at once when it returns, and no agent sleeps past the next look.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and FUSE"]
async fn a_renewal_wakes_an_agent_that_awaits_the_lease() {
    let mut rig = Rig::new("").await;
    let turn = rig.feed(|event| matches!(event, Event::LeaseChanged)).await;
    let latest = Instant::now() + LOOK_EVERY;
    assert!(matches!(turn, Turn::Wait(wakeup) if wakeup.at <= latest));
    rig.leave().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and FUSE"]
async fn a_failed_disk_wakes_the_agent() {
    let mut rig = Rig::new("").await;
    rig.agent.health.disk_failure().note("errno 5".to_owned());
    rig.feed(|event| matches!(event, Event::CopyFailed)).await;
    assert_eq!(rig.report().failures.disk.as_deref(), Some("errno 5"));
    rig.leave().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and FUSE"]
async fn the_agent_ends_with_its_module_and_removes_its_state() {
    let mut rig = Rig::new("").await;
    let state = rig.member.paths.module(&name());
    assert!(state.exists());
    let uninstall = Command::UninstallModule(UninstallModule { name: name() });
    assert!(matches!(rig.apply(uninstall).await, Turn::End));
    assert!(!state.exists());
    rig.member.consensus.clone().shutdown().await;
}

/// Goal: a server that has missed an uninstallation does not apply the state of that module to the next one of the same name.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and FUSE"]
async fn regression_a_new_installation_does_not_inherit_the_state_of_a_former_one() {
    let rig = Rig::new("").await;
    let (member, module) = (Arc::clone(&rig.member), name());
    let (former, note) = (
        rig.record().installation,
        member.paths.module(&module).join("led-last"),
    );
    fs::write(&note, "1").unwrap();
    let stored = fs::read_to_string(note.with_file_name("installation")).unwrap();
    assert_eq!(stored, former.to_string());
    for (installation, is_kept) in [(former, true), (former - 1, true), (former + 1, false)] {
        let cleared = uninstall::clear_earlier(&member, &module, installation);
        cleared.await.unwrap();
        assert_eq!(note.exists(), is_kept, "{installation}");
    }
    member.consensus.clone().shutdown().await;
}

/// An agent whose loop the test turns. No timer wakes it while all goes well, so an event that does not arrive fails the test.
struct Rig {
    agent: MirrorAgent,
    inbox: Inbox,
    requests: mpsc::Sender<Request>,
    report: watch::Receiver<Report>,
    member: Arc<Member>,
    _ports: [TcpListener; 2],
    root: Root,
}

/// The root of a daemon, whose cgroup goes with it.
struct Root(TempDir);

impl Drop for Root {
    fn drop(&mut self) {
        let _ = fs_mirror::mount::uncover(&self.0.path().join("data"));
        if let Ok(cgroup) = Cgroup::of_root(self.0.path()) {
            let _ = cgroup.kill_blocking(PATIENCE);
        }
    }
}

impl Rig {
    /// A module that was just installed, with these `attributes` of `<service>`.
    async fn new(attributes: &str) -> Rig {
        needs::fuse();
        let root = Root(tempfile::tempdir().unwrap());
        needs::made(Cgroup::of_root(root.0.path()), "cgroup v2");
        let ports = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let member = lone_voter(Paths::new(root.0.path()), &ports).await;
        let directory = root.0.path().join("data");
        fs::create_dir(&directory).unwrap();
        install(&member, attributes, directory.to_str().unwrap()).await;

        let ask: AskServer = Arc::new(|_, _, _| Box::pin(async { None }));
        let (requests, incoming) = mpsc::channel(1);
        let kept = PathChanged {
            requests: incoming,
            report: watch::Sender::new(Report::default()),
            led_at: None,
        };
        let module = name();
        let installed = Installed::prepare(&member, &module, &ask, &kept.report).await;
        let agent = MirrorAgent::new(&member, &module, &ask, installed.unwrap().unwrap(), &kept);
        let mut rig = Rig {
            inbox: Inbox::new(&agent, kept.requests),
            agent,
            requests,
            report: kept.report.subscribe(),
            member,
            _ports: ports,
            root,
        };
        rig.settle().await;
        rig
    }

    /// Turns until the agent ends, or waits for something else than a script.
    async fn settle(&mut self) -> Turn {
        let began = Instant::now();
        loop {
            assert!(
                began.elapsed() < PATIENCE,
                "the agent does not come to rest: {:?}",
                self.report().trouble
            );
            match self.agent.turn(&mut self.inbox).await {
                Turn::Again => {}
                Turn::Wait(_) if self.agent.installed.application.is_busy() => {
                    self.take_until(|event| matches!(event, Event::ScriptEnded(_)))
                        .await;
                }
                // A step has failed, and the agent tries it again.
                Turn::Wait(wakeup) if self.report().trouble.is_some() => {
                    let event = self.agent.next_event(&mut self.inbox, wakeup).await;
                    assert!(self.agent.on_event(event).is_continue());
                }
                turn => return turn,
            }
        }
    }

    /// Gives the agent its events, up to the first that is `expected`.
    async fn take_until(&mut self, expected: fn(&Event) -> bool) {
        let wakeup = Wakeup {
            at: Instant::now() + PATIENCE,
            awaits_lease: true,
        };
        loop {
            let event = self.agent.next_event(&mut self.inbox, wakeup).await;
            assert!(
                !matches!(event, Event::TimePassed),
                "the event has not come"
            );
            let is_expected = expected(&event);
            assert!(self.agent.on_event(event).is_continue());
            if is_expected {
                return;
            }
        }
    }

    async fn feed(&mut self, expected: fn(&Event) -> bool) -> Turn {
        self.take_until(expected).await;
        self.settle().await
    }

    async fn apply(&mut self, command: Command) -> Turn {
        commit(&self.member, command).await;
        self.feed(|event| matches!(event, Event::LogApplied)).await
    }

    async fn want(&mut self, wanted: Wanted) {
        let (module, server) = (name(), ME);
        self.apply(Command::SetWanted(SetWanted {
            module,
            server,
            wanted,
        }))
        .await;
    }

    fn claim(&self) -> Command {
        Command::ClaimFirst(ClaimFirst {
            module: name(),
            epoch: self.record().epoch,
            server: ME,
        })
    }

    async fn promote(&mut self) {
        let claim = self.claim();
        self.apply(claim).await;
    }

    /// Returns the answer that the agent has given when it comes to rest.
    async fn ask<T>(&mut self, request: impl FnOnce(oneshot::Sender<T>) -> Request) -> T {
        let (done, mut answer) = oneshot::channel();
        assert!(self.requests.try_send(request(done)).is_ok());
        self.feed(|event| matches!(event, Event::Asked(_))).await;
        answer.try_recv().expect("an answer")
    }

    async fn swap(&mut self, expected: Option<consensus::state::Epoch>) -> SwapRefused {
        let asker = Asker {
            expected,
            ..Asker::default()
        };
        let answer = self.ask(|done| Request::Swap { done, asker }).await;
        answer.unwrap_err()
    }

    /// Stops as the daemon does.
    async fn leave(mut self) {
        self.ask(|done| Request::Leave { done }).await;
        timeout(PATIENCE, self.member.consensus.clone().shutdown())
            .await
            .unwrap();
    }

    fn report(&self) -> Report {
        self.report.borrow().clone()
    }

    fn record(&self) -> MirrorRecord {
        self.agent.cx.record().unwrap()
    }

    fn file(&self) -> std::path::PathBuf {
        self.root.0.path().join("data/file")
    }
}

fn name() -> ModuleName {
    "db".parse().unwrap()
}

async fn commit(member: &Member, command: Command) {
    let proposal = member.proposal(command, "");
    let applied = member
        .consensus
        .propose_and_apply(proposal, PATIENCE, PATIENCE);
    assert!(applied.await.unwrap().1.is_some());
}

/// The founder of a cluster of two servers with these ports. The second one has joined, but has no vote.
async fn lone_voter(paths: Paths, ports: &[TcpListener; 2]) -> Arc<Member> {
    for directory in [paths.raft(), paths.packages(), paths.run()] {
        fs::create_dir_all(directory).unwrap();
    }
    let [own, of_peer] = ports
        .each_ref()
        .map(|port| vec![port.local_addr().unwrap()]);
    let (cluster, server) = ("lab".parse().unwrap(), "s1".parse().unwrap());
    let identity =
        Identity::found(&paths.identity(), &cluster, &server, own.clone(), 1500).unwrap();
    let security = Arc::new(Security::load(&paths.identity(), &identity).unwrap());
    let dialer = Arc::new(MemberDialer::new(Arc::clone(&security), own));
    let incarnation = Incarnation(1);
    let options = Options {
        me: ME,
        cluster: identity.cluster_id,
        origin: StoreHistory::New,
        dir: paths.raft(),
        dialer: dialer.clone(),
        arbiter: Arc::new(Arbitration(tiebreaker::Client::default(), Arc::default())),
        incarnation,
        known: BTreeMap::new(),
        lease_ms: identity.lease_ms,
        remembered: LogPosition::default(),
        stances: Vec::new(),
        unchanged: [].into(),
        is_admitted: true,
        trust: security.trust(),
    };
    let consensus = Consensus::start(options).await.unwrap();
    let founding = identity.founding(incarnation).unwrap();
    let watchdog = Watchdog::new(None, &paths.state());
    let member = Member::new(
        paths,
        identity,
        consensus,
        security,
        dialer,
        incarnation,
        watchdog,
    );
    let init = Command::InitCluster(InitCluster {
        info: founding.info,
        first: founding.first,
    });
    member
        .consensus
        .bootstrap(member.proposal(init, ""))
        .await
        .unwrap();
    member.announce_start(String::new()).await.unwrap();

    let token = [2; 32];
    let create = CreateToken {
        token,
        witness: false,
        expires_at_unix_s: u64::MAX,
    };
    commit(&member, Command::CreateToken(create)).await;
    let peer = NewMember {
        name: "s2".parse().unwrap(),
        kind: MemberKind::Server,
        addresses: of_peer,
        certificate: [2; 32],
        incarnation,
    };
    commit(
        &member,
        Command::AddMember(AddMember {
            token,
            member: peer,
        }),
    )
    .await;
    Arc::new(member)
}

async fn install(member: &Arc<Member>, attributes: &str, directory: &str) {
    let configuration = format!(
        r#"<safe><service mode="mirror" {attributes}><rfs><replicated dir="{directory}"/></rfs></service></safe>"#
    );
    let files = BTreeMap::from([("conf/userconfig.xml", configuration.as_bytes())]);
    let bytes = Package::pack_files(&files).unwrap();
    let install = InstallModule {
        name: name(),
        servers: [ME, PEER],
        package: packages::keep(member, bytes.into()).await.unwrap(),
        ack: AckMode::Disk,
        directories: vec![directory.to_owned()],
        addresses: Vec::new(),
        heart_timeout_ms: None,
    };
    commit(member, Command::InstallModule(install)).await;
}
