//! Carries out what the keeper of the third vote decides: asks the tie-breaker, saves the note, proposes and calls elections (R20).

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, pending};
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};

use super::Liveness;
use super::declare::propose;
use crate::clock;
use crate::liveness::{Answer, Ask, KeeperAction, LogFacts, Timing};
use crate::raft::fork::lead_alone;
use crate::raft::log::RaftLog;
use crate::raft::membership::configured;
use crate::raft::proposals::Proposer;
use crate::state::{ClusterState, MemberName, THIRD_VOTER, Tiebreaker};

/// Time between two elections that a holder calls. It is longer than a slow disk needs for a vote.
const ELECT_AGAIN: Duration = Duration::from_secs(1);
const SEIZE_AGAIN: Duration = Duration::from_millis(50);

/// Reaches the tie-breaker. Each call ends by a deadline of its own, and its error is a sentence for operators.
#[async_trait::async_trait]
pub trait Arbiter: Send + Sync + 'static {
    /// Creates the record of this number in a store. True only if this very call has created it.
    async fn create(
        &self,
        store: &Tiebreaker,
        number: u64,
        record: Vec<u8>,
    ) -> Result<bool, String>;

    /// Reads the record of this number.
    async fn read(&self, store: &Tiebreaker, number: u64) -> Result<Option<Vec<u8>>, String>;

    /// Switches `other` off, or pings the router.
    async fn permit(&self, tiebreaker: &Tiebreaker, other: &MemberName) -> Result<(), String>;

    /// The head start of `other` at the switch; `None` when the switch reports that it is off.
    async fn head_start(
        &self,
        switch: &Tiebreaker,
        other: &MemberName,
    ) -> Result<Option<Duration>, String>;
}

/// The task of the keeper.
pub(crate) struct Keeping {
    pub(crate) liveness: Arc<Liveness>,
    pub(crate) proposer: Proposer,
    pub(crate) log: RaftLog,
    pub(crate) arbiter: Arc<dyn Arbiter>,
    pub(crate) profile: Timing,
}

impl Keeping {
    /// Runs until it is dropped, or the log cannot be written.
    pub(crate) async fn run(self) {
        if let Err(error) = self.keep().await {
            let why = format!("write for the third vote: {error}");
            self.liveness.failure.send_replace(Some(why));
        }
    }

    async fn keep(&self) -> io::Result<()> {
        let mut applied = self.proposer.applied.clone();
        let mut asking: BoxFuture<'static, (u64, Answer)> = pending().boxed();
        let mut proposing: Option<BoxFuture<'static, ()>> = None;
        let mut rejoined = applied.borrow().state.third_vote.rejoined.clone();
        let mut elected = None;
        loop {
            let state = applied.borrow_and_update().state.clone();
            for (server, run) in &state.third_vote.rejoined {
                if rejoined.insert(*server, *run) != Some(*run) {
                    self.proposer.heard.forget_durable(*server);
                }
            }
            let facts = self.facts(&state);
            let (actions, state) = {
                let mut cores = self.liveness.cores.lock();
                let state = cores.catch_up(&self.liveness);
                let actions = cores.keeper.on_tick(facts, clock::now());
                cores.publish_lease(&state, clock::now());
                (actions, state)
            };
            self.liveness.kept.send_replace(());
            let mut has_saved = false;
            for action in actions {
                match action {
                    KeeperAction::Ask(number, ask) => asking = self.ask(&state, number, ask),
                    KeeperAction::Propose(command, evidence) => {
                        let proposal = propose(self.proposer.clone(), (command, evidence));
                        proposing.get_or_insert_with(|| proposal.boxed());
                    }
                    KeeperAction::Seize(proposal) => {
                        let Proposer { raft, me, .. } = &self.proposer;
                        while !lead_alone(raft, &self.log, *me, proposal.clone()).await? {
                            sleep(SEIZE_AGAIN).await;
                        }
                    }
                    KeeperAction::Reconnect => {
                        warn!(
                            "the other server accepts no new connection, so this server cannot commit and will take the third vote; check the firewalls between them"
                        );
                        self.liveness.reconnect.notify_waiters();
                    }
                    KeeperAction::Save(note) => {
                        self.log.save_note(&note).await?;
                        self.liveness.with_keeper(|keeper| keeper.on_saved(note));
                        has_saved = true;
                    }
                }
            }
            self.lead(&mut elected).await;
            if has_saved {
                continue;
            }
            let is_idle = self.liveness.with_keeper(|keeper| keeper.is_idle());
            let timing = self.profile.of_server(&state, self.proposer.me);
            tokio::select! {
                (number, answer) = &mut asking => {
                    asking = pending().boxed();
                    debug!(?answer, "the tie-breaker has responded");
                    self.liveness.with_keeper(|keeper| keeper.on_tiebreaker(number, answer, clock::now()));
                }
                Some(()) = futures_util::future::OptionFuture::from(proposing.as_mut()) => proposing = None,
                changed = applied.changed() => if changed.is_err() { return Ok(()) },
                () = self.liveness.keeper_woken.notified(), if is_idle => {}
                () = sleep(Duration::from_nanos(timing.look_ns())), if !is_idle => {}
            }
        }
    }

    fn facts(&self, state: &ClusterState) -> LogFacts {
        let raft = configured(&self.proposer.raft.metrics().borrow_watched());
        let end = self.liveness.log.end();
        let wanted = state.voters().into_iter().map(|voter| voter.0);
        let unconnected = self.proposer.links.failing_for();
        LogFacts {
            unconnected_ns: u64::try_from(unconnected.as_nanos()).unwrap_or(u64::MAX),
            end,
            kept: self.proposer.applied.borrow().position.earlier(end),
            has_third_voter: raft.voters.contains(&THIRD_VOTER.0),
            is_configured: !raft.is_joint && wanted.eq(raft.voters),
        }
    }

    /// Makes a holder the leader at once, even if the other server still leads, because proposals may not reach that one. A pre-vote would
    /// be refused while the former leader's lease runs. `elected` is when this take last called an election.
    async fn lead(&self, elected: &mut Option<Instant>) {
        let raft = &self.proposer.raft;
        let (uses_vote, is_rejoining) = self
            .liveness
            .with_keeper(|keeper| (keeper.uses_vote(), keeper.note().rejoin.is_some()));
        // The first entries of a log name one voter, which would elect itself while it catches up.
        raft.runtime_config().elect(!is_rejoining);
        if !uses_vote {
            *elected = None;
        } else if elected.is_none_or(|at| at.elapsed() > ELECT_AGAIN) {
            // Both fail only when Raft has stopped. A leader ignores the first, any other the second.
            if elected.replace(Instant::now()).is_none() {
                info!("this server holds the third vote");
            }
            let _ = raft.trigger().elect(false).await;
            let _ = raft.trigger().heartbeat().await;
        }
    }

    fn ask(
        &self,
        state: &ClusterState,
        number: u64,
        ask: Ask,
    ) -> BoxFuture<'static, (u64, Answer)> {
        let (arbiter, tiebreaker) = (self.arbiter.clone(), state.tiebreaker().cloned());
        let other = state.members.values().find(|m| m.id != self.proposer.me);
        let other = other.map(|other| other.name.clone());
        let asking = async move {
            let tiebreaker = tiebreaker.ok_or("there is no tie-breaker")?;
            Ok(match ask {
                Ask::Create(number, record) => {
                    let record = serde_json::to_vec(&record).map_err(|error| error.to_string())?;
                    match arbiter.create(&tiebreaker, number, record).await? {
                        true => Answer::Granted,
                        false => Answer::Exists,
                    }
                }
                Ask::Read(number) => {
                    let bytes = arbiter.read(&tiebreaker, number).await?;
                    let record = bytes
                        .map(|bytes| serde_json::from_slice(&bytes))
                        .transpose();
                    Answer::Found(record.map_err(|error| {
                        format!("record {number} of the store is damaged ({error}); set the tie-breaker again")
                    })?)
                }
                Ask::Status => {
                    let other = other.ok_or("there is no other server")?;
                    let delay = arbiter.head_start(&tiebreaker, &other).await?;
                    delay.map_or(Answer::Off, |delay| Answer::On {
                        delay_ns: delay.as_nanos() as u64,
                    })
                }
                Ask::Permit => {
                    let other = other.ok_or("there is no other server")?;
                    arbiter.permit(&tiebreaker, &other).await?;
                    Answer::Granted
                }
            })
        };
        asking
            .map(move |answer: Result<Answer, String>| {
                (number, answer.unwrap_or_else(Answer::Failed))
            })
            .boxed()
    }
}
