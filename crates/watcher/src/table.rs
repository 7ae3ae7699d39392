//! What each application has done, in bounded memory. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use fanotify::FileHandle;
use protect::connections::{Connection, Seen, is_container};

use crate::owner::Owner;
use crate::{Activity, LASTING, Query};

pub(crate) const WRITTEN_MAX: usize = 64;
const OPENED_MAX: usize = 256;
const READ_MAX: usize = 128;
/// Thinning is costly, so an application adds at most this many read files in each period.
const NEW_READS_MAX: usize = 1000;
const NEW_READS_PERIOD: std::time::Duration = std::time::Duration::from_secs(30);
const APPLICATIONS_MAX: usize = 128;
const CONNECTIONS_MAX: usize = 256;
/// Pairs of directories: of one application, and of those whose paths have not been looked up yet.
const RENAMES_MAX: usize = 32;
const PENDING_RENAMES_MAX: usize = 256;
const USERS_MAX: usize = 8;
/// Directories whose paths have not been looked up yet.
const PENDING_MAX: usize = 4096;
/// The latest written names that each of them keeps.
pub(crate) const WRITTEN_NAMES_MAX: usize = 8;
/// The names in all of them. Beyond this, each directory keeps only its latest one.
const PENDING_NAMES_MAX: usize = 16_384;

/// The queue of an event.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Kind {
    Setting,
    Write,
    Read,
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Access {
    pub(crate) owner: Owner,
    pub(crate) kind: Kind,
    pub(crate) file_system: u64,
    pub(crate) directory: FileHandle,
}

pub(crate) type Names = VecDeque<(OsString, Option<FileHandle>)>;
pub(crate) type Pending = HashMap<Access, Names>;

pub(crate) struct Table {
    pending: Pending,
    pending_names: usize,
    /// Each with the directory that has received the file.
    pub(crate) pending_renames: HashSet<(Access, FileHandle)>,
    applications: HashMap<Arc<str>, Record>,
    connections: BTreeMap<Connection, Seen>,
    /// Why the last sample of connections has failed.
    unsampled: Option<String>,
    pub(crate) complete_since: Instant,
    pub(crate) setting_changes: u64,
    pub(crate) has_new_mounts: bool,
    /// The marks for reads must be set again.
    pub(crate) has_lost_marks: bool,
    pub(crate) has_new_directories: bool,
}

struct Record {
    /// Each with the times of its first and last write.
    written: BTreeMap<PathBuf, (Instant, Instant)>,
    opened: BTreeMap<PathBuf, Instant>,
    read: BTreeMap<PathBuf, Instant>,
    /// By the two paths at which the directories part.
    renames: BTreeMap<[PathBuf; 2], (PathBuf, PathBuf)>,
    /// The start of the period, and their number in it.
    new_reads: (Instant, usize),
    users: BTreeSet<u32>,
    /// Whether the daemon has asked about it, and when it was last active. The least one is evicted.
    rank: (bool, Instant),
}

impl Table {
    pub(crate) fn new(now: Instant) -> Table {
        Table {
            pending: Pending::new(),
            pending_names: 0,
            pending_renames: HashSet::new(),
            applications: HashMap::new(),
            connections: BTreeMap::new(),
            unsampled: None,
            complete_since: now,
            setting_changes: 0,
            has_new_mounts: true,
            has_lost_marks: false,
            has_new_directories: true,
        }
    }

    pub(crate) fn has_work(&self) -> bool {
        !self.pending.is_empty()
            || !self.pending_renames.is_empty()
            || self.has_new_mounts
            || self.has_new_directories
    }

    pub(crate) fn is_filling(&self) -> bool {
        self.pending.len() > PENDING_MAX / 4
    }

    pub(crate) fn enqueue(
        &mut self,
        access: Access,
        name: &OsStr,
        file: Option<FileHandle>,
        now: Instant,
    ) {
        // Reads leave room for the other events.
        if access.kind == Kind::Read
            && (self.pending.len() >= PENDING_MAX / 2
                || self.pending_names >= PENDING_NAMES_MAX / 2)
        {
            return;
        }
        if self.pending.len() >= PENDING_MAX && !self.pending.contains_key(&access) {
            self.complete_since = now;
            return;
        }
        let limit = match access.kind {
            Kind::Write => WRITTEN_NAMES_MAX,
            Kind::Read => 32,
            Kind::Setting => OPENED_MAX,
        };
        let names = self.pending.entry(access).or_default();
        if names.iter().all(|it| it.0 != name) {
            if names.len() >= limit || self.pending_names >= PENDING_NAMES_MAX {
                names.pop_front();
            } else {
                self.pending_names += 1;
            }
            names.push_back((name.to_owned(), file));
        }
    }

    pub(crate) fn enqueue_rename(&mut self, from: Access, to: FileHandle) {
        if from.directory != to && self.pending_renames.len() < PENDING_RENAMES_MAX {
            self.pending_renames.insert((from, to));
        }
    }

    /// It keeps the renames between the most distant directories, because those are the likeliest to leave a mirror.
    pub(crate) fn add_rename(&mut self, owner: &Owner, from: PathBuf, to: PathBuf, now: Instant) {
        let Some(Record { renames, .. }) = self.record(owner, now) else {
            return;
        };
        let common = from
            .iter()
            .zip(&to)
            .take_while(|(one, other)| one == other)
            .count();
        let parting = [&from, &to].map(|path| PathBuf::from_iter(path.iter().take(common + 1)));
        renames.insert(parting, (from, to));
        let deepest = renames
            .keys()
            .max_by_key(|[path, _]| path.iter().count())
            .cloned();
        if let Some(deepest) = deepest.filter(|_| renames.len() > RENAMES_MAX) {
            renames.remove(&deepest);
        }
    }

    /// [`Table::add_connections`] must follow, which applies the limit.
    pub(crate) fn add_calls(&mut self, calls: Vec<Connection>, number: u64) {
        for call in calls
            .into_iter()
            .filter(|call| call.server.as_ref() != Some(&call.client))
        {
            let seen = self.connections.entry(call).or_default();
            (seen.opened, seen.last) = (number, number);
        }
    }

    /// Each connection of a `sample` comes with whether it is new.
    pub(crate) fn add_connections(
        &mut self,
        sample: io::Result<Vec<(Connection, bool)>>,
        number: u64,
    ) {
        self.unsampled = (sample.as_ref().err()).map(|error| {
            format!("the connections cannot be listed without tcp_diag and unix_diag: {error}")
        });
        for (connection, is_new) in sample.into_iter().flatten() {
            if connection.server.as_ref() != Some(&connection.client) {
                let seen = self.connections.entry(connection).or_default();
                (seen.opened, seen.last) = (if is_new { number } else { seen.opened }, number);
                seen.is_sampled = true;
            }
        }
        if self.connections.len() > CONNECTIONS_MAX {
            let mut all = Vec::from_iter(std::mem::take(&mut self.connections));
            all.sort_by_key(|(connection, seen)| {
                std::cmp::Reverse((connection.server.is_some() || !seen.is_sampled, seen.last))
            });
            self.connections
                .extend(all.into_iter().take(CONNECTIONS_MAX));
        }
    }

    pub(crate) fn take_pending(&mut self) -> Pending {
        self.pending_names = 0;
        std::mem::take(&mut self.pending)
    }

    /// A file of an unknown writer counts for the applications that run as its `user`, unless that is root.
    pub(crate) fn add_written(&mut self, owner: &Owner, path: PathBuf, user: u32, now: Instant) {
        let records = match owner {
            Owner::Application(..) => Vec::from_iter(self.record(owner, now)),
            Owner::Unknown => self
                .applications
                .values_mut()
                .filter(|it| it.users.contains(&user))
                .collect(),
        };
        for record in records {
            record.written.entry(path.clone()).or_insert((now, now)).1 = now;
            thin(&mut record.written, WRITTEN_MAX);
        }
    }

    pub(crate) fn add_opened(&mut self, owner: &Owner, path: PathBuf, now: Instant) {
        if let Some(record) = self.record(owner, now) {
            record.opened.insert(path, now);
            thin(&mut record.opened, OPENED_MAX);
        }
    }

    pub(crate) fn add_read(&mut self, owner: &Owner, paths: Vec<PathBuf>, now: Instant) {
        if let Some(record) = self.record(owner, now) {
            if now - record.new_reads.0 >= NEW_READS_PERIOD {
                record.new_reads = (now, 0);
            }
            for path in paths.into_iter().take(NEW_READS_MAX - record.new_reads.1) {
                record.new_reads.1 += usize::from(record.read.insert(path, now).is_none());
            }
            thin(&mut record.read, READ_MAX);
        }
    }

    /// The written files of the applications that have `pending` writes.
    pub(crate) fn written_by(&self, pending: &Pending) -> Vec<PathBuf> {
        let writers = pending.keys().filter_map(|it| match &it.owner {
            Owner::Application(name, _) if it.kind == Kind::Write => Some(name),
            _ => None,
        });
        let records = BTreeSet::from_iter(writers)
            .into_iter()
            .filter_map(|it| self.applications.get(it));
        records.flat_map(|it| it.written.keys().cloned()).collect()
    }

    pub(crate) fn forget(&mut self, path: &PathBuf) {
        for record in self.applications.values_mut() {
            record.written.remove(path);
        }
    }

    fn record(&mut self, owner: &Owner, now: Instant) -> Option<&mut Record> {
        let Owner::Application(name, user) = owner else {
            return None;
        };
        if self.applications.len() >= APPLICATIONS_MAX && !self.applications.contains_key(name) {
            // Each update and each job brings a new container, which must not displace a quiet service.
            let all = self.applications.iter();
            let (evicted, record) =
                all.min_by_key(|(name, record)| (!is_container(name), record.rank))?;
            if record.rank.0 && !record.written.is_empty() && !is_container(evicted) {
                self.complete_since = now;
            }
            self.applications.remove(&Arc::clone(evicted));
        }
        let record = self
            .applications
            .entry(Arc::clone(name))
            .or_insert_with(|| Record {
                written: BTreeMap::new(),
                opened: BTreeMap::new(),
                read: BTreeMap::new(),
                renames: BTreeMap::new(),
                new_reads: (now, 0),
                users: BTreeSet::new(),
                rank: (false, now),
            });
        record.rank.1 = now;
        if *user != 0 && record.users.len() < USERS_MAX {
            record.users.insert(*user);
        }
        Some(record)
    }

    pub(crate) fn activity(&mut self, query: &Query, now: Instant) -> Activity {
        let is_recent = |at: Instant| query.within.is_none_or(|it| now - at <= it);
        let mut activity = Activity {
            setting_changes: self.setting_changes,
            complete_for: now - self.complete_since,
            connections: Vec::from_iter(self.connections.clone()),
            unwatched: self.unsampled.clone(),
            ..Activity::default()
        };
        for (_, record) in self
            .applications
            .iter_mut()
            .filter(|it| systemd::is_among(it.0, &query.owners))
        {
            record.rank.0 = true;
            activity.renames.extend(record.renames.values().cloned());
            for (path, (first, _)) in record.written.iter().filter(|it| is_recent(it.1.1)) {
                let list = if now - *first >= LASTING {
                    &mut activity.written
                } else {
                    &mut activity.fresh
                };
                list.insert(path.clone());
            }
            for (list, seen) in [
                (&mut activity.opened, &record.opened),
                (&mut activity.read, &record.read),
            ] {
                list.extend(
                    seen.iter()
                        .filter(|it| is_recent(*it.1))
                        .map(|it| it.0.clone()),
                );
            }
        }
        activity
    }
}

/// Removes paths from the fullest branch, so that a busy directory hides no quiet one. Of equal branches, that with the lower value stays.
pub(crate) fn thin<T: Ord>(sample: &mut BTreeMap<PathBuf, T>, limit: usize) {
    while sample.len() > limit {
        let all = Vec::from_iter(sample.iter());
        let (mut branch, mut depth) = (&all[..], 0);
        while branch.len() > 1 {
            let children = branch.chunk_by(|a, b| a.0.iter().nth(depth) == b.0.iter().nth(depth));
            branch = children
                .max_by_key(|it| (it.len(), it[0].1))
                .unwrap_or(branch);
            depth += 1;
        }
        let path = branch[0].0.clone();
        sample.remove(&path);
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn shop(user: u32) -> Owner {
        Owner::Application("shop.service".into(), user)
    }

    fn written(table: &mut Table, at: Instant) -> BTreeSet<PathBuf> {
        table
            .activity(
                &Query {
                    owners: vec!["shop.service".to_owned()],
                    ..Query::default()
                },
                at,
            )
            .written
    }

    #[test]
    fn a_busy_directory_hides_no_quiet_one() {
        let now = Instant::now();
        let mut table = Table::new(now);
        table.add_written(&shop(0), "/srv/shop/orders/1".into(), 0, now);
        for number in 0..1000 {
            table.add_written(
                &shop(0),
                format!("/srv/shop/images/{number}/a").into(),
                0,
                now,
            );
        }
        assert!(written(&mut table, now).is_empty());
        let sample = written(&mut table, now + LASTING);
        assert!(sample.len() == WRITTEN_MAX && sample.contains(Path::new("/srv/shop/orders/1")));
    }

    #[test]
    fn renames_within_the_data_hide_none_from_elsewhere() {
        let now = Instant::now();
        let mut table = Table::new(now);
        let upload = (PathBuf::from("/var/tmp"), PathBuf::from("/var/lib/shop"));
        table.add_rename(&shop(0), upload.0.clone(), upload.1.clone(), now);
        for number in 0..1000 {
            let [from, to] =
                ["tmp", "new"].map(|name| format!("/var/lib/shop/{number}/{name}").into());
            table.add_rename(&shop(0), from, to, now);
        }
        let query = Query {
            owners: vec!["shop.service".to_owned()],
            ..Query::default()
        };
        let renames = table.activity(&query, now).renames;
        assert!(renames.len() == RENAMES_MAX && renames.contains(&upload));
    }

    #[test]
    fn a_file_of_an_unknown_writer_counts_by_its_owner() {
        let now = Instant::now();
        let mut table = Table::new(now);
        for user in [0, 900] {
            table.add_opened(&shop(user), "/etc/shop.conf".into(), now);
        }
        for user in [0, 900, 901] {
            table.add_written(&Owner::Unknown, format!("/srv/{user}").into(), user, now);
        }
        assert_eq!(
            written(&mut table, now + LASTING),
            ["/srv/900".into()].into()
        );
    }

    #[test]
    fn many_other_services_do_not_evict_a_module() {
        let now = Instant::now();
        let mut table = Table::new(now);
        table.add_written(&shop(0), "/srv/a".into(), 0, now);
        let before = written(&mut table, now + LASTING);
        for number in 0..2 * APPLICATIONS_MAX {
            table.add_opened(
                &Owner::Application(number.to_string().into(), 0),
                "/etc/a".into(),
                now + LASTING,
            );
        }
        assert_eq!(
            (written(&mut table, now + LASTING), table.applications.len()),
            (before, APPLICATIONS_MAX)
        );
    }
}
