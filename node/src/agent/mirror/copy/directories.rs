//! The replicated directories below the mounts: a write that reaches a bare one is not replicated.

use std::sync::Arc;

use consensus::state::{MirrorRecord, ServerId};
use fs_mirror::copy::FormerCopy;
use fs_mirror::{CopyGroup, CoverGroup};
use tokio::time::Instant;

pub(crate) use super::bypass::Clearance;
use super::bypass::{self, BypassSearch};
use super::cover::{Cover, Uncovered};
use super::prestart::PrestartLook;
use crate::agent::app::open_files::{Occupancy, holder_of};
use crate::agent::app::scripts::end_asked_scripts;
use crate::agent::mirror::context::Context;
use crate::agent::mirror::installed::Installed;
use crate::agent::uninstall;
use crate::core::app::script_order::ScriptState;
use crate::core::mirror::goal::Goal;
use crate::modules::covered::CoveredList;
use crate::shell::open_files::Bypass;

/// Who could reach the bare directories, and since when nobody can.
pub(crate) struct Directories {
    cover: Cover,
    /// The last [`Directories::check`] has found no process that uses them.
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
    pub(crate) fn new(copy: &Arc<CopyGroup>, list: CoveredList) -> Directories {
        Directories {
            cover: Cover::new(Arc::clone(copy), list),
            is_checked: false,
            was_covered: false,
            has_path_changed: false,
            prestart: PrestartLook::None,
            former: None,
        }
    }

    /// True when a mirror may be mounted: they are covered, and were searched below that cover. Otherwise they need another check, or a
    /// path does not lead to the directory that was opened.
    pub(crate) async fn cover(&mut self) -> anyhow::Result<bool> {
        self.has_path_changed = !self.cover.put_on().await?;
        self.is_checked = self.cover.search.is_clear();
        Ok(self.is_checked)
    }

    pub(crate) async fn uncover(&mut self, why: Uncovered) {
        self.cover.take_off(why).await;
    }

    /// See [`Cover::regroup`].
    pub(crate) async fn regroup(&mut self, copy: Arc<CopyGroup>, added: CoverGroup) {
        self.cover.regroup(copy, added).await;
    }

    /// See [`Cover::restore`].
    pub(crate) async fn restore_cover(&mut self) {
        self.cover.restore().await;
    }

    /// Keeps what is known of the last record.
    pub(crate) fn replace_by(&mut self, next: Directories) {
        *self = Directories {
            former: self.former,
            ..next
        };
    }

    /// True when they are uncovered because the module is stopped.
    pub(crate) fn is_released(&self) -> bool {
        self.cover.is_released()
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
        if !is_checked {
            self.cover.search = BypassSearch::default();
        }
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

    /// True while `prestart` must wait for the look at the copy. Afterwards uncovers the directories for it.
    pub(crate) async fn delays_prestart(
        &mut self,
        cx: &Context,
        installed: &Installed,
        record: Option<&MirrorRecord>,
        goal: Goal,
    ) -> bool {
        if self.prestart.is_awaited(cx, installed, record, goal).await {
            return true;
        }
        let application = &installed.application;
        if application.state() == ScriptState::Stop && application.has_prestart() {
            self.uncover(Uncovered::ForScript).await;
        }
        false
    }

    /// Covers them, then makes sure that nothing leads past the cover. A secondary that takes over does not search again, because the
    /// cover has stayed. With `needs_helpers`, helpers that do not use them keep running.
    pub(crate) async fn check(
        &mut self,
        cx: &Context,
        installed: &mut Installed,
        needs_helpers: bool,
    ) -> Clearance {
        end_asked_scripts(&cx.member, &cx.module).await;
        if needs_helpers {
            installed.application.evict_helpers().await;
        } else {
            installed.application.hold_helpers().await;
        }
        let clearance = self.cover_and_search(installed, needs_helpers).await;
        self.is_checked = clearance == Clearance::Granted;
        if self.cover.search.is_clear() {
            self.prestart.excuse(cx, installed).await;
        } else if clearance != Clearance::Pending {
            // Not only `prestart` may have written.
            self.forget_prestart();
        }
        if let Clearance::Refused(said) = &clearance {
            installed.application.hold_helpers().await;
            if cx.report.borrow().trouble.as_ref() != Some(said) {
                tracing::warn!(module = %cx.module, "{said}");
                installed.application.note(&format!("warning: {said}"));
                cx.set_trouble(Some(said.clone()));
            }
        }
        clearance
    }

    async fn cover_and_search(&mut self, installed: &Installed, needs_helpers: bool) -> Clearance {
        if !self.cover.is_on() {
            // A database that runs without the module could not shut down cleanly below a cover.
            if let Occupancy::By(holder) = holder_of(installed.directories()).await {
                let directory = holder.directory.clone();
                return Clearance::Refused(bypass::message(&Bypass::Process(holder), &directory));
            }
            // Helpers may use the directories until the mount, which asks for another check.
            if needs_helpers {
                return Clearance::Granted;
            }
        }
        match self.cover().await {
            Err(error) => Clearance::Refused(format!("{error:#}")),
            Ok(_) if self.has_path_changed => Clearance::Pending,
            Ok(_) => {
                let copy = Arc::clone(&installed.copy);
                self.cover
                    .search
                    .poll(Instant::now(), move || bypass::search(&copy))
                    .await
            }
        }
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
