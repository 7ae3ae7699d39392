//! What a directory was when its module was uninstalled. The cluster forgets which copy is newer then, so the directory keeps that, in an
//! extended attribute of its root, until a module replicates it again.

use std::os::fd::BorrowedFd;

use rustix::fs::{Mode, OFlags, XattrFlags, fsetxattr, fsync, getxattr, openat, removexattr};
use rustix::io::Errno;

use super::Copy;
use super::proc_path::ProcPath;
use crate::Epoch;

const ATTRIBUTE: &str = "trusted.sidekick.former";
const VALUE_BYTES_MAX: usize = 64;

/// The last that a server knew of its copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug, derive_more::Display)]
#[display("{epoch} {}", was.word())]
pub struct FormerCopy {
    /// The epoch of that knowledge. Epochs of a cluster go on growing when a module is installed again.
    pub epoch: Epoch,
    /// The copy, measured by the other one.
    pub was: Freshness,
}

/// A copy, measured by the other one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Freshness {
    /// It was not in the in-sync set.
    Older,
    /// Both were.
    Equal,
    /// It was the only one.
    Newer,
}

impl Freshness {
    fn word(self) -> &'static str {
        match self {
            Freshness::Older => "older",
            Freshness::Equal => "equal",
            Freshness::Newer => "newer",
        }
    }
}

impl FormerCopy {
    /// Reads what `Display` has written.
    pub fn parse(text: &str) -> Option<FormerCopy> {
        let (epoch, word) = text.split_once(' ')?;
        let all = [Freshness::Older, Freshness::Equal, Freshness::Newer];
        Some(FormerCopy {
            epoch: Epoch(epoch.parse().ok()?),
            was: all.into_iter().find(|each| each.word() == word)?,
        })
    }

    /// True when the directory of `ours` may lack writes that the other one has. The later knowledge counts, because a server that was
    /// down or cut off has an earlier one, or none.
    pub fn is_older(ours: Option<FormerCopy>, theirs: Option<FormerCopy>) -> bool {
        let epoch = |former: Option<FormerCopy>| former.map(|former| former.epoch);
        let (later, says_older) = match epoch(ours) >= epoch(theirs) {
            true => (ours, Freshness::Older),
            false => (theirs, Freshness::Newer),
        };
        later.is_some_and(|later| later.was == says_older)
    }

    pub(super) fn of(root: BorrowedFd<'_>) -> Option<FormerCopy> {
        let mut value = [0; VALUE_BYTES_MAX];
        let length = getxattr(ProcPath::of(root).as_c_str(), ATTRIBUTE, &mut value[..]).ok()?;
        FormerCopy::parse(std::str::from_utf8(&value[..length]).ok()?)
    }
}

impl Copy {
    /// What the directory was in a module that is gone; `None` once this one has used it.
    pub fn former(&self) -> Option<FormerCopy> {
        *self.former.lock()
    }

    /// Leaves a note for the next module with this directory. Durable on return.
    ///
    /// # Errors
    /// The disk failed, or the file system has no extended attributes.
    pub fn set_former(&self, former: FormerCopy) -> Result<(), Errno> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let root = openat(self.root(), c".", flags, Mode::empty())?;
        let value = former.to_string();
        fsetxattr(&root, ATTRIBUTE, value.as_bytes(), XattrFlags::empty())?;
        fsync(root)
    }

    /// Before the first change by replication, which would take the attribute to the other server.
    pub(super) fn forget_former(&self) {
        let former = self.former.lock().take();
        if former.is_some()
            && let Err(error) = removexattr(ProcPath::of(self.root()).as_c_str(), ATTRIBUTE)
        {
            tracing::warn!(module = self.module, %error, "could not remove the attribute {ATTRIBUTE} of the directory");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestCopy;

    #[test]
    fn the_later_knowledge_says_which_copy_is_older() {
        let table = [
            ("", "", false),
            ("8 equal", "8 equal", false),
            ("8 older", "8 newer", true),
            ("8 newer", "8 older", false),
            // One server was down, or is.
            ("8 older", "", true),
            ("", "8 newer", true),
            ("", "8 equal", false),
            // One server was cut off, or has missed a whole installation.
            ("5 equal", "8 newer", true),
            ("5 newer", "8 newer", true),
            ("8 newer", "5 newer", false),
            ("5 older", "8 equal", false),
        ];
        for (ours, theirs, expected) in table {
            let is_older = FormerCopy::is_older(FormerCopy::parse(ours), FormerCopy::parse(theirs));
            assert_eq!(is_older, expected, "{ours:?} beside {theirs:?}");
        }
    }

    #[test]
    #[ignore = "needs trusted extended attributes"]
    fn a_directory_keeps_its_note_until_it_is_replicated_again() {
        let (copy, former) = (TestCopy::new(), FormerCopy::parse("8 newer").unwrap());
        needs::made(copy.copy.set_former(former), "trusted extended attributes");
        let copy = copy.reopened();
        assert_eq!(copy.copy.former(), Some(former));
        copy.copy.persist_epoch(Epoch(9)).unwrap();
        assert_eq!(copy.reopened().copy.former(), None);
    }
}
