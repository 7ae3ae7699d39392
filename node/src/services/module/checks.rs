//! The verbs about checkers and failover rules: `checkers`, `resources`, `rules`, `set`, `errd` and `failures`.

pub(super) mod checkers;
pub(super) mod errd;
pub(super) mod resources;
