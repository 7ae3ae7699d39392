//! Follows the reports of every member, each in a task of its own, so that the picture waits for none.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use api::peer::v1::reporter_client::ReporterClient;
use api::peer::v1::{ClockRequest, WatchReportsRequest};
use consensus::state::{ClusterState, MODULES_MAX, ServerId};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::Channel;

use super::{dial, own};
use crate::core::troubles::Reported;
use crate::daemon::Daemon;
use crate::member::{Member, unix_ms};
use crate::services::rpc::arguments::millis;

/// Further reports wait in their streams.
const WAITING_MAX: usize = 64;
const SILENCE_MAX: Duration = Duration::from_secs(5);
const DIAL_AGAIN: Duration = Duration::from_millis(500);
const READ_CLOCK_EVERY: Duration = Duration::from_secs(10);

type Word = (ServerId, Arc<Reported>);

pub(super) struct Following {
    /// The last word of each member that has answered, or has failed to.
    pub(super) reports: BTreeMap<ServerId, Arc<Reported>>,
    /// Sets of one, because a set ends its task when it is dropped.
    tasks: BTreeMap<ServerId, JoinSet<()>>,
    tell: mpsc::Sender<Word>,
    told: mpsc::Receiver<Word>,
}

impl Following {
    pub(super) fn new() -> Following {
        let (tell, told) = mpsc::channel(WAITING_MAX);
        Following {
            reports: BTreeMap::new(),
            tasks: BTreeMap::new(),
            tell,
            told,
        }
    }

    /// Follows the members of `state` from now on, and takes the reports that wait.
    pub(super) fn update(
        &mut self,
        daemon: &Arc<Daemon>,
        member: &Arc<Member>,
        state: &ClusterState,
    ) {
        while let Ok((server, reported)) = self.told.try_recv() {
            self.reports.insert(server, reported);
        }
        self.tasks
            .retain(|server, _| state.members.contains_key(server));
        self.reports
            .retain(|server, _| state.members.contains_key(server));
        for &server in state.members.keys() {
            self.tasks.entry(server).or_insert_with(|| {
                let last = Reported {
                    at_unix_ms: unix_ms(),
                    ..Reported::default()
                };
                let follower = Follower {
                    member: Arc::clone(member),
                    server,
                    tell: self.tell.clone(),
                    last,
                };
                JoinSet::from_iter([follower.run(Arc::clone(daemon))])
            });
        }
    }

    /// Takes reports until one has more than new ages.
    pub(super) async fn news(&mut self) {
        while let Some((server, now)) = self.told.recv().await {
            let before = self.reports.insert(server, Arc::clone(&now));
            if before.is_none_or(|before| {
                (before.revision, before.is_live) != (now.revision, now.is_live)
            }) {
                return;
            }
        }
    }

    /// Returns when every member that counts as up has answered, or has failed to.
    pub(super) async fn first_reports(&mut self, state: &ClusterState) {
        while state
            .members
            .values()
            .any(|each| !each.is_down && !self.reports.contains_key(&each.id))
        {
            self.news().await;
        }
    }
}

struct Follower {
    member: Arc<Member>,
    server: ServerId,
    tell: mpsc::Sender<Word>,
    last: Reported,
}

impl Follower {
    async fn run(mut self, daemon: Arc<Daemon>) {
        if self.server == self.member.id() {
            let mut own = own::subscribe(&daemon, &self.member);
            while let Some(reported) = own.changed().await {
                self.pass_on(reported).await;
            }
            return;
        }
        loop {
            let Err(error) = self.listen().await;
            tracing::debug!(%error, "server {} does not report", self.server);
            self.last.is_live = false;
            self.pass_on(Arc::new(self.last.clone())).await;
            sleep(DIAL_AGAIN).await;
        }
    }

    async fn pass_on(&self, reported: Arc<Reported>) {
        // Without a reader this task is about to be ended.
        let _ = self.tell.send((self.server, reported)).await;
    }

    async fn on_heard(&mut self) {
        (self.last.is_live, self.last.at_unix_ms) = (true, unix_ms());
        self.pass_on(Arc::new(self.last.clone())).await;
    }

    async fn listen(&mut self) -> anyhow::Result<std::convert::Infallible> {
        let channel = dial(&self.member, self.server).await?;
        let mut client = ReporterClient::new(channel);
        let watched = timeout(SILENCE_MAX, client.watch_reports(WatchReportsRequest {}));
        let mut stream = watched.await??.into_inner();
        let (mut modules, mut survey, mut clock_at) = (BTreeMap::new(), None, Instant::now());
        loop {
            if Instant::now() >= clock_at {
                clock_at = Instant::now() + READ_CLOCK_EVERY;
                self.last.clock_ahead_ms =
                    timeout(SILENCE_MAX, clock_ahead_ms(&mut client)).await?;
            }
            let reports = timeout(SILENCE_MAX, stream.message())
                .await??
                .context("the stream was closed")?;
            modules.retain(|name, _| !reports.gone.contains(name));
            modules.extend(
                reports
                    .modules
                    .into_iter()
                    .map(|(name, report)| (name, Arc::new(report))),
            );
            anyhow::ensure!(
                modules.len() <= 2 * MODULES_MAX,
                "it names too many modules"
            );
            self.last.modules.clone_from(&modules);
            survey = reports.survey.map(Arc::new).or(survey);
            self.last.survey.clone_from(&survey);
            (self.last.member, self.last.revision) =
                (reports.member.unwrap_or_default(), reports.revision);
            self.on_heard().await;
        }
    }
}

/// The least difference that fits the time which the answer took, so that a slow link is no wrong clock. `None`: it did not respond.
async fn clock_ahead_ms(client: &mut ReporterClient<Channel>) -> Option<i64> {
    let asked = Instant::now();
    let there = client.read_clock(ClockRequest {}).await.ok()?.into_inner();
    let least = i64::try_from(there.unix_ms).ok()? - i64::try_from(unix_ms()).ok()?;
    let most = least.saturating_add_unsigned(millis(asked.elapsed()));
    Some(0.clamp(least, most))
}
