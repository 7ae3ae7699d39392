//! Looks whether this machine has what one module needs, and what its copies lie on.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use api::peer::v1::{CopySurvey, ModuleSurvey, Needs, Owner};
use fs_mirror::CopyGroup;
use program::Program;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::exports;
use super::needs::NAMES_MAX;
use super::walk::Walk;
use crate::services::observer::checked::Checked as _;
use crate::shell::blocking::blocking;
use crate::shell::open_files::footprint::{PLACES_MAX, exists_locally};
use crate::shell::scripts::ScriptEnvironment;

/// The disks, the directory of users and the databases may take this long together, besides the walk.
const ANSWER_MAX: Duration = Duration::from_secs(10);
const TOO_SLOW: &str = "a disk, getent or the program of a database does not respond";
/// These may not read the files of another release series. Nothing else is run to learn its version.
const DATABASES: [&str; 3] = ["mariadbd", "postgres", "redis-server"];
/// By `f_type`. ext2 and ext3 have the number of ext4.
const FILE_SYSTEMS: &[(u32, &str)] = &[
    (0xef53, "ext4"),
    (0x5846_5342, "xfs"),
    (0x9123_683e, "btrfs"),
    (0x2fc1_2fc1, "zfs"),
    (0xf2f5_2010, "f2fs"),
    (0x0102_1994, "tmpfs"),
    (0x794c_7630, "overlayfs"),
    (0x6969, "nfs"),
    (0x6573_5546, "fuse"),
];

/// The way to the replicated directories.
pub(super) enum Roots {
    /// Nothing of ours is mounted there.
    ByPath,
    /// The descriptors of the copies lead below their mounts, so the daemon never waits for itself.
    Open(Weak<CopyGroup>),
}

impl Roots {
    fn open(&self, directories: &[String]) -> Option<Vec<OwnedFd>> {
        match self {
            Roots::ByPath => {
                let open = |path: &String| File::open(Path::new(path).join(".")).ok();
                directories
                    .iter()
                    .map(|path| open(path).map(OwnedFd::from))
                    .collect()
            }
            Roots::Open(group) => {
                let group = group.upgrade()?;
                let open = |path: &String| {
                    let mut copies = group.copies().iter();
                    let copy = copies.find(|copy| copy.directory() == Path::new(path))?;
                    copy.root().try_clone_to_owned().ok()
                };
                directories.iter().map(open).collect()
            }
        }
    }
}

#[derive(Default)]
pub(super) struct Machine {
    /// One for each directory. A survey holds the lock until its thread ends, so a disk that hangs holds one thread of each module.
    walks: Arc<Mutex<Vec<Walk>>>,
}

impl Machine {
    /// `None` when the directories are not open.
    pub(super) async fn survey(
        &self,
        needs: &Needs,
        roots: Roots,
        walk_max: Duration,
    ) -> Option<ModuleSurvey> {
        let failed = |why: String| ModuleSurvey {
            failure: Some(why),
            ..ModuleSurvey::default()
        };
        let Ok(mut walks) = Arc::clone(&self.walks).try_lock_owned() else {
            return Some(failed(TOO_SLOW.to_owned()));
        };
        let asked = needs.clone();
        let whole = async {
            let files = blocking(move || read_files(&asked, &roots, &mut walks, walk_max));
            let (mut survey, numbers, databases) = files.await?;
            let numbers = if needs.ignores_owners {
                BTreeSet::new()
            } else {
                numbers
            };
            survey.owners = named(&numbers)
                .await
                .or_unknown("the owners", &mut survey.unknown);
            for (name, path) in databases {
                let version = Program::new(path, &["--version"]).output().await;
                let version = version.or_unknown("a version", &mut survey.unknown);
                survey
                    .versions
                    .extend(series(&version).map(|it| (name, it)));
            }
            Some(survey)
        };
        let ended = timeout(walk_max + ANSWER_MAX, whole).await;
        ended.unwrap_or_else(|_| Some(failed(TOO_SLOW.to_owned())))
    }
}

/// Name and path of each of the [`DATABASES`] that a module needs.
type Databases = Vec<(String, PathBuf)>;
/// The numbers of users, and with `true` those of groups.
type Numbers = BTreeSet<(u32, bool)>;

/// The part of the survey that may block, and what other programs are asked about afterwards.
fn read_files(
    needs: &Needs,
    roots: &Roots,
    walks: &mut Vec<Walk>,
    walk_max: Duration,
) -> Option<(ModuleSurvey, Numbers, Databases)> {
    let roots = roots.open(&needs.directories)?;
    if walks.is_empty() {
        walks.extend(
            needs
                .directories
                .iter()
                .map(|it| Walk::new(it, &needs.directories)),
        );
    }
    let share = walk_max / u32::try_from(roots.len().max(1)).ok()?;
    let mut survey = ModuleSurvey {
        enforces_selinux: Some(protect::selinux::is_enforcing()),
        ..ModuleSurvey::default()
    };
    survey.exported =
        exports::of(&needs.directories).or_unknown("the NFS exports", &mut survey.unknown);
    let mut databases = Vec::new();
    for program in needs.programs.iter().take(NAMES_MAX) {
        let places = Vec::from_iter(program.split('|').flat_map(places_of));
        let name = program.rsplit('/').next().unwrap_or(program).to_owned();
        match places.first() {
            None => survey.missing.push(program.clone()),
            Some((_, Some(_))) => {
                let versions = places.iter().filter_map(|(_, version)| version.as_deref());
                let versions = Vec::from_iter(BTreeSet::from_iter(versions));
                survey.versions.insert(name, versions.join("+"));
            }
            Some((path, None)) if DATABASES.contains(&name.as_str()) => {
                databases.push((name, path.clone()));
            }
            Some((_, None)) => {}
        }
    }
    let mut numbers = BTreeSet::new();
    for ((directory, root), walk) in needs.directories.iter().zip(roots).zip(walks) {
        let kind = rustix::fs::fstatfs(&root).ok()?.f_type as u32;
        let name = FILE_SYSTEMS.iter().find(|(known, _)| *known == kind);
        let disk = rustix::fs::fstatvfs(&root).ok()?;
        let content = walk.advance(root.as_fd(), Instant::now() + share);
        numbers.extend(content.owners);
        survey
            .used_locales
            .extend(super::system::catalog_words(root.as_fd()));
        // The links of a whole server refer to its own root directory.
        if !content.links.is_empty() && module::System::mount_point(directory.as_ref()).is_none() {
            let mounts = mountinfo::read("self").ok()?;
            let links = content
                .links
                .iter()
                .filter(|(_, target)| exists_locally(target, &mounts));
            let links =
                links.map(|(link, target)| format!("{} -> {}", link.display(), target.display()));
            survey.links_outside.extend(links.take(PLACES_MAX));
        }
        survey.copies.push(CopySurvey {
            directory: directory.clone(),
            file_system: name.map_or_else(|| format!("{kind:#x}"), |(_, name)| (*name).to_owned()),
            size_bytes: disk.f_blocks.saturating_mul(disk.f_frsize),
            free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
            content_bytes: content.bytes,
            selinux_type: protect::selinux::type_of(&root),
        });
    }
    Some((survey, numbers, databases))
}

/// Looks where a script would. One `*` at the end of a directory's name stands for any version, which is returned with the path.
fn places_of(program: &str) -> Vec<(PathBuf, Option<String>)> {
    let mut places: Vec<_> = match program.split_once("*/") {
        Some((before, rest)) => {
            let (top, prefix) = before.rsplit_once('/').unwrap_or_default();
            let entries = fs::read_dir(top).into_iter().flatten().flatten();
            let versioned = |entry: fs::DirEntry| {
                let version = entry.file_name().to_str()?.strip_prefix(prefix)?.to_owned();
                Some((entry.path().join(rest), Some(version)))
            };
            entries.filter_map(versioned).collect()
        }
        None => std::env::split_paths(ScriptEnvironment::SYSTEM_PATH)
            .chain([crate::paths::programs()])
            .map(|directory| (directory.join(program), None))
            .collect(),
    };
    let is_program = |file: fs::Metadata| file.is_file() && file.permissions().mode() & 0o111 != 0;
    places.retain(|(place, _)| fs::metadata(place).is_ok_and(is_program));
    places
}

/// The first two numbers of the first version in the answer to `--version`. A series of PostgreSQL has one number.
fn series(answer: &str) -> Option<String> {
    // MariaDB begins with its own path.
    let (_, answer) = answer.split_once(' ')?;
    let mut words = answer.split(|sign: char| !sign.is_ascii_digit() && sign != '.');
    words.find_map(|word| {
        let mut numbers = word.split('.').filter(|number| !number.is_empty());
        let (major, minor) = (numbers.next()?, numbers.next()?);
        Some(if answer.starts_with("(PostgreSQL)") {
            major.to_owned()
        } else {
            format!("{major}.{minor}")
        })
    })
}

/// `getent` also knows the users of a directory server, and can be ended when that one hangs.
pub(super) async fn named(numbers: &Numbers) -> io::Result<Vec<Owner>> {
    let mut owners = Vec::new();
    for (database, is_group) in [("passwd", false), ("group", true)] {
        let asked = numbers.iter().filter(|each| each.1 == is_group);
        let asked: Vec<u32> = asked.map(|each| each.0).collect();
        if asked.is_empty() {
            continue;
        }
        let query = Program::new("getent", &[database]).args(asked.iter().map(u32::to_string));
        // 2: a number has no account.
        let answer = query
            .expecting(&[0, 2])
            .output()
            .await
            .map_err(io::Error::other)?;
        let entries = answer.lines().filter_map(|line| {
            let mut fields = line.split(':');
            let name = fields.next()?;
            Some((fields.nth(1)?.parse().ok()?, name))
        });
        let names: BTreeMap<u32, &str> = entries.collect();
        owners.extend(asked.into_iter().map(|number| Owner {
            is_group,
            number,
            name: names.get(&number).copied().unwrap_or_default().to_owned(),
        }));
    }
    Ok(owners)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_this_machine_lacks_is_named() {
        let top = tempfile::tempdir().unwrap();
        let place = top.path().display().to_string();
        fs::create_dir(top.path().join("17")).unwrap();
        fs::write(top.path().join("17/text"), "").unwrap();
        std::os::unix::fs::symlink("/bin/sh", top.path().join("17/server")).unwrap();
        let (server, text) = (format!("{place}/*/server"), format!("{place}/*/text"));
        let needs = Needs {
            directories: vec![place],
            programs: ["sh", "no|/bin/sh", "no|such-program", &server, &text]
                .map(str::to_owned)
                .into(),
            ..Needs::default()
        };
        let machine = Machine::default();
        let survey = machine
            .survey(&needs, Roots::ByPath, ANSWER_MAX)
            .await
            .unwrap();
        assert_eq!(survey.missing, ["no|such-program", &text]);
        assert!(survey.failure.is_none() && survey.copies[0].size_bytes > 0);

        let _stuck = machine.walks.lock().await;
        let survey = machine
            .survey(&needs, Roots::ByPath, ANSWER_MAX)
            .await
            .unwrap();
        assert_eq!(survey.failure.as_deref(), Some(TOO_SLOW));
    }

    #[tokio::test]
    async fn versions_come_from_directories_and_from_databases() {
        let top = tempfile::tempdir().unwrap();
        for version in ["17", "15"] {
            fs::create_dir_all(top.path().join(version).join("bin")).unwrap();
            let program = top.path().join(version).join("bin/postgres");
            std::os::unix::fs::symlink("/bin/sh", program).unwrap();
        }
        // Any program that tells a version will do.
        for name in ["mariadbd", "other"] {
            std::os::unix::fs::symlink("/bin/bash", top.path().join(name)).unwrap();
        }
        let programs = ["*/bin/postgres", "mariadbd", "other"];
        let needs = Needs {
            programs: Vec::from(programs.map(|name| format!("{}/{name}", top.path().display()))),
            ..Needs::default()
        };
        let machine = Machine::default();
        let survey = machine.survey(&needs, Roots::ByPath, ANSWER_MAX).await;
        let versions = survey.unwrap().versions;
        assert_eq!(versions["postgres"], "15+17");
        assert!(versions.contains_key("mariadbd") && versions.len() == 2);
        for (answer, expected) in [
            ("/opt/1.2/mariadbd  Ver 10.11.6-MariaDB-0+deb12u1", "10.11"),
            ("Redis server v=7.0.15 sha=00000000:0 bits=64", "7.0"),
        ] {
            assert_eq!(series(answer).as_deref(), Some(expected));
        }
    }

    #[tokio::test]
    async fn a_number_without_an_account_has_no_name() {
        let owners = named(&[(0, false), (0, true), (3_999_999, false)].into())
            .await
            .unwrap();
        let names = Vec::from_iter(owners.iter().map(|owner| owner.name.as_str()));
        assert_eq!(names, ["root", "", "root"]);
    }
}
