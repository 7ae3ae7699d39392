//! `skcli protect`, `skcli unprotect` and `skcli module match`.

use clap::Args;
use clap::builder::BoolishValueParser;

use super::cluster::Sure;
use super::module::Named;
use super::values::module_name;

#[derive(Debug, Args)]
#[command(
    after_help = "Examples, on the server where the application runs:\n  skcli protect shop.service postgresql --address 10.0.1.100\n  skcli protect nginx --farm --address 10.0.1.101\n  skcli protect --compose wiki --address 10.0.1.102\n  skcli protect --vm erp\n  skcli protect --whole-server --address 10.0.1.103",
    group = clap::ArgGroup::new("application").args(["units", "compose", "whole_server"]).multiple(true)
)]
pub(crate) struct Protect {
    /// The systemd units of the application. Without any, list the services, projects and guests of this server
    #[arg(value_name = "UNIT", requires = "address")]
    pub(crate) units: Vec<String>,
    /// A Compose project of Docker or Podman, instead of units or besides them; may be repeated
    #[arg(long, value_name = "PROJECT", requires = "address", conflicts_with_all = ["vm", "farm", "no_data"])]
    pub(crate) compose: Vec<String>,
    /// A virtual machine of libvirt, instead of units
    #[arg(long, value_name = "GUEST", value_parser = clap::builder::NonEmptyStringValueParser::new(),
        conflicts_with_all = ["units", "address", "dir", "file", "local", "without", "no_data", "logins", "host_name", "replace_standby"])]
    pub(crate) vm: Option<String>,
    /// This server with everything that runs on it, as a system container
    #[arg(long, requires = "address",
        conflicts_with_all = ["units", "compose", "vm", "farm", "dir", "file", "no_data", "logins", "host_name", "replace_standby"])]
    pub(crate) whole_server: bool,
    /// A free IP address that follows the application, or `none`. A whole server can also keep its own
    #[arg(long, value_name = "IP", requires = "application")]
    pub(crate) address: Option<String>,
    /// Run the application on all servers, with the settings and content of this one
    #[arg(long, requires = "units", conflicts_with_all = ["standby", "no_data", "logins", "host_name", "replace_standby"])]
    pub(crate) farm: bool,
    /// The servers of the farm, including this one [default: all]
    #[arg(
        long,
        value_name = "SERVER,...",
        value_delimiter = ',',
        requires = "farm"
    )]
    pub(crate) servers: Vec<String>,
    /// Name of the module [default: that of the first project or unit, that of the guest, or SERVER-system]
    #[arg(long, value_parser = module_name)]
    pub(crate) name: Option<String>,
    /// The second server, in a cluster of more than two
    #[arg(long, value_name = "SERVER")]
    pub(crate) standby: Option<String>,
    /// Replicate this directory too, or copy it as the content of a farm; may be repeated
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Vec<String>,
    /// Copy and compare this configuration file or directory too; may be repeated
    #[arg(long, value_name = "PATH")]
    pub(crate) file: Vec<String>,
    /// Neither replicate nor compare this path; may be repeated
    #[arg(long, value_name = "PATH")]
    pub(crate) local: Vec<String>,
    /// Leave this timer or socket out, or leave this unit of a whole server with the host; may be repeated
    #[arg(long, value_name = "UNIT")]
    pub(crate) without: Vec<String>,
    /// A URL or a command that succeeds only while the application works, for the status and the drill
    #[arg(long, value_name = "URL|COMMAND", conflicts_with_all = ["vm", "farm", "whole_server"])]
    pub(crate) test: Option<String>,
    /// Text that the response or the output of the test must contain
    #[arg(long, value_name = "TEXT", requires = "test")]
    pub(crate) expect: Option<String>,
    /// The application keeps no data: replicate nothing
    #[arg(long, conflicts_with = "dir")]
    pub(crate) no_data: bool,
    /// Copy the logins of Unix users to the standby [default: if the application authenticates them]
    #[arg(long, value_name = "on|off", value_parser = BoolishValueParser::new(), hide_possible_values = true)]
    pub(crate) logins: Option<bool>,
    /// Give the application this host name on the standby too [default: if its data is named after it]
    #[arg(long, value_name = "on|off", value_parser = BoolishValueParser::new(), hide_possible_values = true)]
    pub(crate) host_name: Option<bool>,
    /// Replace the standby's instance even if it is in use; its data is saved
    #[arg(long)]
    pub(crate) replace_standby: bool,
    /// Do not wait for the first sync
    #[arg(long)]
    pub(crate) no_wait: bool,
    #[command(flatten)]
    pub(crate) sure: Sure,
}

#[derive(Debug, Args)]
pub(crate) struct Unprotect {
    #[command(flatten)]
    pub(crate) name: Named,
    /// For an uninstalled module, or after `skcli cluster leave`: unblock its units, containers or guest on this server, whose data may be stale
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) sure: Sure,
}

#[derive(Debug, Args)]
pub(crate) struct Match {
    #[command(flatten)]
    pub(crate) name: Named,
    /// The server whose files are copied [default: the primary, or the source of a farm]
    #[arg(long, value_name = "SERVER")]
    pub(crate) from: Option<String>,
    /// Copy only this file or directory, in order to decide a conflict; may be repeated
    #[arg(long, value_name = "PATH", requires = "from")]
    pub(crate) file: Vec<String>,
    /// Copy the settings of the host that the application depends on, such as the time zone, instead of its files
    #[arg(long, conflicts_with = "file")]
    pub(crate) host_settings: bool,
    #[command(flatten)]
    pub(crate) sure: Sure,
}

#[derive(Debug, Args)]
pub(crate) struct Saved {
    #[command(flatten)]
    pub(crate) name: Named,
    /// List only this file or directory; may be repeated
    #[arg(long, value_name = "PATH")]
    pub(crate) file: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct RestoreFiles {
    #[command(flatten)]
    pub(crate) name: Named,
    /// The set of files, as `skcli module saved` names it
    #[arg(long, value_name = "SET")]
    pub(crate) set: String,
    /// The server that has saved it [default: this one]
    #[arg(long, value_name = "SERVER")]
    pub(crate) server: Option<String>,
    /// Restore only this file or directory; may be repeated
    #[arg(long, value_name = "PATH")]
    pub(crate) file: Vec<String>,
    #[command(flatten)]
    pub(crate) sure: Sure,
}

#[derive(Debug, Args)]
pub(crate) struct Add {
    #[command(flatten)]
    pub(crate) name: Named,
    /// Run this unit too, with its data and settings, which restarts the application; may be repeated
    #[arg(long, value_name = "UNIT")]
    pub(crate) unit: Vec<String>,
    /// Run this Compose project too, with its volumes and files, which restarts that project; may be repeated
    #[arg(long, value_name = "PROJECT")]
    pub(crate) compose: Vec<String>,
    /// Replicate this directory, which restarts the application or the Compose projects that use it, or copy it as the content of a farm; may be repeated
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Vec<String>,
    /// Stop replicating this directory, which restarts the same. Its files stay; may be repeated
    #[arg(long, value_name = "DIR")]
    pub(crate) drop: Vec<String>,
    /// Copy and compare this configuration file or directory; may be repeated
    #[arg(long, value_name = "PATH")]
    pub(crate) file: Vec<String>,
    /// Leave this path on each server, and do not report it; may be repeated
    #[arg(long, value_name = "PATH")]
    pub(crate) local: Vec<String>,
    /// Copy the logins of Unix users to the standby
    #[arg(long)]
    pub(crate) logins: bool,
    /// A URL or a command that succeeds only while the application works. It replaces the former test; `none` removes that
    #[arg(long, value_name = "URL|COMMAND", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) test: Option<String>,
    /// Text that the response or the output of the test must contain
    #[arg(long, value_name = "TEXT", requires = "test")]
    pub(crate) expect: Option<String>,
    #[command(flatten)]
    pub(crate) sure: Sure,
}

#[derive(Debug, Args)]
pub(crate) struct Exec {
    #[command(flatten)]
    pub(crate) name: Named,
    /// The program and its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub(crate) command: Vec<std::ffi::OsString>,
}
