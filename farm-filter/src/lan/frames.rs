//! The frames that the daemon itself sends.

use std::net::{IpAddr, Ipv6Addr};

use etherparse::icmpv6::NeighborAdvertisementHeader;
use etherparse::{ArpEthIpv4Packet, ArpOperation, EtherType, Icmpv6Type, PacketBuilder};

use crate::Mac;

/// IEEE 802 keeps this type for local experiments.
pub(crate) const SELF_TEST: EtherType = EtherType(0x88b5);
pub(crate) const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
pub(crate) const ALL_NODES_MAC: Mac = Mac([0x33, 0x33, 0, 0, 0, 1]);
/// Type and length of the option "target link-layer address".
const TARGET_MAC_OPTION: [u8; 2] = [2, 1];

/// `enum self_test_step` in `bpf/answer.h`.
#[derive(Clone, Copy)]
pub(crate) enum Step {
    AskReal = 1,
    AskVirtual,
    Answer,
}

pub(crate) fn ethernet(to: Mac, from: Mac, ether_type: EtherType, payload: &[u8]) -> Vec<u8> {
    [&to.0[..], &from.0, &ether_type.0.to_be_bytes(), payload].concat()
}

/// `struct self_test`.
pub(crate) fn self_test(virtual_mac: Mac, step: Step) -> Vec<u8> {
    [virtual_mac.to_word(), step as u64]
        .map(u64::to_le_bytes)
        .concat()
}

/// Tells all neighbours that `address` is at `advertised`. For IPv4 by a request and a reply, because some equipment accepts only one of them.
pub(crate) fn announcement(address: IpAddr, advertised: Mac, from: Mac) -> Vec<Vec<u8>> {
    match address {
        IpAddr::V4(v4) => {
            let frame = |operation, target_mac| {
                let arp = ArpEthIpv4Packet {
                    operation,
                    sender_mac: advertised.0,
                    sender_ipv4: v4.octets(),
                    target_mac,
                    target_ipv4: v4.octets(),
                };
                ethernet(Mac::BROADCAST, from, EtherType::ARP, &arp.to_bytes())
            };
            vec![
                frame(ArpOperation::REQUEST, [0; 6]),
                frame(ArpOperation::REPLY, Mac::BROADCAST.0),
            ]
        }
        IpAddr::V6(v6) => vec![ethernet(
            ALL_NODES_MAC,
            from,
            EtherType::IPV6,
            &advertisement(v6, advertised, None),
        )],
    }
}

/// The IPv6 packet of a neighbour advertisement, for the one who asked or else for all.
pub(crate) fn advertisement(
    address: Ipv6Addr,
    advertised: Mac,
    asker: Option<Ipv6Addr>,
) -> Vec<u8> {
    let header = NeighborAdvertisementHeader {
        router: false,
        solicited: asker.is_some(),
        r#override: true,
    };
    let body = [&address.octets()[..], &TARGET_MAC_OPTION, &advertised.0].concat();
    let mut packet = Vec::new();
    PacketBuilder::ipv6(address.octets(), asker.unwrap_or(ALL_NODES).octets(), 255)
        .icmpv6(Icmpv6Type::NeighborAdvertisement(header))
        .write(&mut packet, &body)
        .expect("a short packet fits into a vector");
    packet
}

/// The group to which neighbours send their questions for `address` (RFC 4291, 2.7.1).
pub(crate) fn solicited_node(address: Ipv6Addr) -> Ipv6Addr {
    let [.., high, low] = address.segments();
    Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00 | high, low)
}
