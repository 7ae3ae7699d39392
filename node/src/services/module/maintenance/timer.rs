//! Ends maintenance that has expired, starts backups that are due, and finishes the work of daemons that have died.

use std::sync::Arc;
use std::time::Duration;

use api::peer::v1::Verb;
use consensus::state::{ClusterState, Outline};

use super::documents::Editor;
use super::{backup_run, module};
use crate::core::cluster::backups::{Backup, Backups};
use crate::core::cluster::maintenance::{JsonDocument, Maintenance};
use crate::daemon::Daemon;
use crate::member::{Member, unix_ms};
use crate::services::module::control::numbered;
use crate::services::module::setup::directories;
use crate::services::rpc::refusal::Refusal;

const WHAT: &str = "planned work is postponed";
const INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn run(daemon: Arc<Daemon>) {
    let member = daemon.until_member().await;
    loop {
        tokio::time::sleep(fs_mirror::tick::until_tick(INTERVAL)).await;
        if member.lease_remaining().is_none() || !*member.start_is_applied().borrow() {
            continue;
        }
        let state = member.state();
        let (maintenance, backups) = (Maintenance::of(&state), Backups::of(&state));
        if maintenance == Maintenance::default() && backups.modules.is_empty() {
            continue;
        }
        for record in state.outlines().filter(|it| it.is_on(member.id())) {
            let backup = backups.modules.get(&record.installation);
            if let Err(refusal) = Box::pin(tend(
                &daemon,
                &member,
                &state,
                &record,
                &maintenance,
                backup,
            ))
            .await
            {
                tracing::debug!(?refusal, "{WHAT}");
            }
        }
    }
}

async fn tend(
    daemon: &Arc<Daemon>,
    member: &Arc<Member>,
    state: &ClusterState,
    record: &Outline,
    maintenance: &Maintenance,
    backup: Option<&Backup>,
) -> Result<(), Refusal> {
    let (now, installation, author) = (unix_ms(), record.installation, member.author());
    let editor = Editor::new(member, WHAT, &author).noting_in(&record.name);
    let window = maintenance.modules.get(&installation);
    // Only the clock of a server that runs the application counts.
    let decides =
        record.active.contains(&member.id()) || !record.active.iter().any(|it| state.is_up(*it));
    if decides && window.is_some_and(|it| it.has_expired(now)) {
        let expire = |all: &mut Maintenance| {
            all.modules
                .retain(|key, it| *key != installation || !it.has_expired(now))
        };
        editor
            .edit(Some(module::ended(&record.name)), expire)
            .await?;
    }
    if maintenance
        .restarts
        .get(&installation)
        .is_some_and(|it| it.is_over(state))
    {
        directories::start_again(&editor, record).await?;
    }
    if let Some(run) = backup
        .and_then(Backup::running)
        .filter(|it| it.daemon.is_over(state))
    {
        let why = format!(
            "{} was restarted or became unreachable",
            state.name_of(run.server())
        );
        backup_run::record_result(&editor, installation, run, Err(why)).await?;
    }
    if backup.is_some_and(|it| it.scheduled.is_some() && it.module().is_none())
        && let Some(mirror) = state.modules.get(&record.name)
    {
        editor
            .edit(None, |all: &mut Backups| {
                if let Some(scheduled) = all
                    .modules
                    .get_mut(&installation)
                    .and_then(|it| it.scheduled.as_mut())
                {
                    scheduled.describe(mirror);
                }
            })
            .await?;
    }
    let is_standby = || {
        daemon
            .agent(&record.name)
            .is_some_and(|it| it.report().borrow().backup_source.is_some())
    };
    // During maintenance the files may be half converted, and an upgrade needs both copies in sync.
    if backup.is_some_and(|it| it.is_due(now))
        && window.is_none()
        && is_standby()
        && !crate::core::cluster::upgrade::is_running(state)
    {
        backup_run::start(
            daemon,
            &numbered(Verb::Backup, record.name.as_str(), "schedule", false),
        )
        .await?;
    }
    Ok(())
}
