//! What a server has of `<match>`. These tasks change none of its files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use module::Matching;
use serde::{Deserialize, Serialize};

use crate::accounts::{Account, Accounts, Kind, Names};
use crate::connections::Partners;
use crate::discovery::left_behind;
use crate::fallback::starts::{self, Known};
use crate::files::{Listing, Local, Past, Snapshot};
use crate::guard::Guard;
use crate::logins::Privileges;
use crate::packages::Manager;
use crate::{Result, processes};

/// Reads everything that is needed to make two servers match.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Inspect {
    /// What must match. The replicated directories must be among the ignored paths.
    pub matching: Matching,
    /// The owners of the replicated files.
    pub owners: Names,
    /// The units that are stopped before an account changes.
    pub units: Vec<String>,
    /// Further directories that both servers need.
    pub directories: Vec<PathBuf>,
    /// Links of the primary. A directory in the place of one is renamed, so its files do not count.
    pub links: BTreeSet<PathBuf>,
    /// Further names and numbers to look up in a directory service, which lists no accounts.
    #[serde(default)]
    pub lookups: BTreeSet<String>,
    /// The module whose records are read; empty if no settings are compared.
    #[serde(default)]
    pub module: String,
    /// The files of the other server. Its settings may name them, while those here do not yet.
    #[serde(default)]
    pub further_files: BTreeSet<PathBuf>,
}

/// The result of [`Inspect`].
#[derive(Serialize, Deserialize)]
pub struct Inventory {
    /// Its accounts.
    pub accounts: Accounts,
    /// Its files.
    pub snapshot: Snapshot,
    /// Who can administer it.
    #[serde(default)]
    pub privileges: Privileges,
    /// Its packages and programs.
    pub software: Software,
    /// Its records. `None` from release 0.4, and without a module.
    #[serde(default)]
    pub past: Option<Past>,
    /// The settings with which the application has started.
    #[serde(default)]
    pub starts: Known,
}

/// What an operator has to install.
#[derive(Serialize, Deserialize)]
pub struct Software {
    /// The release series of the installed packages.
    pub versions: BTreeMap<String, String>,
    /// The other packages.
    pub missing_packages: Vec<String>,
    /// The command that installs packages, without their names.
    pub install_command: String,
    /// The required paths that do not exist.
    pub missing_paths: Vec<PathBuf>,
}

impl Software {
    fn read(matching: &Matching) -> Result<Software> {
        let manager = Manager::detect();
        let versions = manager.versions(&matching.packages)?;
        let missing = Vec::from_iter(
            matching
                .packages
                .iter()
                .filter(|it| !versions.contains_key(*it))
                .cloned(),
        );
        Ok(Software {
            versions,
            install_command: manager.install_command().to_owned(),
            missing_packages: missing,
            missing_paths: matching
                .required
                .iter()
                .filter(|it| !it.exists())
                .cloned()
                .collect(),
        })
    }
}

impl Inspect {
    pub(crate) fn run(mut self, root: &Path) -> Result<Inventory> {
        self.matching
            .ignored
            .extend(self.links.into_iter().filter(|it| !it.is_symlink()));
        let names = self
            .owners
            .iter()
            .map(|it| &it.1)
            .chain(&self.matching.accounts)
            .chain(&self.lookups);
        let mut accounts = Accounts::read(names.cloned())?;
        accounts.mark_used(root, &processes::all(), &self.units);
        let (module, matching) = (&self.module, &self.matching);
        let Listing { mut snapshot, past } =
            Listing::of_settings(&Local(root), module, matching, &self.further_files)?;
        // With further files, these are not the settings that a start would read.
        let starts = match self.further_files.is_empty() {
            true => starts::observe(root, module, matching, &snapshot)?,
            false => Known::default(),
        };
        snapshot.add_log_directories(
            &self.matching,
            &Vec::from_iter(self.directories.iter().cloned()),
            &accounts,
        )?;
        let index = accounts.index();
        self.directories
            .iter()
            .try_for_each(|it| snapshot.add_parents(it, &index))?;
        Ok(Inventory {
            past: (!module.is_empty()).then_some(past),
            starts,
            privileges: Privileges::read(),
            software: Software::read(&self.matching)?,
            accounts,
            snapshot,
        })
    }
}

/// The regular readiness check. Its result has no content of files, because it reaches witnesses too.
#[derive(Serialize, Deserialize)]
pub struct Survey {
    /// The module.
    pub module: String,
    /// As in [`Inspect`].
    pub matching: Matching,
    /// The replicated directories.
    #[serde(default)]
    pub directories: Vec<PathBuf>,
    /// The key of the digests.
    pub key: [u8; 32],
    /// Those that it has had on this server.
    #[serde(default)]
    pub partners: Partners,
}

/// The result of [`Survey`].
#[derive(Serialize, Deserialize)]
pub struct Summary {
    /// The digest of each file.
    pub digests: BTreeMap<String, u64>,
    /// The accounts that exist.
    pub accounts: Vec<Account>,
    /// The users that do not.
    pub missing_users: BTreeSet<String>,
    /// The units that have lost their drop-in.
    pub unguarded: Vec<String>,
    /// What would not follow a failover from this server.
    #[serde(default)]
    pub left_behind: Vec<String>,
    /// The units and Compose projects among those that belong to no module. Only the name of a unit has a dot.
    #[serde(default)]
    pub addable_units: Vec<String>,
    /// The packages and programs.
    pub software: Software,
}

impl Survey {
    pub(crate) fn run(self, root: &Path) -> Result<Summary> {
        let users = &self.matching.accounts;
        let accounts = Accounts::read(users.iter().cloned())?;
        let files = Snapshot::read_with_references(&self.matching, &accounts)?.files;
        let guard = Guard::new(root, &self.module);
        let units = guard.units();
        let mut left_behind = Vec::from_iter(left_behind::cron_jobs(
            &units,
            &self.matching,
            &self.directories,
        ));
        let declared = match guard.is_permitted() {
            true => left_behind::declared(root, &units, &self.matching, false)?,
            false => Vec::new(),
        };
        // A former primary reports them too, because the new one cannot see a connection that fails.
        let mut connected = left_behind::connected(root, &units, &self.matching, &self.partners)?;
        connected.retain(|service| service.module.as_ref() != Some(&self.module));
        let services = left_behind::merged(connected, declared);
        left_behind.extend(services.iter().map(left_behind::Service::sentence));
        let is_named = |address: &str| files.values().any(|entry| entry.has_word(address));
        left_behind.extend(left_behind::fixed_addresses(&self.partners, is_named));
        Ok(Summary {
            addable_units: services
                .into_iter()
                .filter_map(|service| service.argument().map(|_| service.name))
                .collect(),
            left_behind,
            digests: files
                .iter()
                .map(|(path, entry)| (path.display().to_string(), entry.digest(&self.key)))
                .collect(),
            accounts: accounts
                .with_groups(users)
                .iter()
                .filter_map(|(kind, name)| accounts.named(*kind, name))
                .cloned()
                .collect(),
            missing_users: users
                .iter()
                .filter(|it| accounts.named(Kind::User, it).is_none())
                .cloned()
                .collect(),
            unguarded: guard.missing(),
            software: Software::read(&self.matching)?,
        })
    }
}
