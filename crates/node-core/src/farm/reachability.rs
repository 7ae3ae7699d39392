//! Decides whether the firewall of a farm server keeps the clients from it, so that it must not take any.
//!
//! The servers probe the ports of the service at each other's own addresses. A failed probe alone proves nothing, because a firewall may
//! admit only clients. So a server gives its buckets up only to servers that pass the probe which it fails.

use std::collections::{BTreeMap, BTreeSet};

use consensus::state::{FarmRecord, ServerId};
use module::{Configuration, Probe, Protocol};

/// Looks in a row, a second or more apart, in which a server must fail. Meanwhile the others probe it again, so one lost probe, or an
/// application that opens its port late, moves no clients.
const FAILED_LOOKS_MIN: u32 = 5;

/// How a server answers on the worst of the ports.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Answer {
    /// Not at all, or with "prohibited".
    Silent,
    /// A firewall rejects the connection, or the application listens at the virtual address alone.
    Refuses,
    /// It accepts the connection.
    Accepts,
}

/// What one server knows of the probes.
#[derive(Clone, Default, Debug)]
pub struct Reach {
    /// The answers to its own probes. Its answer to itself passes no firewall, so that is how a server of this farm answers at best.
    pub found: BTreeMap<ServerId, Answer>,
    /// Its answers to the probes of the others.
    pub given: Vec<Answer>,
    failed_looks: u32,
}

impl Reach {
    /// Counts a look at what the others have found of `me`.
    pub fn on_looked(&mut self, me: ServerId) {
        self.failed_looks = match self.is_unreached(me) {
            true => self.failed_looks.saturating_add(1),
            false => 0,
        };
    }

    /// The other servers that pass the probe of `me`.
    pub fn passing(&self, me: ServerId) -> impl Iterator<Item = ServerId> {
        let best = self.found.get(&me).copied();
        let best = best.filter(|best| *best != Answer::Silent);
        let passes = move |server: ServerId, answer: Answer| {
            server != me && best.is_some_and(|best| answer >= best)
        };
        let found = self.found.iter();
        found.filter_map(move |(server, answer)| passes(*server, *answer).then_some(*server))
    }

    /// True when others have probed `me`, and none of them got through.
    pub fn is_unreached(&self, me: ServerId) -> bool {
        let best_given = self.given.iter().max();
        best_given.is_some_and(|given| Some(given) < self.found.get(&me))
    }

    /// True when `me` must take no clients. Each of its groups then has a server that passes and takes clients.
    pub fn is_blocked(&self, farm: &FarmRecord, me: ServerId) -> bool {
        let heirs = self.passing(me).filter_map(|server| farm.next.get(&server));
        let heirs: Vec<_> = heirs.collect();
        let has_heir = |(group, power): (usize, &u32)| {
            *power == 0 || heirs.iter().any(|heir| heir.powers.get(group) > Some(&0))
        };
        let own = farm.servers.get(&me);
        self.failed_looks >= FAILED_LOOKS_MIN
            && own.is_some_and(|own| own.share.powers.iter().enumerate().all(has_heir))
    }
}

/// The TCP ports of the service: those of the rules, and those that checkers look for at a virtual address.
pub fn ports_of(configuration: &Configuration) -> BTreeSet<u16> {
    let groups = configuration.balancing.iter().flat_map(|each| &each.groups);
    let rules = groups.flat_map(|group| &group.rules);
    let of_rules = rules.filter_map(|rule| rule.port.filter(|_| rule.protocol == Protocol::Tcp));
    let addresses = configuration.addresses();
    let checkers = configuration.watching.checkers.iter();
    let of_checkers = checkers.filter_map(|checker| {
        let Probe::Tcp { host, port, .. } = &checker.probe else {
            return None;
        };
        addresses.contains(&host.parse().ok()?).then_some(*port)
    });
    of_rules.chain(of_checkers).collect()
}

#[cfg(test)]
mod tests {
    use super::Answer::{Accepts, Refuses, Silent};
    use super::*;
    use crate::farm::table::tests::{SERVERS, serving};

    /// `found` begins with the answer of the first server to itself.
    fn is_blocked(farm: &FarmRecord, found: [Answer; 3], given: &[Answer]) -> bool {
        let mut reach = Reach {
            found: SERVERS.into_iter().zip(found).collect(),
            given: given.to_vec(),
            failed_looks: 0,
        };
        for _ in 0..FAILED_LOOKS_MIN {
            assert!(!reach.is_blocked(farm, SERVERS[0]), "blocked too early");
            reach.on_looked(SERVERS[0]);
        }
        reach.is_blocked(farm, SERVERS[0])
    }

    #[test]
    fn regression_only_a_server_that_fails_where_another_passes_is_blocked() {
        let farm = serving();
        let table: [(_, _, &[Answer], _); 9] = [
            ("drops", [Accepts; 3], &[Silent, Silent], true),
            ("rejects", [Accepts; 3], &[Refuses, Refuses], true),
            ("two drop", [Accepts, Silent, Accepts], &[Silent], true),
            ("virtual address alone", [Refuses; 3], &[Refuses], false),
            ("the same, and drops", [Refuses; 3], &[Silent], true),
            ("only clients", [Accepts, Silent, Silent], &[Silent], false),
            ("one gets through", [Accepts; 3], &[Silent, Accepts], false),
            ("nobody has probed", [Accepts; 3], &[], false),
            ("overloaded", [Silent, Accepts, Accepts], &[Silent], false),
        ];
        for (story, found, given, expected) in table {
            assert_eq!(is_blocked(&farm, found, given), expected, "{story}");
        }
    }

    #[test]
    fn no_group_loses_its_last_server() {
        let mut farm = serving();
        farm.next.remove(&SERVERS[1]);
        assert!(is_blocked(&farm, [Accepts; 3], &[Silent]));
        assert!(!is_blocked(&farm, [Accepts, Accepts, Silent], &[Silent]));
        farm.next.get_mut(&SERVERS[2]).unwrap().powers = vec![0];
        assert!(!is_blocked(&farm, [Accepts; 3], &[Silent]));
    }
}
