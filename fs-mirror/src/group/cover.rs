//! The covers of all directories of a module.

use super::copy::CopyGroup;
use crate::mount::{Cover, MountError};

/// Until this is dropped, the path of each directory leads to its mirror or to an error, never to the bare directory. To be dropped
/// after the mirrors have come off.
#[derive(Debug)]
pub struct CoverGroup(Vec<Cover>);

impl CoverGroup {
    /// Covers every directory, or none.
    ///
    /// # Errors
    /// See [`MountError`].
    pub fn over(copies: &CopyGroup) -> Result<CoverGroup, MountError> {
        let each = copies.copies.iter();
        let covers = each.map(|copy| Cover::over(copy.directory()));
        covers.collect::<Result<_, _>>().map(CoverGroup)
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
