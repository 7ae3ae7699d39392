//! The part of this member in an upgrade: looks, asks the plan what comes next, and does it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::v1::module_server::Module as _;
use api::v1::{ModuleRequest, ModuleState, Quality};
use consensus::state::command::SetDrained;
use consensus::state::{ClusterState, Command, ModuleName};
use tonic::{Request, Status};

use super::{check_readiness, programs, record};
use crate::core::cluster::upgrade::{Action, Plan, Step, Turn, View, Wishes, is_running, planning};
use crate::daemon::Daemon;
use crate::daemon::program::VERSION;
use crate::member::Member;
use crate::services::ModuleService;
use crate::services::cluster::tiebreaker;
use crate::services::farm::drain::may_have_connections;
use crate::services::module::status::state::of_server;
use crate::services::rpc::change::VerbChange;
use crate::services::rpc::lookup::newest_state;
use crate::services::rpc::refusal::Refusal;

const LOOK_EVERY: Duration = Duration::from_millis(100);
const WHAT: &str = "the step was not done";

/// What this run of the daemon remembers of one step.
struct Attempt {
    /// The plan, its turn, and the step.
    of: (u64, usize, Step),
    progress_at: Instant,
    calm_since: Option<Instant>,
    has_asked_restart: bool,
    /// It is kept until it is on record, so that the action is not tried again.
    failure: Option<String>,
}

/// Runs as long as the daemon does.
pub(in crate::services) async fn take_part(daemon: Arc<Daemon>) {
    let member = daemon.until_member().await;
    if member.security.is_restricted() {
        return;
    }
    let mut applied = member.consensus.watch();
    let mut attempt = None;
    loop {
        let state = Arc::clone(&applied.borrow_and_update().state);
        if state.knows_run(member.id(), member.incarnation) && is_running(&state) {
            if let Err(refusal) = look(&daemon, &member, &mut attempt).await {
                tracing::debug!(?refusal, "the upgrade waits");
            }
            tokio::time::sleep(LOOK_EVERY).await;
        } else if applied.changed().await.is_err() {
            return;
        }
    }
}

async fn look(
    daemon: &Arc<Daemon>,
    member: &Arc<Member>,
    attempt: &mut Option<Attempt>,
) -> Result<(), Refusal> {
    let state = newest_state(member, WHAT).await?;
    let Some(plan) = Plan::of(&state).filter(|_| is_running(&state)) else {
        return Ok(());
    };
    let of = (plan.id, plan.turn, plan.step);
    attempt.take_if(|former| former.of != of);
    let attempt = attempt.get_or_insert_with(|| Attempt {
        of,
        progress_at: Instant::now(),
        calm_since: None,
        has_asked_restart: false,
        failure: None,
    });
    let own = plan.present().filter(|turn| turn.server == member.id());
    let obstacle = match own.filter(|_| plan.step != Step::Restart) {
        Some(turn) => obstacle(daemon, member, &state, &plan.wishes, turn).await,
        None => None,
    };
    if own.is_some()
        && plan.step == Step::Settle
        && plan
            .wishes
            .lease_ms
            .is_some_and(|it| it != member.identity.lease_ms)
    {
        attempt.failure = Some(
            "it restarted before it received the new profile; repeat `skcli cluster lease`"
                .to_owned(),
        );
    }
    let calm_since = attempt.calm_since.unwrap_or_else(Instant::now);
    attempt.calm_since = obstacle.is_none().then_some(calm_since);
    let action = match &attempt.failure {
        Some(why) => Action::Record(plan.failed(&state, why.clone())),
        None => plan.next(&View {
            state: &state,
            me: member.id(),
            version: VERSION,
            waited: attempt.progress_at.elapsed(),
            obstacle,
            calm: calm_since.elapsed(),
            has_connections: may_have_connections(&state, member.id()),
        }),
    };
    let done = match action {
        Action::Wait => Ok(()),
        Action::Record(next) => {
            let next = super::lease::finish(member, &state, next).await?;
            return record(member, &state, &next, &plan.author, WHAT).await;
        }
        Action::SetDrained(is_drained) => {
            let server = member.id();
            let command = Command::SetDrained(SetDrained { server, is_drained });
            let mut change = VerbChange::new(member, WHAT, &plan.author, false).awaited();
            change.make(command).await.map_err(sentence)
        }
        Action::Swap(module) => {
            let swapped = swap(daemon, member, &state, &plan, &module).await;
            attempt.progress_at = Instant::now();
            swapped
        }
        Action::Restart if attempt.has_asked_restart => Ok(()),
        Action::Restart => {
            super::lease::prepare_restart(member, &state, &plan).await?;
            attempt.has_asked_restart = true;
            restart(daemon, member, &plan.wishes).await
        }
    };
    attempt.failure = done.err();
    Ok(())
}

async fn swap(
    daemon: &Arc<Daemon>,
    member: &Member,
    state: &ClusterState,
    plan: &Plan,
    module: &ModuleName,
) -> Result<(), String> {
    // A reboot or a package upgrade may have changed the other server since the plan was made.
    let ready = check_readiness(member, state, std::slice::from_ref(module), WHAT).await;
    ready.map_err(sentence)?;
    let request = ModuleRequest {
        module: module.to_string(),
        author: plan.author.clone(),
        wait_s: plan.wishes.timeout_s,
        // After another change of roles the switchover would go the wrong way.
        expected_epoch: state.modules.get(module).map_or(0, |it| it.epoch.0),
        ..ModuleRequest::default()
    };
    let service = ModuleService::new(Arc::clone(daemon));
    let swapped = service.swap(Request::new(request)).await;
    swapped
        .map(drop)
        .map_err(|status| format!("{module}: {}", status.message()))
}

async fn restart(daemon: &Daemon, member: &Member, wishes: &Wishes) -> Result<(), String> {
    // The disk may have changed since the plan was made.
    let fit = programs::fit(daemon, member, member.id(), wishes.reboots, WHAT).await;
    fit.map_err(sentence)?;
    tracing::info!(reboots = wishes.reboots, "this daemon exits for an upgrade");
    if wishes.reboots {
        return daemon
            .systemd()
            .command("reboot")
            .await
            .map_err(|it| it.to_string());
    }
    daemon.restart();
    Ok(())
}

fn sentence(refusal: Refusal) -> String {
    Status::from(refusal).message().to_owned()
}

/// What is not as it must be before and after the restart of the member of `turn`.
pub(super) async fn obstacle(
    daemon: &Arc<Daemon>,
    member: &Arc<Member>,
    state: &ClusterState,
    wishes: &Wishes,
    turn: &Turn,
) -> Option<String> {
    for name in &turn.modules {
        let Some(module) = state.outline(name) else {
            continue;
        };
        let servers: Vec<_> = if state.modules.contains_key(name) {
            module.hosts().collect()
        } else {
            vec![turn.server]
        };
        for server in servers {
            let told = of_server(daemon, member, state, &module, server).await;
            let takes_part = matches!(
                told.state(),
                ModuleState::Prim | ModuleState::Alone | ModuleState::Second | ModuleState::Up
            );
            if !takes_part || told.quality() != Quality::Ready {
                let shown = told.state().word();
                return Some(format!(
                    "{name} is {shown} on {}: {}",
                    told.server, told.detail
                ));
            }
        }
    }
    if let Some(why) = planning::obstacle(state, turn.server, wishes) {
        return Some(why);
    }
    state.tiebreaker().filter(|_| state.members.len() == 2)?;
    let view = tiebreaker::state(daemon).await;
    let is_ready = view.is_ok_and(|view| view.is_ready);
    (!is_ready).then(|| "a server could not take the third vote".to_owned())
}
