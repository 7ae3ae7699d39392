//! Sets aside local files, which no other server has, also while the copy is in sync.

use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::PathBuf;

use rustix::fs::Stat;

use super::Keeper;
use crate::copy::Foreign;
use crate::copy::apply_error::ApplyError;

impl Keeper {
    /// A keeper for one local file. It joins the set at `place` as it is, or makes it.
    pub(crate) fn for_local_file(place: PathBuf, root: BorrowedFd<'_>) -> io::Result<Keeper> {
        let mut keeper = Keeper::new(place, root, Foreign::default(), false)?;
        match keeper.open_set() {
            Ok(set) => keeper.set = set.into(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => keeper.make_set()?,
            Err(error) => return Err(error),
        }
        Ok(keeper)
    }

    /// As [`Keeper::take`], for the local file with this status.
    pub(crate) fn take_local(
        &self,
        directory: &OwnedFd,
        name: &[u8],
        stat: &Stat,
        is_shared: bool,
    ) -> Result<(), ApplyError> {
        // A file that was kept under this inode number may have had other content.
        self.forget_kept(stat)?;
        self.take(directory, name, None, is_shared)
    }
}
