//! Tests with whole members in one process: elections, proposals, leases, declarations, restarts.
//!
//! A unit test must not start a member, because the unit tests would then compile all of openraft once more.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod forwarded;
mod harness;
mod one_way;
mod pair;
mod restricted;
mod stores;
mod wires;

use consensus::state::command::{CreateToken, DropSecondary, InstallModule, RemoveMember};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use consensus::state::{Accepted, AckMode, Command, PackageHash, ServerId, Wanted};
use consensus::{ProposeError, ReadError, boot_time};
use harness::{Cluster, LANS, PATIENCE, eventually, proposal};

const BOTH: &[usize] = &[0, 1];

/// A takeover starts within 2.2 s on a machine that is not overloaded; these tests share two cores with others.
const TAKEOVER_MAX: Duration = Duration::from_secs(4);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_proposes_and_everybody_applies() {
    let cluster = Cluster::start(2, true).await;
    let leader = cluster.leader().await;
    let follower = (1..=3).find(|id| *id != leader).unwrap();
    let token = [42; 32];
    cluster
        .propose(
            follower,
            Command::CreateToken(CreateToken {
                token,
                witness: false,
                expires_at_unix_s: u64::MAX,
            }),
        )
        .await;
    let state = cluster
        .node(follower)
        .on()
        .read_index(PATIENCE)
        .await
        .unwrap();
    assert!(state.tokens.contains_key(&token));
    eventually("all apply", || {
        cluster
            .nodes()
            .all(|node| node.state().tokens.contains_key(&token))
    })
    .await;
    eventually("all have the same state", || {
        let first = cluster.node(1).state();
        cluster.nodes().all(|node| node.state() == first)
    })
    .await;
    // A refusal is final and says why.
    let again = Command::CreateToken(CreateToken {
        token,
        witness: false,
        expires_at_unix_s: u64::MAX,
    });
    let refused = cluster
        .node(follower)
        .on()
        .propose(proposal(again), PATIENCE)
        .await;
    assert!(
        matches!(refused, Err(ProposeError::Rejected(_))),
        "{refused:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_primary_is_declared_down_and_the_module_moves() {
    let mut cluster = Cluster::start(2, true).await;
    let module = cluster.install("db", 1).await;
    let in_sync = |state: &consensus::state::ClusterState| state.modules[&module].in_sync.len();
    eventually("record is applied", || {
        in_sync(&cluster.node(2).state()) == 2
    })
    .await;
    let epoch = cluster.node(2).state().modules[&module].epoch;
    cluster.power_off(1).await;
    let took = eventually("the other server is primary", || {
        cluster.node(2).state().modules[&module].primary == Some(ServerId(2))
    })
    .await;
    assert!(took < TAKEOVER_MAX, "takeover started after {took:?}");
    let state = cluster.node(2).state();
    assert!(state.members[&ServerId(1)].is_down);
    assert!(state.modules[&module].epoch > epoch);
    assert_eq!(in_sync(&state), 1);

    // It returns, announces its start, and is up again; no failback (R18).
    cluster.power_back(1).await;
    eventually("the server is up again", || {
        !cluster.node(2).state().members[&ServerId(1)].is_down
    })
    .await;
    let lease = cluster.node(1).on().lease();
    eventually("it has a lease", || lease.valid_until() > boot_time()).await;
    assert_eq!(
        cluster.node(2).state().modules[&module].primary,
        Some(ServerId(2))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_leader_is_elected_within_the_lease_and_accepts_proposals() {
    let mut cluster = Cluster::start(2, true).await;
    let leader = cluster.leader().await;
    cluster.power_off(leader).await;
    let survivor = (1..=3).find(|id| *id != leader).unwrap();
    let token = [7; 32];
    let create = Command::CreateToken(CreateToken {
        token,
        witness: false,
        expires_at_unix_s: u64::MAX,
    });
    cluster.propose(survivor, create).await;
    assert_ne!(cluster.leader().await, leader);
    // The old leader comes back and catches up.
    cluster.power_back(leader).await;
    eventually("the old leader follows", || {
        cluster.node(leader).state().tokens.contains_key(&token)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn everybody_restarts_and_remembers() {
    let mut cluster = Cluster::start(2, true).await;
    let module = cluster.install("db", 1).await;
    let before = cluster.node(1).on().read_index(PATIENCE).await.unwrap();
    for id in 1..=3 {
        cluster.power_off(id).await;
    }
    for id in 1..=3 {
        cluster.power_back(id).await;
    }
    let after = cluster.node(2).on().read_index(PATIENCE).await.unwrap();
    assert_eq!(after.cluster, before.cluster);
    assert_eq!(after.members.len(), 3);
    assert_eq!(
        after.modules[&module].wanted,
        BTreeMap::from([
            (ServerId(1), Wanted::Started),
            (ServerId(2), Wanted::Started)
        ])
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_cut_from_the_majority_loses_its_lease_before_it_is_declared() {
    let cluster = Cluster::start(2, true).await;
    let lease = cluster.node(1).on().lease();
    eventually("it has a lease", || lease.valid_until() > boot_time()).await;
    cluster.wires.cut(1, 2, BOTH);
    cluster.wires.cut(1, 3, BOTH);
    let is_down = || cluster.node(2).state().members[&ServerId(1)].is_down;
    let mut declared_first = false;
    eventually("the lease runs out", || {
        // Read them in this order: a lease that is held after the server was seen down was also held at that moment.
        let was_down = is_down();
        let has_lease = lease.valid_until() > boot_time();
        declared_first |= was_down && has_lease;
        !has_lease
    })
    .await;
    assert!(!declared_first);
    eventually("it is declared down", is_down).await;
    let refused = cluster.node(1).on().propose(
        proposal(Command::CreateToken(CreateToken {
            token: [1; 32],
            witness: false,
            expires_at_unix_s: u64::MAX,
        })),
        Duration::from_millis(200),
    );
    assert!(matches!(
        refused.await,
        Err(ProposeError::NoLeader { .. } | ProposeError::TimedOut { .. })
    ));
    cluster.wires.heal();
    eventually("it is withdrawn", || !is_down()).await;
    eventually("it has a lease again", || lease.valid_until() > boot_time()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn regression_an_outage_of_the_whole_network_moves_no_role() {
    let cluster = Cluster::start(2, true).await;
    let module = cluster.install("db", 1).await;
    let lease = cluster.node(1).on().lease();
    eventually("it has a lease", || lease.valid_until() > boot_time()).await;
    for (a, b) in [(1, 2), (1, 3), (2, 3)] {
        cluster.wires.cut(a, b, BOTH);
    }
    tokio::time::sleep(TAKEOVER_MAX).await;
    cluster.wires.heal();
    eventually("it has a lease again", || lease.valid_until() > boot_time()).await;
    let barrier = CreateToken {
        token: [1; 32],
        witness: false,
        expires_at_unix_s: u64::MAX,
    };
    cluster.propose(1, Command::CreateToken(barrier)).await;
    let state = cluster.node(1).state();
    assert_eq!(state.modules[&module].primary, Some(ServerId(1)));
    assert_eq!(state.declarations, [].into());
    assert_eq!(state.withdrawals, [].into());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_that_misses_a_voter_hands_over() {
    let cluster = Cluster::start(2, true).await;
    let leader = cluster.leader().await;
    let (cut_off, between) = match leader {
        1 => (2, 3),
        2 => (1, 3),
        _ => (1, 2),
    };
    cluster.wires.cut(leader, cut_off, BOTH);
    eventually("who reaches both leads", || {
        cluster
            .nodes()
            .all(|node| node.on().status().leader == Some(ServerId(between)))
    })
    .await;
    let token = [5; 32];
    cluster
        .propose(
            cut_off,
            Command::CreateToken(CreateToken {
                token,
                witness: false,
                expires_at_unix_s: u64::MAX,
            }),
        )
        .await;
    let state = cluster.node(between).state();
    assert!(state.members.values().all(|member| !member.is_down));
}

/// Goal: leadership is not handed to a member that cannot vote yet. Method: a third member joins that only the other member reaches. By the
/// cluster state the other one is to vote, but Raft's configuration does not count it yet.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn regression_leadership_is_not_handed_to_a_member_that_only_learns() {
    let mut cluster = Cluster::start(2, false).await;
    cluster.wires.cut(1, 3, BOTH);
    cluster.join(3, true).await;
    eventually("the other one hears the third", || {
        let heard = cluster.node(2).on().status().heard;
        (0..LANS).any(|lan| matches!(heard.get(&(ServerId(3), lan)), Some(Some(_))))
    })
    .await;
    // Watch for one second, long enough for the leader to hear of it.
    let until = std::time::Instant::now() + Duration::from_secs(1);
    eventually("the look is over", || std::time::Instant::now() > until).await;
    let create = Command::CreateToken(CreateToken {
        token: [31; 32],
        witness: false,
        expires_at_unix_s: u64::MAX,
    });
    cluster.propose(2, create).await;
    assert_eq!(cluster.node(1).on().status().voters, [ServerId(1)].into());
    cluster.wires.heal();
    eventually("all vote", || {
        cluster.node(1).on().status().voters.len() == 3
    })
    .await;
}

/// Goal: a member follows a leader of which it never heard. Method: a fourth member joins while the third has no power, and leads when the
/// third comes back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn regression_a_leader_that_joined_while_a_member_was_away_is_followed() {
    let mut cluster = Cluster::start(2, true).await;
    cluster.power_off(3).await;
    cluster.join(4, false).await;
    let voters: BTreeSet<ServerId> = [1, 2, 4].map(ServerId).into();
    eventually("the fourth votes instead of the witness", || {
        cluster.node(1).on().status().voters == voters
    })
    .await;
    cluster.wires.cut(1, 2, BOTH);
    eventually("who reaches both leads", || {
        cluster
            .nodes()
            .filter(|node| node.consensus.is_some())
            .all(|node| node.on().status().leader == Some(ServerId(4)))
    })
    .await;
    cluster.power_back(3).await;
    eventually("it catches up", || {
        cluster.node(3).state().members.contains_key(&ServerId(4))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn losing_one_lan_changes_nothing() {
    let cluster = Cluster::start(2, true).await;
    let leader = cluster.leader().await;
    let term = cluster.node(leader).on().status().term;
    let lease = cluster.node(1).on().lease();
    eventually("it has a lease", || lease.valid_until() > boot_time()).await;
    eventually("every LAN was heard", || {
        cluster
            .node(1)
            .on()
            .status()
            .heard
            .values()
            .all(Option::is_some)
    })
    .await;
    for (a, b) in [(1, 2), (1, 3), (2, 3)] {
        cluster.wires.cut(a, b, &[0]);
    }
    // Watch for longer than the voters need to declare a member.
    let mut had_lease = true;
    let until = std::time::Instant::now() + Duration::from_millis(2500);
    eventually("the look is over", || {
        had_lease &= lease.valid_until() > boot_time();
        std::time::Instant::now() > until
    })
    .await;
    assert!(had_lease);
    let status = cluster.node(leader).on().status();
    assert_eq!((status.leader, status.term), (Some(ServerId(leader)), term));
    assert!(
        cluster
            .node(leader)
            .state()
            .members
            .values()
            .all(|member| !member.is_down)
    );
    let heard_on = |lan| cluster.node(1).on().status().heard[&(ServerId(2), lan)].unwrap();
    assert!(heard_on(0) > heard_on(LANS - 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_of_a_pair_without_witness_learns_but_does_not_vote() {
    let cluster = Cluster::start(2, false).await;
    let status = cluster.node(1).on().status();
    assert_eq!(status.voters, [ServerId(1)].into());
    let lease = cluster.node(2).on().lease();
    eventually("the learner has a lease from the only voter", || {
        lease.valid_until() > boot_time()
    })
    .await;
    let state: Arc<_> = cluster.node(2).on().read_index(PATIENCE).await.unwrap();
    assert_eq!(state.members.len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_that_missed_what_is_purged_gets_a_snapshot() {
    let mut cluster = Cluster::start(2, true).await;
    let module = cluster.install("db", 1).await;
    cluster.power_off(3).await;
    // More entries than between two snapshots, plus those kept after it.
    cluster.toggle(&module, 900).await;
    for _ in 0..2 {
        cluster.power_back(3).await;
        let expected = cluster.node(1).on().status().applied_index;
        eventually("it catches up", || {
            cluster.node(3).on().status().applied_index >= expected
        })
        .await;
        let state = cluster.node(3).on().read_index(PATIENCE).await.unwrap();
        assert_eq!(
            state.modules[&module].epoch,
            cluster.node(1).state().modules[&module].epoch
        );
        cluster.power_off(3).await;
    }
}

/// Goal: members that cannot reach the leader propose and read through others. Two members do not reach the leader, and no member reaches
/// more members than the leader does, so leadership stays where it is (R17).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_cannot_reach_the_leader_proposes_and_reads_through_another() {
    let cluster = Cluster::start(5, false).await;
    let leader = cluster.leader().await;
    let others: Vec<u64> = (1..=5).filter(|id| *id != leader).collect();
    let [far, b, c, also_far] = others[..] else {
        unreachable!("five members")
    };
    cluster.wires.cut(leader, far, BOTH);
    cluster.wires.cut(leader, also_far, BOTH);
    cluster.wires.cut(b, c, BOTH);
    for (at, token) in [(far, [51; 32]), (also_far, [52; 32])] {
        let create = Command::CreateToken(CreateToken {
            token,
            witness: false,
            expires_at_unix_s: u64::MAX,
        });
        cluster.propose(at, create).await;
    }
    eventually("the leader applies both", || {
        let tokens = cluster.node(leader).state().tokens.clone();
        tokens.contains_key(&[51; 32]) && tokens.contains_key(&[52; 32])
    })
    .await;
    // A read shows every earlier commit, although this member receives entries only from the leader.
    cluster.wires.heal();
    let state = cluster.node(far).on().read_index(PATIENCE).await.unwrap();
    assert!(state.tokens.contains_key(&[52; 32]));
}

/// Goal: a member that repeats a proposal after a lost answer gets the result of the first attempt, not the refusal of an old epoch.
/// Method: the leader writes the proposal, and the answer is lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn regression_a_lost_answer_is_learnt_by_asking_again() {
    let cluster = Cluster::start(2, true).await;
    let module = cluster.install("pg", 1).await;
    let leader = cluster.leader().await;
    let asks = (1..=3).find(|id| *id != leader).unwrap();
    // Open the connection first.
    let create = Command::CreateToken(CreateToken {
        token: [61; 32],
        witness: false,
        expires_at_unix_s: u64::MAX,
    });
    cluster.propose(asks, create).await;
    let before = cluster.node(asks).on().read_index(PATIENCE).await.unwrap();
    cluster.wires.deafen(asks, leader);
    let drop = Command::DropSecondary(DropSecondary {
        module: module.clone(),
        epoch: before.modules[&module].epoch,
        primary: ServerId(1),
        server: ServerId(2),
    });
    assert_eq!(cluster.propose(asks, drop).await, Accepted::Done);
    let epoch = cluster.node(leader).state().modules[&module].epoch;
    assert_eq!(
        epoch.0,
        before.modules[&module].epoch.0 + 1,
        "it was done once"
    );
}

/// An overloaded member computes the handshakes of all its connections at the same time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn regression_a_wide_lease_allows_for_slow_handshakes() {
    let mut cluster = Cluster::start_with_lease(2, true, 10_000).await;
    let follower = if cluster.leader().await == 1 { 2 } else { 1 };
    *cluster.wires.handshake.lock() = Some(Duration::from_millis(1500));
    cluster.power_off(follower).await;
    cluster.power_back(follower).await;
    let lease = cluster.node(follower).on().lease();
    eventually("a new lease", || lease.valid_until() > boot_time()).await;
    let create = Command::CreateToken(CreateToken {
        token: [70; 32],
        witness: false,
        expires_at_unix_s: u64::MAX,
    });
    cluster.propose(follower, create).await;
}

/// A cluster with a lease of 10 s, and its leader, whose module asks for 0.5 s.
async fn led_by_a_server_with_a_short_lease() -> (Cluster, u64) {
    let cluster = Cluster::start_with_lease(2, true, 10_000).await;
    let install = Command::InstallModule(InstallModule {
        name: "db".parse().unwrap(),
        servers: [ServerId(1), ServerId(2)],
        package: PackageHash([3; 32]),
        ack: AckMode::Disk,
        directories: vec!["/srv/data".into()],
        addresses: Vec::new(),
        heart_timeout_ms: Some(500),
    });
    cluster.propose(1, install).await;
    eventually("all have the module", || {
        cluster.nodes().all(|node| !node.state().modules.is_empty())
    })
    .await;
    // The leader must be a server with a module. A witness that leads hands over when it does not hear a server.
    if cluster.leader().await == 3 {
        cluster.wires.cut(3, 2, BOTH);
        eventually("server 1 leads", || {
            let mut nodes = cluster.nodes();
            nodes.all(|node| node.on().status().leader == Some(ServerId(1)))
        })
        .await;
        cluster.wires.heal();
    }
    let leader = cluster.leader().await;
    assert_ne!(leader, 3);
    (cluster, leader)
}

/// Goal: a leader that counts as lost by a module's short lease is replaced before Raft's own timer runs out, which takes 3.6 s and more in
/// a cluster with a lease of 10 s. Method: a member asked for the election, and none does once there is another leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_leader_is_replaced_before_the_timer_of_raft_runs_out() {
    let (mut cluster, lost) = led_by_a_server_with_a_short_lease().await;
    cluster.power_off(lost).await;
    assert_ne!(cluster.leader().await, lost);
    let survivors = (1..=3).filter(|id| *id != lost);
    let asked = survivors.map(|id| cluster.node(id).on().status().elections_asked);
    assert!(asked.sum::<u64>() > 0, "the timer of Raft was waited for");
}

/// Goal: one election is enough when both survivors ask for pre-votes at the same moment. Method: their first calls need new
/// connections, which are delayed until both have asked.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn regression_simultaneous_candidates_do_not_split_the_votes() {
    let (mut cluster, lost) = led_by_a_server_with_a_short_lease().await;
    let term = cluster.node(lost).on().status().term;
    let wires = cluster.wires.clone();
    let delay = wires.dialling.lock().await;
    cluster.power_off(lost).await;
    eventually("both have asked", || {
        let mut survivors = cluster.nodes();
        survivors.all(|node| node.on().status().elections_asked > 0)
    })
    .await;
    drop(delay);
    let leader = cluster.leader().await;
    assert_eq!(cluster.node(leader).on().status().term, term + 1);
}

/// Goal: a member that waits for its own change sees it, even when it proposed through another member.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn regression_who_waits_for_it_sees_its_own_change() {
    let cluster = Cluster::start(2, true).await;
    let leader = cluster.leader().await;
    let follower = (1..=3).find(|id| *id != leader).unwrap();
    for number in 70..90 {
        let create = Command::CreateToken(CreateToken {
            token: [number; 32],
            witness: false,
            expires_at_unix_s: u64::MAX,
        });
        let (_, state) = cluster
            .node(follower)
            .on()
            .propose_and_apply(proposal(create), PATIENCE, PATIENCE)
            .await
            .unwrap();
        let state = state.expect("the leader reaches it");
        assert!(state.tokens.contains_key(&[number; 32]), "{number}");
    }
}

/// Goal: a removed member learns that it was removed, instead of "no leader" or "outcome unknown". Method: deadlines so short that they
/// would cut an attempt off.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn regression_who_was_removed_is_told_so() {
    let cluster = Cluster::start(3, false).await;
    let leader = cluster.leader().await;
    let gone = (1..=3).find(|id| *id != leader).unwrap();
    let remove = Command::RemoveMember(RemoveMember {
        server: ServerId(gone),
    });
    cluster.propose(leader, remove).await;
    let node = cluster.node(gone).on();
    let by = tokio::time::timeout(PATIENCE, node.removed()).await;
    by.expect("the others say so");
    let create = Command::CreateToken(CreateToken {
        token: [91; 32],
        witness: false,
        expires_at_unix_s: u64::MAX,
    });
    for deadline in (0..30).chain([500]).map(Duration::from_millis) {
        let refused = node.propose(proposal(create.clone()), deadline).await;
        assert!(
            matches!(refused, Err(ProposeError::Removed { .. })),
            "within {deadline:?}: {refused:?}"
        );
    }
    let unread = node.read_index(Duration::from_secs(3)).await.map(|_| ());
    assert!(
        matches!(unread, Err(ReadError::Removed { .. })),
        "{unread:?}"
    );
}

/// Goal: a proposal that never left its member is not called unknown. Method: a follower starts again while all its connections hang.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn regression_a_deadline_during_the_dialling_has_a_known_outcome() {
    let mut cluster = Cluster::start(3, false).await;
    let leader = cluster.leader().await;
    let alone = (1..=3).find(|id| *id != leader).unwrap();
    cluster.power_off(alone).await;
    (1..=3).for_each(|other| cluster.wires.cut(alone, other, BOTH));
    cluster.power_back(alone).await;
    let create = Command::CreateToken(CreateToken {
        token: [92; 32],
        witness: false,
        expires_at_unix_s: u64::MAX,
    });
    let node = cluster.node(alone).on();
    let refused = node.propose(proposal(create), Duration::from_millis(50));
    let refused = refused.await;
    assert!(
        matches!(refused, Err(ProposeError::NoLeader { .. })),
        "{refused:?}"
    );
}
