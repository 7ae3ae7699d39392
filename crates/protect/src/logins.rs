//! The Unix logins of people, for applications that authenticate them. They include password hashes, so nothing here is `Debug`.

mod apply;
mod homes;
mod plan;
mod tables;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use serde::{Deserialize, Serialize};
use store::StateFile;

use crate::error::{Context as _, Result};
use crate::tree;
pub use apply::ChangeLogins;
pub(crate) use apply::lock;
pub(crate) use homes::{looked_up, unprotected_homes};
pub use plan::{LoginPlan, Occasion};

/// In place of a module's name for the transactions of account files, which several modules may share. No module can have it.
pub(crate) const WORKSPACE: &str = "+logins";
/// The numbers that useradd(8) gives to people.
pub(crate) const PEOPLE: std::ops::RangeInclusive<u32> = 1000..=60_000;
/// Their members can become root or read its secrets, as can those of the groups in sudoers(5).
const PRIVILEGED_GROUPS: &str = "adm disk docker incus-admin kmem libvirt lxd root shadow sidekick-console sudo systemd-journal wheel";

/// For each login that follows, the digest with which both servers last had it. It is empty while Sidekick has not completed the
/// account, and `own` for a person who stays on this server.
pub type Ledger = BTreeMap<String, String>;

/// What follows of a person.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Login {
    group: String,
    further_groups: BTreeSet<String>,
    comment: String,
    home: String,
    shell: String,
    /// With the `!` of a lock.
    hash: String,
    /// The six fields of shadow(5) after it.
    aging: Vec<String>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Person {
    login: Login,
    id: u32,
    has_home: bool,
    /// Another user owns the home, such as a former holder of the name or of the number.
    #[serde(default)]
    is_home_foreign: bool,
}

/// Who can administer a server.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Privileges {
    pub(crate) groups: BTreeSet<String>,
    /// Every word of sudoers(5), because its rules and aliases may name a user anywhere.
    words: BTreeSet<String>,
}

/// The local people of a server.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Logins {
    people: BTreeMap<String, Person>,
    group_ids: BTreeMap<String, u32>,
    privileges: Privileges,
    ledger: Ledger,
    /// The users about whom the account files contradict each other.
    #[serde(default)]
    contradicted: BTreeSet<String>,
}

/// Reads them. Changes nothing.
#[derive(Serialize, Deserialize)]
pub struct ReadLogins;

impl ReadLogins {
    pub(crate) fn run(self, root: &Path) -> Result<Logins> {
        crate::files::settle(&crate::files::Local(root), WORKSPACE)?;
        let read =
            |path| Ok(String::from_utf8_lossy(&fs::read(path).at("read", path)?).into_owned());
        let [users, groups, shadow]: [Result<String>; 3] =
            ["/etc/passwd", "/etc/group", "/etc/shadow"].map(read);
        let (users, groups, shadow) = (users?, groups?, shadow?);
        let (mut logins, mounts) = (Logins::parse(&users, &groups, &shadow), tree::mounts()?);
        let group_shadow = tree::read_settings(Path::new("/etc/gshadow"), u64::MAX);
        logins.contradicted = contradicted(&users, &groups, &shadow, &group_shadow);
        for person in logins.people.values_mut() {
            let home = Path::new(&person.login.home);
            person.has_home = crate::paths::is_on_local_disk(home, &mounts) && home.is_dir();
            person.is_home_foreign =
                person.has_home && home.metadata().is_ok_and(|found| found.uid() != person.id);
        }
        Ok(Logins {
            privileges: Privileges::read(),
            ledger: read_ledger(root)?,
            ..logins
        })
    }
}

/// The lines of an account file that have at least `count` fields, by name.
fn rows(text: &str, count: usize) -> BTreeMap<&str, Vec<&str>> {
    let rows = text.lines().map(|line| Vec::from_iter(line.split(':')));
    let complete = rows.filter(|fields| fields.len() >= count);
    complete.map(|fields| (fields[0], fields)).collect()
}

/// The users that one file has and another lacks, or whose group is missing, as after a truncation or a partial restore.
fn contradicted(users: &str, groups: &str, shadow: &str, group_shadow: &str) -> BTreeSet<String> {
    let (users, groups, shadow) = (rows(users, 7), rows(groups, 4), rows(shadow, 8));
    let group_ids = BTreeSet::from_iter(groups.values().map(|fields| fields[2]));
    let incomplete = users.values().filter(|fields| {
        fields[1] == "x" && !shadow.contains_key(fields[0]) || !group_ids.contains(fields[3])
    });
    let orphaned = shadow.keys().filter(|name| !users.contains_key(*name));
    let lost_groups = rows(group_shadow, 4).into_values();
    let lost_groups = lost_groups.filter(|fields| !groups.contains_key(fields[0]));
    incomplete
        .map(|fields| fields[0])
        .chain(orphaned.copied())
        .chain(lost_groups.flat_map(|fields| fields[3].split(',')))
        .map(str::to_owned)
        .collect()
}

impl Logins {
    fn parse(users: &str, groups: &str, shadow: &str) -> Logins {
        let (users, groups, shadow) = (rows(users, 7), rows(groups, 4), rows(shadow, 8));
        let names = BTreeMap::from_iter(groups.values().map(|it| (it[2], it[0])));
        let person = |fields: &Vec<&str>| {
            let secret = shadow.get(fields[0]);
            let login = Login {
                group: names.get(fields[3]).unwrap_or(&"users").to_string(),
                further_groups: BTreeSet::new(),
                comment: fields[4].to_owned(),
                home: fields[5].to_owned(),
                shell: fields[6].to_owned(),
                hash: secret.unwrap_or(fields)[1].to_owned(),
                aging: (2..8)
                    .map(|at| secret.map_or("", |it| it[at]).to_owned())
                    .collect(),
            };
            let id = fields[2].parse().ok().filter(|it| PEOPLE.contains(it))?;
            Some((
                fields[0].to_owned(),
                Person {
                    login,
                    id,
                    has_home: false,
                    is_home_foreign: false,
                },
            ))
        };
        let mut logins = Logins {
            people: users.values().filter_map(person).collect(),
            ..Logins::default()
        };
        for (group, fields) in groups {
            logins
                .group_ids
                .extend(fields[2].parse().map(|id| (group.to_owned(), id)));
            for member in fields[3].split(',') {
                if let Some(person) = logins.people.get_mut(member) {
                    person.login.further_groups.insert(group.to_owned());
                }
            }
        }
        logins
    }

    fn is_administrator(&self, name: &str) -> bool {
        let Privileges { groups, words } = &self.privileges;
        words.contains(name)
            || self.people.get(name).is_some_and(|it| {
                groups.contains(&it.login.group) || !groups.is_disjoint(&it.login.further_groups)
            })
    }
}

impl Privileges {
    pub(crate) fn read() -> Privileges {
        let files = tree::children(Path::new("/etc/sudoers.d"))
            .into_iter()
            .chain(["/etc/sudoers".into()]);
        Privileges::parse(&String::from_utf8_lossy(
            &Vec::from_iter(files.filter_map(|it| fs::read(it).ok())).join(&b'\n'),
        ))
    }

    /// Whether sudoers(5) has this word.
    pub(crate) fn names(&self, user: &str) -> bool {
        self.words.contains(user)
    }

    pub(crate) fn parse(sudoers: &str) -> Privileges {
        let lines = sudoers.lines().filter_map(|it| it.split('#').next());
        let words =
            lines.flat_map(|it| it.split(|it: char| it.is_whitespace() || ",=\"".contains(it)));
        let groups = words
            .clone()
            .filter_map(|it| it.strip_prefix('%'))
            .chain(PRIVILEGED_GROUPS.split(' '));
        Privileges {
            groups: groups.map(str::to_owned).collect(),
            words: words.map(str::to_owned).collect(),
        }
    }
}

fn ledger_file(root: &Path) -> StateFile {
    StateFile::new(root.join("var/lib/sidekick/logins.json"))
}

fn read_ledger(root: &Path) -> Result<Ledger> {
    let file = ledger_file(root);
    Ok(file
        .read_json()
        .at("read", file.path())?
        .unwrap_or_default())
}

/// `None` removes an entry.
pub(crate) fn record(
    root: &Path,
    entries: impl IntoIterator<Item = (String, Option<String>)>,
) -> Result<()> {
    let file = ledger_file(root);
    // Both servers may send changes, for different modules.
    let lock = fs::File::create(file.path().with_extension("lock")).at("lock", file.path())?;
    lock.lock().at("lock", file.path())?;
    let mut ledger = read_ledger(root)?;
    for (name, digest) in entries {
        match digest {
            Some(digest) => ledger.insert(name, digest),
            None => ledger.remove(&name),
        };
    }
    file.write_json(&ledger).at("write", file.path())
}

#[test]
fn the_ledger_of_0_4_is_read() {
    let ledger = read_ledger(Path::new(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/testdata/0.4"
    )))
    .unwrap();
    assert_eq!((ledger["clerk"].len(), ledger["owner"].len()), (64, 0));
}
