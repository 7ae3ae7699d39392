//! Raft's calls to other members.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::errors::{
    NetworkError, RPCError, RemoteError, ReplicationClosed, StreamingError, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{EmptyNode, OptionalSend};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use super::candidacy::{Candidacy, Candidate};
use super::codec::{decode, encode};
use super::dial::{Links, Purpose};
use super::third_voter::ThirdVoter;
use super::trust::Trust;
use super::types::{LogId, Snapshot, SnapshotData, SnapshotMeta, TypeConfig, Vote, position_of};
use super::wire::{AppendAnswer, VoteCall};
use crate::admission::Admission;
use crate::position::LogPosition;
use crate::proto::raft_client::RaftClient;
use crate::proto::{Envelope, Reply};
use crate::state::{ServerId, THIRD_VOTER};

/// The largest message; a snapshot of a cluster with all its events is far below that.
pub(crate) const MESSAGE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// How long the leader waits for a follower that writes entries to its disk. openraft's own limit is one heartbeat interval, which a slow
/// disk exceeds without being dead. Heartbeats, on another connection, find out whether the follower lives.
const APPEND_TIMEOUT: Duration = Duration::from_millis(500);

const THIRD_VOTER_BACKOFF: Duration = Duration::from_millis(10);

type RpcError = RPCError<TypeConfig>;

/// Makes Raft's clients.
pub(crate) struct Network {
    pub(crate) me: ServerId,
    pub(crate) links: Arc<Links>,
    pub(crate) admission: Arc<Admission>,
    pub(crate) third: ThirdVoter,
    pub(crate) candidacy: Arc<Candidacy>,
    pub(crate) trust: Trust,
}

impl Network {
    fn peer(&self, target: u64, purpose: Purpose) -> PeerClient {
        PeerClient {
            me: self.me,
            peer: ServerId(target),
            purpose,
            links: self.links.clone(),
            admission: self.admission.clone(),
            third: self.third.clone(),
            candidacy: self.candidacy.clone(),
            trust: self.trust,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, _node: &EmptyNode) -> PeerClient {
        self.peer(target, Purpose::Replication)
    }

    async fn new_heartbeat_client(&mut self, target: u64, _node: &EmptyNode) -> PeerClient {
        self.peer(target, Purpose::Leadership)
    }
}

/// Raft's client for one member.
pub(crate) struct PeerClient {
    me: ServerId,
    peer: ServerId,
    purpose: Purpose,
    links: Arc<Links>,
    admission: Arc<Admission>,
    third: ThirdVoter,
    candidacy: Arc<Candidacy>,
    trust: Trust,
}

/// The content of a snapshot message.
#[derive(serde::Serialize, serde::Deserialize)]
pub(crate) struct SnapshotMessage {
    pub(crate) vote: Vote,
    pub(crate) meta: SnapshotMeta,
    pub(crate) data: SnapshotData,
}

impl PeerClient {
    /// The answer of the third voter, instead of a call.
    async fn ask_third(&self, vote: Vote, end: Option<LogId>) -> Result<(), RpcError> {
        if self.purpose == Purpose::Replication {
            self.third.await_take().await;
        }
        self.admission
            .check()
            .map_err(|error| unreachable(&error))?;
        let agreed = self.third.agree(vote, position_of(end)).await;
        agreed.map_err(|error| unreachable(&error))
    }

    /// Makes one call. A failure drops the connection, so that the next call can take another LAN.
    async fn call<Q, A, F, R>(
        &self,
        purpose: Purpose,
        limit: Duration,
        message: &Q,
        method: F,
    ) -> Result<A, RpcError>
    where
        Q: Serialize,
        A: DeserializeOwned,
        F: FnOnce(RaftClient<Channel>, Request<Envelope>) -> R,
        R: Future<Output = Result<Response<Reply>, Status>>,
    {
        self.admission
            .check()
            .map_err(|error| unreachable(&error))?;
        let body = Bytes::from(encode(message).map_err(|error| network_error(&error))?);
        let envelope = Envelope {
            from: self.me.0,
            to: self.peer.0,
            body,
            stance: Some(self.third.liveness.stance()),
            signatures: Vec::new(),
        };
        let exchange = async {
            let channel = self
                .links
                .channel(self.peer, purpose)
                .await
                .map_err(|error| unreachable(&error))?;
            let client = RaftClient::new(channel)
                .max_decoding_message_size(MESSAGE_BYTES_MAX)
                .max_encoding_message_size(MESSAGE_BYTES_MAX);
            method(client, Request::new(envelope))
                .await
                .map_err(|status| {
                    self.links.forget(self.peer, purpose);
                    call_error(&status)
                })
        };
        // Keep the connection after a late answer, because a busy member would have to make a new one as well.
        let reply = timeout(limit, exchange)
            .await
            .map_err(|error| unreachable(&error))??;
        decode(&reply.into_inner().body).map_err(|error| network_error(&error))
    }
}

/// The member does not answer, so openraft waits a little before it tries again.
fn unreachable(error: &(impl std::error::Error + 'static)) -> RpcError {
    RPCError::Unreachable(Unreachable::new(error))
}

/// The exchange failed but the member may be well, so openraft tries again at once.
fn network_error(error: &(impl std::error::Error + 'static)) -> RpcError {
    RPCError::Network(NetworkError::new(error))
}

/// A refusal counts as unreachable, because an immediate repetition would be refused, too.
fn call_error(status: &Status) -> RpcError {
    match status.code() {
        Code::Cancelled | Code::Aborted => network_error(status),
        Code::Ok
        | Code::Unknown
        | Code::InvalidArgument
        | Code::DeadlineExceeded
        | Code::NotFound
        | Code::AlreadyExists
        | Code::PermissionDenied
        | Code::ResourceExhausted
        | Code::FailedPrecondition
        | Code::OutOfRange
        | Code::Unimplemented
        | Code::Internal
        | Code::Unavailable
        | Code::DataLoss
        | Code::Unauthenticated => unreachable(status),
    }
}

fn streaming_error(error: RpcError) -> StreamingError<TypeConfig> {
    match error {
        RPCError::Timeout(error) => StreamingError::Timeout(error),
        RPCError::Unreachable(error) => StreamingError::Unreachable(error),
        RPCError::Network(error) => StreamingError::Network(error),
        RPCError::RemoteError(RemoteError { source, .. }) => match source {},
    }
}

impl RaftNetworkV2<TypeConfig> for PeerClient {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RpcError> {
        let end = rpc
            .entries
            .last()
            .map(|entry| entry.log_id)
            .or(rpc.prev_log_id);
        if self.peer == THIRD_VOTER {
            self.ask_third(rpc.vote, end).await?;
            return Ok(Ok(end));
        }
        let limit = match self.purpose {
            Purpose::Replication => APPEND_TIMEOUT.max(option.soft_ttl()),
            Purpose::Leadership | Purpose::Proposals => option.hard_ttl(),
        };
        let signatures = self.trust.sign_entries(&rpc.entries);
        let answer: AppendAnswer = self
            .call(
                self.purpose,
                limit,
                &rpc,
                async |mut client, mut request| {
                    request.get_mut().signatures = signatures;
                    client.append_entries(request).await
                },
            )
            .await?;
        let result = answer.into_result(rpc.prev_log_id, end);
        result.ok_or_else(|| {
            network_error(&std::io::Error::other("a conflict before the first entry"))
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        if self.peer == THIRD_VOTER {
            let agreed = self.third.agree(rpc.vote, LogPosition::default()).await;
            agreed.map_err(|error| unreachable(&error))?;
            return Ok(VoteResponse::new(rpc.vote, rpc.last_log_id, true));
        }
        let call = async |mut client: RaftClient<Channel>, request| client.vote(request).await;
        self.call(
            Purpose::Leadership,
            option.hard_ttl(),
            &VoteCall::from(rpc),
            call,
        )
        .await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        if self.peer == THIRD_VOTER {
            self.third
                .check_held()
                .map_err(|error| unreachable(&error))?;
            return Ok(VoteResponse::new(rpc.vote, rpc.last_log_id, true));
        }
        let call = async |mut client: RaftClient<Channel>, request| client.pre_vote(request).await;
        let answer: VoteResponse<TypeConfig> = self
            .call(
                Purpose::Leadership,
                option.hard_ttl(),
                &VoteCall::from(rpc),
                call,
            )
            .await?;
        if answer.vote_granted {
            self.candidacy.await_turn(Candidate::Local).await;
        }
        Ok(answer)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        if self.peer == THIRD_VOTER {
            // Wait here for as long as it takes, because each new attempt would read the snapshot again.
            let agreed = async {
                while self
                    .ask_third(vote, snapshot.meta.last_log_id)
                    .await
                    .is_err()
                {
                    sleep(THIRD_VOTER_BACKOFF).await;
                }
            };
            return tokio::select! {
                closed = cancel => Err(StreamingError::Closed(closed)),
                () = agreed => Ok(SnapshotResponse::new(vote)),
            };
        }
        if self.trust.is_restricted() {
            tracing::warn!(server = %self.peer, "that server is too far behind for a restricted witness, and waits for another server");
            return Err(StreamingError::Closed(cancel.await));
        }
        let message = SnapshotMessage {
            vote,
            meta: snapshot.meta,
            data: snapshot.snapshot,
        };
        let call = async |mut client: RaftClient<Channel>, request| client.snapshot(request).await;
        let sending = self.call(Purpose::Replication, option.hard_ttl(), &message, call);
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            outcome = sending => outcome.map_err(streaming_error),
        }
    }

    /// The calls to the third voter do the waiting themselves.
    fn backoff(&self) -> Option<Backoff> {
        let pauses = std::iter::repeat(THIRD_VOTER_BACKOFF);
        (self.peer == THIRD_VOTER).then(|| Backoff::new(pauses))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        let call =
            async |mut client: RaftClient<Channel>, request| client.transfer_leader(request).await;
        self.call(Purpose::Leadership, option.hard_ttl(), &request, call)
            .await
    }
}
