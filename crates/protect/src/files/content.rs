//! Lists the static content of a farm, which may be far larger than its settings.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use module::Matching;
use rustix::fs::OFlags;
use serde::{Deserialize, Serialize};

use super::entry::{Content, stamp};
use super::host::Host;
use super::ledger::{Past, Scope, Set, is_within};
use super::transaction::Workspace;
use super::{CopyTask, Entry, HardLinks, Party, Snapshot, data};
use crate::error::{Context as _, Error, Result};
use crate::paths::is_clutter;
use crate::tree;

/// A listing must fit into one task.
pub(super) const ENTRIES_MAX: usize = 40_000;
/// A file that was changed this recently could change again without a new stamp.
const SETTLED_AFTER_S: u64 = 2;

/// The files and the records of one server.
#[derive(Serialize, Deserialize)]
pub struct Listing {
    /// Its files.
    pub snapshot: Snapshot,
    /// Its records.
    pub past: Past,
}

impl Listing {
    /// As one side of a comparison.
    pub fn of(&self, member: u64) -> Party<'_> {
        Party {
            member,
            snapshot: &self.snapshot,
            past: Some(&self.past),
        }
    }
}

/// Lists the files, links and directories of `<content>`, without their data.
#[derive(Serialize, Deserialize)]
pub struct ListContent {
    /// The module.
    pub module: String,
    /// Its paths.
    pub matching: Matching,
}

/// The digests of files by their stamps, so that only changed files are read.
struct Digests {
    known: BTreeMap<u64, u64>,
    current: BTreeMap<u64, u64>,
    now_unix_s: i64,
}

impl Digests {
    /// `None` if the file has vanished.
    fn of(&mut self, path: &Path, metadata: &Metadata) -> Result<Option<u64>> {
        let stamp = stamp(metadata);
        let digest = match self.known.get(&stamp) {
            Some(digest) => Some(*digest),
            None => {
                let read = tree::open(path, OFlags::NONBLOCK).and_then(|file| data::digest(&file));
                tree::unless_missing(read).at("read", path)?
            }
        };
        if self.now_unix_s.abs_diff(metadata.ctime()) > SETTLED_AFTER_S {
            self.current.extend(digest.map(|digest| (stamp, digest)));
        }
        Ok(digest)
    }
}

impl CopyTask for ListContent {
    fn run_on(self, host: &impl Host) -> Result<Listing> {
        let workspace = Workspace::open_existing(host, &self.module)?;
        let scope = Scope::of(Set::Content, &self.matching);
        let past = Past::read(host, &self.module, Set::Content, &scope)?;
        let cache = crate::fallback::file(host.root(), &self.module, "content-digests.json");
        let mut digests = Digests {
            known: cache.read_json().ok().flatten().unwrap_or_default(),
            current: BTreeMap::new(),
            now_unix_s: chrono::DateTime::<chrono::Utc>::from(SystemTime::now()).timestamp(),
        };
        let snapshot = list(
            host,
            &scope.tops,
            &(&scope.skipped | &past.shares),
            &mut digests,
        )?;
        if workspace.is_some() && digests.current != digests.known {
            // Without it, the next listing only takes longer.
            let _ = cache.write_json(&digests.current);
        }
        require_disks(&snapshot, &scope)?;
        Ok(Listing { snapshot, past })
    }
}

fn list(
    host: &impl Host,
    tops: &BTreeSet<PathBuf>,
    local: &BTreeSet<PathBuf>,
    digests: &mut Digests,
) -> Result<Snapshot> {
    let accounts = host.accounts([].into())?.index();
    let (mut listing, mut links) = (Snapshot::default(), HardLinks::default());
    let skip = |path: &Path| is_clutter(path) || is_within(path, local);
    let unsupported = |why: String| {
        Error::new(
            why,
            "leave a part out with --local, or serve it from a share",
        )
    };
    for top in tops {
        listing.add_parents(tree::parent(top), &accounts)?;
        tree::walk(top, skip, |path, metadata| {
            if listing.files.len() + listing.directories.len() >= ENTRIES_MAX {
                let top = top.display();
                let why = format!("with {top}, the content has more than {ENTRIES_MAX} files");
                return Err(unsupported(why));
            }
            if path.to_str().is_none() {
                return Err(unsupported(format!("the name {path:?} is not UTF-8")));
            }
            if metadata.is_dir() || metadata.is_symlink() {
                listing.insert(path, Entry::read(path, metadata, &accounts)?);
            } else if metadata.is_file()
                && let Some(digest) = digests.of(path, metadata)?
            {
                let content = Content::listed(metadata, digest);
                listing.insert(path, Entry::with(content, path, metadata, &accounts)?);
                links.note(path, metadata);
            }
            Ok(())
        })?;
    }
    links.mark(&mut listing);
    Ok(listing)
}

/// A first copy has no record from which it could tell that a disk is missing.
fn require_disks(listing: &Snapshot, scope: &Scope) -> Result<()> {
    let parents = listing.entries(scope).map(|(path, _)| tree::parent(path));
    let parents = BTreeSet::from_iter(parents);
    let mut empty = listing
        .directories
        .keys()
        .filter(|path| scope.has(path) && !parents.contains(path.as_path()));
    match empty.find_map(|path| module::missing_disk(path)) {
        Some(point) => Err(Error::new(
            format!(
                "the disk that /etc/fstab names for {} is not mounted",
                point.display()
            ),
            module::shell_words(&["mount", &point.to_string_lossy()]),
        )),
        None => Ok(()),
    }
}
