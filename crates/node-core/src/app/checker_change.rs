//! Decides whether a new configuration changes the checkers at once, or only with the application.
//!
//! An application that runs does not notice new variables or start scripts. A checker that is made for them would find it down, and a rule
//! would restart it without anybody's wish.

use std::collections::BTreeMap;
use std::net::IpAddr;

use module::{Checker, Configuration, Package, Probe, When};

/// What an application is started with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Launch {
    variables: BTreeMap<String, String>,
    files: blake3::Hash,
    parts: module::Parts,
    /// The package has the script `update`, which brings a change to the application that runs.
    pub is_updated: bool,
}

impl Launch {
    /// What the application of this package is started with.
    pub fn of(package: &Package) -> Launch {
        let Configuration { user, watching, .. } = package.configuration();
        let counts = |file: &str| match file.strip_prefix("bin/") {
            Some(name) => {
                let watches = watching.programs().any(|(program, _)| program == name);
                !(watches || name.starts_with("stop_") || name == "poststop")
            }
            None => file.starts_with("conf/") && file != "conf/userconfig.xml",
        };
        let mut files = blake3::Hasher::new();
        for (name, bytes) in package.files().filter(|(name, _)| counts(name)) {
            files.update(name.as_bytes());
            files.update(blake3::hash(bytes).as_bytes());
        }
        Launch {
            variables: user
                .iter()
                .flat_map(|user| user.variables.clone())
                .collect(),
            files: files.finalize(),
            parts: package.configuration().parts(),
            is_updated: package.files().any(|(name, _)| name == "bin/update"),
        }
    }

    /// In words, what an application that was started with this lacks of `next`.
    pub fn lacks(&self, next: &Launch) -> Option<&'static str> {
        if self.parts.is_adopted_by(&next.parts) {
            None
        } else if let Some(words) = self.parts.lacks(&next.parts) {
            Some(words)
        } else if self.variables != next.variables {
            Some("other variables")
        } else {
            (self.files != next.files).then_some("other scripts or files")
        }
    }

    /// True when the checkers `old` must go on to watch an application that was started with this, although `next` comes with `new`.
    pub fn keeps_checkers(&self, next: &Launch, old: &[Checker], new: &[Checker]) -> bool {
        // A program gets the variables, too.
        let is_program = |checker: &Checker| matches!(checker.probe, Probe::Custom { .. });
        let is_affected = changed(old, new).next().is_some() || of_application(new).any(is_program);
        is_affected && self.lacks(next).is_some() && !next.is_updated
    }
}

/// The checkers of `new` that look at the application, and that `old` does not have like that.
pub fn changed<'a>(old: &'a [Checker], new: &'a [Checker]) -> impl Iterator<Item = &'a Checker> {
    of_application(new).filter(|checker| !old.contains(checker))
}

/// The others look at what surrounds it, or at addresses, which change at once.
fn of_application(checkers: &[Checker]) -> impl Iterator<Item = &Checker> {
    checkers.iter().filter(|checker| {
        checker.when != When::Pre
            && matches!(
                checker.probe,
                Probe::Tcp { .. } | Probe::Process(_) | Probe::Unit { .. } | Probe::Custom { .. }
            )
    })
}

/// The checkers `old`, for an application that stays while its addresses change: each port is looked for at the host that `new` names.
pub fn at_new_hosts(old: &[Checker], new: &[Checker], gone: &[String]) -> Vec<Checker> {
    let mut kept = old.to_vec();
    for checker in &mut kept {
        let successor = new.iter().find(|each| each.resource == checker.resource);
        if let Probe::Tcp { host, .. } = &mut checker.probe
            && let Some(Probe::Tcp { host: moved, .. }) = successor.map(|each| &each.probe)
            && gone.contains(host)
        {
            host.clone_from(moved);
        }
    }
    kept
}

/// The virtual IPs of `old` that `new` lacks.
pub fn removed_addresses(old: &Configuration, new: &Configuration) -> Vec<IpAddr> {
    let mut removed = old.addresses();
    removed.retain(|address| !new.addresses().contains(address));
    removed
}

/// The first checker of `module` that tests one of `addresses`, with that address.
pub fn of_address<'a>(
    module: &'a Configuration,
    addresses: &[IpAddr],
) -> Option<(&'a Checker, IpAddr)> {
    module.watching.checkers.iter().find_map(|checker| {
        let tested = match &checker.probe {
            Probe::Tcp { host, .. }
            | Probe::Ping { host }
            | Probe::Module {
                host: Some(host), ..
            } => host.split(',').filter_map(|ip| ip.parse().ok()).collect(),
            Probe::Test(test) => {
                let words = test
                    .with
                    .split(|sign: char| !sign.is_ascii_hexdigit() && !".:".contains(sign));
                let hosts = words.flat_map(|word| word.split(':').chain([word]));
                hosts.filter_map(|host| host.parse().ok()).collect()
            }
            Probe::Address { address }
            | Probe::OwnAddress { address }
            | Probe::Connections { address } => vec![*address],
            // These name a subnet, or no address at all.
            Probe::Interface { .. }
            | Probe::Module { host: None, .. }
            | Probe::SplitBrain { .. }
            | Probe::Path { .. }
            | Probe::Mount { .. }
            | Probe::Custom { .. }
            | Probe::Process(_)
            | Probe::Unit { .. } => Vec::new(),
        };
        let address = tested
            .into_iter()
            .find(|address| addresses.contains(address))?;
        Some((checker, address))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::story::package;

    fn checkers(package: &Package) -> &[Checker] {
        &package.configuration().watching.checkers
    }

    fn keeps(old: &Package, new: &Package) -> bool {
        Launch::of(old).keeps_checkers(&Launch::of(new), checkers(old), checkers(new))
    }

    #[test]
    fn regression_a_checker_changes_when_the_application_does() {
        let (old, port) = (package(&[], &[]), ("5432", "5433"));
        assert!(keeps(&old, &package(&[port], &[])));
        let only_checker = ("port=\"%PORT%", "port=\"5433");
        assert!(keeps(
            &old,
            &package(&[only_checker], &[("conf/db.conf", "5433")])
        ));
        assert!(!keeps(&old, &package(&[only_checker], &[])), "it was wrong");
        assert!(!keeps(&old, &package(&[port], &[("bin/update", "reload")])));
        assert!(!keeps(&old, &package(&[], &[("bin/start_prim", "fast")])));
    }

    #[test]
    fn a_program_keeps_its_variables_and_is_mended_at_once() {
        let custom = ("<check>", r#"<check><custom ident="a" exec="look"/>"#);
        let old = package(&[custom], &[("bin/look", "wrong")]);
        assert!(!keeps(&old, &package(&[custom], &[("bin/look", "right")])));
        let variable = ("value=\"%PORT%", "value=\"1");
        assert!(keeps(
            &old,
            &package(&[custom, variable], &[("bin/look", "wrong")])
        ));
    }

    #[test]
    fn regression_a_checker_of_a_removed_address_is_found() {
        let vip = (
            "<rfs>",
            "<vip><interface_list><interface><real_interface><virtual_addr addr='10.0.0.100'/></real_interface></interface></interface_list></vip><rfs>",
        );
        let old = package(&[vip], &[]);
        let left = |edits: &[(&str, &str)]| {
            let new = package(&[&[vip], edits].concat(), &[]);
            let removed = removed_addresses(old.configuration(), new.configuration());
            let found = of_address(new.configuration(), &removed);
            found.map(|(checker, address)| format!("{} {address}", checker.resource))
        };
        let moved = ("10.0.0.100", "10.0.0.101");
        assert_eq!(left(&[moved]), None);
        for (class, to) in [("tcp", "port='1'"), ("ping", ""), ("ip", "")] {
            let checker =
                format!("<check><{class} ident='a'><to addr='10.0.0.100' {to}/></{class}>");
            assert_eq!(left(&[("<check>", &checker)]), None);
            assert_eq!(
                left(&[moved, ("<check>", &checker)]),
                Some(format!("{class}.a 10.0.0.100"))
            );
        }
    }

    #[test]
    fn a_port_that_stays_follows_its_address() {
        let address = ("10.0.0.100", "10.0.0.101");
        let (old, new) = (
            package(&[], &[]),
            package(&[address, ("5432", "5433")], &[]),
        );
        let kept = |gone: &[String]| at_new_hosts(checkers(&old), checkers(&new), gone);
        assert_eq!(
            kept(&["10.0.0.100".to_owned()]),
            checkers(&package(&[address], &[]))
        );
        assert_eq!(kept(&[]), checkers(&old));
    }
}
