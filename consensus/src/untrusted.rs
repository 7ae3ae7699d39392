//! Decodes messages of other members as the services do, for tests that send nonsense. It has every kind of message, a real encoding of
//! each, and a check that each decoded message can be shown and encoded again.

use crate::state::command::{
    CreateToken, Declare, InstallModule, ServerStarted, SetWanted, StepDown,
};
use openraft::entry::RaftEntry as _;
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest};
use prost::Message as _;
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

use crate::proto;
use crate::raft::codec::{self, DecodeError};
use crate::raft::network::SnapshotMessage;
use crate::raft::types::{Entry, LogId, Record, SnapshotMeta, TypeConfig, Vote};
use crate::raft::wire::VoteCall;
use crate::state::{
    AckMode, ClusterState, Command, Epoch, Incarnation, ModuleName, PackageHash, Proposal, Round,
    ServerId, StepDownReason, Wanted,
};

/// A kind of message from another member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum MessageKind {
    /// Log entries.
    AppendEntries,
    /// A candidate asks for a vote, or for a pre-vote.
    Vote,
    /// A whole state.
    Snapshot,
    /// The leader asks this member to stand for election.
    TransferLeader,
    /// A forwarded proposal.
    Propose,
    /// A forwarded read.
    ReadIndex,
    /// A heartbeat.
    Heartbeat,
    /// Its answer.
    HeartbeatAnswer,
}

impl MessageKind {
    /// All of them.
    pub const ALL: [MessageKind; 8] = [
        MessageKind::AppendEntries,
        MessageKind::Vote,
        MessageKind::Snapshot,
        MessageKind::TransferLeader,
        MessageKind::Propose,
        MessageKind::ReadIndex,
        MessageKind::Heartbeat,
        MessageKind::HeartbeatAnswer,
    ];
}

/// Why a message is refused.
#[derive(Debug, Error)]
pub enum UntrustedError {
    /// No message of this kind.
    #[error("decode the message")]
    Message(#[from] prost::DecodeError),
    /// The body is not one of our types.
    #[error("decode the body: {0}")]
    Body(String),
}

impl From<DecodeError> for UntrustedError {
    fn from(error: DecodeError) -> UntrustedError {
        UntrustedError::Body(error.to_string())
    }
}

/// Decodes a message as the service for `kind` does.
///
/// # Errors
/// The bytes are not such a message.
///
/// # Panics
/// A decoded message cannot be shown or encoded again, which is a bug.
pub fn decode(kind: MessageKind, bytes: &[u8]) -> Result<(), UntrustedError> {
    match kind {
        MessageKind::AppendEntries => body::<AppendEntriesRequest<TypeConfig>>(bytes),
        MessageKind::Vote => body::<VoteCall>(bytes),
        MessageKind::Snapshot => body::<SnapshotMessage>(bytes),
        MessageKind::TransferLeader => body::<TransferLeaderRequest<TypeConfig>>(bytes),
        MessageKind::Propose => {
            let request = proto::ProposeRequest::decode(bytes)?;
            let proposal: Proposal = codec::decode(&request.proposal)?;
            let shown = format!("{proposal:?}");
            assert!(!shown.is_empty() && codec::encode(&proposal).is_ok());
            Ok(())
        }
        MessageKind::ReadIndex => Ok(proto::ReadIndexRequest::decode(bytes).map(drop)?),
        MessageKind::Heartbeat => Ok(proto::Heartbeat::decode(bytes).map(drop)?),
        MessageKind::HeartbeatAnswer => Ok(proto::HeartbeatAnswer::decode(bytes).map(drop)?),
    }
}

fn body<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<(), UntrustedError> {
    let envelope = proto::Envelope::decode(bytes)?;
    let message: T = codec::decode(&envelope.body)?;
    assert!(codec::encode(&message).is_ok());
    Ok(())
}

/// The bytes of a message with a body that a test has made.
pub fn wrap(kind: MessageKind, from: u64, to: u64, body: Vec<u8>) -> Vec<u8> {
    match kind {
        MessageKind::AppendEntries
        | MessageKind::Vote
        | MessageKind::Snapshot
        | MessageKind::TransferLeader => {
            let body = body.into();
            proto::Envelope {
                from,
                to,
                body,
                stance: None,
                signatures: Vec::new(),
            }
            .encode_to_vec()
        }
        MessageKind::Propose => proto::ProposeRequest {
            from,
            to,
            proposal: body.into(),
            deadline_ms: 200,
            relay: false,
            asked_since: None,
            origin: 0,
            repeated: false,
            stance: None,
            signature: bytes::Bytes::new(),
        }
        .encode_to_vec(),
        MessageKind::ReadIndex | MessageKind::Heartbeat | MessageKind::HeartbeatAnswer => body,
    }
}

/// Real messages from member 3 to member 1, each as the body that [`wrap`] takes.
pub fn samples() -> Vec<(MessageKind, Vec<u8>)> {
    let vote = Vote::new_committed(7, 3);
    let last = LogId::new_term_index(7, 41);
    let candidate = VoteCall::from(VoteRequest::new(vote, Some(last)));
    let state = ClusterState::default();
    let snapshot = SnapshotMessage {
        vote,
        meta: SnapshotMeta::default(),
        data: encoded(&state),
    };
    let stand = TransferLeaderRequest::<TypeConfig>::new(vote, 1, Some(last));
    let mut samples = vec![
        (MessageKind::Vote, encoded(&candidate)),
        (MessageKind::TransferLeader, encoded(&stand)),
        (MessageKind::Snapshot, encoded(&snapshot)),
        (MessageKind::Heartbeat, heartbeat().encode_to_vec()),
        (MessageKind::HeartbeatAnswer, answer().encode_to_vec()),
        (MessageKind::ReadIndex, read().encode_to_vec()),
    ];
    for command in commands() {
        let proposal = Proposal {
            command,
            author: "server w".to_owned(),
            evidence: "s1 not heard by w for 1.9 s on any LAN".to_owned(),
            at_unix_ms: 1_795_679_622_405,
        };
        let entries = AppendEntriesRequest::<TypeConfig> {
            vote,
            prev_log_id: Some(last),
            entries: vec![
                Entry::new_normal(
                    LogId::new_term_index(7, 42),
                    Record::unsigned(proposal.clone()),
                ),
                Entry::new_blank(LogId::new_term_index(7, 43)),
            ],
            leader_commit: Some(last),
        };
        samples.push((MessageKind::AppendEntries, encoded(&entries)));
        samples.push((MessageKind::Propose, encoded(&proposal)));
    }
    samples
}

fn encoded<T: Serialize>(message: &T) -> Vec<u8> {
    codec::encode(message).expect("our own messages can be encoded")
}

fn heartbeat() -> proto::Heartbeat {
    proto::Heartbeat {
        stance: None,
        from: 3,
        to: 1,
        lan: 1,
        incarnation: 4,
        sent_at: 123_456_789_012,
        applied: 41,
        hears: vec![1, 2],
        durable: 40,
        durable_term: 2,
    }
}

fn answer() -> proto::HeartbeatAnswer {
    proto::HeartbeatAnswer {
        stance: None,
        sent_at: 123_456_789_012,
        lease_ns: 1_500_000_000,
        ..proto::HeartbeatAnswer::default()
    }
}

fn read() -> proto::ReadIndexRequest {
    proto::ReadIndexRequest {
        from: 3,
        to: 1,
        deadline_ms: 500,
        relay: true,
    }
}

/// One command of each shape: numbers alone, names, texts, lists.
fn commands() -> Vec<Command> {
    let module: ModuleName = "app".parse().expect("a name");
    let (server, epoch) = (ServerId(2), Epoch(9));
    let incarnation = Incarnation(4);
    let round = Round {
        incarnation,
        number: 2,
    };
    vec![
        Command::ServerStarted(ServerStarted {
            server,
            incarnation,
        }),
        Command::Declare(Declare {
            voter: ServerId(3),
            round,
            server,
            incarnation,
            evidence: "s2 not heard by w for 1.9 s".to_owned(),
        }),
        Command::CreateToken(CreateToken {
            token: [7; 32],
            witness: true,
            expires_at_unix_s: 1_795_679_622,
        }),
        Command::InstallModule(InstallModule {
            name: module.clone(),
            servers: [ServerId(1), server],
            package: PackageHash([9; 32]),
            ack: AckMode::Disk,
            directories: vec!["/srv/data".to_owned()],
            addresses: vec![std::net::Ipv4Addr::new(10, 0, 1, 100).into()],
            heart_timeout_ms: Some(500),
        }),
        Command::SetWanted(SetWanted {
            module: module.clone(),
            server,
            wanted: Wanted::Started,
        }),
        Command::StepDown(StepDown {
            module,
            epoch,
            server,
            reason: StepDownReason::DiskFailed,
        }),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn real_messages_are_understood_and_shorter_ones_are_not() {
        for (kind, body) in samples() {
            let whole = wrap(kind, 3, 1, body.clone());
            decode(kind, &whole).expect("a real message");
            let cut = wrap(kind, 3, 1, body[..body.len() - 1].to_vec());
            decode(kind, &cut).expect_err("the last byte is missing");
        }
    }
}
