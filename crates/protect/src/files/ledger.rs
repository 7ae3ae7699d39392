//! The versions on which a server last agreed with another one. They tell an edit from an outdated file, without any clock.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use store::StateFile;

use super::Snapshot;
use super::entry::Version;
use super::host::Host;
use super::transaction::Workspace;
use crate::error::{Context as _, Result};
use crate::tree;

/// Beyond this many records, the oldest removals are forgotten. A server that has missed one then reports the file as its own.
const RECORDS_MAX: usize = 2 * super::content::ENTRIES_MAX;

/// The files of a module that are compared together.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum Set {
    /// Those of `<file>`, and those that they name.
    Settings,
    /// Those of `<content>`.
    Content,
}

/// A version vector: for each member that has changed a path, the number of its last change that this version includes.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct History(pub(super) BTreeMap<u64, u64>);

impl History {
    fn includes(&self, other: &History) -> bool {
        let mut changes = other.0.iter();
        changes.all(|(member, number)| self.0.get(member) >= Some(number))
    }

    pub(super) fn joined(&self, other: &History) -> History {
        let mut joined = self.clone();
        for (member, number) in &other.0 {
            let highest = joined.0.entry(*member).or_default();
            *highest = (*highest).max(*number);
        }
        joined
    }
}

/// Two histories have no order if each has a change that the other lacks.
impl PartialOrd for History {
    fn partial_cmp(&self, other: &History) -> Option<Ordering> {
        match (self.includes(other), other.includes(self)) {
            (true, true) => Some(Ordering::Equal),
            (true, false) => Some(Ordering::Greater),
            (false, true) => Some(Ordering::Less),
            (false, false) => None,
        }
    }
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Record {
    /// `None` if the path was removed.
    pub(super) version: Option<Version>,
    pub(super) history: History,
    /// How this server reads that version back, if that differs; see `Entry::as_read_with`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) alias: Option<Version>,
}

impl Record {
    /// The version that the other servers know for the `present` one.
    pub(super) fn resolve(&self, present: Option<Version>) -> Option<Version> {
        match self.alias.is_some() && self.alias == present {
            true => self.version,
            false => present,
        }
    }
}

/// The inode number and birth time of the root of each mount. Unlike a device number, they survive a reboot.
pub(super) type Volumes = BTreeMap<PathBuf, (u64, Duration)>;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Ledger {
    pub(super) records: BTreeMap<PathBuf, Record>,
    pub(super) volumes: Volumes,
}

/// The paths of a set that follow. Others follow only while a file of the source names them, and are never removed.
#[derive(Clone, Default)]
pub struct Scope {
    pub(crate) tops: BTreeSet<PathBuf>,
    pub(crate) skipped: BTreeSet<PathBuf>,
}

pub(super) fn is_within(path: &Path, tops: &BTreeSet<PathBuf>) -> bool {
    !tops.is_empty() && path.ancestors().any(|above| tops.contains(above))
}

impl Scope {
    /// That of one set of a module.
    pub fn of(set: Set, matching: &module::Matching) -> Scope {
        match set {
            Set::Settings => Scope {
                tops: matching.files.clone(),
                skipped: matching.ignored.clone(),
            },
            Set::Content => Scope {
                tops: matching.content.clone(),
                skipped: &matching.ignored - &matching.content,
            },
        }
    }

    /// Whether `path` is at or below a listed path, and is not left to each server.
    pub fn has(&self, path: &Path) -> bool {
        is_within(path, &self.tops) && !is_within(path, &self.skipped)
    }
}

/// What a server knows about a set besides its files.
#[derive(Clone, Serialize, Deserialize)]
pub struct Past {
    pub(super) set: Set,
    pub(super) ledger: Ledger,
    /// The present mounts above and inside the set.
    pub(super) volumes: Volumes,
    /// Those inside the content that are no local disks. The servers may already share their files.
    pub(super) shares: BTreeSet<PathBuf>,
}

fn file(root: &Path, module: &str, set: Set) -> StateFile {
    let name = match set {
        Set::Settings => "agreed-settings.json",
        Set::Content => "agreed-content.json",
    };
    crate::fallback::file(root, module, name)
}

fn read(file: &StateFile) -> Result<Ledger> {
    Ok(file
        .read_json()
        .at("read", file.path())?
        .unwrap_or_default())
}

impl Past {
    pub(super) fn read(host: &impl Host, module: &str, set: Set, scope: &Scope) -> Result<Past> {
        let mounts = host.mount_points()?;
        let mut shares = match set {
            Set::Settings => BTreeSet::new(),
            Set::Content => mounts.shares,
        };
        shares.retain(|point| scope.has(tree::parent(point)));
        let is_above = |point: &Path| {
            point.parent().is_none() || scope.tops.iter().any(|top| top.starts_with(point))
        };
        let points = mounts
            .all
            .into_iter()
            .filter(|point| (is_above(point) || scope.has(point)) && !is_within(point, &shares));
        let identify = |point: PathBuf| {
            let root = fs::metadata(&point).ok()?;
            let born = root.created().ok();
            let born = born.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
            Some((point, (root.ino(), born.unwrap_or_default())))
        };
        Ok(Past {
            set,
            ledger: read(&file(host.root(), module, set))?,
            volumes: points.filter_map(identify).collect(),
            shares,
        })
    }

    /// Summarizes the files and records of a server, so that servers that agree need not exchange them.
    pub(crate) fn standing(&self, scope: &Scope, snapshot: &Snapshot) -> Standing {
        let (records, none) = (&self.ledger.records, Record::default());
        let mut paths = BTreeSet::from_iter(snapshot.entries(scope).map(|(path, _)| path));
        paths.extend(records.keys().filter(|path| scope.has(path)));
        paths.retain(|path| !is_within(path, &self.shares));
        let (mut hasher, mut is_recorded) =
            (blake3::Hasher::new(), self.volumes == self.ledger.volumes);
        for path in paths {
            let record = records.get(path).unwrap_or(&none);
            let version = record.resolve(snapshot.entry(path).map(super::Entry::version));
            is_recorded &= version == record.version;
            let line = (path, version, &record.history);
            hasher.update(&serde_json::to_vec(&line).unwrap_or_default());
        }
        Standing {
            digest: hasher.finalize().into(),
            is_recorded,
        }
    }
}

/// A digest of the files and records of one server.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Standing {
    digest: [u8; 32],
    /// Nothing has changed since the server last agreed with another one.
    pub is_recorded: bool,
}

impl Standing {
    /// Whether a comparison of the two servers would find nothing to copy, to report or to record.
    pub fn agrees_with(&self, other: &Standing) -> bool {
        self.is_recorded && self == other
    }
}

/// Changes to the ledger of one server.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Agreement {
    pub(super) set: Set,
    /// `None` forgets a path.
    pub(super) records: BTreeMap<PathBuf, Option<Record>>,
    pub(super) volumes: Option<Volumes>,
}

impl Agreement {
    pub(super) fn new(set: Set) -> Agreement {
        Agreement {
            set,
            records: BTreeMap::new(),
            volumes: None,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.records.is_empty() && self.volumes.is_none()
    }

    /// The caller must hold the lock of the module's [`Workspace`].
    pub(super) fn store(&self, host: &impl Host, module: &str) -> Result<()> {
        let file = file(host.root(), module, self.set);
        let mut ledger = read(&file)?;
        for (path, record) in self.records.clone() {
            match record {
                Some(record) => ledger.records.insert(path, record),
                None => ledger.records.remove(&path),
            };
        }
        ledger.volumes = self.volumes.clone().unwrap_or(ledger.volumes);
        let excess = ledger.records.len().saturating_sub(RECORDS_MAX);
        if excess > 0 {
            let mut oldest_first = Vec::from_iter(ledger.records.iter().map(|(path, record)| {
                let changes = record.history.0.values().sum::<u64>();
                (record.version.is_some(), changes, path.clone())
            }));
            oldest_first.sort_unstable();
            for (_, _, path) in &oldest_first[..excess] {
                ledger.records.remove(path);
            }
        }
        host.change(|| {
            fs::create_dir_all(tree::parent(file.path()))?;
            file.write_json(&ledger)
        })
        .at("write", file.path())
    }
}

/// Records versions of a module's files, and changes no file.
#[derive(Serialize, Deserialize)]
pub struct Agree {
    pub(super) module: String,
    pub(super) agreement: Agreement,
}

impl super::CopyTask for Agree {
    fn run_on(self, host: &impl Host) -> Result<()> {
        let _lock = Workspace::open(host, &self.module)?;
        self.agreement.store(host, &self.module)
    }
}
