//! The TCP connections on the farm's addresses, from the same socket table that the filter asks.

use std::io;
use std::net::SocketAddr;

use super::links::address_at;
use super::netlink::{Netlink, bytes_at};
use crate::{BucketSet, GROUPS_MAX, Protocol, Rules};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const INET_DIAG_SOCKID_BYTES: usize = 48;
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

pub(crate) fn list(diag: &Netlink, rules: &Rules) -> io::Result<Flows> {
    let mut flows = Flows {
        count: 0,
        buckets: vec![BucketSet::default(); GROUPS_MAX],
    };
    // An IPv6 socket also holds IPv4 connections, so both families count for any address.
    for family in [libc::AF_INET, libc::AF_INET6] {
        let header = [family as u8, libc::IPPROTO_TCP as u8, 0, 0];
        let request = [
            &header[..],
            &STATES.to_ne_bytes(),
            &[0; INET_DIAG_SOCKID_BYTES],
        ]
        .concat();
        diag.dump(SOCK_DIAG_BY_FAMILY, &request, |message| {
            if let Some((client, service)) = read_ends(message)
                && let Some(place) = rules.place(client, service, Protocol::Tcp)
            {
                flows.count += 1;
                flows.buckets[usize::from(place.group)].insert(place.bucket);
            }
        })?;
    }
    Ok(flows)
}

/// The remote and the local end in a `struct inet_diag_msg`.
fn read_ends(message: &[u8]) -> Option<(SocketAddr, SocketAddr)> {
    let [family, _state, timer] = bytes_at(message, 0)?;
    let end = |port_offset, address_offset| {
        let port = u16::from_be_bytes(bytes_at(message, port_offset)?);
        Some(SocketAddr::new(
            address_at(family, message, address_offset)?,
            port,
        ))
    };
    (timer != TIME_WAIT_TIMER).then_some((end(6, 24)?, end(4, 8)?))
}
