//! `skcli apply`

use super::values::{member_name, seconds};
use clap::Args;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct Apply {
    /// Servers, tie-breaker and modules, as YAML, or as TOML if the name ends in .toml
    pub(crate) file: PathBuf,
    /// The file with the secret that all machines share, such as one from `openssl rand -hex 32` [default: the variable SIDEKICK_SECRET]
    #[arg(long, value_name = "FILE")]
    pub(crate) secret_file: Option<PathBuf>,
    /// Which machine of the file this is [default: the one whose address it has]
    #[arg(long, value_name = "NAME", value_parser = member_name)]
    pub(crate) server: Option<String>,
    /// Time to wait for unreachable machines and for modules to start
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = seconds)]
    pub(crate) wait: u64,
    /// Show the differences from the file, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}
