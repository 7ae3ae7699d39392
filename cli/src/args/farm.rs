//! `skcli farm ...` and `skcli node ...`

use super::calling::Calling;
use super::module::MaybeNamed;
use super::values::{member_name, module_name, seconds};
use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub(crate) enum FarmVerb {
    /// The share of each server, its connections and packets, and the age of its lease
    State(MaybeNamed),
    /// Which server answers a client, and why
    Explain(Explain),
    /// For scripts of a module with scriptcontrol="on": this server takes new clients, or none
    Traffic(TrafficSwitch),
}

#[derive(Debug, Subcommand)]
pub(crate) enum NodeVerb {
    /// Give the new clients of all farms to the other servers; open connections go on
    Drain(Drain),
    /// Take a server out of service and release its directories, or return it
    Maintenance(super::maintenance::ServerMaintenance),
}

#[derive(Debug, Args)]
pub(crate) struct Explain {
    /// The client, such as 10.0.0.7, 10.0.0.7:51000 or `[fd00::7]:51000`
    #[arg(value_name = "CLIENT[:PORT]")]
    pub(crate) client: String,
    /// Name of the module [default: all farms]
    #[arg(short = 'm', long, value_parser = module_name)]
    pub(crate) module: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct TrafficSwitch {
    /// close: open connections go on
    #[arg(value_parser = ["open", "close"])]
    pub(crate) switch: String,
    #[command(flatten)]
    pub(crate) name: Calling,
    /// Say what would be done and what it risks, do nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Drain {
    /// The server [default: the one that answers]
    #[arg(value_parser = member_name)]
    pub(crate) server: Option<String>,
    /// Let it take new clients again
    #[arg(long)]
    pub(crate) undo: bool,
    /// Wait until its last connection has ended, at most so many seconds
    #[arg(long, value_name = "SECONDS", value_parser = seconds, conflicts_with = "undo")]
    pub(crate) wait: Option<u64>,
    /// Say what would be done and what it risks, do nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}
