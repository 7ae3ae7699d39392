//! `skcli cluster tiebreaker set` and `unset`. Both answer when the change is in force, so that the power may be cut next.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::peer::v1::{AskTiebreakerRequest, TiebreakerReport};
use api::plan::{Line, Plan};
use api::v1::{ChangeReply, SetTiebreakerRequest, UnsetTiebreakerRequest};
use consensus::ProposeError;
use consensus::state::command::SetTiebreaker;
use consensus::state::{Command, ServerId, Tiebreaker};
use tiebreaker::{Settings, Store};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use super::choice::{self, WHAT};
use super::{STATE, ask, race, would_try};
use crate::core::cluster::tiebreaker::{ROUTER_RISK, TAKE_OVER, partner};
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::rpc::change::VerbChange;
use crate::services::rpc::lookup::{CHANGE_DEADLINE, newest_state, require_member};
use crate::services::rpc::refusal::{Refusal, chain, not_proposed};

/// Former voters go after a few leases, and the longest lease has ten seconds.
const IN_FORCE_MAX: Duration = Duration::from_secs(60);
/// Raft's configuration and the other server's word wake nobody.
const LOOK_EVERY: Duration = Duration::from_millis(100);
const SET: &str = "skcli cluster tiebreaker set";
const SWITCH_RISK: &str = "a switch that loses power together with its server cannot confirm anything: then no server takes over, and writes wait";
/// A `set` that fails must not remove the mark on which another one builds.
static TURN: Mutex<()> = Mutex::const_new(());

pub(crate) async fn set(
    daemon: &Daemon,
    request: SetTiebreakerRequest,
) -> Result<ChangeReply, Refusal> {
    let member = require_member(daemon, WHAT)?;
    // A task of its own cleans up even when the caller goes away.
    let task = tokio::spawn(async move {
        let _turn = TURN.lock().await;
        set_in_turn(&member, &request).await
    });
    let lines = task
        .await
        .map_err(|it| Refusal::failed(WHAT, chain(it)))??;
    Ok(ChangeReply::new(lines, 0))
}

async fn set_in_turn(
    member: &Arc<Member>,
    request: &SetTiebreakerRequest,
) -> Result<Plan, Refusal> {
    let state = newest_state(member, WHAT).await?;
    let folder = hex::encode(rand::random::<[u8; 8]>());
    let settings = choice::settings(&state, request, folder)?;
    let record = choice::record(&settings);
    let mut trial = VerbChange::new(member, WHAT, &request.author, true).because(SET);
    let tried = trial.make(command(Some(&record))).await;
    tried.map_err(|refusal| refusal.next("skcli cluster status"))?;
    let other = partner(&state, member.id()).map(|other| other.id);
    let other = other.ok_or_else(|| Refusal::not_now(WHAT, "this cluster is not a pair"))?;
    // Nothing is tried unless the other server responds.
    ask(member, other, WHAT, &AskTiebreakerRequest::default()).await?;
    let setting = Setting {
        member,
        other,
        record: &record,
        author: &request.author,
    };
    let mut risks = match &settings {
        Settings::Store(store) if !request.dry_run => setting.put_store(store).await?,
        Settings::Store(_) | Settings::Switch(_) | Settings::Router(_) => {
            setting.check_both(true).await?
        }
    };
    risks.extend(risk_of(&settings).map(str::to_owned));
    let risks = risks.into_iter().map(Line::risk);
    if request.dry_run {
        let steps = [would_try(&settings)].into_iter().chain(trial.lines());
        return Ok(steps.chain(risks).collect());
    }
    if !matches!(settings, Settings::Store(_)) {
        let committed = setting.commit().await;
        committed.map_err(|error| not_proposed(WHAT, &error))?;
    }
    in_force(member, "the tie-breaker is set", Some(other)).await?;
    let done = format!(
        "the {} {} breaks ties now: either server can continue without the other",
        record.kind, record.name
    );
    Ok([Line::info(done)].into_iter().chain(risks).collect())
}

pub(crate) async fn unset(
    daemon: &Daemon,
    request: UnsetTiebreakerRequest,
) -> Result<ChangeReply, Refusal> {
    const WHAT: &str = "the tie-breaker was not unset";
    let member = require_member(daemon, WHAT)?;
    let state = newest_state(&member, WHAT).await?;
    let mut change = VerbChange::new(&member, WHAT, &request.author, request.dry_run)
        .because("skcli cluster tiebreaker unset");
    let Some(set) = state.tiebreaker() else {
        let lines = change.lines_or(vec!["this cluster has no tie-breaker".to_owned()]);
        return Ok(ChangeReply::new(lines, 0));
    };
    let made = change.make(command(None)).await;
    made.map_err(|refusal| refusal.next(STATE))?;
    if !request.dry_run {
        in_force(&member, "the tie-breaker is unset", None).await?;
    }
    let state = member.state();
    let voters: Vec<String> = state.voters().iter().map(|it| state.name_of(*it)).collect();
    let lines = change.lines_or(vec![Line::advice(format!(
        "{} no longer breaks ties; {} is the only voter, and after its loss the other server waits for `{TAKE_OVER}`",
        set.name,
        voters.join(", ")
    ))]);
    Ok(ChangeReply::new(lines, 0))
}

fn command(record: Option<&Tiebreaker>) -> Command {
    Command::SetTiebreaker(SetTiebreaker {
        tiebreaker: record.cloned(),
    })
}

fn risk_of(settings: &Settings) -> Option<&'static str> {
    match settings {
        Settings::Store(_) => None,
        Settings::Switch(_) => Some(SWITCH_RISK),
        Settings::Router(_) => Some(ROUTER_RISK),
    }
}

/// A tie-breaker on its way into the cluster state.
struct Setting<'a> {
    member: &'a Member,
    other: ServerId,
    record: &'a Tiebreaker,
    author: &'a str,
}

impl Setting<'_> {
    /// Each server tries it from its side. Returns their warnings.
    async fn check_both(&self, is_unclaimed: bool) -> Result<BTreeSet<String>, Refusal> {
        let request = AskTiebreakerRequest {
            settings: self.record.settings.clone(),
            is_new: true,
            is_unclaimed,
            catches_up: false,
        };
        let mut warnings = BTreeSet::new();
        for server in [self.member.id(), self.other] {
            let report = ask(self.member, server, WHAT, &request).await?;
            if let Some(failure) = report.failure {
                let mut refusal = self.unfit(server, &failure);
                if server == self.other && !is_unclaimed {
                    refusal = refusal.also("both servers must reach the same store by this name");
                }
                return Err(refusal);
            }
            warnings.extend(report.warnings);
        }
        Ok(warnings)
    }

    fn unfit(&self, server: ServerId, failure: &str) -> Refusal {
        let name = self.member.name_of(server);
        Refusal::not_now(WHAT, format!("on {name}: {failure}"))
            .next(format!("fix that on {name}, then repeat the command"))
    }

    /// Claims the store, proves it and commits it. The claim is undone unless the store is in the log, or may still get there.
    /// Returns the warnings of the servers.
    async fn put_store(&self, store: &Store) -> Result<BTreeSet<String>, Refusal> {
        let warnings = self.check_both(true).await?;
        let (client, identity) = (&self.member.tiebreakers, &self.member.identity);
        let cluster = hex::encode(identity.cluster_id);
        let claimed = client.claim(store, &cluster, identity.cluster.as_str());
        let proved = match claimed.await {
            Ok(()) => self.prove(store).await,
            Err(error) => Err(self.unfit(self.member.id(), &error.to_string())),
        };
        let refusal = match proved {
            Err(refusal) => refusal,
            Ok(()) => match self.commit().await {
                Ok(()) => return Ok(warnings),
                Err(error @ ProposeError::Rejected(_)) => not_proposed(WHAT, &error),
                Err(error) => return Err(not_proposed(WHAT, &error)),
            },
        };
        Err(match client.release(store).await {
            Ok(()) => refusal,
            Err(error) => refusal.also(&format!("the mark of this cluster stays there: {error}")),
        })
    }

    async fn prove(&self, store: &Store) -> Result<(), Refusal> {
        self.check_both(false).await?;
        let raced = race::run(self.member, self.other, store).await;
        raced.map_err(|why| {
            Refusal::not_now(WHAT, why.to_string()).next(format!("{SET} ANOTHER-STORE"))
        })
    }

    async fn commit(&self) -> Result<(), ProposeError> {
        let author = match self.author {
            "" => "unknown",
            author => author,
        };
        let member = self.member;
        let proposal = member.proposal_by(command(Some(self.record)), author, SET);
        let proposed = member.consensus.propose(proposal, CHANGE_DEADLINE).await;
        proposed.map(|_| ())
    }
}

/// Waits until only the new voters count, and until this server and `other`, if it is named, could take the third vote.
async fn in_force(member: &Member, done: &str, other: Option<ServerId>) -> Result<(), Refusal> {
    let what = format!("{done}, but that is not in effect yet");
    newest_state(member, &what).await?;
    let mut awaited = "a server does not respond".to_owned();
    let waiting = async {
        while let Some(why) = awaited_now(member, other).await {
            awaited = why;
            sleep(LOOK_EVERY).await;
        }
    };
    let waited = timeout(IN_FORCE_MAX, waiting).await;
    waited.map_err(|_| Refusal::unavailable(what, awaited).next(STATE))
}

async fn awaited_now(member: &Member, other: Option<ServerId>) -> Option<String> {
    let status = member.consensus.status();
    if !status.state.former_voters.is_empty()
        || status.voters != status.state.voters()
        || status.configurations.len() > 1
    {
        return Some("the change of voters is not complete".to_owned());
    }
    let request = AskTiebreakerRequest {
        catches_up: true,
        ..AskTiebreakerRequest::default()
    };
    let is_ready = |report: TiebreakerReport| report.is_ready && report.is_checked;
    for server in [member.id(), other?] {
        if !ask(member, server, "", &request).await.is_ok_and(is_ready) {
            let name = member.name_of(server);
            return Some(format!("{name} is not ready to take the third vote"));
        }
    }
    None
}
