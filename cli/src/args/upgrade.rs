//! `skcli cluster upgrade`

use super::values::seconds;
use clap::Args;

#[derive(Debug, Args)]
pub(crate) struct Upgrade {
    /// Reboot each machine, as for a new kernel
    #[arg(long)]
    pub(crate) reboot: bool,
    /// Give each server its primary roles back after its restart
    #[arg(long)]
    pub(crate) back: bool,
    /// Also restart members that already run the installed version
    #[arg(long)]
    pub(crate) all: bool,
    /// Continue although a module pauses while its only server or the only voter restarts
    #[arg(long)]
    pub(crate) accept_pause: bool,
    /// How long the modules of a member must stay ready before the next member restarts
    #[arg(long, value_name = "TIME", value_parser = seconds, default_value = "30s")]
    pub(crate) settle: u64,
    /// How long one step may take, such as a drain, a reboot or a resync
    #[arg(long, value_name = "TIME", value_parser = seconds, default_value = "5m")]
    pub(crate) timeout: u64,
    /// Stop the upgrade after the current member, or dismiss a failed one
    #[arg(long, conflicts_with_all = ["reboot", "back", "all", "accept_pause"])]
    pub(crate) abort: bool,
    /// Only show the progress of the last upgrade, until it finishes
    #[arg(long, conflicts_with_all = ["reboot", "back", "all", "accept_pause", "abort", "dry_run"])]
    pub(crate) follow: bool,
    /// Show the order, the versions and the pauses, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}
