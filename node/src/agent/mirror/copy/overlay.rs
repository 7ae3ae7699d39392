//! Lets package scripts write to the directories of a standby while the package manager runs. The copy stays unchanged, and
//! `services/module/maintenance/updates.rs` evaluates the writes.

use std::collections::BTreeSet;
use std::sync::Arc;

use consensus::state::ModuleName;
use fs_mirror::{Copy, CopyGroup, SecondaryGroup};
use protect::updates::Dpkg;
use tokio::time::Instant;

use crate::agent::mirror::context::Context;
use crate::member::Member;
use crate::modules::interventions::{LOCKED_WITHIN, is_updating_packages};
use crate::modules::package_updates::OnData;
use crate::shell::blocking::blocking;

#[derive(Default)]
pub(crate) struct PackageOverlay {
    /// Until then it is wanted although no lock is held.
    wanted_until: Option<Instant>,
}

impl PackageOverlay {
    /// `is_done`: dpkg is about to exit.
    pub(crate) fn request(
        &mut self,
        cx: &Context,
        secondary: Option<&SecondaryGroup>,
        is_done: bool,
    ) {
        let now = Instant::now();
        self.wanted_until = Some(if is_done { now } else { now + LOCKED_WITHIN });
        self.follow(cx, secondary);
    }

    /// A server that becomes the standby during the update gets the overlay too.
    pub(crate) fn follow(&mut self, cx: &Context, secondary: Option<&SecondaryGroup>) {
        let Some(until) = self.wanted_until else {
            return;
        };
        let is_wanted = Instant::now() < until || is_updating_packages(cx.member.paths.root());
        self.wanted_until = is_wanted.then_some(until);
        let Some(secondary) = secondary.filter(|it| !it.has_lost_mount()) else {
            return;
        };
        if let Err(error) = tokio::task::block_in_place(|| secondary.set_overlay(is_wanted)) {
            tracing::warn!(module = %cx.module, %error, "could not change the overlay for package scripts; if the update fails, repeat it after `skcli node maintenance on`");
            self.wanted_until = None;
            let _ = secondary.set_overlay(false);
        }
    }
}

/// Call it when the primary has mounted, and its gate is still closed. A package that is configured by then has missed the data, and any
/// later one reaches it.
pub(crate) async fn before_first_write(
    member: &Member,
    module: &ModuleName,
    copies: &Arc<CopyGroup>,
    packages: BTreeSet<String>,
) -> Arc<OnData> {
    let (on_data, root) = (
        member.updates.set_on_data(module),
        member.paths.root().to_owned(),
    );
    if !copies.copies().is_empty() && is_updating_packages(&root) {
        // A script may have started on the cover.
        let copies = Arc::clone(copies);
        blocking(move || interrupt_update(&root, &copies, &packages)).await;
        member.updates.observe().await;
    }
    on_data
}

/// Call it before the paths lead to the real data. A script that has copied a file on the overlay would otherwise remove the original.
pub(crate) fn interrupt_update(
    root: &std::path::Path,
    copies: &CopyGroup,
    packages: &BTreeSet<String>,
) {
    let dpkg = Dpkg::of(root);
    let is_affected = |copy: &Copy| {
        copy.is_overlay_written()
            || copy.layer().is_some()
                && dpkg.runs_script_for(packages, &[copy.directory().to_owned()])
    };
    if is_updating_packages(root)
        && let Some(copy) = copies.copies().iter().find(|it| is_affected(it))
        && dpkg.kill()
    {
        tracing::warn!(
            module = copy.module(),
            "killed dpkg, because it began to change {} on the standby and must not continue on the real data; `skcli status` shows how to finish the update",
            copy.directory().display()
        );
    }
}
