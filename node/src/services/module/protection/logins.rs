//! `<logins/>`: copies the logins of people from one server of a module to the other. Only their names leave the tasks' messages.

use consensus::state::ServerId;
use protect::logins::{LoginPlan, Occasion, ReadLogins};
use tokio::sync::Mutex;

use super::{abridged, joined};
use crate::member::Member;
use crate::services::rpc::refusal::Refusal;
use crate::services::rpc::task;

const WHAT: &str = "the logins were not copied";
const NAMES_MAX: usize = 10;

/// Several modules may have the same logins.
static TURN: Mutex<()> = Mutex::const_new(());

pub(super) async fn plan(
    member: &Member,
    servers: [ServerId; 2],
    occasion: Occasion,
) -> Result<LoginPlan, Refusal> {
    let [source, target] = servers.map(|it| task::run(member, it, WHAT, ReadLogins));
    let (source, target) = tokio::try_join!(source, target)?;
    Ok(LoginPlan::new(&source, &target, occasion))
}

/// Returns the logins that stay different, each with the reason.
pub(in crate::services) async fn copy(
    member: &Member,
    servers: [ServerId; 2],
    occasion: Occasion,
) -> Result<Vec<String>, Refusal> {
    let _turn = TURN.lock().await;
    let mut found = plan(member, servers, occasion).await?;
    if !found.changes.is_empty() {
        tracing::info!(steps = ?steps(&found, &member.name_of(servers[1])), "copying logins");
        let failures = task::run(member, servers[1], WHAT, found.changes).await?;
        found = plan(member, servers, occasion).await?;
        let (copied, removed) = found.changes.names();
        found.conflicts.extend(
            copied
                .into_iter()
                .chain(removed)
                .map(|it| (it.clone(), "not copied yet".to_owned()))
                .chain(failures),
        );
    }
    if !found.agreed.is_empty() {
        for server in servers {
            task::run(member, server, WHAT, found.agreed.clone()).await?;
        }
    }
    Ok(conflicts(&found))
}

pub(super) fn steps(plan: &LoginPlan, target: &str) -> Vec<String> {
    let (copied, removed) = plan.changes.names();
    let lists = [
        ("get the same password and groups", copied),
        ("are removed", removed),
        ("stay its own", plan.changes.recorded()),
        (
            "keep their own password, as administrators",
            plan.administrators.iter().collect(),
        ),
    ]
    .into_iter()
    .filter(|it| !it.1.is_empty());
    lists
        .map(|(action, names)| {
            format!(
                "on {target}, these users {action}: {}",
                abridged(names, NAMES_MAX)
            )
        })
        .collect()
}

fn conflicts(plan: &LoginPlan) -> Vec<String> {
    plan.conflicts
        .iter()
        .map(|(name, why)| format!("{name} ({why})"))
        .collect()
}

pub(super) fn risk(plan: &LoginPlan, target: &str) -> Option<String> {
    risk_of(&conflicts(plan), target)
}

/// `conflicts` are in the form that [`copy`] returns.
pub(super) fn risk_of(conflicts: &[String], target: &str) -> Option<String> {
    (!conflicts.is_empty()).then(|| format!("these logins stay different on {target}: {}; for a changed one, choose a side with `skcli module match MODULE --from SERVER`; an own account follows after userdel there", joined(conflicts)))
}
