//! Lets the units of a module start only on its primary, whoever starts them.
//!
//! Each unit gets a drop-in that requires a permit in `/run`, which only the primary has. The drop-ins need no program of Sidekick, and
//! outlast the module and the package, because the data of this server may be stale. [`Release`] removes them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use serde::{Deserialize, Serialize};

use crate::error::{Context as _, Error, Result};
use crate::systemd::Systemd;
use crate::tree;

pub(crate) const FILE_NAME: &str = "zz-sidekick.conf";
const UNIT_DIRECTORY: &str = "etc/systemd/system";
const RUN_DIRECTORY: &str = "run/sidekick/units";
const UNCOVER_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const MODULE_NAME_MAX: usize = 32;
/// systemd ignores keys that begin with `X-`.
const MODULE_KEY: &str = "X-Sidekick-Module=";

/// The guard of one module. Only `install` and `missing` access a disk or systemd, so fencing waits for neither.
#[derive(Clone, Debug)]
pub struct Guard {
    root: PathBuf,
    module: String,
}

impl Guard {
    /// `module` must be a valid module name.
    pub fn new(root: &Path, module: &str) -> Guard {
        Guard {
            root: root.to_owned(),
            module: module.to_owned(),
        }
    }

    /// The modules that are started on this server, or were when the last daemon ended.
    pub fn modules(root: &Path) -> Vec<String> {
        let lists = tree::children(&root.join(RUN_DIRECTORY));
        lists
            .iter()
            .filter_map(|it| Some(tree::name(it).strip_suffix(".units")?.to_owned()))
            .collect()
    }

    fn systemd(&self) -> Systemd {
        Systemd::of(&self.root)
    }

    /// Guards `units` with what they start and what starts them. Units that the module no longer has are released, unless it may still run them.
    pub fn install(&self, units: &[String]) -> Result<()> {
        let mut all = self.systemd().with_related(units)?;
        if self.is_permitted() {
            all.extend(Vec::from_iter(
                self.units().into_iter().filter(|it| !all.contains(it)),
            ));
        }
        self.set_units(&all).at("write", self.file("units"))?;
        self.write_drop_ins(&all)
    }

    /// For a stopped module: blocks the units that a new configuration adds, if it blocks any.
    pub fn extend(&self, units: &[String]) -> Result<()> {
        match blocked(&self.root).remove(&self.module) {
            Some(before) => {
                self.write_drop_ins(&[before, self.systemd().with_related(units)?].concat())
            }
            None => Ok(()),
        }
    }

    /// A guard for units that the module has superseded. It never gets a permit.
    pub(crate) fn former(&self) -> Guard {
        let mut name = format!("former-{}", self.module);
        name.truncate(MODULE_NAME_MAX);
        Guard::new(&self.root, &name)
    }

    /// The module whose system has replaced the units of this guard, if it can still run on this server.
    pub fn successor(&self) -> Option<String> {
        let has_system = |(_, units): &(String, Vec<String>)| {
            units.iter().any(|unit| crate::system::is_unit(unit))
        };
        let mut modules = blocked(&self.root)
            .into_iter()
            .filter(has_system)
            .map(|(module, _)| module)
            .chain(crate::system::runtime::connected_modules());
        modules.find(|module| Guard::new(&self.root, module).former().module == self.module)
    }

    /// Keeps the units of an uninstalled module of this name blocked, under another name, because their data is stale.
    pub(crate) fn retire_all_but(&self, units: &[String]) -> Result<()> {
        let former = self.former();
        let before = blocked(&self.root).remove(&self.module).unwrap_or_default();
        for unit in before.iter().filter(|it| !units.contains(it)) {
            tree::replace(&drop_in(&self.root, unit), former.text(unit).as_bytes())?;
        }
        if before.iter().any(|it| !units.contains(it)) {
            self.systemd().reload()?;
        }
        Ok(())
    }

    pub(crate) fn write_drop_ins(&self, units: &[String]) -> Result<()> {
        let mut needs_reload = false;
        for unit in self.unguarded(units) {
            tree::replace(&drop_in(&self.root, &unit), self.text(&unit).as_bytes())?;
            needs_reload = true;
        }
        for unit in blocked(&self.root)
            .remove(&self.module)
            .into_iter()
            .flatten()
            .filter(|it| !units.contains(it))
        {
            let path = drop_in(&self.root, &unit);
            tree::remove(&path)?;
            // It stays if it has other drop-ins.
            let _ = fs::remove_dir(path.with_file_name(""));
            needs_reload = true;
        }
        let loaded = self.systemd().show(units)?;
        if needs_reload
            || loaded
                .iter()
                .any(|it| it.is_loaded() && !it.get("DropInPaths").contains(FILE_NAME))
        {
            self.systemd().reload()?;
        }
        Ok(())
    }

    /// The units whose drop-in was removed or edited.
    pub fn missing(&self) -> Vec<String> {
        self.unguarded(&self.units())
    }

    fn unguarded(&self, units: &[String]) -> Vec<String> {
        units
            .iter()
            .filter(|it| fs::read_to_string(drop_in(&self.root, it)).ok() != Some(self.text(it)))
            .cloned()
            .collect()
    }

    /// `Restart=` skips the conditions of `[Unit]`, so a service checks again. It waits there while the application is frozen.
    fn text(&self, unit: &str) -> String {
        let (module, state) = (&self.module, format!("/{RUN_DIRECTORY}/{}", self.module));
        let mut text = format!(
            "# Sidekick lets this unit start only on the primary of module {module}. To undo that: skcli unprotect {module}\n\
             [Unit]\n{MODULE_KEY}{module}\nConditionPathExists={state}.primary\n"
        );
        if unit.ends_with(".service") {
            text += &format!(
                "\n[Service]\nExecCondition=+/bin/sh -c 'while [ -e {state}.frozen ]; do /bin/sleep 0.2; done; [ -e {state}.primary ]'\n"
            );
        }
        text
    }

    /// The unit that [`Guard::hold`] starts.
    pub fn hold_unit(&self) -> String {
        format!("sidekick-hold-{}.service", self.module)
    }

    /// At a shutdown, systemd would stop the units while the daemon still serves. This starts a transient unit that delays them until the
    /// permit is revoked. Ordering them before `sidekick.service` instead could form a cycle.
    pub async fn hold(&self) -> systemd::Result<()> {
        let wait = format!(
            "--property=ExecStop=/bin/sh -c 'while [ -e /{RUN_DIRECTORY}/{}.primary ]; do /bin/sleep 0.1; done'",
            self.module
        );
        let (name, mut units) = (self.hold_unit(), self.units());
        units.retain(|it| !it.contains("@."));
        let after = Vec::from_iter(
            units
                .iter()
                .map(|it| format!("--property=After={}", it.replace('\\', "\\\\"))),
        );
        let mut arguments = vec![
            "--no-block",
            "--collect",
            "--remain-after-exit",
            "--property=TimeoutStopSec=30",
            "--description=Sidekick switchover at shutdown",
            &wait,
            "--unit",
            &name,
        ];
        arguments.extend(after.iter().map(String::as_str).chain(["/bin/true"]));
        systemd::Systemd::of(&self.root)
            .run_transient(&arguments)
            .await
    }

    /// The units that stopping and fencing must reach, in start order.
    pub fn units(&self) -> Vec<String> {
        fs::read_to_string(self.file("units"))
            .unwrap_or_default()
            .lines()
            .map(str::to_owned)
            .collect()
    }

    /// Replaces that list.
    pub fn set_units(&self, units: &[String]) -> io::Result<()> {
        if units.is_empty() {
            return self.set("units", false);
        }
        self.set("new", true)?;
        fs::write(self.file("new"), units.join("\n"))?;
        fs::rename(self.file("new"), self.file("units"))
    }

    /// Whether the units may start.
    pub fn is_permitted(&self) -> bool {
        self.permit().exists()
    }

    pub(crate) fn permit(&self) -> PathBuf {
        self.file("primary")
    }

    /// Grants or revokes the permit.
    pub fn set_permitted(&self, is_permitted: bool) -> io::Result<()> {
        self.set("primary", is_permitted)
    }

    /// Delays the start of services, or ends that delay.
    pub fn set_frozen(&self, is_frozen: bool) -> io::Result<()> {
        self.set("frozen", is_frozen)
    }

    fn set(&self, flag: &str, is_set: bool) -> io::Result<()> {
        if is_set {
            fs::create_dir_all(self.root.join(RUN_DIRECTORY))?;
            return fs::write(self.file(flag), "");
        }
        tree::unless_missing(fs::remove_file(self.file(flag))).map(drop)
    }

    fn file(&self, suffix: &str) -> PathBuf {
        self.root
            .join(RUN_DIRECTORY)
            .join(format!("{}.{suffix}", self.module))
    }
}

/// The path of the drop-in that guards `unit`.
pub fn drop_in(root: &Path, unit: &str) -> PathBuf {
    root.join(UNIT_DIRECTORY)
        .join(format!("{unit}.d"))
        .join(FILE_NAME)
}

/// The units that have a drop-in, by module.
pub fn blocked(root: &Path) -> BTreeMap<String, Vec<String>> {
    let mut found = BTreeMap::<_, Vec<_>>::new();
    for directory in tree::children(&root.join(UNIT_DIRECTORY)) {
        if let Some(unit) = tree::name(&directory).strip_suffix(".d")
            && let Ok(text) = fs::read_to_string(directory.join(FILE_NAME))
            && let Some(module) = text.lines().find_map(|it| it.strip_prefix(MODULE_KEY))
        {
            found
                .entry(module.to_owned())
                .or_default()
                .push(unit.to_owned());
        }
    }
    found
}

/// Removes the drop-ins of a module, and starts its units.
#[derive(Serialize, Deserialize)]
pub struct Release {
    /// The module.
    pub module: String,
    /// The units to start, in order.
    pub start: Vec<String>,
    /// The replicated directories, which the daemon is about to uncover.
    pub directories: Vec<PathBuf>,
}

impl Release {
    /// Returns why a unit did not start, if one did not. It is released all the same.
    pub(crate) fn run(self, root: &Path) -> Result<Option<String>> {
        let began = Instant::now();
        while let Some(mount) = tree::mounts()?
            .iter()
            .find(|it| it.kind.starts_with("fuse") && self.directories.contains(&it.point))
        {
            if began.elapsed() >= UNCOVER_TIMEOUT {
                return Err(Error::new(
                    format!("{} is still mounted", mount.point.display()),
                    format!("skcli module status {}", self.module),
                ));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        let guard = Guard::new(root, &self.module);
        guard
            .set_permitted(false)
            .at("remove", guard.file("primary"))?;
        guard.install(&[])?;
        crate::host_name::SetHostName {
            module: self.module,
            name: None,
        }
        .run(root)?;
        // An interrupted run may have removed the drop-ins without this.
        guard.systemd().reload()?;
        Ok(guard.systemd().start(&self.start).err().map(|it| it.why))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The drop-in of a timer, as 0.3 writes it.
    const SAMPLE: &str = "# Sidekick lets this unit start only on the primary of module shop. To undo that: skcli unprotect shop
[Unit]
X-Sidekick-Module=shop
ConditionPathExists=/run/sidekick/units/shop.primary
";

    #[test]
    fn a_stored_drop_in_names_its_module_and_still_guards() {
        let root = tempfile::tempdir().unwrap();
        tree::replace(&drop_in(root.path(), "a.timer"), SAMPLE.as_bytes()).unwrap();
        assert_eq!(blocked(root.path())["shop"], ["a.timer"]);
        Guard::new(root.path(), "shop")
            .set_units(&["a.timer", "a.service"].map(str::to_owned))
            .unwrap();
        assert_eq!(Guard::modules(root.path()), ["shop"]);
        assert_eq!(Guard::new(root.path(), "shop").missing(), ["a.service"]);
    }
}
