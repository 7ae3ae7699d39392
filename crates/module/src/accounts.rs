//! The accounts that own the files of a module.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

/// The two kinds of account. Groups sort first, because a new user needs its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Kind {
    /// An entry of `/etc/group`.
    Group,
    /// An entry of `/etc/passwd`.
    User,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Kind::Group => "group",
            Kind::User => "user",
        })
    }
}

/// Accounts by name.
pub type Names = BTreeSet<(Kind, String)>;
