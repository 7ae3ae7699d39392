//! Looks whether this machine has what one module needs, and what its copies lie on.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use api::peer::v1::{CopySurvey, ModuleSurvey, Needs, Owner};
use fs_mirror::CopyGroup;
use tokio::process::Command;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::exports;
use super::needs::NAMES_MAX;
use super::walk::Walk;
use crate::shell::blocking::blocking;
use crate::shell::scripts::ScriptEnvironment;

/// The disks, the directory of users and systemd may take this long together, besides the walk.
const ANSWER_MAX: Duration = Duration::from_secs(10);
const TOO_SLOW: &str = "a disk, getent or systemctl does not answer";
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
            let (mut survey, numbers) = files.await?;
            match named(&numbers).await {
                Ok(owners) => survey.owners = owners,
                Err(error) => survey.failure = Some(format!("getent cannot run: {error}")),
            }
            for unit in needs.units.iter().take(NAMES_MAX) {
                if !is_unit_loaded(unit).await {
                    survey.missing.push(format!("unit {unit}"));
                }
            }
            Some(survey)
        };
        let ended = timeout(walk_max + ANSWER_MAX, whole).await;
        ended.unwrap_or_else(|_| Some(failed(TOO_SLOW.to_owned())))
    }
}

/// The part of the survey that may block, and the numbers of the owners.
fn read_files(
    needs: &Needs,
    roots: &Roots,
    walks: &mut Vec<Walk>,
    walk_max: Duration,
) -> Option<(ModuleSurvey, BTreeSet<(u32, bool)>)> {
    let roots = roots.open(&needs.directories)?;
    walks.resize_with(roots.len(), Walk::default);
    let share = walk_max / u32::try_from(roots.len().max(1)).ok()?;
    let programs = needs.programs.iter().take(NAMES_MAX);
    let mut survey = ModuleSurvey {
        missing: programs
            .filter(|each| !is_installed(each))
            .cloned()
            .collect(),
        exported: exports::of(&needs.directories),
        ..ModuleSurvey::default()
    };
    let mut numbers = BTreeSet::new();
    for ((directory, root), walk) in needs.directories.iter().zip(roots).zip(walks) {
        let kind = rustix::fs::fstatfs(&root).ok()?.f_type as u32;
        let name = FILE_SYSTEMS.iter().find(|(known, _)| *known == kind);
        let disk = rustix::fs::fstatvfs(&root).ok()?;
        let content = walk.advance(root.as_fd(), Instant::now() + share);
        numbers.extend(content.owners);
        survey.copies.push(CopySurvey {
            directory: directory.clone(),
            file_system: name.map_or_else(|| format!("{kind:#x}"), |(_, name)| (*name).to_owned()),
            size_bytes: disk.f_blocks.saturating_mul(disk.f_frsize),
            free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
            content_bytes: content.bytes,
        });
    }
    Some((survey, numbers))
}

/// Looks where a script would. One `*` stands for any directory, such as that of a version.
fn is_installed(program: &str) -> bool {
    let places: Vec<PathBuf> = match program.split_once("/*/") {
        Some((top, rest)) => {
            let entries = fs::read_dir(top).into_iter().flatten().flatten();
            entries.map(|entry| entry.path().join(rest)).collect()
        }
        None => std::env::split_paths(ScriptEnvironment::SYSTEM_PATH)
            .chain([crate::paths::programs()])
            .map(|directory| directory.join(program))
            .collect(),
    };
    let mut found = places.iter().filter_map(|place| fs::metadata(place).ok());
    found.any(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
}

async fn run(program: &str, arguments: &[String]) -> io::Result<Output> {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null());
    command.kill_on_drop(true).output().await
}

async fn is_unit_loaded(unit: &str) -> bool {
    let arguments = ["show", "--property=LoadState", "--", unit].map(str::to_owned);
    let answer = run("systemctl", &arguments).await;
    answer.is_ok_and(|answer| answer.stdout.trim_ascii() == b"LoadState=loaded")
}

/// `getent` also knows the users of a directory server, and can be ended when that one hangs.
async fn named(numbers: &BTreeSet<(u32, bool)>) -> io::Result<Vec<Owner>> {
    let mut owners = Vec::new();
    for (database, is_group) in [("passwd", false), ("group", true)] {
        let asked = numbers.iter().filter(|each| each.1 == is_group);
        let asked: Vec<u32> = asked.map(|each| each.0).collect();
        if asked.is_empty() {
            continue;
        }
        let mut arguments = vec![database.to_owned()];
        arguments.extend(asked.iter().map(u32::to_string));
        let answer = run("getent", &arguments).await?.stdout;
        let answer = String::from_utf8_lossy(&answer);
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
            programs: ["sh", "/bin/sh", "no-such-program", &server, &text]
                .map(str::to_owned)
                .into(),
            units: vec!["no-such-unit".to_owned()],
        };
        let machine = Machine::default();
        let survey = machine
            .survey(&needs, Roots::ByPath, ANSWER_MAX)
            .await
            .unwrap();
        assert_eq!(
            survey.missing,
            ["no-such-program", &text, "unit no-such-unit"]
        );
        assert!(survey.failure.is_none() && survey.copies[0].size_bytes > 0);

        let _stuck = machine.walks.lock().await;
        let survey = machine
            .survey(&needs, Roots::ByPath, ANSWER_MAX)
            .await
            .unwrap();
        assert_eq!(survey.failure.as_deref(), Some(TOO_SLOW));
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
