//! Announces to the neighbours on a LAN that an address is here now: gratuitous ARP, unsolicited neighbour advertisements.
//!
//! One lost frame would leave a client with the old server for minutes, so the announcement is repeated. Nothing here waits: the owner asks
//! when the next one is due and calls `send_due`.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use host_net::{PacketSocket, frames};

use super::addresses::Interface;

/// When the first announcements are sent, counted from the moment the address was added.
pub const ANNOUNCE_AT: [Duration; 5] = [
    Duration::ZERO,
    Duration::from_millis(100),
    Duration::from_millis(500),
    Duration::from_secs(2),
    Duration::from_secs(10),
];

/// The interval from then on. A router that has missed all of those may keep its old entry for hours.
pub const ANNOUNCE_EVERY: Duration = Duration::from_secs(10);

/// When an address is announced. Pure: the time since the start is an argument.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Schedule {
    next: Duration,
}

impl Schedule {
    /// The time since the start at which the next one is due.
    #[must_use]
    pub fn next(&self) -> Duration {
        self.next
    }

    /// True when an announcement is due now. Several missed ones count as one, because a repetition makes up for lost frames, not for lost
    /// time.
    pub fn take_due(&mut self, since_start: Duration) -> bool {
        let is_due = since_start >= self.next;
        if is_due {
            let early = ANNOUNCE_AT.into_iter().find(|at| *at > since_start);
            self.next = early.unwrap_or(since_start + ANNOUNCE_EVERY);
        }
        is_due
    }
}

/// Announces one address on one interface.
pub struct Announcer {
    socket: PacketSocket,
    frames: Vec<Vec<u8>>,
}

impl Announcer {
    /// Prepares the frames and the socket. `None` for an interface without hardware addresses (loopback, a tunnel), because no neighbour
    /// there keeps a table that could be stale.
    ///
    /// # Errors
    /// Those of opening a packet socket.
    pub fn new(interface: &Interface, address: IpAddr) -> io::Result<Option<Announcer>> {
        let Some(mac) = interface.mac else {
            return Ok(None);
        };
        Ok(Some(Announcer {
            socket: PacketSocket::open(interface.index, None)?,
            frames: frames::announcement(address, mac, mac),
        }))
    }

    /// Sends the announcement once, without waiting.
    ///
    /// # Errors
    /// The errors of sending: the interface is down, or its queue is full.
    pub fn send(&self) -> io::Result<()> {
        self.frames
            .iter()
            .try_for_each(|frame| self.socket.send(frame))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_repetition_is_sent_once_and_missed_ones_count_as_one() {
        let ms = Duration::from_millis;
        let mut schedule = Schedule::default();
        assert!(schedule.take_due(ms(0)));
        assert!(!schedule.take_due(ms(99)));
        assert_eq!(schedule.next(), ms(100));
        assert!(schedule.take_due(ms(100)));
        assert!(schedule.take_due(ms(3000)), "500 ms and 2 s at once");
        assert!(!schedule.take_due(ms(3001)));
        assert!(schedule.take_due(ms(10_000)));
        assert_eq!(schedule.next(), ms(20_000));
        assert!(schedule.take_due(ms(100_000)));
        assert_eq!(schedule.next(), ms(110_000));
    }
}
