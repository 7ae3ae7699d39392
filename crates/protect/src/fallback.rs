//! The last settings with which an application has started. A running application stays healthy with a faulty edit until it reads it,
//! so that edit reaches the standby too. Without this, neither server could start it.

pub mod starts;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use module::Matching;
use serde::{Deserialize, Serialize};
use store::StateFile;

use crate::error::{Context as _, Result};
use crate::files::{Choice, Entry, Listing, Local, Scope, Set, Snapshot, Update};
use crate::standby::Adjust;
use starts::Digest;

/// An edit follows once the application has stayed healthy with it for this long.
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
    /// The [`Entry::write_mark`] of each reverted file; `None` if it was removed.
    #[serde(default)]
    written: BTreeMap<PathBuf, Option<u64>>,
    /// Release 0.4 stored the change times instead, and none until all files were reverted.
    changed_unix_ms: BTreeMap<PathBuf, Option<i64>>,
    /// Until the application has started with the earlier settings, this revert is only a trial.
    #[serde(default)]
    trial: Option<Trial>,
}

/// What a failed trial restores.
#[derive(Serialize, Deserialize)]
struct Trial {
    newer: Snapshot,
    former: Option<Box<Reversal>>,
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

/// Includes the files of `other`, which the present settings may not name.
fn current(
    root: &Path,
    module: &str,
    matching: &Matching,
    other: Option<&Snapshot>,
) -> Result<Snapshot> {
    let further = other.into_iter().flat_map(|other| other.files.keys());
    Ok(Listing::of_settings(&Local(root), module, matching, &further.cloned().collect())?.snapshot)
}

fn reversal(root: &Path, module: &str) -> Result<Option<Reversal>> {
    let file = file(root, module, REVERSAL);
    file.read_json().at("read", file.path())
}

fn set_reversal(root: &Path, module: &str, reversal: Option<&Reversal>) -> Result<()> {
    let file = file(root, module, REVERSAL);
    match reversal {
        Some(reversal) => file.write_json(reversal),
        None => file.remove(),
    }
    .at("write", file.path())
}

impl Reversal {
    /// The reverted files that nobody has written since.
    fn untouched<'a>(&'a self, settings: &'a Snapshot) -> impl Iterator<Item = &'a PathBuf> {
        let marks = self.written.iter();
        let by_mark = marks.filter(|(path, mark)| write_mark(settings, path) == **mark);
        let times = self.changed_unix_ms.iter();
        let by_time = times.filter(|(path, time)| settings.changed_unix_ms(path) == **time);
        by_mark
            .map(|(path, _)| path)
            .chain(by_time.map(|(path, _)| path))
    }
}

fn write_mark(settings: &Snapshot, path: &Path) -> Option<u64> {
    settings.entry(path).map(Entry::write_mark)
}

/// Whether a [`ConcludeTrial`] may be due. It reads only the daemon's own directory.
pub fn has_reversal(root: &Path, module: &str) -> bool {
    file(root, module, REVERSAL).path().exists()
}

/// Ends the alert about a [`Revert`] of this module.
#[derive(Serialize, Deserialize)]
pub struct EndReversal(pub String);

impl EndReversal {
    pub(crate) fn run(self, root: &Path) -> Result<()> {
        set_reversal(root, &self.0, None)
    }
}

/// Where the newer settings are saved, until each file that a [`Revert`] has changed is written again.
pub(crate) fn reverted(root: &Path, module: &str, settings: &Snapshot) -> Result<Option<PathBuf>> {
    let lasting = reversal(root, module)?.filter(|reversal| {
        reversal.written.is_empty() && reversal.changed_unix_ms.is_empty()
            || reversal.untouched(settings).next().is_some()
    });
    Ok(lasting.map(|reversal| reversal.saved_in))
}

/// Returns the stored settings.
#[derive(Serialize, Deserialize)]
pub struct FindFallback {
    /// The module.
    pub module: String,
}

impl FindFallback {
    pub(crate) fn run(self, root: &Path) -> Result<Option<Fallback>> {
        stored(root, &self.module)
    }
}

/// Stores what another server knows about the starts of a module.
#[derive(Serialize, Deserialize)]
pub struct StoreFallback {
    /// The module.
    pub module: String,
    /// The settings for [`Revert`]. `None` keeps the stored ones.
    pub fallback: Option<Fallback>,
    /// The sets that have started, and that no server may therefore revert.
    #[serde(default)]
    pub started: Vec<Digest>,
}

impl StoreFallback {
    pub(crate) fn run(self, root: &Path) -> Result<()> {
        starts::learn(root, &self.module, &self.started, self.fallback.as_ref())
    }
}

fn apply(root: &Path, module: &str, update: Update, backup: PathBuf) -> Result<()> {
    let adjust = Adjust {
        module: module.to_owned(),
        update,
        backup,
        ..Adjust::default()
    };
    adjust.run(root)
}

/// Saves the present settings, and puts the stored ones in their place until [`ConcludeTrial`]. Returns whether anything has changed.
#[derive(Serialize, Deserialize)]
pub struct Revert {
    /// The module.
    pub module: String,
    /// Its files.
    pub matching: Matching,
    /// The set that has failed. Nothing changes if an operator has edited it meanwhile.
    pub failed: Digest,
    /// As in [`Adjust`].
    pub backup: PathBuf,
}

impl Revert {
    pub(crate) fn run(self, root: &Path) -> Result<bool> {
        let (module, matching) = (&self.module, &self.matching);
        let Some(Fallback { tops, snapshot }) = stored(root, module)? else {
            return Ok(false);
        };
        if starts::digest(&current(root, module, matching, None)?) != self.failed {
            return Ok(false);
        }
        let scope = Scope {
            skipped: &matching.ignored | &(&tops - &matching.files),
            tops,
        };
        let newer = current(root, module, matching, Some(&snapshot))?;
        let earlier = snapshot.completed(&newer, &scope.skipped);
        let update = earlier.update_for(&newer, &scope, &Choice::All);
        let paths = Vec::from_iter(update.notable_paths().into_iter().cloned());
        if paths.is_empty() {
            return Ok(false);
        }
        // The record comes first, so that a crash leaves no reverted settings without it.
        let marks = paths
            .iter()
            .map(|path| (path.clone(), write_mark(&earlier, path)));
        let reversal = Reversal {
            saved_in: update.saved_in(root, module, &self.backup),
            written: marks.collect(),
            changed_unix_ms: BTreeMap::new(),
            trial: Some(Trial {
                newer,
                former: reversal(root, module)?.map(Box::new),
            }),
        };
        set_reversal(root, module, Some(&reversal))?;
        apply(root, module, update, self.backup)?;
        Ok(true)
    }
}

/// Keeps the earlier settings of a [`Revert`], or restores the newer ones. Does nothing unless a trial is open.
#[derive(Serialize, Deserialize)]
pub struct ConcludeTrial {
    /// The module.
    pub module: String,
    /// Its files.
    pub matching: Matching,
    /// The application has started with the earlier settings.
    pub has_worked: bool,
    /// As in [`Adjust`].
    pub backup: PathBuf,
}

impl ConcludeTrial {
    pub(crate) fn run(self, root: &Path) -> Result<()> {
        let module = &self.module;
        let Some(mut reversal) = reversal(root, module)? else {
            return Ok(());
        };
        let Some(Trial { newer, former }) = reversal.trial.take() else {
            return Ok(());
        };
        if self.has_worked {
            return set_reversal(root, module, Some(&reversal));
        }
        let present = current(root, module, &self.matching, Some(&newer))?;
        let choice = Choice::Paths(reversal.untouched(&present).cloned().collect());
        let scope = Scope::of(Set::Settings, &self.matching);
        let update = newer.update_for(&present, &scope, &choice);
        apply(root, module, update, self.backup)?;
        set_reversal(root, module, former.as_deref())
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
