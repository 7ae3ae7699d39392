//! The replicated directories below the mounts: a write that reaches a bare one is not replicated.

use std::sync::Arc;

use consensus::state::{MirrorRecord, ServerId};
use fs_mirror::CopyGroup;
use fs_mirror::copy::FormerCopy;

use super::cover::Cover;
use super::prestart::PrestartLook;
use crate::agent::app::open_files::{Occupancy, holder_of};
use crate::agent::app::scripts::end_asked_scripts;
use crate::agent::mirror::context::Context;
use crate::agent::mirror::installed::Installed;
use crate::agent::uninstall;
use crate::core::mirror::goal::Goal;

/// Who could reach the bare directories, and since when nobody can.
#[derive(Default)]
pub(crate) struct Directories {
    cover: Cover,
    /// No process used them before they were last mounted over, and they have been covered since.
    is_checked: bool,
    /// The module was a secondary here until a moment ago, so its mount covered them.
    was_covered: bool,
    /// A path leads elsewhere, because a disk was mounted or unmounted since the copy was opened.
    has_path_changed: bool,
    prestart: PrestartLook,
    /// What they must remember of the last record when the module is uninstalled.
    former: Option<FormerCopy>,
}

impl Directories {
    /// Covers them for the next mount. False when a path does not lead to the directory that was opened at the installation or at the
    /// start of the daemon.
    pub(crate) async fn cover(&mut self, copy: &Arc<CopyGroup>) -> anyhow::Result<bool> {
        self.has_path_changed = !self.cover.put_on(copy).await?;
        Ok(!self.has_path_changed)
    }

    pub(crate) async fn uncover(&mut self) {
        self.cover.take_off().await;
    }

    pub(crate) fn has_path_changed(&self) -> bool {
        self.has_path_changed
    }

    /// See [`Cover::has_held`].
    pub(crate) fn has_cover_held(&self) -> bool {
        self.cover.has_held()
    }

    /// See [`Cover::set_compared`].
    pub(crate) fn set_compared(&mut self) {
        self.cover.set_compared();
    }

    pub(crate) fn is_checked(&self) -> bool {
        self.is_checked
    }

    /// False: somebody may have used them, so the next mount needs a search.
    pub(crate) fn set_checked(&mut self, is_checked: bool) {
        self.is_checked = is_checked;
    }

    pub(crate) fn set_was_covered(&mut self, was_covered: bool) {
        self.was_covered = was_covered;
    }

    pub(crate) fn take_was_covered(&mut self) -> bool {
        std::mem::take(&mut self.was_covered)
    }

    /// Forgets the look before `prestart` when the module stops here.
    pub(crate) fn follow_goal(&mut self, goal: Goal) {
        self.prestart.follow(goal);
    }

    /// Forgets it, because the primary is about to change the copy.
    pub(crate) fn forget_prestart(&mut self) {
        self.prestart = PrestartLook::None;
    }

    /// True while `prestart` must wait for the look at the copy.
    pub(crate) async fn delays_prestart(
        &mut self,
        cx: &Context,
        installed: &Installed,
        record: Option<&MirrorRecord>,
        goal: Goal,
    ) -> bool {
        self.prestart.is_awaited(cx, installed, record, goal).await
    }

    /// Makes sure that no process uses them. Otherwise names the process, and returns those words. A secondary that takes over does not
    /// search again, because they were covered until a moment ago. With `needs_helpers`, those go on that do not use them.
    pub(crate) async fn check(
        &mut self,
        cx: &Context,
        installed: &mut Installed,
        needs_helpers: bool,
    ) -> Result<(), String> {
        end_asked_scripts(&cx.member, &cx.module).await;
        if needs_helpers {
            installed.application.evict_helpers().await;
        } else {
            installed.application.hold_helpers().await;
        }
        self.prestart.excuse(cx, installed).await;
        if self.is_checked {
            return Ok(());
        }
        let Occupancy::By(holder, directory) = holder_of(installed.directories()).await else {
            self.is_checked = true;
            return Ok(());
        };
        installed.application.hold_helpers().await;
        let said = format!(
            "{} (process {}) uses {} without the module, and what it writes there would be lost. Type: {}; the module goes on by itself then",
            holder.name,
            holder.process,
            directory.display(),
            holder.way_out()
        );
        if cx.report.borrow().trouble.as_ref() != Some(&said) {
            tracing::warn!(module = %cx.module, "{said}");
            installed.application.note(&format!("warning: {said}"));
            cx.set_trouble(Some(said.clone()));
        }
        Err(said)
    }

    pub(crate) fn note_record(&mut self, record: &MirrorRecord, me: ServerId) {
        self.former = uninstall::former_copy(record, me);
    }

    /// Notes in each directory which copy is newer, because the module was uninstalled.
    pub(crate) async fn leave_note(&self, copy: &CopyGroup) {
        if let Some(former) = self.former {
            uninstall::leave_note(copy, former).await;
        }
    }
}
