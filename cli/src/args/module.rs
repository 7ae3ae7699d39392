//! `skcli module ...`

use super::calling::{Calling, CallingFlag};
use super::errd::{Errd, Failures};
use super::values::{author_name, member_name, module_name, resource_name, seconds, word};
use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub(crate) enum ModuleVerb {
    /// Show the state of one module, or of all
    #[command(name = "status", visible_alias = "state")]
    State(State),
    /// List all modules
    List,
    /// Show state changes and script output on this server, newest last
    Log(Log),
    /// Switch over: the secondary becomes primary
    #[command(name = "switchover", visible_alias = "swap")]
    Swap(Swap),
    /// Start the module on this server, or on the given ones
    Start(Placed),
    /// Stop the module on this server, or on the given ones
    Stop(Placed),
    /// Restart the application on the primary, without failover; for a farm or light module, on this server
    Restart(Waited),
    /// Suspend supervision while you work on the application; mount, replication and address stay
    // clap would print the name first.
    #[command(
        override_usage = "skcli module maintenance [OPTIONS] <SWITCH> <--module <MODULE>|NAME>"
    )]
    Maintenance(super::maintenance::ModuleMaintenance),
    /// Create a module directory from a template; needs no cluster
    New(New),
    /// Validate a userconfig.xml, a package or a directory; needs no cluster
    Check(Check),
    /// Create FILE.safe from a directory; needs no cluster
    Pack(Pack),
    /// Install a package or a module directory on its servers
    #[command(allow_missing_positional = true)]
    Install(Install),
    /// Promote a server for the first start: its files are the source of the initial sync. With --force: promote a stale copy
    #[command(name = "promote", visible_alias = "prim")]
    Prim(Prim),
    /// Start a server as secondary for the first time: its files are replaced by those of the primary
    Second(Placed),
    /// Show the configuration of an installed module, or change it while the module runs
    Config(Config),
    /// Copy the primary's configuration files and account numbers to the standby. Shows the differences and asks
    Match(super::protect::Match),
    /// List the settings, content and account files that Sidekick has saved before replacing or removing them
    Saved(super::protect::Saved),
    /// Put such saved files back on one server. Shows the plan and asks
    RestoreFiles(super::protect::RestoreFiles),
    /// List what a mirror protects, and the files of its primary that a failover would lose
    Coverage(Named),
    /// Add units, directories, configuration files, logins or a test to a module. Shows the plan and asks
    Add(super::protect::Add),
    /// Run a command on this server with the host name that the application sees; exits with its code
    Exec(super::protect::Exec),
    /// Remove a stopped module from all its servers; its files are kept
    Uninstall(Change),
    /// Compare both copies while the application runs; exits with 6 if they differ
    Verify(Verify),
    /// Test the standby: switch over, probe the service there, and switch back. Clients are disconnected twice
    Drill(Drill),
    /// Run a backup command on the standby, against a consistent view of the directories
    Backup(super::maintenance::Backup),
    /// Show replication metrics: bytes, operations, waits, round trip, free space, connections
    Stats(Named),
    /// Show each change of roles, with its cause and its downtime
    Explain(Named),
    /// Resync the secondary by a full comparison, without the journals; no failover is possible meanwhile
    Resync(Resync),
    /// List or discard diverged files: those saved after a forced promotion, or changed outside replication
    Diverged(Diverged),
    /// Use a moved or restored directory as the copy of its server, after a comparison
    Adopt(super::maintenance::Adopt),
    /// On the primary, apply to the data the package updates that this server got as the standby
    FinishUpdate(super::maintenance::FinishUpdate),
    /// Create the second copy on a server, after the loss of a server or a disk; add a server to a farm
    Place(Placed),
    /// Show the monitored resources of each server, and whether they are up
    #[command(visible_alias = "get")]
    Resources(Resources),
    /// Show the failover rules: which of them match, and when they will act
    Rules(MaybeNamed),
    /// Disable the failover rules while you fix something, or enable them again
    Checkers(Checkers),
    /// Set a custom resource up or down on this server
    Set(Set),
    /// Enable or disable the monitoring of a custom class of processes on this server
    Errd(Errd),
    /// Show the failures that maxloop counts on this server; exits with 1 if there are too many
    Failures(Failures),
    /// Write a message to the module's log on this server
    Note(Note),
    /// Run the module's script state, level or confcheck on this server; exits with 1 if it fails
    Ask(Ask),
}

#[derive(Debug, Args)]
pub(crate) struct Install {
    /// Name of the module [default: the name of the file]
    #[arg(value_name = "NAME", value_parser = module_name, conflicts_with = "flag")]
    pub(crate) positional: Option<String>,
    /// FILE.safe, or a directory with conf/ and bin/
    pub(crate) file: PathBuf,
    /// Name of the module
    #[arg(short = 'm', long = "module", value_name = "MODULE", value_parser = module_name)]
    pub(crate) flag: Option<String>,
    /// Its servers, two for a mirror [default: all servers of the cluster]
    #[arg(long, value_name = "A,B", value_delimiter = ',', value_parser = member_name)]
    pub(crate) servers: Vec<String>,
    /// Show the plan and its risks, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

impl Install {
    pub(crate) fn module(&self) -> Option<String> {
        self.flag.clone().or_else(|| self.positional.clone())
    }
}

#[derive(Debug, Args)]
pub(crate) struct State {
    #[command(flatten)]
    pub(crate) name: MaybeNamed,
    /// Print only the state, and exit with its number (see skcli --help)
    // People who know SafeKit type -lq.
    #[arg(short = 'q', long, short_alias = 'l', overrides_with = "quiet")]
    pub(crate) quiet: bool,
    /// Add what the script bin/state of the module prints on this server
    #[arg(short = 'v', long, conflicts_with = "quiet")]
    pub(crate) verbose: bool,
    /// Refresh every second until Ctrl-C; with --json, one document per line
    #[arg(long, conflicts_with_all = ["quiet", "verbose"])]
    pub(crate) watch: bool,
    /// With -q: the server [default: this one]
    #[arg(long, value_name = "NAME", value_parser = member_name, requires = "quiet")]
    pub(crate) server: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Resources {
    // Without a name: the module whose script calls, or else all.
    #[command(flatten)]
    pub(crate) name: MaybeNamed,
    /// Print only the value of this resource; exit with 0 if it is up, otherwise 1
    #[arg(short = 'r', long, value_name = "CLASS.ID", value_parser = resource_name)]
    pub(crate) resource: Option<String>,
    /// With -r: the server [default: this one]
    #[arg(long, value_name = "NAME", value_parser = member_name, requires = "resource")]
    pub(crate) server: Option<String>,
    /// Show the last changes instead, newest last
    #[arg(long, conflicts_with = "resource")]
    pub(crate) history: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Set {
    #[command(flatten)]
    pub(crate) name: Calling,
    /// The resource, such as custom.license
    #[arg(short = 'r', long, value_name = "CLASS.ID", value_parser = resource_name)]
    pub(crate) resource: String,
    /// The new value
    #[arg(short = 'v', long, value_parser = ["up", "down"])]
    pub(crate) value: String,
    /// Author to record in the events [default: you]
    #[arg(short = 'i', long = "by", value_name = "WHO", value_parser = author_name)]
    pub(crate) by: Option<String>,
    /// Reason to show in `module resources`
    #[arg(
        long,
        value_name = "TEXT",
        default_value = "",
        hide_default_value = true
    )]
    pub(crate) detail: String,
    /// Show the plan and its risks, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Checkers {
    /// With off, checkers keep running, but no rule acts
    #[arg(value_parser = ["on", "off"])]
    pub(crate) switch: String,
    #[command(flatten)]
    pub(crate) name: Calling,
    /// Show the plan and its risks, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Ask {
    /// The script in bin/
    #[arg(value_parser = module::ASKED_SCRIPTS)]
    pub(crate) script: String,
    #[command(flatten)]
    pub(crate) name: Calling,
}

#[derive(Debug, Args)]
pub(crate) struct Note {
    #[command(flatten)]
    pub(crate) name: CallingFlag,
    /// Severity of the message
    #[arg(long, value_parser = ["info", "warning", "error"], default_value = "info")]
    pub(crate) level: String,
    /// The message. Outside a script and without -m, its first word is the name of the module
    #[arg(required = true)]
    pub(crate) text: Vec<String>,
}

impl Note {
    /// Returns the module and the message. `calling` is the module whose script runs the command.
    pub(crate) fn get(&self, calling: Option<String>) -> (Option<String>, String) {
        match (self.name.module.clone().or(calling), self.text.as_slice()) {
            (None, [first, text @ ..]) if !text.is_empty() => {
                (module_name(first).ok(), text.join(" "))
            }
            (module, text) => (module, text.join(" ")),
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct Log {
    #[command(flatten)]
    pub(crate) name: Named,
    /// Number of lines to show
    #[arg(short = 'n', long, value_name = "COUNT", default_value_t = 100)]
    pub(crate) newest: u64,
    /// Keep printing new lines
    #[arg(short = 'f', long)]
    pub(crate) follow: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Diverged {
    #[command(flatten)]
    pub(crate) name: Named,
    /// Delete the set with this number permanently, including files that are not yet saved
    #[arg(long, value_name = "ID")]
    pub(crate) discard: Option<u64>,
    /// With --discard: the server [default: this one]
    #[arg(long, value_name = "NAME", value_parser = member_name, requires = "discard")]
    pub(crate) server: Option<String>,
    /// Show the plan and its risks, and change nothing
    #[arg(long, requires = "discard")]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct New {
    /// Name of the module
    #[arg(value_name = "NAME", value_parser = module_name, required_unless_present_any = ["list", "flag"])]
    positional: Option<String>,
    /// Name of the module
    #[arg(short = 'm', long = "module", value_name = "MODULE", value_parser = module_name, conflicts_with = "positional")]
    flag: Option<String>,
    /// The template, such as mirror or postgresql; --list shows all
    #[arg(short = 't', long, value_name = "TEMPLATE")]
    pub(crate) template: Option<String>,
    /// Parameters of the template, such as ADDRESS=10.0.0.100
    #[arg(long, value_name = "KEY=VALUE", num_args = 1.., value_parser = word)]
    pub(crate) set: Vec<(String, String)>,
    /// Short for --set UNIT=NAME
    #[arg(long, value_name = "NAME")]
    pub(crate) unit: Option<String>,
    /// Short for --set AGENT=ocf:PROVIDER:NAME
    #[arg(long, value_name = "AGENT")]
    pub(crate) agent: Option<String>,
    /// Short for --set DIR=DIRECTORY
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) dir: Option<String>,
    /// Where to write; it must not exist [default: NAME here]
    #[arg(short = 'o', long, value_name = "DIRECTORY")]
    pub(crate) output: Option<PathBuf>,
    /// Also create its directories on the servers, install it, start it, and show how to connect
    #[arg(long, conflicts_with = "list")]
    pub(crate) install: bool,
    /// With --install: its servers, two for a mirror [default: all servers of the cluster]
    #[arg(long, value_name = "A,B", value_delimiter = ',', value_parser = member_name, requires = "install")]
    pub(crate) servers: Vec<String>,
    /// List the templates and their parameters
    #[arg(long, conflicts_with_all = ["positional", "flag", "template", "set", "unit", "agent", "dir", "output", "dry_run"])]
    pub(crate) list: bool,
    /// Show the plan and its risks, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

impl New {
    pub(crate) fn module(&self) -> Option<&String> {
        self.flag.as_ref().or(self.positional.as_ref())
    }
}

#[derive(Debug, Args)]
pub(crate) struct Check {
    /// userconfig.xml, FILE.safe or a directory
    pub(crate) file: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct Pack {
    /// The directory with conf/ and bin/
    pub(crate) directory: PathBuf,
    /// Where to write [default: NAME-OF-DIRECTORY.safe here]
    #[arg(short = 'o', long, value_name = "FILE")]
    pub(crate) output: Option<PathBuf>,
    /// Show the plan and its risks, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// The name of a module, as `-m NAME` or just NAME.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct Named {
    /// Name of the module
    #[arg(short = 'm', long = "module", value_name = "MODULE", value_parser = module_name)]
    flag: Option<String>,
    /// Name of the module
    #[arg(value_name = "NAME", value_parser = module_name)]
    positional: Option<String>,
}

impl Named {
    /// Never empty, because the group requires a name.
    pub(crate) fn get(&self) -> String {
        self.flag
            .clone()
            .or_else(|| self.positional.clone())
            .unwrap_or_default()
    }
}

/// Like `Named`, but optional.
#[derive(Debug, Args)]
#[group(required = false, multiple = false)]
pub(crate) struct MaybeNamed {
    /// Name of the module
    #[arg(short = 'm', long = "module", value_name = "MODULE", value_parser = module_name)]
    flag: Option<String>,
    /// Name of the module [default: all]
    #[arg(value_name = "NAME", value_parser = module_name)]
    positional: Option<String>,
}

impl MaybeNamed {
    pub(crate) fn get(&self) -> Option<String> {
        self.flag.clone().or_else(|| self.positional.clone())
    }
}

#[derive(Debug, Args)]
pub(crate) struct Change {
    #[command(flatten)]
    pub(crate) name: Named,
    /// Author to record in the events [default: you]
    #[arg(short = 'i', long = "by", value_name = "WHO", value_parser = author_name)]
    pub(crate) by: Option<String>,
    /// Show the plan and its risks, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// clap cannot tell `NAME PACKAGE` from `-m NAME PACKAGE`, so `get` finds out which word is which.
#[derive(Debug, Args)]
pub(crate) struct Config {
    /// Name of the module
    #[arg(short = 'm', long = "module", value_name = "MODULE", value_parser = module_name)]
    flag: Option<String>,
    /// Name of the module, unless -m gives it
    #[arg(value_name = "NAME")]
    first: Option<String>,
    /// Apply this FILE.safe, or directory with conf/ and bin/ [default: show the active configuration]
    #[arg(value_name = "PACKAGE")]
    second: Option<PathBuf>,
    /// Write the active files into this new directory, to edit them
    #[arg(long, value_name = "DIRECTORY", conflicts_with_all = ["history", "restore", "dry_run"])]
    pub(crate) export: Option<PathBuf>,
    /// List the last versions
    #[arg(long, conflicts_with_all = ["restore", "dry_run"])]
    pub(crate) history: bool,
    /// Restore an earlier version, as --history names it: v2, or the `version` of its JSON
    #[arg(long, value_name = "VERSION", value_parser = earlier_version)]
    pub(crate) restore: Option<EarlierVersion>,
    /// Show the plan and its risks, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// The letter tells the two apart, because the same digits may name one version in each way.
#[derive(Clone, Copy, Debug)]
pub(crate) enum EarlierVersion {
    /// `v2`: the second since the installation.
    Counted(u64),
    /// `57`: the one that this entry of the log put in force.
    Entry(u64),
}

fn earlier_version(text: &str) -> Result<EarlierVersion, String> {
    let counted = text.strip_prefix('v');
    match counted.unwrap_or(text).parse::<u64>() {
        Ok(0) | Err(_) => Err("give a version as --history names it, such as v2".to_owned()),
        Ok(number) if counted.is_some() => Ok(EarlierVersion::Counted(number)),
        Ok(entry) => Ok(EarlierVersion::Entry(entry)),
    }
}

impl Config {
    /// The module, and the package if there is one.
    pub(crate) fn get(&self) -> Result<(String, Option<PathBuf>), String> {
        match (&self.flag, &self.first, &self.second) {
            (Some(module), package, None) => Ok((module.clone(), package.as_ref().map(Into::into))),
            (None, Some(module), package) => match module_name(module) {
                Ok(module) => Ok((module, package.clone())),
                Err(expected) => Err(format!(
                    "\"{module}\" cannot be the name of a module: {expected}"
                )),
            },
            (Some(_), _, Some(_)) => Err("give one package, not two".to_owned()),
            (None, None, _) => Err("the name of the module is missing".to_owned()),
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct Verify {
    #[command(flatten)]
    pub(crate) change: Change,
    /// Make the secondary equal to the primary, and save its differing files
    #[arg(long)]
    pub(crate) repair: bool,
}

/// A change that may take long.
#[derive(Debug, Args)]
pub(crate) struct Waited {
    #[command(flatten)]
    pub(crate) change: Change,
    /// Wait up to this many seconds for completion
    #[arg(long, value_name = "SECONDS", value_parser = seconds, default_value = "0", hide_default_value = true)]
    pub(crate) wait: u64,
    /// Refuse unless the module is still at this epoch, as shown by `module status`
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) expect_epoch: Option<u64>,
}

#[derive(Debug, Args)]
pub(crate) struct Resync {
    #[command(flatten)]
    pub(crate) waited: Waited,
    /// Save each file that is replaced or removed, as the console does; see `module diverged`
    #[arg(long)]
    pub(crate) save: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Swap {
    #[command(flatten)]
    pub(crate) waited: Waited,
    /// Cancel the switchover of a virtual machine whose memory is still being transferred
    #[arg(long, conflicts_with_all = ["wait", "expect_epoch"])]
    pub(crate) cancel: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Drill {
    #[command(flatten)]
    pub(crate) change: Change,
    /// For an application that opens its port late: tolerate failed probes for this long after its start
    #[arg(long, value_name = "SECONDS", value_parser = seconds, default_value = "0", hide_default_value = true)]
    pub(crate) grace: u64,
}

/// A change on one server of the module, or on all.
#[derive(Debug, Args)]
pub(crate) struct Placed {
    #[command(flatten)]
    pub(crate) waited: Waited,
    /// The server [default: this one]
    #[arg(long, value_name = "NAME", value_parser = member_name, conflicts_with = "all")]
    pub(crate) server: Option<String>,
    /// On all servers of the module
    #[arg(long)]
    pub(crate) all: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Prim {
    #[command(flatten)]
    pub(crate) placed: Placed,
    /// Discard every acknowledged write that this copy is missing. Without --epoch and --reason, only show the loss
    #[arg(long, conflicts_with = "expect_epoch")]
    pub(crate) force: bool,
    /// With --force: the epoch as `module status` shows it now
    #[arg(long, value_name = "N", requires = "force")]
    pub(crate) epoch: Option<u64>,
    /// With --force: the reason, which is recorded with your name
    #[arg(long, value_name = "TEXT", requires = "force")]
    pub(crate) reason: Option<String>,
}
