//! The administration API between `sknode` and the people and programs that manage it, and the calls between servers.
//!
//! The messages are generated from `proto/`. [`rights`] says who may make which call.

pub mod alerts;
pub mod health;
pub mod plan;
pub mod refusal;
pub mod release;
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

impl v1::ProtectRequest {
    /// The arguments of `skcli` that make this request.
    pub fn command(&self) -> Vec<&str> {
        use std::slice::from_ref;
        let options = [
            ("--vm", from_ref(&self.vm)),
            ("--compose", &self.compose),
            ("--address", from_ref(&self.address)),
            ("--name", from_ref(&self.module)),
            ("--standby", from_ref(&self.standby)),
            ("--servers", &self.servers),
            ("--dir", &self.directories),
            ("--file", &self.files),
            ("--local", &self.local),
            ("--without", &self.without),
            ("--test", from_ref(&self.test)),
            ("--expect", from_ref(&self.expect)),
        ];
        let options = options.into_iter().flat_map(|(name, values)| {
            values
                .iter()
                .filter(|it| !it.is_empty())
                .flat_map(move |it| [name, it])
        });
        let flags = [
            self.whole_server.then_some("--whole-server"),
            self.farm.then_some("--farm"),
            self.no_data.then_some("--no-data"),
            self.replace_standby.then_some("--replace-standby"),
            self.host_name.map(|it| {
                if it {
                    "--host-name=on"
                } else {
                    "--host-name=off"
                }
            }),
            self.logins
                .map(|it| if it { "--logins=on" } else { "--logins=off" }),
        ];
        ["protect"]
            .into_iter()
            .chain(self.units.iter().map(String::as_str))
            .chain(options)
            .chain(flags.into_iter().flatten())
            .collect()
    }
}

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
