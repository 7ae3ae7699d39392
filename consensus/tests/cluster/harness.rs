//! A cluster in one process: members on two LANs, and power that can fail.

use consensus::state::command::{
    AddMember, AddSecondary, ClaimFirst, CreateToken, InitCluster, InstallModule, ServerStarted,
    SetWanted,
};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use consensus::state::{
    Accepted, AckMode, ClusterInfo, ClusterState, Command, Incarnation, MemberKind, ModuleName,
    NewMember, PackageHash, Proposal, ServerId, Wanted,
};
use consensus::{
    Consensus, LogPosition, OpenError, Options, Peer, Restricted, StartError, StoreHistory, Trust,
};
use tempfile::TempDir;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, spawn};
use tokio::time::sleep;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::Server;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use super::pair::Records;
use super::wires::{Incoming, PlainDialer, Wires};

pub(crate) const CLUSTER: [u8; 16] = [9; 16];
pub(crate) const LANS: usize = 2;
/// The longest wait for an event that must happen at all; tests measure events that must happen in time.
pub(crate) const PATIENCE: Duration = Duration::from_secs(20);
const LEASE_MS: u64 = 1500;
pub(crate) const SERVER: Trust = Trust::Server([4; 32]);

/// One member, with or without power.
pub(crate) struct Node {
    pub(crate) id: u64,
    pub(crate) consensus: Option<Consensus>,
    addresses: Vec<SocketAddr>,
    incarnation: u64,
    directory: PathBuf,
    listeners: Vec<JoinHandle<()>>,
}

impl Node {
    pub(crate) fn on(&self) -> &Consensus {
        self.consensus.as_ref().expect("the member has power")
    }

    pub(crate) fn state(&self) -> Arc<ClusterState> {
        self.on().state()
    }
}

pub(crate) struct Cluster {
    pub(crate) wires: Arc<Wires>,
    pub(crate) records: Arc<Records>,
    nodes: BTreeMap<u64, Node>,
    directory: TempDir,
    lease_ms: u64,
    /// Members that start from now on have to be admitted first.
    pub(crate) asks_first: bool,
    /// If the servers restrict member 3: how its own program behaves.
    restricted: Option<Trust>,
}

impl Cluster {
    /// Starts `servers` servers, and perhaps a witness, all as voting members.
    pub(crate) async fn start(servers: u64, has_witness: bool) -> Cluster {
        Cluster::start_with_lease(servers, has_witness, LEASE_MS).await
    }

    pub(crate) async fn start_with_lease(
        servers: u64,
        has_witness: bool,
        lease_ms: u64,
    ) -> Cluster {
        Cluster::create(servers, has_witness, lease_ms, None).await
    }

    /// Two servers and a restricted witness, whose program acts as `program`.
    pub(crate) async fn start_restricted(program: Trust) -> Cluster {
        Cluster::create(2, true, LEASE_MS, Some(program)).await
    }

    async fn create(
        servers: u64,
        has_witness: bool,
        lease_ms: u64,
        restricted: Option<Trust>,
    ) -> Cluster {
        // The log for failed tests, when RUST_LOG is set. Only the first test of a process can install it.
        let wanted = std::env::var("RUST_LOG").unwrap_or_default();
        let _ = tracing_subscriber::registry()
            .with(wanted.parse::<Targets>().unwrap_or_default())
            .with(tracing_subscriber::fmt::layer().with_test_writer())
            .try_init();
        let directory = tempfile::tempdir().unwrap();
        let mut cluster = Cluster {
            wires: Arc::default(),
            records: Arc::default(),
            nodes: BTreeMap::new(),
            directory,
            lease_ms,
            asks_first: false,
            restricted,
        };
        cluster.add(1, StoreHistory::New, &BTreeMap::new()).await;
        let info = ClusterInfo {
            id: CLUSTER,
            name: "lab".parse().unwrap(),
            ca_fingerprint: [1; 32],
            lease_ms,
        };
        let first = cluster.introduction(1, MemberKind::Server);
        let init = proposal(Command::InitCluster(InitCluster { info, first }));
        cluster.node(1).on().bootstrap(init).await.unwrap();
        for id in 2..=servers + u64::from(has_witness) {
            cluster.join(id, id > servers).await;
        }
        let all: BTreeSet<_> = cluster.nodes.keys().copied().map(ServerId).collect();
        // Every member must know it, because a test may cut off the first one at once.
        eventually("all vote", || {
            cluster.nodes().all(|node| node.on().status().voters == all) || all.len() < 3
        })
        .await;
        eventually("all know all", || {
            cluster
                .nodes
                .values()
                .all(|node| node.state().members.len() == all.len())
        })
        .await;
        cluster
    }

    pub(crate) async fn join(&mut self, id: u64, is_witness: bool) {
        let known = self
            .nodes
            .values()
            .map(|node| (ServerId(node.id), node.addresses.clone()))
            .collect();
        let addresses = self.listen().await;
        let kind = if is_witness {
            MemberKind::Witness
        } else {
            MemberKind::Server
        };
        let token = [u8::try_from(id).unwrap(); 32];
        let expires_at_unix_s = u64::MAX;
        let create = Command::CreateToken(CreateToken {
            token,
            witness: is_witness,
            expires_at_unix_s,
        });
        self.propose(1, create).await;
        self.nodes
            .insert(id, self.node_without_power(id, addresses));
        let member = self.introduction(id, kind);
        let added = self
            .propose(1, Command::AddMember(AddMember { token, member }))
            .await;
        assert_eq!(added, Accepted::MemberAdded(ServerId(id)));
        self.power_on(id, StoreHistory::New, known).await.unwrap();
    }

    async fn add(
        &mut self,
        id: u64,
        origin: StoreHistory,
        known: &BTreeMap<ServerId, Vec<SocketAddr>>,
    ) {
        let addresses = self.listen().await;
        self.nodes
            .insert(id, self.node_without_power(id, addresses));
        self.power_on(id, origin, known.clone()).await.unwrap();
    }

    /// Reserves an address on each LAN.
    async fn listen(&self) -> Vec<SocketAddr> {
        let mut addresses = Vec::new();
        let mut listeners = Vec::new();
        for _ in 0..LANS {
            let listener = TcpListener::bind((own_address(), 0)).await.unwrap();
            addresses.push(listener.local_addr().unwrap());
            listeners.push(listener);
        }
        addresses
    }

    fn node_without_power(&self, id: u64, addresses: Vec<SocketAddr>) -> Node {
        let directory = self.directory.path().join(format!("store-{id}"));
        Node {
            id,
            consensus: None,
            addresses,
            incarnation: 0,
            directory,
            listeners: Vec::new(),
        }
    }

    fn introduction(&self, id: u64, kind: MemberKind) -> NewMember {
        let name = match kind {
            MemberKind::Server => format!("server{id}"),
            MemberKind::Witness => "witness".to_owned(),
        };
        NewMember {
            name: name.parse().unwrap(),
            kind,
            addresses: self.node(id).addresses.clone(),
            certificate: [u8::try_from(id).unwrap(); 32],
            incarnation: Incarnation(1),
        }
    }

    async fn power_on(
        &mut self,
        id: u64,
        origin: StoreHistory,
        known: BTreeMap<ServerId, Vec<SocketAddr>>,
    ) -> Result<(), StartError> {
        let dialer = Arc::new(PlainDialer {
            me: id,
            wires: self.wires.clone(),
        });
        let remembered = self.remembered(id);
        let lease_ms = self.lease_ms;
        let stances = self.nodes().map(|node| node.on().stance()).collect();
        let node = self.nodes.get_mut(&id).unwrap();
        node.incarnation += 1;
        let options = Options {
            unchanged: [].into(),
            me: ServerId(id),
            cluster: CLUSTER,
            origin,
            dir: node.directory.clone(),
            dialer,
            arbiter: self.records.clone(),
            incarnation: Incarnation(node.incarnation),
            known,
            lease_ms,
            remembered,
            stances,
            is_admitted: !self.asks_first,
            trust: self.restricted.filter(|_| id == 3).unwrap_or(SERVER),
        };
        let consensus = start_when_closed(options).await?;
        for address in &node.addresses {
            let listener = TcpListener::bind(address).await.unwrap();
            node.listeners.push(spawn(serve(
                listener,
                consensus.clone(),
                self.restricted.is_some(),
            )));
        }
        node.consensus = Some(consensus);
        Ok(())
    }

    pub(crate) fn node(&self, id: u64) -> &Node {
        &self.nodes[&id]
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values().filter(|node| node.consensus.is_some())
    }

    /// Ends everything of the member at once, without notifying anybody.
    pub(crate) async fn power_off(&mut self, id: u64) {
        self.wires.drop_all(id);
        let node = self.nodes.get_mut(&id).unwrap();
        node.listeners
            .drain(..)
            .for_each(|listener| listener.abort());
        let consensus = node.consensus.take().unwrap();
        consensus.shutdown().await;
        self.closed(id).await;
    }

    /// Returns when nothing writes to the member's store any more, because sled's threads end, and release its lock, a moment after it was
    /// dropped.
    pub(crate) async fn closed(&self, id: u64) {
        let database = self.node(id).directory.join("db");
        eventually("the store is closed", || {
            std::fs::File::open(&database).unwrap().try_lock().is_ok()
        })
        .await;
    }

    /// Starts the member again with its old store, and announces its start as the node does.
    pub(crate) async fn power_back(&mut self, id: u64) {
        self.power_on(id, StoreHistory::Existing, BTreeMap::new())
            .await
            .unwrap();
        let node = self.node(id);
        let started = Command::ServerStarted(ServerStarted {
            server: ServerId(id),
            incarnation: Incarnation(node.incarnation),
        });
        let consensus = node.on().clone();
        // Do not wait here, because the first member that starts has no leader yet. Tests wait for the effects that they need.
        let announcing = spawn(async move {
            consensus.rejoined().await;
            drop(consensus.propose(proposal(started), PATIENCE).await);
        });
        self.nodes.get_mut(&id).unwrap().listeners.push(announcing);
    }

    /// The end of the member's log as the others remember it, as the node asks them.
    fn remembered(&self, id: u64) -> LogPosition {
        let others = self.nodes().filter(|node| node.id != id);
        others
            .map(|node| node.on().remembered(ServerId(id)))
            .max()
            .unwrap_or_default()
    }

    /// The directory of a member's store.
    pub(crate) fn store_of(&self, id: u64) -> &std::path::Path {
        &self.node(id).directory
    }

    /// Starts the member with another identity than that of its store.
    pub(crate) async fn start_as(
        &self,
        id: u64,
        cluster: [u8; 16],
        origin: StoreHistory,
    ) -> Result<Consensus, StartError> {
        let node = self.node(id);
        let options = Options {
            me: ServerId(id),
            cluster,
            origin,
            dir: node.directory.clone(),
            dialer: Arc::new(PlainDialer {
                me: id,
                wires: self.wires.clone(),
            }),
            arbiter: self.records.clone(),
            incarnation: Incarnation(node.incarnation + 1),
            known: BTreeMap::new(),
            lease_ms: self.lease_ms,
            remembered: self.remembered(id),
            stances: Vec::new(),
            unchanged: [].into(),
            is_admitted: true,
            trust: SERVER,
        };
        start_when_closed(options).await
    }

    /// Deletes the member's store.
    pub(crate) fn wipe(&self, id: u64) {
        std::fs::remove_dir_all(&self.node(id).directory).unwrap();
    }

    /// The leader that a majority agrees on.
    pub(crate) async fn leader(&self) -> u64 {
        let mut leader = None;
        eventually("a leader is agreed on", || {
            let mut seen: BTreeMap<u64, usize> = BTreeMap::new();
            for status in self.nodes().map(|node| node.on().status()) {
                if let Some(ServerId(id)) = status
                    .leader
                    .filter(|id| self.node(id.0).consensus.is_some())
                {
                    *seen.entry(id).or_default() += 1;
                }
            }
            leader = seen
                .iter()
                .find(|(_, count)| **count > self.nodes.len() / 2)
                .map(|(id, _)| *id);
            leader.is_some()
        })
        .await;
        leader.unwrap()
    }

    /// Proposes through member `at`, and waits for long if necessary.
    pub(crate) async fn propose(&self, at: u64, command: Command) -> Accepted {
        self.node(at)
            .on()
            .propose(proposal(command), PATIENCE)
            .await
            .unwrap()
    }

    /// Adds `count` entries to the log.
    pub(crate) async fn toggle(&self, module: &ModuleName, count: u32) {
        for round in 0..count {
            let wanted = if round % 2 == 0 {
                Wanted::Stopped
            } else {
                Wanted::Started
            };
            let server = ServerId(2);
            self.propose(
                1,
                Command::SetWanted(SetWanted {
                    module: module.clone(),
                    server,
                    wanted,
                }),
            )
            .await;
        }
    }

    /// Installs module `name` on servers 1 and 2, both started, with `primary` leading.
    pub(crate) async fn install(&self, name: &str, primary: u64) -> ModuleName {
        let name: ModuleName = name.parse().unwrap();
        let secondary = ServerId(3 - primary);
        let primary = ServerId(primary);
        let install = Command::InstallModule(InstallModule {
            name: name.clone(),
            servers: [ServerId(1), ServerId(2)],
            package: PackageHash([3; 32]),
            ack: AckMode::Disk,
            directories: vec![format!("/srv/{name}")],
            addresses: Vec::new(),
            heart_timeout_ms: None,
        });
        self.propose(1, install).await;
        for server in [primary, secondary] {
            let wanted = Command::SetWanted(SetWanted {
                module: name.clone(),
                server,
                wanted: Wanted::Started,
            });
            self.propose(1, wanted).await;
        }
        let epoch = async || {
            let state = self.node(1).on().read_index(PATIENCE).await.unwrap();
            state.modules[&name].epoch
        };
        let claim = Command::ClaimFirst(ClaimFirst {
            module: name.clone(),
            epoch: epoch().await,
            server: primary,
        });
        self.propose(1, claim).await;
        let add = Command::AddSecondary(AddSecondary {
            module: name.clone(),
            epoch: epoch().await,
            primary,
            server: secondary,
        });
        self.propose(1, add).await;
        name
    }
}

/// Starts a member, and waits while its former run in this process still closes the store.
async fn start_when_closed(options: Options) -> Result<Consensus, StartError> {
    let started = Instant::now();
    loop {
        match Consensus::start(options.clone()).await {
            Err(StartError::Open(OpenError::InUse(_))) if started.elapsed() < PATIENCE => {
                sleep(Duration::from_millis(10)).await;
            }
            outcome => return outcome,
        }
    }
}

/// A loopback address that no other test process uses. On a shared one, another test could take the port of a server that is off, and
/// without TLS the two clusters would take each other's heartbeats for their own.
fn own_address() -> std::net::Ipv4Addr {
    // A PID has at most 22 bits.
    std::net::Ipv4Addr::from(0x7f40_0000 | std::process::id())
}

async fn serve(listener: TcpListener, consensus: Consensus, restricts_third: bool) {
    let incoming = TcpListenerStream::new(listener).then(async |stream: io::Result<TcpStream>| {
        let mut stream = stream?;
        stream.set_nodelay(true)?;
        let peer = Peer(ServerId(stream.read_u64().await?));
        io::Result::Ok(Incoming { stream, peer })
    });
    let mark = move |mut request: tonic::Request<()>| {
        if restricts_third && request.extensions().get() == Some(&Peer(ServerId(3))) {
            request.extensions_mut().insert(Restricted);
        }
        Ok(request)
    };
    Server::builder()
        .layer(tonic::service::InterceptorLayer::new(mark))
        .add_routes(consensus.routes())
        .serve_with_incoming(incoming)
        .await
        .unwrap();
}

pub(crate) fn proposal(command: Command) -> Proposal {
    Proposal {
        command,
        author: "test".into(),
        evidence: String::new(),
        at_unix_ms: 1_000_000,
    }
}

/// Waits until `condition` holds, and returns how long that took.
pub(crate) async fn eventually(what: &str, mut condition: impl FnMut() -> bool) -> Duration {
    let started = Instant::now();
    while !condition() {
        assert!(
            started.elapsed() < PATIENCE,
            "{what}: not within {PATIENCE:?}"
        );
        sleep(Duration::from_millis(10)).await;
    }
    started.elapsed()
}
