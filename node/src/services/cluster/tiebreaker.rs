//! `skcli cluster tiebreaker`: `state` and `test`, and the questions that the servers of a pair ask each other about it.
//!
//! `choice` reads what an operator asks for, `set` puts it in force after `race` has proved a store, `health` and `fitness` check it from
//! then on, and `takeover` is the step by hand. The third vote itself is taken and returned by `consensus`, which waits for nothing here.

mod choice;
mod fitness;
pub(crate) mod health;
pub(crate) mod race;
pub(super) mod set;
pub(super) mod settings;
pub(super) mod takeover;

use std::collections::BTreeMap;
use std::time::Duration;

use api::peer::v1::peer_client::PeerClient;
use api::peer::v1::{AskTiebreakerRequest, TiebreakerReport};
use api::plan::{Line, Plan};
use api::v1::{TestTiebreakerReply, TiebreakerView};
use consensus::state::{ClusterState, ServerId};
use tiebreaker::Settings;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Response, Status};

use crate::core::cluster::tiebreaker::{partner, view};
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::rpc::lookup::require_member;
use crate::services::rpc::refusal::{Refusal, chain};

/// `state` is typed on bad nights, and does not wait long for a server that may be dead.
const STATE_ANSWER_MAX: Duration = Duration::from_secs(2);
/// Longer than the deadline of any call to a tie-breaker.
const ANSWER_MAX: Duration = Duration::from_secs(90);
const STATE: &str = "skcli cluster tiebreaker status";

pub(crate) async fn state(daemon: &Daemon) -> Result<TiebreakerView, Refusal> {
    let member = require_member(daemon, "there is no tie-breaker to show")?;
    let state = member.state();
    let reports = reports(&member, &state, STATE_ANSWER_MAX, "").await;
    Ok(view_of(&member, &state, &reports))
}

pub(crate) async fn test(daemon: &Daemon, dry_run: bool) -> Result<TestTiebreakerReply, Refusal> {
    const WHAT: &str = "no tie-breaker was tested";
    let member = require_member(daemon, WHAT)?;
    let state = member.state();
    let (Some(set), Some(other)) = (state.tiebreaker(), partner(&state, member.id())) else {
        return Err(Refusal::not_now(WHAT, "this cluster has none").next(STATE));
    };
    let settings = read_settings(WHAT, &set.settings)?;
    if dry_run {
        let plan = Plan::from_iter([would_try(&settings), Line::no_risk()]);
        return Ok(TestTiebreakerReply {
            found: None,
            plan: plan.printed(),
            typed: Some(plan),
        });
    }
    let check_both = || reports(&member, &state, ANSWER_MAX, &set.settings);
    let mut found = check_both().await;
    let are_both_well = found.len() == 2 && found.values().all(|it| it.failure.is_none());
    if let (Settings::Store(store), true) = (&settings, are_both_well)
        && let Err(failure) = race::run(&member, other.id, store).await
    {
        let why = failure.to_string();
        if matches!(failure, race::Failure::Lost(_)) {
            fitness::note_lost_race(&member, store, &why).await;
            found = check_both().await;
        }
        for report in found.values_mut() {
            report.failure.get_or_insert_with(|| why.clone());
        }
    }
    Ok(TestTiebreakerReply {
        found: Some(view_of(&member, &state, &found)),
        ..TestTiebreakerReply::default()
    })
}

/// What both servers find when they check the tie-breaker in force now, for `skcli cluster check`.
pub(crate) async fn checked_everywhere(
    member: &Member,
    patience: Duration,
) -> BTreeMap<ServerId, TiebreakerReport> {
    let state = member.state();
    let settings = state.tiebreaker().map_or("", |set| &set.settings);
    reports(member, &state, patience, settings).await
}

/// The line of a plan for what `set` and `test` try.
fn would_try(settings: &Settings) -> Line {
    let tried = match settings {
        Settings::Store(_) => format!(
            "both servers race for {} names in the store, and remove them",
            race::NAMES
        ),
        Settings::Switch(_) => {
            "each server asks the switch of the other for its status; nothing is switched off"
                .to_owned()
        }
        Settings::Router(_) => "both servers ping the router".to_owned(),
    };
    Line::step(tried)
}

fn view_of(
    member: &Member,
    state: &ClusterState,
    reports: &BTreeMap<ServerId, TiebreakerReport>,
) -> TiebreakerView {
    let has_majority = member.lease_remaining().is_some();
    view(state, has_majority, |server| reports.get(&server))
}

/// The word of each server that answers in time. Each checks `settings` first, unless they are empty.
async fn reports(
    member: &Member,
    state: &ClusterState,
    patience: Duration,
    settings: &str,
) -> BTreeMap<ServerId, TiebreakerReport> {
    let request = &AskTiebreakerRequest {
        settings: settings.to_owned(),
        ..AskTiebreakerRequest::default()
    };
    let servers = state
        .members
        .values()
        .filter(|each| state.tiebreaker().is_some() && (each.id == member.id() || !each.is_down));
    let asked: Vec<_> = servers
        .map(|each| each.id)
        .map(|server| async move {
            let answer = timeout(patience, ask(member, server, "", request)).await;
            Some((server, answer.ok()?.ok()?))
        })
        .collect();
    let answers = futures_util::future::join_all(asked).await;
    answers.into_iter().flatten().collect()
}

/// Asks this server or the other one.
async fn ask(
    member: &Member,
    server: ServerId,
    what: &str,
    request: &AskTiebreakerRequest,
) -> Result<TiebreakerReport, Refusal> {
    if server == member.id() {
        return health::answer(member, request).await;
    }
    let name = member.name_of(server);
    let mut client = dial(member, server)
        .await
        .map_err(|why| Refusal::unavailable(what, why).next("skcli cluster status"))?;
    let answer = in_time(client.ask_tiebreaker(request.clone())).await;
    answer.map_err(|status| Refusal::passed_on(what, &name, &status))
}

/// A pair has no third member that could pass a call on.
async fn dial(member: &Member, server: ServerId) -> Result<PeerClient<Channel>, String> {
    let channel = crate::services::observer::dial(member, server).await;
    channel.map(PeerClient::new).map_err(|error| {
        let name = member.name_of(server);
        format!("{name} was not reached: {}", chain(error))
    })
}

async fn in_time<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, Status> {
    let late = |_| Status::unavailable(format!("no response within {ANSWER_MAX:?}"));
    Ok(timeout(ANSWER_MAX, call).await.map_err(late)??.into_inner())
}

fn read_settings(what: &str, json: &str) -> Result<Settings, Refusal> {
    Settings::from_json(json).map_err(|error| Refusal::invalid(what, error.to_string()))
}
