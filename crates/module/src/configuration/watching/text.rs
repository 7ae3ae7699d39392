//! Rules in their own language: what is printed here means the same when it is read again.

use super::{Action, Condition, Operand, ResourceState, Which};
use std::fmt::{self, Display, Formatter};

impl Display for Condition {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Condition::Equal(left, right) => write!(f, "{left} == {right}"),
            Condition::Different(left, right) => write!(f, "{left} != {right}"),
            Condition::Not(inner) => write!(f, "!({inner})"),
            Condition::And(left, right) => {
                let is_loose = |side: &Condition| matches!(side, Condition::Or(..));
                let is_right = matches!(**right, Condition::And(..));
                Side(left, is_loose(left)).fmt(f)?;
                write!(f, " && ")?;
                Side(right, is_loose(right) || is_right).fmt(f)
            }
            Condition::Or(left, right) => {
                write!(f, "{left} || ")?;
                Side(right, matches!(**right, Condition::Or(..))).fmt(f)
            }
        }
    }
}

/// One side of `&&` or `||`, in parentheses where it would be read in another order without them.
struct Side<'a>(&'a Condition, bool);

impl Display for Side<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Side(condition, true) => write!(f, "({condition})"),
            Side(condition, false) => write!(f, "{condition}"),
        }
    }
}

impl Display for Operand {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Operand::State(state) => write!(f, "{state}"),
            Operand::Resource {
                is_remote,
                class,
                which,
            } => {
                let scope = if *is_remote { "remote." } else { "" };
                write!(f, "{scope}{class}.{which}")
            }
        }
    }
}

impl Display for Which {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Which::One(id) => id,
            Which::Any => "?",
            Which::All => "*",
        })
    }
}

impl Display for ResourceState {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ResourceState::Init => "init",
            ResourceState::Up => "up",
            ResourceState::Down => "down",
            ResourceState::Unknown => "unknown",
        })
    }
}

impl Display for Action {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Action::Restart => write!(f, "restart()"),
            Action::StopStart => write!(f, "stopstart()"),
            Action::Wait => write!(f, "wait()"),
            Action::Stop => write!(f, "stop()"),
            Action::Swap => write!(f, "swap()"),
            // Only <proc> has these; the language of rules has no words for them.
            Action::Handler(program) => write!(f, "run {program}"),
            Action::RestartServices(names) => write!(f, "restart {}", names.join(", ")),
        }
    }
}
