//! The steps of a sequence, and the choice of the next one. No I/O and no clock.

use crate::lab::Tiebreaker;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use std::collections::BTreeSet;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::scenario) enum Server {
    S1,
    S2,
}

impl Server {
    pub(super) const BOTH: [Server; 2] = [Server::S1, Server::S2];

    pub(super) fn name(self) -> &'static str {
        crate::scenario::pairs::SERVERS[self as usize]
    }

    /// `name` is that of one of the two servers.
    pub(super) fn named(name: &str) -> Server {
        if name == Server::S1.name() {
            Server::S1
        } else {
            Server::S2
        }
    }

    pub(super) fn peer(self) -> Server {
        match self {
            Server::S1 => Server::S2,
            Server::S2 => Server::S1,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::scenario) enum Step {
    /// One synced row.
    Write(Server),
    /// This server stays off while its peer writes several rows.
    LongAbsence(Server),
    PowerCut(Server),
    /// Both servers lose power.
    Blackout,
    Shutdown(Server),
    /// Both servers shut down at the same time, with a slow stop script.
    UpsShutdown,
    Boot(Server),
    /// Cuts the links between the servers, also across boots. Both still reach the tie-breaker.
    Split,
    Heal,
    Takeover(Server),
    Apply(Server),
    /// The planned work that this seed draws.
    Work(u64),
    /// Stops the module, restores a backup on the last primary, optionally runs `apply`, and starts the module.
    Restore {
        apply_on: Option<Server>,
    },
    /// A switchover, unless this server is the primary.
    Promote(Server),
    SetTiebreaker(Option<Tiebreaker>),
    /// Fails unless this server starts serving.
    AwaitService(Server),
}

/// What the operator sees before a step.
#[derive(Debug)]
pub(super) struct Situation {
    pub(super) powered: BTreeSet<Server>,
    pub(super) serving: BTreeSet<Server>,
    pub(super) is_split: bool,
    pub(super) has_witness: bool,
}

impl Situation {
    /// Any step that is possible now. The weights favour long separations with writes on both sides.
    pub(super) fn choose(&self, random: &mut StdRng) -> Step {
        let is_connected = self.powered.len() == 2 && !self.is_split;
        let mut steps = Vec::new();
        let mut offer = |step, weight, is_possible| {
            if is_possible {
                steps.extend(std::iter::repeat_n(step, weight));
            }
        };
        offer(
            Step::Split,
            if is_connected { 8 } else { 3 },
            !self.is_split,
        );
        offer(Step::Heal, 2, self.is_split);
        offer(Step::Blackout, 1, self.powered.len() == 2);
        offer(Step::UpsShutdown, 3, is_connected);
        offer(Step::Restore { apply_on: None }, 1, is_connected);
        for server in Server::BOTH {
            let is_on = self.powered.contains(&server);
            let is_serving = self.serving.contains(&server);
            let is_replaced = !is_on && self.serving.contains(&server.peer());
            let may_take_over = is_on && !is_connected && !self.has_witness;
            let apply_on = Some(server);
            offer(Step::Write(server), 4, is_serving && !is_connected);
            offer(Step::LongAbsence(server), 3, is_replaced);
            offer(Step::PowerCut(server), 2, is_on);
            offer(Step::Shutdown(server), 2, is_on);
            offer(Step::Boot(server), 5, !is_on);
            offer(
                Step::Takeover(server),
                if is_serving { 1 } else { 10 },
                may_take_over,
            );
            offer(Step::Apply(server), 1, is_on);
            offer(Step::Restore { apply_on }, 1, is_connected);
        }
        *steps
            .choose(random)
            .expect("a split or its end is always possible")
    }

    /// A step towards a connected pair, or `None` when it is connected.
    pub(super) fn choose_repair(&self, random: &mut StdRng) -> Option<Step> {
        let off = Server::BOTH
            .into_iter()
            .filter(|server| !self.powered.contains(server));
        let mut steps: Vec<Step> = off.map(Step::Boot).collect();
        steps.extend(self.is_split.then_some(Step::Heal));
        steps.choose(random).copied()
    }
}
