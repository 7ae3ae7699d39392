//! Links that work in only one direction, on real Raft (R17, R20).

use std::time::Duration;

use consensus::state::command::DropSecondary;
use consensus::state::{Command, ModuleName, ServerId, TiebreakerKind};

use super::harness::{Cluster, PATIENCE, eventually, proposal};
use super::pair::{both_are_ready, leads_alone, set_tiebreaker};

/// A pair with a store, in which server 1 leads the log. Module `n` has server `n + 1` as its primary.
async fn pair_with_two_modules() -> (Cluster, [ModuleName; 2]) {
    let cluster = Cluster::start(2, false).await;
    let (first, second) = (
        cluster.install("db", 1).await,
        cluster.install("web", 2).await,
    );
    cluster
        .propose(1, set_tiebreaker(Some(TiebreakerKind::Store)))
        .await;
    both_are_ready(&cluster).await;
    eventually("server 2 has applied everything", || {
        cluster.node(2).state() == cluster.node(1).state()
    })
    .await;
    assert_eq!(cluster.leader().await, 1);
    (cluster, [first, second])
}

/// Proposes what a primary does when it loses its stream. True if it was committed.
async fn drops_peer(
    cluster: &Cluster,
    module: &ModuleName,
    primary: u64,
    deadline: Duration,
) -> bool {
    let node = cluster.node(primary);
    let drop = Command::DropSecondary(DropSecondary {
        module: module.clone(),
        epoch: node.state().modules[module].epoch,
        primary: ServerId(primary),
        server: ServerId(3 - primary),
    });
    node.on().propose(proposal(drop), deadline).await.is_ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn regression_the_holder_replaces_a_leader_whose_port_is_closed() {
    let (cluster, [first, second]) = pair_with_two_modules().await;
    cluster.wires.close_port(2, 1);
    assert!(drops_peer(&cluster, &second, 2, PATIENCE).await);
    leads_alone(&cluster, &first, 2).await;
    let lease = cluster.node(1).on().lease();
    assert!(
        lease.valid_until() < consensus::boot_time(),
        "two primaries"
    );
    cluster.wires.heal();
    both_are_ready(&cluster).await;
}

/// Goal: the holder does not commit its own removal from the in-sync set, of which the other server would never learn.
#[tokio::test(flavor = "multi_thread")]
async fn regression_a_server_that_gets_no_log_cannot_drop_the_holder() {
    let (cluster, [_, second]) = pair_with_two_modules().await;
    cluster.wires.close_port(1, 2);
    assert!(!drops_peer(&cluster, &second, 2, Duration::from_secs(2)).await);
    leads_alone(&cluster, &second, 1).await;
}

/// Method: server 2 has made no proposal yet, so it has no connection for one. Heartbeats and the log still pass.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_cannot_connect_to_the_leader_takes_the_vote() {
    let (cluster, [_, second]) = pair_with_two_modules().await;
    cluster.wires.refuse_new(2, 1);
    assert!(drops_peer(&cluster, &second, 2, PATIENCE).await);
    assert!(cluster.node(2).on().third_vote().is_held_here);
}

#[tokio::test(flavor = "multi_thread")]
async fn regression_a_leader_that_no_voter_can_call_hands_over() {
    let cluster = Cluster::start(2, true).await;
    let leader = cluster.leader().await;
    let primary = if leader == 1 { 2 } else { 1 };
    let module = cluster.install("db", primary).await;
    cluster
        .node(primary)
        .on()
        .read_index(PATIENCE)
        .await
        .unwrap();
    for caller in (1..=3).filter(|caller| *caller != leader) {
        cluster.wires.close_port(caller, leader);
    }
    assert!(drops_peer(&cluster, &module, primary, PATIENCE).await);
}
