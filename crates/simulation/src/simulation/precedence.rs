//! Judges which side wins a split (R22), by the writes that the copies really have.

use consensus::liveness::Lineage;

use super::clock::SECOND;
use super::member::Member;
use super::operator::LONG_ABSENCE;
use super::oracle::Broken;
use super::outside::Outside;

/// A server must have stopped this long after it has read a newer takeover.
const STOPS_WITHIN: u64 = 3 * SECOND;

/// What the oracle has seen of one server.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Observed {
    /// It has acknowledged a write alone since all copies were in sync.
    pub(super) has_written: bool,
    /// The newest lineage that this run has read in the store, and when it first did.
    pub(super) read: (Lineage, u64),
    /// When this run started. `None` once an operator has chosen it.
    pub(super) booted_at: Option<u64>,
    /// It has just yielded, and whether it was serving then.
    pub(super) yielded: Option<bool>,
}

impl Member {
    pub(super) fn serves(&self, out: &Outside) -> bool {
        let mut agents = self.daemon.iter().flat_map(|daemon| &daemon.agents);
        agents.any(|agent| agent.serves(self.now(out)))
    }
}

pub(super) fn check_precedence(members: &[Member], out: &mut Outside) {
    for member in members {
        if let Some(broken) = violation(member, &members[1 - member.place], out) {
            out.oracle.report(Broken::Precedence(broken));
        }
    }
}

fn violation(member: &Member, peer: &Member, out: &mut Outside) -> Option<&'static str> {
    let mut records = member.daemon.as_ref()?.state.modules.values();
    let own = &mut out.oracle.observed[member.place];
    own.has_written &= !(member.is_fresh() && records.all(|record| record.in_sync.len() == 2));
    let ((lineage, read_at), yielded) = (own.read, own.yielded.take());
    let is_overdue = lineage > member.durable.note.lineage && out.now - read_at > STOPS_WITHIN;
    if is_overdue && member.serves(out) {
        return Some("a server serves although it has read a newer takeover");
    }
    let was_serving = yielded?;
    let is_ahead = out.oracle.modules.iter().enumerate().any(|(module, data)| {
        let has = |server: &Member, write| server.copies[module].memory.contains(write);
        let mut writes = data.acknowledged.iter();
        writes.any(|write| has(member, write) && !has(peer, write))
    });
    if !is_ahead || !out.oracle.observed[member.place].has_written {
        return None;
    }
    let winner = out.oracle.observed[peer.place];
    // After a long absence the booting server may be the one that has been serving.
    let is_booting =
        out.now < LONG_ABSENCE && winner.booted_at.is_some_and(|at| out.now - at < SECOND);
    match winner.has_written {
        false => Some("the only side that has written loses"),
        true if was_serving && is_booting => Some("a booting server displaces one that serves"),
        true => None,
    }
}
