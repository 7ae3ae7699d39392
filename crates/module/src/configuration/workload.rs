//! What follows from the kinds of workload that a module has: units, Compose projects, a guest and a whole server. Code that serves
//! every kind asks these questions, and never which kind it is.

use std::collections::BTreeSet;

use super::{Configuration, Mode, MoveMethod, Probe, System, When, unit_name};

/// The names of what other managers run for a module.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Parts {
    units: Vec<String>,
    projects: BTreeSet<String>,
    guest: Option<String>,
    system: Option<System>,
}

impl Parts {
    /// Whether only scripts run the application.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Parts::default()
    }

    /// Whether `next` takes over the running application as it is. That holds for a guest that scripts have started.
    #[must_use]
    pub fn is_adopted_by(&self, next: &Parts) -> bool {
        self.guest.is_none() && next.guest.is_some()
    }

    /// In words, why an application that was started with these must be restarted to have those of `next`.
    #[must_use]
    pub fn lacks(&self, next: &Parts) -> Option<&'static str> {
        if self.guest != next.guest {
            Some("another guest")
        } else if self.system != next.system {
            Some("another system")
        } else if self.projects.is_empty() && !next.projects.is_empty() {
            Some("no containers")
        } else {
            (self.units != next.units).then_some("other units")
        }
    }

    /// One that the module `other` runs too. Its scripts run the units that it checks on its primary.
    #[must_use]
    pub fn shared_with(&self, other: &Configuration) -> Option<&String> {
        let mut theirs = other.parts();
        let checkers = other.watching.checkers.iter();
        theirs
            .units
            .extend(checkers.filter_map(|checker| match &checker.probe {
                Probe::Unit { name } if checker.when == When::Prim => unit_name(name),
                _ => None,
            }));
        let unit = self.units.iter().find(|unit| theirs.units.contains(unit));
        let project = self
            .projects
            .iter()
            .find(|name| theirs.projects.contains(*name));
        unit.or(project)
            .or(self.guest.as_ref().filter(|_| self.guest == theirs.guest))
    }
}

impl Configuration {
    /// What other managers run for it.
    #[must_use]
    pub fn parts(&self) -> Parts {
        Parts {
            units: self.units.names.clone(),
            projects: self
                .compose
                .iter()
                .flat_map(|compose| compose.projects.clone())
                .collect(),
            guest: self.guest.as_ref().map(|guest| guest.name.clone()),
            system: self.system.clone(),
        }
    }

    /// Whether it runs what an operator has named for `protect`. An empty `guest` names none.
    #[must_use]
    pub fn runs(&self, units: &[String], projects: &[String], guest: &str, is_farm: bool) -> bool {
        let parts = self.parts();
        is_farm == (self.mode == Mode::Farm)
            && guest == parts.guest.unwrap_or_default()
            && units.iter().all(|unit| self.units.has(unit))
            && projects.iter().all(|name| parts.projects.contains(name))
    }

    /// Whether it runs a whole server. That sees none of its host's files, settings and ports.
    #[must_use]
    pub fn is_whole_server(&self) -> bool {
        self.system.is_some()
    }

    /// Whether a container engine may keep its overlays in the replicated directories.
    #[must_use]
    pub fn has_overlays(&self) -> bool {
        self.system.is_some()
    }

    /// Whether the application has accounts of its own, so that the owners of its files mean nothing on the servers.
    #[must_use]
    pub fn has_own_accounts(&self) -> bool {
        self.guest.is_some() || self.compose.is_some() || self.system.is_some()
    }

    /// Whether the application configures its address itself, so that `protect` gives it no virtual IP.
    #[must_use]
    pub fn has_own_address(&self) -> bool {
        self.guest.is_some()
    }

    /// Whether some of its processes see other paths than the server does.
    #[must_use]
    pub fn has_own_mounts(&self) -> bool {
        self.compose.is_some() || self.system.is_some()
    }

    /// Whether a manager opens its ports, also in the firewall, for as long as each part runs.
    #[must_use]
    pub fn has_managed_ports(&self) -> bool {
        self.compose.is_some() || self.system.is_some()
    }

    /// What a manager confirms, if it reports the health of the whole application. That then needs no checker.
    #[must_use]
    pub fn managed_health(&self) -> Option<&'static str> {
        match (&self.system, &self.compose) {
            _ if self
                .units
                .names
                .iter()
                .any(|name| !name.ends_with(".timer")) =>
            {
                None
            }
            (Some(_), _) => Some("the services of the system run, and have their ports open"),
            (_, Some(_)) => Some("the containers pass their health checks"),
            (None, None) => None,
        }
    }

    /// Whether `<user>` needs scripts that start and stop the application.
    pub(crate) fn needs_start_script(&self) -> bool {
        self.guest.is_none() && self.compose.is_none() && self.system.is_none()
    }

    /// Whether the memory of the application can be saved and restored. A start that restores it must not be killed.
    #[must_use]
    pub fn has_memory(&self) -> bool {
        self.guest.is_some()
    }

    /// Whether a switchover moves that memory, so that the application only pauses.
    #[must_use]
    pub fn keeps_memory(&self) -> bool {
        self.guest
            .as_ref()
            .is_some_and(|guest| guest.method != MoveMethod::Restart)
    }

    /// Whether its directories may hold NVRAM or TPM state that nothing syncs. The template `vm` syncs its NVRAM.
    #[must_use]
    pub fn has_machine_state(&self) -> bool {
        let tpm = self
            .user
            .as_ref()
            .and_then(|user| user.variables.get("TPM"));
        self.guest.is_some() || tpm.is_some_and(|value| value == "yes")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNIT: &str = r#"<systemd><unit name="shop.service"/></systemd>"#;
    const PROJECT: &str = r#"<compose engine="docker" projects="shop" dir="/srv/shop"/>"#;
    const GUEST: &str = r#"<guest name="shop"/>"#;
    const CHECKED: &str =
        r#"<user/><errd><proc name="shop" service="yes" action="restart" class="prim"/></errd>"#;

    fn mirror(workload: &str) -> Configuration {
        let text = format!(
            r#"<safe><service mode="mirror"><rfs><replicated dir="/srv/shop"/></rfs>{workload}</service></safe>"#
        );
        Configuration::parse(&text).unwrap().0
    }

    #[test]
    fn modules_share_only_parts_of_the_same_kind() {
        for ours in [UNIT, PROJECT, GUEST] {
            for theirs in [UNIT, PROJECT, GUEST, CHECKED, ""] {
                let is_shared = mirror(ours).parts().shared_with(&mirror(theirs)).is_some();
                assert_eq!(
                    is_shared,
                    ours == theirs || [ours, theirs] == [UNIT, CHECKED],
                    "{ours} {theirs}"
                );
            }
        }
    }

    #[test]
    fn a_name_of_another_kind_is_another_workload() {
        let shop = ["shop".to_owned()];
        let named = |known: Configuration| {
            [
                known.runs(&shop, &[], "", false),
                known.runs(&[], &shop, "", false),
                known.runs(&[], &[], "shop", false),
                known.runs(&shop, &[], "", true),
            ]
        };
        assert_eq!(named(mirror(UNIT)), [true, false, false, false]);
        assert_eq!(named(mirror(PROJECT)), [false, true, false, false]);
        assert_eq!(named(mirror(GUEST)), [false, false, true, false]);
    }
}
