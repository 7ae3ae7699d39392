//! The accounts that own the files of a module.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The two kinds of account. Groups sort first, because a new user needs its group.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, derive_more::Display,
)]
#[display(rename_all = "lowercase")]
pub enum Kind {
    /// An entry of `/etc/group`.
    Group,
    /// An entry of `/etc/passwd`.
    User,
}

/// Accounts by name.
pub type Names = BTreeSet<(Kind, String)>;
