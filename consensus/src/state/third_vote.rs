//! The third vote of a pair, and the tie-breaker that decides who may take it (R20).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::ClusterState;
use super::command::Rejoin;
use super::ids::{Incarnation, ModuleName, ServerId};
use super::members::{MemberKind, Round};

/// The third voter of a pair. It is no process: it answers only the server that holds its vote.
pub const THIRD_VOTER: ServerId = ServerId(u64::MAX);
/// Most bytes of the name and the settings of a tie-breaker together.
pub const TIEBREAKER_BYTES_MAX: usize = 16 * 1024;

/// How a tie-breaker decides.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum TiebreakerKind {
    /// The server that creates the next record takes the vote.
    Store,
    /// The server that has switched the other off takes it.
    Switch,
    /// A server that reaches the router takes it. Both may.
    Router,
}

impl fmt::Display for TiebreakerKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Store => "store",
            Self::Switch => "switch",
            Self::Router => "router",
        })
    }
}

/// What a pair asks when its servers miss each other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tiebreaker {
    /// How it decides.
    pub kind: TiebreakerKind,
    /// Its name for operators.
    pub name: String,
    /// How the daemon reaches it. The state does not read this, and it has no secret.
    pub settings: String,
}

/// The server that holds the third vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoteHolder {
    /// The server.
    pub server: ServerId,
    /// Which of its takes this is.
    pub take: Round,
}

/// What the members agree on about the third vote.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ThirdVote {
    /// The tie-breaker. It rests while the cluster has one server.
    pub tiebreaker: Option<Tiebreaker>,
    /// The entry that set or ended the tie-breaker. A take counts only for the tie-breaker that allowed it.
    pub set_at: u64,
    /// The holder on record.
    pub holder: Option<VoteHolder>,
    /// For each server, the newest take that it has returned.
    pub returned: BTreeMap<ServerId, Round>,
    /// The records of the store up to this number are returned.
    pub records_returned: u64,
    /// The server that last took over by hand. It is the only voter of a pair without a tie-breaker.
    pub seized_by: Option<ServerId>,
    /// The wall clock of that takeover, which tells it from others.
    pub seized_at_unix_ms: u64,
    /// For each server that gave up its log, the run that did so last.
    pub rejoined: BTreeMap<ServerId, Incarnation>,
}

impl ClusterState {
    /// The tie-breaker, if one is set.
    #[must_use]
    pub fn tiebreaker(&self) -> Option<&Tiebreaker> {
        self.third_vote.tiebreaker.as_ref()
    }

    /// The server that holds the third vote. The other one cannot take over until it is returned.
    #[must_use]
    pub fn vote_holder(&self) -> Option<ServerId> {
        self.third_vote.holder.map(|holder| holder.server)
    }

    /// The other server, if `me` is one of exactly two. There may be a witness too.
    #[must_use]
    pub fn peer_server(&self, me: ServerId) -> Option<ServerId> {
        let members = self.members.values();
        let servers = members.filter(|member| member.kind == MemberKind::Server);
        match Vec::from_iter(servers.map(|server| server.id))[..] {
            [own, peer] | [peer, own] if own == me => Some(peer),
            _ => None,
        }
    }

    /// What `server` has to tell the other log when its run `run` gives up the one that ends in this state. `unchanged` names the
    /// modules in which it is known to have acknowledged nothing alone.
    #[must_use]
    pub fn rejoin_of(
        &self,
        server: ServerId,
        run: Incarnation,
        unchanged: &BTreeSet<ModuleName>,
    ) -> Rejoin {
        let records = self.modules.values();
        let epochs = records.clone().map(|record| record.epoch);
        // A copy that stopped counting in this log could not count again, because the other server did not follow it.
        let shared = records.filter(|record| {
            unchanged.contains(&record.name)
                || record.in_sync.is_empty()
                || record.in_sync.iter().any(|holder| *holder != server)
        });
        Rejoin {
            server,
            run,
            epoch: epochs.fold(self.epoch_floor, Ord::max),
            without_own_writes: shared.map(|record| record.name.clone()).collect(),
        }
    }

    /// True when the last takeover by hand is that of `server` at this time.
    #[must_use]
    pub fn is_seized(&self, server: ServerId, at_unix_ms: u64) -> bool {
        let vote = &self.third_vote;
        (vote.seized_by, vote.seized_at_unix_ms) == (Some(server), at_unix_ms)
    }

    /// True while replaced voters have their say, and the third voter is one of them.
    #[must_use]
    pub fn is_third_voter_replaced(&self) -> bool {
        let mut former = self.former_voters.iter();
        former.any(|former| former.voters.contains(&THIRD_VOTER))
    }
}
