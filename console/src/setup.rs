//! The newest `Setup` of the daemon: certificate, key of the tickets, people, channels. It stays while the daemon is away.

use crate::daemon::{Daemon, RETRY_AFTER, answer};
use crate::problem::Problem;
use api::console::v1::{People, Setup, SetupRequest};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::timeout;

/// The longest wait for a committed change to arrive.
const ARRIVAL_DEADLINE: Duration = Duration::from_secs(5);
/// Further callers of `refresh` wait for a place.
const REFRESHES_MAX: usize = 16;

pub(crate) struct Setups {
    newest: watch::Receiver<Arc<Setup>>,
    witness: Arc<Notify>,
    refreshes: mpsc::Sender<oneshot::Sender<()>>,
}

impl Setups {
    pub(crate) fn follow(daemon: Daemon) -> Setups {
        let (sender, newest) = watch::channel(Arc::default());
        let (refreshes, asked) = mpsc::channel(REFRESHES_MAX);
        let witness = Arc::new(Notify::new());
        tokio::spawn(
            Follower {
                daemon,
                sender,
                asked,
                complaint: None,
                witness: Arc::clone(&witness),
            }
            .run(),
        );
        Setups {
            newest,
            witness,
            refreshes,
        }
    }

    /// For a console without a daemon.
    pub(crate) fn fixed(setup: Setup) -> Setups {
        Setups {
            newest: watch::channel(Arc::new(setup)).1,
            witness: Arc::default(),
            refreshes: mpsc::channel(1).0,
        }
    }

    /// Returns when the daemon says that it is a witness.
    pub(crate) async fn until_witness(&self) {
        self.witness.notified().await;
    }

    /// It is empty until the daemon has answered once.
    pub(crate) fn now(&self) -> Arc<Setup> {
        self.newest.borrow().clone()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<Setup>> {
        self.newest.clone()
    }

    /// Reads the setup anew, so that the next request sees a change that the daemon has just made.
    pub(crate) async fn refresh(&self) {
        let (done, arrived) = oneshot::channel();
        let asking = async {
            self.refreshes.send(done).await.ok()?;
            arrived.await.ok()
        };
        // The change is made in any case, and arrives when the daemon answers again.
        let _ = timeout(ARRIVAL_DEADLINE, asking).await;
    }

    /// Waits for a setup that shows a committed change.
    pub(crate) async fn showing(
        &self,
        shows: &(dyn Fn(&Setup) -> bool + Sync),
    ) -> Option<Arc<Setup>> {
        let mut newest = self.subscribe();
        let shown = timeout(ARRIVAL_DEADLINE, newest.wait_for(|setup| shows(setup))).await;
        Some(shown.ok()?.ok()?.clone())
    }
}

/// A server without a cluster has no people.
pub(crate) fn people(setup: &Setup) -> &People {
    static NOBODY: LazyLock<People> = LazyLock::new(People::default);
    setup.people.as_ref().unwrap_or(&NOBODY)
}

/// The only writer, so an older setup never replaces a newer one.
struct Follower {
    daemon: Daemon,
    sender: watch::Sender<Arc<Setup>>,
    asked: mpsc::Receiver<oneshot::Sender<()>>,
    /// What the log last said about the absent daemon.
    complaint: Option<String>,
    witness: Arc<Notify>,
}

impl Follower {
    async fn run(mut self) {
        let mut waiting = None;
        loop {
            match self.copy(waiting.take()).await {
                Ok(asked) => waiting = Some(asked),
                Err(problem) if problem.has_kind(api::KIND_WITNESS) => {
                    self.witness.notify_one();
                    return;
                }
                Err(problem) => {
                    self.complain(problem).await;
                    tokio::time::sleep(RETRY_AFTER).await;
                }
            }
        }
    }

    /// Copies one stream until somebody asks for a new one. `waiting` is told of its first message.
    async fn copy(
        &mut self,
        mut waiting: Option<oneshot::Sender<()>>,
    ) -> Result<oneshot::Sender<()>, Problem> {
        let mut setups = answer(self.daemon.access().watch_setup(SetupRequest {})).await?;
        loop {
            let setup = tokio::select! {
                setup = setups.message() => setup?.ok_or_else(|| Problem::no_daemon("it is stopping"))?,
                Some(asked) = self.asked.recv(), if waiting.is_none() => return Ok(asked),
            };
            if **self.sender.borrow() != setup {
                self.sender.send_replace(Arc::new(setup));
            }
            if self.complaint.take().is_some() {
                tracing::info!("the daemon is responding");
            }
            if let Some(done) = waiting.take() {
                // The caller may have stopped waiting.
                let _ = done.send(());
            }
        }
    }

    async fn complain(&mut self, problem: Problem) {
        let complaint = match problem.status {
            503 => self.daemon.absence().await.to_string(),
            _ => problem.to_string(),
        };
        if self.complaint.as_ref() != Some(&complaint) {
            tracing::warn!("{complaint}");
            self.complaint = Some(complaint);
        }
    }
}
