//! The verbs of `skcli console`.

use std::path::PathBuf;

use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum ConsoleVerb {
    /// Print a link that creates an administrator or resets a password; it works once, for 15 minutes
    Open(Open),
    /// Print the certificate of the consoles, or install your own on all servers
    Certificate(Certificate),
    /// Switch read-only mode on or off for all consoles
    Set(Set),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Open {
    /// The port at which skconsole listens
    #[arg(long, default_value_t = 9454)]
    pub(crate) port: u16,
    /// Show the plan and its risks, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Certificate {
    /// Your certificate in PEM, followed by those of its issuers
    #[arg(requires = "key")]
    pub(crate) chain: Option<PathBuf>,
    /// Its private key in PEM, without a passphrase
    pub(crate) key: Option<PathBuf>,
    /// Return to a certificate that the cluster issues
    #[arg(long, conflicts_with = "chain")]
    pub(crate) reset: bool,
    /// Additional host names and addresses for the cluster's certificate, replacing the previous list; '' for none
    #[arg(long, value_delimiter = ',', conflicts_with = "chain")]
    pub(crate) names: Vec<String>,
    /// Show the plan and its risks, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Set {
    /// Whether the page and the REST API may change anything
    #[arg(long, value_parser = ["on", "off"])]
    pub(crate) changes: String,
    /// Show the plan and its risks, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}
