//! Keeps the bare directories out of reach from the first mount until the module stops on this server, also between two roles.

use std::sync::Arc;

use consensus::state::Wanted;
use fs_mirror::{CopyGroup, CoverGroup};

use crate::agent::blocking;
use crate::agent::mirror::{MirrorAgent, Role};
use crate::core::app::script_order::ScriptState;
use crate::core::mirror::goal::Goal;
use crate::core::mirror::planner::View;

/// The cover of a module's directories.
#[derive(Default)]
pub(crate) struct Cover {
    mounts: Option<CoverGroup>,
    /// The directories were bare since the copies were last known to be equal.
    was_open: bool,
}

impl Cover {
    /// Covers the directories for the next mount. False when a path leads neither to its cover nor to its copy.
    pub(crate) async fn put_on(&mut self, copy: &Arc<CopyGroup>) -> anyhow::Result<bool> {
        let (mounts, copy) = (self.mounts.take(), Arc::clone(copy));
        let was_open = std::mem::replace(&mut self.was_open, true);
        let put_on = move || match mounts.filter(CoverGroup::is_in_place) {
            Some(mounts) => Ok((Some(mounts), was_open)),
            None if copy.is_in_place() => CoverGroup::over(&copy).map(|new| (Some(new), true)),
            None => Ok((None, true)),
        };
        (self.mounts, self.was_open) = blocking(put_on).await??;
        Ok(self.mounts.is_some())
    }

    /// Uncovers the directories. While a fenced mirror is still coming off one of them, the cover stays for the next call.
    pub(crate) async fn take_off(&mut self) {
        let Some(mounts) = self.mounts.take() else {
            return;
        };
        match blocking(move || Some(mounts).filter(CoverGroup::is_below_mirror)).await {
            Ok(left) => self.mounts = left,
            Err(error) => tracing::error!(%error, "could not uncover the directories"),
        }
        self.was_open = true;
    }

    /// False when a switchover must compare the copies, because anybody could write to this one, and may have left no trace.
    pub(crate) fn has_held(&self) -> bool {
        !self.was_open
    }

    /// Notes that what was written to the bare directories is on both copies or on none, once the other copy or this one counts.
    pub(crate) fn set_compared(&mut self) {
        self.was_open = false;
    }
}

impl MirrorAgent {
    /// Uncovers the directories of a module that stops here, before `poststop` runs and before anybody is told that it has stopped.
    pub(crate) async fn uncover_when_stopped(&mut self, view: &View<'_>, goal: Goal) {
        let wanted = view.record.map(|record| record.wanted_on(self.member.id()));
        let is_stopped = goal == Goal::Down
            || wanted != Some(Wanted::Started)
            || view.asked.is_leaving
            || self.installed.application.state() == ScriptState::Stop;
        if is_stopped && matches!(self.local, Role::Nothing) {
            self.cover.take_off().await;
        }
    }
}
