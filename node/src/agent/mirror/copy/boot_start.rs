//! Delays the agent of a mirror that `boot="on"` has started, until the copies are checked as for `skcli module start`.

use std::sync::Arc;

use consensus::state::{Epoch, ModuleName};
use futures_util::future::BoxFuture;

use super::path_changed::PathChanged;
use crate::agent::mirror::installed::Installed;
use crate::agent::retry::until_ready;
use crate::core::mirror::start_choice::is_started_by_boot;
use crate::member::Member;

/// The risks of a start with a copy that could not be checked. They go into the event of the promotion.
pub struct StartWarning {
    /// They apply to a promotion from this epoch only.
    pub epoch: Epoch,
    /// The risks, as `skcli module start` prints them.
    pub text: String,
}

type Checked = Result<Option<StartWarning>, String>;

/// Checks the copies, and records what follows from their changes. The error says why that could not be done now.
pub type CheckStart =
    Arc<dyn Fn(Arc<Member>, ModuleName) -> BoxFuture<'static, Checked> + Send + Sync>;

/// Returns when the agent may run; `None` when the daemon stops first.
pub(in crate::agent::mirror) async fn await_check(
    member: &Arc<Member>,
    module: &ModuleName,
    check: &CheckStart,
    installed: &Installed,
    kept: &mut PathChanged,
) -> Option<Option<StartWarning>> {
    let report = &kept.report;
    let attempt = || async {
        let state = member.state();
        let record = state.modules.get(module);
        if record.is_some_and(|record| is_started_by_boot(&state, record, member.id())) {
            report.send_modify(|report| report.copies = Arc::downgrade(&installed.copy));
            return check(Arc::clone(member), module.clone()).await.map(Some);
        }
        Ok(Some(None))
    };
    let show = |why: String| report.send_modify(|report| report.trouble = Some(why));
    until_ready(&mut kept.requests, attempt, show).await
}
