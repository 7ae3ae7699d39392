//! A healed pair gets a fault in one direction that lasts. Every module must acknowledge writes while it does (R20).

use super::{HEALED_WITHIN, World};
use crate::simulation::clock::{MS, SECOND};
use crate::simulation::faults::{Deed, Draft, EVERY_CHANNEL, Kind, Plan};
use crate::simulation::firewall::Filter;
use crate::simulation::member::Member;
use crate::simulation::message::Connection;
use crate::simulation::network::Link;
use crate::simulation::outside::Event;
use crate::simulation::pair::Pair;

/// Writes count only from this long after the fault began, when every earlier lease has expired and every other event is over.
const COUNTED_AFTER: u64 = 15 * SECOND;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum OneWay {
    Unused,
    /// The fault begins at this time, or as soon afterwards as no change of roles is under way.
    Due(u64),
    Lasting {
        since: u64,
        /// The writes that each module had acknowledged when the counting began.
        before: Option<Vec<usize>>,
    },
    Done,
}

impl World {
    /// False when this run has no such fault, or has had it. In most runs a stream breaks or a module moves at about the same time, so
    /// that the fault meets every state of a mirror, and new connections are needed.
    pub(super) fn begin_one_way_fault(&mut self) -> bool {
        if self.genesis.pair != Some(Pair::OneWay) || self.one_way != OneWay::Unused {
            return false;
        }
        let (now, lans) = (self.out.now, self.out.network.lans);
        let (random, mut plan) = (&mut self.out.random, Plan::default());
        let at = now + random.between(0, 3000) * MS;
        let draft = Draft {
            at,
            until: at + 2 * SECOND,
            places: 2,
            modules: self.genesis.modules.len(),
            lans,
        };
        let kinds = [
            None,
            Some(Kind::Swap),
            Some(Kind::CutMirror),
            Some(Kind::CutMirror),
        ];
        let kind = random.pick(&kinds);
        if let Some(kind) = kind {
            draft.add(kind, random, &mut plan);
        }
        self.one_way = OneWay::Due(now + random.between(0, 5000) * MS);
        for (at, deed) in plan.deeds {
            self.out.schedule(at, Event::Deed(deed));
        }
        (self.healing_from, self.well_since) = (None, None);
        true
    }

    /// Starts the fault, and ends it when every module has acknowledged a write under it.
    pub(super) fn continue_one_way_fault(&mut self) {
        let now = self.out.now;
        match self.one_way.clone() {
            OneWay::Due(at) if now >= at && self.has_settled_log() => {
                self.break_one_way();
                self.one_way = OneWay::Lasting {
                    since: now,
                    before: None,
                };
            }
            OneWay::Lasting { since, before } if now - since >= COUNTED_AFTER => {
                let modules = self.out.oracle.modules.iter();
                let counts =
                    Vec::from_iter(modules.map(|module| module.acknowledged.iter().count()));
                let before = before.unwrap_or_else(|| counts.clone());
                if counts
                    .iter()
                    .zip(&before)
                    .all(|(count, before)| count > before)
                {
                    self.one_way = OneWay::Done;
                    return self.heal();
                }
                if now - since > HEALED_WITHIN {
                    self.report_not_served("a module is down under a one-way fault", now - since);
                }
                let before = Some(before);
                self.one_way = OneWay::Lasting { since, before };
            }
            OneWay::Unused | OneWay::Due(_) | OneWay::Lasting { .. } | OneWay::Done => {}
        }
    }

    /// True when both servers have applied the whole log, and no addition is open. A fault in the middle of such a change is an exception
    /// in the guarantees.
    fn has_settled_log(&self) -> bool {
        let truth = &self.out.oracle.truth;
        let is_settled = |member: &Member| {
            let mut copies = member.copies.iter().zip(&self.genesis.modules);
            let is_adding =
                copies.any(|(copy, name)| copy.addition >= Some(truth.modules[name].epoch));
            let mut daemons = member.daemon.iter();
            !is_adding && daemons.any(|daemon| daemon.applied == daemon.raft.log.len())
        };
        self.members.iter().all(is_settled)
    }

    fn break_one_way(&mut self) {
        let out = &mut self.out;
        let place = out.random.pick(&[0, 1]);
        let filter = out
            .random
            .pick(&[None, Some(Filter::Port), Some(Filter::NewConnections)]);
        // A daemon opens this connection only for its first proposal.
        if out.random.chance(50) {
            out.network
                .firewalls
                .close(1 - place, Connection::Proposals);
        }
        let incoming = |lan| Link {
            from: 1 - place,
            to: place,
            lan,
        };
        let deed = match filter {
            Some(_) => Deed::Firewall { place, filter },
            None => Deed::Cut {
                links: (0..out.network.lans).map(incoming).collect(),
                channels: EVERY_CHANNEL.to_vec(),
            },
        };
        self.perform(deed);
    }
}
