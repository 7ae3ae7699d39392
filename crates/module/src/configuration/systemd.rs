//! `<systemd>`: the units that make up the application.

use std::time::Duration;

use serde::Serialize;

use super::gathering::{INTERVAL, rule_when_down};
use super::reading::Reading;
use super::value::Value;
use super::{Action, Checker, Probe, ResourceName, Rule, When};
use crate::error::ConfigError;
use crate::position::Position;
use crate::xml::Element;

const UNITS_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 250;
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);
const SUFFIXES: [&str; 4] = ["service", "socket", "timer", "path"];
/// Services that the standby needs too. Each name also stands for those that continue with `-` or `@`.
const SYSTEM_SERVICES: &str = "NetworkManager apparmor atd auditd chrony chronyd console-getty container-getty containerd cron crond \
    dbus docker firewalld getty ifup irqbalance iscsid libvirtd multipathd networking nfs-server nftables ntp ntpd ntpsec open-vm-tools podman \
    polkit qemu-guest-agent rpcbind rsyslog serial-getty sidekick snapd ssh sshd sssd systemd udisks2 ufw unattended-upgrades virtqemud";

/// `<systemd>`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Units {
    /// Full unit names, in start order.
    pub names: Vec<String>,
    /// Units that have not stopped after this time are killed.
    pub stop_timeout: Duration,
}

/// The checker of a unit, and the rule that restarts the application.
pub(super) type UnitCheck = (Position, Checker, Rule);

impl Default for Units {
    fn default() -> Units {
        Units {
            names: Vec::new(),
            stop_timeout: Duration::from_secs(300),
        }
    }
}

impl Units {
    /// Whether the module has no `<systemd>`.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Whether it has the unit that an operator has `typed`. A name without an instance stands for any instance.
    #[must_use]
    pub fn has(&self, typed: &str) -> bool {
        self.names.iter().any(|it| {
            unit_name(typed).as_ref() == Some(it)
                || !typed.contains('@') && unit_stem(it) == unit_stem(typed)
        })
    }

    pub(super) fn read(
        element: &Element,
        reading: &Reading,
    ) -> Result<(Units, Vec<UnitCheck>), ConfigError> {
        reading.attributes(element, &["stoptimeout"])?;
        reading.children(element, &["unit"], &[])?;
        reading.at_least_one(element, "unit")?;
        let (mut units, mut checks) = (Units::default(), Vec::new());
        if let Some(value) = reading.value(element, "stoptimeout")? {
            units.stop_timeout = value.duration("s")?;
        }
        for unit in reading.all(element, "unit") {
            reading.attributes(unit, &["name", "check"])?;
            reading.childless(unit)?;
            let name = units.add(&reading.needed(unit, "name")?)?;
            let is_checked = match reading.value(unit, "check")? {
                Some(value) => value.on_off()?,
                None => name.ends_with(".service") || name.ends_with(".socket"),
            };
            checks.extend(is_checked.then(|| check(unit.at, name)));
        }
        Ok((units, checks))
    }

    fn add(&mut self, value: &Value) -> Result<String, ConfigError> {
        let name = unit_name(&value.text).ok_or_else(|| {
            value.wrong("the name of a service, socket, timer or path unit, such as shop.service")
        })?;
        if is_system_unit(&name) {
            return Err(
                value.wrong("a unit of the application, because the standby needs this one too")
            );
        }
        if self.names.contains(&name) || self.names.len() == UNITS_MAX {
            return Err(value.wrong(format!("at most {UNITS_MAX} units, each listed once")));
        }
        self.names.push(name.clone());
        Ok(name)
    }
}

fn check(at: Position, name: String) -> UnitCheck {
    let resource = ResourceName {
        class: "proc".to_owned(),
        id: name.clone(),
    };
    let rule = rule_when_down(
        format!("proc_{name}"),
        &resource,
        Action::Restart,
        Duration::ZERO,
    );
    let checker = Checker {
        resource,
        when: When::Prim,
        probe: Probe::Unit { name },
        interval: INTERVAL,
        timeout: CHECK_TIMEOUT,
    };
    (at, checker, rule)
}

/// The full name of a unit that a module can run. The default suffix is `.service`.
#[must_use]
pub fn unit_name(text: &str) -> Option<String> {
    let (stem, suffix) = match text.rsplit_once('.') {
        Some((stem, suffix)) if SUFFIXES.contains(&suffix) => (stem, suffix),
        Some((_, "target" | "mount" | "automount" | "swap" | "slice" | "scope" | "device")) => {
            return None;
        }
        _ => (text, "service"),
    };
    let is_valid = stem.starts_with(|it: char| it.is_ascii_alphanumeric())
        && !stem.ends_with('@')
        && stem.len() + suffix.len() < NAME_BYTES_MAX
        && stem
            .chars()
            .all(|it| it.is_ascii_alphanumeric() || ":-_.\\@".contains(it));
    is_valid.then(|| format!("{stem}.{suffix}"))
}

/// The name of a unit without instance and suffix.
#[must_use]
pub fn unit_stem(unit: &str) -> String {
    let full = unit_name(unit).unwrap_or_else(|| unit.to_owned());
    full.split_once('@')
        .or(full.rsplit_once('.'))
        .map_or(unit, |it| it.0)
        .to_owned()
}

/// Whether the unit with this full name belongs to the server, and so must never be blocked.
#[must_use]
pub fn is_system_unit(name: &str) -> bool {
    let stem = name.rsplit_once('.').map_or(name, |(stem, _)| stem);
    let mut rests = SYSTEM_SERVICES
        .split(' ')
        .filter_map(|it| stem.strip_prefix(it));
    stem.starts_with("user@")
        || stem != "docker-registry"
            && rests.any(|rest| rest.is_empty() || rest.starts_with(['-', '@']))
}

#[cfg(test)]
mod tests {
    use crate::Configuration;

    fn read(units: &str) -> Result<Configuration, String> {
        let text =
            format!(r#"<safe><service mode="mirror"><systemd>{units}</systemd></service></safe>"#);
        Configuration::parse(&text)
            .map(|it| it.0)
            .map_err(|it| it.to_string())
    }

    #[test]
    fn units_keep_their_order_and_only_daemons_are_checked() {
        let read = read(
            r#"<unit name="php8.2-fpm"/><unit name="migrate" check="off"/><unit name="a.timer"/>"#,
        )
        .unwrap();
        assert_eq!(
            read.units.names,
            ["php8.2-fpm.service", "migrate.service", "a.timer"]
        );
        let checked = Vec::from_iter(
            read.watching
                .checkers
                .iter()
                .map(|it| it.resource.to_string()),
        );
        assert_eq!(checked, ["proc.php8.2-fpm.service"]);
    }

    #[test]
    fn patterns_paths_and_units_of_the_server_are_refused() {
        for name in [
            "",
            "-H",
            "a*",
            "../a",
            "a b",
            "a@",
            "a.target",
            "ssh",
            "ssh.socket",
            "sidekick-console",
            "systemd-networkd",
            "shop.service",
        ] {
            assert!(
                read(&format!(r#"<unit name="shop"/><unit name="{name}"/>"#)).is_err(),
                "{name}"
            );
        }
        assert!(read(r#"<unit name="sshwifty"/><unit name="user-portal"/>"#).is_ok());
    }
}
