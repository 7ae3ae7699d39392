//! The modules of the file that `skcli protect` creates, and the schedules of all modules. Pure, like `plan`.

use super::file::site::{Backup, Protect};
use super::file::{Description, Module};
use super::plan::{Goal, Installed, Plan, Seen, Step, has_never_run, is_ready, is_stopped};
use api::v1::{AddPathsRequest, BackupDetailsView, ProtectRequest};
use module::{Configuration, Mode, Package};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

impl Protect {
    pub(super) fn request(&self, description: &Description, module: &Module) -> ProtectRequest {
        let servers = description.servers_of(&module.servers);
        let all = self.clone();
        ProtectRequest {
            module: module.name.clone(),
            standby: servers
                .get(1)
                .filter(|_| !self.farm)
                .cloned()
                .unwrap_or_default(),
            servers: if self.farm { servers } else { Vec::new() },
            units: all.units,
            compose: all.compose,
            vm: all.vm,
            whole_server: all.whole_server,
            address: all.address,
            farm: all.farm,
            directories: all.directories,
            files: all.files,
            local: all.local,
            without: all.without,
            no_data: all.no_data,
            logins: all.logins,
            host_name: all.host_name,
            test: all.test,
            expect: all.expect,
            ..ProtectRequest::default()
        }
    }

    /// The options that create a module like `package`. `None` if `protect` does not create such modules.
    pub(super) fn of(package: &Package) -> Option<Protect> {
        let known = package.configuration();
        if package
            .files()
            .any(|it| it.0 != module::CONFIGURATION && it.0 != module::hosts::FILE)
        {
            return None;
        }
        // Settings that `protect` never writes would be lost.
        let mode = if known.mode == Mode::Farm {
            "farm"
        } else {
            "mirror"
        };
        let guest = known
            .guest
            .as_ref()
            .map_or("", |_| r#"<guest name="any" move="live"/>"#);
        let rfs = known
            .guest
            .as_ref()
            .map_or("", |_| r#"<rfs><replicated dir="/srv/any"/></rfs>"#);
        let (mut plain, _) = Configuration::parse(&format!(
            r#"<safe><service mode="{mode}">{rfs}{guest}</service></safe>"#
        ))
        .ok()?;
        if let Some((plain, known)) = plain.guest.as_mut().zip(known.guest.as_ref()) {
            plain.name.clone_from(&known.name);
        }
        if (&known.service, &known.heart, &known.guest, known.rfs.ack)
            != (&plain.service, &plain.heart, &plain.guest, plain.rfs.ack)
            || known.user.is_some()
            || known.test().is_some()
                && (known.mode == Mode::Farm || known.guest.is_some() || known.system.is_some())
        {
            return None;
        }
        if let Some(guest) = &known.guest {
            return Some(Protect {
                vm: guest.name.clone(),
                ..Protect::default()
            });
        }
        if let Some(system) = &known.system {
            return Some(Protect {
                whole_server: true,
                address: system.address.to_string(),
                ..Protect::default()
            });
        }
        let address = match known.addresses()[..] {
            _ if known.units.is_empty() && known.compose.is_none()
                || !known.matching.follows
                || known.mode == Mode::Light =>
            {
                return None;
            }
            [] => "none".to_owned(),
            [address] => address.to_string(),
            _ => return None,
        };
        let (farm, matching) = (known.mode == Mode::Farm, &known.matching);
        // `protect` lists the overrides of each unit, even where they do not exist.
        let files = matching
            .files
            .iter()
            .filter(|it| !it.starts_with("/etc/systemd/system"));
        // It finds the volumes and Compose files of each site by itself, and their paths may differ or not exist.
        let is_named = |it: &&PathBuf| known.compose.is_none() || !module::Compose::implies(it);
        Some(Protect {
            units: known.units.names.clone(),
            compose: known
                .compose
                .iter()
                .flat_map(|it| it.projects.clone())
                .collect(),
            address,
            farm,
            directories: texts(
                known
                    .rfs
                    .directories
                    .iter()
                    .chain(&matching.content)
                    .filter(is_named),
            ),
            files: texts(files.filter(is_named)),
            local: texts(&matching.ignored),
            no_data: !farm && known.rfs.directories.is_empty(),
            logins: matching.has_logins.then_some(true),
            host_name: known.host_name_of_units().map(|_| true),
            test: known
                .test()
                .map(|test| test.with.clone())
                .unwrap_or_default(),
            expect: known
                .test()
                .map(|test| test.expected.clone())
                .unwrap_or_default(),
            ..Protect::default()
        })
    }

    fn is_application_of(&self, known: &Configuration) -> bool {
        let address = Vec::from_iter(self.address.parse::<std::net::IpAddr>().ok());
        known.runs(&self.units, &self.compose, &self.vm, self.farm)
            && known.is_whole_server() == self.whole_server
            && (known.has_own_address() || known.addresses() == address)
    }

    /// The paths that `known` lacks.
    pub(super) fn additions(&self, known: &Configuration) -> AddPathsRequest {
        // What a whole server has left with its host matters only during its conversion.
        if self.whole_server {
            return AddPathsRequest::default();
        }
        let matching = &known.matching;
        let directories = Vec::from_iter(known.rfs.directories.iter().chain(&matching.content));
        let copied = Vec::from_iter(directories.iter().copied().chain(&matching.files));
        let outside = |named: &[String], tops: &[&PathBuf]| {
            let is_inside = |path: &Path| tops.iter().any(|it| path.starts_with(it));
            let is_new = |path: &&String| {
                !is_inside(Path::new(path))
                    && !self.targets.get(*path).is_some_and(|it| is_inside(it))
            };
            Vec::from_iter(named.iter().filter(is_new).cloned())
        };
        let has_test = known.test().map_or(self.test == "none", |test| {
            test.with == self.test.trim() && test.expected == self.expect
        });
        let [test, expect] = [&self.test, &self.expect].map(|text| {
            if has_test {
                String::new()
            } else {
                text.clone()
            }
        });
        AddPathsRequest {
            test,
            expect,
            directories: outside(&self.directories, &directories),
            files: outside(&self.files, &copied),
            local: outside(&self.local, &Vec::from_iter(&matching.ignored)),
            logins: self.logins == Some(true) && !matching.has_logins,
            ..AddPathsRequest::default()
        }
    }
}

fn texts<'a>(paths: impl IntoIterator<Item = &'a PathBuf>) -> Vec<String> {
    Vec::from_iter(paths.into_iter().map(|it| it.display().to_string()))
}

impl Backup {
    pub(super) fn of(view: &BackupDetailsView) -> Option<Backup> {
        let schedule = view.status.as_ref().map(|it| it.schedule.clone());
        Some(Backup {
            schedule: schedule.filter(|it| !it.is_empty())?,
            command: view.command.clone(),
            timeout_s: Some(view.timeout_s),
            pause_replication: view.pause_replication,
        })
    }

    fn is_met_by(&self, set: &Backup) -> bool {
        *set == Backup {
            timeout_s: self.timeout_s.or(set.timeout_s),
            ..self.clone()
        }
    }
}

impl Plan {
    pub(super) fn protect_all(&mut self, goal: &Goal, seen: &Seen) {
        for module in &goal.description.modules {
            let installed = seen.modules.get(&module.name);
            if let Some(wanted) = &module.protect {
                self.protect(goal, module, wanted, installed);
            }
            let is_coming = self.steps.iter().any(|it| matches!(it, Step::Install(name) | Step::Protect(name) if *name == module.name));
            match (&module.backup, installed.and_then(|it| it.backup.as_ref())) {
                (Some(wanted), Some(set)) if wanted.is_met_by(set) => {}
                (Some(_), _) if installed.is_some() || is_coming => {
                    self.steps.push(Step::ScheduleBackup(module.name.clone()))
                }
                (None, Some(_)) => self.notes.push(format!(
                    "note: the backup schedule of {0} is not in the file, but is kept; to remove it: skcli module backup {0} --schedule none",
 module.name
                )),
                (Some(_) | None, _) => {}
            }
        }
    }

    fn protect(
        &mut self,
        goal: &Goal,
        module: &Module,
        wanted: &Protect,
        installed: Option<&Installed>,
    ) {
        let (name, servers) = (&module.name, goal.description.servers_of(&module.servers));
        let known = installed.and_then(|it| it.configuration.as_ref());
        let Some((installed, known)) = installed.zip(known).filter(|it| !is_unfinished(it.0))
        else {
            return match servers.first().filter(|it| **it != goal.me) {
                _ if module.start == Some(false) => self.pending.push(format!(
                    "{name} is not protected, because that would start it; next: remove `start: false`"
                )),
                None => self.steps.push(Step::Protect(name.clone())),
                Some(other) => self.pending.push(format!(
                    "{name} is not protected yet; next: the same command on {other}, which runs it"
                )),
            };
        };
        if !wanted.is_application_of(known) {
            return self.pending.push(format!(
                "{name} stays as it is, but the file has other units or projects, another guest or another address; correct the file, or: skcli unprotect {name}"
            ));
        }
        let state = &installed.state;
        let hosts = BTreeSet::from_iter(state.servers.iter().map(|it| &it.server));
        if hosts != BTreeSet::from_iter(&servers) {
            self.pending.push(format!(
                "{name} stays on its servers, but the file says {}: skcli module place --help",
                servers.join(", ")
            ));
        }
        let mut added = wanted.additions(known);
        if !wanted.farm && !added.directories.is_empty() {
            let options = std::mem::take(&mut added.directories)
                .into_iter()
                .flat_map(|it| ["--dir".to_owned(), it]);
            let options = module::shell_words(&Vec::from_iter(options));
            self.pending.push(format!(
                "a further directory restarts {name}; next: skcli module add {name} {options}"
            ));
        }
        if added != AddPathsRequest::default() {
            self.steps.push(Step::AddPaths(name.clone()));
        }
        if module.drill.is_none() && installed.drill.is_some() {
            self.notes.push(format!(
                "note: the drill schedule of {name} is not in the file, but is kept"
            ));
        }
        if module.drill.is_some() && module.drill != installed.drill {
            self.steps.push(Step::ScheduleDrill(name.clone()));
        }
        if module.start == Some(false) {
            return;
        }
        if state.has_maintenance {
            self.pending.push(format!(
                "{name} is not started or awaited during maintenance; see: skcli status"
            ));
        } else if state.servers.iter().any(is_stopped) {
            self.steps.push(Step::Start {
                module: name.clone(),
                units: Vec::new(),
            });
        } else if let Some(server) = state.servers.iter().find(|it| !is_ready(it)) {
            self.steps.push(Step::Wait(format!(
                "{name} on {} ({}); see: skcli module log {name}",
                server.server, server.detail
            )));
        }
    }
}

/// A `protect` was interrupted, and the application still runs without the module.
fn is_unfinished(installed: &Installed) -> bool {
    let state = &installed.state;
    has_never_run(state)
        || state.mode == "farm" && state.source.is_empty() && state.servers.iter().any(is_stopped)
}
