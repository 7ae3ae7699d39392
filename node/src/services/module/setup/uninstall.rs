//! `skcli module uninstall`.

use std::sync::Arc;

use api::plan::Line;
use api::v1::{ChangeReply, ModuleRequest};
use consensus::state::Command;
use consensus::state::command::UninstallModule;
use operations::Workload;

use crate::daemon::Daemon;
use crate::services::module::control::former_copies;
use crate::services::module::maintenance::backup::risk_of_removal;
use crate::services::rpc::change::VerbChange;
use crate::services::rpc::lookup::{require_member, require_module};
use crate::services::rpc::preconditions::check_newest;
use crate::services::rpc::refusal::Refusal;

/// Removes a stopped module from all its servers; its files stay.
pub(crate) async fn uninstall(
    daemon: &Arc<Daemon>,
    request: ModuleRequest,
) -> Result<ChangeReply, Refusal> {
    const WHAT: &str = "the module was not uninstalled";
    let member = require_member(daemon, WHAT)?;
    check_newest(&member, WHAT, &request.module, request.expected_epoch).await?;
    let record = require_module(&member, WHAT, &request.module).await?;
    let package = super::config::read_package(&member, WHAT, &record.package).await;
    let workload = package.map(|package| Workload::of(&request.module, package.configuration()));
    let name = record.name;
    let mirror = member.state().modules.get(&name).cloned();
    let files = if mirror.is_some() {
        "; the replicated files stay"
    } else {
        ""
    };
    let mut change = VerbChange::new(&member, WHAT, &request.author, request.dry_run);
    change
        .make(Command::UninstallModule(UninstallModule {
            name: name.clone(),
        }))
        .await?;
    let done = format!("module {name} removed{files}");
    let mut lines = change.lines_or(vec![done]);
    lines.extend(
        mirror
            .as_ref()
            .and_then(|it| risk_of_removal(&member.state(), it)),
    );
    let warning = mirror.and_then(|mirror| former_copies::warning(&member, &mirror));
    lines.extend(warning.map(Line::risk));
    let remains = workload.iter().flat_map(Workload::when_uninstalled);
    lines.extend(
        remains.map(|text| Line::advice(format!("{text}: skcli unprotect {name} --force"))),
    );
    Ok(ChangeReply::new(lines, record.epoch.0))
}
