//! What a failover can lose is what the primary has and the standby lacks. Each server summarizes the files that neither a package nor the
//! module accounts for, in groups that one option can add. Changes nothing.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ffi::OsString;
use std::fs;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::OFlags;
use serde::{Deserialize, Serialize};

use crate::accounts::{Accounts, Kind};
use crate::coverage::{Addition, Coverage, is_common_directory};
use crate::discovery::SHARED_USERS;
use crate::logins::PEOPLE;
use crate::packages::Manager;
use crate::packages::manifest::{Programs, Settings};
use crate::{Result, paths, processes, tree};

/// A group with more entries counts as different without being read further.
const ENTRIES_MAX: u64 = 10_000;
/// The same after [`TIME_MAX`].
const LATE_ENTRIES_MAX: u64 = 20;
const TIME_MAX: Duration = Duration::from_secs(15);
/// A directory with more unpackaged entries is one group.
const GROUPS_MAX: usize = 1000;
/// The first files of a group are compared by their size and the start of their content, the others by their size and time.
const READ_FILES_MAX: u64 = 200;
const READ_BYTES_MAX: u64 = 64 << 10;

/// Summarizes the local disks of this server.
#[derive(Serialize, Deserialize)]
pub struct ListGroups(pub Coverage);

/// A file, or a directory with everything in it.
#[derive(Default, Serialize, Deserialize)]
pub struct Group {
    /// The size of its files.
    pub bytes: u64,
    /// Their number.
    pub files: u64,
    /// It has more than those.
    pub is_partial: bool,
    /// Whose it probably is.
    #[serde(default)]
    pub relation: Relation,
    is_data: bool,
    digest: [u8; 32],
}

/// How a group relates to the application, in the order in which they are shown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Relation {
    /// It has the name of a unit, package or account of the application, or belongs to such an account.
    Own,
    /// Nothing tells.
    #[default]
    Unknown,
    /// It has the name of another running service, or belongs to another system account.
    Foreign,
}

/// The names that tell a [`Relation`].
struct Names {
    own: BTreeSet<String>,
    /// Those of all running services.
    running: BTreeSet<String>,
}

/// The first word of a name, such as `postgresql` of `postgresql@17-main.service`.
fn first_word(name: &str) -> String {
    let mut words = name.split(|sign: char| !sign.is_ascii_alphabetic());
    words
        .find(|word| !word.is_empty())
        .unwrap_or_default()
        .to_lowercase()
}

impl Names {
    fn of(matching: &module::Matching) -> Names {
        let units = matching
            .files
            .iter()
            .filter(|file| file.starts_with("/etc/systemd/system"));
        let accounts = matching
            .accounts
            .iter()
            .filter(|name| !SHARED_USERS.contains(&name.as_str()));
        let own = accounts.chain(&matching.packages).map(String::as_str);
        Names {
            own: own
                .chain(units.map(|file| tree::name(file)))
                .map(first_word)
                .collect(),
            running: processes::all()
                .iter()
                .map(|process| first_word(&process.unit))
                .collect(),
        }
    }

    /// `owner` is the name of a system account.
    fn relation(&self, path: &Path, owner: Option<&str>) -> Relation {
        let owner = owner.filter(|name| !SHARED_USERS.contains(name));
        let is_among = |names: &BTreeSet<String>, name| {
            let word = first_word(name);
            !word.is_empty() && names.contains(&word)
        };
        let mut names = path.iter().filter_map(|name| name.to_str()).chain(owner);
        if names.any(|name| is_among(&self.own, name)) {
            Relation::Own
        } else if owner.is_some() || is_among(&self.running, tree::name(path)) {
            Relation::Foreign
        } else {
            Relation::Unknown
        }
    }
}

/// By path.
pub type Groups = BTreeMap<String, Group>;

/// The groups of `primary` that `standby` lacks or has otherwise, by their relation and then largest first.
pub fn unprotected(mut primary: Groups, standby: &Groups) -> Vec<(Addition, Group)> {
    primary.retain(|path, group| {
        group.is_partial || standby.get(path).is_none_or(|it| it.digest != group.digest)
    });
    let mut all = Vec::from_iter(primary.into_iter().map(|(path, group)| {
        (
            Addition {
                path: path.into(),
                is_data: group.is_data,
            },
            group,
        )
    }));
    all.sort_by_key(|(_, group)| (group.relation, Reverse((group.is_partial, group.bytes))));
    all
}

struct Search {
    programs: Programs,
    settings: Settings,
    /// The mount points of mirrors, shares and memory. They are never accessed.
    foreign: HashSet<OsString>,
    began: Instant,
}

impl ListGroups {
    pub(crate) fn run(self, _root: &Path) -> Result<Groups> {
        let (coverage, search) = (self.0, Search::new()?);
        let (names, accounts) = (Names::of(&coverage.matching), Accounts::read([])?);
        let (mut groups, mut pending) = (Groups::new(), vec![(PathBuf::from("/"), true)]);
        while let Some((path, is_directory)) = pending.pop() {
            if is_directory && (is_common_directory(&path) || coverage.has_part_of(&path)) {
                let entries = Vec::from_iter(search.entries(&path).take(GROUPS_MAX + 1));
                if entries.len() <= GROUPS_MAX {
                    pending.extend(entries.into_iter().filter(|it| {
                        coverage.is_open(&it.0) && !tree::name(&it.0).ends_with(".wants")
                    }));
                    continue;
                }
            }
            let mut group = search.summarize(&path, is_directory);
            let owner = path.symlink_metadata().ok().map(|metadata| metadata.uid());
            let owner = owner
                .filter(|id| id < PEOPLE.start())
                .and_then(|id| accounts.numbered(Kind::User, id));
            group.relation = names.relation(&path, owner.map(|account| account.name.as_str()));
            if group.bytes > 0 || group.is_partial {
                groups.insert(path.display().to_string(), group);
            }
        }
        Ok(groups)
    }
}

impl Search {
    fn new() -> Result<Search> {
        let (manager, began) = (Manager::detect(), Instant::now());
        let mounts = tree::mounts()?;
        let foreign = mounts
            .iter()
            .filter(|it| !paths::is_on_local_disk(&it.point, &mounts) || it.kind == "overlay");
        Ok(Search {
            programs: manager.programs()?,
            settings: manager.settings()?,
            foreign: foreign.map(|it| it.point.clone().into()).collect(),
            began,
        })
    }

    /// The subdirectories (`true`), and the regular files that no package accounts for. Some stores consist of files named `*.log`.
    fn entries(&self, directory: &Path) -> impl Iterator<Item = (PathBuf, bool)> {
        let (has_programs, has_settings) = (
            directory.starts_with("/usr") || directory.starts_with("/opt"),
            directory.starts_with("/etc"),
        );
        fs::read_dir(directory)
            .into_iter()
            .flatten()
            .map_while(|it| it.ok())
            .filter_map(move |entry| {
                let path =
                    Some(entry.path()).filter(|it| !self.foreign.contains(it.as_os_str()))?;
                let kind = entry.file_type().ok()?;
                let is_packaged = || {
                    has_programs && self.programs.contains(&path)
                        || has_settings && self.settings.is_pristine(&path)
                };
                ((kind.is_dir() || kind.is_file() && !is_packaged())
                    && (!crate::paths::is_clutter(&path) || tree::name(&path).ends_with(".log")))
                .then_some((path, kind.is_dir()))
            })
    }

    fn summarize(&self, top: &Path, is_directory: bool) -> Group {
        let mut group = Group {
            is_data: is_directory && !top.starts_with("/etc") && !top.starts_with("/usr"),
            ..Group::default()
        };
        let limit = if self.began.elapsed() < TIME_MAX {
            ENTRIES_MAX
        } else {
            LATE_ENTRIES_MAX
        };
        let (mut digest, mut pending, mut count) = (
            blake3::Hasher::new(),
            vec![(top.to_owned(), is_directory)],
            0,
        );
        while let Some((path, is_directory)) = pending.pop() {
            count += u64::from(!is_directory || !self.programs.contains(&path));
            if count > limit {
                group.is_partial = true;
                break;
            }
            if is_directory {
                let mut entries =
                    Vec::from_iter(self.entries(&path).take(ENTRIES_MAX as usize + 1));
                entries.sort_unstable_by(|a, b| a.0.as_os_str().cmp(b.0.as_os_str()));
                pending.extend(entries);
            } else if let Ok(metadata) = fs::symlink_metadata(&path) {
                (group.files, group.bytes) =
                    (group.files + 1, group.bytes.saturating_add(metadata.len()));
                digest
                    .update(path.as_os_str().as_encoded_bytes())
                    .update(&metadata.len().to_le_bytes());
                let mut read = || {
                    digest
                        .update_reader(
                            tree::open(&path, OFlags::NONBLOCK | OFlags::NOATIME)?
                                .take(READ_BYTES_MAX),
                        )
                        .map(drop)
                };
                if group.files > READ_FILES_MAX || read().is_err() {
                    digest.update(&metadata.mtime().to_le_bytes());
                }
            }
        }
        Group {
            digest: digest.finalize().into(),
            ..group
        }
    }
}

#[test]
fn groups_that_differ_are_listed_largest_first() {
    let (directory, search) = (tempfile::tempdir().unwrap(), Search::new().unwrap());
    let server = |files: &[(&str, &str)]| {
        Groups::from_iter(files.iter().map(|(name, content)| {
            let top = directory.path().join(name);
            fs::create_dir_all(top.join("inner")).unwrap();
            fs::write(top.join("inner/file"), content).unwrap();
            (name.to_string(), search.summarize(&top, true))
        }))
    };
    let standby = server(&[("same", "1"), ("edited", "old"), ("extra", "1")]);
    let primary = server(&[("same", "1"), ("edited", "new"), ("missing", "larger")]);
    let listed = Vec::from_iter(
        unprotected(primary, &standby)
            .iter()
            .map(|it| it.0.option()),
    );
    assert_eq!(listed, ["--dir missing", "--dir edited"]);
}

#[test]
fn a_name_or_an_owner_tells_whose_files_they_are() {
    let names = Names {
        own: ["kamailio".to_owned()].into(),
        running: ["", "kamailio", "bacula"].map(str::to_owned).into(),
    };
    for (path, owner, expected) in [
        ("/etc/kamailio-local.cfg", None, Relation::Own),
        ("/srv/calls", Some("kamailio"), Relation::Own),
        ("/var/lib/mysql", Some("mysql"), Relation::Foreign),
        ("/etc/bacula", Some("root"), Relation::Foreign),
        ("/var/www/html", Some("www-data"), Relation::Unknown),
        ("/srv/2027", None, Relation::Unknown),
    ] {
        assert_eq!(names.relation(Path::new(path), owner), expected, "{path}");
    }
}
