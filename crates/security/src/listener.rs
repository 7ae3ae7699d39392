//! The common port and the control socket: they decide who gets in, and which part gets the connection.
//!
//! Servers use one port for everything. TLS negotiates the purpose of each connection (ALPN): gRPC goes to tonic, and the stream of a
//! mirror is handed over as a blocking socket. Strangers, who have no certificate, may connect, but they get few places and little time.

mod accept;
mod bind;
mod budget;
mod connection;
mod control;
mod dial_error;
mod dialer;
mod peer_layer;

pub use accept::{Listener, ListenerError};
pub use bind::{is_here, try_listen};
pub use connection::{ConnectionInfo, MirrorConnection};
pub use control::{ControlError, ControlSocket};
pub use dial_error::DialError;
pub use dialer::{MemberDialer, authority_at, join_channel};
pub use peer_layer::{PeerLayer, PeerLayerService};

#[cfg(test)]
mod tests;
