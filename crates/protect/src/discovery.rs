//! Finds what belongs to a running application, from its units and their processes. Changes nothing.

mod attribution;
mod containers;
mod data;
mod hang_probes;
pub(crate) mod left_behind;
mod renames;
mod running;
mod settings;
mod units;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::accounts::{Account, Accounts, Kind};
use crate::application::Application;
use crate::connections::{Connection, Ends, Partners, Seen};
use crate::error::{Error, Result};
use crate::processes::{self, Process};
use crate::systemd::{Systemd, Unit, is_among};
use crate::{databases, guard, host_name, tree};
pub use running::{AwaitStart, ListServices, Service};

const STATE_PARENTS: [&str; 4] = ["/var/lib", "/var/spool", "/var/opt", "/srv"];
/// Many services run as these users, so their files say nothing about one of them.
pub(crate) const SHARED_USERS: [&str; 5] = ["root", "nobody", "daemon", "www-data", "apache"];

/// What the operator has typed, and what the watcher has seen.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Discover {
    /// The units of the application.
    pub units: Vec<String>,
    /// Its Compose projects.
    pub projects: BTreeSet<String>,
    /// The name of its module.
    pub module: String,
    /// Timers and sockets that do not belong to it.
    pub without: Vec<String>,
    /// Further data directories.
    pub directories: Vec<PathBuf>,
    /// Those of containers, which have their own accounts.
    #[serde(skip)]
    pub of_containers: Vec<PathBuf>,
    /// Further configuration files.
    pub files: Vec<PathBuf>,
    /// Paths that stay on each server.
    pub local: Vec<PathBuf>,
    /// The application has no data.
    pub has_no_data: bool,
    /// It is to run on all servers.
    pub is_farm: bool,
    /// Whether logins follow; `None` to find out.
    pub has_logins: Option<bool>,
    /// Whether the host name follows; `None` to find out.
    pub keeps_host_name: Option<bool>,
    /// The lasting files that it has written.
    pub written: BTreeSet<PathBuf>,
    /// The files in `/etc` that it has opened.
    pub opened: BTreeSet<PathBuf>,
    /// The directories between which it has renamed files.
    pub renames: BTreeSet<(PathBuf, PathBuf)>,
    /// The connections between the services of the server.
    pub connections: Vec<(Connection, Seen)>,
    /// Those of all modules.
    pub virtual_ips: Vec<IpAddr>,
    /// The addresses of this server in its cluster.
    pub server_ips: Vec<IpAddr>,
    /// The units and projects are added to the module, which exists. They need no data of their own.
    pub is_addition: bool,
    /// The containers that the module has already, if projects are added.
    pub extended: Option<module::Compose>,
    /// The directories that it replicates already.
    pub replicated: Vec<PathBuf>,
}

/// Lists all units of an application, so that the daemon can ask its watcher about them.
#[derive(Serialize, Deserialize)]
pub struct ListUnits(pub Discover);

impl ListUnits {
    pub(crate) fn run(self, root: &Path) -> Result<Vec<String>> {
        Ok(units::resolve(root, &self.0, &processes::all())?.guarded)
    }
}

/// The facts from which paths are derived.
struct Subject<'a> {
    request: &'a Discover,
    /// Including the services of timers and sockets.
    units: Vec<Unit>,
    processes: Vec<&'a Process>,
    accounts: Accounts,
    /// The users that it runs as, without root.
    users: Vec<Account>,
}

impl Discover {
    pub(crate) fn run(mut self, root: &Path) -> Result<Application> {
        let (systemd, containers) = (
            Systemd::of(root),
            containers::Containers::find(root, &mut self)?,
        );
        if self.is_addition {
            self.local.retain(|path| path.exists());
        }
        let (contained, processes): (Vec<_>, Vec<_>) = processes::all()
            .into_iter()
            .partition(|process| containers.as_ref().is_some_and(|it| it.contain(process)));
        let mut found = units::resolve(root, &self, &processes)?;
        found.is_farm = self.is_farm;
        // Only an instance of a template has properties.
        let instances = Vec::from_iter(found.guarded.iter().map(|it| it.replace("@.", "@0.")));
        let mut subject = Subject::new(&self, systemd.show(&instances)?, &processes)?;
        found.other_accounts = subject
            .words(&["Group", "SupplementaryGroups"])
            .map(|it| (Kind::Group, it))
            .collect();
        let mut hints = settings::find(&subject, &mut found)?;
        if found.matching.has_logins {
            // A process of a person is a session.
            let declared = Vec::from_iter(subject.words(&["User"]));
            subject.users.retain(|it| {
                !crate::logins::PEOPLE.contains(&it.id) || declared.contains(&it.name)
            });
        }
        found.matching.accounts = subject.users.iter().map(|it| it.name.clone()).collect();
        if let Some(containers) = &containers {
            containers.add_record(&mut hints, &mut found);
        }
        let mut units = found.guarded.clone();
        if self.is_addition {
            units.extend(guard::Guard::new(root, &self.module).units());
        }
        let of_containers = containers.iter().flat_map(containers::Containers::owners);
        let ends = Ends {
            units: &Vec::from_iter(units.iter().cloned().chain(of_containers)),
            published: &containers
                .as_ref()
                .map_or(Vec::new(), containers::Containers::ports),
            virtual_ips: &self.virtual_ips,
            server_ips: &self.server_ips,
        };
        let mut partners = Partners::new();
        ends.update(&mut partners, &self.connections);
        let mut connected = left_behind::connected(root, ends.units, &found.matching, &partners)?;
        connected
            .retain(|service| !self.is_addition || service.module.as_ref() != Some(&self.module));
        data::find(root, &subject, &hints, &connected, &mut found)?;
        if let Some(containers) = &containers {
            containers.add_paths(&mut hints, &mut found);
        }
        settings::add_housekeeping(&subject, &mut found)?;
        settings::finish(&subject, &mut found);
        settings::add_links(&subject, &hints, &mut found);
        found.age_s = found
            .replicated
            .keys()
            .filter_map(|it| tree::age_s(it))
            .max();
        let directories = Vec::from_iter(found.replicated.keys().cloned());
        subject.find_ports(&mut found)?;
        let declared = left_behind::declared(root, &units, &found.matching, true)?;
        let services = left_behind::merged(connected, declared);
        found
            .risks
            .extend(services.iter().map(left_behind::Service::risk));
        found
            .risks
            .extend(left_behind::fixed_addresses(&partners, |_| false));
        if self.is_farm {
            hang_probes::add(&subject, &mut found);
            found.keep_content();
            return Ok(found);
        }
        processes::require_unused(&processes, &units, &directories)?;
        if !found.units.is_empty() {
            found.host_name = subject.find_host_name(&found)?;
        }
        hang_probes::add(&subject, &mut found);
        found.risks.extend(left_behind::cron_jobs(
            &found.units,
            &found.matching,
            &directories,
        ));
        found
            .risks
            .extend(renames::risk(&self.renames, &directories));
        if let Some(containers) = containers {
            containers.finish(root, &contained, &mut found)?;
        }
        Ok(found)
    }
}

/// Checks and measures only the paths that are named, for a module that exists.
#[derive(Serialize, Deserialize)]
pub struct Measure(pub Discover);

impl Measure {
    pub(crate) fn run(self, _root: &Path) -> Result<Application> {
        let (subject, mut found) = (
            Subject::new(&self.0, Vec::new(), &[])?,
            Application::default(),
        );
        settings::add_named(&subject, &mut found)?;
        data::measure_named(&subject, &mut found)?;
        settings::add_links(&subject, &settings::Hints::default(), &mut found);
        Ok(found)
    }
}

impl<'a> Subject<'a> {
    fn new(request: &'a Discover, units: Vec<Unit>, all: &'a [Process]) -> Result<Subject<'a>> {
        let names = Vec::from_iter(units.iter().map(|it| it.id().to_owned()));
        let processes = Vec::from_iter(all.iter().filter(|it| is_among(&it.unit, &names)));
        let ids = processes
            .iter()
            .flat_map(|it| it.ids(&["Uid:"]))
            .map(|it| it.to_string());
        let keys = BTreeSet::from_iter(ids.chain(units.iter().flat_map(|it| it.list(&["User"]))));
        let accounts = Accounts::read(keys.clone())?;
        let users = keys.iter().filter_map(|key| {
            accounts
                .named(Kind::User, key)
                .or_else(|| accounts.numbered(Kind::User, key.parse().ok()?))
        });
        let users = users.filter(|it| it.id != 0).cloned().collect();
        Ok(Subject {
            request,
            units,
            processes,
            accounts,
            users,
        })
    }

    fn words(&self, properties: &[&str]) -> impl Iterator<Item = String> {
        self.units.iter().flat_map(move |it| it.list(properties))
    }

    fn own_users(&self) -> impl Iterator<Item = &Account> {
        self.users
            .iter()
            .filter(|it| !SHARED_USERS.contains(&it.name.as_str()))
    }

    /// The names under which its directories may be known.
    fn names(&self) -> BTreeSet<&str> {
        self.units
            .iter()
            .map(Unit::stem)
            .chain(self.own_users().map(|it| it.name.as_str()))
            .collect()
    }

    fn find_host_name(&self, found: &Application) -> Result<Option<(String, String)>> {
        let name = host_name::own();
        // In those, people choose the names of the directories.
        let databases = Vec::from_iter(
            self.processes
                .iter()
                .filter(|it| databases::of(it).is_some())
                .filter_map(|it| it.link("cwd")),
        );
        let searched = found.replicated.keys().filter(|it| !databases.contains(it));
        let why = match self.request.keeps_host_name {
            Some(is_kept) => is_kept.then(|| "--host-name is on".to_owned()),
            None => host_name::find_in(searched, &name)
                .map(|it| format!("{} is named after this server", it.display()))
                .or_else(|| {
                    let table = found
                        .compared
                        .keys()
                        .find(|it| it.starts_with("/etc") && host_name::is_key_in(it, &name))?;
                    Some(format!(
                        "{} has entries for this server's name",
                        table.display()
                    ))
                }),
        };
        let Some(why) = why else {
            return Ok(None);
        };
        for unit in &self.units {
            if let Some(obstacle) = host_name::obstacle(unit)? {
                return Err(Error::new(
                    format!("{why}, but {obstacle}"),
                    "give the application a fixed name in its own settings if it needs one, then repeat the command with --host-name off",
                ));
            }
        }
        Ok(Some((name, why)))
    }

    fn find_ports(&self, found: &mut Application) -> Result<()> {
        found.listeners = processes::listeners(self.processes.iter().copied());
        let active = self.units.iter().filter(|it| it.is_active());
        found.listeners.extend(active.flat_map(|it| it.listeners()));
        for unit in &self.units {
            let servers = Vec::from_iter(
                self.processes
                    .iter()
                    .copied()
                    .filter(|it| it.unit == unit.id() && databases::of(it).is_some()),
            );
            let Some(database) = servers.first().and_then(|it| databases::of(it)) else {
                continue;
            };
            let port = processes::listeners(servers.iter().copied())
                .iter()
                .filter(|it| it.1)
                .map(|it| it.0.port())
                .min();
            found
                .protocols
                .extend(port.map(|it| (it, database.protocol.to_owned())));
            if database.protocol == "redis" {
                found.risks.extend(databases::redis_risk(servers[0])?);
            }
        }
        let unsaved = crate::mosquitto::unsaved(self.processes.iter().copied());
        found.risks.extend(unsaved.map(|it| {
            format!(
                "{}, so a failover loses the latest ones; first run: {}",
                it.why, it.next
            )
        }));
        Ok(())
    }
}

/// The absolute paths in a command line or in a line of a configuration file.
pub(crate) fn paths_in(text: &str) -> impl Iterator<Item = PathBuf> {
    let words = text.split(|it: char| it.is_whitespace() || "=:,;\"'()<>[]?".contains(it));
    // Exactly two slashes begin the host of a URL.
    let paths = words
        .map(|it| it.trim_start_matches(['-', '+', '!']))
        .filter(|it| it.starts_with('/') && (!it.starts_with("//") || it.starts_with("///")));
    paths.map(|it| crate::paths::resolve(Path::new("/"), Path::new(it)))
}

/// Whether many programs keep their own directories in `path`.
pub(crate) fn is_shared(path: &Path) -> bool {
    const SHARED: &str = "/ /bin /boot /etc /home /lib /media /mnt /opt /root /run /sbin /srv /tmp /usr /usr/local /usr/local/bin /usr/local/etc /usr/local/lib \
        /usr/local/sbin /usr/local/share /usr/local/var /var /var/backups /var/cache /var/lib /var/lib/misc /var/local /var/log /var/opt /var/spool /var/tmp";
    SHARED.split(' ').any(|it| path == Path::new(it)) || tree::parent(path) == Path::new("/home")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_found_in_options_values_and_urls() {
        let found = paths_in(
            "--config=/etc/a.yml key = '/etc/b/../c' hash:/etc/aliases https://etc/x sqlite:////srv/a.db?mode=rw -/var/x a/b",
        );
        assert_eq!(
            Vec::from_iter(found),
            [
                "/etc/a.yml",
                "/etc/c",
                "/etc/aliases",
                "/srv/a.db",
                "/var/x"
            ]
            .map(PathBuf::from)
        );
    }
}
