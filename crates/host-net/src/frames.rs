//! Builds and reads the Ethernet frames that move an address: ARP and IPv6 neighbour discovery.
//!
//! Pure: bytes in, bytes out.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use etherparse::icmpv6::NeighborAdvertisementHeader;
use etherparse::{
    ArpEthIpv4Packet, ArpOperation, EtherType, Icmpv6Slice, Icmpv6Type, NetSlice, PacketBuilder,
    SlicedPacket, TransportSlice,
};
use socket2::SockFilter;

use crate::Mac;

/// The hardware address of the group of all IPv6 nodes.
pub const ALL_NODES_MAC: Mac = Mac([0x33, 0x33, 0, 0, 0, 1]);
const ZERO: Mac = Mac([0; 6]);
/// Machines accept neighbour discovery only when it was not routed (RFC 4861, 7.1).
const HOP_LIMIT: u8 = 255;
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
const OPTION_SOURCE_LINK_LAYER: u8 = 1;
const OPTION_TARGET_LINK_LAYER: u8 = 2;

/// A frame around `payload`.
pub fn ethernet(to: Mac, from: Mac, ether_type: EtherType, payload: &[u8]) -> Vec<u8> {
    [&to.0[..], &from.0, &ether_type.0.to_be_bytes(), payload].concat()
}

/// The frames in which `from` makes neighbours replace their entry for `address` by `advertised`.
///
/// IPv4: an ARP request and an ARP reply, because some equipment accepts only one of the two. IPv6: one unsolicited neighbour advertisement
/// with the override flag.
pub fn announcement(address: IpAddr, advertised: Mac, from: Mac) -> Vec<Vec<u8>> {
    match address {
        IpAddr::V4(ip) => {
            let sender = (advertised, ip);
            vec![
                arp(from, ArpOperation::REQUEST, sender, (ZERO, ip)),
                arp(from, ArpOperation::REPLY, sender, (Mac::BROADCAST, ip)),
            ]
        }
        IpAddr::V6(ip) => {
            let packet = advertisement(ip, advertised, None);
            vec![ethernet(ALL_NODES_MAC, from, EtherType::IPV6, &packet)]
        }
    }
}

/// The frame that asks whether another machine has `address`, without claiming it (RFC 5227; for IPv6 the solicitation of duplicate address
/// detection, RFC 4862).
pub fn probe(address: IpAddr, mac: Mac) -> Vec<u8> {
    question(address, mac, None)
}

/// The frame that asks who has `address`; only the asker gets the answer. For IPv6 the asker needs an address of its own for that. The
/// answer to a [`probe`] goes to all neighbours, who would believe it, so do not use one for an address that is here.
pub fn question(address: IpAddr, mac: Mac, asker: Option<Ipv6Addr>) -> Vec<u8> {
    match address {
        IpAddr::V4(ip) => {
            let sender = (mac, Ipv4Addr::UNSPECIFIED);
            arp(mac, ArpOperation::REQUEST, sender, (ZERO, ip))
        }
        IpAddr::V6(ip) => solicitation(ip, mac, asker),
    }
}

/// The machine that claims `address` in this frame: the sender of an ARP packet from it, or of a neighbour advertisement for it. `None` for
/// anything else, including invalid frames.
pub fn claim(frame: &[u8], address: IpAddr) -> Option<Mac> {
    let packet = SlicedPacket::from_ethernet(frame).ok()?;
    match (address, packet.net?) {
        (IpAddr::V4(ip), NetSlice::Arp(arp)) => {
            let claimed = arp.sender_protocol_addr() == ip.octets();
            claimed.then(|| arp.sender_hw_addr().try_into().ok().map(Mac))?
        }
        (IpAddr::V6(ip), NetSlice::Ipv6(_)) => {
            let TransportSlice::Icmpv6(message) = packet.transport? else {
                return None;
            };
            advertised_by(&message, ip, frame)
        }
        (IpAddr::V4(_), NetSlice::Ipv4(_) | NetSlice::Ipv6(_))
        | (IpAddr::V6(_), NetSlice::Ipv4(_) | NetSlice::Arp(_)) => None,
    }
}

/// True when a machine asks in this frame whether `address` is free, as [`probe`] does. That machine is about to take the address, or has
/// just removed it.
pub fn is_probe(frame: &[u8], address: IpAddr) -> bool {
    let Ok(packet) = SlicedPacket::from_ethernet(frame) else {
        return false;
    };
    match (address, packet.net) {
        (IpAddr::V4(ip), Some(NetSlice::Arp(arp))) => {
            arp.sender_protocol_addr() == Ipv4Addr::UNSPECIFIED.octets()
                && arp.target_protocol_addr() == ip.octets()
        }
        (IpAddr::V6(ip), Some(NetSlice::Ipv6(header))) => {
            let Some(TransportSlice::Icmpv6(message)) = packet.transport else {
                return false;
            };
            header.header().source_addr() == Ipv6Addr::UNSPECIFIED
                && matches!(message.icmp_type(), Icmpv6Type::NeighborSolicitation)
                && message.payload().get(..16) == Some(&ip.octets())
        }
        (_, Some(NetSlice::Ipv4(_) | NetSlice::Ipv6(_) | NetSlice::Arp(_)) | None) => false,
    }
}

/// The sender of an advertisement for `ip`: from its option when it has one, else from the frame's source.
fn advertised_by(message: &Icmpv6Slice<'_>, ip: Ipv6Addr, frame: &[u8]) -> Option<Mac> {
    if !matches!(message.icmp_type(), Icmpv6Type::NeighborAdvertisement(_)) {
        return None;
    }
    let body = message.payload();
    if body.get(..16)? != ip.octets() {
        return None;
    }
    let from_option = match body.get(16..24) {
        Some([OPTION_TARGET_LINK_LAYER, 1, mac @ ..]) => mac.try_into().ok().map(Mac),
        Some(_) | None => None,
    };
    from_option.or_else(|| frame.get(6..12)?.try_into().ok().map(Mac))
}

fn arp(
    from: Mac,
    operation: ArpOperation,
    sender: (Mac, Ipv4Addr),
    target: (Mac, Ipv4Addr),
) -> Vec<u8> {
    let packet = ArpEthIpv4Packet {
        operation,
        sender_mac: sender.0.0,
        sender_ipv4: sender.1.octets(),
        target_mac: target.0.0,
        target_ipv4: target.1.octets(),
    };
    ethernet(Mac::BROADCAST, from, EtherType::ARP, &packet.to_bytes())
}

/// The IPv6 packet of a neighbour advertisement, for the one who asked or else for all.
pub fn advertisement(ip: Ipv6Addr, advertised: Mac, asker: Option<Ipv6Addr>) -> Vec<u8> {
    let kind = Icmpv6Type::NeighborAdvertisement(NeighborAdvertisementHeader {
        router: false,
        solicited: asker.is_some(),
        r#override: true,
    });
    let option = [OPTION_TARGET_LINK_LAYER, 1];
    let body = [&ip.octets()[..], &option, &advertised.0].concat();
    icmpv6(ip, asker.unwrap_or(ALL_NODES), kind, &body)
}

fn solicitation(ip: Ipv6Addr, mac: Mac, asker: Option<Ipv6Addr>) -> Vec<u8> {
    let mut body = ip.octets().to_vec();
    if asker.is_some() {
        body.extend([OPTION_SOURCE_LINK_LAYER, 1]);
        body.extend(mac.0);
    }
    let (from, group) = (asker.unwrap_or(Ipv6Addr::UNSPECIFIED), solicited_node(ip));
    let packet = icmpv6(from, group, Icmpv6Type::NeighborSolicitation, &body);
    let [.., a, b, c, d] = group.octets();
    ethernet(Mac([0x33, 0x33, a, b, c, d]), mac, EtherType::IPV6, &packet)
}

fn icmpv6(from: Ipv6Addr, to: Ipv6Addr, kind: Icmpv6Type, body: &[u8]) -> Vec<u8> {
    let mut packet = Vec::new();
    PacketBuilder::ipv6(from.octets(), to.octets(), HOP_LIMIT)
        .icmpv6(kind)
        .write(&mut packet, body)
        .expect("a short packet fits into a vector");
    packet
}

/// The multicast group that every owner of `ip` listens to (RFC 4291, 2.7.1).
pub fn solicited_node(ip: Ipv6Addr) -> Ipv6Addr {
    let [.., high, low] = ip.segments();
    Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00 | high, low)
}

/// The Ethernet type of frames that may claim `address`.
pub fn claim_ether_type(address: IpAddr) -> EtherType {
    match address {
        IpAddr::V4(_) => EtherType::ARP,
        IpAddr::V6(_) => EtherType::IPV6,
    }
}

/// A filter for the kernel that passes only frames that may be a [`claim`] of `address` or a [probe](is_probe) for it. Without it, a server
/// that uses IPv6 would copy its whole traffic to the listening thread. Offsets count from the Ethernet header.
pub fn filter(address: IpAddr) -> Vec<SockFilter> {
    match address {
        IpAddr::V4(ip) => vec![
            load(libc::BPF_W, ARP_SENDER),
            jump_if(ip.to_bits(), 3, 0),
            jump_if(0, 0, 3),
            load(libc::BPF_W, ARP_TARGET),
            jump_if(ip.to_bits(), 0, 1),
            answer(u32::MAX),
            answer(0),
        ],
        IpAddr::V6(ip) => {
            let [.., high, low] = ip.segments();
            vec![
                load(libc::BPF_B, IPV6_NEXT_HEADER),
                jump_if(ICMPV6, 0, 6),
                load(libc::BPF_B, ICMPV6_TYPE),
                jump_if(NEIGHBOUR_ADVERTISEMENT, 1, 0),
                jump_if(NEIGHBOUR_SOLICITATION, 0, 3),
                load(libc::BPF_W, ICMPV6_TARGET_END),
                jump_if(u32::from(high) << 16 | u32::from(low), 0, 1),
                answer(u32::MAX),
                answer(0),
            ]
        }
    }
}

const ARP_SENDER: u32 = 28;
const ARP_TARGET: u32 = 38;
const IPV6_NEXT_HEADER: u32 = 20;
const ICMPV6: u32 = 58;
const ICMPV6_TYPE: u32 = 54;
const NEIGHBOUR_SOLICITATION: u32 = 135;
const NEIGHBOUR_ADVERTISEMENT: u32 = 136;
/// The last four of the sixteen bytes of the target address.
const ICMPV6_TARGET_END: u32 = 74;

fn load(size: u32, offset: u32) -> SockFilter {
    step(libc::BPF_LD | size | libc::BPF_ABS, 0, 0, offset)
}

/// Skips `over_if_so` steps when the value loaded last is this one, else `over_if_not`.
fn jump_if(value: u32, over_if_so: u8, over_if_not: u8) -> SockFilter {
    let code = libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K;
    step(code, over_if_so, over_if_not, value)
}

/// Ends the filter and passes this many bytes of the frame.
fn answer(bytes: u32) -> SockFilter {
    step(libc::BPF_RET | libc::BPF_K, 0, 0, bytes)
}

fn step(code: u32, over_if_so: u8, over_if_not: u8, value: u32) -> SockFilter {
    let code = u16::try_from(code).expect("codes of filters have 16 bits");
    SockFilter::new(code, over_if_so, over_if_not, value)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINE: Mac = Mac([2, 0, 0, 0, 0, 1]);
    const OTHER: Mac = Mac([2, 0, 0, 0, 0, 2]);

    fn addresses() -> [IpAddr; 2] {
        ["10.9.8.7".parse().unwrap(), "fd00::1:2:3".parse().unwrap()]
    }

    #[test]
    fn an_announcement_claims_the_address_for_the_advertised_mac() {
        for address in addresses() {
            for frame in announcement(address, OTHER, MINE) {
                assert_eq!(frame[6..12], MINE.0);
                assert_eq!(claim(&frame, address), Some(OTHER));
            }
        }
    }

    #[test]
    fn a_probe_claims_nothing() {
        for address in addresses() {
            assert_eq!(claim(&probe(address, OTHER), address), None);
            assert!(is_probe(&probe(address, OTHER), address));
            assert!(!is_probe(&announcement(address, OTHER, OTHER)[0], address));
        }
    }

    #[test]
    fn another_address_is_no_claim() {
        let [four, six] = addresses();
        let other_four: IpAddr = "10.9.8.6".parse().unwrap();
        let other_six: IpAddr = "fd00::1:2:4".parse().unwrap();
        assert_eq!(
            claim(&announcement(four, OTHER, OTHER)[0], other_four),
            None
        );
        assert_eq!(claim(&announcement(six, OTHER, OTHER)[0], other_six), None);
    }

    #[test]
    fn gratuitous_arp_has_the_shape_the_field_knows() {
        let frame = &announcement("10.9.8.7".parse().unwrap(), MINE, MINE)[0];
        let expected: [u8; 42] = [
            0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 2, 0, 0, 0, 0, 1, 8, 6, // Ethernet
            0, 1, 8, 0, 6, 4, 0, 1, // request
            2, 0, 0, 0, 0, 1, 10, 9, 8, 7, // sender
            0, 0, 0, 0, 0, 0, 10, 9, 8, 7, // target: the same address
        ];
        assert_eq!(frame.as_slice(), expected);
    }

    proptest::proptest! {
        #[test]
        fn any_bytes_are_read_without_panic(bytes in proptest::collection::vec(0u8.., 0..120)) {
            for address in addresses() {
                claim(&bytes, address);
                is_probe(&bytes, address);
            }
        }
    }
}
