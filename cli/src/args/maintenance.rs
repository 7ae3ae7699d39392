//! `skcli module maintenance`, `node maintenance`, `module adopt`, `module backup` and `cluster lease`

use super::cluster::Lease;
use super::module::Change;
use super::values::{member_name, seconds};
use clap::Args;

#[derive(Debug, Args)]
pub(crate) struct Switch {
    /// Start or end the maintenance
    #[arg(value_parser = ["on", "off"])]
    pub(crate) switch: String,
    /// Reason to show in the status and the events
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: Option<String>,
    /// How long each step may take
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "10m")]
    pub(crate) wait: u64,
}

#[derive(Debug, Args)]
pub(crate) struct ModuleMaintenance {
    #[command(flatten)]
    pub(crate) switch: Switch,
    #[command(flatten)]
    pub(crate) change: Change,
    /// End it automatically after this time, such as 30m or 2h
    #[arg(long = "for", value_name = "TIME", value_parser = with_unit)]
    pub(crate) duration: Option<u64>,
}

#[derive(Debug, Args)]
pub(crate) struct ServerMaintenance {
    #[command(flatten)]
    pub(crate) switch: Switch,
    /// The server [default: this one]
    #[arg(value_parser = member_name)]
    pub(crate) server: Option<String>,
    /// Show the plan and its risks, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Adopt {
    #[command(flatten)]
    pub(crate) change: Change,
    /// The server with the directory [default: this one]
    #[arg(long, value_name = "NAME", value_parser = member_name)]
    pub(crate) server: Option<String>,
    /// Serve these files although they differ from the other copy, as after a restore
    #[arg(long)]
    pub(crate) accept_differences: bool,
}

#[derive(Debug, Args)]
pub(crate) struct FinishUpdate {
    #[command(flatten)]
    pub(crate) change: Change,
    /// The version that the data has, if the former primary was lost during its own update; can be repeated
    #[arg(long, value_name = "PACKAGE=VERSION", value_parser = package_version)]
    pub(crate) data_version: Vec<(String, String)>,
}

fn package_version(text: &str) -> Result<(String, String), &'static str> {
    let (package, version) = text
        .split_once('=')
        .ok_or("expected PACKAGE=VERSION, such as shop=2.1")?;
    Ok((package.to_owned(), version.to_owned()))
}

#[derive(Debug, Args)]
pub(crate) struct Backup {
    #[command(flatten)]
    pub(crate) change: Change,
    /// Run the command at these times instead of now, such as "0 2 * * *"; none removes the schedule
    #[arg(long, value_name = "CRON")]
    pub(crate) schedule: Option<String>,
    /// Terminate the command after this time [default: 4h]
    #[arg(long, value_name = "TIME", value_parser = duration, requires = "command")]
    pub(crate) timeout: Option<u64>,
    /// Keep the standby's disks unchanged even with reflinks, for LVM, ZFS or Btrfs snapshots
    #[arg(long, requires = "command")]
    pub(crate) pause_replication: bool,
    /// Show the schedule, the last result and its output
    #[arg(long, conflicts_with_all = ["command", "schedule", "cancel", "dry_run"])]
    pub(crate) show: bool,
    /// Cancel the running backup, or dismiss a failed one
    #[arg(long, conflicts_with_all = ["command", "schedule"])]
    pub(crate) cancel: bool,
    /// The program and its arguments. It runs as root on the standby [default: the scheduled command]
    #[arg(last = true)]
    pub(crate) command: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct SetLease {
    /// The new profile
    #[arg(value_enum)]
    pub(crate) profile: Lease,
    /// Give each server its primary roles back after its restart
    #[arg(long)]
    pub(crate) back: bool,
    /// Continue although a module pauses while its only server or the only voter restarts
    #[arg(long)]
    pub(crate) accept_pause: bool,
    /// How long the modules of a member must stay ready before the next member restarts
    #[arg(long, value_name = "TIME", value_parser = seconds, default_value = "30s")]
    pub(crate) settle: u64,
    /// How long one step may take
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "5m")]
    pub(crate) timeout: u64,
    /// Show the order and the pauses, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// In a request, 0 would mean the default.
fn duration(text: &str) -> Result<u64, String> {
    Some(seconds(text)?)
        .filter(|it| *it > 0)
        .ok_or_else(|| "expected at least 1s".to_owned())
}

/// `--for 2` would start the application in the middle of the work.
fn with_unit(text: &str) -> Result<u64, String> {
    match text.ends_with(['s', 'm', 'h', 'd']) {
        true => duration(text),
        false => Err("expected a unit, as in 90m or 2h".to_owned()),
    }
}
