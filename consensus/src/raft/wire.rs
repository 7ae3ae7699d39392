//! The Raft messages whose types in openraft have no stable encoding. The order of fields and variants here is the format.

use openraft::raft::{AppendError, AppendResult, VoteRequest};
use serde::{Deserialize, Serialize};

use super::types::{LogId, TypeConfig, Vote};

/// A request for a vote or a pre-vote.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct VoteCall {
    vote: Vote,
    last_log_id: Option<LogId>,
    /// The leader of the previous term asked the candidate to take over.
    is_transfer: bool,
}

impl From<VoteRequest<TypeConfig>> for VoteCall {
    fn from(request: VoteRequest<TypeConfig>) -> VoteCall {
        VoteCall {
            vote: request.vote,
            last_log_id: request.last_log_id,
            is_transfer: request.leadership_transfer_from.is_some(),
        }
    }
}

impl VoteCall {
    /// A term has only one leader, so the voter's own vote identifies the author of a transfer if it belongs to the previous term.
    pub(crate) fn into_request(self, own_vote: Vote) -> VoteRequest<TypeConfig> {
        let follows = own_vote.leader_id.term.checked_add(1) == Some(self.vote.leader_id.term);
        VoteRequest {
            vote: self.vote,
            last_log_id: self.last_log_id,
            leadership_transfer_from: (self.is_transfer && follows).then_some(own_vote),
        }
    }
}

/// The response to a request to append entries.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum AppendAnswer {
    Success,
    /// Never sent, but it determines the numbers of the following variants.
    PartialSuccess(Option<LogId>),
    Conflict,
    HigherVote(Vote),
}

impl From<AppendResult<TypeConfig>> for AppendAnswer {
    fn from(result: AppendResult<TypeConfig>) -> AppendAnswer {
        match result {
            Ok(_) => AppendAnswer::Success,
            Err(AppendError::Conflict { .. }) => AppendAnswer::Conflict,
            Err(AppendError::HigherVote(vote)) => AppendAnswer::HigherVote(vote),
        }
    }
}

impl AppendAnswer {
    /// The result for a request whose entries follow `previous` and end at `last`. Returns `None` for a conflict with an empty prefix, which
    /// cannot occur.
    pub(crate) fn into_result(
        self,
        previous: Option<LogId>,
        last: Option<LogId>,
    ) -> Option<AppendResult<TypeConfig>> {
        Some(match self {
            AppendAnswer::Success => Ok(last),
            AppendAnswer::PartialSuccess(matched) => Ok(matched),
            AppendAnswer::Conflict => Err(AppendError::Conflict {
                log_id: previous?,
                hint: None,
            }),
            AppendAnswer::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::codec::{decode, encode};

    /// Server 3 takes over in term 8, with entry 41 of term 7, as release 0.4 encodes it.
    const TRANSFER: [u8; 9] = [2, 8, 1, 3, 0, 1, 7, 41, 1];

    #[test]
    fn a_transfer_overrides_only_the_leader_of_the_previous_term() {
        let request = |own_vote| {
            decode::<VoteCall>(&TRANSFER)
                .unwrap()
                .into_request(own_vote)
        };
        let (author, later) = (Vote::new_committed(7, 1), Vote::new_committed(8, 2));
        let expected = VoteRequest {
            vote: Vote::new(8, 3),
            last_log_id: Some(LogId::new_term_index(7, 41)),
            leadership_transfer_from: Some(author),
        };
        assert_eq!(request(author), expected);
        assert_eq!(request(later).leadership_transfer_from, None);
        assert_eq!(encode(&VoteCall::from(expected)).unwrap(), TRANSFER);
    }

    #[test]
    fn responses_to_an_append_keep_their_encoding() {
        let (previous, last) = (LogId::new_term_index(7, 41), LogId::new_term_index(7, 43));
        let conflict = AppendError::Conflict {
            log_id: previous,
            hint: None,
        };
        let higher = AppendError::HigherVote(Vote::new_committed(9, 2));
        let samples: [(&[u8], _); 3] = [
            (&[2, 0], Ok(Some(last))),
            (&[2, 2], Err(conflict)),
            (&[2, 3, 9, 1, 2, 1], Err(higher)),
        ];
        for (bytes, result) in samples {
            assert_eq!(encode(&AppendAnswer::from(result.clone())).unwrap(), bytes);
            let answer: AppendAnswer = decode(bytes).unwrap();
            assert_eq!(answer.into_result(Some(previous), Some(last)), Some(result));
        }
        assert_eq!(AppendAnswer::Conflict.into_result(None, None), None);
    }
}
