//! The options that lead to another cluster, and the verbs `context` and `support`.

use std::path::PathBuf;

use clap::Subcommand;

#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Destination {
    /// Connect to the console at this address, such as https://s1:9454, instead of the daemon of this machine
    #[arg(long, global = true, value_name = "URL")]
    pub(crate) host: Option<String>,
    /// With --host: the authority of the console's certificate, in PEM
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) ca_file: Option<PathBuf>,
    /// With --host: the SHA-256 fingerprint of that certificate, instead of --ca-file
    #[arg(long, global = true, value_name = "HEX")]
    pub(crate) fingerprint: Option<String>,
    /// With --host: the file with the token, or - for standard input [default: SIDEKICK_TOKEN]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,
    /// Connect to the console of this context
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) context: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ContextVerb {
    /// Save --host with its certificate and token under a name
    Add {
        /// A new name
        name: String,
    },
    /// Make this context the default destination
    Use {
        /// The context
        #[arg(required_unless_present = "none")]
        name: Option<String>,
        /// Use the daemon of this machine again
        #[arg(long, conflicts_with = "name")]
        none: bool,
    },
    /// List the contexts, and mark the current one
    List,
    /// Remove a context; its token stays valid
    Remove {
        /// The context
        name: String,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Support {
    /// The new zip archive [default: sidekick-support-TIME.zip]
    pub(crate) file: Option<PathBuf>,
    /// Replace host names, user names and addresses with aliases
    #[arg(long)]
    pub(crate) hide_names: bool,
}
