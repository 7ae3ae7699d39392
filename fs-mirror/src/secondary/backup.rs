//! Gives a backup all directories of a module as of one moment: the state that a failover would have promoted.

use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::session::tracker::Tracker;
use super::snapshot::{self, Cloner, Scratch};
use super::{FollowingState, Secondary};
use crate::Copy;

/// The longest time for which a snapshot delays a write.
const PAUSE_MAX: Duration = Duration::from_millis(150);
const PASSES_MAX: usize = 100;

/// The sessions that a secondary had at one moment. It keeps no directory open.
#[derive(Clone, Debug)]
pub struct BackupSource(Vec<Directory>);

#[derive(Clone, Debug)]
struct Directory {
    copy: Weak<Copy>,
    following: Weak<Mutex<FollowingState>>,
    session: u64,
    tracker: Arc<Tracker>,
}

/// Directories that do not change. Dropping it resumes replication or removes the snapshots, and may block.
pub struct Frozen {
    /// The path of each replicated directory, and a descriptor of its frozen content.
    pub directories: Vec<(PathBuf, OwnedFd)>,
    _snapshots: Vec<Scratch>,
    _pause: Option<Arc<()>>,
}

fn interrupted() -> io::Error {
    io::Error::other("replication was interrupted")
}

impl BackupSource {
    /// `None` unless each directory has a session.
    pub(crate) fn of(secondaries: &[Secondary]) -> Option<BackupSource> {
        let directories = secondaries.iter().map(|it| {
            let following = it.running.lock();
            let session = &following
                .session
                .as_ref()
                .filter(|it| !it.session.is_over())?
                .session;
            Some(Directory {
                copy: Arc::downgrade(&it.copy),
                following: Arc::downgrade(&it.running),
                session: session.id(),
                tracker: session.tracker(),
            })
        });
        directories.collect::<Option<_>>().map(BackupSource)
    }

    /// Removes the snapshot that an interrupted backup has left beside `directory` (canonical).
    pub fn remove_snapshot(directory: &Path) -> io::Result<()> {
        Scratch::remove(directory)
    }

    /// False once the server has stopped being the secondary. Paused directories may change from then on.
    #[must_use]
    pub fn is_secondary(&self) -> bool {
        self.0.iter().all(|it| it.following.strong_count() > 0)
    }

    fn is_following(&self) -> bool {
        self.0.iter().all(|it| {
            let Some(following) = it.following.upgrade() else {
                return false;
            };
            let following = following.lock();
            following.session.as_ref().is_some_and(|now| {
                now.session.id() == it.session
                    && !now.session.is_over()
                    && now.session.integrity()()
            })
        })
    }

    fn copies(&self) -> io::Result<Vec<Arc<Copy>>> {
        self.0
            .iter()
            .map(|it| it.copy.upgrade().ok_or_else(interrupted))
            .collect()
    }

    /// Why [`BackupSource::snapshot`] cannot work here. Blocks.
    #[must_use]
    pub fn snapshot_obstacle(&self) -> Option<String> {
        self.copies()
            .ok()?
            .iter()
            .find_map(|it| snapshot::obstacle(it))
    }

    /// Clones the directories while replication continues. The sessions must be in sync. Blocks until it is done or `is_over`.
    pub fn snapshot(&self, is_over: &dyn Fn() -> bool) -> io::Result<Frozen> {
        let (mut cloners, mut paths) = (Vec::new(), Vec::new());
        for copy in self.copies()? {
            cloners.push(Cloner::new(&copy, is_over)?);
            paths.push(copy.directory().to_owned());
        }
        self.0.iter().for_each(|it| it.tracker.set_tracking(true));
        let converged = self.converge(&mut cloners);
        self.0.iter().for_each(|it| it.tracker.set_tracking(false));
        converged?;
        let (roots, snapshots): (Vec<_>, _) = cloners
            .into_iter()
            .map(Cloner::finish)
            .collect::<io::Result<_>>()?;
        Ok(Frozen {
            directories: paths.into_iter().zip(roots).collect(),
            _snapshots: snapshots,
            _pause: None,
        })
    }

    fn converge(&self, cloners: &mut [Cloner<'_>]) -> io::Result<()> {
        let too_fast = || io::Error::other("the files change faster than they can be cloned");
        let mut pass = || {
            self.0
                .iter()
                .zip(&mut *cloners)
                .try_for_each(|(it, cloner)| cloner.pass(it.tracker.take().ok_or_else(too_fast)?))
        };
        let mut next_pause = Instant::now();
        for _ in 0..PASSES_MAX {
            std::thread::sleep(next_pause.saturating_duration_since(Instant::now()));
            let began = Instant::now();
            pass()?;
            if began.elapsed() > PAUSE_MAX {
                continue;
            }
            let until = Instant::now() + PAUSE_MAX;
            let passed = self
                .0
                .iter()
                .all(|it| it.tracker.pause(until))
                .then(&mut pass);
            let has_lasted = self.0.iter().filter(|it| !it.tracker.resume()).count() == 0;
            if !self.is_following() {
                return Err(interrupted());
            }
            if passed.transpose()?.is_some() && has_lasted {
                return Ok(());
            }
            // One commit must not meet two pauses.
            next_pause = Instant::now() + 3 * PAUSE_MAX;
        }
        Err(too_fast())
    }

    /// Ends the sessions, which must be in sync, and accepts no new one while the result lives. The primary continues alone. Blocks.
    pub fn pause(&self) -> io::Result<Frozen> {
        let pause = Arc::new(());
        let states: Option<Vec<_>> = self.0.iter().map(|it| it.following.upgrade()).collect();
        let states = states.ok_or_else(interrupted)?;
        let mut locked = Vec::from_iter(states.iter().map(|it| it.lock()));
        let mut checks = Vec::new();
        for (state, directory) in locked.iter_mut().zip(&self.0) {
            state.pause = Arc::downgrade(&pause);
            let followed = state
                .session
                .as_ref()
                .filter(|it| it.session.id() == directory.session)
                .ok_or_else(interrupted)?;
            checks.push(followed.session.integrity());
        }
        let mut finished = std::thread::scope(|scope| {
            let threads = locked.iter_mut().map(|it| {
                let state = &mut **it;
                std::thread::Builder::new().spawn_scoped(scope, || state.finish())
            });
            threads.collect::<io::Result<Vec<_>>>().map(drop)
        });
        drop(locked);
        drop(states);
        if !checks.into_iter().all(|is_intact| is_intact()) {
            finished = Err(interrupted());
        }
        finished?;
        let mut directories = Vec::new();
        for copy in self.copies()? {
            // A snapshot by the hypervisor or the storage sees only what is on the disk.
            copy.sync()?;
            directories.push((
                copy.directory().to_owned(),
                copy.root().try_clone_to_owned()?,
            ));
        }
        // They are mounted in this order.
        let paths = Vec::from_iter(directories.iter().map(|it| it.0.clone()));
        directories.sort_by_key(|(path, _)| paths.iter().filter(|it| path.starts_with(it)).count());
        Ok(Frozen {
            directories,
            _snapshots: Vec::new(),
            _pause: Some(pause),
        })
    }
}
