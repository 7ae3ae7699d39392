//! Proposals and linearizable reads: handled here when this member leads, otherwise forwarded to the leader.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::ReadPolicy;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{ClientWriteError, RaftError};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tonic::{Code, Request, Response, Status};

use super::codec::{decode, encode};
use super::dial::{Links, Purpose};
use super::guard::Guard;
use super::machine::Applied;
use super::recent::{Recent, RememberedProposal};
use super::trust::{Sender, Trust, is_vote_of};
use super::types::{Outcome, Raft, Record};
use crate::heard::Heard;
use crate::liveness_shell::Liveness;
use crate::proto::proposals_client::ProposalsClient;
use crate::proto::proposals_server;
use crate::proto::{ProposeReply, ProposeRequest, ReadIndexReply, ReadIndexRequest};
use crate::state::{Accepted, ClusterState, Proposal, Rejection, ServerId};

/// Pause before the next attempt. A new leader refuses writes for about 10 ms, until a quorum has acknowledged it.
const RETRY_PAUSE: Duration = Duration::from_millis(10);
/// The longest time that a forwarded call may keep this member busy, whatever deadline its caller names.
const FORWARDED_DEADLINE_MAX: Duration = Duration::from_secs(60);

/// Why a proposal was not accepted.
#[derive(Debug, Error)]
pub enum ProposeError {
    /// The cluster refused it: nothing was changed, and proposing it again is useless.
    #[error("refused")]
    Rejected(#[source] Rejection),
    /// This member found no leader in time, and the proposal was never in any log.
    #[error(
        "no leader within {waited:?}: the voters have no quorum, last leader seen: {last_leader:?}"
    )]
    NoLeader {
        /// How long this member tried.
        waited: Duration,
        /// The leader that it knew last.
        last_leader: Option<ServerId>,
    },
    /// The proposal may be committed, now or later, so look at the applied state before you propose again.
    #[error("outcome unknown after {waited:?}")]
    TimedOut {
        /// How long this member tried.
        waited: Duration,
    },
    /// Raft has stopped on this member: its store failed, or it is shutting down.
    #[error("consensus has stopped on this server")]
    Stopped,
    /// The servers would not accept it from this member.
    #[error("a restricted witness can only vote")]
    Restricted,
    /// This member was removed from the cluster, and no member took its proposal.
    #[error("server {by} reports that this server was permanently removed from the cluster")]
    Removed {
        /// The member that reported the removal, to this member or to one that forwarded the proposal.
        by: ServerId,
    },
}

/// Why a linearizable read failed.
#[derive(Debug, Error)]
pub enum ReadError {
    /// No leader confirmed in time that it still leads.
    #[error("no leader confirmed the state within {waited:?}")]
    NoLeader {
        /// How long this member tried.
        waited: Duration,
    },
    /// Raft has stopped on this member.
    #[error("consensus has stopped on this server")]
    Stopped,
    /// This member was removed from the cluster, so it does not receive committed entries any more.
    #[error("server {by} reports that this server was permanently removed from the cluster")]
    Removed {
        /// The member that reported the removal.
        by: ServerId,
    },
}

/// The result of one attempt.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Attempt {
    /// Committed and applied.
    Decided(Outcome),
    /// The member that was asked does not lead, and has not kept the proposal.
    NotLeader,
    /// The proposal never left this member.
    NotSent,
    /// The proposal may be in a log.
    Unknown,
    /// Raft has stopped here.
    Stopped,
    /// The leader refuses it now, but may have accepted an earlier attempt that it does not remember any more.
    Forgotten,
    /// `by` says that the proposer was removed from the cluster for good, and has not kept the proposal. A release that does not know this
    /// answer treats the outcome as unknown.
    Removed {
        /// The member that reports the removal.
        by: ServerId,
    },
}

/// The member to ask next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Route {
    /// This member leads.
    Here,
    /// The leader.
    Leader(ServerId),
    /// A voter that may reach the leader, which this member does not hear.
    Relay(ServerId),
    /// No known member could help.
    Nowhere,
}

/// Chooses the next member to ask. `near` are the voters that this member hears. `turn` grows with every failed attempt, so that a way that
/// does not work is not tried for ever.
fn route(me: ServerId, leader: Option<ServerId>, near: &[ServerId], turn: usize) -> Route {
    if leader == Some(me) {
        return Route::Here;
    }
    let relays: Vec<ServerId> = near
        .iter()
        .copied()
        .filter(|voter| *voter != me && Some(*voter) != leader)
        .collect();
    let hears_leader = leader.filter(|leader| near.contains(leader));
    match (hears_leader, relays.get(turn / 2 % relays.len().max(1))) {
        (Some(leader), _) if turn.is_multiple_of(2) => Route::Leader(leader),
        (_, Some(relay)) => Route::Relay(*relay),
        (Some(leader), None) => Route::Leader(leader),
        (None, None) => leader.map_or(Route::Nowhere, Route::Leader),
    }
}

/// Proposes to the leader, whichever member that is.
#[derive(Clone)]
pub(crate) struct Proposer {
    pub(crate) me: ServerId,
    pub(crate) raft: Raft,
    pub(crate) links: Arc<Links>,
    pub(crate) applied: watch::Receiver<Applied>,
    pub(crate) heard: Arc<Heard>,
    pub(crate) recent: Recent,
    pub(crate) liveness: Arc<Liveness>,
    pub(crate) trust: Trust,
}

/// The reason to stop waiting for an answer.
enum Hopeless {
    /// Another member leads than the one that was asked.
    AnotherLeads,
    /// The LAN of the connection fell silent, so no answer will come.
    Silent,
}

/// One attempt at a proposal; the fields are those of `ProposeRequest`.
#[derive(Clone, Copy)]
struct ProposalAttempt<'a> {
    proposal: &'a Proposal,
    /// Empty, unless this is a restricted witness that has received the proposal from a server.
    signature: &'a Bytes,
    since: Option<u64>,
    is_repeated: bool,
    /// The member that proposes; `None`: this one.
    origin: Option<ServerId>,
    until: Instant,
}

impl Proposer {
    /// The leader, as this member knows it.
    pub(crate) fn leader(&self) -> Option<ServerId> {
        self.raft
            .server_metrics()
            .borrow_watched()
            .current_leader
            .map(ServerId)
    }

    fn route(&self, leader: Option<ServerId>, turn: usize) -> Route {
        let voters = self.applied.borrow().state.voters();
        let near: Vec<ServerId> = voters
            .into_iter()
            .filter(|voter| self.heard.is_fresh_any(*voter))
            .collect();
        route(self.me, leader, &near, turn)
    }

    pub(crate) async fn propose(
        &self,
        proposal: Proposal,
        deadline: Duration,
    ) -> Result<Accepted, ProposeError> {
        if self.trust.is_restricted() && !is_vote_of(self.me, &proposal.command) {
            return Err(ProposeError::Restricted);
        }
        let started = Instant::now();
        let until = started + deadline;
        let begun_at = self.applied.borrow().position.index;
        let mut may_be_in_a_log = false;
        let mut removed_by = self.heard.removers().first().copied();
        let mut turn = 0;
        loop {
            let leader = self.leader();
            let asked = ProposalAttempt {
                proposal: &proposal,
                signature: &Bytes::new(),
                since: Some(begun_at),
                is_repeated: may_be_in_a_log,
                origin: None,
                until,
            };
            // A removal is never undone. One more attempt could only be cut off by the deadline, and make a known outcome unknown.
            let route = match removed_by {
                Some(_) if !may_be_in_a_log => Route::Nowhere,
                Some(_) | None => self.route(leader, turn),
            };
            turn += 1;
            match self.attempt(route, asked).await {
                Attempt::Decided(Outcome(Ok(accepted))) => return Ok(accepted),
                // The refusal may be due to an earlier attempt that was accepted.
                Attempt::Forgotten => {
                    return Err(ProposeError::TimedOut {
                        waited: started.elapsed(),
                    });
                }
                Attempt::Decided(Outcome(Err(rejection))) => {
                    return Err(ProposeError::Rejected(rejection));
                }
                Attempt::NotLeader | Attempt::NotSent => {}
                Attempt::Unknown => may_be_in_a_log = true,
                Attempt::Stopped => return Err(ProposeError::Stopped),
                // If the answer to an earlier attempt was lost, the proposal may have been this member's own removal.
                Attempt::Removed { by } => removed_by = Some(by),
            }
            let left = deadline.saturating_sub(started.elapsed());
            sleep(RETRY_PAUSE.min(left)).await;
            // Check after the pause, because an attempt that begins at the deadline would only be cut off with an unknown outcome.
            let waited = started.elapsed();
            match (waited >= deadline, may_be_in_a_log, removed_by) {
                (false, _, _) => {}
                (true, true, _) => return Err(ProposeError::TimedOut { waited }),
                (true, false, Some(by)) => return Err(ProposeError::Removed { by }),
                (true, false, None) => {
                    return Err(ProposeError::NoLeader {
                        waited,
                        last_leader: leader,
                    });
                }
            }
        }
    }

    /// As [`Proposer::propose`], then waits up to `patience` until this member has applied the entry, too. The state contains the change,
    /// and perhaps later ones. `None`: this member has not applied the entry yet.
    pub(crate) async fn propose_and_apply(
        &self,
        proposal: Proposal,
        deadline: Duration,
        patience: Duration,
    ) -> Result<(Accepted, Option<Arc<ClusterState>>), ProposeError> {
        let mut applied = self.applied.clone();
        let begun_at = applied.borrow().position.index;
        let accepted = self.propose(proposal.clone(), deadline).await?;
        // The machine notes an accepted proposal before it publishes the state that contains it.
        let has_it = applied.wait_for(|applied| {
            let entry = self.recent.entry_since(begun_at, &proposal);
            entry.is_some_and(|index| applied.position.index >= index)
        });
        let state = match timeout(patience, has_it).await {
            Ok(Ok(applied)) => Some(applied.state.clone()),
            Ok(Err(_)) | Err(_) => None,
        };
        Ok((accepted, state))
    }

    /// One attempt, which ends at the deadline.
    async fn attempt(&self, route: Route, asked: ProposalAttempt<'_>) -> Attempt {
        match route {
            Route::Here => timeout_at(asked.until, self.attempt_here(asked))
                .await
                .unwrap_or(Attempt::Unknown),
            Route::Leader(leader) => self.attempt_at(leader, asked).await,
            Route::Relay(voter) => self.attempt_through(voter, asked).await,
            Route::Nowhere => Attempt::NotSent,
        }
    }

    /// Writes to the local Raft, which refuses unless it leads. If an earlier attempt was accepted, returns its result.
    async fn attempt_here(&self, asked: ProposalAttempt<'_>) -> Attempt {
        let known = || match asked.since {
            Some(since) => self.recent.since(since, asked.proposal),
            None => RememberedProposal::NotAccepted,
        };
        match known() {
            RememberedProposal::Accepted(accepted) => {
                return Attempt::Decided(Outcome(Ok(accepted)));
            }
            // If the entry were written again, the command might be executed twice.
            RememberedProposal::Forgotten if asked.is_repeated => return Attempt::Forgotten,
            RememberedProposal::NotAccepted | RememberedProposal::Forgotten => {}
        }
        if !self.may_append(asked).await {
            return Attempt::NotLeader;
        }
        let written = self
            .write_here(Record(asked.proposal.clone(), asked.signature.clone()))
            .await;
        match (&written, known()) {
            // Another attempt was applied meanwhile, which is why this one was refused.
            (Attempt::Decided(Outcome(Err(_))), RememberedProposal::Accepted(accepted)) => {
                Attempt::Decided(Outcome(Ok(accepted)))
            }
            (Attempt::Decided(Outcome(Err(_))), RememberedProposal::Forgotten)
                if asked.is_repeated =>
            {
                Attempt::Forgotten
            }
            (
                _,
                RememberedProposal::Accepted(_)
                | RememberedProposal::NotAccepted
                | RememberedProposal::Forgotten,
            ) => written,
        }
    }

    /// Waits until the proposal may enter the log of a pair (R20). False if this member does not lead, or the deadline comes first.
    async fn may_append(&self, asked: ProposalAttempt<'_>) -> bool {
        tokio::select! {
            biased;
            () = self.liveness.await_right_to_append(&asked.proposal.command) => true,
            () = self.while_leader(|leader| leader == Some(self.me)) => false,
            () = sleep_until(asked.until) => false,
        }
    }

    async fn write_here(&self, record: Record) -> Attempt {
        match self.raft.client_write(record).await {
            Ok(response) => Attempt::Decided(response.data),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => Attempt::NotLeader,
            Err(RaftError::APIError(
                ClientWriteError::LogEntryDiscarded(_)
                | ClientWriteError::ChangeMembershipError(_)
                | ClientWriteError::PreconditionFailed(_),
            )) => Attempt::Unknown,
            Err(RaftError::Fatal(_)) => Attempt::Stopped,
        }
    }

    /// Asks `voter` to forward the proposal to the leader that it knows. Stops waiting when this member learns of a new leader other than
    /// `voter`, because then the old one has the proposal.
    async fn attempt_through(&self, voter: ServerId, asked: ProposalAttempt<'_>) -> Attempt {
        let known = self.leader();
        let hopeless = async {
            tokio::select! {
                () = self.while_leader(|leader| {
                    leader.is_none() || leader == known || leader == Some(voter)
                }) => Hopeless::AnotherLeads,
                () = self.links.until_left(voter, Purpose::Proposals) => Hopeless::Silent,
            }
        };
        self.ask(voter, asked, true, hopeless).await
    }

    /// Asks `leader` to write. Stops waiting when another member leads, or when the LAN falls silent, because a machine without power never
    /// answers.
    async fn attempt_at(&self, leader: ServerId, asked: ProposalAttempt<'_>) -> Attempt {
        let hopeless = self.until_hopeless(leader);
        self.ask(leader, asked, false, hopeless).await
    }

    /// Asks `member`, and stops waiting at the deadline or when `hopeless` returns.
    async fn ask(
        &self,
        member: ServerId,
        asked: ProposalAttempt<'_>,
        relay: bool,
        hopeless: impl Future<Output = Hopeless>,
    ) -> Attempt {
        let mut hopeless = pin!(hopeless);
        let dialled = tokio::select! {
            dialled = self.links.channel(member, Purpose::Proposals) => dialled,
            _ = &mut hopeless => return Attempt::NotSent,
            () = sleep_until(asked.until) => return Attempt::NotSent,
        };
        let (Ok(body), Ok(channel)) = (encode(asked.proposal), dialled) else {
            return Attempt::NotSent;
        };
        let request = ProposeRequest {
            from: self.me.0,
            to: member.0,
            proposal: Bytes::from(body),
            deadline_ms: milliseconds_until(asked.until),
            relay,
            asked_since: asked.since,
            origin: asked.origin.map_or(0, |origin| origin.0),
            repeated: asked.is_repeated,
            stance: Some(self.liveness.stance()),
            signature: self.trust.sign(None, asked.proposal, asked.signature),
        };
        let mut client = ProposalsClient::new(channel);
        let answer = tokio::select! {
            answer = client.propose(request) => answer,
            () = sleep_until(asked.until) => return Attempt::Unknown,
            why = hopeless => {
                match why {
                    Hopeless::Silent => self.links.forget(member, Purpose::Proposals),
                    Hopeless::AnotherLeads => {}
                }
                return Attempt::Unknown;
            }
        };
        match answer {
            Ok(reply) => decode(&reply.into_inner().outcome).unwrap_or(Attempt::Unknown),
            // This status is about the sender of the call. A member that forwards for another one gets the removal in the answer instead.
            Err(status) if status.code() == Code::NotFound && asked.origin.is_none() => {
                Attempt::Removed { by: member }
            }
            // The guard refused the call, so the member has not looked at the proposal.
            Err(status)
                if matches!(
                    status.code(),
                    Code::PermissionDenied | Code::FailedPrecondition | Code::NotFound
                ) =>
            {
                Attempt::NotSent
            }
            Err(_) => {
                self.links.forget(member, Purpose::Proposals);
                Attempt::Unknown
            }
        }
    }

    /// Returns when this member should stop waiting for `leader` on the present connection.
    async fn until_hopeless(&self, leader: ServerId) -> Hopeless {
        tokio::select! {
            () = self.while_leader(|known| known == Some(leader)) => Hopeless::AnotherLeads,
            () = self.links.until_left(leader, Purpose::Proposals) => Hopeless::Silent,
        }
    }

    /// Returns when the known leader does not satisfy `fits` any more.
    async fn while_leader(&self, fits: impl Fn(Option<ServerId>) -> bool) {
        let mut metrics = self.raft.server_metrics();
        while fits(metrics.borrow_watched().current_leader.map(ServerId)) {
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }

    /// Returns the state once this member has applied everything that was committed when this was called (rule R13).
    pub(crate) async fn read_index(
        &self,
        deadline: Duration,
    ) -> Result<Arc<ClusterState>, ReadError> {
        let started = Instant::now();
        let until = started + deadline;
        let reading = async {
            let mut turn = 0;
            loop {
                let confirmed = match self.route(self.leader(), turn) {
                    Route::Here => self.confirmed_here().await?,
                    Route::Leader(leader) => self.confirmed_by(leader, until, false).await,
                    Route::Relay(voter) => self.confirmed_by(voter, until, true).await,
                    Route::Nowhere => None,
                };
                turn += 1;
                if let Some(index) = confirmed {
                    let mut applied = self.applied.clone();
                    let applied = applied
                        .wait_for(|applied| applied.position.index >= index)
                        .await;
                    return applied
                        .map(|applied| applied.state.clone())
                        .map_err(|_| ReadError::Stopped);
                }
                sleep(RETRY_PAUSE).await;
            }
        };
        let outcome = timeout_at(until, reading).await;
        outcome.unwrap_or_else(|_| {
            let removers = self.heard.removers();
            Err(match removers.first() {
                Some(by) => ReadError::Removed { by: *by },
                None => ReadError::NoLeader {
                    waited: started.elapsed(),
                },
            })
        })
    }

    /// The index that a read must have applied; `None` unless this member leads and a quorum confirms that.
    async fn confirmed_here(&self) -> Result<Option<u64>, ReadError> {
        match self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await {
            Ok(linearizer) => Ok(Some(linearizer.read_log_id().index())),
            Err(RaftError::APIError(_)) => Ok(None),
            Err(RaftError::Fatal(_)) => Err(ReadError::Stopped),
        }
    }

    /// The index that `member` confirms: as the leader, or with `relay` as a member that may reach the leader.
    async fn confirmed_by(&self, member: ServerId, until: Instant, relay: bool) -> Option<u64> {
        let channel = tokio::select! {
            dialled = self.links.channel(member, Purpose::Proposals) => dialled.ok()?,
            () = self.while_leader(|known| known == Some(member)), if !relay => return None,
        };
        let deadline_ms = milliseconds_until(until);
        let request = ReadIndexRequest {
            from: self.me.0,
            to: member.0,
            deadline_ms,
            relay,
        };
        let mut client = ProposalsClient::new(channel);
        let hopeless = async {
            if relay {
                self.links.until_left(member, Purpose::Proposals).await;
            } else {
                self.until_hopeless(member).await;
            }
        };
        let answer = tokio::select! {
            answer = client.read_index(request) => answer,
            () = hopeless => Err(Status::aborted("the leader has changed, or is on another LAN")),
        };
        match answer.map(Response::into_inner) {
            Ok(ReadIndexReply { confirmed, index }) => confirmed.then_some(index),
            Err(_) => {
                self.links.forget(member, Purpose::Proposals);
                None
            }
        }
    }
}

fn milliseconds_until(until: Instant) -> u64 {
    u64::try_from(until.saturating_duration_since(Instant::now()).as_millis()).unwrap_or(u64::MAX)
}

/// Answers the calls that other members forward.
pub(crate) struct ProposalService {
    pub(crate) proposer: Proposer,
    pub(crate) guard: Guard,
}

impl ProposalService {
    fn deadline(milliseconds: u64) -> Duration {
        Duration::from_millis(milliseconds).min(FORWARDED_DEADLINE_MAX)
    }

    /// The leader to which this member forwards the request, unless it leads itself. It forwards only once, so requests cannot loop.
    fn leader_elsewhere(&self, from: u64, relay: bool) -> Option<ServerId> {
        let leader = self.proposer.leader()?;
        let is_elsewhere = leader != self.proposer.me && leader.0 != from;
        (relay && is_elsewhere).then_some(leader)
    }
}

#[tonic::async_trait]
impl proposals_server::Proposals for ProposalService {
    async fn propose(
        &self,
        request: Request<ProposeRequest>,
    ) -> Result<Response<ProposeReply>, Status> {
        self.guard.check(
            request.extensions(),
            request.get_ref().from,
            request.get_ref().to,
        )?;
        match self.guard.check_origin(request.get_ref().origin) {
            Ok(()) => {}
            // Put the removal into the answer, because a status would tell the forwarding member that it was removed itself.
            Err(status) if status.code() == Code::NotFound => {
                return answer(&Attempt::Removed { by: self.guard.me });
            }
            Err(status) => return Err(status),
        }
        let sender = Sender::new(ServerId(request.get_ref().from), request.extensions());
        let request = request.into_inner();
        if !self
            .proposer
            .liveness
            .on_call(ServerId(request.from), request.stance)
        {
            return answer(&Attempt::NotLeader);
        }
        let proposal: Proposal = decode(&request.proposal)
            .map_err(|error| Status::failed_precondition(error.to_string()))?;
        let signature = self
            .proposer
            .trust
            .admit(sender, None, &proposal, request.signature)?;
        let deadline = Self::deadline(request.deadline_ms);
        let until = Instant::now() + deadline;
        let asked = ProposalAttempt {
            proposal: &proposal,
            signature: &signature,
            since: request.asked_since,
            is_repeated: request.repeated,
            origin: Some(ServerId(request.from)),
            until,
        };
        let attempting = async {
            match self.leader_elsewhere(request.from, request.relay) {
                Some(leader) => self.proposer.attempt_at(leader, asked).await,
                None => self.proposer.attempt_here(asked).await,
            }
        };
        let attempt = timeout(deadline, attempting).await;
        let attempt = match attempt.unwrap_or(Attempt::Unknown) {
            // The caller must not stop for this, and Raft may have ended after it had written the entry.
            Attempt::Stopped => Attempt::Unknown,
            attempt @ (Attempt::Decided(_)
            | Attempt::NotLeader
            | Attempt::NotSent
            | Attempt::Unknown
            | Attempt::Forgotten
            | Attempt::Removed { .. }) => attempt,
        };
        answer(&attempt)
    }

    async fn read_index(
        &self,
        request: Request<ReadIndexRequest>,
    ) -> Result<Response<ReadIndexReply>, Status> {
        self.guard.check(
            request.extensions(),
            request.get_ref().from,
            request.get_ref().to,
        )?;
        let request = request.into_inner();
        let deadline = Self::deadline(request.deadline_ms);
        let until = Instant::now() + deadline;
        let confirming = async {
            match self.leader_elsewhere(request.from, request.relay) {
                Some(leader) => self.proposer.confirmed_by(leader, until, false).await,
                None => self.proposer.confirmed_here().await.ok().flatten(),
            }
        };
        let index = timeout(deadline, confirming).await.ok().flatten();
        Ok(Response::new(ReadIndexReply {
            confirmed: index.is_some(),
            index: index.unwrap_or(0),
        }))
    }
}

fn answer(attempt: &Attempt) -> Result<Response<ProposeReply>, Status> {
    let outcome = encode(attempt).map_err(|error| Status::internal(error.to_string()))?;
    Ok(Response::new(ProposeReply {
        outcome: Bytes::from(outcome),
    }))
}

#[cfg(test)]
mod tests;
