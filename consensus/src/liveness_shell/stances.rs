//! Puts the stance of this server into its calls, and checks that of the others (R21).

use prost::Message as _;

use super::Liveness;
use crate::clock;
use crate::liveness::{BootTime, Lineage, Relation, Stance};
use crate::precedence::{Service, Side};
use crate::proto::{self, side};
use crate::state::{Incarnation, ServerId};

impl Liveness {
    pub(crate) fn stance(&self) -> proto::Stance {
        let stance = self.with_keeper(|keeper| keeper.stance());
        proto::Stance {
            run: stance.run.0,
            seizures: stance.lineage.seizures,
            seized_at_unix_ms: stance.lineage.at_unix_ms,
            seized_by: stance.lineage.by,
            claim: stance.claim,
            wants_vote: stance.wants_vote,
            is_leaving: stance.is_leaving,
            applied: stance.applied,
            side: stance.side.map(encode_side),
            is_stopping: stance.is_stopping,
        }
    }

    /// True when Raft and leases may answer this call.
    pub(crate) fn on_call(&self, from: ServerId, theirs: Option<proto::Stance>) -> bool {
        let (stance, has_log) = (read(theirs), self.log.has_entries());
        self.with_keeper(|keeper| keeper.on_call(from, &stance, has_log, clock::now()))
            == Relation::Together
    }

    /// Takes the answer to a call that was sent at `sent`.
    pub(crate) fn on_answered(
        &self,
        from: ServerId,
        theirs: Option<proto::Stance>,
        sent: BootTime,
        is_grant: bool,
    ) -> Relation {
        let (stance, has_log) = (read(theirs), self.log.has_entries());
        self.with_keeper(|keeper| {
            keeper.on_call(from, &stance, has_log, clock::now());
            keeper.on_answer(from, &stance, sent, is_grant, clock::now())
        })
    }
}

/// The newest lineage in these encoded stances.
pub(crate) fn newest_lineage(stances: &[Vec<u8>]) -> Option<Lineage> {
    let lineage = |bytes: &Vec<u8>| read(proto::Stance::decode(bytes.as_slice()).ok()).lineage;
    stances.iter().map(lineage).max()
}

fn read(stance: Option<proto::Stance>) -> Stance {
    let stance = stance.unwrap_or_default();
    Stance {
        run: Incarnation(stance.run),
        lineage: Lineage {
            seizures: stance.seizures,
            at_unix_ms: stance.seized_at_unix_ms,
            by: stance.seized_by,
        },
        claim: stance.claim,
        wants_vote: stance.wants_vote,
        is_leaving: stance.is_leaving,
        applied: stance.applied,
        side: stance.side.map(decode_side),
        is_stopping: stance.is_stopping,
    }
}

fn encode_side(side: Side) -> proto::Side {
    proto::Side {
        has_written: side.has_written,
        continued_until_s: side.continued_until_s,
        served_minutes: side.served_minutes,
        service: match side.service {
            Service::Idle => None,
            Service::JustBooted => Some(side::Service::JustBooted(true)),
            Service::Until(unix_ms) => Some(side::Service::UntilUnixMs(unix_ms)),
            Service::Ongoing => Some(side::Service::Ongoing(true)),
        },
    }
}

fn decode_side(side: proto::Side) -> Side {
    Side {
        has_written: side.has_written,
        continued_until_s: side.continued_until_s,
        served_minutes: side.served_minutes,
        service: match side.service {
            None => Service::Idle,
            Some(side::Service::JustBooted(_)) => Service::JustBooted,
            Some(side::Service::UntilUnixMs(unix_ms)) => Service::Until(unix_ms),
            Some(side::Service::Ongoing(_)) => Service::Ongoing,
        },
    }
}
