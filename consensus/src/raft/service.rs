//! Answers Raft's calls from other members.

use std::sync::Arc;

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tonic::{Request, Response, Status};

use super::candidacy::{Candidacy, Candidate};
use super::codec::{decode, encode};
use super::guard::Guard;
use super::network::SnapshotMessage;
use super::trust::{Sender, Trust};
use super::types::{Raft, Snapshot, TypeConfig};
use super::wire::{AppendAnswer, VoteCall};
use crate::admission::Admission;
use crate::liveness_shell::Liveness;
use crate::proto::raft_server;
use crate::proto::{Envelope, Reply};
use crate::state::ServerId;

/// Answers for the local Raft.
pub(crate) struct RaftService {
    pub(crate) raft: Raft,
    pub(crate) guard: Guard,
    pub(crate) admission: Arc<Admission>,
    pub(crate) liveness: Arc<Liveness>,
    pub(crate) candidacy: Arc<Candidacy>,
    pub(crate) trust: Trust,
}

impl RaftService {
    fn open<T: DeserializeOwned>(&self, request: Request<Envelope>) -> Result<T, Status> {
        let Envelope {
            from, to, stance, ..
        } = *request.get_ref();
        let from = self.guard.check(request.extensions(), from, to)?;
        if !self.liveness.on_call(from, stance) {
            return Err(Status::unavailable(
                "the logs of the two servers may have forked",
            ));
        }
        self.admission
            .check()
            .map_err(|error| Status::unavailable(error.to_string()))?;
        decode(&request.into_inner().body)
            .map_err(|error| Status::invalid_argument(error.to_string()))
    }

    fn open_vote(&self, request: Request<Envelope>) -> Result<VoteRequest<TypeConfig>, Status> {
        let call: VoteCall = self.open(request)?;
        Ok(call.into_request(self.raft.metrics().borrow_watched().vote))
    }
}

fn seal<T: Serialize>(answer: &T) -> Result<Response<Reply>, Status> {
    let body = encode(answer).map_err(|error| Status::internal(error.to_string()))?;
    Ok(Response::new(Reply {
        body: Bytes::from(body),
    }))
}

/// The error when the local Raft has stopped; the caller then treats this member as unreachable.
fn stopped(error: impl std::error::Error) -> Status {
    Status::unavailable(error.to_string())
}

#[tonic::async_trait]
impl raft_server::Raft for RaftService {
    async fn append_entries(
        &self,
        mut request: Request<Envelope>,
    ) -> Result<Response<Reply>, Status> {
        let sender = Sender::new(ServerId(request.get_ref().from), request.extensions());
        let signatures = std::mem::take(&mut request.get_mut().signatures);
        let mut message: AppendEntriesRequest<TypeConfig> = self.open(request)?;
        self.trust
            .admit_entries(sender, &mut message.entries, signatures)?;
        let result = self.raft.append_entries(message).await.map_err(stopped)?;
        seal(&AppendAnswer::from(result))
    }

    async fn vote(&self, request: Request<Envelope>) -> Result<Response<Reply>, Status> {
        let message = self.open_vote(request)?;
        seal(&self.raft.vote(message).await.map_err(stopped)?)
    }

    async fn pre_vote(&self, request: Request<Envelope>) -> Result<Response<Reply>, Status> {
        let is_rival = request.get_ref().from < self.guard.me.0;
        let message = self.open_vote(request)?;
        if is_rival {
            self.candidacy.await_turn(Candidate::Rival).await;
        }
        let answer = self.raft.pre_vote(message).await.map_err(stopped)?;
        if is_rival && !answer.vote_granted {
            self.candidacy.dismiss_rival();
        }
        seal(&answer)
    }

    async fn snapshot(&self, request: Request<Envelope>) -> Result<Response<Reply>, Status> {
        let SnapshotMessage { vote, meta, data } = self.open(request)?;
        let snapshot = Snapshot {
            meta,
            snapshot: data,
        };
        seal(
            &self
                .raft
                .install_full_snapshot(vote, snapshot)
                .await
                .map_err(stopped)?,
        )
    }

    async fn transfer_leader(&self, request: Request<Envelope>) -> Result<Response<Reply>, Status> {
        let message: TransferLeaderRequest<TypeConfig> = self.open(request)?;
        seal(
            &self
                .raft
                .handle_transfer_leader(message)
                .await
                .map_err(stopped)?,
        )
    }
}
