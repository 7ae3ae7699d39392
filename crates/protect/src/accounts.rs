//! Users and groups. Files are replicated with the numbers of their owners, so those must be the same on both servers.

mod alignment;
mod renumber;

use std::collections::BTreeSet;
use std::path::Path;
use std::{fmt, fs};

use serde::{Deserialize, Serialize};

use crate::Result;
use crate::discovery::ListServices;
use crate::logins::{self, PEOPLE, Privileges};
use crate::processes::{self, Process};
use crate::program::{command, query, run};
use crate::systemd::is_among;
pub use alignment::{Alignment, Move};
pub use renumber::{Renumber, in_acls};

/// Services of the server whose restart affects no application.
const HARMLESS: [&str; 5] = [
    "sidekick-console",
    "systemd-timesyncd",
    "chrony",
    "chronyd",
    "rsyslog",
];

/// The two kinds of account. Groups sort first, because a new user needs its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Kind {
    /// An entry of `/etc/group`.
    Group,
    /// An entry of `/etc/passwd`.
    User,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Kind::Group => "group",
            Kind::User => "user",
        })
    }
}

/// Accounts by name.
pub type Names = BTreeSet<(Kind, String)>;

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

/// The accounts of a server.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Accounts(Vec<Account>);

impl Accounts {
    /// The local accounts, and those of a directory service that `keys` name or number.
    pub(crate) fn read(keys: impl IntoIterator<Item = String>) -> Result<Accounts> {
        let keys = BTreeSet::from_iter(keys);
        let local = ["/etc/passwd", "/etc/group"]
            .map(|it| String::from_utf8_lossy(&fs::read(it).unwrap_or_default()).into_owned());
        let mut accounts = Accounts::parse(&local[0], &local[1]);
        if !keys.is_empty() {
            let users = query(command("getent", &["--", "passwd"]).args(&keys))?;
            let primary_groups = users.lines().filter_map(|it| it.split(':').nth(3));
            let groups = query(
                command("getent", &["--", "group"])
                    .args(&keys)
                    .args(primary_groups),
            )?;
            for account in Accounts::parse(&users, &groups).0 {
                if accounts.named(account.kind, &account.name).is_none() {
                    accounts.0.push(Account {
                        is_local: false,
                        ..account
                    });
                }
            }
        }
        Ok(accounts)
    }

    fn parse(users: &str, groups: &str) -> Accounts {
        let [users, groups] = [users, groups].map(|text| {
            Vec::from_iter(
                text.lines()
                    .map(|it| Vec::from_iter(it.split(':')))
                    .filter(|it| it.len() >= 4),
            )
        });
        let account = |kind, fields: &[&str]| {
            let [name, home, shell] =
                [0, 5, 6].map(|at| fields.get(at).copied().unwrap_or_default().to_owned());
            let primary = groups.iter().find(|it| it[2] == fields[3]);
            let others = groups
                .iter()
                .filter(|it| it[3].split(',').any(|member| member == name));
            let groups = primary
                .into_iter()
                .chain(others)
                .filter(|_| kind == Kind::User)
                .map(|it| it[0].to_owned())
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
    let mut command = match (account.kind, exists) {
        (Kind::Group, true) => return Ok(()),
        (Kind::Group, false) => command("groupadd", &["--gid", &id]),
        (Kind::User, true) => command(
            "usermod",
            &["--append", "--groups", &account.groups.join(",")],
        ),
        (Kind::User, false) => command(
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
    run(command.args(["--", &account.name])).map(drop)
}
