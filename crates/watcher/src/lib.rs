//! `sknode --watch`: records which files each service writes and reads on the local disks, and to which other services it connects.
//!
//! Four threads share one `State`. `reader` attributes events to control groups, and accesses no disk, so it keeps up with the kernel.
//! `disks` sets the marks and turns file handles into paths. `connections` takes samples. The main thread responds to the daemon, one
//! line of JSON each way.
//! What the paths mean is decided in `protect::coverage`. See docs/internals/protection.md.

mod calls;
mod connections;
mod disks;
mod owner;
mod reader;
mod sample;
mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fanotify::Group;
use parking_lot::{Condvar, Mutex};
use protect::connections::{Connection, Seen};
pub use protect::coverage::LASTING;
use serde::{Deserialize, Serialize};

use disks::Disks;
use table::Table;

/// Asks about one application.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Query {
    /// Its units, and `sidekick-HASH/MODULE` for what its scripts have started. See also [`protect::connections::of_container`].
    pub owners: Vec<String>,
    /// Leaves out what it has not done for this long.
    pub within: Option<Duration>,
    /// Files that it is known to have written earlier. They are reported while they exist.
    pub written: BTreeSet<PathBuf>,
}

/// What an application has done.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Activity {
    /// A sample of the lasting files that it has written, from as many directories as possible.
    pub written: BTreeSet<PathBuf>,
    /// Those that it has written for the first time within [`LASTING`].
    pub fresh: BTreeSet<PathBuf>,
    /// The daemon moves the directories of temporary files here from `written`.
    #[serde(skip)]
    pub scratch: BTreeSet<PathBuf>,
    /// The files in `/etc` that it has opened.
    pub opened: BTreeSet<PathBuf>,
    /// A sample of the other files that it has read, without those of the distribution.
    pub read: BTreeSet<PathBuf>,
    /// Pairs of directories between which it has renamed a file.
    pub renames: BTreeSet<(PathBuf, PathBuf)>,
    /// The connections between the services of the server, whichever application was asked about.
    pub connections: Vec<(Connection, Seen)>,
    /// Counts the changes in `/etc` by any process.
    pub setting_changes: u64,
    /// For how long no event has been lost.
    pub complete_for: Duration,
    /// What this kernel cannot watch, and why.
    pub unwatched: Option<String>,
}

struct State {
    /// Changes on all local file systems.
    writes: Group,
    /// Accesses to `/etc`. Their own queue keeps them prompt during a flood of writes.
    settings: Group,
    /// Reads on all local file systems. They are a sample, so their loss is no gap.
    reads: Group,
    table: Mutex<Table>,
    /// Wakes the thread of `disks`.
    has_work: Condvar,
    disks: Mutex<Disks>,
}

/// Runs until its standard input is closed.
pub fn serve() -> io::Result<()> {
    let state = start();
    for line in io::stdin().lines() {
        let query: Query = serde_json::from_str(&line?)?;
        let mut activity = match &state {
            Ok(state) => state.activity(&query)?,
            Err(error) => Activity {
                unwatched: Some(format!("fanotify is not available: {error}")),
                ..Activity::default()
            },
        };
        activity.written.extend(query.written);
        if !activity.written.is_empty() || !activity.fresh.is_empty() {
            let mounts = mountinfo::read("self")?;
            activity
                .written
                .retain(|it| disks::has_content(it, &mounts));
            activity.fresh.retain(|it| disks::has_content(it, &mounts));
            let mut sample = BTreeMap::from_iter(activity.written.into_iter().map(|it| (it, ())));
            table::thin(&mut sample, table::WRITTEN_MAX);
            activity.written = sample.into_keys().collect();
        }
        writeln!(io::stdout(), "{}", serde_json::to_string(&activity)?)?;
    }
    Ok(())
}

fn start() -> io::Result<Arc<State>> {
    let state = Arc::new(State {
        writes: Group::new(true)?,
        settings: Group::new(true)?,
        reads: Group::new(true)?,
        table: Mutex::new(Table::new(Instant::now())),
        has_work: Condvar::new(),
        disks: Mutex::default(),
    });
    for work in [reader::run, disks::run, connections::run] {
        let state = Arc::clone(&state);
        std::thread::Builder::new().spawn(move || {
            let Err(error) = work(&state);
            // Responses without this thread would claim that nothing happens. The daemon starts another process.
            eprintln!("the watcher has failed: {error}");
            std::process::exit(1);
        })?;
    }
    Ok(state)
}

impl State {
    fn activity(&self, query: &Query) -> io::Result<Activity> {
        let mut disks = self.disks.lock();
        disks.update(self)?;
        let activity = self.table.lock().activity(query, Instant::now());
        Ok(Activity {
            unwatched: disks.unwatched().or(activity.unwatched),
            ..activity
        })
    }
}
