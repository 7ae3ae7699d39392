//! A member whose store is wiped, foreign or set back does not vote.

use std::time::Duration;

use consensus::state::command::CreateToken;
use consensus::state::{Command, ServerId};
use consensus::{BindError, StartError, StoreHistory, boot_time};

use super::BOTH;
use super::harness::{CLUSTER, Cluster, PATIENCE, eventually, proposal};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wiped_or_foreign_store_is_refused() {
    let mut cluster = Cluster::start(2, true).await;
    cluster.power_off(2).await;
    let foreign = cluster.start_as(2, [4; 16], StoreHistory::Existing).await;
    assert!(matches!(
        foreign,
        Err(StartError::Bind(BindError::Mismatch { .. }))
    ));
    cluster.closed(2).await;
    cluster.wipe(2);
    let wiped = cluster.start_as(2, CLUSTER, StoreHistory::Existing).await;
    assert!(matches!(
        wiped,
        Err(StartError::Bind(BindError::Emptied { .. }))
    ));
}

/// Goal: a voter whose disk was reset to an earlier state, while the others ran on, does not vote again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_restored_from_an_old_copy_is_refused() {
    let mut cluster = Cluster::start(2, true).await;
    cluster.power_off(2).await;
    let copy = tempfile::tempdir().unwrap();
    copy_files(cluster.store_of(2), copy.path());
    cluster.power_back(2).await;
    let create = Command::CreateToken(CreateToken {
        token: [61; 32],
        witness: false,
        expires_at_unix_s: u64::MAX,
    });
    cluster.propose(2, create).await;
    eventually("server 2 has it, and says so", || {
        let applied = cluster.node(2).on().status().applied_index;
        cluster.node(2).state().tokens.contains_key(&[61; 32])
            && cluster.node(1).on().remembered(ServerId(2)).index >= applied
    })
    .await;
    cluster.power_off(2).await;
    let as_it_is = cluster
        .start_as(2, CLUSTER, StoreHistory::Existing)
        .await
        .unwrap();
    as_it_is.shutdown().await;
    cluster.closed(2).await;
    cluster.wipe(2);
    copy_files(copy.path(), cluster.store_of(2));
    let refused = cluster
        .start_as(2, CLUSTER, StoreHistory::Existing)
        .await
        .err();
    assert!(
        matches!(refused, Some(StartError::Restored { found, remembered }) if found < remembered),
        "{refused:?}"
    );
}

/// Goal: a longer log is not taken for a newer one. Method: a leader that is cut off goes on writing entries that are never committed. Its
/// disk is copied then, and restored when the real log is shorter but newer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn regression_an_old_copy_that_is_longer_than_the_log_is_refused() {
    let mut cluster = Cluster::start(2, true).await;
    let leader = cluster.leader().await;
    for other in (1..=3).filter(|other| *other != leader) {
        cluster.wires.cut(leader, other, BOTH);
    }
    let before = cluster.node(leader).on().held();
    let attempts = (100..140).map(|number| {
        let on = cluster.node(leader).on().clone();
        let create = Command::CreateToken(CreateToken {
            token: [number; 32],
            witness: false,
            expires_at_unix_s: u64::MAX,
        });
        tokio::spawn(async move { on.propose(proposal(create), PATIENCE).await })
    });
    let attempts: Vec<_> = attempts.collect();
    eventually("the log grows by what is never committed", || {
        cluster.node(leader).on().held().index >= before.index + 30
    })
    .await;
    for attempt in attempts {
        attempt.abort();
    }
    cluster.power_off(leader).await;
    let copy = tempfile::tempdir().unwrap();
    copy_files(cluster.store_of(leader), copy.path());
    cluster.wires.heal();
    let other = cluster.leader().await;
    cluster.power_back(leader).await;
    eventually("it has the log of the others, and says so", || {
        let said = cluster.node(other).on().remembered(ServerId(leader));
        said.term > before.term && said == cluster.node(leader).on().held()
    })
    .await;
    cluster.power_off(leader).await;
    cluster.wipe(leader);
    copy_files(copy.path(), cluster.store_of(leader));
    let refused = cluster
        .start_as(leader, CLUSTER, StoreHistory::Existing)
        .await
        .err();
    let Some(StartError::Restored { found, remembered }) = refused else {
        panic!("{refused:?}")
    };
    assert!(
        found.index > remembered.index && found.term < remembered.term,
        "found {found}, remembered {remembered}"
    );
}

fn copy_files(from: &std::path::Path, to: &std::path::Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let path = entry.unwrap().path();
        let target = to.join(path.file_name().unwrap());
        if path.is_dir() {
            copy_files(&path, &target);
        } else {
            std::fs::copy(&path, &target).unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn regression_a_member_that_may_have_forgotten_takes_no_part_before_it_is_admitted() {
    let mut cluster = Cluster::start(2, true).await;
    cluster.asks_first = true;
    cluster.power_off(3).await;
    let leader = cluster.leader().await;
    let other = 3 - leader;
    cluster.power_back(3).await;
    cluster.power_off(leader).await;
    // Two of three members live, but the vote and the grant of one do not count yet.
    let create = |token| {
        proposal(Command::CreateToken(CreateToken {
            token: [token; 32],
            witness: false,
            expires_at_unix_s: u64::MAX,
        }))
    };
    let on = cluster.node(other).on().clone();
    let refused = on.propose(create(101), Duration::from_secs(3)).await;
    assert!(refused.is_err(), "{refused:?}");
    assert!(
        on.lease().valid_until() < boot_time(),
        "a lease without a majority"
    );
    cluster.node(3).on().admit();
    on.propose(create(102), PATIENCE).await.unwrap();
    eventually("a lease again", || on.lease().valid_until() > boot_time()).await;
}
