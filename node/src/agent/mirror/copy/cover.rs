//! Keeps the bare directories out of reach from the first mount until the module stops on this server, also between two roles.

use std::sync::Arc;

use fs_mirror::{CopyGroup, CoverGroup};

use crate::shell::blocking::blocking;

/// The cover of a module's directories.
#[derive(Default)]
pub(super) struct Cover {
    mounts: Option<CoverGroup>,
    /// The directories were bare since the copies were last known to be equal.
    was_open: bool,
}

impl Cover {
    /// Covers the directories for the next mount. False when a path leads neither to its cover nor to its copy.
    pub(super) async fn put_on(&mut self, copy: &Arc<CopyGroup>) -> anyhow::Result<bool> {
        let (mounts, copy) = (self.mounts.take(), Arc::clone(copy));
        let was_open = std::mem::replace(&mut self.was_open, true);
        let put_on = move || match mounts.filter(CoverGroup::is_in_place) {
            Some(mounts) => Ok((Some(mounts), was_open)),
            None if copy.is_in_place() => CoverGroup::over(&copy).map(|new| (Some(new), true)),
            None => Ok((None, true)),
        };
        (self.mounts, self.was_open) = blocking(put_on).await?;
        Ok(self.mounts.is_some())
    }

    /// Uncovers the directories. While a fenced mirror is still coming off one of them, the cover stays for the next call.
    pub(super) async fn take_off(&mut self) {
        let Some(mounts) = self.mounts.take() else {
            return;
        };
        self.mounts = blocking(move || Some(mounts).filter(CoverGroup::is_below_mirror)).await;
        self.was_open = true;
    }

    /// False when a switchover must compare the copies, because anybody could write to this one, and may have left no trace.
    pub(super) fn has_held(&self) -> bool {
        !self.was_open
    }

    /// Notes that what was written to the bare directories is on both copies or on none, once the other copy or this one counts.
    pub(super) fn set_compared(&mut self) {
        self.was_open = false;
    }
}
