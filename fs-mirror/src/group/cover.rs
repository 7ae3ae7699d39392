//! The covers of all directories of a module.

use super::copy::CopyGroup;
use crate::mount::{Cover, MountError};

/// The path of each directory leads to its mirror or to an error, never to the bare directory. The covers stay when this is dropped, until
/// [`crate::mount::uncover`] removes them.
#[derive(Debug)]
pub struct CoverGroup(Vec<Cover>);

impl CoverGroup {
    /// Covers every directory that is not covered yet. `None` when a path leads neither to a cover nor to its copy.
    ///
    /// # Errors
    /// See [`MountError`].
    pub fn over(copies: &CopyGroup) -> Result<Option<CoverGroup>, MountError> {
        if copies
            .copies
            .iter()
            .any(|copy| copy.is_nested() && !copy.is_in_place())
        {
            return Ok(None);
        }
        let covers = copies.outermost().map(|copy| Cover::over(copy));
        Ok(covers.collect::<Result<Option<_>, _>>()?.map(CoverGroup))
    }

    /// Takes over the `added` covers, and forgets those of directories that `copies` lacks.
    pub fn regroup(&mut self, copies: &CopyGroup, added: CoverGroup) {
        self.0
            .retain(|cover| copies.outermost().any(|copy| cover.is_of(copy)));
        self.0.extend(added.0);
    }

    /// True when a mirror is still mounted over one of them, which then cannot come off.
    pub fn is_below_mirror(&self) -> bool {
        self.0.iter().any(Cover::is_below_mirror)
    }

    /// True when every path leads to its cover. To be called while no mirror is mounted.
    pub fn is_in_place(&self) -> bool {
        self.0.iter().all(Cover::is_in_place)
    }
}
