//! The last settings with which an application has started. A running application stays healthy with a faulty edit until it reads it,
//! so that edit reaches the standby too. Without this, neither server could start it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use module::Matching;
use serde::{Deserialize, Serialize};
use store::StateFile;

use crate::accounts::Accounts;
use crate::error::{Context as _, Result};
use crate::files::{Snapshot, Update};
use crate::guard::Guard;
use crate::standby::Adjust;
use crate::systemd::Systemd;

/// Settings count as working once the application has run with them for this long.
pub const TRIAL: Duration = Duration::from_secs(60);
const SETTINGS: &str = "started-settings.json";
const REVERSAL: &str = "reverted-settings.json";

/// A set of settings. It may be secret.
#[derive(Clone, Serialize, Deserialize)]
pub struct Fallback {
    /// The paths of `<file>` at that time. Files of paths that were added later are not removed.
    pub tops: BTreeSet<PathBuf>,
    /// Their files.
    pub snapshot: Snapshot,
}

#[derive(Serialize, Deserialize)]
struct Reversal {
    saved_in: PathBuf,
    /// When each reverted file was written; `None` if it was removed. Empty until all are done.
    changed_unix_ms: BTreeMap<PathBuf, Option<i64>>,
}

pub(crate) fn file(root: &Path, module: &str, name: &str) -> StateFile {
    StateFile::new(
        root.join("var/lib/sidekick/modules")
            .join(module)
            .join(name),
    )
}

fn stored(root: &Path, module: &str) -> Result<Option<Fallback>> {
    let file = file(root, module, SETTINGS);
    file.read_json().at("read", file.path())
}

fn current(matching: &Matching) -> Result<Snapshot> {
    Snapshot::read_with_references(matching, &Accounts::read([])?)
}

fn changed(settings: &Snapshot, path: &Path) -> Option<i64> {
    settings
        .files
        .contains_key(path)
        .then(|| settings.changed_unix_ms(path))
}

/// Ends the alert about a [`Revert`] of this module.
#[derive(Serialize, Deserialize)]
pub struct EndReversal(pub String);

impl EndReversal {
    pub(crate) fn run(self, root: &Path) -> Result<()> {
        crate::tree::remove(file(root, &self.0, REVERSAL).path())
    }
}

/// Where the newer settings are saved, until each file that a [`Revert`] has changed is written again.
pub(crate) fn reverted(root: &Path, module: &str, settings: &Snapshot) -> Result<Option<PathBuf>> {
    let file = file(root, module, REVERSAL);
    let reversal = file.read_json::<Reversal>().at("read", file.path())?;
    Ok(reversal
        .filter(|it| {
            it.changed_unix_ms.is_empty()
                || it
                    .changed_unix_ms
                    .iter()
                    .any(|(path, at)| changed(settings, path) == *at)
        })
        .map(|it| it.saved_in))
}

/// Returns the current settings if all running services have started with them, and otherwise the stored ones.
#[derive(Serialize, Deserialize)]
pub struct FindFallback {
    /// The module.
    pub module: String,
    /// Its files.
    pub matching: Matching,
}

impl FindFallback {
    pub(crate) fn run(self, root: &Path) -> Result<Option<Fallback>> {
        let units = Systemd::of(root).show(&Guard::new(root, &self.module).units())?;
        let uptime = Duration::try_from(rustix::time::clock_gettime(
            rustix::time::ClockId::Monotonic,
        ))
        .unwrap_or_default();
        let services = units.iter().filter(|it| it.is_service() && it.is_active());
        let ages = BTreeSet::from_iter(services.map(|it| {
            uptime.saturating_sub(Duration::from_micros(
                it.number("ActiveEnterTimestampMonotonic"),
            ))
        }));
        let (snapshot, tops) = (current(&self.matching)?, self.matching.files);
        let changed_at = UNIX_EPOCH
            + Duration::from_millis(snapshot.last_change_unix_ms(&tops).try_into().unwrap_or(0));
        // Until its host name's drop-in is renewed, a unit starts with its former commands.
        let drop_ins = units
            .iter()
            .flat_map(|it| it.list(&["DropInPaths"]))
            .filter(|it| it.ends_with(crate::host_name::DROP_IN));
        let changed_at = drop_ins
            .filter_map(|it| std::fs::metadata(it).ok()?.modified().ok())
            .fold(changed_at, Ord::max);
        let proven = TRIAL..=changed_at.elapsed().unwrap_or_default();
        let by_containers = crate::compose::storage::have_proven(root, &self.module, &snapshot)?;
        if by_containers.unwrap_or(!ages.is_empty()) && ages.iter().all(|it| proven.contains(it)) {
            return Ok(Some(Fallback { tops, snapshot }));
        }
        stored(root, &self.module)
    }
}

/// Stores settings for [`Revert`].
#[derive(Serialize, Deserialize)]
pub struct StoreFallback {
    /// The module.
    pub module: String,
    /// The settings.
    pub fallback: Fallback,
}

impl StoreFallback {
    pub(crate) fn run(self, root: &Path) -> Result<()> {
        let settings = file(root, &self.module, SETTINGS);
        settings
            .write_json(&self.fallback)
            .at("write", settings.path())
    }
}

/// Saves the current settings, and restores the stored ones. Returns the update that undoes this; `None` if there is nothing to restore.
#[derive(Serialize, Deserialize)]
pub struct Revert {
    /// The module.
    pub module: String,
    /// Its files.
    pub matching: Matching,
    /// As in [`Adjust`].
    pub backup: PathBuf,
}

impl Revert {
    pub(crate) fn run(self, root: &Path) -> Result<Option<Update>> {
        let Some(Fallback { tops, snapshot }) = stored(root, &self.module)? else {
            return Ok(None);
        };
        let (newer, dropped) = (current(&self.matching)?, &tops - &self.matching.files);
        let earlier = snapshot.without(&(&self.matching.ignored | &dropped));
        let update = earlier.update_for(&newer, &tops);
        if update.paths().next().is_none() {
            return Ok(None);
        }
        let (file, saved_in) = (file(root, &self.module, REVERSAL), root.join(&self.backup));
        // The alert comes first, so that a crash leaves no reverted settings without it.
        let announce = |changed_unix_ms| {
            file.write_json(&Reversal {
                saved_in: saved_in.clone(),
                changed_unix_ms,
            })
            .at("write", file.path())
        };
        announce(BTreeMap::new())?;
        let paths = Vec::from_iter(update.paths().cloned());
        Adjust {
            module: self.module,
            update,
            backup: self.backup,
            ..Adjust::default()
        }
        .run(root)?;
        let reverted = current(&self.matching)?;
        announce(
            paths
                .iter()
                .map(|it| (it.clone(), changed(&reverted, it)))
                .collect(),
        )?;
        Ok(Some(newer.update_for(&reverted, &tops)))
    }
}

#[test]
fn the_files_of_0_4_are_read() {
    let root = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/0.4"));
    let settings = stored(root, "shop").unwrap().unwrap().snapshot;
    assert_eq!(
        settings.files[Path::new("/etc/shop/shop.env")].bytes(),
        b"PORT=8080\n"
    );
    assert_eq!(
        reverted(root, "shop", &settings),
        Ok(Some(
            "/var/lib/sidekick/replaced/20270102T140000.000Z".into()
        ))
    );
}
