//! Lets package scripts write to the directories of a standby while the package manager runs. The writes are discarded.

use std::time::Duration;

use fs_mirror::SecondaryGroup;
use tokio::time::Instant;

use crate::agent::mirror::context::Context;
use crate::modules::interventions::is_updating_packages;

/// dpkg calls its hook before it takes its lock.
const LOCKED_WITHIN: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct PackageOverlay {
    requested_at: Option<Instant>,
}

impl PackageOverlay {
    pub(crate) fn request(&mut self, cx: &Context, secondary: Option<&SecondaryGroup>) {
        self.requested_at = Some(Instant::now());
        self.follow(cx, secondary);
    }

    /// A server that becomes the standby during the update gets the overlay too.
    pub(crate) fn follow(&mut self, cx: &Context, secondary: Option<&SecondaryGroup>) {
        let Some(requested_at) = self.requested_at.take() else {
            return;
        };
        let paths = &cx.member.paths;
        let is_wanted =
            requested_at.elapsed() < LOCKED_WITHIN || is_updating_packages(paths.root());
        self.requested_at = is_wanted.then_some(requested_at);
        let Some(secondary) = secondary.filter(|it| !it.has_lost_mount()) else {
            return;
        };
        let staging = is_wanted.then(|| paths.run().join(format!("overlay-{}", cx.module)));
        if let Err(error) =
            tokio::task::block_in_place(|| secondary.set_overlay(staging.as_deref()))
        {
            tracing::warn!(module = %cx.module, %error, "could not change the overlay for package scripts; if the update fails, repeat it after `skcli node maintenance on`");
            self.requested_at = None;
            let _ = secondary.set_overlay(None);
        }
    }
}
