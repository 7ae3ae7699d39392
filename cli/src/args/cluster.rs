//! `skcli cluster ...`

use super::import::Import;
use super::tiebreaker::{Takeover, TiebreakerVerb};
use super::values::{member_name, module_name, seconds};
use clap::{Args, Subcommand, ValueEnum};

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterVerb {
    /// Make this server the first member of a new cluster
    Init(Init),
    /// Print a one-time token with which one server or witness may join
    Token(Token),
    /// Let this fresh server join the cluster that ADDRESS belongs to
    Join(Join),
    /// Say how the cluster of SafeKit's cluster.xml is made; on its first server, make it
    Import(Import),
    /// Make this server leave its cluster for good; replicated files stay
    Leave(Leave),
    /// Remove a member that is down and gone for good
    Remove(Remove),
    /// Give this member a new certificate now; it is renewed by itself when two thirds of its life are over
    Renew(Renew),
    /// Give a member another name or other addresses; it listens at the former ones until it starts again
    Set(Set),
    /// What decides which server of a pair goes on when they miss each other
    #[command(subcommand)]
    Tiebreaker(TiebreakerVerb),
    /// The other server is switched off: go on with this one alone; refused while the other is heard
    Takeover(Takeover),
    /// Restart the members one after the other into the program on their disks; the modules move out of the way
    Upgrade(super::upgrade::Upgrade),
    /// Change the lease profile, by restarting the daemons one after the other
    Lease(super::maintenance::SetLease),
    /// Members, who leads, who hears whom
    State,
    /// What each server carries, what it would carry after the loss of another one, and what would not suffice
    Plan,
    /// Check now whether the other server could take over each module; exit code 7 if not
    Check,
    /// Accept a finding of the check, or an alert about diverged writes: it stays in the status, but sets no sign and raises no alert
    Accept(Accept),
    /// What happened, newest last
    Events(Events),
}

#[derive(Debug, Args)]
pub(crate) struct Init {
    /// Name of the cluster
    #[arg(value_parser = member_name)]
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) me: Me,
    /// How fast a lost server is noticed: fast 0.5 s, default 1.5 s, wide 10 s
    #[arg(long, visible_alias = "profile", value_enum, default_value = "default")]
    pub(crate) lease: Lease,
    /// Say what would be done, do nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Token {
    /// The token is for a witness: a voter without modules
    #[arg(long)]
    pub(crate) witness: bool,
    /// How long it is good for, such as 15m
    #[arg(long, value_name = "TIME", value_parser = seconds, default_value = "15m")]
    pub(crate) valid: u64,
    /// Say what would be done, do nothing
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
    /// Take the place of this member, which is gone for good: its copies are made anew here
    #[arg(long, value_name = "NAME", value_parser = member_name)]
    pub(crate) replaces: Option<String>,
    /// Also where the copy of that member was the only whole one
    #[arg(long, requires = "replaces")]
    pub(crate) accept_loss: bool,
    /// Say what would be done, do nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Leave {
    /// Do not ask the cluster: it no longer knows this server, or has no majority
    #[arg(long)]
    pub(crate) alone: bool,
    #[command(flatten)]
    pub(crate) sure: Sure,
}

#[derive(Debug, Args)]
pub(crate) struct Remove {
    /// Its name
    #[arg(value_parser = member_name)]
    pub(crate) member: String,
    /// Also where its copy is the only whole one
    #[arg(long)]
    pub(crate) accept_loss: bool,
    #[command(flatten)]
    pub(crate) sure: Sure,
}

#[derive(Debug, Args)]
pub(crate) struct Renew {
    /// Say what would be done, do nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
#[command(group(clap::ArgGroup::new("what").required(true).multiple(true)))]
pub(crate) struct Set {
    /// Its name
    #[arg(value_parser = member_name)]
    pub(crate) member: String,
    /// Its name from now on
    #[arg(long, value_name = "NAME", value_parser = member_name, group = "what")]
    pub(crate) name: Option<String>,
    /// Its host name or address from now on, once per LAN, in the same order on all servers
    #[arg(
        long = "address",
        value_name = "HOST[:PORT]",
        value_delimiter = ',',
        group = "what"
    )]
    pub(crate) addresses: Vec<String>,
    /// Say what would be done, do nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Accept {
    /// The finding, as `skcli cluster check` names it
    pub(crate) id: String,
    /// Why it may stay; recorded with your name
    #[arg(long, value_name = "TEXT", required_unless_present = "revoke")]
    pub(crate) reason: Option<String>,
    /// Let the finding count again
    #[arg(long, conflicts_with = "reason")]
    pub(crate) revoke: bool,
    /// Say what would be done, do nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Events {
    /// Only those of one module
    #[arg(short = 'm', long, value_name = "NAME", value_parser = module_name)]
    pub(crate) module: Option<String>,
    /// How many of the newest
    #[arg(short = 'n', long, value_name = "COUNT", default_value_t = 50)]
    pub(crate) newest: u64,
    /// Go on with what happens from now on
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
    /// Do not ask whether it is meant
    #[arg(short = 'y', long)]
    pub(crate) yes: bool,
    /// Say what would be done and what it costs, do nothing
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
