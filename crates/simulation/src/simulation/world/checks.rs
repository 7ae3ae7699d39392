//! The checks that need a view of all members.

use super::World;
use crate::simulation::agent::Agent;
use crate::simulation::oracle::Broken;
use crate::simulation::outside::NAMES;
use crate::simulation::pair::Pair;
use crate::simulation::place::id;
use crate::simulation::precedence::check_precedence;

impl World {
    /// The first thing that a healed pair lacks to survive the death of either server.
    pub(super) fn missing_in_pair(&self) -> Option<&'static str> {
        if self.genesis.pair.is_none() || self.absent.is_some() {
            return None;
        }
        let (truth, arbiter) = (&self.out.oracle.truth, &self.out.arbiter);
        let Some(tiebreaker) = truth.tiebreaker() else {
            return Some("no tie-breaker is set");
        };
        let daemons = self.members.iter().flat_map(|member| &member.daemon);
        let keepings = daemons.flat_map(|daemon| &daemon.keeping);
        let ready = keepings.filter(|keeping| keeping.keeper.is_ready());
        let is_returned = truth.vote_holder().is_none()
            && arbiter.under_way == 0
            && arbiter.newest_record(tiebreaker) <= truth.third_vote.records_returned;
        let wishes = [
            (!self.out.oracle.is_split(), "the logs are apart"),
            (is_returned, "the third vote is not returned"),
            (self.out.now > arbiter.echoes_until, "a proposal is late"),
            (truth.former_voters.is_empty(), "former voters have a say"),
            (ready.count() == 2, "a server cannot take the third vote"),
        ];
        wishes
            .iter()
            .find(|(holds, _)| !holds)
            .map(|(_, what)| *what)
    }

    /// Checks P1, P2 and the newly committed entries at this moment.
    pub(super) fn check(&mut self) {
        self.out.oracle.check_quorum(&self.members);
        self.out.oracle.check_pair(&self.members);
        if self.genesis.pair == Some(Pair::Operator) {
            check_precedence(&self.members, &mut self.out);
        }
        if self.out.oracle.is_split() {
            return;
        }
        for module in 0..self.genesis.modules.len() {
            if let Some(broken) = self.broken_in(module) {
                self.out.oracle.report(broken);
            }
        }
    }

    fn broken_in(&self, module: usize) -> Option<Broken> {
        let name = &self.genesis.modules[module];
        let record = self.out.oracle.truth.modules.get(name)?;
        let acknowledged = &self.out.oracle.modules[module].acknowledged;
        let (mut granted, mut owners) = (0, 0);
        for member in self
            .members
            .iter()
            .filter(|member| !member.copies.is_empty())
        {
            let now = member.now(&self.out);
            let copy = &member.copies[module];
            let lost = |write, place: String| Broken::WriteLost {
                module: name.to_string(),
                write,
                place,
            };
            owners += usize::from(now < member.address_until[module]);
            let tenure = member
                .daemon
                .as_ref()
                .and_then(|daemon| daemon.agents.get(module))
                .and_then(Agent::tenure);
            if tenure.is_some_and(|tenure| tenure.gate.is_open(now)) {
                granted += 1;
                if let Some(write) = acknowledged.first_missing_in(&copy.memory) {
                    return Some(lost(
                        write,
                        format!("on {}, which serves", NAMES[member.place]),
                    ));
                }
            }
            if !record.in_sync.contains(&id(member.place)) || member.is_wiped {
                continue;
            }
            // Writes that were only received are lost with the run. The copy then does not count until the new run is announced (R16).
            let is_received = record.received_only.contains(&id(member.place));
            let counts = !is_received
                || (member.is_up()
                    && self
                        .out
                        .oracle
                        .truth
                        .knows_run(id(member.place), member.incarnation));
            let holds = if is_received {
                &copy.memory
            } else {
                &copy.disk
            };
            if let Some(write) = acknowledged.first_missing_in(holds).filter(|_| counts) {
                let place = format!("on {}, which is in sync", NAMES[member.place]);
                return Some(lost(write, place));
            }
        }
        let two = |what| Broken::Two {
            what,
            module: name.to_string(),
        };
        if granted > 1 {
            return Some(two("the right to serve"));
        }
        (owners > 1).then(|| two("the virtual address"))
    }
}
