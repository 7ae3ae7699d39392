//! A restricted witness, which is member 3 (R26).

use std::time::Duration;

use consensus::state::command::CreateToken;
use consensus::state::{Command, ServerId};
use consensus::{ProposeError, Trust};

use super::BOTH;
use super::harness::{Cluster, PATIENCE, eventually, proposal};

fn token(number: u8) -> Command {
    Command::CreateToken(CreateToken {
        token: [number; 32],
        witness: false,
        expires_at_unix_s: u64::MAX,
    })
}

/// Only the witness reaches both servers, so it leads (R17).
async fn led_by_witness(program: Trust) -> Cluster {
    let cluster = Cluster::start_restricted(program).await;
    cluster.wires.cut(1, 2, BOTH);
    let is_led = |node: &super::harness::Node| node.on().status().leader == Some(ServerId(3));
    eventually("the witness leads", || cluster.nodes().all(is_led)).await;
    cluster
}

async fn has_token(cluster: &Cluster, id: u64, number: u8) -> bool {
    let state = cluster.node(id).on().read_index(PATIENCE).await.unwrap();
    state.tokens.contains_key(&[number; 32])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn while_it_leads_it_passes_on_the_changes_of_servers_and_makes_none() {
    let cluster = led_by_witness(Trust::RestrictedWitness).await;
    cluster.propose(1, token(50)).await;
    assert!(has_token(&cluster, 2, 50).await);
    let own = cluster
        .node(3)
        .on()
        .propose(proposal(token(51)), PATIENCE)
        .await;
    assert!(matches!(own, Err(ProposeError::Restricted)), "{own:?}");
}

/// The witness runs a program without its own checks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_servers_refuse_its_own_changes_whether_it_leads_or_follows() {
    const WAIT: Duration = Duration::from_secs(2);
    for mut cluster in [
        Cluster::start_restricted(Trust::Witness).await,
        led_by_witness(Trust::Witness).await,
    ] {
        let own = cluster
            .node(3)
            .on()
            .propose(proposal(token(51)), WAIT)
            .await;
        assert!(own.is_err(), "{own:?}");
        cluster.power_off(3).await;
        cluster.wires.heal();
        for server in [1, 2] {
            assert!(!has_token(&cluster, server, 51).await);
        }
    }
}

/// Server 2 misses more entries than an ordinary member keeps. Only the witness has them, with signatures from its disk.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn it_brings_a_returning_server_up_to_date_after_its_own_restart() {
    let mut cluster = Cluster::start_restricted(Trust::RestrictedWitness).await;
    cluster.power_off(2).await;
    let module = cluster.install("db", 1).await;
    cluster.toggle(&module, 900).await;
    cluster.propose(1, token(50)).await;
    cluster.power_off(1).await;
    cluster.power_off(3).await;
    cluster.power_back(3).await;
    cluster.power_back(2).await;
    assert!(has_token(&cluster, 2, 50).await);
}
