//! How long a virtual address may outlive the right to it (R7, R8).
//!
//! The kernel drops an address about a second after its last renewal, whatever became of the daemon that added it. The voters may declare a
//! server dead 0.3 s after the end of its lease. So the daemon does not renew an address when too little of the lease is left. Where the
//! lease is so short that this rule would never allow a renewal, the server that takes over waits before it adds the address.
//!
//! The exact length of "about a second" depends on the lost machine. Its kernel has one timer for all addresses (`check_lifetime` in
//! net/ipv4/devinet.c, `addrconf_verify_rtnl` in net/ipv6/addrconf.c). The kernel delays a check that is due to the next whole second when
//! that is less than 0.25 s away: up to [`EXPIRY_ALONE`]. Each change of any address triggers a check at once, and the next one follows a
//! full second later, so an address that expires right after it stays until then: up to [`EXPIRY_MAX`]. These times allow for the first
//! delay only. The second one is rare, would slow down every takeover, and can be seen from outside: the kernel that still has the address
//! answers for it, and the new primary asks before it adds the address (`conflict.rs`).
//!
//! The two servers share this time, so both must calculate with the same length of the lease. The former primary uses the length that it
//! has applied, which may be out of date. So the new primary uses the shortest length that the former one can have known in its whole run
//! ([`Timing::shortest_of_server`]).

use std::time::Duration;

use consensus::liveness::Timing;
use consensus::state::{ClusterState, EventKind, MirrorRecord, ServerId, VACANT};

/// An address is gone this long after its last renewal when no other address of the machine is changed meanwhile.
pub const EXPIRY_ALONE: Duration = Duration::from_millis(1270);
/// An address is gone at the latest this long after its last renewal.
pub const EXPIRY_MAX: Duration = Duration::from_millis(2020);
/// A voter may declare a server dead this long after the end of its lease.
const DECLARED_AFTER_LEASE: Duration = Duration::from_millis(300);

/// The answer to "may this server go on holding the address?".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewal {
    /// Yes, for another lifetime (up to [`EXPIRY_ALONE`] from now).
    Renew,
    /// Not for another lifetime, but keep it for the rest of this one, because the right may be about to end.
    Skip,
    /// No, drop it at once.
    Drop,
}

impl From<bool> for Renewal {
    fn from(may_renew: bool) -> Renewal {
        if may_renew {
            Renewal::Renew
        } else {
            Renewal::Drop
        }
    }
}

/// The times that follow from the length of the lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AddressTimes {
    /// The address is renewed only when at least this much of the right is left.
    renew_left_min: Duration,
    /// The address may be added here only this long after a failover.
    after_failover: Duration,
}

impl AddressTimes {
    /// For a server whose leases last `lease`.
    pub fn of_lease(lease: Duration) -> AddressTimes {
        let needed = EXPIRY_ALONE - DECLARED_AFTER_LEASE;
        // Three quarters of a lease must be enough for a renewal, or the address would expire between two heartbeats. A lease has at least
        // six heartbeats, so that one of them may be lost.
        let renew_left_min = needed.min(lease * 3 / 4);
        AddressTimes {
            renew_left_min,
            after_failover: needed - renew_left_min,
        }
    }

    /// Decides whether an address may live for another second. A renewal outlives the daemon that made it, so the daemon makes none when
    /// too little of the right is left, and drops the address when there is no right.
    pub fn renewal(self, right_left: Option<Duration>) -> Renewal {
        match right_left {
            None => Renewal::Drop,
            Some(left) if left < self.renew_left_min => Renewal::Skip,
            Some(_) => Renewal::Renew,
        }
    }
}

/// How long `me`, which is primary now, waits before it adds the addresses of the module.
pub fn wait_before_adding(
    profile: Timing,
    state: &ClusterState,
    record: &MirrorRecord,
    me: ServerId,
) -> Duration {
    let Some(former) = lost_primary(state, record, me) else {
        return Duration::ZERO;
    };
    let shortest = profile.shortest_of_server(state, former).lease_ns;
    AddressTimes::of_lease(Duration::from_nanos(shortest)).after_failover
}

/// The former primary, when the last change of the role took the module from a server that counts as down, because nobody knows what that
/// server still does.
fn lost_primary(state: &ClusterState, record: &MirrorRecord, me: ServerId) -> Option<ServerId> {
    let cause = state
        .events
        .iter()
        .rfind(|event| event.id == record.last_cause);
    match cause.map(|event| &event.kind) {
        Some(
            EventKind::FailedOver { from, .. }
            | EventKind::PrimaryForced {
                from: Some(from), ..
            },
        ) => Some(from.id),
        // When the history does not reach back far enough, assume a lost primary: that costs only a moment.
        Some(EventKind::PrimaryForced { from: None, .. }) | None => {
            Some(record.peer_of(me).unwrap_or(VACANT))
        }
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use consensus::state::{Event, EventId, Incarnation, Member, MemberKind, Who};

    use super::*;
    use crate::story::record;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn no_renewal_outlives_the_right_by_more_than_the_voters_wait() {
        let times = AddressTimes::of_lease(ms(1500));
        assert_eq!(times.after_failover, Duration::ZERO);
        assert_eq!(times.renewal(None), Renewal::Drop);
        assert_eq!(times.renewal(Some(ms(0))), Renewal::Skip);
        assert_eq!(times.renewal(Some(ms(969))), Renewal::Skip);
        assert_eq!(times.renewal(Some(ms(970))), Renewal::Renew);
        assert_eq!(times.renewal(Some(Duration::MAX / 2)), Renewal::Renew);
    }

    /// Goal: last renewal, expiry, declaration and wait never overlap to give the address two owners. That holds for each profile, and for
    /// each length of the lease that the former owner can have used.
    #[test]
    fn the_former_address_is_gone_before_the_new_one_is_added() {
        let leases = [200, 500, 700, 1000, 1500, 10_000, 60_000].map(ms);
        for (position, lease) in leases.into_iter().enumerate() {
            let times = AddressTimes::of_lease(lease);
            assert!(
                times.renew_left_min < lease,
                "lease {lease:?} allows no renewal"
            );
            // Counted from the sending of the heartbeat that the lease rests on.
            let renewed_last = lease - times.renew_left_min;
            let gone = renewed_last + EXPIRY_ALONE;
            for shortest in &leases[..=position] {
                let wait = AddressTimes::of_lease(*shortest).after_failover;
                let added = lease + DECLARED_AFTER_LEASE + wait;
                assert!(
                    gone <= added,
                    "lease {lease:?}, shortest {shortest:?}: {gone:?} against {added:?}"
                );
            }
        }
    }

    const ME: ServerId = ServerId(1);
    const FORMER: ServerId = ServerId(2);

    fn member(id: ServerId) -> Member {
        Member {
            id,
            name: format!("s{}", id.0).parse().unwrap(),
            kind: MemberKind::Server,
            addresses: Vec::new(),
            certificate: [0; 32],
            incarnation: Incarnation(1),
            is_down: false,
        }
    }

    fn after(kind: EventKind) -> ClusterState {
        let mut state = ClusterState::default();
        for id in [ME, FORMER] {
            state.members.insert(id, member(id));
        }
        state.events.push_back(Event {
            id: EventId(0),
            entry: 1,
            at_unix_ms: 0,
            module: None,
            epoch: None,
            kind,
            author: String::new(),
            evidence: String::new(),
            cause: None,
        });
        state
    }

    /// Goal: the wait follows from the shortest lease that the former primary can have used, even when it is no member any more.
    #[test]
    fn whoever_takes_over_reckons_with_the_shortest_lease_of_the_former_run() {
        let wait = |state: &ClusterState, servers: [ServerId; 2]| {
            let mut record = record(7, Some(ME), &[ME]);
            record.servers = servers;
            wait_before_adding(Timing::default(), state, &record, ME)
        };
        let (from, to): (Who, Who) = (member(FORMER).who(), member(ME).who());
        let pair = [ME, FORMER];
        let mut failover = after(EventKind::FailedOver {
            from: from.clone(),
            to: to.clone(),
        });
        assert_eq!(wait(&failover, pair), ms(0));
        failover.shortest_hearts.insert(ME, 500);
        assert_eq!(wait(&failover, pair), ms(0), "its own length is no matter");
        failover.shortest_hearts.insert(FORMER, 1000);
        assert_eq!(wait(&failover, pair), ms(220));
        failover.shortest_hearts.insert(FORMER, 500);
        assert_eq!(wait(&failover, pair), ms(595));
        let planned = ClusterState {
            shortest_hearts: failover.shortest_hearts.clone(),
            ..after(EventKind::SwitchedOver { from, to })
        };
        assert_eq!(wait(&planned, pair), ms(0));
        failover.members.remove(&FORMER);
        failover.shortest_hearts.remove(&FORMER);
        assert_eq!(wait(&failover, [ME, VACANT]), ms(595));
        assert_eq!(wait(&failover, [ME, ServerId(4)]), ms(595));
    }
}
