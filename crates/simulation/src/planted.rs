//! Planted bugs: a check that exploration and simulation find known bugs.

mod bug;
mod keeper;
pub mod table;

#[cfg(test)]
mod tests;

pub use bug::Bug;
pub(crate) use keeper::{Keeper, creates};
