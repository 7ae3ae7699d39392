//! `skcli cluster import`

use super::values::member_name;
use clap::Args;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct Import {
    /// The cluster.xml
    pub(crate) file: PathBuf,
    /// Name of the new cluster, which SafeKit does not have
    #[arg(long, value_name = "NAME", value_parser = member_name, default_value = "cluster")]
    pub(crate) name: String,
    /// Show the plan and its risks, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}
