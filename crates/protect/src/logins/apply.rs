//! Changes logins by replacing the account files together, under the lock that the tools of the system take too.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::{FlockOperation, Mode, OFlags};
use serde::{Deserialize, Serialize};

use super::tables::{Table, Tables};
use super::{Person, ReadLogins, WORKSPACE, record};
use crate::accounts::{Accounts, Kind};
use crate::error::{Context as _, Result};
use crate::files::{Apply, CopyTask as _, Local, Update, saved};
use crate::{paths, standby, tree};

/// That of lckpwdf(3), which also waits this long.
const LOCK: &str = "/etc/.pwd.lock";
const LOCK_WAIT_MAX: Duration = Duration::from_secs(15);
const FILES: [&str; 4] = ["/etc/passwd", "/etc/shadow", "/etc/group", "/etc/gshadow"];

/// Keeps useradd(8), passwd(1) and their relatives from changing the account files, until it is dropped.
pub(crate) fn lock() -> Result<File> {
    let mut options = File::options();
    let options = options.write(true).create(true).truncate(false).mode(0o600);
    let (file, began) = (options.open(LOCK).at("open", LOCK)?, Instant::now());
    loop {
        match rustix::fs::fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) {
            Err(_) if began.elapsed() < LOCK_WAIT_MAX => {
                std::thread::sleep(Duration::from_millis(50));
            }
            locked => return locked.map(|()| file).at("lock", LOCK),
        }
    }
}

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

    pub(crate) fn run(mut self, root: &Path) -> Result<BTreeMap<String, String>> {
        standby::require_machine(root)?;
        let failures = match self.people.is_empty() {
            true => BTreeMap::new(),
            false => self.change(root)?,
        };
        record(root, self.entries)?;
        Ok(failures)
    }

    /// The names and numbers that a directory service may have too.
    fn keys(&self) -> BTreeSet<String> {
        let mut keys = BTreeSet::from_iter(self.people.keys().cloned());
        for Person { login, id, .. } in self.people.values().flatten() {
            keys.insert(id.to_string());
            for group in login.further_groups.iter().chain([&login.group]) {
                keys.insert(group.clone());
                keys.extend(self.group_ids.get(group).map(u32::to_string));
            }
        }
        keys
    }

    fn change(&mut self, root: &Path) -> Result<BTreeMap<String, String>> {
        let (known, _lock) = (Accounts::read(self.keys())?, lock()?);
        let before = ReadLogins.run(root)?;
        let mut present = Vec::new();
        for path in FILES {
            present.push(tree::unless_missing(fs::read(path)).at("read", path)?);
        }
        let table = |index: usize| Table::parse(present[index].as_deref().unwrap_or_default());
        let mut tables = Tables {
            users: table(0),
            shadow: table(1),
            groups: table(2),
            group_shadow: table(3),
        };
        let (foreign, mut failures) = (known.foreign_names(Kind::User), BTreeMap::new());
        self.people.retain(|name, _| {
            let follows = before.people.contains_key(name) && before.ledger.contains_key(name);
            let exists = tables.users.has(name) || foreign.contains(name.as_str());
            let is_own = exists && !follows || before.is_administrator(name);
            failures.extend(is_own.then(|| (name.clone(), "its own account".to_owned())));
            !is_own
        });
        failures.extend(tables.change(&self.people, &self.group_ids, &known));
        let mounts = tree::mounts()?;
        for (name, person) in &self.people {
            if let Some((person, owners)) = person.as_ref().zip(tables.owners(name))
                && let home = Path::new(&person.login.home)
                && person.has_home
                && paths::is_on_local_disk(home, &mounts)
                && let Err(error) = create_home(home, owners).at("create", home)
            {
                failures.insert(name.clone(), error.why);
            }
        }
        let edited = [
            tables.users,
            tables.shadow,
            tables.groups,
            tables.group_shadow,
        ];
        let files = FILES.into_iter().zip(present).zip(edited);
        let changed = files.filter_map(|((path, old), new)| {
            let new = new.bytes();
            (old? != new).then(|| (PathBuf::from(path), new))
        });
        let apply = Apply {
            module: WORKSPACE.to_owned(),
            update: Update::of_contents(changed, &known)?,
            backup: saved::directory_at(chrono::Utc::now()),
        };
        // Otherwise a crash before the servers have agreed again would make the change look like an edit.
        let names = self.people.keys();
        record(root, names.map(|name| (name.clone(), Some(String::new()))))?;
        apply.run_on(&Local(root))?;
        Ok(failures)
    }
}

/// Many services refuse a user without one.
fn create_home(home: &Path, (user, group): (u32, u32)) -> io::Result<()> {
    if home.symlink_metadata().is_ok() {
        return Ok(());
    }
    fs::create_dir_all(tree::parent(home))?;
    let parent = File::open(tree::parent(home))?;
    rustix::fs::mkdirat(&parent, tree::name(home), Mode::RWXU)?;
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let created = rustix::fs::openat(&parent, tree::name(home), flags, Mode::empty())?;
    fchown(created, Some(user), Some(group))
}
