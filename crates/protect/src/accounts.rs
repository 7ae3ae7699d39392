//! Users and groups. Files are replicated with the numbers of their owners, so those must be the same on both servers.

mod alignment;
mod renumber;
mod residents;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

pub use module::accounts::{Kind, Names};
use program::Program;
use serde::{Deserialize, Serialize};

use crate::discovery::ListServices;
use crate::logins::{self, PEOPLE, Privileges};
use crate::processes::{self, Process};
use crate::systemd::is_among;
use crate::{Result, tree};
pub use alignment::{Alignment, Move};
pub use renumber::{Renumber, in_acls};
pub(crate) use residents::Resident;

/// Services of the server whose restart affects no application.
const HARMLESS: [&str; 5] = [
    "sidekick-console",
    "systemd-timesyncd",
    "chrony",
    "chronyd",
    "rsyslog",
];

/// A user or a group. It has no password.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Account {
    /// Its kind.
    pub kind: Kind,
    /// Its name.
    pub name: String,
    /// Its number.
    pub id: u32,
    /// The groups of a user, the primary one first.
    pub(crate) groups: Vec<String>,
    home: String,
    shell: String,
    /// False if it comes from a directory service.
    is_local: bool,
    /// The other services that run with it, and are stopped while its number changes.
    #[serde(default)]
    pub services: BTreeSet<String>,
    /// A process that runs with it, and must not be stopped.
    used_by: Option<String>,
}

impl Account {
    /// `None` if that directory is missing. A home on a share is taken to exist, because asking could hang.
    pub(crate) fn existing_home(&self) -> Option<String> {
        let (home, mounts) = (Path::new(&self.home), tree::mounts().ok()?);
        (!crate::paths::is_on_local_disk(home, &mounts) || home.is_dir()).then(|| self.home.clone())
    }

    /// Whether clients can log in to it with an SSH key.
    pub(crate) fn has_authorized_keys(&self) -> bool {
        let keys = Path::new(&self.home).join(".ssh/authorized_keys");
        keys.metadata().is_ok_and(|file| file.len() > 0)
    }
}

/// The accounts of a server.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Accounts(Vec<Account>);

/// Translates between the names and numbers of many accounts.
pub(crate) struct Index {
    names: BTreeMap<(Kind, u32), String>,
    ids: BTreeMap<(Kind, String), u32>,
}

impl Index {
    /// The number as text, if it has no name.
    pub(crate) fn name(&self, kind: Kind, id: u32) -> String {
        let name = self.names.get(&(kind, id));
        name.cloned().unwrap_or_else(|| id.to_string())
    }

    pub(crate) fn id(&self, kind: Kind, name: &str) -> std::io::Result<u32> {
        let id = self.ids.get(&(kind, name.to_owned())).copied();
        id.or_else(|| name.parse().ok())
            .ok_or_else(|| std::io::Error::other(format!("{kind} {name} does not exist")))
    }
}

/// The lines that the name services other than the local files have for `keys`. The C library would read those files again for each key.
fn look_up(database: &str, keys: Vec<&str>) -> Result<String> {
    const KEYS_MAX: usize = 2000;
    let settings = tree::read_settings(Path::new("/etc/nsswitch.conf"), 1 << 20);
    let mut lines = settings.lines().filter_map(|line| {
        let (name, services) = line.split('#').next()?.split_once(':')?;
        (name.trim() == database).then_some(services)
    });
    let mut services = Vec::from_iter(lines.next().unwrap_or_default().split_whitespace());
    services.retain(|word| *word != "files" && !word.contains(['[', ']', '=']));
    let mut found = String::new();
    for keys in keys.chunks(KEYS_MAX).filter(|_| !services.is_empty()) {
        let arguments = ["--service", &services.join(" "), "--", database];
        found += &Program::new("getent", &arguments)
            .args(keys)
            .expecting(&[0, 2])
            .run()?;
    }
    Ok(found)
}

impl Accounts {
    /// The local accounts, and those of a directory service that `keys` name or number.
    pub(crate) fn read(keys: impl IntoIterator<Item = String>) -> Result<Accounts> {
        let keys = BTreeSet::from_iter(keys);
        let local = ["/etc/passwd", "/etc/group"]
            .map(|it| String::from_utf8_lossy(&fs::read(it).unwrap_or_default()).into_owned());
        let mut accounts = Accounts::parse(&local[0], &local[1]);
        if !keys.is_empty() {
            let mut known = accounts.index();
            let is_unknown = |kind, key: &str| match key.parse() {
                Ok(id) => !known.names.contains_key(&(kind, id)),
                Err(_) => known.id(kind, key).is_err(),
            };
            let keys = keys.iter().map(String::as_str);
            let unknown = keys.clone().filter(|key| is_unknown(Kind::User, key));
            let users = look_up("passwd", unknown.collect())?;
            let keys = keys.chain(users.lines().filter_map(|it| it.split(':').nth(3)));
            let unknown = keys.filter(|key| is_unknown(Kind::Group, key));
            let groups = look_up("group", unknown.collect())?;
            for account in Accounts::parse(&users, &format!("{}\n{groups}", local[1])).0 {
                let name = (account.kind, account.name.clone());
                if known.ids.insert(name, account.id).is_none() {
                    accounts.0.push(Account {
                        is_local: false,
                        ..account
                    });
                }
            }
        }
        Ok(accounts)
    }

    pub(crate) fn parse(users: &str, groups: &str) -> Accounts {
        let [users, groups] = [users, groups].map(|text| {
            Vec::from_iter(
                text.lines()
                    .map(|it| Vec::from_iter(it.split(':')))
                    .filter(|it| it.len() >= 4),
            )
        });
        let names = BTreeMap::from_iter(groups.iter().rev().map(|group| (group[2], group[0])));
        let mut memberships = BTreeMap::<_, Vec<_>>::new();
        for group in &groups {
            for member in group[3].split(',') {
                memberships.entry(member).or_default().push(group[0]);
            }
        }
        let account = |kind, fields: &[&str]| {
            let [name, home, shell] =
                [0, 5, 6].map(|at| fields.get(at).copied().unwrap_or_default().to_owned());
            let groups = names
                .get(fields[3])
                .into_iter()
                .chain(memberships.get(fields[0]).into_iter().flatten())
                .filter(|_| kind == Kind::User)
                .map(|group| (*group).to_owned())
                .collect();
            Some(Account {
                kind,
                name,
                id: fields[2].parse().ok()?,
                groups,
                home,
                shell,
                is_local: true,
                services: BTreeSet::new(),
                used_by: None,
            })
        };
        let users = users.iter().filter_map(|it| account(Kind::User, it));
        Accounts(
            users
                .chain(groups.iter().filter_map(|it| account(Kind::Group, it)))
                .collect(),
        )
    }

    /// Of several accounts with one name or number, the first counts, as in the C library.
    pub(crate) fn index(&self) -> Index {
        let all = self.0.iter().rev();
        let names = all
            .clone()
            .map(|one| ((one.kind, one.id), one.name.clone()));
        let ids = all.map(|one| ((one.kind, one.name.clone()), one.id));
        Index {
            names: names.collect(),
            ids: ids.collect(),
        }
    }

    /// Marks the accounts of the processes that keep running when `units` stop. An unprotected service without connections may be restarted.
    pub(crate) fn mark_used(&mut self, root: &Path, processes: &[Process], units: &[String]) {
        let connected = processes::with_connections(processes);
        let mut restartable = Vec::from_iter(
            ListServices
                .run(root)
                .into_iter()
                .flatten()
                .map(|it| it.unit),
        );
        restartable.retain(|unit| connected.iter().all(|it| it.unit != *unit));
        restartable.extend(HARMLESS.map(|it| format!("{it}.service")));
        for process in processes.iter().filter(|it| !is_among(&it.unit, units)) {
            for (kind, ids) in [
                (Kind::User, process.ids(&["Uid:"])),
                (Kind::Group, process.ids(&["Gid:", "Groups:"])),
            ] {
                for account in self
                    .0
                    .iter_mut()
                    .filter(|it| it.kind == kind && ids.contains(&it.id))
                {
                    if restartable.contains(&process.unit) {
                        account.services.insert(process.unit.clone());
                    } else {
                        account.used_by.get_or_insert_with(|| process.describe());
                    }
                }
            }
        }
    }

    /// The names of the accounts that come from a directory service.
    pub(crate) fn foreign_names(&self, kind: Kind) -> BTreeSet<&str> {
        let foreign = self
            .0
            .iter()
            .filter(|one| one.kind == kind && !one.is_local);
        foreign.map(|one| one.name.as_str()).collect()
    }

    /// The numbers that are in use.
    pub(crate) fn ids(&self, kind: Kind) -> BTreeSet<u32> {
        let of_kind = self.0.iter().filter(|one| one.kind == kind);
        of_kind.map(|one| one.id).collect()
    }

    /// The account with this name.
    pub fn named(&self, kind: Kind, name: &str) -> Option<&Account> {
        self.0.iter().find(|it| it.kind == kind && it.name == name)
    }

    pub(crate) fn numbered(&self, kind: Kind, id: u32) -> Option<&Account> {
        self.0.iter().find(|it| it.kind == kind && it.id == id)
    }

    /// Takes people out of the groups that would make them administrators of another server. `services` need all their groups.
    pub fn drop_privileges(&mut self, there: &Privileges, services: &BTreeSet<String>) {
        for person in self
            .0
            .iter_mut()
            .filter(|it| PEOPLE.contains(&it.id) && !services.contains(&it.name))
        {
            person.groups.retain(|it| !there.groups.contains(it));
        }
    }

    /// The names and numbers of these accounts.
    pub fn keys(&self, names: &Names) -> BTreeSet<String> {
        let accounts = names
            .iter()
            .filter_map(|(kind, name)| self.named(*kind, name));
        accounts
            .flat_map(|it| [it.name.clone(), it.id.to_string()])
            .collect()
    }

    /// These users and their primary groups.
    pub fn with_groups(&self, users: &BTreeSet<String>) -> Names {
        let groups = users
            .iter()
            .filter_map(|it| self.named(Kind::User, it)?.groups.first());
        groups
            .map(|it| (Kind::Group, it.clone()))
            .chain(users.iter().map(|it| (Kind::User, it.clone())))
            .collect()
    }
}

/// Creates the account unless it exists, and adds a user to its groups.
pub(crate) fn ensure(root: &Path, account: &Account) -> Result<()> {
    let exists = Accounts::read([account.name.clone()])?
        .named(account.kind, &account.name)
        .is_some();
    if !exists && account.kind == Kind::User && PEOPLE.contains(&account.id) {
        logins::record(root, [(account.name.clone(), Some(String::new()))])?;
    }
    let (id, others) = (
        account.id.to_string(),
        account.groups.get(1..).unwrap_or_default().join(","),
    );
    let primary = account.groups.first().map_or("users", String::as_str);
    let command = match (account.kind, exists) {
        (Kind::Group, true) => return Ok(()),
        (Kind::Group, false) => Program::new("groupadd", &["--gid", &id]),
        (Kind::User, true) => Program::new(
            "usermod",
            &["--append", "--groups", &account.groups.join(",")],
        ),
        (Kind::User, false) => Program::new(
            "useradd",
            &[
                "--system",
                "--no-create-home",
                "--uid",
                &id,
                "--gid",
                primary,
                "--groups",
                &others,
                "--home-dir",
                &account.home,
                "--shell",
                &account.shell,
            ],
        ),
    };
    command.args(["--", &account.name]).run()?;
    Ok(())
}
