//! Package updates whose files and scripts have not reached the data of a module, because they ran on a standby.
//!
//! The daemon records them in one file for each server. An update of the primary supersedes them. If a server becomes primary first,
//! [`Finish`] repeats its update on the real data.

mod dpkg;
mod finish;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use crate::error::{Context as _, Result};
use crate::tree;
pub use dpkg::{Dpkg, Package, Packages, has_reached};
pub use finish::Finish;

const FILE: &str = "var/lib/sidekick/package-updates.json";

/// The content of the file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Updates {
    /// The run of the package manager that has not been evaluated yet.
    pub run: Option<Run>,
    /// By name, so that an entry outlasts a reinstallation of its module.
    pub modules: BTreeMap<String, ModuleUpdates>,
}

/// One or more calls of dpkg.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Run {
    /// dpkg has not reported its exit.
    pub is_active: bool,
    /// Where the paths of each module have led while dpkg ran.
    pub targets: BTreeMap<String, Target>,
    before: Packages,
    started: Option<SystemTime>,
    /// The paths that packages had in replicated directories.
    files: BTreeMap<String, BTreeSet<PathBuf>>,
    /// The packages at the last observation.
    seen: Packages,
    /// The modules whose paths then led to their data.
    on_data: BTreeSet<String>,
    /// By module, the packages that dpkg has worked on while its paths may have led elsewhere.
    off_data: BTreeMap<String, BTreeSet<String>>,
    /// The same for the step that configures a package.
    configured_off_data: BTreeMap<String, BTreeSet<String>>,
    /// Those of them that were configured between the last observation on the data and the next one.
    configured_in_doubt: BTreeMap<String, BTreeSet<String>>,
    /// The daemon has not run all the time since the last observation.
    has_gap: bool,
}

/// What a write to a replicated directory changes.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum Target {
    /// The data that is served, now or at the next start.
    Data,
    /// The overlay of a standby.
    Overlay,
    /// A stopped copy that the next resync overwrites.
    OutdatedCopy,
    /// The role changed, or the directory was covered.
    Unknown,
}

/// What this server knows about the packages of one module.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ModuleUpdates {
    /// By package.
    pub pending: BTreeMap<String, Pending>,
    /// By package, the last version that this server has applied to the data.
    pub applied: BTreeMap<String, String>,
    /// The replicated directories.
    pub directories: Vec<PathBuf>,
}

/// An update of one package that has not reached the data.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Pending {
    /// The version that the data belongs to; empty for a new package.
    pub from: String,
    /// The installed version.
    pub to: String,
    /// This server has been primary since, so the other one may have got the package without the data.
    pub was_primary: bool,
    /// dpkg has converted the real data, so only the files are missing.
    pub is_converted: bool,
    /// The other server has run a package manager on the data, and has not reported the result.
    pub awaits_peer: bool,
    /// dpkg configured it at about the time at which this server lost the data.
    pub may_be_converted: bool,
    /// `prerm` and `preinst` have run on the real data. A second run could overwrite their backup with half-converted files.
    is_prepared: bool,
    /// The paths of earlier versions.
    former_files: BTreeSet<PathBuf>,
    /// Each directory, and where the files that this version wrote to it are saved.
    saved: Vec<(PathBuf, PathBuf)>,
}

impl Updates {
    /// Reads the file below `root`.
    pub fn read(root: &Path) -> Result<Updates> {
        let path = root.join(FILE);
        let updates = store::StateFile::new(&path).read_json().at("read", &path)?;
        Ok(updates.unwrap_or_default())
    }

    /// Changes the file durably, under a lock, because `skcli` changes it too. Returns the new content.
    pub fn edit(root: &Path, edit: impl FnOnce(&mut Updates) -> Result<()>) -> Result<Updates> {
        let path = root.join(FILE);
        let lock = File::create(path.with_extension("lock")).at("lock", &path)?;
        lock.lock().at("lock", &path)?;
        let before = Updates::read(root)?;
        let mut updates = before.clone();
        edit(&mut updates)?;
        if updates != before {
            tree::replace(&path, &serde_json::to_vec(&updates).at("write", &path)?)?;
        }
        Ok(updates)
    }
}

impl Run {
    /// Records the packages before dpkg changes them. `directories` are those of all modules.
    pub fn start(dpkg: &Dpkg, directories: &[PathBuf]) -> Result<Run> {
        let before = dpkg.packages()?;
        let files = before
            .keys()
            .map(|it| (it.clone(), dpkg.files_in(it, directories)));
        Ok(Run {
            files: files.filter(|it| !it.1.is_empty()).collect(),
            started: Some(SystemTime::now()),
            seen: before.clone(),
            before,
            ..Run::default()
        })
    }

    /// Adds the present target of each module, and the present `packages`.
    pub fn observe(&mut self, now: BTreeMap<String, Target>, packages: Packages) {
        let worked_on = packages
            .iter()
            .filter(|(name, it)| it.is_busy || self.seen.get(*name) != Some(it));
        let were_on_data = std::mem::take(&mut self.on_data);
        for (module, target) in now {
            if target == Target::Data {
                self.on_data.insert(module.clone());
            }
            let was_on_data = were_on_data.contains(&module);
            if target != Target::Data || !was_on_data || self.has_gap {
                let off_data = self.off_data.entry(module.clone()).or_default();
                off_data.extend(worked_on.clone().map(|it| it.0.clone()));
                let was_configured = |(name, now): &(&String, &Package)| {
                    self.seen.get(*name).map_or("", |it| &it.configured) != now.configured
                };
                let configured = worked_on
                    .clone()
                    .filter(was_configured)
                    .map(|it| it.0.clone());
                if was_on_data {
                    self.configured_in_doubt
                        .entry(module.clone())
                        .or_default()
                        .extend(configured.clone());
                }
                self.configured_off_data
                    .entry(module.clone())
                    .or_default()
                    .extend(configured);
            }
            let known = self.targets.entry(module).or_insert(target);
            if *known != target {
                *known = Target::Unknown;
            }
        }
        (self.seen, self.has_gap) = (packages, false);
    }

    /// The daemon was not running for a time.
    pub fn interrupt(&mut self) {
        self.targets
            .values_mut()
            .for_each(|it| *it = Target::Unknown);
        self.has_gap = true;
    }

    /// True if the paths of `module` led to its data at the last observation.
    pub fn is_on_data(&self, module: &str) -> bool {
        self.on_data.contains(module)
    }

    /// True if the whole update of `package` to its state in `after` ran on the data of `module`.
    pub fn was_on_data(&self, module: &str, package: &str, after: &Packages) -> bool {
        self.targets.get(module) == Some(&Target::Data)
            || self.seen.get(package) == after.get(package)
                && self
                    .off_data
                    .get(module)
                    .is_some_and(|it| !it.contains(package))
    }

    /// The same for its `postinst` alone.
    pub fn was_configured_on_data(&self, module: &str, package: &str, after: &Packages) -> bool {
        let now = after.get(package).filter(|it| it.configured == it.version);
        let is_observed = self.seen.get(package) == now
            && self
                .configured_off_data
                .get(module)
                .is_some_and(|it| !it.contains(package));
        now.is_some() && (is_observed || self.was_on_data(module, package, after))
    }

    /// True if it is unknown whether the `postinst` of `package` ran on the data of `module`.
    pub fn may_have_configured_on_data(&self, module: &str, package: &str) -> bool {
        self.configured_in_doubt
            .get(module)
            .is_some_and(|it| it.contains(package))
    }

    /// True if dpkg has unpacked the installed version of a package of the module again. The data lacks nothing that its scripts write.
    pub fn has_reinstalled(
        &self,
        dpkg: &Dpkg,
        after: &Packages,
        named: &BTreeSet<String>,
        directories: &[PathBuf],
    ) -> bool {
        after.iter().any(|(name, now)| {
            self.before.get(name) == Some(now)
                && self
                    .started
                    .is_some_and(|it| dpkg.unpacked_at(name) >= Some(it))
                && belongs_to_module(dpkg, name, named, directories)
        })
    }

    /// The packages with a new version in `after` that are `named` by a module or concern its `directories`.
    pub fn updated(
        &self,
        dpkg: &Dpkg,
        after: &Packages,
        named: &BTreeSet<String>,
        directories: &[PathBuf],
    ) -> BTreeMap<String, Pending> {
        let update = |(name, now): (&String, &Package)| {
            let before = self.before.get(name).cloned().unwrap_or_default();
            if *now == before || now.version == before.configured {
                return None;
            }
            let mut former_files = self.files.get(name).cloned().unwrap_or_default();
            former_files.retain(|it| tree::is_below(it, directories));
            let is_ours =
                !former_files.is_empty() || belongs_to_module(dpkg, name, named, directories);
            is_ours.then(|| {
                (
                    name.clone(),
                    Pending {
                        from: before.configured,
                        to: now.version.clone(),
                        former_files,
                        ..Pending::default()
                    },
                )
            })
        };
        after.iter().filter_map(update).collect()
    }
}

fn belongs_to_module(
    dpkg: &Dpkg,
    package: &str,
    named: &BTreeSet<String>,
    directories: &[PathBuf],
) -> bool {
    let without_architecture = package.split(':').next().unwrap_or(package);
    named.contains(package)
        || named.contains(without_architecture)
        || dpkg.concerns(package, directories)
}

impl ModuleUpdates {
    /// The version of `package` that this server knows the data to have, and whether its files are there too. `installed` is its own
    /// version, if no other server can have changed the data.
    pub fn data_version<'a>(
        &'a self,
        package: &str,
        installed: Option<&'a String>,
    ) -> Option<(&'a String, bool)> {
        let applied = self.applied.get(package);
        match self.pending.get(package) {
            Some(pending) if pending.is_converted => Some((&pending.to, false)),
            Some(_) => Some((applied?, true)),
            None => Some((installed.or(applied)?, true)),
        }
    }

    /// Adds the result of a run. `missed` is `None` if the data lacks nothing that the run wrote, and otherwise lists what was saved.
    pub fn record(
        &mut self,
        updated: BTreeMap<String, Pending>,
        missed: Option<&[(PathBuf, PathBuf)]>,
    ) {
        for (name, update) in updated {
            if missed.is_none() && !self.pending.contains_key(&name) {
                continue;
            }
            // An earlier pending update stays, because the scripts of this one were told that it had happened.
            let pending = self.pending.entry(name).or_insert_with(|| update.clone());
            if pending.to != update.to {
                if std::mem::take(&mut pending.is_converted) {
                    pending.from = pending.to.clone();
                }
                (pending.to, pending.saved, pending.is_prepared) = (update.to, Vec::new(), false);
            }
            pending.is_converted |= update.is_converted && has_reached(&pending.from, &update.from);
            pending.may_be_converted |= update.may_be_converted;
            pending.former_files.extend(update.former_files);
            pending.saved.extend_from_slice(missed.unwrap_or_default());
            pending.saved.dedup();
        }
        self.pending.retain(|_, it| it.from != it.to);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn update(from: &str, to: &str) -> BTreeMap<String, Pending> {
        [(
            "shop".to_owned(),
            Pending {
                from: from.to_owned(),
                to: to.to_owned(),
                ..Pending::default()
            },
        )]
        .into()
    }

    #[test]
    fn a_pending_update_keeps_the_version_of_the_data_until_it_is_undone() {
        let mut module = ModuleUpdates::default();
        module.record(update("0", "1"), None);
        assert!(module.pending.is_empty());
        module.record(update("1", "2"), Some(&[("/data".into(), "/saved".into())]));
        module.record(update("2", "3"), None);
        assert_eq!(module.pending, update("1", "3"));
        module.record(update("3", "1"), Some(&[]));
        assert!(module.pending.is_empty());
    }

    #[test]
    fn a_conversion_counts_for_the_data_while_its_files_are_pending() {
        let (mut module, installed) = (ModuleUpdates::default(), "2".to_owned());
        assert_eq!(
            module.data_version("shop", Some(&installed)),
            Some((&installed, true))
        );
        module.record(update("1", "2"), Some(&[]));
        assert_eq!(module.data_version("shop", Some(&installed)), None);
        module.pending.get_mut("shop").unwrap().is_converted = true;
        assert_eq!(module.data_version("shop", None), Some((&installed, false)));
    }

    #[test]
    fn only_the_packages_before_a_failover_have_missed_the_data() {
        let (mut run, mut packages) = (Run::default(), Packages::new());
        for (name, target) in [
            ("before", Target::Overlay),
            ("during", Target::Data),
            ("after", Target::Data),
        ] {
            packages.insert(name.to_owned(), Package::default());
            run.observe([("db".to_owned(), target)].into(), packages.clone());
        }
        run.interrupt();
        packages.insert("unobserved".to_owned(), Package::default());
        let on_data = packages
            .keys()
            .filter(|it| run.was_on_data("db", it, &packages));
        assert_eq!(Vec::from_iter(on_data), ["after"]);
    }

    #[test]
    fn a_package_that_was_configured_just_before_a_crash_may_have_converted_the_data() {
        for (before, is_in_doubt) in [(Target::Data, true), (Target::Overlay, false)] {
            let mut run = Run::default();
            run.observe([("db".to_owned(), before)].into(), Packages::new());
            run.interrupt();
            let shop = Package {
                version: "2".to_owned(),
                configured: "2".to_owned(),
                ..Package::default()
            };
            let after = Packages::from([("shop".to_owned(), shop)]);
            run.observe([("db".to_owned(), Target::Data)].into(), after.clone());
            assert!(!run.was_configured_on_data("db", "shop", &after));
            assert_eq!(run.may_have_configured_on_data("db", "shop"), is_in_doubt);
        }
    }

    #[test]
    fn the_sample_opens_and_a_changed_target_stays_unknown() {
        let sample = r#"{"run":{"is_active":true,"targets":{"db":"Overlay"},"before":{"shop":{"version":"1","configured":"1"}},"files":{}},
            "modules":{"db":{"pending":{"shop":{"from":"1","to":"2","former_files":[],"saved":[]}},"applied":{"db":"3"},"directories":["/data"]}}}"#;
        let updates: Updates = serde_json::from_str(sample).unwrap();
        assert_eq!(updates.modules["db"].pending, update("1", "2"));
        let mut run = updates.run.unwrap();
        for target in [Target::Data, Target::Overlay] {
            run.observe([("db".to_owned(), target)].into(), Packages::new());
            assert_eq!(run.targets["db"], Target::Unknown);
        }
    }
}
