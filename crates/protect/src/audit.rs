//! What a running application needs besides its data. The primary compares its result with that of the standby.

mod builds;
mod opened;

pub use builds::Builds;
pub use opened::{Opened, Shortfall};

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::accounts::{Accounts, Kind};
use crate::coverage::{Addition, Coverage, is_content, is_host_setting, is_outgoing_mail};
use crate::fallback::starts::{self, Known};
use crate::files::{Listing, Local, Standing};
use crate::guard::Guard;
use crate::logins::unprotected_homes;
use crate::processes::Process;
use crate::systemd::is_among;
use crate::{Result, fallback, host_settings, mosquitto, paths, processes, search, tree};

/// The known databases keep their files open, and other files of their accounts are dumps.
const UNSEARCHED_USERS: [&str; 4] = ["root", "nobody", "mysql", "postgres"];

/// Reads the settings of a module, and those that its application has opened.
#[derive(Clone, Serialize, Deserialize)]
pub struct Audit {
    /// The module.
    pub module: String,
    /// Its paths.
    pub coverage: Coverage,
    /// Further files that it has read.
    pub opened: BTreeSet<PathBuf>,
    /// Also searches the disks for the files that its accounts have written.
    pub searches: bool,
    /// The key of the digests.
    pub key: [u8; 32],
}

/// The result of [`Audit`].
#[derive(Serialize, Deserialize)]
pub struct Audited {
    /// The digest of all files of `<match>`.
    pub settings: [u8; 32],
    /// The opened files that neither `<match>` nor a package accounts for.
    pub opened: Opened,
    /// With `follow="on"`: the programs among those.
    #[serde(default)]
    pub builds: Builds,
    /// A unit waits for datagrams at all addresses.
    #[serde(default)]
    pub has_open_udp_port: bool,
    /// With `follow="on"`: the content that the settings name, the homes that it serves, and the results of the search, unless they are replicated.
    pub unprotected: Vec<Addition>,
    /// Where the newer settings are saved, while the application runs with earlier ones.
    pub reverted: Option<PathBuf>,
    /// A unit keeps changes in memory.
    pub unsaved: Option<mosquitto::Unsaved>,
    /// The digest of the settings and their records. `None` from release 0.4.
    #[serde(default)]
    pub standing: Option<Standing>,
    /// The settings with which the application has started.
    #[serde(default)]
    pub starts: Known,
}

impl Audit {
    pub(crate) fn run(mut self, root: &Path) -> Result<Audited> {
        let (coverage, accounts) = (&self.coverage, Accounts::read([])?);
        let listing =
            Listing::of_settings(&Local(root), &self.module, &coverage.matching, &[].into())?;
        let settings = &listing.snapshot;
        let units = Guard::new(root, &self.module).units();
        let running = if units.is_empty() {
            Vec::new()
        } else {
            processes::all()
        };
        let own = || {
            running
                .iter()
                .filter(|process| is_among(&process.unit, &units))
        };
        let of_host = self.opened.extract_if(.., |file| is_host_setting(file));
        host_settings::files::note(root, &self.module, of_host.collect())?;
        let (mounts, mut with_keys) = (tree::mounts()?, accounts.residents(&coverage.replicated));
        with_keys.retain(|user| coverage.matching.follows && user.serves_logins);
        if coverage.matching.follows {
            // These may be read only rarely, or by a login.
            let named = settings.mentions().into_iter().map(|(path, _)| path);
            let named = named.filter(|path| {
                ["/opt", "/usr/local"]
                    .iter()
                    .any(|top| path.starts_with(top))
            });
            let named = named.map(|path| paths::real_as_far_as_local(&path, &[], &mounts));
            let named = named.filter(|path| paths::is_on_local_disk(path, &mounts));
            let commands = with_keys.iter().flat_map(|user| user.forced_files(&mounts));
            self.opened.extend(
                named
                    .chain(commands)
                    .filter(|file| coverage.misses_read(file)),
            );
            // The watcher sees a file when it is closed, which a running program is not.
            let archives = own()
                .flat_map(Process::used)
                .filter(|file| tree::name(file).ends_with(".jar"));
            let programs = own()
                .filter_map(|process| process.link("exe"))
                .chain(archives);
            let is_of_distribution = |file: &PathBuf| {
                paths::is_among_packages(file)
                    && file
                        .metadata()
                        .is_ok_and(|file| paths::has_build_time(&file))
            };
            self.opened.extend(
                programs.filter(|file| !is_of_distribution(file) && coverage.misses_read(file)),
            );
            let links = opened::links_to(Path::new("/etc"), &self.opened);
            self.opened
                .extend(links.into_iter().filter(|link| coverage.is_open(link)));
        }
        self.opened
            .retain(|it| !settings.files.contains_key(it) && !is_outgoing_mail(it) && it.is_file());
        let opened = Opened::read(self.opened, &accounts, &self.key)?;
        let programs = opened.programs().filter(|_| coverage.matching.follows);
        let builds = Builds::read(
            programs,
            &root.join(format!("run/sidekick/builds-{}", self.module)),
        );
        let has_data = coverage.matching.follows && !coverage.replicated.is_empty();
        let is_outside = |it: &PathBuf| {
            has_data
                && is_content(it)
                && paths::is_on_local_disk(it, &mounts)
                && coverage.is_open(it)
                && !coverage.has_part_of(it)
        };
        let named = settings
            .mentions()
            .into_iter()
            .map(|it| it.0)
            .filter(is_outside)
            .filter_map(|it| it.canonicalize().ok());
        let mut unprotected = Vec::from_iter(named.filter(|it| is_outside(it) && it.is_dir()).map(
            |path| Addition {
                path,
                is_data: true,
            },
        ));
        unprotected.extend(
            with_keys
                .iter()
                .flat_map(|user| user.rest_of_home(coverage)),
        );
        let uses_homes = || {
            coverage.replicated.iter().any(|it| it.starts_with("/home"))
                || settings
                    .mentions()
                    .iter()
                    .any(|it| it.0 == Path::new("/home"))
        };
        if has_data && coverage.matching.has_logins && uses_homes() {
            unprotected.extend(unprotected_homes(root, coverage)?);
        }
        let state = root.join("var/lib/sidekick/modules").join(&self.module);
        if self.searches
            && has_data
            && let Ok(installed_at) = state
                .metadata()
                .and_then(|it| it.created().or(it.modified()))
        {
            let names = coverage
                .matching
                .accounts
                .iter()
                .filter(|it| !UNSEARCHED_USERS.contains(&it.as_str()));
            let users = names
                .filter_map(|it| Some(accounts.named(Kind::User, it)?.id))
                .collect();
            unprotected.extend(search::written(coverage, &users, &mounts, installed_at));
        }
        Ok(Audited {
            unsaved: mosquitto::unsaved(own().filter(|_| !coverage.replicated.is_empty())),
            has_open_udp_port: processes::listeners(own())
                .iter()
                .any(|(address, is_tcp)| !is_tcp && address.ip().is_unspecified()),
            builds,
            unprotected,
            opened,
            reverted: fallback::reverted(root, &self.module, settings)?,
            standing: Some(listing.standing(&coverage.matching)),
            starts: starts::observe(root, &self.module, &coverage.matching, settings)?,
            settings: settings.digest(&self.key),
        })
    }
}
