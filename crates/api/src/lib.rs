//! The administration API between `sknode` and the people and programs that manage it, and the calls between servers.
//!
//! The messages are generated from `proto/`. [`rights`] says who may make which call.

pub mod alerts;
pub mod features;
pub mod health;
pub mod plan;
mod released;
pub mod rights;

/// Administration, version 1.
pub mod admin {
    /// Version 1.
    pub mod v1 {
        #![allow(missing_docs, unreachable_pub, clippy::all)] // generated
        tonic::include_proto!("sidekick.admin.v1");
    }
}

/// The picture of a cluster, and who may use the console.
pub mod console {
    /// Version 1.
    pub mod v1 {
        #![allow(missing_docs, unreachable_pub, clippy::all)] // generated
        tonic::include_proto!("sidekick.console.v1");
    }
}

/// Calls between servers.
pub mod peer {
    /// Version 1.
    pub mod v1 {
        #![allow(missing_docs, unreachable_pub, clippy::all)] // generated
        tonic::include_proto!("sidekick.peer.v1");
    }
}

pub use admin::v1;

/// The `kind` of the refusal to start a mirror until an operator has chosen a copy.
pub const KIND_CHOOSE_COPY: &str = "choose_copy";
/// The `kind` of the refusal of a witness's token to a server.
pub const KIND_TOKEN_FOR_WITNESS: &str = "token_for_witness";
/// The `kind` of the refusal of a witness to serve a console.
pub const KIND_WITNESS: &str = "witness";

impl v1::ModuleState {
    /// The name of the state. These are the names of SafeKit, because operators know them.
    pub fn word(self) -> &'static str {
        match self {
            Self::Stop => "STOP",
            Self::Wait => "WAIT",
            Self::Alone => "ALONE",
            Self::Prim => "PRIM",
            Self::Second => "SECOND",
            Self::Up => "UP",
            Self::Unknown => "UNKNOWN",
        }
    }
}
