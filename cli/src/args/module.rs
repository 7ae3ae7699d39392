//! `skcli module ...`

use super::calling::Calling;
use super::errd::{Errd, Failures};
use super::values::{author_name, member_name, module_name, resource_name, seconds, word};
use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub(crate) enum ModuleVerb {
    /// Install a package, or a directory that is packed first, on its servers
    Install(Install),
    /// Show the configuration of an installed module, or change it while the module runs
    Config(Config),
    /// Remove a stopped module from all its servers; its files stay
    Uninstall(Change),
    /// All modules at a glance
    List,
    /// Start the module, on this server or on those that you name
    Start(Placed),
    /// Stop the module, on this server or on those that you name
    Stop(Placed),
    /// Stop and start the application where it runs, without failover; of a farm or light module, on this server
    Restart(Waited),
    /// Exchange primary and secondary
    Swap(Waited),
    /// Test the standby: switch over, probe the service there, and switch back. Clients are disconnected twice
    Drill(Drill),
    /// Leave the application alone while you work on it. Mount, replication and address stay
    Maintenance(super::maintenance::ModuleMaintenance),
    /// Run a backup command on the standby, against the directories as of one moment
    Backup(super::maintenance::Backup),
    /// Use a moved or restored directory as the copy of its server, after a comparison
    Adopt(super::maintenance::Adopt),
    /// Give the standby the configuration files and account numbers of the primary. Shows the differences and asks
    Match(super::protect::Match),
    /// First start: the files of this server become the reference. With --force: lead with a copy that lacks
    /// acknowledged writes
    Prim(Prim),
    /// First start: the files of this server are brought up to date from the primary
    Second(Placed),
    /// Make a second copy, on a server, for a module that lost one for good, or whose disk there is new; add a server to a farm
    Place(Placed),
    /// States of one module, or of all
    State(State),
    /// What is watched on each server, and whether it is up
    #[command(visible_alias = "get")]
    Resources(Resources),
    /// Say whether something that a program of yours watches is up, on this server
    Set(Set),
    /// Failover rules: which of them hold, and when they will act
    Rules(MaybeNamed),
    /// Switch the failover rules off while you mend something, and on again
    Checkers(Checkers),
    /// Begin or end watching the processes of a class of your own, on this server
    Errd(Errd),
    /// The failures that maxloop counts on this server; exits with 1 when they are too many
    Failures(Failures),
    /// State changes and script output on this server, newest last
    Log(Log),
    /// Put a line into the log of a module, on this server
    Note(Note),
    /// Run the script state, level or confcheck of a module on this server; exits with 1 when it fails
    Ask(Ask),
    /// Why the roles are as they are: each change, what led to it, what it cost
    Explain(Named),
    /// The present figures: bytes and operations replicated, waits, round trip, free disk, connections
    Stats(Named),
    /// Files that were set aside, on both servers: what a force gave up, and what somebody changed beside replication
    Diverged(Diverged),
    /// Compare both copies while the application runs; exits with 6 when they differ
    Verify(Verify),
    /// Reintegrate the secondary by a whole comparison, without the journals; it cannot take over meanwhile
    Resync(Waited),
    /// Make the directory of a module from a template; needs no cluster
    New(New),
    /// Check a userconfig.xml, a package or a directory; needs no cluster
    Check(Check),
    /// Make FILE.safe of a directory; needs no cluster
    Pack(Pack),
}

#[derive(Debug, Args)]
pub(crate) struct Install {
    /// FILE.safe, or a directory with conf/ and bin/
    pub(crate) file: PathBuf,
    /// Name of the module [default: the name of the file]
    #[arg(short = 'm', long = "module", value_name = "NAME", value_parser = module_name)]
    pub(crate) module: Option<String>,
    /// Its servers, two for a mirror [default: all servers of the cluster]
    #[arg(long, value_name = "A,B", value_delimiter = ',', value_parser = member_name)]
    pub(crate) servers: Vec<String>,
    /// Say what would be done, do nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct State {
    #[command(flatten)]
    pub(crate) name: MaybeNamed,
    /// Print one state word and exit with its number (see skcli --help)
    // People who know SafeKit type -lq.
    #[arg(short = 'q', long, short_alias = 'l', overrides_with = "quiet")]
    pub(crate) quiet: bool,
    /// Add what the script bin/state of the module prints on this server
    #[arg(short = 'v', long, conflicts_with = "quiet")]
    pub(crate) verbose: bool,
    /// Show it anew every second, until Ctrl-C; with --json one document a line
    #[arg(long, conflicts_with_all = ["quiet", "verbose"])]
    pub(crate) watch: bool,
    /// With -q: of this server [default: the one that answers]
    #[arg(long, value_name = "NAME", value_parser = member_name, requires = "quiet")]
    pub(crate) server: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Resources {
    // Without a name: the module whose script calls, or else all.
    #[command(flatten)]
    pub(crate) name: MaybeNamed,
    /// Print the value of this one alone, and exit with 0 when it is up, with 1 when it is not
    #[arg(short = 'r', long, value_name = "CLASS.ID", value_parser = resource_name)]
    pub(crate) resource: Option<String>,
    /// With -r: on this server [default: the one that answers]
    #[arg(long, value_name = "NAME", value_parser = member_name, requires = "resource")]
    pub(crate) server: Option<String>,
    /// The last changes instead, newest last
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
    /// Its value from now on
    #[arg(short = 'v', long, value_parser = ["up", "down"])]
    pub(crate) value: String,
    /// Who says so [default: you]
    #[arg(short = 'i', long = "by", value_name = "WHO", value_parser = author_name)]
    pub(crate) by: Option<String>,
    /// Why, for those who read `module resources`
    #[arg(
        long,
        value_name = "TEXT",
        default_value = "",
        hide_default_value = true
    )]
    pub(crate) detail: String,
    /// Say what would be done and what it risks, do nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Checkers {
    /// off: checkers go on to look, but no rule acts
    #[arg(value_parser = ["on", "off"])]
    pub(crate) switch: String,
    #[command(flatten)]
    pub(crate) name: Calling,
    /// Say what would be done and what it risks, do nothing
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
    pub(crate) name: Calling,
    /// How much it matters
    #[arg(long, value_parser = ["info", "warning", "error"], default_value = "info")]
    pub(crate) level: String,
    /// The line
    #[arg(required = true)]
    pub(crate) text: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Log {
    #[command(flatten)]
    pub(crate) name: Named,
    /// How many of the newest lines
    #[arg(short = 'n', long, value_name = "COUNT", default_value_t = 100)]
    pub(crate) newest: u64,
    /// Go on with new lines
    #[arg(short = 'f', long)]
    pub(crate) follow: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Diverged {
    #[command(flatten)]
    pub(crate) name: Named,
    /// Remove the set with this number, for good; what is not set aside yet will not be
    #[arg(long, value_name = "ID")]
    pub(crate) discard: Option<u64>,
    /// Of this server [default: the one that answers]
    #[arg(long, value_name = "NAME", value_parser = member_name, requires = "discard")]
    pub(crate) server: Option<String>,
    /// Say what would be done and what it risks, do nothing
    #[arg(long, requires = "discard")]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct New {
    /// Name of the module
    #[arg(value_name = "NAME", value_parser = module_name, required_unless_present = "list")]
    pub(crate) module: Option<String>,
    /// What to begin with, such as mirror or postgresql; --list shows all
    #[arg(short = 't', long, value_name = "TEMPLATE")]
    pub(crate) template: Option<String>,
    /// The words of the template, such as ADDRESS=10.0.0.100
    #[arg(long, value_name = "WORD=VALUE", num_args = 1.., value_parser = word)]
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
    /// Also make its directories on the servers, install it, start it, and say how to connect
    #[arg(long, conflicts_with = "list")]
    pub(crate) install: bool,
    /// With --install: its servers, two for a mirror [default: all servers of the cluster]
    #[arg(long, value_name = "A,B", value_delimiter = ',', value_parser = member_name, requires = "install")]
    pub(crate) servers: Vec<String>,
    /// Show the templates and their words
    #[arg(long, conflicts_with_all = ["module", "template", "set", "unit", "agent", "dir", "output", "dry_run"])]
    pub(crate) list: bool,
    /// Say what would be written, do nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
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
    /// Say what would be written and what it replaces, do nothing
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
    /// Who asks, for the events [default: you]
    #[arg(short = 'i', long = "by", value_name = "WHO", value_parser = author_name)]
    pub(crate) by: Option<String>,
    /// Say what would be done and what it risks, do nothing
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
    /// Put this in force: FILE.safe, or a directory with conf/ and bin/ [default: show what is in force]
    #[arg(value_name = "PACKAGE")]
    second: Option<PathBuf>,
    /// Write the files in force into this new directory, to edit them
    #[arg(long, value_name = "DIRECTORY", conflicts_with_all = ["history", "restore", "dry_run"])]
    pub(crate) export: Option<PathBuf>,
    /// List the last versions
    #[arg(long, conflicts_with_all = ["restore", "dry_run"])]
    pub(crate) history: bool,
    /// Put an earlier version in force again, as --history names it: v2, or the `version` of its JSON
    #[arg(long, value_name = "VERSION", value_parser = earlier_version)]
    pub(crate) restore: Option<EarlierVersion>,
    /// Say what would be done and what it risks, do nothing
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
    /// Make the secondary equal to the primary, and set its differing files aside
    #[arg(long)]
    pub(crate) repair: bool,
}

/// A change that may take long.
#[derive(Debug, Args)]
pub(crate) struct Waited {
    #[command(flatten)]
    pub(crate) change: Change,
    /// Wait until it is done, at most so many seconds
    #[arg(long, value_name = "SECONDS", value_parser = seconds, default_value = "0", hide_default_value = true)]
    pub(crate) wait: u64,
    /// Refuse when the module is at another epoch than this one, which `module state` has shown
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) expect_epoch: Option<u64>,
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
    /// On this server [default: the one that answers]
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
    /// Give up every acknowledged write that this copy lacks. Without --epoch and --reason: only show what that means
    #[arg(long, conflicts_with = "expect_epoch")]
    pub(crate) force: bool,
    /// With --force: the epoch as `module state` shows it now
    #[arg(long, value_name = "N", requires = "force")]
    pub(crate) epoch: Option<u64>,
    /// With --force: why; it is recorded with your name
    #[arg(long, value_name = "TEXT", requires = "force")]
    pub(crate) reason: Option<String>,
}
