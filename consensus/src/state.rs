//! The cluster state: everything that all members agree on.
//!
//! It contains the members, which of them count as down, and the roles of every module. [`ClusterState::apply`] is the only way to change
//! it: a total, deterministic function of the log (R1). It reads no clock, does no I/O and cannot panic. A refused command changes nothing.
//!
//! It calls no member, and it never relies on one server's word about another: "down" is the opinion of a majority of the voters (R7).
//! `docs/internals/rules.md` has the rules R1 to R23.

mod apply;
pub mod command;
mod directories;
mod documents;
mod events;
mod facts;
mod farm;
mod hearts;
mod ids;
mod members;
mod mirror;
mod outline;
mod rejection;
mod third_vote;
mod uncounted;
mod validate;

#[cfg(test)]
pub(crate) mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

pub use command::{Accepted, Command, Proposal, REASON_MAX, StepDownReason};
pub use documents::{DOCUMENT_BYTES_MAX, DOCUMENTS_MAX, Document, Documents, Note};
pub use events::{EVENTS_MAX, EVIDENCE_MAX, Event, EventKind, FarmEvent};
pub use facts::{Facts, ModuleFacts, Request, RequestKind, STOP_CONFIRMED};
pub use farm::{
    BucketBits, Deal, FARM_GROUPS_MAX, FARM_SERVERS_MAX, FarmRecord, FarmServer, FarmSettings,
    Farms, Presence, Share,
};
pub use hearts::LEASE_DOCUMENT;
pub use ids::{
    Epoch, EventId, Incarnation, MemberName, ModuleName, NAME_LENGTH_MAX, NameError, PackageHash,
    PackageHashError, ServerId, Who,
};
pub use members::{
    ClusterInfo, Declaration, FORMER_VOTERS_MAX, FormerVoters, LANS_MAX, MEMBERS_MAX, Member,
    MemberKind, NewMember, Round, TOKENS_MAX, Token, VOTERS_MAX,
};
pub use mirror::{
    ADDRESSES_MAX, AckMode, DIRECTORIES_MAX, MODULES_MAX, MirrorRecord, Standing, VACANT, Wanted,
};
pub use outline::Outline;
pub use rejection::{DirectoryProblem, Rejection, RunningConflict};
pub use third_vote::{
    THIRD_VOTER, TIEBREAKER_BYTES_MAX, ThirdVote, Tiebreaker, TiebreakerKind, VoteHolder,
};
pub use validate::Violation;

/// Everything the members agree on.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ClusterState {
    /// The cluster's identity; none before the first entry.
    pub cluster: Option<ClusterInfo>,
    /// The members.
    pub members: BTreeMap<ServerId, Member>,
    /// The highest number given to a member so far.
    pub last_server: ServerId,
    /// Former voters that were replaced while modules were installed, oldest first. They stay until no lease can rest on them.
    pub former_voters: Vec<FormerVoters>,
    /// Members that left; their numbers are never used again (R12).
    pub removed: BTreeSet<ServerId>,
    /// Join tokens, by the SHA-256 of their secret.
    pub tokens: BTreeMap<[u8; 32], Token>,
    /// The mirror modules.
    pub modules: BTreeMap<ModuleName, MirrorRecord>,
    /// The highest epoch of any module that was uninstalled. New modules begin above it, because a copy refuses older epochs for ever, even
    /// when a module of the same name comes back.
    pub epoch_floor: Epoch,
    /// For each member, the voters that have declared it silent.
    pub declarations: BTreeMap<ServerId, BTreeMap<ServerId, Declaration>>,
    /// For each member and voter, the newest round that the voter withdrew.
    pub withdrawals: BTreeMap<ServerId, BTreeMap<ServerId, Round>>,
    /// For each member, the index of the last entry that may have taken a role from it: its start, or the conclusion that it is down. It
    /// gets no lease before it has applied that entry (R7).
    pub role_change_index: BTreeMap<ServerId, u64>,
    /// For each member, the shortest heart timeout that was ever asked of its present run, in milliseconds. A server that takes over from
    /// it assumes this one. The former primary may have applied fewer entries, but never knew a shorter one.
    pub shortest_hearts: BTreeMap<ServerId, u32>,
    /// The history, oldest event first.
    pub events: VecDeque<Event>,
    /// The number of the newest event.
    pub last_event: EventId,
    /// The farm and light modules. A snapshot has them behind the rest.
    #[serde(skip)]
    pub farms: Farms,
    /// The documents. A snapshot has them behind the farms.
    #[serde(skip)]
    pub documents: Documents,
    /// The third vote of a pair. A snapshot has it behind the documents.
    #[serde(skip)]
    pub third_vote: ThirdVote,
    /// What the events have established. A snapshot has it last.
    #[serde(skip)]
    pub facts: Facts,
}

impl ClusterState {
    /// The voters: one, three or five members, servers first, in the order in which they joined. The others are learners. An even number of
    /// voters would survive no more losses than the odd number below it. A group never has two, because the loss of either would stop it.
    /// So a pair has [`THIRD_VOTER`] too if it has a tie-breaker, and otherwise one voter: its first server, or the one that took over by hand.
    #[must_use]
    pub fn voters(&self) -> BTreeSet<ServerId> {
        if self.members.len() == 2 {
            if self.tiebreaker().is_some() {
                return self.members.keys().copied().chain([THIRD_VOTER]).collect();
            }
            let seized_by = self.third_vote.seized_by;
            if let Some(server) = seized_by.filter(|by| self.members.contains_key(by)) {
                return BTreeSet::from([server]);
            }
        }
        let of_kind = |kind| {
            self.members
                .values()
                .filter(move |m| m.kind == kind)
                .map(|m| m.id)
        };
        let may_vote = of_kind(MemberKind::Server).chain(of_kind(MemberKind::Witness));
        let count = match self.members.len() {
            0..3 => 1,
            3..VOTERS_MAX => 3,
            _ => VOTERS_MAX,
        };
        may_vote.take(count).collect()
    }

    /// The sets of voters that decide whether a server holds a lease or is down, each by its own majority: the present voters, and former
    /// ones on which a lease may still rest (`docs/internals/roles.md`).
    pub fn electorates(&self) -> impl Iterator<Item = BTreeSet<ServerId>> + '_ {
        let former = self
            .former_voters
            .iter()
            .map(|former| former.voters.clone());
        former.chain([self.voters()])
    }

    /// All members whose opinion on other members counts in some set.
    #[must_use]
    pub fn all_voters(&self) -> BTreeSet<ServerId> {
        self.electorates().flatten().collect()
    }

    /// True when the cluster has applied the start of this run of `server`. Until then the run must not rely on the record, because its
    /// former run may have given roles away in entries that it has not seen.
    #[must_use]
    pub fn knows_run(&self, server: ServerId, incarnation: Incarnation) -> bool {
        self.members
            .get(&server)
            .is_some_and(|m| m.incarnation == incarnation)
    }

    /// The member as sentences name it.
    #[must_use]
    pub fn who(&self, server: ServerId) -> Option<Who> {
        self.members.get(&server).map(Member::who)
    }

    /// The name of a member, for operators; its number when it has none.
    #[must_use]
    pub fn name_of(&self, server: ServerId) -> String {
        if server == THIRD_VOTER {
            return "the third vote".to_owned();
        }
        self.members.get(&server).map_or_else(
            || format!("server {server}"),
            |member| member.name.to_string(),
        )
    }
}
