//! The firewalls of a pair. Unlike a cut link, they distinguish who opened a connection, and when.

use super::clock::SECOND;
use super::message::{Connection, Message, Place};

/// As in `consensus/src/raft/dial.rs`.
const FAILURE_GAP: u64 = 3 * SECOND;

/// What a server drops. Its own calls and their responses pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Filter {
    /// Everything for its port.
    Port,
    /// New connections to its port.
    NewConnections,
}

#[derive(Debug, Default)]
pub(super) struct Firewalls {
    pub(super) filters: [Option<Filter>; 2],
    /// For each caller, whether each of its connections is open.
    open: [[bool; 3]; 2],
    /// For each caller, the first and the last of its consecutive failures to connect for Raft or a proposal.
    failures: [Option<(u64, u64)>; 2],
}

impl Firewalls {
    /// True when the message passes. A call opens its connection if it can.
    pub(super) fn passes(&mut self, from: Place, to: Place, message: &Message, now: u64) -> bool {
        if from.max(to) >= self.filters.len() {
            return true;
        }
        let is_response = message.is_answer();
        let (caller, callee) = if is_response { (to, from) } else { (from, to) };
        let filter = self.filters[callee];
        let slot = match message.connection() {
            Connection::New => return filter.is_none(),
            Connection::Stream => return filter != Some(Filter::Port),
            kept @ (Connection::Beats | Connection::Raft | Connection::Proposals) => kept as usize,
        };
        let is_open = &mut self.open[caller][slot];
        *is_open = filter.is_none() || *is_open && filter == Some(Filter::NewConnections);
        let failures = &mut self.failures[caller];
        if filter.is_none() {
            *failures = None;
        } else if !*is_open && !is_response && slot != Connection::Beats as usize {
            let earlier = failures.filter(|(_, last)| now - last <= FAILURE_GAP);
            *failures = Some((earlier.map_or(now, |(first, _)| first), now));
        }
        *is_open
    }

    pub(super) fn close(&mut self, caller: Place, connection: Connection) {
        self.open[caller][connection as usize] = false;
    }

    /// A daemon has exited, so no connection between the servers remains.
    pub(super) fn close_all(&mut self) {
        (self.open, self.failures) = Default::default();
    }

    /// For how long `caller` has been failing to connect.
    pub(super) fn failing_for(&self, caller: Place, now: u64) -> u64 {
        let current = self.failures[caller].filter(|(_, last)| now - last <= FAILURE_GAP);
        current.map_or(0, |(first, last)| last - first)
    }
}
