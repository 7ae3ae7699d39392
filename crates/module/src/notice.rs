//! Words of a configuration that are understood but have no effect here.

use crate::position::Position;
use serde::Serialize;

/// A remark of `module check` on a configuration that is accepted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, derive_more::Display)]
#[display("line {}, column {}: {text}", at.line, at.column)]
pub struct Notice {
    /// Where it stands.
    pub at: Position,
    /// Names a word without the expected effect, and the reason.
    pub text: String,
}
