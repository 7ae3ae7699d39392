//! The verbs about the two copies of a mirror module: `verify`, `resync` and `diverged`.

pub(crate) mod discard;
pub(crate) mod diverged;
pub(crate) mod verify;
