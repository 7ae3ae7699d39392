//! The properties of units, and their names.

use std::collections::BTreeMap;
use std::net::SocketAddr;

pub(crate) const PROPERTIES: &str = "--property=Id,Names,Description,LoadState,ActiveState,Result,ConditionResult,UnitFileState,FragmentPath,SourcePath,\
    DropInPaths,Transient,Type,MainPID,Accept,Listen,Triggers,TriggeredBy,ConsistsOf,Requires,Wants,BindsTo,PartOf,After,User,Group,SupplementaryGroups,DynamicUser,RootDirectory,\
    RootImage,BindPaths,StateDirectory,ConfigurationDirectory,WorkingDirectory,ReadWritePaths,Environment,EnvironmentFiles,ExecStart,ExecStartPre,ExecStartPost,\
    ExecStop,ExecReload,InvocationID,SubState,Job,NRestarts,ExecMainCode,ExecMainStatus,ConditionTimestampMonotonic,ActiveEnterTimestampMonotonic,\
    InactiveExitTimestampMonotonic,ExecMainStartTimestampMonotonic";

/// The properties of a unit.
#[derive(Clone, Debug, Default)]
pub struct Unit(BTreeMap<String, String>);

impl Unit {
    /// Reads one block of `systemctl show`.
    pub fn parse(text: &str) -> Unit {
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

    /// A numeric property; zero if the unit does not have it.
    pub fn number(&self, property: &str) -> u64 {
        self.get(property).parse().unwrap_or(0)
    }

    /// Its `ActiveState`.
    pub fn state(&self) -> &str {
        self.get("ActiveState")
    }

    /// Whether it starts at boot.
    pub fn is_enabled(&self) -> bool {
        self.get("UnitFileState") == "enabled"
    }

    /// Whether it exists, and is neither masked nor invalid.
    pub fn is_loaded(&self) -> bool {
        self.get("LoadState") == "loaded"
    }

    /// Whether a condition has prevented its last start. systemd forgets a one-shot unit that has ended, and then shows no time.
    pub fn was_skipped(&self) -> bool {
        self.get("ConditionResult") == "no" && self.number("ConditionTimestampMonotonic") > 0
    }

    /// The words of these properties. systemctl quotes a word that has spaces or backslashes.
    pub fn list(&self, properties: &[&str]) -> Vec<String> {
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
    pub fn stem(&self) -> &str {
        let id = self.id();
        id.split_once('@')
            .or(id.rsplit_once('.'))
            .map_or(id, |(stem, _)| stem)
    }

    /// Whether it has started, and has not stopped or failed.
    pub fn is_active(&self) -> bool {
        matches!(self.state(), "active" | "reloading" | "refreshing")
    }

    /// Whether it is a service.
    pub fn is_service(&self) -> bool {
        self.id().ends_with(".service")
    }

    /// The units that do the work of a wrapper such as Debian's `postgresql.service`.
    pub fn parts(&self) -> Vec<String> {
        match (self.get("Type"), self.get("SubState")) {
            ("oneshot", _) | (_, "exited") => self.list(&["ConsistsOf"]),
            _ => Vec::new(),
        }
    }

    /// The IP addresses of this socket unit, each with whether it is for TCP.
    pub fn listeners(&self) -> Vec<(SocketAddr, bool)> {
        let listener = |pair: &[String]| Some((pair[0].parse().ok()?, pair[1] == "(Stream)"));
        self.list(&["Listen"])
            .windows(2)
            .filter_map(listener)
            .collect()
    }

    /// The services that this timer, socket or path starts. `NAME@.service` stands for all instances.
    pub fn triggered(&self) -> Vec<String> {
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
