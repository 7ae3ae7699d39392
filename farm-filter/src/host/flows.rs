//! The TCP connections on the farm's addresses, from the same socket table that the filter asks.

use std::io;

use host_net::SocketTable;

use crate::{BucketSet, GROUPS_MAX, Protocol, Rules};

/// One bit for each of ESTABLISHED, SYN_RECV, FIN_WAIT1, FIN_WAIT2, CLOSE_WAIT, LAST_ACK and CLOSING.
const STATES: u32 = 0b1011_0011_1010;
/// A closed socket in FIN_WAIT2 has this timer, and the filter sees it as TIME_WAIT.
const TIME_WAIT_TIMER: u8 = 3;

/// The TCP connections that this server holds under the rules: half-open ones too, but none in TIME_WAIT.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Flows {
    /// How many there are.
    pub count: u64,
    /// Their buckets, for each of the [`GROUPS_MAX`] groups.
    pub buckets: Vec<BucketSet>,
}

pub(crate) fn list(table: &SocketTable, rules: &Rules) -> io::Result<Flows> {
    let mut flows = Flows {
        count: 0,
        buckets: vec![BucketSet::default(); GROUPS_MAX],
    };
    // An IPv6 socket also holds IPv4 connections, so both families count for any address.
    for family in [libc::AF_INET, libc::AF_INET6] {
        table.list(family, STATES, |socket| {
            if socket.timer != TIME_WAIT_TIMER
                && let Some(place) = rules.place(socket.remote, socket.local, Protocol::Tcp)
            {
                flows.count += 1;
                flows.buckets[usize::from(place.group)].insert(place.bucket);
            }
        })?;
    }
    Ok(flows)
}
