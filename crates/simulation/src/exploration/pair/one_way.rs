//! Faults that last and work in one direction, and the states from which the module can never be served under them.

use super::parts::Parts;
use super::steps::{Moment, id};

/// What does not reach a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Loss {
    /// Any packet of the other server. Its own calls still arrive, but get no response.
    Packets,
    /// Any call of the other server.
    Calls,
    /// New connections of the other server, which has only that of its heartbeats open.
    NewConnections,
}

/// A lasting fault at one server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Fault {
    pub(super) server: usize,
    pub(super) loss: Loss,
}

impl Fault {
    pub(super) fn all() -> impl Iterator<Item = Fault> {
        let losses = [Loss::Packets, Loss::Calls, Loss::NewConnections].into_iter();
        losses.flat_map(|loss| [0, 1].map(|server| Fault { server, loss }))
    }

    /// The first line of a trace.
    pub(super) fn describe(self) -> String {
        let lost = match self.loss {
            Loss::Packets => "packet",
            Loss::Calls => "call",
            Loss::NewConnections => "new connection",
        };
        format!("{} receives no {lost}", ["a", "b"][self.server])
    }
}

impl Moment {
    /// True when the entries and proposals of `caller` arrive.
    pub(super) fn delivers(&self, caller: usize) -> bool {
        self.fault.is_none_or(|fault| fault.server == caller)
    }

    /// True when they also get a response.
    pub(super) fn connects(&self, caller: usize) -> bool {
        self.fault
            .is_none_or(|fault| fault.server == caller && fault.loss != Loss::Packets)
    }

    /// True when `caller` can use only the connection of its heartbeats.
    pub(super) fn has_only_heartbeats(&self, caller: usize) -> bool {
        self.fault
            .is_some_and(|fault| fault.server != caller && fault.loss == Loss::NewConnections)
    }

    pub(super) fn delivers_heartbeats(&self, caller: usize) -> bool {
        self.delivers(caller) || self.has_only_heartbeats(caller)
    }

    pub(super) fn answers_heartbeats(&self, caller: usize) -> bool {
        self.connects(caller) || self.has_only_heartbeats(caller)
    }

    /// True when a primary can acknowledge writes: alone, or with a stream and grants.
    fn is_served(&self, parts: &Parts) -> bool {
        (0..2).any(|server| {
            let state = &parts.logs[parts.run(self.servers[server].run).applied].state;
            let has_peer = self.connects(server) && !self.servers[1 - server].has_declared;
            let mut records = state.modules.values();
            records.any(|record| {
                record.primary == Some(id(server)) && (record.in_sync.len() == 1 || has_peer)
            })
        })
    }
}

/// The first of all `moments` from which no way leads to a served module. Each edge has the numbers of a moment and of one that follows.
pub(super) fn first_dead_end<'a>(
    parts: &Parts,
    moments: impl Iterator<Item = &'a Moment>,
    edges: &[(usize, usize)],
) -> Option<usize> {
    let mut recovers: Vec<bool> = moments.map(|moment| moment.is_served(parts)).collect();
    let mut has_grown = true;
    while std::mem::take(&mut has_grown) {
        for &(from, to) in edges.iter().rev() {
            has_grown |= recovers[to] && !std::mem::replace(&mut recovers[from], true);
        }
    }
    recovers.iter().position(|recovers| !recovers)
}
