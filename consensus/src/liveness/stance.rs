//! What two servers tell each other before their logs meet, so that logs that went different ways never do (R21).

use std::cmp::{Ordering, Reverse};

use serde::{Deserialize, Serialize};

use crate::precedence::{Service, Side};
use crate::state::command::Rejoin;
use crate::state::{Incarnation, Proposal, ServerId};

/// The takeover by hand from which a log descends. The greater one stays.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct Lineage {
    /// The number of takeovers by hand.
    pub seizures: u64,
    /// The wall clock at the last one, which decides when both servers were told to take over.
    pub at_unix_ms: u64,
    /// The server that took over.
    pub by: u64,
}

/// A take that no store remembers: by a switch, by a router or by hand.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Claim {
    /// The primary roles of the server when it took the vote. The heavier of two claims stays.
    pub weight: u32,
    /// As [`crate::state::ThirdVote::set_at`].
    pub set_at: u64,
    /// The return may be in a log, so the vote must not be used.
    pub is_returning: bool,
}

/// What a server keeps on its disk, beside the log.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct VoteNote {
    /// The lineage of its log.
    pub lineage: Lineage,
    /// Durable before the vote is used, and kept until the return is applied.
    pub claim: Option<Claim>,
    /// The other log stays, so the next start at which the other server answers gives this one up.
    pub yields_to: Option<Lineage>,
    /// It has given its log up, and the other log does not say so yet.
    pub rejoin: Option<Rejoin>,
    /// The takeover by hand that began the lineage, until it is applied.
    pub seizure: Option<Proposal>,
    /// A newer takeover that this server has read in the store. It has a record of its own on the disk, so that the note keeps its format.
    #[serde(skip)]
    pub newer_takeover: Option<Lineage>,
}

impl VoteNote {
    /// True when this server knows of a log that may replace its own. It then runs no module and takes no vote.
    #[must_use]
    pub fn is_outdated(&self) -> bool {
        self.yields_to.is_some() || self.newer_takeover > Some(self.lineage)
    }
}

/// The part of every call between members that is about the third vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Stance {
    /// The run of the sender.
    pub run: Incarnation,
    /// The lineage of its log.
    pub lineage: Lineage,
    /// The weight of its claim, if it has one.
    pub claim: Option<u32>,
    /// It holds the third vote, or has asked for it.
    pub wants_vote: bool,
    /// Its modules have ended, and this run takes the vote no more.
    pub is_leaving: bool,
    /// The last entry that it has applied.
    pub applied: u64,
    /// What it has done without its peer. `None` from a witness.
    pub side: Option<Side>,
    /// Its daemon has been asked to stop.
    pub is_stopping: bool,
}

/// How the log of one server stands to that of another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relation {
    /// They are one log.
    Together,
    /// They may have forked, and this one stays.
    Prevails,
    /// They may have forked, and the other one stays.
    Yields,
}

impl Stance {
    /// True when the data of this server wins whatever the tie rules of [`Stance::relation`] say (R22).
    #[must_use]
    pub fn takes_precedence(&self, theirs: &Stance) -> bool {
        let sides = self.side_against(theirs).zip(theirs.side_against(self));
        sides.is_some_and(|(own, their)| match own.precedence(their) {
            Ordering::Equal => self.lineage == theirs.lineage && own.has_served_longer(their),
            order => order.is_gt(),
        })
    }

    /// Service that had ended before the other server took over does not count: the takeover replaced it.
    fn side_against(&self, other: &Stance) -> Option<Side> {
        let mut side = self.side?;
        if matches!(side.service, Service::Until(end) if end < other.lineage.at_unix_ms) {
            side.service = Service::Idle;
        }
        Some(side)
    }

    /// Both servers come to the same conclusion, because a claim keeps its weight.
    #[must_use]
    pub fn relation(&self, me: ServerId, theirs: &Stance, other: ServerId) -> Relation {
        let claims = match (self.claim, theirs.claim) {
            (Some(own), Some(their)) => (own, Reverse(me)).cmp(&(their, Reverse(other))),
            _ => Ordering::Equal,
        };
        match self.lineage.cmp(&theirs.lineage).then(claims) {
            Ordering::Equal => Relation::Together,
            Ordering::Greater => Relation::Prevails,
            Ordering::Less => Relation::Yields,
        }
    }
}
