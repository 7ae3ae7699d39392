//! Queries and commands for systemd.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

pub use crate::program::checked;
use crate::{Result, program};

const PROPERTIES: &str = "--property=Id,Names,Description,LoadState,ActiveState,Result,ConditionResult,UnitFileState,FragmentPath,SourcePath,\
    DropInPaths,Transient,Type,MainPID,Accept,Listen,Triggers,TriggeredBy,ConsistsOf,Requires,Wants,BindsTo,PartOf,After,User,Group,SupplementaryGroups,DynamicUser,RootDirectory,\
    RootImage,BindPaths,StateDirectory,ConfigurationDirectory,WorkingDirectory,ReadWritePaths,Environment,EnvironmentFiles,ExecStart,ExecStartPre,ExecStartPost,\
    ExecStop,ExecReload,InvocationID";

/// The systemd below a root directory. A daemon with another root than `/` does not own the machine, and finds none.
#[derive(Clone, Debug)]
pub struct Systemd {
    program: PathBuf,
}

/// The properties of a unit.
#[derive(Clone, Debug, Default)]
pub struct Unit(BTreeMap<String, String>);

impl Unit {
    pub(crate) fn parse(text: &str) -> Unit {
        let mut unit = Unit::default();
        for (name, value) in text.lines().filter_map(|line| line.split_once('=')) {
            unit.0
                .entry(name.to_owned())
                .and_modify(|all| *all = format!("{all} {value}"))
                .or_insert_with(|| value.to_owned());
        }
        unit
    }

    /// A property; empty if the unit does not have it.
    pub fn get(&self, property: &str) -> &str {
        self.0.get(property).map_or("", String::as_str)
    }

    /// The words of these properties. systemctl quotes a word that has spaces or backslashes.
    pub(crate) fn list(&self, properties: &[&str]) -> Vec<String> {
        let mut words = Vec::new();
        for property in properties {
            for (index, part) in self.get(property).split('"').enumerate() {
                match index % 2 {
                    0 => words.extend(part.split_whitespace().map(str::to_owned)),
                    _ => words.push(part.replace("\\\\", "\\")),
                }
            }
        }
        words
    }

    /// Its name, never an alias.
    pub fn id(&self) -> &str {
        self.get("Id")
    }

    /// Its name without instance and suffix.
    pub(crate) fn stem(&self) -> &str {
        let id = self.id();
        id.split_once('@')
            .or(id.rsplit_once('.'))
            .map_or(id, |(stem, _)| stem)
    }

    /// Whether it has started, and has not stopped or failed.
    pub fn is_active(&self) -> bool {
        matches!(
            self.get("ActiveState"),
            "active" | "reloading" | "refreshing"
        )
    }

    pub(crate) fn is_service(&self) -> bool {
        self.id().ends_with(".service")
    }

    /// The units that do the work of a wrapper such as Debian's `postgresql.service`.
    pub(crate) fn parts(&self) -> Vec<String> {
        match self.get("Type") {
            "oneshot" => self.list(&["ConsistsOf"]),
            _ => Vec::new(),
        }
    }

    /// The services that this timer, socket or path starts. `NAME@.service` stands for all instances.
    pub(crate) fn triggered(&self) -> Vec<String> {
        match self.get("Accept") {
            "yes" => vec![format!("{}@.service", self.stem())],
            _ => self.list(&["Triggers"]),
        }
    }
}

/// Whether `name` is one of `units`, or an instance of one.
pub fn is_among(name: &str, units: &[String]) -> bool {
    let template = name
        .split_once('@')
        .map(|(stem, _)| format!("{stem}@.service"));
    units
        .iter()
        .any(|it| it == name || Some(it) == template.as_ref())
}

impl Systemd {
    /// The one that manages `root`.
    pub fn of(root: &Path) -> Systemd {
        Systemd {
            program: root.join("bin/systemctl"),
        }
    }

    /// `systemctl ARGUMENTS -- UNITS`.
    pub fn command(&self, arguments: &[&str], units: &[impl AsRef<str>]) -> Command {
        let mut command = program::command(&self.program, arguments);
        command
            .arg("--")
            .args(units.iter().map(|it| it.as_ref().replace("@.", "@*.")));
        command
    }

    /// Stops one unit and no other. Dependent units would not be started again, and during a shutdown they may wait for the daemon.
    pub fn stop_command(&self, unit: &str) -> Command {
        self.command(&["stop", "--job-mode=ignore-dependencies"], &[unit])
    }

    /// The properties of `units`, which may be patterns.
    pub fn show(&self, units: &[impl AsRef<str>]) -> Result<Vec<Unit>> {
        if units.is_empty() {
            return Ok(Vec::new());
        }
        let text = program::run(&mut self.command(&["show", PROPERTIES], units))?;
        Ok(text
            .split("\n\n")
            .map(Unit::parse)
            .filter(|it| !it.id().is_empty())
            .collect())
    }

    /// `units` by their real names, each followed by the units that it starts or that start it. Such a socket may be inactive
    /// now, and take the port at the next boot.
    pub(crate) fn with_related(&self, units: &[String]) -> Result<Vec<String>> {
        let mut all = Vec::new();
        for unit in self.show(units)? {
            for name in [
                vec![unit.id().to_owned()],
                unit.parts(),
                unit.triggered(),
                unit.list(&["TriggeredBy"]),
            ]
            .concat()
            {
                if !all.contains(&name) && !module::is_system_unit(&name) {
                    all.push(name);
                }
            }
        }
        Ok(all)
    }

    pub(crate) fn reload(&self) -> Result<()> {
        program::run(&mut program::command(&self.program, &["daemon-reload"])).map(drop)
    }

    pub(crate) fn stop(&self, units: &[String]) -> Result<()> {
        let running = self
            .show(&stop_order(units))?
            .into_iter()
            .filter(|it| !matches!(it.get("ActiveState"), "inactive" | "failed"));
        for unit in running {
            program::run(&mut self.stop_command(unit.id()))?;
        }
        Ok(())
    }

    /// Starts `units` in order, and continues after a failure.
    pub(crate) fn start(&self, units: &[String]) -> Result<()> {
        let start = |unit: &String| {
            program::query(&mut self.command(&["reset-failed"], &[unit]))?;
            program::run(&mut self.command(&["start"], &[unit])).map(drop)
        };
        units.iter().map(start).fold(Ok(()), Result::and)
    }
}

/// Timers, sockets and paths first, so that they start nothing again; then the services, last to first.
pub fn stop_order(units: &[String]) -> Vec<String> {
    let mut order = Vec::from_iter(units.iter().rev().cloned());
    order.sort_by_key(|it| it.ends_with(".service"));
    order
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_unquoted_and_repeated_properties_are_joined() {
        let unit = Unit::parse(
            "After=a.service \"b@x\\\\x2dy.service\"\nReadWritePaths=\"/srv/my shop\"\nReadWritePaths=/b\n",
        );
        assert_eq!(
            unit.list(&["After", "ReadWritePaths"]),
            ["a.service", "b@x\\x2dy.service", "/srv/my shop", "/b"]
        );
    }

    #[test]
    fn a_socket_that_accepts_stands_for_all_its_instances() {
        let units = Unit::parse("Id=echo.socket\nAccept=yes\n").triggered();
        assert!(is_among("echo@3-10.0.0.1:7.service", &units));
        assert!(!is_among("echo2@3.service", &units));
    }
}
