//! What the verbs of all services share.
//!
//! A call learns its [`caller`], finds what that one named with [`lookup`], and checks its [`preconditions`]. Then it makes a [`change`] of
//! the cluster state, or another server runs it: [`forward`] gets it there, and [`dedup`] lets it run once. A failure is a [`refusal`].

pub(super) mod agents;
pub(super) mod arguments;
pub(super) mod caller;
pub(super) mod change;
pub(super) mod dedup;
pub(super) mod disk_threads;
pub(super) mod facts;
pub(super) mod forward;
pub(super) mod lookup;
pub(super) mod preconditions;
pub(super) mod refusal;
pub(super) mod task;
