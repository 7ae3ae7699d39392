//! Two servers on real Raft: the third vote (R20), and logs that fork (R21).

use std::collections::BTreeMap;
use std::time::Duration;

use consensus::precedence::{Service, Side};
use consensus::state::command::{SeizeVote, SetTiebreaker};
use consensus::state::{Command, MemberName, ModuleName, ServerId, Tiebreaker, TiebreakerKind};
use consensus::{Arbiter, SeizeError};
use parking_lot::Mutex;
use tokio::time::timeout;

use super::harness::{Cluster, PATIENCE, eventually, proposal};

/// A store in memory, and a router that always answers.
#[derive(Default)]
pub(crate) struct Records(Mutex<BTreeMap<u64, Vec<u8>>>);

#[async_trait::async_trait]
impl Arbiter for Records {
    async fn create(&self, _: &Tiebreaker, number: u64, record: Vec<u8>) -> Result<bool, String> {
        let mut records = self.0.lock();
        let is_new = !records.contains_key(&number);
        records.entry(number).or_insert(record);
        Ok(is_new)
    }

    async fn read(&self, _: &Tiebreaker, number: u64) -> Result<Option<Vec<u8>>, String> {
        Ok(self.0.lock().get(&number).cloned())
    }

    async fn head_start(&self, _: &Tiebreaker, _: &MemberName) -> Result<Option<Duration>, String> {
        Ok(None)
    }

    async fn permit(&self, _: &Tiebreaker, _: &MemberName) -> Result<(), String> {
        Ok(())
    }
}

pub(crate) fn set_tiebreaker(kind: Option<TiebreakerKind>) -> Command {
    let tiebreaker = kind.map(|kind| Tiebreaker {
        kind,
        name: kind.to_string(),
        settings: String::new(),
    });
    Command::SetTiebreaker(SetTiebreaker { tiebreaker })
}

/// A pair in which server 1 is the primary of the module.
async fn pair(kind: Option<TiebreakerKind>) -> (Cluster, ModuleName) {
    let cluster = Cluster::start(2, false).await;
    let module = cluster.install("db", 1).await;
    cluster.propose(1, set_tiebreaker(kind)).await;
    cluster.node(2).on().read_index(PATIENCE).await.unwrap();
    if kind.is_some() {
        both_are_ready(&cluster).await;
    }
    (cluster, module)
}

pub(crate) async fn both_are_ready(cluster: &Cluster) {
    eventually("either server can take the vote", || {
        cluster.nodes().all(|node| {
            let state = node.state();
            let is_settled = state.vote_holder().is_none() && state.former_voters.is_empty();
            is_settled && node.on().third_vote().is_ready
        })
    })
    .await;
}

/// Returns when `server` is the primary by its own record, with a lease and without the other copy.
pub(crate) async fn leads_alone(cluster: &Cluster, module: &ModuleName, server: u64) -> Duration {
    let node = cluster.node(server);
    eventually("it leads alone", || {
        let record = &node.state().modules[module];
        let has_lease = node.on().lease().valid_until() > consensus::boot_time();
        record.primary == Some(ServerId(server)) && record.in_sync.len() == 1 && has_lease
    })
    .await
}

async fn seize(cluster: &Cluster, server: u64) -> Result<(), SeizeError> {
    let seize = Command::SeizeVote(SeizeVote {
        server: ServerId(server),
        reason: "it is off".to_owned(),
    });
    cluster.node(server).on().seize(proposal(seize)).await
}

/// Restarts `loser` when it has yielded, as its daemon does. Returns whether its copy counts as diverged.
async fn rejoins(cluster: &mut Cluster, module: &ModuleName, loser: u64) -> bool {
    let yielded = cluster.node(loser).on().yielded();
    timeout(PATIENCE, yielded).await.unwrap();
    cluster.node(loser).on().noted().await;
    let own_epoch = cluster.node(loser).state().modules[module].epoch;
    cluster.power_off(loser).await;
    cluster.power_back(loser).await;
    let rejoined = cluster.node(loser).on().rejoined();
    timeout(PATIENCE, rejoined).await.unwrap();
    eventually("both have one state, in which both are up", || {
        let state = cluster.node(loser).state();
        state == cluster.node(3 - loser).state() && state.members.values().all(|m| !m.is_down)
    })
    .await;
    let record = &cluster.node(loser).state().modules[module];
    assert_eq!(record.primary, Some(ServerId(3 - loser)));
    assert!(
        record.epoch > own_epoch,
        "its copy would refuse the primary"
    );
    record.diverged.contains_key(&ServerId(loser))
}

#[tokio::test(flavor = "multi_thread")]
async fn with_a_store_either_server_survives_the_other() {
    let (mut cluster, module) = pair(Some(TiebreakerKind::Store)).await;
    cluster.power_off(1).await;
    let took = leads_alone(&cluster, &module, 2).await;
    assert!(took < Duration::from_millis(2200), "{took:?}");
    cluster.power_back(1).await;
    both_are_ready(&cluster).await;
    cluster.power_off(2).await;
    eventually("server 2 counts as down", || {
        cluster.node(1).state().members[&ServerId(2)].is_down
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_blackout_the_first_server_waits_for_the_holder_or_for_an_operator() {
    let (mut cluster, module) = pair(Some(TiebreakerKind::Store)).await;
    cluster.power_off(2).await;
    leads_alone(&cluster, &module, 1).await;
    cluster.power_off(1).await;
    cluster.power_back(1).await;
    eventually("the holder goes on after its start", || {
        cluster.node(1).on().lease().valid_until() > consensus::boot_time()
    })
    .await;
    cluster.power_off(1).await;
    cluster.power_back(2).await;
    eventually("the store refuses server 2", || {
        let obstacle = cluster.node(2).on().third_vote().obstacle;
        obstacle.is_some_and(|why| why == "server1 holds the third vote")
    })
    .await;
    eventually("it has listened", || {
        cluster.node(2).on().check_seize().is_ok()
    })
    .await;
    seize(&cluster, 2).await.unwrap();
    leads_alone(&cluster, &module, 2).await;
    cluster.power_back(1).await;
    assert!(rejoins(&mut cluster, &module, 1).await);
    both_are_ready(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_tiebreaker_the_second_server_takes_over_by_hand() {
    let (mut cluster, module) = pair(None).await;
    eventually("server 1 is heard", || {
        cluster.node(2).on().hears(ServerId(1), 0)
    })
    .await;
    assert!(matches!(
        seize(&cluster, 2).await,
        Err(SeizeError::Heard(_))
    ));
    cluster.power_off(1).await;
    eventually("it has listened", || {
        cluster.node(2).on().check_seize().is_ok()
    })
    .await;
    seize(&cluster, 2).await.unwrap();
    leads_alone(&cluster, &module, 2).await;
    cluster.power_back(1).await;
    let is_diverged = rejoins(&mut cluster, &module, 1).await;
    assert!(!is_diverged, "server 1 has not gone on alone");
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_split_with_a_router_the_former_primary_stays() {
    let (mut cluster, module) = pair(Some(TiebreakerKind::Router)).await;
    cluster.wires.cut(1, 2, &[0, 1]);
    leads_alone(&cluster, &module, 1).await;
    leads_alone(&cluster, &module, 2).await;
    cluster.wires.heal();
    assert!(rejoins(&mut cluster, &module, 2).await);
    both_are_ready(&cluster).await;
}

/// Makes `server` the only side that has written.
fn writes_alone(cluster: &Cluster, server: u64) {
    for each in [1, 2] {
        let side = Side {
            has_written: each == server,
            service: Service::Ongoing,
            ..Side::default()
        };
        cluster.node(each).on().set_side(side, 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn regression_the_only_side_that_has_written_wins_a_split() {
    let (mut cluster, module) = pair(Some(TiebreakerKind::Router)).await;
    cluster.wires.cut(1, 2, &[0, 1]);
    leads_alone(&cluster, &module, 1).await;
    leads_alone(&cluster, &module, 2).await;
    writes_alone(&cluster, 2);
    cluster.wires.heal();
    rejoins(&mut cluster, &module, 1).await;
    both_are_ready(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn regression_a_takeover_names_the_winner_of_a_split() {
    let (mut cluster, module) = pair(Some(TiebreakerKind::Router)).await;
    cluster.wires.cut(1, 2, &[0, 1]);
    leads_alone(&cluster, &module, 1).await;
    leads_alone(&cluster, &module, 2).await;
    seize(&cluster, 2).await.unwrap();
    cluster.wires.heal();
    rejoins(&mut cluster, &module, 1).await;
    both_are_ready(&cluster).await;
}

/// Goal: the former holder stops, remembers why across a restart, and keeps its log, with which it wins if it alone has written.
#[tokio::test(flavor = "multi_thread")]
async fn regression_a_takeover_in_the_store_stops_the_former_holder() {
    let (mut cluster, module) = pair(Some(TiebreakerKind::Store)).await;
    cluster.wires.cut(1, 2, &[0, 1]);
    leads_alone(&cluster, &module, 1).await;
    cluster.power_off(1).await;
    eventually("server 2 knows that it is behind", || {
        let second = cluster.node(2).on();
        second.third_vote().is_behind && second.check_seize().is_ok()
    })
    .await;
    seize(&cluster, 2).await.unwrap();
    leads_alone(&cluster, &module, 2).await;
    eventually("the store has the takeover", || {
        !cluster.node(2).on().third_vote().is_reading_store
    })
    .await;
    cluster.power_back(1).await;
    let yielded = cluster.node(1).on().yielded();
    timeout(PATIENCE, yielded).await.unwrap();
    cluster.node(1).on().noted().await;
    cluster.power_off(1).await;
    cluster.power_back(1).await;
    assert!(cluster.node(1).on().must_yield());
    writes_alone(&cluster, 1);
    cluster.wires.heal();
    rejoins(&mut cluster, &module, 2).await;
    both_are_ready(&cluster).await;
}

/// Goal: a server that knows that it must yield keeps its log while only the former witness answers, so an operator can still use it.
#[tokio::test(flavor = "multi_thread")]
async fn regression_a_log_is_given_up_only_to_the_one_that_stays() {
    let mut cluster = Cluster::start(2, true).await;
    cluster.power_off(1).await;
    cluster.power_off(3).await;
    eventually("it has listened", || {
        cluster.node(2).on().check_seize().is_ok()
    })
    .await;
    seize(&cluster, 2).await.unwrap();
    cluster.power_back(1).await;
    timeout(PATIENCE, cluster.node(1).on().yielded())
        .await
        .unwrap();
    cluster.node(1).on().noted().await;
    cluster.power_off(1).await;
    cluster.power_off(2).await;
    cluster.power_back(3).await;
    cluster.power_back(1).await;
    let first = cluster.node(1).on();
    assert!(first.must_yield() && !first.is_rejoining());
}
