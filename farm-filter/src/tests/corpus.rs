//! Generated frames: every kind that the filter knows, and a third of them damaged.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use etherparse::{
    ArpEthIpv4Packet, ArpOperation, EtherType, Icmpv6Type, IpNumber, Ipv4Header, Ipv6Header,
    PacketBuilder, TcpHeader,
};
use host_net::frames;

use super::reference::Reference;
use crate::Mac;
use crate::lan::{SELF_TEST, Step};

pub(super) const PORTS: [u16; 5] = [80, 443, 53, 0, 65535];

/// SplitMix64. The golden test needs numbers that no update of a library changes.
pub(super) struct Dice(pub(super) u64);

impl Dice {
    pub(super) fn roll(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let x = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        x ^ (x >> 31)
    }

    pub(super) fn below(&mut self, limit: usize) -> usize {
        (self.roll() % limit as u64) as usize
    }

    pub(super) fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == 0
    }

    pub(super) fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())]
    }

    pub(super) fn bytes<const N: usize>(&mut self) -> [u8; N] {
        std::array::from_fn(|_| self.roll() as u8)
    }

    pub(super) fn address(&mut self, is_v6: bool) -> IpAddr {
        if is_v6 {
            self.bytes::<16>().into()
        } else {
            self.bytes::<4>().into()
        }
    }
}

pub(super) fn frame(dice: &mut Dice, farm: &Reference) -> Vec<u8> {
    let (client, service) = ends(dice, farm);
    let ip_type = if service.is_ipv6() {
        EtherType::IPV6
    } else {
        EtherType::IPV4
    };
    let (ether_type, payload) = match dice.below(20) {
        0 => {
            let step = dice.pick(&[Step::AskReal, Step::AskVirtual, Step::Answer]);
            (SELF_TEST, step.payload(farm.settings.virtual_mac))
        }
        1..=3 => {
            let asker = dice.pick(&[
                None,
                Some(client.ip()),
                Some(client.ip()),
                Some(service.ip()),
            ]);
            question(asker, Mac(dice.bytes()), service.ip())
        }
        4..=7 => (ip_type, icmp(dice, client, service)),
        _ => (ip_type, transport(dice, client, service)),
    };
    let stranger = Mac(dice.bytes());
    let odd = dice.pick(&[
        farm.own_mac,
        farm.settings.virtual_mac,
        Mac::BROADCAST,
        stranger,
    ]);
    let to = if dice.one_in(5) {
        odd
    } else {
        farm.advertised_mac()
    };
    let from = if dice.one_in(3) {
        dice.pick(&farm.table.macs).1
    } else {
        stranger
    };
    let mut frame = frames::ethernet(to, from, ether_type, &payload);
    while dice.one_in(5) {
        frame.splice(12..12, dice.pick(&[[0x81, 0, 0, 5], [0x88, 0xa8, 0, 6]]));
    }
    while dice.one_in(3) {
        damage(dice, &mut frame);
    }
    frame
}

fn damage(dice: &mut Dice, frame: &mut Vec<u8>) {
    let place = dice.below(frame.len());
    match dice.below(5) {
        0 => frame.truncate(place.max(14)),
        1 => frame.extend(dice.bytes::<18>()),
        2 => frame[place] = dice.pick(&[0, 1, 44, 58, 255]),
        _ => frame[place] ^= 1 << dice.below(8),
    }
}

fn ends(dice: &mut Dice, farm: &Reference) -> (SocketAddr, SocketAddr) {
    if dice.one_in(4) {
        return dice.pick(&farm.connections);
    }
    let service = match dice.pick(&farm.settings.rules.addresses) {
        IpAddr::V4(v4) if dice.one_in(50) => v4.to_ipv6_mapped().into(),
        ours if dice.one_in(20) => dice.address(ours.is_ipv6()),
        ours => ours,
    };
    let client = (dice.address(service.is_ipv6()), dice.roll() as u16);
    (client.into(), (service, dice.pick(&PORTS)).into())
}

/// An ARP request or a neighbour solicitation. Without an asker it is a probe.
pub(super) fn question(asker: Option<IpAddr>, mac: Mac, target: IpAddr) -> (EtherType, Vec<u8>) {
    let (asker_v4, asker_v6) = match asker {
        Some(IpAddr::V4(v4)) => (v4, Ipv6Addr::UNSPECIFIED),
        Some(IpAddr::V6(v6)) => (Ipv4Addr::UNSPECIFIED, v6),
        None => (Ipv4Addr::UNSPECIFIED, Ipv6Addr::UNSPECIFIED),
    };
    match target {
        IpAddr::V4(v4) => {
            let arp = ArpEthIpv4Packet {
                operation: ArpOperation::REQUEST,
                sender_mac: mac.0,
                sender_ipv4: asker_v4.octets(),
                target_mac: [0; 6],
                target_ipv4: v4.octets(),
            };
            (EtherType::ARP, arp.to_bytes().to_vec())
        }
        IpAddr::V6(v6) => {
            let mut packet = Vec::new();
            PacketBuilder::ipv6(asker_v6.octets(), frames::solicited_node(v6).octets(), 255)
                .icmpv6(Icmpv6Type::NeighborSolicitation)
                .write(&mut packet, &v6.octets())
                .unwrap();
            (EtherType::IPV6, packet)
        }
    }
}

fn icmp(dice: &mut Dice, client: SocketAddr, service: SocketAddr) -> Vec<u8> {
    let (protocol, kinds) = match service {
        SocketAddr::V4(_) => (IpNumber::ICMP, [3, 11, 12, 8, 5]),
        SocketAddr::V6(_) => (IpNumber::IPV6_ICMP, [1, 2, 4, 128, 136]),
    };
    let mut message = vec![dice.pick(&kinds), 0, 0, 0, 0, 0, 0, 0];
    message.extend(transport(dice, service, client));
    let router = dice.address(service.is_ipv6());
    packet(dice, (router, service.ip()), protocol, message)
}

/// The ports of UDP stand where those of TCP do, so one header serves all protocols.
fn transport(dice: &mut Dice, from: SocketAddr, to: SocketAddr) -> Vec<u8> {
    let mut header = TcpHeader::new(from.port(), to.port(), 1, 1);
    [header.syn, header.ack, header.rst, header.fin] = [2, 2, 8, 8].map(|count| dice.one_in(count));
    let protocol = match dice.below(20) {
        0 => IpNumber(dice.pick(&[1, 47, 50, 51, 58, 59, 132])),
        1..=6 => IpNumber::UDP,
        _ => IpNumber::TCP,
    };
    packet(
        dice,
        (from.ip(), to.ip()),
        protocol,
        header.to_bytes().to_vec(),
    )
}

fn packet(
    dice: &mut Dice,
    ends: (IpAddr, IpAddr),
    mut protocol: IpNumber,
    mut payload: Vec<u8>,
) -> Vec<u8> {
    let hops = dice.pick(&[0, 1, 2, 64, 64, 64, 64, 255]);
    let offset: u16 = dice.pick(&[0, 0, 1, 185, 8191]);
    // Fragments have few identifications, so that later ones find a first one.
    let id = dice.below(8) as u8;
    let header = match ends {
        (IpAddr::V4(from), IpAddr::V4(to)) => {
            let mut header =
                Ipv4Header::new(0, hops, protocol, from.octets(), to.octets()).unwrap();
            header.options = [1; 40][..dice.pick(&[0, 0, 0, 4, 40])].try_into().unwrap();
            header.set_payload_len(payload.len()).unwrap();
            header.identification = dice.roll() as u16;
            if dice.one_in(10) {
                header.identification = id.into();
                header.fragment_offset = offset.try_into().unwrap();
                header.more_fragments = offset < 2;
            }
            header.header_checksum = header.calc_header_checksum();
            header.to_bytes().to_vec()
        }
        (IpAddr::V6(from), IpAddr::V6(to)) => {
            for _ in 0..dice.pick(&[0, 0, 0, 0, 0, 0, 0, 0, 1, 1, 2, 6, 7]) {
                let kind = IpNumber(dice.pick(&[0, 0, 43, 43, 44, 60, 60]));
                let units = dice.pick(&[0, 0, 1, 9]);
                let [high, low] = ((offset << 3) | 1).to_be_bytes();
                let mut extension = vec![protocol.0, units, high, low, 0, 0, 0, id];
                if kind != IpNumber::IPV6_FRAGMENTATION_HEADER {
                    extension.resize(8 + 8 * usize::from(units), 0);
                }
                (protocol, payload) = (kind, [extension, payload].concat());
            }
            let header = Ipv6Header {
                payload_length: payload.len() as u16,
                next_header: protocol,
                hop_limit: hops,
                source: from.octets(),
                destination: to.octets(),
                ..Ipv6Header::default()
            };
            header.to_bytes().to_vec()
        }
        mixed => unreachable!("{mixed:?}"),
    };
    [header, payload].concat()
}
