//! Decides which files of a source replace those of a target. Pure.
//!
//! Each server has the present version of a path, and a record of the version on which it last agreed with another server. A difference
//! between the two is a change of that server, and extends the history in its record. The source's version is copied only if its history
//! includes all of the target's.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::path::{Path, PathBuf};

use super::entry::Content;
use super::ledger::{Agreement, History, Ledger, Past, Record, Scope, Set, is_within};
use super::{Entry, Snapshot, Update};
use crate::{paths, tree};

/// One of the two servers.
#[derive(Clone, Copy)]
pub struct Party<'a> {
    /// Its member number, which no other server ever has.
    pub member: u64,
    /// Its files.
    pub snapshot: &'a Snapshot,
    /// `None` if nothing is known, so that every file counts as a change.
    pub past: Option<&'a Past>,
}

/// What an operator has decided.
#[derive(Clone, Default, PartialEq)]
pub enum Choice {
    /// Nothing: only the changes of the source are copied.
    #[default]
    None,
    /// The target becomes equal to the source.
    All,
    /// The target becomes equal at and below these paths, and nothing else changes.
    Paths(BTreeSet<PathBuf>),
}

/// Why a path stays different.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Held {
    /// Only the target has changed it.
    NewerOnTarget,
    /// Both servers have changed it, or its change depends on another path that stays different.
    Conflict,
}

/// A sign that the differences come from a fault, and not from an edit.
#[derive(Clone, Debug, PartialEq)]
pub enum Damage {
    /// The file system at this mount point of the source is gone, or is another one.
    SourceVolume(PathBuf),
    /// The same on the target.
    TargetVolume(PathBuf),
    /// This listed path, all of its files, or more than half of them have vanished from the source.
    Vanished(PathBuf),
    /// The source has replaced a directory by a link to a place that is not copied, so the target would lose its files.
    Moved {
        /// The link.
        from: PathBuf,
        /// Where it leads.
        to: PathBuf,
        /// The set that would have to include that place.
        set: Set,
    },
}

/// The result of comparing two servers.
#[derive(Default)]
pub struct Comparison {
    /// For the target.
    pub update: Update,
    /// Brings the target back, with its records. It lacks the data of content.
    pub undo: Update,
    /// The files that stay different.
    pub held: BTreeMap<PathBuf, Held>,
    /// The files of the update that the target has changed itself.
    pub overruled: BTreeSet<PathBuf>,
    /// Unless an operator confirms it, the update must not be applied.
    pub damage: Option<Damage>,
    pub(super) for_source: Option<Agreement>,
}

/// One path on one server.
struct State<'a> {
    entry: Option<&'a Entry>,
    stored: Option<&'a Record>,
    /// As it would be recorded now.
    present: Record,
    is_changed: bool,
}

/// One path on both servers.
struct Row<'a> {
    source: State<'a>,
    target: State<'a>,
    outcome: Outcome,
}

#[derive(Clone, Copy, PartialEq)]
enum Outcome {
    Equal,
    Copied,
    Held(Held),
}

type Rows<'a> = BTreeMap<&'a Path, Row<'a>>;

impl<'a> Party<'a> {
    fn ledger(self) -> Option<&'a Ledger> {
        self.past.map(|past| &past.ledger)
    }

    fn records(self) -> impl Iterator<Item = (&'a PathBuf, &'a Record)> {
        self.ledger().into_iter().flat_map(|ledger| &ledger.records)
    }

    /// The number of its present changes, which is higher than all that it has recorded.
    fn next_change(self) -> u64 {
        let numbers = self
            .records()
            .filter_map(|(_, record)| record.history.0.get(&self.member));
        numbers.max().map_or(1, |last| last + 1)
    }

    fn state(self, path: &Path, next_change: u64) -> State<'a> {
        let entry = self.snapshot.entry(path);
        let stored = self.ledger().and_then(|ledger| ledger.records.get(path));
        let mut present = stored.cloned().unwrap_or_default();
        let version = present.resolve(entry.map(Entry::version));
        let is_changed = version != present.version;
        if is_changed {
            (present.version, present.alias) = (version, None);
            present.history.0.insert(self.member, next_change);
        }
        State {
            entry,
            stored,
            present,
            is_changed,
        }
    }

    /// The mount points that have appeared, vanished or got another file system since its last agreement.
    fn changed_volumes(self) -> BTreeSet<PathBuf> {
        let Some(Past {
            ledger, volumes, ..
        }) = self.past.filter(|past| !past.ledger.volumes.is_empty())
        else {
            return BTreeSet::new();
        };
        let points = ledger.volumes.keys().chain(volumes.keys());
        points
            .filter(|point| ledger.volumes.get(*point) != volumes.get(*point))
            .cloned()
            .collect()
    }
}

impl Row<'_> {
    /// What the target has after the update.
    fn result(&self) -> Option<&Entry> {
        match self.outcome {
            Outcome::Copied => self.source.entry,
            Outcome::Equal | Outcome::Held(_) => self.target.entry,
        }
    }

    fn ends_as_directory(&self) -> bool {
        self.result().is_some_and(Entry::is_directory)
    }
}

impl Comparison {
    /// Compares the paths of `scope`, and the further files that the source has.
    pub fn new(scope: &Scope, source: Party<'_>, target: Party<'_>, choice: &Choice) -> Comparison {
        let mut rows = rows(scope, source, target);
        match choice {
            Choice::None => {
                let added = added_content(scope, target, &rows);
                overrule(&mut rows, |path| is_within(path, &added));
            }
            Choice::All => overrule(&mut rows, |_| true),
            Choice::Paths(paths) => {
                let needed = with_prerequisites(&rows, paths);
                rows.retain(|path, _| is_within(path, paths) || needed.contains(*path));
                overrule(&mut rows, |_| true);
            }
        }
        hold_dependents(&mut rows);
        let mut comparison = Comparison {
            damage: damage(scope, source, target, &rows),
            ..Comparison::default()
        };
        comparison.collect_changes(&rows);
        comparison.add_missing_parents(scope, source.snapshot, &rows);
        if let Some((ours, theirs)) = source.past.zip(target.past) {
            comparison.collect_records(ours.set, source, &rows);
            if !matches!(choice, Choice::Paths(_)) {
                comparison.record_volumes(ours, theirs);
            }
        }
        comparison
    }

    fn collect_changes(&mut self, rows: &Rows<'_>) {
        for (path, row) in rows {
            let (new, old) = (row.source.entry, row.target.entry);
            // A directory is not removed while it has local files, such as logs, so one that only the target has is no difference.
            let is_spare = new.is_none() && old.is_some_and(Entry::is_directory);
            match row.outcome {
                Outcome::Copied => {
                    self.update.set(path, old, new);
                    self.undo.set(path, new, old);
                    if old.is_some() && !is_spare && !is_superseded(row) {
                        self.overruled.insert(path.to_path_buf());
                    }
                }
                Outcome::Held(why) if !is_spare => _ = self.held.insert(path.to_path_buf(), why),
                Outcome::Held(_) | Outcome::Equal => {}
            }
        }
        // These stamps are from the other server.
        self.undo.expected.clear();
        self.update.is_routine = self.overruled.is_empty();
        self.undo.is_routine = true;
    }

    /// The directories above the set, and those of logs, are created where they are missing.
    fn add_missing_parents(&mut self, scope: &Scope, source: &Snapshot, rows: &Rows<'_>) {
        let others = source.directories.iter().filter(|(path, _)| {
            let mut compared = path.ancestors().filter_map(|above| rows.get(above));
            !scope.has(path) && compared.all(Row::ends_as_directory)
        });
        let others = others.map(|(path, entry)| (path.clone(), entry.clone()));
        self.update.written.directories.extend(others);
    }

    fn collect_records(&mut self, set: Set, source_party: Party<'_>, rows: &Rows<'_>) {
        let next_change = source_party.next_change();
        let [mut ours, mut theirs, mut former] = [set; 3].map(Agreement::new);
        for (path, row) in rows {
            if matches!(row.outcome, Outcome::Held(_)) {
                continue;
            }
            let (source, target) = (&row.source.present, &row.target.present);
            // A change of the target is left out. Until the target has recorded it, its next edit would get the same number.
            let recorded = row.target.stored.map(|record| &record.history);
            let mut history = source
                .history
                .joined(recorded.unwrap_or(&History::default()));
            let is_copied = row.outcome == Outcome::Copied;
            if is_copied && !is_superseded(row) {
                // The operator's choice must also win on further servers.
                history.0.insert(source_party.member, next_change);
            }
            for (agreement, state, alias) in [
                (&mut ours, &row.source, source.alias),
                (
                    &mut theirs,
                    &row.target,
                    target.alias.filter(|_| !is_copied),
                ),
            ] {
                let record = Record {
                    version: source.version,
                    history: history.clone(),
                    alias,
                };
                if state.stored != Some(&record) {
                    agreement.records.insert(path.to_path_buf(), Some(record));
                }
            }
            if is_copied {
                let stored = row.target.stored.cloned();
                former.records.insert(path.to_path_buf(), stored);
            }
        }
        self.for_source = Some(ours);
        self.update.agreement = Some(theirs);
        self.undo.agreement = Some(former);
    }

    fn record_volumes(&mut self, ours: &Past, theirs: &Past) {
        for (agreement, past) in [
            (&mut self.for_source, ours),
            (&mut self.update.agreement, theirs),
        ] {
            if let Some(agreement) = agreement {
                agreement.volumes =
                    (past.volumes != past.ledger.volumes).then(|| past.volumes.clone());
            }
        }
    }

    /// Keeps only the records of the files that are already equal, for a change that must not be copied yet. With damage it keeps
    /// none, so that the next comparison finds it again.
    pub fn postpone(&mut self) {
        let copied = BTreeSet::from_iter(self.update.paths().cloned());
        let mut theirs = self.update.agreement.take();
        if self.damage.is_some() {
            (self.for_source, theirs) = (None, None);
        }
        for agreement in [&mut self.for_source, &mut theirs].into_iter().flatten() {
            agreement.records.retain(|path, _| !copied.contains(path));
        }
        self.update = Update {
            agreement: theirs,
            ..Update::default()
        };
    }
}

/// Whether the loss of `removed` of `before` files or users looks like a fault. An ordinary edit may remove most of a few.
pub(crate) fn is_mass_removal(removed: usize, before: usize) -> bool {
    removed >= 10 && removed * 2 > before
}

fn is_superseded(row: &Row<'_>) -> bool {
    row.source.present.history > row.target.present.history
}

fn rows<'a>(scope: &Scope, source: Party<'a>, target: Party<'a>) -> Rows<'a> {
    let mut paths = BTreeSet::from_iter(source.snapshot.files.keys());
    for party in [source, target] {
        let present = party.snapshot.entries(scope).map(|(path, _)| path);
        let recorded = party.records().map(|(path, _)| path);
        paths.extend(present.chain(recorded).filter(|path| scope.has(path)));
    }
    for past in [source.past, target.past].into_iter().flatten() {
        paths.retain(|path| !is_within(path, &past.shares));
    }
    let [our_change, their_change] = [source, target].map(Party::next_change);
    let is_content = source.past.is_some_and(|past| past.set == Set::Content);
    let row = |path: &'a PathBuf| {
        let (source, target) = (
            source.state(path, our_change),
            target.state(path, their_change),
        );
        let (ours, theirs) = (&source.present, &target.present);
        let outcome = match ours.history.partial_cmp(&theirs.history) {
            _ if ours.version == theirs.version => Outcome::Equal,
            Some(Ordering::Greater) => Outcome::Copied,
            // Creating a directory destroys nothing. The files in it are decided one by one.
            _ if target.entry.is_none() && source.entry.is_some_and(Entry::is_directory) => {
                Outcome::Copied
            }
            // Neither does restoring a page that only the target has lost, and its clients need that page.
            _ if is_content && target.entry.is_none() && target.is_changed => Outcome::Copied,
            Some(Ordering::Less) => Outcome::Held(Held::NewerOnTarget),
            Some(Ordering::Equal) | None => Outcome::Held(Held::Conflict),
        };
        let row = Row {
            source,
            target,
            outcome,
        };
        (path.as_path(), row)
    };
    paths.into_iter().map(row).collect()
}

/// The directories that an operator has added to the content of a farm since the target's last agreement. By adding them, the operator
/// has chosen the source's files there.
fn added_content(scope: &Scope, target: Party<'_>, rows: &Rows<'_>) -> BTreeSet<PathBuf> {
    let has_agreed = target
        .past
        .is_some_and(|past| matches!(past.set, Set::Content) && !past.ledger.volumes.is_empty());
    let is_added = |top: &&PathBuf| below(rows, top).all(|row| row.target.stored.is_none());
    let tops = scope.tops.iter().filter(|_| has_agreed);
    tops.filter(is_added).cloned().collect()
}

fn overrule(rows: &mut Rows<'_>, is_chosen: impl Fn(&Path) -> bool) {
    for (path, row) in rows {
        if row.outcome != Outcome::Equal && is_chosen(path) {
            row.outcome = Outcome::Copied;
        }
    }
}

/// The first names of the chosen hard links, and the directories above the chosen files that the target lacks.
fn with_prerequisites(rows: &Rows<'_>, chosen: &BTreeSet<PathBuf>) -> BTreeSet<PathBuf> {
    let mut needed = BTreeSet::new();
    for (path, row) in rows.iter().filter(|(path, _)| is_within(path, chosen)) {
        let Some(entry) = row.source.entry else {
            continue;
        };
        needed.extend(entry.link_of.clone());
        let names = [*path].into_iter().chain(entry.link_of.as_deref());
        let missing = names.flat_map(Path::ancestors).filter(|above| {
            rows.get(above)
                .is_some_and(|row| !row.target.entry.is_some_and(Entry::is_directory))
        });
        needed.extend(missing.map(Path::to_owned));
    }
    needed
}

/// Holds the changes that would be impossible, or would destroy a held file, because another path stays different.
fn hold_dependents(rows: &mut Rows<'_>) {
    loop {
        let mut blocked = BTreeSet::new();
        for (path, row) in rows.iter().filter(|(_, row)| row.result().is_some()) {
            let parent = rows.get_key_value(tree::parent(path));
            if let Some((above, _)) = parent.filter(|(_, parent)| !parent.ends_as_directory()) {
                blocked.insert(match row.outcome {
                    Outcome::Copied => *path,
                    Outcome::Equal | Outcome::Held(_) => *above,
                });
            }
            let first_name = row.result().and_then(|entry| entry.link_of.as_deref());
            let first_name = first_name.and_then(|name| rows.get(name));
            if first_name.is_some_and(|first| matches!(first.outcome, Outcome::Held(_))) {
                blocked.insert(*path);
            }
        }
        let mut is_settled = true;
        for path in blocked {
            if let Some(row) = rows.get_mut(path)
                && row.outcome == Outcome::Copied
            {
                row.outcome = Outcome::Held(Held::Conflict);
                is_settled = false;
            }
        }
        if is_settled {
            return;
        }
    }
}

fn below<'a, 'b>(rows: &'b Rows<'a>, top: &'b Path) -> impl Iterator<Item = &'b Row<'a>> + Clone {
    rows.range::<Path, _>((Bound::Included(top), Bound::Unbounded))
        .take_while(move |(path, _)| path.starts_with(top))
        .map(|(_, row)| row)
}

/// The source is judged by its own records, also where the target has lost the same files. Otherwise it would record the loss as an
/// agreed change, and pass that on to the next server.
fn damage(scope: &Scope, source: Party<'_>, target: Party<'_>, rows: &Rows<'_>) -> Option<Damage> {
    let was_present = |state: &State<'_>| state.stored.is_some_and(|old| old.version.is_some());
    // A new file system with the same files is no damage.
    let is_altered = |state: &State<'_>| state.is_changed && was_present(state);
    let on_other_volume = |party: Party<'_>, is_affected: &dyn Fn(&Row<'_>) -> bool| {
        let mut points = party.changed_volumes().into_iter().rev();
        points.find(|point| below(rows, point).any(is_affected))
    };
    let has_vanished = |top: &&PathBuf| {
        let rows = below(rows, top);
        let before = rows.clone().filter(|row| was_present(&row.source)).count();
        let present = rows.clone().filter_map(|row| row.source.entry);
        let (now, has_files) = (
            present.clone().count(),
            present.clone().any(|entry| !entry.is_directory()),
        );
        let mut missing = rows.clone().filter(|row| row.source.entry.is_none());
        let removes_files = missing.any(|row| match row.target.entry {
            Some(entry) => {
                row.outcome == Outcome::Copied
                    && (row.source.is_changed || row.source.stored.is_none())
                    && !entry.is_directory()
            }
            // An operator may have removed it on both servers, unless the target is new.
            None => is_altered(&row.source) && row.target.stored.is_none(),
        });
        removes_files && !has_files || is_mass_removal(before.saturating_sub(now), before)
    };
    let vanished = || scope.tops.iter().find(has_vanished).cloned();
    let moved = |(path, row): (&&Path, &Row<'_>)| {
        let Content::Link(link) = &row.source.entry?.content else {
            return None;
        };
        let to = paths::resolve(tree::parent(path), link);
        let is_decided = is_within(&to, &scope.tops) || is_within(&to, &scope.skipped);
        let mut inside = below(rows, path).skip(1);
        let removes_files = inside.any(|row| {
            row.outcome == Outcome::Copied
                && row.target.entry.is_some_and(|old| !old.is_directory())
        });
        (row.outcome == Outcome::Copied && removes_files && !is_decided).then_some(Damage::Moved {
            from: path.to_path_buf(),
            to,
            set: source.past?.set,
        })
    };
    let differs_on_target =
        |row: &Row<'_>| row.outcome != Outcome::Equal && is_altered(&row.target);
    on_other_volume(source, &|row| is_altered(&row.source))
        .map(Damage::SourceVolume)
        .or_else(|| rows.iter().find_map(moved))
        .or_else(|| vanished().map(Damage::Vanished))
        .or_else(|| on_other_volume(target, &differs_on_target).map(Damage::TargetVolume))
}
