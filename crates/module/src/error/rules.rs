//! The mistakes in the text of `<failover>`.

use super::{Allowed, DidYouMean, Shown};

/// The kind of mistake in a rule.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RuleProblem {
    /// Something else belongs there.
    #[error(
        "expected {expected}, found {}; a rule is LABEL: if (CONDITION) then ACTION();",
        Shown(found)
    )]
    Unexpected {
        /// What belongs there.
        expected: &'static str,
        /// What stands there.
        found: String,
    },
    /// A word outside a closed list.
    #[error("unknown {what} \"{}\"; {}", Shown(word), Allowed { words: allowed, nearest: *nearest })]
    Word {
        /// The kind of word.
        what: &'static str,
        /// The word found.
        word: String,
        /// The words that may stand there.
        allowed: Vec<&'static str>,
        /// The allowed word that was probably meant.
        nearest: Option<&'static str>,
    },
    /// A resource or a state where a condition belongs.
    #[error(
        "{} alone is not a condition: compare a resource with up or down, such as {} == down",
        Shown(found),
        Shown(example)
    )]
    NotCompared {
        /// The resource or state.
        found: String,
        /// A resource for the example.
        example: String,
    },
    /// `up == down`.
    #[error("this compares two states, which never changes: compare a resource with a state")]
    Constant,
    /// `(A) == (B)`.
    #[error(
        "conditions cannot be compared: write (A && B) || (!A && !B) for A == B, and (A && !B) || (!A && B) for A != B"
    )]
    Conditions,
    /// No checker has this resource.
    #[error("no checker provides {}{}{}", Shown(name), Known(known), DidYouMean(nearest.as_deref()))]
    NoResource {
        /// `CLASS.ID`
        name: String,
        /// The resource that was probably meant.
        nearest: Option<String>,
        /// The resources that exist.
        known: Vec<String>,
    },
    /// `--Lua Rules`
    #[error(
        "rules in Lua are not supported: write {}",
        equivalent.as_deref().unwrap_or("LABEL: if (CLASS.ID == down) then ACTION(); for each")
    )]
    Lua {
        /// The same in the language of rules, where it is simple.
        equivalent: Option<String>,
    },
}

/// Resources that an error lists.
const KNOWN_MAX: usize = 10;

struct Known<'a>(&'a [String]);

impl std::fmt::Display for Known<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let more = if self.0.len() > KNOWN_MAX {
            ", ..."
        } else {
            ""
        };
        let shown = &self.0[..self.0.len().min(KNOWN_MAX)];
        if shown.is_empty() {
            write!(f, "; this module has no checkers")
        } else {
            write!(f, "; there are {}{more}", shown.join(", "))
        }
    }
}
