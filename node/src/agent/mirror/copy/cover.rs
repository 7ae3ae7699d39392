//! Keeps the bare directories out of reach while the module is started on this server: between two roles, and between two daemons.

use std::path::Path;
use std::sync::Arc;

use consensus::state::{ModuleName, Wanted};
use fs_mirror::{CopyGroup, CoverGroup, OpenError};

use super::bypass::BypassSearch;
use crate::agent::mirror::installed::NotReady;
use crate::member::Member;
use crate::modules::covered::CoveredList;
use crate::shell::blocking::blocking;

/// The cover of a module's directories. It stays in place when this is dropped.
pub(super) struct Cover {
    copy: Arc<CopyGroup>,
    list: CoveredList,
    state: CoverState,
    /// Restarts with each new cover, so that only a search below this one counts.
    pub(super) search: BypassSearch,
    /// The directories were bare since the copies were last known to be equal.
    was_open: bool,
}

enum CoverState {
    /// The boot or an earlier daemon may have covered any of the directories.
    Unknown,
    On(CoverGroup),
    Off(Uncovered),
}

/// Why the directories are bare.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Uncovered {
    /// `prestart` and `poststop` may write to them. A boot covers them again.
    ForScript,
    /// The module is stopped on this server.
    Stopped,
}

impl Cover {
    pub(super) fn new(copy: Arc<CopyGroup>, list: CoveredList) -> Cover {
        Cover {
            copy,
            list,
            state: CoverState::Unknown,
            search: BypassSearch::default(),
            was_open: true,
        }
    }

    pub(super) fn is_released(&self) -> bool {
        matches!(self.state, CoverState::Off(Uncovered::Stopped))
    }

    pub(super) fn is_on(&self) -> bool {
        matches!(self.state, CoverState::On(_))
    }

    /// Covers the directories. False when a path leads neither to its cover nor to its copy.
    pub(super) async fn put_on(&mut self) -> anyhow::Result<bool> {
        if self.keep_if(CoverGroup::is_in_place).await {
            return Ok(true);
        }
        let (copy, list) = (Arc::clone(&self.copy), self.list.clone());
        let put_on = move || {
            tolerate(list.write(&copy));
            CoverGroup::over(&copy)
        };
        self.state = blocking(put_on)
            .await?
            .map_or(CoverState::Unknown, CoverState::On);
        Ok(self.is_on())
    }

    /// Changes to the directories of `copy` while the others stay mounted. `added` has the covers of the new ones.
    pub(super) async fn regroup(&mut self, copy: Arc<CopyGroup>, added: CoverGroup) {
        if let CoverState::On(covers) = &mut self.state {
            covers.regroup(&copy, added);
        }
        (self.copy, self.was_open) = (Arc::clone(&copy), true);
        let list = self.list.clone();
        blocking(move || tolerate(list.amend(&copy))).await;
    }

    /// Uncovers the directories. While a fenced mirror is still coming off one of them, the cover stays for the next call.
    pub(super) async fn take_off(&mut self, why: Uncovered) {
        if matches!(self.state, CoverState::Off(before) if before == why)
            || self.keep_if(CoverGroup::is_below_mirror).await
        {
            return;
        }
        let (copy, list) = (Arc::clone(&self.copy), self.list.clone());
        blocking(move || {
            for copy in copy.outermost() {
                if why == Uncovered::ForScript {
                    copy.watch_changes();
                }
                uncover(copy.directory());
            }
            if why == Uncovered::Stopped {
                list.release();
            }
        })
        .await;
        self.state = CoverState::Off(why);
    }

    /// Restores a cover that was removed for a script, because the daemon exits.
    pub(super) async fn restore(&mut self) {
        let list = self.list.clone();
        if matches!(self.state, CoverState::Off(Uncovered::ForScript)) {
            self.state = CoverState::Unknown;
            if let Err(error) = blocking(move || list.cover()).await {
                tracing::warn!(
                    "the replicated directories are not covered until the next daemon starts: {error:#}"
                );
            }
        }
    }

    /// Forgets the cover, and what is known about it, unless it passes `test`.
    async fn keep_if(&mut self, test: fn(&CoverGroup) -> bool) -> bool {
        if let CoverState::On(mounts) = std::mem::replace(&mut self.state, CoverState::Unknown)
            && let Some(mounts) = blocking(move || Some(mounts).filter(test)).await
        {
            self.state = CoverState::On(mounts);
        } else {
            (self.search, self.was_open) = (BypassSearch::default(), true);
        }
        self.is_on()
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

/// For a module whose copy is not open: uncovers it if it is stopped or gone, and uncovers a directory on which a disk must be mounted.
pub(crate) async fn on_not_ready(member: &Member, module: &ModuleName, why: Option<&NotReady>) {
    let wanted = member
        .state()
        .modules
        .get(module)
        .map(|it| it.wanted_on(member.id()));
    if wanted != Some(Wanted::Started) {
        let list = CoveredList::of(&member.paths, module);
        blocking(move || list.release()).await;
    }
    if let Some(NotReady::Copy(
        OpenError::EmptyDirectory { directory, .. }
        | OpenError::EmptyAndUnmarked { directory, .. }
        | OpenError::AnotherDirectory { directory, .. },
    )) = why
    {
        let directory = directory.clone();
        blocking(move || uncover(&directory)).await;
    }
}

/// A full disk must not cost the service.
fn tolerate(listed: anyhow::Result<()>) {
    if let Err(error) = listed {
        tracing::warn!("the next boot will not cover the replicated directories early: {error:#}");
    }
}

fn uncover(directory: &Path) {
    if let Err(error) = fs_mirror::mount::uncover(directory) {
        tracing::warn!(directory = %directory.display(), %error, "could not uncover the directory: unmount it with `umount -l`");
    }
}
