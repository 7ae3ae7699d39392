//! Changes logins with the tools of the system, which lock the files. It can be repeated after an interruption.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::{Logins, PEOPLE, Person, ReadLogins, record};
use crate::accounts::{Accounts, Kind};
use crate::error::{Context as _, Error, Result};
use crate::program::{command, run};
use crate::{paths, standby, tree};

/// The options of chage(1) for `Login::aging`.
const AGING: [&str; 6] = [
    "--lastday",
    "--mindays",
    "--maxdays",
    "--warndays",
    "--inactive",
    "--expiredate",
];
/// A pipe takes this much without a reader.
const LINE_BYTES_MAX: usize = 4096;

/// Returns the logins that could not be changed, each with the reason.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct ChangeLogins {
    /// `None` removes the account, and keeps its files.
    pub(super) people: BTreeMap<String, Option<Person>>,
    pub(super) group_ids: BTreeMap<String, u32>,
    /// For the ledger.
    pub(super) entries: BTreeMap<String, Option<String>>,
}

impl ChangeLogins {
    /// Whether it does nothing.
    pub fn is_empty(&self) -> bool {
        self.people.is_empty() && self.entries.is_empty()
    }

    /// The names whose entries in the ledger it sets.
    pub fn recorded(&self) -> Vec<&String> {
        self.entries.keys().collect()
    }

    /// The names of the logins that are copied, and of those that are removed.
    pub fn names(&self) -> (Vec<&String>, Vec<&String>) {
        self.people
            .keys()
            .partition(|it| self.people[*it].is_some())
    }

    pub(crate) fn run(self, root: &Path) -> Result<BTreeMap<String, String>> {
        standby::require_machine(root)?;
        let (before, mut failures) = (ReadLogins.run(root)?, BTreeMap::new());
        // Removals come first, because a renamed user needs the number of the former name.
        let (copied, removed) = self.names();
        for name in removed.into_iter().chain(copied) {
            if let Err(error) = self.change(root, name, &before) {
                failures.insert(name.clone(), error.why);
            }
        }
        record(root, self.entries)?;
        Ok(failures)
    }

    fn change(&self, root: &Path, name: &str, before: &Logins) -> Result<()> {
        let existing = before
            .people
            .get(name)
            .filter(|_| before.ledger.contains_key(name));
        let exists = Accounts::read([name.to_owned()])?
            .named(Kind::User, name)
            .is_some();
        if exists && existing.is_none() || before.is_administrator(name) {
            return Err(Error::new("its own account", ""));
        }
        // Otherwise an interrupted change would look like an edit.
        record(root, [(name.to_owned(), Some(String::new()))])?;
        let change = |program, arguments: &[&str]| {
            run(command(program, arguments).args(["--", name])).map(drop)
        };
        let Some(Person {
            login,
            id,
            has_home,
        }) = &self.people[name]
        else {
            // A user who is logged in cannot be removed.
            change("usermod", &["--lock", "--expiredate", "1"])?;
            return change("userdel", &[]);
        };
        for group in login.further_groups.iter().chain([&login.group]) {
            if Accounts::read([group.clone()])?
                .named(Kind::Group, group)
                .is_none()
            {
                let id = free_id(Kind::Group, self.group_ids.get(group).copied().unwrap_or(0))?;
                run(&mut command("groupadd", &["--gid", &id, "--", group]))?;
            }
        }
        let groups = Vec::from_iter(login.further_groups.iter().cloned()).join(",");
        let arguments = [
            "--gid",
            &login.group,
            "--groups",
            &groups,
            "--comment",
            &login.comment,
            "--shell",
            &login.shell,
            "-d",
            &login.home,
        ];
        if exists {
            change("usermod", &arguments)?;
        } else {
            change(
                "useradd",
                &[
                    &arguments[..],
                    &["--no-create-home", "--uid", &free_id(Kind::User, *id)?],
                ]
                .concat(),
            )?;
        }
        if *has_home {
            create_home(name, &login.group, Path::new(&login.home))?;
        }
        set_hash(name, &login.hash)?;
        let aging = AGING.iter().zip(&login.aging).flat_map(|(option, days)| {
            [*option, if days.is_empty() { "-1" } else { days.as_str() }]
        });
        change("chage", &Vec::from_iter(aging))
    }
}

/// `wanted`, or else a number that the source will not give to its next account.
fn free_id(kind: Kind, wanted: u32) -> Result<String> {
    let accounts = Accounts::read([wanted.to_string()])?;
    let free = [wanted]
        .into_iter()
        .chain(30_000..*PEOPLE.end())
        .find(|it| accounts.numbered(kind, *it).is_none());
    free.map(|it| it.to_string())
        .ok_or_else(|| Error::new(format!("no {kind} number is free"), ""))
}

/// Many services refuse a user without one.
fn create_home(user: &str, group: &str, home: &Path) -> Result<()> {
    if paths::is_on_local_disk(home, &tree::mounts()?) && home.symlink_metadata().is_err() {
        run(command(
            "install",
            &["-d", "-m", "700", "-o", user, "-g", group, "--"],
        )
        .arg(home))?;
    }
    Ok(())
}

/// Every user could read an argument, and the message of chpasswd(8) may quote its input.
fn set_hash(name: &str, hash: &str) -> Result<()> {
    let (line, failed) = (
        format!("{name}:{hash}\n"),
        Error::new("chpasswd has refused its password hash", ""),
    );
    if line.len() > LINE_BYTES_MAX || line.lines().count() > 1 {
        return Err(failed);
    }
    let (input, mut writer) = std::io::pipe().at("run", "chpasswd")?;
    writer.write_all(line.as_bytes()).at("run", "chpasswd")?;
    drop(writer);
    run(command("chpasswd", &["--encrypted"]).stdin(input))
        .map(drop)
        .or(Err(failed))
}
