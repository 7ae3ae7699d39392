//! Workers that apply changes of files: each file's in its own order, different files at the same time.

use std::collections::{HashMap, HashSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::JoinHandle;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::secondary::session::object::Object;
use crate::stream::change::{Change, FileId};

/// Bytes that wait for a worker; when it is full the receiving thread waits, and TCP makes the primary wait. So much, and one frame, may
/// be acknowledged on receipt and not applied.
pub(crate) const QUEUED_BYTES_MAX: usize = 32 << 20;
/// Changes that wait for a worker.
pub(crate) const QUEUED_JOBS_MAX: usize = 16 << 10;
/// Workers that are added for concurrent syncs, so that those do not delay the changes of other files.
const SYNC_WORKERS_MAX: usize = 64;

/// One change, as the whole frame it came in.
#[derive(Debug)]
pub(crate) struct Job {
    pub(crate) owed: Owed,
    pub(crate) frame: Bytes,
    pub(crate) syncs: Syncs,
    /// Earlier syncs of the object that are complete when this one is.
    pub(super) merged: Vec<Job>,
    /// Keeps the next notice waiting as long as this job lives.
    pub(super) _unapplied: std::sync::mpsc::Sender<()>,
    pub(super) _applying: Option<super::tracker::Applying>,
}

impl Job {
    /// It changes nothing that a reader sees.
    fn is_sync(&self) -> bool {
        self.syncs != Syncs::Nothing
    }
}

/// What a change puts on the disk. Each value includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Syncs {
    Nothing,
    Data,
    All,
    FileSystem,
}

impl Syncs {
    pub(crate) fn of(change: &Change<'_>) -> Syncs {
        if matches!(
            change,
            Change::Sync {
                data_only: true,
                ..
            }
        ) {
            Syncs::Data
        } else if matches!(change, Change::Sync { .. }) {
            Syncs::All
        } else if matches!(change, Change::Barrier) {
            Syncs::FileSystem
        } else {
            Syncs::Nothing
        }
    }
}

/// Merges each sync among the jobs of one object into the next remaining one, if that includes it. Barriers are not merged.
fn merge_syncs(jobs: VecDeque<Job>) -> Vec<Job> {
    let mut kept: Vec<Job> = Vec::with_capacity(jobs.len());
    let mut later: Option<usize> = None;
    for job in jobs.into_iter().rev() {
        if matches!(job.syncs, Syncs::Data | Syncs::All) {
            if let Some(later) = later.filter(|later| job.syncs <= kept[*later].syncs) {
                kept[later].merged.push(job);
                continue;
            }
            later = Some(kept.len());
        }
        kept.push(job);
    }
    kept.reverse();
    kept
}

/// The answer that the primary gets once a change is applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Owed {
    /// Its acknowledgement.
    Acknowledgement {
        /// Number of the change.
        seq: u64,
    },
    /// Nothing: it was acknowledged on receipt.
    Nothing {
        /// Number of the change.
        seq: u64,
    },
}

impl Owed {
    /// Number of the change.
    pub(crate) fn seq(self) -> u64 {
        match self {
            Owed::Acknowledgement { seq } | Owed::Nothing { seq } => seq,
        }
    }
}

/// Applies jobs.
pub(crate) trait JobHandler: Send + Sync + 'static {
    /// Applies the job and acknowledges it unless that was done, or notes the failure.
    fn perform(&self, object: &Arc<Object>, job: Job);

    /// The worker has nothing more to do for this object just now.
    fn flush(&self);
}

/// The workers. Jobs come from one thread alone.
pub(crate) struct Pool {
    handler: Arc<dyn JobHandler>,
    workers_min: usize,
    shared: Arc<JobQueues>,
    workers: Vec<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct JobQueues {
    state: Mutex<QueueState>,
    /// There is an object with jobs, or the end has come.
    work: Condvar,
    /// An object has become idle, or there is room again.
    idle: Condvar,
    /// Objects in `QueueState::queues`; read without the lock by the submitting thread.
    busy: AtomicUsize,
}

#[derive(Debug, Default)]
struct QueueState {
    /// Objects with jobs that wait or run. An empty queue: its last job is running.
    queues: HashMap<FileId, VecDeque<Job>>,
    /// Those of them that have other jobs than syncs.
    changing: HashSet<FileId>,
    /// Objects whose jobs no worker has taken.
    ready: VecDeque<Arc<Object>>,
    queued_bytes: usize,
    queued_jobs: usize,
    queued_syncs: usize,
    is_stopping: bool,
}

impl Pool {
    /// # Errors
    /// The system gives no thread.
    pub(crate) fn start(workers: usize, work: Arc<impl JobHandler>) -> io::Result<Pool> {
        let mut pool = Pool {
            handler: work,
            workers_min: workers,
            shared: Arc::default(),
            workers: Vec::new(),
        };
        pool.grow_to(workers)?;
        Ok(pool)
    }

    fn grow_to(&mut self, workers: usize) -> io::Result<()> {
        while self.workers.len() < workers {
            let (shared, handler) = (self.shared.clone(), self.handler.clone());
            let worker = std::thread::Builder::new()
                .name("mirror-apply".into())
                .spawn(move || shared.run(&*handler))?;
            self.workers.push(worker);
        }
        Ok(())
    }

    /// True when any job waits or runs.
    pub(crate) fn has_jobs(&self) -> bool {
        // Only the caller adds jobs, so zero stays zero until he does.
        self.shared.busy.load(Ordering::Acquire) > 0
    }

    /// True when jobs of this object wait or run.
    pub(crate) fn is_busy(&self, file: FileId) -> bool {
        self.has_jobs() && self.shared.state.lock().queues.contains_key(&file)
    }

    /// Adds a job behind those of the same object. Waits while too much is queued.
    pub(crate) fn submit(&mut self, object: &Arc<Object>, job: Job) {
        let mut state = self.shared.state.lock();
        while state.queued_jobs > 0
            && (state.queued_jobs >= QUEUED_JOBS_MAX
                || state.queued_bytes + job.frame.len() > QUEUED_BYTES_MAX)
        {
            self.shared.idle.wait(&mut state);
        }
        state.queued_bytes += job.frame.len();
        state.queued_jobs += 1;
        if job.is_sync() {
            state.queued_syncs += 1;
        } else {
            state.changing.insert(object.id);
        }
        let was_idle = !state.queues.contains_key(&object.id);
        state.queues.entry(object.id).or_default().push_back(job);
        let (busy, syncs) = (state.queues.len(), state.queued_syncs);
        if was_idle {
            self.shared.busy.store(busy, Ordering::Release);
            state.ready.push_back(object.clone());
        }
        drop(state);
        if was_idle {
            self.shared.work.notify_one();
        }
        if let Err(error) = self.grow_to(busy.min(self.workers_min + syncs.min(SYNC_WORKERS_MAX))) {
            tracing::debug!(%error, "could not add a worker: the job waits for a running one");
        }
    }

    /// Waits until no job of this object waits or runs.
    pub(crate) fn wait_idle(&self, file: FileId) {
        self.wait(|state| !state.queues.contains_key(&file));
    }

    /// Waits until only syncs are left of the jobs of this object.
    pub(crate) fn wait_changed(&self, file: FileId) {
        self.wait(|state| !state.changing.contains(&file));
    }

    /// Waits until only syncs are left of all jobs.
    pub(crate) fn wait_all_changed(&self) {
        self.wait(|state| state.changing.is_empty());
    }

    /// Waits until no job waits or runs.
    pub(crate) fn wait_all(&self) {
        self.wait(|state| state.queues.is_empty());
    }

    fn wait(&self, is_done: impl Fn(&QueueState) -> bool) {
        let mut state = self.shared.state.lock();
        while !is_done(&state) {
            self.shared.idle.wait(&mut state);
        }
    }
}

impl Drop for Pool {
    /// Every job is performed, then the workers end.
    fn drop(&mut self) {
        self.shared.state.lock().is_stopping = true;
        self.shared.work.notify_all();
        for worker in self.workers.drain(..) {
            // One that panicked has left its message.
            let _ = worker.join();
        }
    }
}

impl JobQueues {
    fn run(&self, work: &dyn JobHandler) {
        let mut state = self.state.lock();
        loop {
            let Some(object) = state.ready.pop_front() else {
                if state.is_stopping {
                    return;
                }
                self.work.wait(&mut state);
                continue;
            };
            let jobs = state
                .queues
                .get_mut(&object.id)
                .map(std::mem::take)
                .unwrap_or_default();
            let bytes: usize = jobs.iter().map(|job| job.frame.len()).sum();
            let count = jobs.len();
            let syncs = jobs.iter().filter(|job| job.is_sync()).count();
            MutexGuard::unlocked(&mut state, || {
                let jobs = merge_syncs(jobs);
                let last_change = jobs.iter().rposition(|job| !job.is_sync());
                for (index, job) in jobs.into_iter().enumerate() {
                    work.perform(&object, job);
                    if Some(index) == last_change {
                        self.note_changed(object.id);
                    }
                }
                work.flush();
            });
            state.queued_bytes -= bytes;
            state.queued_jobs -= count;
            state.queued_syncs -= syncs;
            self.finish(&mut state, object);
        }
    }

    /// The worker has only syncs left of the jobs that it took.
    fn note_changed(&self, file: FileId) {
        let mut state = self.state.lock();
        if state.queues[&file].iter().all(Job::is_sync) {
            state.changing.remove(&file);
            self.idle.notify_all();
        }
    }

    /// Others may have added jobs of the object meanwhile: they take their turn behind other objects.
    fn finish(&self, state: &mut QueueState, object: Arc<Object>) {
        match state.queues.get(&object.id) {
            Some(queue) if !queue.is_empty() => state.ready.push_back(object),
            Some(_) | None => {
                state.queues.remove(&object.id);
                self.busy.store(state.queues.len(), Ordering::Release);
            }
        }
        self.idle.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;
    use crate::secondary::session::tree::{NameInDirectory, ObjectTree};
    use crate::testing::{PATIENCE, TestCopy};

    /// Ends one job for each turn that it gets.
    struct InTurns {
        turns: Mutex<mpsc::Receiver<()>>,
        done: AtomicUsize,
    }

    impl JobHandler for InTurns {
        fn perform(&self, _: &Arc<Object>, _: Job) {
            let _or_too_late = self.turns.lock().recv_timeout(PATIENCE);
            self.done.fetch_add(1, Ordering::AcqRel);
        }

        fn flush(&self) {}
    }

    fn job(owed: Owed, syncs: Syncs) -> Job {
        Job {
            owed,
            frame: Bytes::new(),
            syncs,
            merged: Vec::new(),
            _unapplied: mpsc::channel().0,
            _applying: None,
        }
    }

    #[test]
    fn a_sync_is_merged_only_into_a_later_one_that_includes_it() {
        let jobs = [
            job(Owed::Acknowledgement { seq: 0 }, Syncs::FileSystem),
            job(Owed::Nothing { seq: 1 }, Syncs::Data),
            job(Owed::Nothing { seq: 2 }, Syncs::All),
            job(Owed::Acknowledgement { seq: 3 }, Syncs::Data),
            job(Owed::Nothing { seq: 4 }, Syncs::Data),
            job(Owed::Nothing { seq: 5 }, Syncs::Nothing),
            job(Owed::Nothing { seq: 6 }, Syncs::Data),
            job(Owed::Nothing { seq: 7 }, Syncs::Nothing),
        ];
        let kept = merge_syncs(jobs.into());
        let numbers = |jobs: &[Job]| Vec::from_iter(jobs.iter().map(|job| job.owed.seq()));
        assert_eq!(numbers(&kept), [0, 2, 5, 6, 7]);
        assert_eq!(numbers(&kept[1].merged), [1]);
        assert_eq!(numbers(&kept[3].merged), [4, 3]);
    }

    /// Blocks syncs while it is locked.
    impl JobHandler for Mutex<()> {
        fn perform(&self, _: &Arc<Object>, job: Job) {
            if job.is_sync() {
                drop(self.lock());
            }
        }

        fn flush(&self) {}
    }

    #[test]
    fn regression_slow_syncs_do_not_delay_the_changes_of_other_files() {
        let copy = TestCopy::in_memory();
        let root = copy.copy.root().try_clone_to_owned().unwrap();
        let mut tree =
            ObjectTree::new(root, None, Arc::clone(&copy.copy), Default::default()).unwrap();
        let (disk, owed) = (Arc::new(Mutex::new(())), Owed::Acknowledgement { seq: 1 });
        let mut pool = Pool::start(2, Arc::clone(&disk)).unwrap();
        let _stall = disk.lock();
        for file in (2..10).map(FileId) {
            let name = file.0.to_string();
            std::fs::write(copy.path().join(&name), "").unwrap();
            let (parent, name) = (FileId::ROOT, name.as_bytes());
            tree.bind(NameInDirectory { parent, name }, file).unwrap();
            pool.submit(tree.object(file).unwrap(), job(owed, Syncs::Data));
        }
        pool.submit(
            tree.object(FileId::ROOT).unwrap(),
            job(owed, Syncs::Nothing),
        );
        crate::testing::eventually("the change is applied", || !pool.is_busy(FileId::ROOT));
    }

    #[test]
    fn a_reader_waits_for_every_change_but_not_for_the_last_sync() {
        let copy = TestCopy::in_memory();
        let root = copy.copy.root().try_clone_to_owned().unwrap();
        let tree = ObjectTree::new(root, None, Arc::clone(&copy.copy), Default::default()).unwrap();
        let (turn, turns) = mpsc::sync_channel(0);
        let work = Arc::new(InTurns {
            turns: Mutex::new(turns),
            done: AtomicUsize::new(0),
        });
        let mut pool = Pool::start(2, Arc::clone(&work)).unwrap();
        for syncs in [Syncs::Nothing, Syncs::All, Syncs::Nothing, Syncs::Data] {
            let job = job(Owed::Acknowledgement { seq: 1 }, syncs);
            pool.submit(tree.object(FileId::ROOT).unwrap(), job);
        }
        std::thread::scope(|scope| {
            scope.spawn(|| (0..3).for_each(|_| turn.send(()).unwrap()));
            pool.wait_changed(FileId::ROOT);
            assert_eq!(work.done.load(Ordering::Acquire), 3);
        });
        pool.wait_all_changed();
        assert!(pool.is_busy(FileId::ROOT));
        drop(turn);
    }
}
