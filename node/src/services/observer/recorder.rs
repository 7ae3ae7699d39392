//! Writes events and logins to the history, and counts the role changes, whether or not somebody watches.
//!
//! The events that the state keeps are the queue for the disk. One thread writes and one reads, however long the disk hangs.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use api::console::v1::{Event, HistoryReply, HistoryRequest, Login};
use consensus::state::{EventKind, ModuleName};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::core::troubles::past::{follows_failure, moved};
use crate::daemon::Daemon;
use crate::history::{self, History, LOGGED_IN, LOGIN_REFUSED};
use crate::member::unix_ms;
use crate::services::rpc::facts;
use crate::services::rpc::refusal::{Refusal, chain};
use crate::shell::blocking::blocking;

/// Logins that wait for the disk. Refused ones get half of the room, and further ones are in the daemon's log alone.
const LOGINS_MAX: usize = 1024;
/// The rest of a name, an address or a refusal is cut.
const CHARACTERS_MAX: usize = 200;
/// A change of roles has the disk first.
const WRITE_AFTER: Duration = Duration::from_millis(200);
const RETRY_AFTER: Duration = Duration::from_secs(5);
const READ_DEADLINE: Duration = Duration::from_secs(20);

pub(super) struct Recorder {
    daemon: Arc<Daemon>,
    logins: Mutex<VecDeque<Event>>,
    has_news: Notify,
    /// `None`: not opened yet, or the last write failed.
    history: Arc<tokio::sync::Mutex<Option<History>>>,
    reading: Arc<tokio::sync::Mutex<()>>,
    role_changes: Mutex<BTreeMap<(ModuleName, &'static str), u64>>,
}

impl Recorder {
    pub(super) fn start(daemon: Arc<Daemon>) -> Arc<Recorder> {
        let recorder = Arc::new(Recorder {
            daemon,
            logins: Mutex::default(),
            has_news: Notify::new(),
            history: Arc::default(),
            reading: Arc::default(),
            role_changes: Mutex::default(),
        });
        let daemon = &recorder.daemon;
        daemon.spawn_for_server(Arc::clone(&recorder).follow_events());
        daemon.spawn_for_server(Arc::clone(&recorder).keep_written());
        recorder
    }

    pub(super) fn note(&self, login: &Login) {
        let event = login_event(login);
        let room = if event.kind == LOGGED_IN {
            LOGINS_MAX
        } else {
            LOGINS_MAX / 2
        };
        let mut logins = self.logins.lock();
        if logins.len() < room {
            logins.push_back(event);
            self.has_news.notify_one();
        }
    }

    /// The answer has all that this server had applied or noted before the call, or says why not.
    pub(super) async fn read(
        self: &Arc<Self>,
        request: HistoryRequest,
    ) -> Result<HistoryReply, Refusal> {
        const WHAT: &str = "there is no history to show";
        let reading = async {
            let written = self.write().await;
            let (turn, recorder) = (
                Arc::clone(&self.reading).lock_owned().await,
                Arc::clone(self),
            );
            let mut reply = blocking(move || {
                let _turn = turn;
                history::read(
                    &recorder.daemon.paths.history(),
                    &recorder.cluster(),
                    &request,
                )
            })
            .await?;
            if let Err(error) = written
                && reply.damage.is_empty()
            {
                reply.damage = format!("the newest lines are not written yet: {error}");
            }
            io::Result::Ok(reply)
        };
        let refusal = match timeout(READ_DEADLINE, reading).await {
            Ok(Ok(reply)) => return Ok(reply),
            Ok(Err(error)) => Refusal::failed(WHAT, chain(error)),
            Err(_) => Refusal::unavailable(
                WHAT,
                "the disk of the state directory did not respond in time",
            ),
        };
        Err(refusal.next("skcli cluster events"))
    }

    /// Since this daemon started.
    pub(super) fn role_changes(&self, module: &ModuleName) -> BTreeMap<String, u64> {
        let counts = self.role_changes.lock();
        let count = |kind: &'static str| {
            (
                kind.to_owned(),
                counts.get(&(module.clone(), kind)).copied().unwrap_or(0),
            )
        };
        ["failover", "switchover", "force"].map(count).into()
    }

    async fn follow_events(self: Arc<Self>) {
        let member = self.daemon.until_member().await;
        let mut applied = member.consensus.watch();
        // `None` until the start of this daemon is applied, because the events before it are old.
        let mut counted = None;
        loop {
            let state = Arc::clone(&applied.borrow_and_update().state);
            if counted != Some(state.last_event) {
                self.has_news.notify_one();
            }
            if let Some(counted) = counted {
                let known = state.events.partition_point(|event| event.id <= counted);
                state
                    .events
                    .range(known..)
                    .for_each(|event| self.count(event));
            }
            counted = state
                .knows_run(member.id(), member.incarnation)
                .then_some(state.last_event);
            if applied.changed().await.is_err() {
                return;
            }
        }
    }

    fn count(&self, event: &consensus::state::Event) {
        let Some(module) = &event.module else { return };
        let mut counts = self.role_changes.lock();
        if event.kind == EventKind::ModuleUninstalled {
            counts.retain(|(name, _), _| name != module);
        }
        let kind = match moved(event) {
            Some(_) if follows_failure(event) => "failover",
            Some(_) => "switchover",
            None if matches!(event.kind, EventKind::PrimaryForced { .. }) => "force",
            None => return,
        };
        *counts.entry((module.clone(), kind)).or_default() += 1;
    }

    async fn keep_written(self: Arc<Self>) {
        loop {
            self.has_news.notified().await;
            sleep(WRITE_AFTER).await;
            if let Err(error) = self.write().await {
                tracing::warn!(%error, "the history is not written until its disk accepts writes again");
                while self.write().await.is_err() {
                    sleep(RETRY_AFTER).await;
                }
            }
        }
    }

    async fn write(self: &Arc<Self>) -> io::Result<()> {
        let (mut open, recorder) = (
            Arc::clone(&self.history).lock_owned().await,
            Arc::clone(self),
        );
        blocking(move || {
            let mut history = open
                .take()
                .map_or_else(|| History::open(&recorder.daemon.paths.history()), Ok)?;
            recorder.append_news(&mut history)?;
            *open = Some(history);
            Ok(())
        })
        .await
    }

    fn append_news(&self, history: &mut History) -> io::Result<()> {
        let state = self
            .daemon
            .member()
            .filter(|member| !member.consensus.is_rejoining())
            .map(|member| member.state())
            .unwrap_or_default();
        let cluster = self.cluster();
        let time_of = |id| {
            let at = state.events.binary_search_by_key(&id, |event| event.id.0);
            at.ok().map(|at| state.events[at].at_unix_ms)
        };
        let written = match state.third_vote.rejoined.is_empty() {
            true => history.last_event(&cluster),
            false => history.written(&self.daemon.paths.history(), &cluster, time_of)?,
        };
        for event in state.events.iter().filter(|event| event.id.0 > written) {
            self.append_logins(history, &cluster, event.at_unix_ms)?;
            history.append(&cluster, facts::event(event))?;
        }
        self.append_logins(history, &cluster, u64::MAX)
    }

    /// A login leaves the queue when it is written. The queue is not locked meanwhile, because the disk may hang.
    fn append_logins(
        &self,
        history: &mut History,
        cluster: &str,
        until_unix_ms: u64,
    ) -> io::Result<()> {
        let oldest = || {
            self.logins
                .lock()
                .front()
                .filter(|login| login.at_unix_ms <= until_unix_ms)
                .cloned()
        };
        for login in std::iter::from_fn(oldest).take(LOGINS_MAX) {
            history.append(cluster, login)?;
            self.logins.lock().pop_front();
        }
        Ok(())
    }

    fn cluster(&self) -> String {
        self.daemon
            .member()
            .map(|member| hex::encode(member.identity.cluster_id))
            .unwrap_or_default()
    }
}

fn login_event(login: &Login) -> Event {
    let [name, address, refusal] = [&login.name, &login.address, &login.refusal]
        .map(|text| text.chars().take(CHARACTERS_MAX).collect::<String>());
    let who = if name.is_empty() { "somebody" } else { &name };
    let (kind, text) = match refusal.as_str() {
        "" => (LOGGED_IN, format!("{who} logged in from {address}")),
        why => (
            LOGIN_REFUSED,
            format!("{who} at {address} was refused: {why}"),
        ),
    };
    Event {
        at_unix_ms: unix_ms(),
        kind: kind.to_owned(),
        text,
        author: evidence::author_at_console(who, &address),
        fields: [("name", name), ("address", address), ("refusal", refusal)]
            .map(|(key, value)| (key.to_owned(), value))
            .into(),
        ..Event::default()
    }
}
