//! Static neighbour entries for the other server of a module (`permanent_arp`).
//!
//! Only an entry that the kernel has learnt is made static. It carries our mark, so that the entries of an operator stay as they are.

use std::io;
use std::net::IpAddr;

use host_net::{NLM_F_REPLACE, Netlink};
use netlink_packet_route::RouteNetlinkMessage::{DelNeighbour, GetNeighbour, NewNeighbour};
use netlink_packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourMessage, NeighbourState,
};

use super::routes::PROTOCOL;

const MARK: NeighbourAttribute = NeighbourAttribute::Protocol(PROTOCOL);

/// Makes the entries of `pinned` static, and removes our other ones where `is_released` says so.
pub fn pin_neighbours(pinned: &[IpAddr], is_released: impl Fn(&IpAddr) -> bool) -> io::Result<()> {
    let netlink = Netlink::open()?;
    for answer in netlink.dump(GetNeighbour(NeighbourMessage::default()))? {
        let NewNeighbour(mut entry) = answer else {
            continue;
        };
        let Some(ip) = destination(&entry) else {
            continue;
        };
        let is_ours =
            entry.header.state == NeighbourState::Permanent && entry.attributes.contains(&MARK);
        entry.attributes.retain(|each| {
            matches!(
                each,
                NeighbourAttribute::Destination(_) | NeighbourAttribute::LinkLayerAddress(_)
            )
        });
        if pinned.contains(&ip) && entry.header.state == NeighbourState::Reachable {
            entry.header.state = NeighbourState::Permanent;
            entry.attributes.push(MARK);
            netlink.change(NewNeighbour(entry), NLM_F_REPLACE)?;
        } else if is_ours && !pinned.contains(&ip) && is_released(&ip) {
            match netlink.change(DelNeighbour(entry), 0) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                // Another module may have been faster.
                Ok(()) | Err(_) => {}
            }
        }
    }
    Ok(())
}

pub(super) fn destination(entry: &NeighbourMessage) -> Option<IpAddr> {
    entry.attributes.iter().find_map(|each| match each {
        NeighbourAttribute::Destination(NeighbourAddress::Inet(ip)) => Some((*ip).into()),
        NeighbourAttribute::Destination(NeighbourAddress::Inet6(ip)) => Some((*ip).into()),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::{cable, ip};
    use super::*;
    use crate::test_network::{in_own_network, output, run};

    #[test]
    #[ignore = "needs root and network namespaces"]
    fn learnt_entries_are_pinned_and_those_of_an_operator_stay() {
        in_own_network(|| {
            cable();
            let entries = [
                ("10.77.0.2", "reachable"),
                ("fd77::2", "reachable"),
                ("10.77.0.3", "permanent"),
            ];
            for (address, state) in entries {
                run(&format!(
                    "ip neigh add {address} lladdr 02:00:00:00:00:02 dev here nud {state}"
                ));
            }
            let found = || {
                entries.map(|(address, _)| {
                    output(&format!("ip neigh show {address}")).contains("PERMANENT")
                })
            };
            pin_neighbours(&entries.map(|(address, _)| ip(address)), |_| true).unwrap();
            assert_eq!(found(), [true; 3]);
            pin_neighbours(&[], IpAddr::is_ipv4).unwrap();
            assert_eq!(found(), [false, true, true]);
        });
    }
}
