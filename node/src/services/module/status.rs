//! The verbs that tell how a module is: `state`, `list`, `explain`, `log` and `ask`.

pub(super) mod ask;
pub(crate) mod explain;
pub(crate) mod log;
mod resync_progress;
pub(crate) mod state;
