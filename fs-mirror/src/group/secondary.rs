//! This server as secondary of all directories of a module.

use std::sync::Arc;

use super::copy::CopyGroup;
use super::names::StreamName;
use super::side_by_side;
use crate::mount::{RetainedMount, UnmountError};
use crate::secondary::BackupSource;
use crate::secondary::session::AcceptError;
use crate::secondary::{SecondaryEventSink, SecondaryStartError};
use crate::{Epoch, Hello, Link, RefusalReason, Secondary, Start};

/// One [`Secondary`] for each directory. The methods fail as those of a single one do, with the first error.
pub struct SecondaryGroup {
    secondaries: Vec<Secondary>,
}

impl SecondaryGroup {
    /// Mounts every directory read-only, or none. `events` gets the events of all.
    pub fn start(
        copies: &CopyGroup,
        events: SecondaryEventSink,
    ) -> Result<SecondaryGroup, SecondaryStartError> {
        let events = Arc::new(events);
        let secondaries = copies.mount_all(|copy| {
            let events = Arc::clone(&events);
            Secondary::start(Arc::clone(copy), Box::new(move |event| events(event)))
        })?;
        Ok(SecondaryGroup { secondaries })
    }

    /// Gives the link to the directory that the greeting names; see [`Secondary::accept`]. A session begins with the first directory.
    /// When that is accepted, no directory applies or reports anything of an older session any more.
    pub fn accept(
        &self,
        link: Link,
        hello: &Hello,
        diverged_since: Option<Epoch>,
    ) -> Result<(), AcceptError> {
        let directory = StreamName::of(&hello.module).directory;
        let Some(secondary) = self.secondaries.get(directory) else {
            link.refuse(RefusalReason::UnknownModule)?;
            return Err(AcceptError::NoSuchDirectory(directory));
        };
        if directory == 0 && !matches!(hello.start, Start::Resume { .. }) {
            for other in &self.secondaries[1..] {
                other.finish_before(hello);
            }
        }
        secondary.accept(link, hello, diverged_since)
    }

    /// Closes the session of every directory, because this copy must not count.
    pub fn end_session(&self) {
        for secondary in &self.secondaries {
            secondary.end_session();
        }
    }

    /// Calls [`Secondary::set_whole`] for every directory.
    pub fn set_whole(&self) {
        for secondary in &self.secondaries {
            secondary.set_whole();
        }
    }

    /// Calls [`Secondary::acknowledge_on_receipt`] for every directory.
    pub fn acknowledge_on_receipt(&self, through: Option<Epoch>) {
        for secondary in &self.secondaries {
            secondary.acknowledge_on_receipt(through);
        }
    }

    /// True while the primary has a session with any directory.
    pub fn has_session(&self) -> bool {
        self.secondaries
            .iter()
            .any(|secondary| secondary.progress().session.is_some())
    }

    /// `None` unless each directory has a session.
    #[must_use]
    pub fn backup_source(&self) -> Option<BackupSource> {
        BackupSource::of(&self.secondaries)
    }

    /// True while a backup keeps sessions from beginning.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.secondaries.iter().any(Secondary::is_paused)
    }

    /// Calls [`Secondary::set_overlay`] for every directory.
    pub fn set_overlay(&self, is_wanted: bool) -> std::io::Result<()> {
        let (nested, outermost): (Vec<_>, Vec<_>) =
            self.secondaries.iter().partition(|it| it.is_nested());
        outermost
            .iter()
            .chain(&nested)
            .try_for_each(|it| it.set_overlay(is_wanted))
    }

    /// True when somebody else has ended any of the mounts.
    pub fn has_lost_mount(&self) -> bool {
        self.secondaries
            .iter()
            .any(|secondary| secondary.has_lost_mount())
    }

    /// Calls [`Secondary::take_leave`] for every directory.
    pub fn take_leave(&self) {
        let Ok(()) = side_by_side(&self.secondaries, |secondary| {
            secondary.take_leave();
            Ok::<_, std::convert::Infallible>(())
        });
    }

    /// Lets files be opened for writing until the next session. Changes are still refused.
    pub fn expect_promotion(&self) -> std::io::Result<()> {
        self.secondaries
            .iter()
            .try_for_each(Secondary::expect_promotion)
    }

    /// Stops every directory. Returns their mounts if all can be promoted in place, and unmounts otherwise.
    #[must_use]
    pub fn retain_mounts(self) -> Option<Vec<RetainedMount>> {
        self.secondaries
            .into_iter()
            .map(Secondary::retain_mount)
            .collect()
    }

    /// Stops every directory, also when one of them fails; see [`Secondary::stop`].
    pub fn stop(self) -> Result<(), UnmountError> {
        super::outermost_first(self.secondaries, Secondary::is_nested, Secondary::stop)
    }
}
