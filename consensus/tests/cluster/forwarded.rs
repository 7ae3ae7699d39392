//! Proposals that another member forwards to the leader.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use consensus::state::command::{AddMember, ChangeMember, CreateToken, InitCluster, RemoveMember};
use consensus::state::{
    ClusterInfo, Command, Incarnation, MemberKind, MemberName, NewMember, ServerId, Tiebreaker,
};
use consensus::wire::{Attempt, Outcome, ProposalsClient, ProposeRequest, decode, encode};
use consensus::{Arbiter, BoxStream, Consensus, Dialer, LogPosition, Options, Peer, StoreHistory};
use tempfile::TempDir;
use tonic::Request;

use super::harness::{PATIENCE, proposal};

/// Fails every call, because no other member runs.
struct NoDialer;

#[async_trait]
impl Dialer for NoDialer {
    async fn dial(&self, _: ServerId, _: usize, _: SocketAddr) -> io::Result<BoxStream> {
        Err(io::ErrorKind::ConnectionRefused.into())
    }
}

fn member(number: u8) -> NewMember {
    NewMember {
        name: format!("server{number}").parse().unwrap(),
        kind: MemberKind::Server,
        addresses: vec![SocketAddr::from(([127, 0, 0, number], 9453))],
        certificate: [number; 32],
        incarnation: Incarnation(1),
    }
}

fn token(number: u8) -> Command {
    Command::CreateToken(CreateToken {
        token: [number; 32],
        witness: false,
        expires_at_unix_s: u64::MAX,
    })
}

#[async_trait]
impl Arbiter for NoDialer {
    async fn create(&self, _: &Tiebreaker, _: u64, _: Vec<u8>) -> Result<bool, String> {
        unreachable!("no tie-breaker is set")
    }

    async fn read(&self, _: &Tiebreaker, _: u64) -> Result<Option<Vec<u8>>, String> {
        unreachable!("no tie-breaker is set")
    }

    async fn head_start(&self, _: &Tiebreaker, _: &MemberName) -> Result<Option<Duration>, String> {
        unreachable!("no tie-breaker is set")
    }

    async fn permit(&self, _: &Tiebreaker, _: &MemberName) -> Result<(), String> {
        unreachable!("no tie-breaker is set")
    }
}

/// Server 1 leads and is the only voter, server 2 was removed, server 3 is a member.
async fn lone_voter() -> (Consensus, TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let options = Options {
        me: ServerId(1),
        cluster: [9; 16],
        origin: StoreHistory::New,
        dir: directory.path().join("store"),
        dialer: Arc::new(NoDialer),
        arbiter: Arc::new(NoDialer),
        incarnation: Incarnation(1),
        known: BTreeMap::new(),
        lease_ms: 1500,
        remembered: LogPosition::default(),
        stances: Vec::new(),
        unchanged: [].into(),
        is_admitted: true,
        trust: super::harness::SERVER,
    };
    let consensus = Consensus::start(options).await.unwrap();
    let info = ClusterInfo {
        id: [9; 16],
        name: "lab".parse().unwrap(),
        ca_fingerprint: [1; 32],
        lease_ms: 1500,
    };
    let init = Command::InitCluster(InitCluster {
        info,
        first: member(1),
    });
    consensus.bootstrap(proposal(init)).await.unwrap();
    let add = |number| {
        Command::AddMember(AddMember {
            token: [number; 32],
            member: member(number),
        })
    };
    let server = ServerId(2);
    let remove = Command::RemoveMember(RemoveMember { server });
    for command in [token(2), add(2), remove, token(3), add(3)] {
        let proposed = consensus.propose(proposal(command), PATIENCE).await;
        proposed.unwrap();
    }
    (consensus, directory)
}

/// A proposal that server 3 forwards for `origin`.
fn passed_on(command: Command, origin: u64, since: u64) -> Request<ProposeRequest> {
    let mut request = Request::new(ProposeRequest {
        from: 3,
        to: 1,
        proposal: Bytes::from(encode(&proposal(command)).unwrap()),
        deadline_ms: 10_000,
        relay: false,
        asked_since: Some(since),
        origin,
        repeated: false,
        stance: None,
        signature: Bytes::new(),
    });
    request.extensions_mut().insert(Peer(ServerId(3)));
    request
}

async fn outcome(consensus: &Consensus, request: Request<ProposeRequest>) -> Attempt {
    let reply = ProposalsClient::new(consensus.routes())
        .propose(request)
        .await;
    decode(&reply.unwrap().into_inner().outcome).unwrap()
}

/// Goal: the leader checks the origin of every forwarded proposal, and a removed member learns why no member takes its proposals.
#[tokio::test]
async fn regression_what_is_passed_on_for_a_removed_member_is_refused() {
    let (consensus, _directory) = lone_voter().await;
    let since = consensus.status().applied_index;
    let refused = outcome(&consensus, passed_on(token(7), 2, since)).await;
    let by = ServerId(1);
    assert!(
        matches!(refused, Attempt::Removed { by: who } if who == by),
        "{refused:?}"
    );
    assert!(!consensus.state().tokens.contains_key(&[7; 32]));
    let done = outcome(&consensus, passed_on(token(7), 3, since)).await;
    assert!(matches!(done, Attempt::Decided(Outcome(Ok(_)))), "{done:?}");
    assert!(consensus.state().tokens.contains_key(&[7; 32]));
    consensus.shutdown().await;
}

/// Goal: a first attempt that arrives after the second one was accepted is not written again.
#[tokio::test]
async fn regression_a_first_attempt_that_comes_late_is_not_written_again() {
    let (consensus, _directory) = lone_voter().await;
    let since = consensus.status().applied_index;
    // A second time it would be accepted, too, and change nothing.
    let rename = Command::ChangeMember(ChangeMember {
        server: ServerId(3),
        name: "other".parse().unwrap(),
        addresses: member(3).addresses,
    });
    let mut entries = Vec::new();
    for attempt in ["the second, which is there first", "the first"] {
        let done = outcome(&consensus, passed_on(rename.clone(), 0, since)).await;
        assert!(
            matches!(done, Attempt::Decided(Outcome(Ok(_)))),
            "{attempt}: {done:?}"
        );
        entries.push(consensus.held().index);
    }
    assert!(entries[0] > since);
    assert_eq!(entries[0], entries[1], "written once");
    consensus.shutdown().await;
}
