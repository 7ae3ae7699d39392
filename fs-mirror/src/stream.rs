//! What both ends of the mirror stream share: [`change`] is one change of the tree, [`wire`] says how it looks in a frame, [`link`] carries
//! frames over TLS.

pub mod change;
pub mod link;
pub(crate) mod notice;
pub(crate) mod outbox;
pub(crate) mod probe;
pub mod stats;
pub mod wire;

use std::time::Duration;

/// Bytes shipped and not acknowledged; a request that would exceed it waits in `reserve`. Requests that passed `reserve`
/// at the same moment may exceed it by what they ship.
pub const IN_FLIGHT_BYTES_MAX: usize = 64 << 20;
/// The same for the number of changes.
pub const IN_FLIGHT_FRAMES_MAX: usize = 64 << 10;
/// A link on which nothing was sent for so long carries a ping.
pub const PING_AFTER: Duration = Duration::from_millis(150);
/// The time between two pings of a primary that has nothing to send. The secondary bears three times as much silence.
pub(crate) const PING_AT_REST: Duration = Duration::from_millis(900);
/// The same for the pongs of a secondary, by which the primary judges the link.
pub(crate) const PONG_AT_REST: Duration = Duration::from_millis(300);
