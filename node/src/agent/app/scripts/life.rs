//! Notices that the application has ended although nobody stopped it.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use tokio::task::{JoinHandle, JoinSet};

use super::{Application, ScriptEnd};
use crate::shell::cgroup::{Cgroup, Watch};
use crate::shell::open_files::{Holder, find_application};

/// How long the search for an application that lives elsewhere may take.
const SEARCH_DEADLINE: Duration = Duration::from_secs(2);
/// The time from one look at an application that lives elsewhere to the next.
const LOOK_AGAIN: Duration = Duration::from_secs(3);
/// So many looks in a row must miss it, because its service manager may just be starting it again.
const MISSES: u32 = 2;
/// The kernel rounds the start of a process.
const ROUNDING: Duration = Duration::from_millis(100);
/// After a rule's program has failed, the rule acts within this time.
const RULE_ACTS_WITHIN: Duration = Duration::from_secs(3);
/// What so many earlier programs of rules have left running stays watched.
const EARLIER_MAX: usize = 32;

/// What shows that the application lives.
pub(super) enum Life {
    /// Nothing, for example when the start script has started a unit of systemd and left nothing running itself.
    Unwatched,
    /// The processes that a script has left running.
    Processes(Watch),
    /// A process outside the module's cgroup. The task ends when that has ended.
    Elsewhere(JoinSet<()>),
    /// It has ended, unless the search finds it elsewhere.
    Ended,
}

impl From<Option<Watch>> for Life {
    fn from(watch: Option<Watch>) -> Life {
        watch.map_or(Life::Unwatched, Life::Processes)
    }
}

/// The application's life, and what may explain its end.
pub(super) struct Watched {
    pub(super) life: Life,
    /// The search for an application that lives elsewhere, after all processes that the start script left running have ended.
    search: Option<JoinHandle<Option<Holder>>>,
    /// A program of a rule, which may start the application again, will say here what it has left running.
    mending: Option<oneshot::Receiver<Option<Watch>>>,
    /// What earlier programs have left running, oldest first.
    earlier: Vec<Watch>,
}

impl Watched {
    pub(super) fn new(life: Life) -> Watched {
        Watched {
            life,
            search: None,
            mending: None,
            earlier: Vec::new(),
        }
    }

    /// Postpones the judgement until a program of a rule has ended.
    pub(super) fn postpone(&mut self) -> Mending {
        let (told, mending) = oneshot::channel();
        if let Some(mut former) = self.mending.replace(mending)
            && let Ok(Some(watch)) = former.try_recv()
        {
            if self.earlier.len() == EARLIER_MAX {
                self.earlier.remove(0);
            }
            self.earlier.push(watch);
        }
        Mending(told)
    }

    /// Returns when everything has ended that shows that the application lives.
    async fn ended(&mut self) {
        loop {
            match &mut self.life {
                Life::Unwatched => std::future::pending().await,
                Life::Processes(watch) => watch.emptied().await,
                Life::Elsewhere(task) => {
                    task.join_next().await;
                }
                Life::Ended => {}
            }
            if let Some(watch) = self.earlier.pop() {
                self.life = Life::Processes(watch);
                continue;
            }
            self.life = Life::Ended;
            let Some(mending) = &mut self.mending else {
                return;
            };
            let left_running = mending.await;
            self.mending = None;
            if let Ok(Some(watch)) = left_running {
                self.life = Life::Processes(watch);
            }
        }
    }
}

/// A program of a rule that is under way.
pub(super) struct Mending(oneshot::Sender<Option<Watch>>);

impl Mending {
    /// The program has ended well and left this running.
    pub(super) fn succeeded(self, left_running: Option<Watch>) {
        // Nobody listens once the application was stopped.
        let _ = self.0.send(left_running);
    }

    /// The program has failed. The rule says what follows; only if nothing does, the end of the application counts.
    pub(super) fn failed(self) {
        tokio::spawn(async move {
            tokio::time::sleep(RULE_ACTS_WITHIN).await;
            drop(self);
        });
    }
}

impl Application {
    /// False when the start script has left nothing running whose end could be noticed.
    pub(crate) fn is_watched(&self) -> bool {
        !matches!(self.watched.life, Life::Unwatched)
    }

    /// Returns when every process that the start script left running has ended. A unit of systemd that the script has started may be the
    /// application, and those processes short helpers.
    pub(super) async fn life_ended(&mut self) -> ScriptEnd {
        // This may be cancelled at each `await`, so the search is a task of its own.
        self.watched.ended().await;
        let place = self.elsewhere();
        let searched = place.clone();
        let search = self
            .watched
            .search
            .get_or_insert_with(|| tokio::spawn(async move { searched.application().await }));
        let found = search.await;
        self.watched.search = None;
        let Ok(Some(holder)) = found else {
            self.watched.life = Life::Unwatched;
            return ScriptEnd::Died;
        };
        let name = match &holder.unit {
            Some(unit) => unit.clone(),
            None => format!("{} (process {})", holder.name, holder.process),
        };
        self.watched.life = place.watch(holder);
        self.mark.set();
        ScriptEnd::Elsewhere(format!(
            "the processes that start_prim left running have exited, but {name} writes to the directory: the application runs there, and counts as failed when that exits"
        ))
    }
}

/// Looks for an application outside the module's cgroup.
#[derive(Clone)]
pub(super) struct Elsewhere {
    pub(super) directories: Vec<PathBuf>,
    pub(super) module: Cgroup,
    /// When the start script began. An older service that uses the directory is another one, such as a collector of logs.
    pub(super) since: Instant,
}

impl Elsewhere {
    /// Watches the application that was found.
    pub(super) fn watch(self, mut holder: Holder) -> Life {
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut misses = 0;
            while misses < MISSES {
                tokio::time::sleep(LOOK_AGAIN).await;
                match self.application().await {
                    Some(found) => (holder, misses) = (found, 0),
                    // It may have no file open at this moment.
                    None if holder.is_alive() => misses = 0,
                    None => misses += 1,
                }
            }
        });
        Life::Elsewhere(task)
    }

    /// The application that uses one of the directories outside the cgroups of this daemon.
    pub(super) async fn application(&self) -> Option<Holder> {
        let directories = self.directories.clone();
        let (module, age_max) = (self.module.clone(), self.since.elapsed() + ROUNDING);
        let search = tokio::task::spawn_blocking(move || {
            let ours = module.path().parent()?;
            find_application(&directories, ours, age_max, SEARCH_DEADLINE).ok()?
        });
        // A disk that hangs must not keep the application from being started again.
        let found = tokio::time::timeout(SEARCH_DEADLINE, search).await;
        found.ok()?.ok()?
    }
}
