//! Decides what should run on this server for one module.

use consensus::state::{Epoch, MirrorRecord, ServerId, Wanted};

use super::right::{DaemonFacts, Right};

/// The state that the agent works towards on this server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Goal {
    /// Nothing.
    Down,
    /// The copy, read-only, open to the primary's stream.
    Follow,
    /// The application runs on the copy mounted read-write, behind the virtual addresses.
    Lead {
        /// The epoch this server leads at.
        epoch: Epoch,
        /// This server acknowledges nothing without the peer, because the record names the peer as in sync, or an open addition may.
        counts_peer: bool,
    },
    /// Still the rightful primary, but about to give the role up: stop everything in order, then propose the next primary.
    HandOver {
        /// The epoch the proposal must match.
        epoch: Epoch,
        /// The secondary that takes over without reintegration; `None`: step down, so that any server that may lead can.
        to: Option<ServerId>,
    },
    /// This server runs as primary without the right to: another server may be primary at any moment.
    Fence,
}

/// Requests to the agent that are not in the record.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LocalRequests {
    /// A switchover was asked for, at this epoch.
    pub swap_at: Option<Epoch>,
    /// The daemon is asked to stop: the application ends in order, and another server may lead.
    pub is_leaving: bool,
    /// The daemon has waited long enough for that.
    pub is_leave_overdue: bool,
    /// The right to serve was lost longer ago than the agent waits for it to return.
    pub is_right_overdue: bool,
    /// A failover rule forbids this server to lead.
    pub must_wait: bool,
    /// The module was given up on this server, and the record does not say so yet.
    pub has_given_up: bool,
}

/// Decides what should run on this server, given the applied `record` (`None`: the module does not exist). Nothing runs on a server that
/// was removed from the cluster.
pub fn goal(
    standing: &DaemonFacts,
    record: Option<&MirrorRecord>,
    requests: LocalRequests,
    is_leading: bool,
) -> Goal {
    let Some(record) = record.filter(|_| !standing.is_out) else {
        return if is_leading { Goal::Fence } else { Goal::Down };
    };
    if requests.is_leave_overdue && is_leading {
        return Goal::Fence;
    }
    let wanted = if requests.is_leaving || requests.has_given_up {
        Wanted::Stopped
    } else {
        record.wanted_on(standing.me)
    };
    match standing.right(record) {
        Right::None if is_leading => Goal::Fence,
        Right::None => match wanted {
            Wanted::Started => Goal::Follow,
            Wanted::Stopped => Goal::Down,
        },
        Right::WhileLeased if requests.is_right_overdue && is_leading => Goal::Fence,
        Right::WhileLeased if requests.is_right_overdue => match wanted {
            Wanted::Started => Goal::Follow,
            Wanted::Stopped => Goal::Down,
        },
        Right::WhileLeased | Right::Forever => lead(standing, record, requests, wanted),
    }
}

fn lead(
    standing: &DaemonFacts,
    record: &MirrorRecord,
    requests: LocalRequests,
    wanted: Wanted,
) -> Goal {
    let peer = record
        .in_sync
        .iter()
        .copied()
        .find(|server| *server != standing.me);
    let epoch = record.epoch;
    match wanted {
        Wanted::Stopped => Goal::HandOver { epoch, to: None },
        // The role goes to nobody by name, because the other server may have to wait, too.
        Wanted::Started if requests.must_wait => Goal::HandOver { epoch, to: None },
        Wanted::Started if requests.swap_at == Some(epoch) && peer.is_some() => {
            Goal::HandOver { epoch, to: peer }
        }
        Wanted::Started => Goal::Lead {
            epoch,
            counts_peer: standing.counts_peer(record),
        },
    }
}

/// The start rule: true when there is no primary, this server has an in-sync copy, and operators want the module started here.
pub fn may_take_over(standing: &DaemonFacts, record: &MirrorRecord) -> bool {
    standing.is_fresh
        && !standing.is_out
        && record.primary.is_none()
        && record.in_sync.contains(&standing.me)
        && record.wanted_on(standing.me) == Wanted::Started
}

/// True when the service waits for `me`, which has no role yet. Without a lease the record may predate a failover, so only the last
/// in-sync copy can rely on it.
pub fn is_promotion_due(record: &MirrorRecord, me: ServerId, has_lease: bool) -> bool {
    record.primary.is_none_or(|primary| primary == me)
        && record.in_sync.contains(&me)
        && (has_lease || record.in_sync.len() == 1)
}

#[cfg(test)]
mod tests;
