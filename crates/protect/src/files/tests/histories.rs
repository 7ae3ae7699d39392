//! Goal: no history of edits and faults loses a version or leaves half of a set, and the servers end equal. Method: seeded random
//! histories drive the real tasks, and a model of what each server has seen judges every copy.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, UNIX_EPOCH};

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rustix::fs::XattrFlags;

use super::site::{ACL, Fault, Site, Tree, VOLUME, acl};
use crate::files::{Choice, Comparison, Set};

const PATHS: [&str; 9] = ["a", "b", "c", "d", "d/a", "d/b", "d/b/a", "v/a", "v/b"];
const ROUNDS: usize = 16;

/// Faults of release 0.4, planted in what the harness passes to the tasks.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Bug {
    /// The later change of the two servers decides for all files.
    LaterChangeWins,
    AttributesForgotten,
    VolumesIgnored,
    /// Nothing finishes an interrupted copy.
    NoRecovery,
}

type Verdict = Result<(), String>;

fn ensure(holds: bool, why: impl FnOnce() -> String) -> Verdict {
    if holds { Ok(()) } else { Err(why()) }
}

fn is_directory(description: &str) -> bool {
    description.starts_with("directory")
}

struct History {
    site: Site,
    random: StdRng,
    bug: Option<Bug>,
    primary: usize,
    last_editor: usize,
    /// Whether a server has had an edit since both were equal.
    is_edited: [bool; 2],
    /// The versions of each path on which the servers may have agreed last. A path without an entry has been missing.
    agreed: BTreeMap<PathBuf, BTreeSet<Option<String>>>,
}

impl History {
    /// An edit that the present files do not allow, such as a file below a file, does nothing.
    fn edit(&mut self, server: usize) {
        let (name, other) = (
            *PATHS.choose(&mut self.random).unwrap(),
            *PATHS.choose(&mut self.random).unwrap(),
        );
        self.site.enter(server);
        let [path, other_path] = [name, other].map(|name| self.site.top().join(name));
        let is_on_volume = name.starts_with(VOLUME);
        let is_plain = |path: &Path| path.ancestors().all(|above| !above.is_symlink());
        if is_on_volume && self.site.is_lost(server) || !is_plain(path.parent().unwrap()) {
            return;
        }
        let is_beside = is_on_volume == other.starts_with(VOLUME)
            && is_plain(&other_path)
            && !other_path.starts_with(&path);
        let text = format!("{:016x}", self.random.random::<u64>());
        let clear = || _ = fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path));
        // The clock of an edit is far off, and an edit may keep the size and the time.
        let time = UNIX_EPOCH
            + Duration::from_secs(*[1, 1, 4_000_000_000].choose(&mut self.random).unwrap());
        let write = |offset| {
            let file = fs::File::options()
                .write(true)
                .create(true)
                .truncate(true)
                .open(&path)?;
            file.write_all_at(text.as_bytes(), offset)?;
            file.set_modified(time)
        };
        let set = |name, value: &[u8]| {
            Ok(rustix::fs::lsetxattr(
                &path,
                name,
                value,
                XattrFlags::empty(),
            )?)
        };
        let _: std::io::Result<()> = match self.random.random_range(0..14) {
            0..4 if is_plain(&path) => write(0),
            0..5 => {
                clear();
                write(if self.random.random() { 0 } else { 70_000 })
            }
            5 => {
                clear();
                Ok(())
            }
            6 | 7 => {
                let _ = fs::remove_file(&path);
                fs::create_dir_all(&path)
            }
            8 => {
                clear();
                std::os::unix::fs::symlink(&text, &path)
            }
            9 if is_beside && other_path.is_file() => {
                clear();
                fs::hard_link(other_path, &path)
            }
            10 if is_beside => fs::rename(other_path, &path),
            11 => set("user.note", text.as_bytes()),
            12 if is_plain(&path) => fs::set_permissions(
                &path,
                fs::Permissions::from_mode(0o700 | self.random.random_range(0..64)),
            ),
            _ => set(ACL, &acl(server)),
        };
        (self.is_edited[server], self.last_editor) = (true, server);
    }

    fn compare(&self, source: usize, choice: &Choice) -> Comparison {
        let is_later = self.bug == Some(Bug::LaterChangeWins) && self.last_editor == source;
        let mut comparison = self
            .site
            .compare(source, if is_later { &Choice::All } else { choice });
        if self.bug == Some(Bug::AttributesForgotten) {
            for entry in comparison.update.written.files.values_mut() {
                entry.xattrs = Some(Default::default());
            }
        }
        comparison
    }

    /// One copy with a random fault, and the recovery from it.
    fn copy(&mut self, source: usize, choice: &Choice) -> Verdict {
        let target = 1 - source;
        let [ours, mut theirs] = [source, target].map(|index| self.site.tree(index));
        let mut comparison = self.compare(source, choice);
        let is_damaged = comparison.damage.is_some() && *choice == Choice::None;
        if is_damaged {
            comparison.postpone();
        }
        let (held, planned) = (
            comparison.held.clone(),
            Vec::from_iter(
                comparison
                    .update
                    .written
                    .files
                    .keys()
                    .chain(&comparison.update.removed)
                    .cloned(),
            ),
        );
        let step = self.random.random_range(0..6 + 4 * planned.len());
        let faults = [
            Fault::None,
            Fault::None,
            Fault::None,
            Fault::Error(step),
            Fault::Crash(step),
            Fault::Crash(step),
            Fault::Free(4096),
        ];
        let fault = *faults.choose(&mut self.random).unwrap();
        self.site
            .now_unix_ms
            .fetch_add(self.random.random_range(-1000..1000) * 86_400_000, Relaxed);
        self.site.inject(fault);
        let result = self.site.apply(source, comparison);
        ensure(result.is_ok() || fault != Fault::None, || {
            format!("{result:?}")
        })?;
        // The next automatic copy may complete an operator's choice.
        for (path, version) in theirs
            .iter()
            .filter(|_| result.is_err() && *choice != Choice::None)
        {
            let versions = self.agreed.entry(path.clone()).or_insert([None].into());
            versions.insert(Some(version.clone()));
        }
        let mut late_edits = Tree::new();
        if result.is_err() && self.bug != Some(Bug::NoRecovery) {
            if self.random.random_ratio(1, 4) {
                let crashed = self.site.tree(target);
                self.edit(target);
                late_edits = self.site.tree(target);
                // What the operator has replaced need not be saved.
                theirs.retain(|path, _| crashed.get(path) == late_edits.get(path));
                late_edits.retain(|path, now| {
                    crashed.get(path) != Some(now) && !path.to_string_lossy().contains(".sidekick")
                });
                late_edits.insert(PathBuf::new(), "directory".to_owned());
            }
            self.site
                .inject(Fault::Crash(self.random.random_range(0..8)));
            let _ = self.site.recover(target);
            self.site.inject(Fault::None);
            self.site.recover(target).map_err(|error| error.why)?;
        }
        self.site.inject(Fault::None);
        let after = self.site.tree(target);
        ensure(self.site.tree(source) == ours, || {
            "the source has changed".to_owned()
        })?;
        let leftovers = self.site.leftovers(target);
        ensure(leftovers.is_empty(), || {
            format!("part files: {leftovers:?}")
        })?;
        self.ensure_kept(
            target,
            if late_edits.is_empty() {
                &theirs
            } else {
                &late_edits
            },
            &after,
        )?;
        if late_edits.is_empty() {
            let relative = |path: &Path| path.strip_prefix(self.site.top()).unwrap().to_owned();
            let is_whole = planned
                .iter()
                .map(|path| relative(path))
                .all(|path| after.get(&path) == ours.get(&path));
            ensure(is_whole || result.is_err() && after == theirs, || {
                format!("not whole after {fault:?}: {planned:?}")
            })?;
            if *choice == Choice::None {
                self.ensure_only_outdated_files_changed(source, &theirs, &after)?;
            }
            if result.is_ok() && !is_damaged && !matches!(choice, Choice::Paths(_)) {
                let named = BTreeSet::from_iter(held.keys().map(|path| relative(path)));
                self.ensure_named(target, [&ours, &after], &named)?;
            }
        }
        let is_recorded = result.is_ok() && !matches!(choice, Choice::Paths(_));
        for path in PATHS
            .iter()
            .chain(&["", VOLUME])
            .map(PathBuf::from)
            .chain(after.keys().cloned())
        {
            let is_equal = after.get(&path) == ours.get(&path);
            if is_equal
                || !is_recorded && theirs.get(&path) == ours.get(&path)
                || !late_edits.is_empty()
            {
                let versions = self.agreed.entry(path.clone()).or_insert([None].into());
                // A different hard link keeps a path from being recorded, although it looks equal here.
                if is_recorded && !is_damaged && held.is_empty() {
                    versions.clear();
                }
                versions.insert(ours.get(&path).cloned());
            }
        }
        if is_recorded && after == ours && held.is_empty() && !is_damaged {
            self.is_edited = [false; 2];
        }
        Ok(())
    }

    fn ensure_kept(&self, target: usize, before: &Tree, after: &Tree) -> Verdict {
        let saved = self.site.saved(target);
        for (path, version) in before.iter().filter(|(_, version)| !is_directory(version)) {
            ensure(
                after.get(path) == Some(version)
                    || saved.contains(&(path.clone(), version.clone())),
                || format!("lost: {path:?}"),
            )?;
        }
        Ok(())
    }

    fn ensure_only_outdated_files_changed(
        &self,
        source: usize,
        before: &Tree,
        after: &Tree,
    ) -> Verdict {
        let on_lost_disk = self.site.describe(source, &self.site.disk(source));
        for (path, version) in before
            .iter()
            .filter(|(path, version)| after.get(*path) != Some(version))
        {
            let was_agreed = self
                .agreed
                .get(path)
                .is_some_and(|all| all.contains(&Some(version.clone())));
            ensure(was_agreed, || format!("an edit was overwritten: {path:?}"))?;
            let is_on_lost_disk = path
                .strip_prefix(VOLUME)
                .is_ok_and(|name| on_lost_disk.get(name) == Some(version));
            ensure(!is_on_lost_disk, || {
                format!("a lost volume was followed: {path:?}")
            })?;
        }
        Ok(())
    }

    fn ensure_named(
        &self,
        target: usize,
        [ours, theirs]: [&Tree; 2],
        named: &BTreeSet<PathBuf>,
    ) -> Verdict {
        ensure(named.is_empty() || self.is_edited[target], || {
            format!("held without an edit of the target: {named:?}")
        })?;
        for path in ours.keys().chain(theirs.keys()) {
            let is_spare = !ours.contains_key(path) && is_directory(&theirs[path]);
            ensure(
                ours.get(path) == theirs.get(path) || is_spare || named.contains(path),
                || format!("an unnamed difference: {path:?}"),
            )?;
        }
        Ok(())
    }

    fn round(&mut self) -> Verdict {
        for _ in 0..self.random.random_range(0..6) {
            let server = self.primary ^ usize::from(self.random.random_ratio(1, 6));
            self.edit(server);
        }
        let server = self.random.random_range(0..2);
        let is_mounted = !self.site.is_lost(0) && !self.site.is_lost(1);
        match self.random.random_range(0..12) {
            0 | 1 => self.primary = 1 - self.primary,
            2 | 3 if is_mounted || self.site.is_lost(server) => {
                self.site.toggle_volume(server);
                self.is_edited[server] = true;
            }
            4 | 5 if is_mounted => {
                let path = self
                    .site
                    .top()
                    .join(PATHS.choose(&mut self.random).unwrap());
                self.is_edited = [true; 2];
                return self.copy(server, &Choice::Paths([path].into()));
            }
            6 if is_mounted => {
                self.is_edited = [true; 2];
                return self.copy(server, &Choice::All);
            }
            _ => {}
        }
        self.copy(self.primary, &Choice::None)
    }
}

fn play(seed: u64, bug: Option<Bug>) -> Verdict {
    let site = Site::new([Set::Settings, Set::Content][usize::from(seed.is_multiple_of(2))]);
    site.shows_volumes
        .store(bug != Some(Bug::VolumesIgnored), Relaxed);
    site.sh(
        0,
        "echo 1 >a; echo 2 >v/a; echo 3 >v/b; mkdir d; echo 4 >d/a",
    );
    site.copy(0, &Choice::All);
    let versions = site.tree(0).into_iter();
    let mut history = History {
        agreed: versions
            .map(|(path, version)| (path, [Some(version)].into()))
            .collect(),
        site,
        random: StdRng::seed_from_u64(seed),
        bug,
        primary: 0,
        last_editor: 0,
        is_edited: [false; 2],
    };
    for round in 0..ROUNDS {
        history
            .round()
            .map_err(|why| format!("seed {seed}, round {round}: {why}"))?;
    }
    let site = &history.site;
    site.apply(
        history.primary,
        history.compare(history.primary, &Choice::All),
    )
    .map_err(|error| error.why)?;
    let [first, second] = [0, 1].map(|index| site.list(index).unwrap().standing(&site.matching));
    let is_equal = site.tree(0) == site.tree(1) && site.hard_links(0) == site.hard_links(1);
    ensure(is_equal && first.agrees_with(&second), || {
        format!("seed {seed}: the servers end different")
    })
}

/// `SEEDS=5000` runs more of them.
#[test]
fn no_history_of_edits_and_faults_loses_a_version() {
    let count = std::env::var("SEEDS").map_or(40, |text| text.parse().unwrap());
    let failures = Vec::from_iter((0..count).filter_map(|seed| play(seed, None).err()));
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
fn the_histories_find_planted_bugs() {
    for (bug, symptom) in [
        (Bug::LaterChangeWins, "an edit was overwritten"),
        (Bug::AttributesForgotten, "not whole"),
        (Bug::VolumesIgnored, "a lost volume was followed"),
        (Bug::NoRecovery, "part files"),
    ] {
        let mut failures = (0..40).filter_map(|seed| play(seed, Some(bug)).err());
        assert!(failures.any(|why| why.contains(symptom)), "{bug:?}");
    }
}
