//! Delays the agent of a mirror that `boot="on"` has started, until the copies are checked as for `skcli module start`.

use std::sync::Arc;

use consensus::state::ModuleName;
use futures_util::future::BoxFuture;

use super::path_changed::PathChanged;
use crate::agent::mirror::installed::Installed;
use crate::agent::retry::until_ready;
use crate::core::mirror::start_choice::is_started_by_boot;
use crate::member::Member;

/// Checks the copies, and records what follows from their changes. The error says why that could not be done now.
pub type CheckStart =
    Arc<dyn Fn(Arc<Member>, ModuleName) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// Returns when the agent may run; `None` when the daemon stops first.
pub(in crate::agent::mirror) async fn await_check(
    member: &Arc<Member>,
    module: &ModuleName,
    check: &CheckStart,
    installed: &Installed,
    kept: &mut PathChanged,
) -> Option<()> {
    let report = &kept.report;
    let attempt = || async {
        let state = member.state();
        let record = state.modules.get(module);
        if record.is_some_and(|record| is_started_by_boot(&state, record, member.id())) {
            report.send_modify(|report| report.copies = Arc::downgrade(&installed.copy));
            check(Arc::clone(member), module.clone()).await?;
        }
        Ok(Some(()))
    };
    let show = |why: String| report.send_modify(|report| report.trouble = Some(why));
    until_ready(&mut kept.requests, attempt, show).await
}
