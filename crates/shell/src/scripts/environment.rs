//! What scripts see: variables and a host name.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::path::PathBuf;

use module::{VirtualHost, When};

/// What SafeKit's scripts read to get the virtual host name.
const ENV_FILE: &str =
    "# Sidekick has given this script its host name already: nothing is left to do.\n";

/// The environment of scripts. They see these variables, the usual directories of programs, and nothing of the daemon's own environment.
#[derive(Clone, Debug)]
pub struct ScriptEnvironment {
    /// The module's name: `SAFEMODULE`, `SK_MODULE`.
    pub module: String,
    /// The folder of the command `safekit`: `SAFE`.
    pub safe: PathBuf,
    /// The folder above all others of the daemon: `SIDEKICK_ROOT`, so that `skcli` finds it.
    pub root: PathBuf,
    /// The folder of `skcli` and `sknode`, first in `PATH`: `SAFEBIN`, `SK_BIN`.
    pub programs: PathBuf,
    /// The unpacked package: scripts are its `bin/NAME` (`SAFEUSERBIN`), and it is their directory.
    pub package: PathBuf,
    /// The daemon's state: `SAFEVAR`.
    pub state: PathBuf,
    /// The module's own state, where output files go too: `SAFEUSERVAR`.
    pub module_state: PathBuf,
    /// The replicated directories; the first one is `SK_DIRECTORY`.
    pub directories: Vec<PathBuf>,
    /// The variables of the configuration. They cannot replace the ones above.
    pub variables: BTreeMap<String, String>,
    /// The host name that scripts of some states see.
    pub virtual_host: Option<VirtualHost>,
}

impl ScriptEnvironment {
    /// The directories in which scripts find programs, after the daemon's own.
    pub const SYSTEM_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

    pub(super) fn bin(&self) -> PathBuf {
        self.package.join("bin")
    }

    /// The host name for a script with these arguments: *present state*, *next state*, *action*, perhaps after `force`.
    pub(super) fn host_for(&self, arguments: &[&str]) -> Option<String> {
        match arguments {
            [.., _, to, "start"] => self.host_in(to),
            [.., from, _, "stop" | "stopstart" | "stopwait"] => self.host_in(from),
            _ => None,
        }
    }

    /// The host name for programs that run while the module is in `state`.
    pub(super) fn host_in(&self, state: &str) -> Option<String> {
        let host = self.virtual_host.as_ref()?;
        let is_meant = match state {
            "ALONE" | "PRIM" | "UP" => matches!(host.when, When::Prim | When::Both),
            "SECOND" => matches!(host.when, When::Second | When::Both),
            _ => false,
        };
        is_meant.then(|| host.name.clone())
    }

    /// Makes the file from which SafeKit's scripts read how to get the host name. Here they have it already.
    pub(super) fn write_env_file(&self) -> io::Result<()> {
        let host = self.virtual_host.as_ref();
        let Some(name) = host.and_then(|host| host.env_file.as_ref()) else {
            return Ok(());
        };
        let path = self.module_state.join(name);
        if let Some(folder) = path.parent() {
            std::fs::create_dir_all(folder)?;
        }
        std::fs::write(path, ENV_FILE)
    }

    /// All variables of a script.
    pub(super) fn variables(&self) -> BTreeMap<String, OsString> {
        let mut all: BTreeMap<String, OsString> = self
            .variables
            .iter()
            .map(|(name, value)| (name.clone(), value.into()))
            .collect();
        let path = format!("{}:{}", self.programs.display(), Self::SYSTEM_PATH);
        let own: [(&str, OsString); 12] = [
            ("SAFE", self.safe.clone().into()),
            ("SIDEKICK_ROOT", self.root.clone().into()),
            ("SAFEMODULE", self.module.clone().into()),
            ("SAFEBIN", self.programs.clone().into()),
            ("SAFEUSERBIN", self.bin().into()),
            ("SAFEUSERCONF", self.package.join("conf").into()),
            ("SAFEVAR", self.state.clone().into()),
            ("SAFEUSERVAR", self.module_state.clone().into()),
            ("SK_MODULE", self.module.clone().into()),
            ("SK_BIN", self.programs.clone().into()),
            (
                "SK_DIRECTORY",
                self.directories.first().cloned().unwrap_or_default().into(),
            ),
            ("PATH", path.into()),
        ];
        let own = own.into_iter().filter(|(_, value)| !value.is_empty());
        all.extend(own.map(|(name, value)| (name.to_owned(), value)));
        all
    }
}
