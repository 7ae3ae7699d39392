//! Compares the files that an application has read, and that its module does not name.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read as _;
use std::path::{Path, PathBuf};

use module::Matching;
use rustix::fs::OFlags;
use serde::{Deserialize, Serialize};

use crate::accounts::Accounts;
use crate::coverage::{Addition, Coverage, is_common_directory};
use crate::files::Snapshot;
use crate::packages::Manager;
use crate::{Result, paths, tree};

/// A larger file outside `/etc` is compared by its size, and replicated rather than copied.
const COMPARED_BYTES_MAX: u64 = 1 << 20;
/// So is a directory with more files that differ.
const COPIED_FILES_MAX: usize = 4;

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
enum Summary {
    Digest(u64),
    Size(u64),
    /// It is never copied. [`super::Builds`] compares it.
    Program,
}

/// Those files on one server.
#[derive(Serialize, Deserialize)]
pub struct Opened(BTreeMap<PathBuf, Summary>);

/// What a standby lacks or has otherwise.
#[derive(Default)]
pub struct Shortfall {
    /// All such files.
    pub files: BTreeSet<PathBuf>,
    /// What would protect them.
    pub additions: Vec<Addition>,
    /// Those that the operator must install.
    pub uninstalled: Vec<PathBuf>,
}

impl Opened {
    pub(super) fn read(
        paths: BTreeSet<PathBuf>,
        accounts: &Accounts,
        key: &[u8; 32],
    ) -> Result<Opened> {
        let (mut settings, mut others): (Vec<_>, Vec<_>) =
            paths.into_iter().partition(|it| it.starts_with("/etc"));
        if !settings.is_empty() {
            let manifest = Manager::detect().settings()?;
            settings.retain(|it| !manifest.is_pristine(it));
        }
        if others.iter().any(|it| has_build_time(it)) {
            let programs = Manager::detect().programs()?;
            others.retain(|it| !(programs.contains(it) && has_build_time(it)));
        }
        let summarize = |path: PathBuf| {
            let (size, is_setting) = (path.metadata().ok()?.len(), path.starts_with("/etc"));
            let summary = if !is_setting && is_program(&path) {
                Summary::Program
            } else if !is_setting && size > COMPARED_BYTES_MAX {
                Summary::Size(size)
            } else {
                let alone = Snapshot::read(
                    &Matching {
                        files: [path.clone()].into(),
                        ..Matching::default()
                    },
                    accounts,
                );
                let digest = alone
                    .ok()
                    .and_then(|it| Some(it.files.get(&path)?.digest(key)));
                digest.map_or(Summary::Size(size), Summary::Digest)
            };
            Some((path, summary))
        };
        Ok(Opened(
            settings
                .into_iter()
                .chain(others)
                .filter_map(summarize)
                .collect(),
        ))
    }

    /// Their paths.
    pub fn paths(&self) -> BTreeSet<PathBuf> {
        self.0.keys().cloned().collect()
    }

    pub(super) fn programs(&self) -> impl Iterator<Item = &PathBuf> {
        let all = self.0.iter();
        all.filter_map(|(path, summary)| (*summary == Summary::Program).then_some(path))
    }

    /// Without `follow="on"`, the application was set up on each server, so its files outside `/etc` only have to exist. So do those
    /// among the packages, where each server generates its own caches.
    pub fn shortfall(&self, standby: &Opened, coverage: &Coverage) -> Shortfall {
        let (mut found, mut by_directory) = (Shortfall::default(), BTreeMap::<_, Vec<_>>::new());
        for (path, ours) in &self.0 {
            let is_setting = path.starts_with("/etc");
            let is_among_packages = paths::is_among_packages(path);
            let must_be_equal = is_setting || coverage.matching.follows && !is_among_packages;
            if standby
                .0
                .get(path)
                .is_some_and(|it| it == ours || !must_be_equal)
                || is_among_packages && !coverage.matching.follows
            {
                continue;
            }
            let may_replicate = !is_setting
                && !is_among_packages
                && *ours != Summary::Program
                && !coverage.replicated.is_empty()
                && coverage.is_open(path);
            let directory = coverage
                .addition(tree::parent(path))
                .filter(|_| may_replicate);
            by_directory
                .entry(directory)
                .or_default()
                .push(path.clone());
            found.files.insert(path.clone());
        }
        for (directory, files) in by_directory {
            let (small, others): (Vec<_>, Vec<_>) = files
                .into_iter()
                .partition(|it| matches!(self.0[it], Summary::Digest(_)));
            match directory {
                Some(it) if small.len() > COPIED_FILES_MAX || !others.is_empty() => {
                    found.additions.push(it)
                }
                _ => {
                    found
                        .additions
                        .extend(small.into_iter().map(|path| Addition {
                            path,
                            is_data: false,
                        }));
                    found.uninstalled.extend(others);
                }
            }
        }
        found
    }
}

/// The links in the directory of a program below `top` that lead to one of its `opened` files there, as `a2enconf` makes them. The watcher
/// sees only their targets.
pub(super) fn links_to(top: &Path, opened: &BTreeSet<PathBuf>) -> Vec<PathBuf> {
    let of_programs = opened
        .iter()
        .filter_map(|file| Some(top.join(file.strip_prefix(top).ok()?.iter().next()?)));
    let mut pending = Vec::from_iter(BTreeSet::from_iter(of_programs));
    pending.retain(|directory| !is_common_directory(directory));
    let mut links = Vec::new();
    while let Some(path) = pending.pop() {
        // Following a link could lead into a share that hangs.
        match std::fs::read_link(&path) {
            Ok(target) if opened.contains(&paths::resolve(tree::parent(&path), &target)) => {
                links.push(path)
            }
            Ok(_) => {}
            Err(_) => pending.extend(tree::children(&path)),
        }
    }
    links
}

fn has_build_time(path: &Path) -> bool {
    path.metadata()
        .is_ok_and(|file| paths::has_build_time(&file))
}

fn is_program(path: &Path) -> bool {
    let mut magic = [0; 4];
    let read = tree::open(path, OFlags::NONBLOCK).and_then(|mut it| it.read_exact(&mut magic));
    read.is_ok() && magic == *b"\x7fELF" || tree::name(path).ends_with(".jar")
}

#[test]
fn each_differing_file_gets_a_remedy_that_works() {
    use Summary::{Digest, Program, Size};
    let text = r#"<safe><service mode="mirror"><rfs><replicated dir="/srv/data"/></rfs><match follow="on"><require path="/opt/shop"/></match></service></safe>"#;
    let mut coverage = Coverage::of(&module::Configuration::parse(text).unwrap().0);
    for (follows, path, ours, theirs, expected) in [
        (
            true,
            "/opt/shop/conf/a",
            Digest(1),
            Some(Digest(2)),
            "--file /opt/shop/conf/a",
        ),
        (false, "/opt/shop/conf/a", Digest(1), Some(Digest(2)), ""),
        (false, "/etc/a", Digest(1), Some(Digest(2)), "--file /etc/a"),
        (true, "/srv/maps/world", Size(1), None, "--dir /srv/maps"),
        (
            true,
            "/opt/shop/lib/table",
            Size(1),
            None,
            "/opt/shop/lib/table",
        ),
        (
            true,
            "/usr/lib/shop/hook",
            Digest(1),
            None,
            "--file /usr/lib/shop/hook",
        ),
        (true, "/usr/lib/shop/index", Digest(1), Some(Digest(2)), ""),
        (false, "/usr/lib/shop/hook", Digest(1), None, ""),
        (true, "/opt/tool/run", Program, None, "/opt/tool/run"),
        (true, "/opt/tool/run", Program, Some(Program), ""),
    ] {
        coverage.matching.follows = follows;
        let [ours, theirs] = [Some(ours), theirs]
            .map(|it| Opened(it.map(|it| (path.into(), it)).into_iter().collect()));
        let found = ours.shortfall(&theirs, &coverage);
        let remedies = found
            .additions
            .iter()
            .map(Addition::option)
            .chain(found.uninstalled.iter().map(|it| it.display().to_string()));
        assert_eq!(String::from_iter(remedies), expected);
    }
}

#[test]
fn regression_a_link_to_an_opened_file_counts() {
    let directory = tempfile::tempdir().unwrap();
    let web = directory.path().join("web");
    for name in ["front", "unused"] {
        tree::replace(&web.join("available").join(name), b"").unwrap();
        std::fs::create_dir_all(web.join("enabled")).unwrap();
        std::os::unix::fs::symlink(
            format!("../available/{name}"),
            web.join("enabled").join(name),
        )
        .unwrap();
    }
    let opened = [web.join("available/front")].into();
    assert_eq!(
        links_to(directory.path(), &opened),
        [web.join("enabled/front")]
    );
}
