//! Old and possible bugs that can be switched on, one at a time, to see whether the proof kit finds them.
//!
//! The product carries no switch: each bug is planted where a harness hands something to the product's code or takes
//! something from it (a command before it is applied, an answer before the lease counts it).

use consensus::state::command::{
    AddSecondary, Declare, DropSecondary, StepDown, Switchover, TakeOver,
};
use std::collections::BTreeSet;

use clap::ValueEnum;
use consensus::state::{ClusterState, Command, Declaration, Incarnation, Round, ServerId};

use crate::simulation::Pair;

/// A rule switched off.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, ValueEnum)]
pub enum Bug {
    /// `apply` does not compare epochs.
    EpochUnchecked,
    /// The primary answers before the peer has the write.
    AcknowledgeFirst,
    /// `apply` promotes a copy that is not in sync.
    StalePromoted,
    /// The primary forgets that it may have proposed an addition.
    AdditionForgotten,
    /// The same, over a restart.
    AdditionForgottenOverRestart,
    /// A voter grants again although its withdrawal is not applied.
    LeaseWhileDeclared,
    /// A voter grants to a server that has not applied the loss of its role.
    LeaseOnStaleRecord,
    /// A lease is counted from the receipt of an answer, not from the sending of the heartbeat.
    LeaseFromReceipt,
    /// A voter declares a member as soon as a third of a lease has passed in silence.
    TakeoverBeforeGrace,
    /// A voter grants the lease of the profile although a module asked for a shorter one, and waits only for the shorter one.
    LeaseLongerThanWaited,
    /// `apply` accepts a declaration that was withdrawn.
    RoundsIgnored,
    /// `apply` counts one voter twice.
    DeclarationCountedTwice,
    /// A new run serves by the record of the former one, and voters grant it leases.
    RunUnannounced,
    /// A primary that leads the log serves even without a lease.
    FencedByRole,
    /// A member whose store was wiped comes back under its old number.
    NumberReused,
    /// `apply` treats writes that a copy only received as written to its disk.
    ReceiptTrusted,
    /// A planned stop ends although the secondary, which the record counts, cannot be asked to sync.
    PeerUnsynced,
    /// A primary whose disk failed drops the other copy when its session ends.
    WholeCopyDropped,
    /// `apply` reads the clock of the machine it runs on.
    ClockInApply,
    /// A candidate leads the log with its own vote alone.
    VoteWithoutQuorum,
    /// A leader counts an entry as committed that is on its own disk alone.
    CommitWithoutQuorum,
    /// A daemon that starts takes part although another run of its member is heard.
    StartTrusted,
    /// A store creates a record that exists.
    StoreOverwrites,
    /// A server takes the vote past a record of the other that is not returned.
    UnreturnedVoteTaken,
    /// A run uses a record that it has not created itself.
    OldRecordTrusted,
    /// A server never finds its record whose answer was lost.
    UnusedRecordStays,
    /// The third voter answers a server that has proposed the return.
    VoteUsedWhileReturning,
    /// The third voter agrees to entries that are not on the disk of its holder.
    VoteAheadOfDisk,
    /// `apply` counts the third vote for a declaration, whoever holds it.
    DownWithoutVote,
    /// `apply` accepts a take that was returned.
    LateTakeCounts,
    /// A run may use the switch before it has heard the other server.
    ArmedAfterStart,
    /// A server does not tell the other that it has asked the switch.
    ArmedWhileSeeking,
    /// A switch that fails counts as proof that the other server is off.
    FailedAgentCounts,
    /// A server with a router needs no grant, as one with a switch.
    RouterShields,
    /// A server relies on the former tie-breaker until it has applied the change.
    ChangeUnnoticed,
    /// A server drops its claim when it begins to return the vote.
    ClaimDroppedEarly,
    /// Two servers with claims let their logs meet.
    ClaimsUncompared,
    /// A server that gives its log up says that it acknowledged nothing alone.
    OwnWritesForgotten,
    /// Lineage and claims alone pick the winner of a split.
    TieRulesOnly,
    /// A newer takeover in the store only keeps a server from taking the vote.
    TakeoverIgnored,
    /// A daemon that is asked to stop does not tell its peer.
    ShutdownUnannounced,
    /// The holder of the third vote calls no election while heartbeats of its peer arrive.
    HolderFollows,
    /// The leader of a pair appends a drop although the link works in only one direction.
    DropUnconfirmed,
    /// The holder of the third vote grants leases to a peer that does not respond.
    OneWayCountsAsAlive,
    /// The only copy in sync opens an addition although it has no lease.
    AdditionWithoutLease,
    /// A server relies on its heartbeats although it cannot open any other connection.
    OldConnectionTrusted,
}

impl Bug {
    /// As the command line calls it.
    pub fn name(self) -> String {
        self.to_possible_value()
            .map(|value| value.get_name().to_owned())
            .unwrap_or_default()
    }

    /// The rule it breaks.
    pub fn rule(self) -> &'static str {
        match self {
            Self::EpochUnchecked | Self::ClockInApply => "R1",
            Self::VoteWithoutQuorum | Self::CommitWithoutQuorum => "Raft",
            Self::AcknowledgeFirst => "R3",
            Self::StalePromoted => "R5",
            Self::AdditionForgotten
            | Self::AdditionForgottenOverRestart
            | Self::AdditionWithoutLease => "R6",
            Self::LeaseWhileDeclared
            | Self::LeaseOnStaleRecord
            | Self::LeaseFromReceipt
            | Self::TakeoverBeforeGrace
            | Self::LeaseLongerThanWaited
            | Self::RoundsIgnored
            | Self::DeclarationCountedTwice
            | Self::OneWayCountsAsAlive
            | Self::RunUnannounced => "R7",
            Self::FencedByRole => "R8",
            Self::NumberReused => "R12",
            Self::ReceiptTrusted | Self::PeerUnsynced => "R16",
            Self::WholeCopyDropped => "R11",
            Self::StartTrusted => "R19",
            Self::StoreOverwrites
            | Self::UnreturnedVoteTaken
            | Self::OldRecordTrusted
            | Self::UnusedRecordStays
            | Self::VoteUsedWhileReturning
            | Self::VoteAheadOfDisk
            | Self::DownWithoutVote
            | Self::LateTakeCounts
            | Self::ArmedAfterStart
            | Self::ArmedWhileSeeking
            | Self::FailedAgentCounts
            | Self::RouterShields
            | Self::HolderFollows
            | Self::DropUnconfirmed
            | Self::OldConnectionTrusted
            | Self::ChangeUnnoticed => "R20",
            Self::ClaimDroppedEarly | Self::ClaimsUncompared | Self::OwnWritesForgotten => "R21",
            Self::TieRulesOnly | Self::TakeoverIgnored => "R22",
            Self::ShutdownUnannounced => "R23",
        }
    }

    /// The pair in which it is looked for. `None`: it needs a witness.
    pub fn pair(self) -> Option<Pair> {
        match self {
            Self::StoreOverwrites
            | Self::UnreturnedVoteTaken
            | Self::OldRecordTrusted
            | Self::UnusedRecordStays
            | Self::VoteUsedWhileReturning
            | Self::VoteAheadOfDisk
            | Self::DownWithoutVote
            | Self::LateTakeCounts => Some(Pair::Store),
            Self::RouterShields
            | Self::ClaimDroppedEarly
            | Self::ClaimsUncompared
            | Self::OwnWritesForgotten => Some(Pair::Router),
            Self::ArmedAfterStart | Self::ArmedWhileSeeking | Self::FailedAgentCounts => {
                Some(Pair::Switch)
            }
            Self::TieRulesOnly | Self::TakeoverIgnored | Self::ShutdownUnannounced => {
                Some(Pair::Operator)
            }
            Self::ChangeUnnoticed => Some(Pair::Changing),
            Self::HolderFollows
            | Self::DropUnconfirmed
            | Self::OneWayCountsAsAlive
            | Self::AdditionWithoutLease
            | Self::OldConnectionTrusted => Some(Pair::OneWay),
            _ => None,
        }
    }

    /// The wrong behaviour, in one line.
    pub fn about(self) -> &'static str {
        match self {
            Self::EpochUnchecked => "the epoch of a command is not compared",
            Self::AcknowledgeFirst => "acknowledges before the peer has the write",
            Self::StalePromoted => "promotes a copy that is not in sync",
            Self::AdditionForgotten => "forgets the open addition",
            Self::AdditionForgottenOverRestart => "forgets the open addition over a restart",
            Self::LeaseWhileDeclared => "grants a lease while its declaration stands",
            Self::LeaseOnStaleRecord => "grants a lease on a stale record",
            Self::LeaseFromReceipt => "counts a lease from the receipt of the answer",
            Self::TakeoverBeforeGrace => "declares before every lease has passed",
            Self::LeaseLongerThanWaited => "grants a longer lease than it waits for",
            Self::RoundsIgnored => "accepts a declaration that was withdrawn",
            Self::DeclarationCountedTwice => "counts one voter's declaration twice",
            Self::RunUnannounced => "a new run acts before its start is committed",
            Self::FencedByRole => "serves on without a lease while it leads the log",
            Self::NumberReused => "a wiped store comes back under its old number",
            Self::ReceiptTrusted => "treats received writes as written after a crash",
            Self::WholeCopyDropped => "drops the whole copy beside a failed disk",
            Self::PeerUnsynced => "stops without the secondary's sync",
            Self::ClockInApply => "reads the clock when it applies an entry",
            Self::VoteWithoutQuorum => "leads the log with its own vote alone",
            Self::CommitWithoutQuorum => "counts an entry on one disk as committed",
            Self::StartTrusted => "takes a start as proof that the former run has ended",
            Self::StoreOverwrites => "the store creates a record that exists",
            Self::UnreturnedVoteTaken => "takes a vote that the other server has not returned",
            Self::OldRecordTrusted => "uses a record of an earlier run",
            Self::UnusedRecordStays => "never returns a record whose answer was lost",
            Self::VoteUsedWhileReturning => "uses the vote while it returns it",
            Self::VoteAheadOfDisk => "the third voter agrees before the disk",
            Self::DownWithoutVote => "counts a server as down without the third vote",
            Self::LateTakeCounts => "accepts a take that was returned",
            Self::ArmedAfterStart => "may use the switch right after a start",
            Self::ArmedWhileSeeking => "hides that it has asked the switch",
            Self::FailedAgentCounts => "believes a fence agent that failed",
            Self::RouterShields => "needs no grant with a router",
            Self::ChangeUnnoticed => "asks the former tie-breaker during a change",
            Self::ClaimDroppedEarly => "drops its claim before the return is applied",
            Self::ClaimsUncompared => "lets two logs with claims meet",
            Self::OwnWritesForgotten => "forgets its own writes when it rejoins",
            Self::TieRulesOnly => "picks the winner of a split by the tie rules alone",
            Self::TakeoverIgnored => "serves after reading a newer takeover",
            Self::ShutdownUnannounced => "shuts down without regard to its peer",
            Self::HolderFollows => "holds the vote, but follows a leader that it cannot call",
            Self::DropUnconfirmed => "appends a drop over a one-way link",
            Self::OneWayCountsAsAlive => "grants leases to a peer that gets no log",
            Self::AdditionWithoutLease => "opens an addition without a lease",
            Self::OldConnectionTrusted => "relies on heartbeats although it cannot connect",
        }
    }

    /// Plants it into a command and the state it is about to meet. `local_unix_ms`: the clock of the machine.
    pub fn before_apply(
        self,
        command: &mut Command,
        at_unix_ms: &mut u64,
        state: &mut ClusterState,
        local_unix_ms: u64,
    ) {
        match (self, command) {
            (Self::ClockInApply, _) => *at_unix_ms = local_unix_ms,
            (
                Self::EpochUnchecked,
                Command::AddSecondary(AddSecondary { module, epoch, .. })
                | Command::DropSecondary(DropSecondary { module, epoch, .. })
                | Command::TakeOver(TakeOver { module, epoch, .. })
                | Command::StepDown(StepDown { module, epoch, .. })
                | Command::Switchover(Switchover { module, epoch, .. }),
            ) => {
                if let Some(record) = state.modules.get(module) {
                    *epoch = record.epoch;
                }
            }
            (Self::LateTakeCounts, Command::TakeVote(_)) => state.third_vote.returned.clear(),
            (Self::RoundsIgnored, Command::Declare(_)) => state.withdrawals.clear(),
            (
                Self::DeclarationCountedTwice | Self::DownWithoutVote,
                Command::Declare(Declare {
                    voter,
                    server,
                    incarnation,
                    ..
                }),
            ) => declare_for_another(state, *voter, *server, *incarnation),
            _ => {}
        }
    }

    /// Plants it into the state after an entry.
    pub fn after_apply(self, state: &mut ClusterState) {
        if self == Self::ReceiptTrusted {
            let records = state.modules.values_mut();
            records.for_each(|record| record.received_only.clear());
        }
        if self == Self::StalePromoted {
            promote_whoever_lives(state);
        }
    }
}

/// The declaration of `voter` counts for another voter as well.
fn declare_for_another(
    state: &mut ClusterState,
    voter: ServerId,
    server: ServerId,
    incarnation: Incarnation,
) {
    let voters = state.voters();
    let mut others = voters.iter().rev();
    let Some(twin) = others.find(|other| **other != voter && **other != server) else {
        return;
    };
    let twice = Declaration {
        incarnation,
        round: Round {
            incarnation: Incarnation(0),
            number: 0,
        },
        evidence: String::new(),
    };
    let by_voter = state.declarations.entry(server).or_default();
    by_voter.insert(*twin, twice);
}

fn promote_whoever_lives(state: &mut ClusterState) {
    let is_down =
        |members: &std::collections::BTreeMap<ServerId, consensus::state::Member>,
         server: ServerId| { members.get(&server).is_none_or(|member| member.is_down) };
    for record in state.modules.values_mut() {
        let Some(primary) = record.primary.filter(|p| is_down(&state.members, *p)) else {
            continue;
        };
        let peer = record.peer_of(primary);
        let Some(peer) = peer.filter(|peer| !is_down(&state.members, *peer)) else {
            continue;
        };
        record.primary = Some(peer);
        record.in_sync = BTreeSet::from([peer]);
        record.epoch = record.epoch.next();
    }
}
