//! The number of one primary's tenure.

/// Grows with every change of the primary or of the in-sync set. A copy refuses everything with an older epoch.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, derive_more::Display,
)]
pub struct Epoch(pub u64);
