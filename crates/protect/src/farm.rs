//! What one server of a farm has of the files that follow its source, and how it loads new settings.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use module::Matching;
use mountinfo::Mount;
use serde::{Deserialize, Serialize};

use crate::application::Application;
use crate::error::{Context as _, Result};
use crate::fallback::starts::{self, Known};
use crate::files::{CopyTask as _, ListContent, Listing, Local, Standing};
use crate::guard::Guard;
use crate::systemd::{Systemd, Unit, is_among};
use crate::{certbot, coverage, fallback, paths, processes, tree};

const LOADED: &str = "loaded-settings.json";

/// The digest of each file of the settings.
pub type Digests = BTreeMap<PathBuf, u64>;

/// Reads the state of this server.
#[derive(Serialize, Deserialize)]
pub struct ObserveFarm {
    /// The module.
    pub module: String,
    /// Its paths.
    pub matching: Matching,
    /// The key of the digests.
    pub key: [u8; 32],
}

/// The result of [`ObserveFarm`].
#[derive(Serialize, Deserialize)]
pub struct FarmFiles {
    /// The present settings.
    pub settings: Digests,
    /// They are those of the last [`MarkLoaded`].
    pub is_loaded: bool,
    /// Where the newer settings are saved, while the application runs with earlier ones.
    pub reverted: Option<PathBuf>,
    /// The digest of the settings and their records.
    pub settings_standing: Standing,
    /// The same of the content.
    pub content_standing: Standing,
    /// The settings with which the application has started.
    pub starts: Known,
    /// The directories of content that the settings name, and the module does not.
    pub unlisted: BTreeSet<PathBuf>,
    /// The certificates of the settings that certbot renews here with an HTTP challenge.
    pub renewed_over_http: BTreeSet<String>,
    /// The units that run as the module, and their TCP ports.
    pub running: Application,
}

impl FarmFiles {
    /// One digest of all settings.
    pub fn settings_digest(&self) -> String {
        let each = self
            .settings
            .iter()
            .map(|(path, digest)| format!("{}\0{digest}\0", path.display()));
        blake3::hash(String::from_iter(each).as_bytes()).to_string()
    }
}

/// The directory to copy for a `path` that the settings name. It is wide enough for the next site or release beside this one.
pub(crate) fn content_of<'a>(
    path: &Path,
    decided: impl IntoIterator<Item = &'a PathBuf>,
    mounts: &[Mount],
) -> Option<PathBuf> {
    let is_content = |it: &Path| coverage::is_content(it) && paths::is_on_local_disk(it, mounts);
    let real = is_content(path).then(|| path.canonicalize().ok())??;
    if !is_content(&real) || !real.is_dir() || tree::is_below(&real, decided) {
        return None;
    }
    let is_top = |it: &&Path| *it == Path::new("/var/www") || tree::parent(it) == Path::new("/srv");
    Some(real.ancestors().find(is_top).unwrap_or(&real).to_owned())
}

impl ObserveFarm {
    pub(crate) fn run(self, root: &Path) -> Result<FarmFiles> {
        let (matching, mounts) = (&self.matching, tree::mounts()?);
        let listing = Listing::of_settings(&Local(root), &self.module, matching, &[].into())?;
        let snapshot = &listing.snapshot;
        let digests = snapshot
            .files
            .iter()
            .map(|it| (it.0.clone(), it.1.digest(&self.key)));
        let settings = Digests::from_iter(digests);
        let mark = fallback::file(root, &self.module, LOADED);
        let loaded: Option<Digests> = mark.read_json().at("read", mark.path())?;
        let decided = || {
            matching
                .ignored
                .iter()
                .chain(&matching.files)
                .chain(&matching.required)
        };
        let mentions = snapshot.mentions();
        let content = ListContent {
            module: self.module.clone(),
            matching: matching.clone(),
        };
        Ok(FarmFiles {
            is_loaded: loaded.as_ref() == Some(&settings),
            reverted: fallback::reverted(root, &self.module, snapshot)?,
            settings_standing: listing.standing(matching),
            content_standing: content.run_on(&Local(root))?.standing(matching),
            starts: starts::observe(root, &self.module, matching, snapshot)?,
            renewed_over_http: certbot::renewed_over_http(mentions.iter().map(|it| it.0.as_path())),
            unlisted: mentions
                .iter()
                .filter_map(|it| content_of(&it.0, decided(), &mounts))
                .collect(),
            running: running(root, &self.module)?,
            settings,
        })
    }
}

fn active_services(root: &Path, module: &str) -> Result<Vec<Unit>> {
    let guard = Guard::new(root, module);
    let mut units = Systemd::of(root).show(&guard.units())?;
    units.retain(|it| guard.is_permitted() && it.is_service() && it.is_active());
    Ok(units)
}

fn running(root: &Path, module: &str) -> Result<Application> {
    let units = Vec::from_iter(
        active_services(root, module)?
            .iter()
            .map(|it| it.id().to_owned()),
    );
    let processes = processes::all();
    let mut listeners =
        processes::listeners(processes.iter().filter(|it| is_among(&it.unit, &units)));
    listeners.retain(|(address, is_tcp)| *is_tcp && module::is_fixed_port(address.port()));
    Ok(Application {
        guarded: units.clone(),
        units,
        listeners,
        ..Application::default()
    })
}

/// Makes the services of this module read their settings again. Returns false, without doing anything, if one of them cannot.
#[derive(Serialize, Deserialize)]
pub struct Reload(pub String);

impl Reload {
    pub(crate) fn run(self, root: &Path) -> Result<bool> {
        let (systemd, units) = (Systemd::of(root), active_services(root, &self.0)?);
        let can_reload =
            |it: &Unit| !it.get("ExecReload").is_empty() || it.get("Type") == "notify-reload";
        if !units.iter().all(can_reload) {
            return Ok(false);
        }
        for unit in &units {
            systemd.reload_if_active(unit.id()).map_err(|error| {
                crate::Error::new(
                    error.why,
                    module::shell_words(&["journalctl", "-e", "-u", unit.id()]),
                )
            })?;
        }
        Ok(true)
    }
}

/// Records the settings that the application has accepted, or will read at its next start.
#[derive(Serialize, Deserialize)]
pub struct MarkLoaded {
    /// The module.
    pub module: String,
    /// The settings.
    pub settings: Digests,
}

impl MarkLoaded {
    pub(crate) fn run(self, root: &Path) -> Result<()> {
        let mark = fallback::file(root, &self.module, LOADED);
        std::fs::create_dir_all(tree::parent(mark.path()))
            .and_then(|()| mark.write_json(&self.settings))
            .at("write", mark.path())
    }
}

#[test]
fn the_mark_of_0_4_is_read() {
    let mark: Digests = serde_json::from_str(r#"{"/etc/nginx/nginx.conf":7}"#).unwrap();
    assert_eq!(mark[Path::new("/etc/nginx/nginx.conf")], 7);
}
