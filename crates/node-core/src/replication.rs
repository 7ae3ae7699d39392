//! Decides about the stream from a primary to its secondary, and about the disks below it.
//!
//! * [`peer_sync`] says what a primary does about its peer, [`peer_stream`] when it dials, and [`redial`] how soon it dials again;
//! * [`resync_progress`] says how far the peer is, in figures that never go back;
//! * `amounts` writes numbers of bytes for people;
//! * [`sync_window`] says when a module with `syncat` has a secondary;
//! * [`hung_state`] says whether the daemon ends when its state directory hangs, and [`hung_calls`] when one call to a copy has hung.

pub mod amounts;
pub mod hung_calls;
pub mod hung_state;
pub mod peer_stream;
pub mod peer_sync;
pub mod redial;
pub mod resync_progress;
pub mod sync_window;
