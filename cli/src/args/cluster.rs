//! `skcli cluster ...`

use super::import::Import;
use super::tiebreaker::{Takeover, TiebreakerVerb};
use super::values::{member_name, module_name, seconds};
use clap::{Args, Subcommand, ValueEnum};

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterVerb {
    /// Create a cluster with this server as its first member
    Init(Init),
    /// Print a one-time token with which one server or witness may join
    Token(Token),
    /// Join the cluster of the member at ADDRESS
    Join(Join),
    /// Show the commands that create the cluster of a SafeKit cluster.xml; on its first server, create it
    Import(Import),
    /// Remove this server from its cluster permanently; replicated files are kept
    Leave(Leave),
    /// Remove a member that is permanently lost
    Remove(Remove),
    /// Renew this member's certificate now. It is renewed automatically after two thirds of its lifetime
    Renew(Renew),
    /// Change the name or addresses of a member; it also listens on the old addresses until it restarts
    Set(Set),
    /// Manage the tie-breaker, which decides which server continues when a pair loses contact
    #[command(subcommand)]
    Tiebreaker(TiebreakerVerb),
    /// Declare the other server powered off, and continue alone. Refused while it is reachable
    Takeover(Takeover),
    /// Run a rolling upgrade to the installed version, with a switchover before each restart
    Upgrade(super::upgrade::Upgrade),
    /// Change the lease profile, by restarting the daemons one after the other
    Lease(super::maintenance::SetLease),
    /// Show the members, the Raft leader, the quorum and the heartbeats
    #[command(name = "status", visible_alias = "state")]
    State,
    /// Show the load of each server, now and after the loss of another one, and any lack of capacity
    Plan,
    /// Check now whether the other server could take over each module; exit code 7 if not
    Check,
    /// Accept a finding of the check, or an alert about diverged writes: it stays listed, but no longer affects health
    Accept(Accept),
    /// Show the events of the cluster, newest last
    Events(Events),
}

#[derive(Debug, Args)]
pub(crate) struct Init {
    /// Name of the cluster
    #[arg(value_parser = member_name)]
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) me: Me,
    /// Time to detect a lost server: fast 0.5 s, default 1.5 s, wide 10 s
    #[arg(long, visible_alias = "profile", value_enum, default_value = "default")]
    pub(crate) lease: Lease,
    /// Show the plan and its risks, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Token {
    /// The token is for a witness, which can only vote
    #[arg(long)]
    pub(crate) witness: bool,
    /// That witness may also install modules and change the cluster, so root there controls the servers
    #[arg(long, requires = "witness")]
    pub(crate) trusted: bool,
    /// The default. Scripts for release 0.4 name it.
    #[arg(long, requires = "witness", conflicts_with = "trusted", hide = true)]
    pub(crate) restricted: bool,
    /// Lifetime of the token, such as 15m
    #[arg(long, value_name = "TIME", value_parser = seconds, default_value = "15m")]
    pub(crate) valid: u64,
    /// Show the plan and its risks, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Join {
    /// Name or address of any member; the port is 9453 unless you write HOST:PORT
    pub(crate) address: String,
    /// From `skcli cluster token` on a member
    pub(crate) token: String,
    /// Name of this server [default: its host name]
    #[arg(long, value_name = "NAME", value_parser = member_name)]
    pub(crate) server: Option<String>,
    /// Host name or address of this server, once per LAN, in the same order on all servers [default: the address from which it reaches
    /// that member, port 9453]
    #[arg(long = "address", value_name = "HOST[:PORT]", value_delimiter = ',')]
    pub(crate) addresses: Vec<String>,
    /// Replace this permanently lost member; its copies are rebuilt on this server
    #[arg(long, value_name = "NAME", value_parser = member_name)]
    pub(crate) replaces: Option<String>,
    /// Continue even if that member had the only copy in sync
    #[arg(long, requires = "replaces")]
    pub(crate) accept_loss: bool,
    /// Show the plan and its risks, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Leave {
    /// Leave without contacting the cluster, which has removed this server or has no quorum
    #[arg(long)]
    pub(crate) alone: bool,
    #[command(flatten)]
    pub(crate) sure: Sure,
}

#[derive(Debug, Args)]
pub(crate) struct Remove {
    /// Name of the member
    #[arg(value_parser = member_name)]
    pub(crate) member: String,
    /// Continue even if it has the only copy in sync
    #[arg(long)]
    pub(crate) accept_loss: bool,
    #[command(flatten)]
    pub(crate) sure: Sure,
}

#[derive(Debug, Args)]
pub(crate) struct Renew {
    /// Show the plan and its risks, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
#[command(group(clap::ArgGroup::new("what").required(true).multiple(true)))]
pub(crate) struct Set {
    /// Name of the member
    #[arg(value_parser = member_name)]
    pub(crate) member: String,
    /// The new name
    #[arg(long, value_name = "NAME", value_parser = member_name, group = "what")]
    pub(crate) name: Option<String>,
    /// The new host name or address, once per LAN, in the same order on all servers
    #[arg(
        long = "address",
        value_name = "HOST[:PORT]",
        value_delimiter = ',',
        group = "what"
    )]
    pub(crate) addresses: Vec<String>,
    /// Show the plan and its risks, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Accept {
    /// The finding, as `skcli cluster check` names it
    pub(crate) id: String,
    /// Reason for accepting it; recorded with your name
    #[arg(long, value_name = "TEXT", required_unless_present = "revoke")]
    pub(crate) reason: Option<String>,
    /// Revoke the acceptance
    #[arg(long, conflicts_with = "reason")]
    pub(crate) revoke: bool,
    /// Show the plan and its risks, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Events {
    /// Show only the events of this module
    #[arg(short = 'm', long, value_name = "NAME", value_parser = module_name)]
    pub(crate) module: Option<String>,
    /// Number of events to show
    #[arg(short = 'n', long, value_name = "COUNT", default_value_t = 50)]
    pub(crate) newest: u64,
    /// Keep printing new events
    #[arg(short = 'f', long)]
    pub(crate) follow: bool,
}

/// Name and addresses of the server that the command is typed on.
#[derive(Debug, Args)]
pub(crate) struct Me {
    /// Name of this server [default: its host name]
    #[arg(long, value_name = "NAME", value_parser = member_name)]
    pub(crate) server: Option<String>,
    /// Host name or address of this server, once per LAN, in the same order on all servers
    #[arg(
        long = "address",
        value_name = "HOST[:PORT]",
        required = true,
        value_delimiter = ','
    )]
    pub(crate) addresses: Vec<String>,
}

/// A change that cannot be undone.
#[derive(Debug, Args)]
pub(crate) struct Sure {
    /// Skip the confirmation
    #[arg(short = 'y', long)]
    pub(crate) yes: bool,
    /// Show the plan and its risks, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Lease {
    /// 1.5 s
    Default,
    /// 0.5 s
    Fast,
    /// 10 s
    Wide,
}
