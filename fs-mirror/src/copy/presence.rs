//! Checks that an open copy is still there. Its disk may have been unmounted, or its directory replaced, while the module was stopped.

use std::ops::ControlFlow;
use std::os::fd::AsFd as _;
use std::path::Path;
use std::time::Instant;

use rustix::fs::{AtFlags, CWD, FileType, Stat, StatxFlags, fstat, makedev, statx};
use rustix::io::Errno;

use super::identity::CopyIdentity;
use super::walk::ReplicatedTree;
use super::{Copy, CopyConfig, OpenError, another_directory, canonical, mount_table, open_root};
use crate::Epoch;

/// What a copy contains, apart from its local files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Presence {
    /// It contains more than directories.
    pub has_files: bool,
    /// It was changed while replication did not use it. `None`: there was no search, or it timed out.
    pub is_modified: Option<bool>,
    /// The same for all but directories. Removing files changes only directories.
    pub has_modified_files: Option<bool>,
}

impl Copy {
    /// Reads the directory that a promotion would use now, and searches it for changes until `search_until`. Writes nothing.
    ///
    /// # Errors
    /// The path no longer leads to this copy, or the copy cannot be read.
    pub fn presence(
        &self,
        config: &CopyConfig,
        search_until: Option<Instant>,
    ) -> Result<Presence, OpenError> {
        let reopened;
        let mut tree = self.tree();
        // Our own mount pins the directory, and must not get a request from this process.
        if !mount_table::is_mirror(self.outermost()) && !self.is_at_its_path() {
            let directory = canonical(&config.directory)?;
            reopened = open_root(&directory)?;
            tree.root = reopened.as_fd();
            let was_used = self.epoch() > Epoch(0);
            if let Some(found) = CopyIdentity::mismatch(tree.root, &config.state_dir, was_used)? {
                return Err(another_directory(found, directory, self.module.clone()));
            }
        }
        let unreadable = |errno: Errno| OpenError::io("read", &self.directory)(errno);
        let mut presence = Presence {
            has_files: any(tree, is_file).map_err(unreadable)?,
            is_modified: None,
            has_modified_files: None,
        };
        if let Some(until) = search_until {
            self.search(tree, until, &mut presence)
                .map_err(unreadable)?;
        }
        Ok(presence)
    }

    /// Like [`Copy::is_in_place`], but also safe and true if the agent mounts the directory at this moment.
    fn is_at_its_path(&self) -> bool {
        let found = statx(
            CWD,
            &self.directory,
            AtFlags::STATX_DONT_SYNC,
            StatxFlags::INO,
        );
        let found = found.map(|it| (makedev(it.stx_dev_major, it.stx_dev_minor), it.stx_ino));
        let is_same = fstat(self.root()).is_ok_and(|ours| found == Ok((ours.st_dev, ours.st_ino)));
        is_same || mount_table::is_mirror(self.outermost())
    }

    fn search(
        &self,
        tree: ReplicatedTree<'_>,
        until: Instant,
        found: &mut Presence,
    ) -> Result<(), Errno> {
        let foreign = self.custody.foreign_now();
        let (mut is_modified, mut is_late) = (foreign.is_foreign(&fstat(tree.root)?), false);
        let has_modified_file = any(tree, |stat| {
            let is_foreign = foreign.is_foreign(stat);
            is_modified |= is_foreign;
            is_late = Instant::now() >= until;
            is_late || is_foreign && is_file(stat)
        })?;
        found.has_modified_files = (!is_late).then_some(has_modified_file);
        found.is_modified = (is_modified || !is_late).then_some(is_modified);
        Ok(())
    }
}

/// True when a directory that is not replicated yet can be read, and contains more than directories.
pub fn has_files(directory: &Path) -> bool {
    let root = canonical(directory).and_then(|directory| open_root(&directory));
    root.is_ok_and(|root| {
        let (root, border) = (root.as_fd(), None);
        any(ReplicatedTree { root, border }, is_file) == Ok(true)
    })
}

fn is_file(stat: &Stat) -> bool {
    !FileType::from_raw_mode(stat.st_mode).is_dir()
}

fn any(tree: ReplicatedTree<'_>, mut matches: impl FnMut(&Stat) -> bool) -> Result<bool, Errno> {
    let walked = tree.walk(b"", |_, stat| match matches(stat) {
        true => ControlFlow::Break(()),
        false => ControlFlow::Continue(()),
    })?;
    Ok(walked.is_break())
}
