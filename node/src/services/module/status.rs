//! The verbs that tell how a module is: `state`, `list`, `explain`, `log`, `note` and `ask`.

pub(super) mod ask;
pub(crate) mod explain;
pub(crate) mod log;
pub(super) mod note;
mod resync_progress;
pub(crate) mod state;
