//! Both servers race for the same names in a store, which must give each name to exactly one attempt.

use std::ops::Range;

use api::peer::v1::peer_client::PeerClient;
use api::peer::v1::{RaceReply, RaceRequest, Raced};
use consensus::state::ServerId;
use futures_util::future::join_all;
use tiebreaker::{Settings, Store};
use tonic::transport::Channel;

use super::{dial, in_time, read_settings};
use crate::core::cluster::tiebreaker::race::{Foul, Runner, judge};
use crate::member::Member;
use crate::services::rpc::refusal::Refusal;

pub(super) const NAMES: u32 = 200;
/// So many names are raced for at once, so that the attempts of both servers meet although one server begins later.
const NAMES_AT_ONCE: u32 = 5;
/// A store that checks and then writes fails only now and then. A server that also races itself makes that more likely.
const ATTEMPTS_PER_SERVER: usize = 2;
const WHAT: &str = "the race test was not run";

/// Why a store is not proved.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    /// The store cannot break ties.
    #[error(transparent)]
    Lost(Foul),
    /// A server or the store did not answer.
    #[error("{0}")]
    Unfinished(String),
}

/// Removes the names, however the race ends.
pub(super) async fn run(member: &Member, other: ServerId, store: &Store) -> Result<(), Failure> {
    let mut client = dial(member, other).await.map_err(Failure::Unfinished)?;
    let mut request = RaceRequest {
        settings: Settings::Store(store.clone()).to_json(),
        race: rand::random(),
        count: NAMES_AT_ONCE,
        ..RaceRequest::default()
    };
    while request.first < NAMES {
        let outcome = heat(member, other, &mut client, store, &request).await;
        let names: Vec<String> = numbers(&request).map(|it| name(&request, it)).collect();
        let removals = names.iter().map(|it| member.tiebreakers.remove(store, it));
        let removed = join_all(Vec::from_iter(removals)).await;
        outcome?;
        let failure = removed.into_iter().find_map(Result::err);
        failure.map_or(Ok(()), |error| Err(Failure::Unfinished(error.to_string())))?;
        request.first += NAMES_AT_ONCE;
    }
    Ok(())
}

async fn heat(
    member: &Member,
    other: ServerId,
    client: &mut PeerClient<Channel>,
    store: &Store,
    request: &RaceRequest,
) -> Result<(), Failure> {
    let servers = [member.name().to_string(), member.name_of(other)];
    let mut steps = Vec::new();
    for reads in [false, true] {
        let request = RaceRequest {
            reads,
            ..request.clone()
        };
        let there = in_time(client.race(request.clone()));
        let (there, here) = tokio::join!(there, step(member, store, &request));
        let there = there.map_err(|status| {
            Failure::Unfinished(format!("{}: {}", servers[1], status.message()))
        })?;
        if there.names.len() != here.names.len() {
            return Err(Failure::Unfinished(format!(
                "{} raced for other names",
                servers[1]
            )));
        }
        steps.push([here.names, there.names]);
    }
    (0..numbers(request).len()).try_for_each(|index| {
        let runner = |side: usize| Runner {
            server: &servers[side],
            created: &steps[0][side][index],
            read: &steps[1][side][index],
        };
        judge([runner(0), runner(1)]).map_err(|foul| match foul {
            Foul::Failed { .. } => Failure::Unfinished(foul.to_string()),
            Foul::TwoWinners | Foul::NoWinner | Foul::NotShared { .. } => Failure::Lost(foul),
        })
    })
}

/// The part of the server that is asked.
pub(crate) async fn answer(member: &Member, request: &RaceRequest) -> Result<RaceReply, Refusal> {
    match read_settings(WHAT, &request.settings)? {
        Settings::Store(store) if request.count <= NAMES => Ok(step(member, &store, request).await),
        Settings::Store(_) | Settings::Switch(_) | Settings::Router(_) => {
            let why = format!("a race is for at most {NAMES} names in a store");
            Err(Refusal::invalid(WHAT, why))
        }
    }
}

async fn step(member: &Member, store: &Store, request: &RaceRequest) -> RaceReply {
    let one = |number| async move {
        let name = name(request, number);
        if request.reads {
            read(member, store, &name).await
        } else {
            create(member, store, &name).await
        }
    };
    RaceReply {
        names: join_all(Vec::from_iter(numbers(request).map(one))).await,
    }
}

async fn create(member: &Member, store: &Store, name: &str) -> Raced {
    let attempt = |number| async move {
        let content = format!("attempt {number} of server {} for {name}", member.id());
        let bytes = content.clone().into_bytes();
        (content, member.tiebreakers.create(store, name, bytes).await)
    };
    let mut raced = Raced::default();
    for (content, outcome) in join_all(Vec::from_iter((0..ATTEMPTS_PER_SERVER).map(attempt))).await
    {
        match outcome {
            Ok(true) => raced.contents.push(content),
            Ok(false) => {}
            Err(error) => raced.failure = Some(error.to_string()),
        }
    }
    raced
}

async fn read(member: &Member, store: &Store, name: &str) -> Raced {
    match member.tiebreakers.read(store, name).await {
        Ok(content) => Raced {
            contents: Vec::from_iter(content.map(|it| String::from_utf8_lossy(&it).into_owned())),
            failure: None,
        },
        Err(error) => Raced {
            contents: Vec::new(),
            failure: Some(error.to_string()),
        },
    }
}

fn numbers(request: &RaceRequest) -> Range<u32> {
    request.first..request.first.saturating_add(request.count)
}

fn name(request: &RaceRequest, number: u32) -> String {
    format!("race-{:016x}-{number}", request.race)
}
