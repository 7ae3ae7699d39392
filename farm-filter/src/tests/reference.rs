//! The reference classifier: what `farm_ingress` must do, in slow and plain code. It reads [`Table`] and [`Rules`](crate::Rules)
//! themselves, so it checks their encoding too.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use etherparse::{
    ArpEthIpv4Packet, ArpOperation, ArpPacket, EtherType, Ethernet2Header, IpNumber,
    Ipv4HeaderSlice, Ipv6FragmentHeaderSlice, Ipv6HeaderSlice, Ipv6RawExtHeaderSlice,
    SingleVlanHeader, UdpHeaderSlice,
};
use host_net::frames;

use crate::counters::Verdict;
use crate::lan::{SELF_TEST, Step};
use crate::{Delivery, Mac, Protocol, Settings, Slot, Table};

pub(super) struct Reference {
    pub(super) settings: Settings,
    pub(super) own_mac: Mac,
    pub(super) table: Table,
    pub(super) has_lease: bool,
    /// Client and service of the connections that this server holds.
    pub(super) connections: Vec<(SocketAddr, SocketAddr)>,
    pub(super) datagrams: HashMap<Datagram, Way>,
}

/// Source, destination, identification, and for IPv4 the protocol.
type Datagram = (IpAddr, IpAddr, u32, Option<IpNumber>);
/// The verdict, and the frame that is sent for it.
type Judgement = (Verdict, Option<Vec<u8>>);

#[derive(Clone, Copy)]
pub(super) enum Way {
    Take(Verdict),
    Drop(Verdict),
    Forward(Slot),
}

struct Frame<'a> {
    to: Mac,
    from: Mac,
    /// The VLAN tags and the Ethernet type.
    types: &'a [u8],
    ether_type: EtherType,
    payload: &'a [u8],
}

impl Frame<'_> {
    fn read(bytes: &[u8]) -> Option<Frame<'_>> {
        let (header, mut payload) = Ethernet2Header::from_slice(bytes).ok()?;
        let mut ether_type = header.ether_type;
        for _ in 0..2 {
            if [EtherType::VLAN_TAGGED_FRAME, EtherType::PROVIDER_BRIDGING].contains(&ether_type) {
                let (tag, rest) = SingleVlanHeader::from_slice(payload).ok()?;
                (ether_type, payload) = (tag.ether_type, rest);
            }
        }
        let types = &bytes[12..bytes.len() - payload.len()];
        Some(Frame {
            to: Mac(header.destination),
            from: Mac(header.source),
            types,
            ether_type,
            payload,
        })
    }
}

struct Packet<'a> {
    source: IpAddr,
    destination: IpAddr,
    protocol: IpNumber,
    hops: u8,
    id: u32,
    fragment_offset: Option<u16>,
    payload: &'a [u8],
}

impl Packet<'_> {
    fn read(bytes: &[u8], is_v6: bool) -> Option<Packet<'_>> {
        if is_v6 {
            return Packet::read_v6(bytes);
        }
        let header = Ipv4HeaderSlice::from_slice(bytes).ok()?;
        Some(Packet {
            source: header.source().into(),
            destination: header.destination().into(),
            protocol: header.protocol(),
            hops: header.ttl(),
            id: header.identification().into(),
            fragment_offset: header
                .is_fragmenting_payload()
                .then(|| header.fragments_offset().value()),
            payload: &bytes[header.slice().len()..],
        })
    }

    fn read_v6(bytes: &[u8]) -> Option<Packet<'_>> {
        let header = Ipv6HeaderSlice::from_slice(bytes).ok()?;
        let mut packet = Packet {
            source: header.source().into(),
            destination: header.destination().into(),
            protocol: header.next_header(),
            hops: header.hop_limit(),
            id: 0,
            fragment_offset: None,
            payload: &bytes[40..],
        };
        for _ in 0..=6 {
            let (next, size) = match packet.protocol {
                _ if packet.is_later_fragment() => return Some(packet),
                IpNumber::IPV6_FRAGMENTATION_HEADER => {
                    let fragment = Ipv6FragmentHeaderSlice::from_slice(packet.payload).ok()?;
                    packet.id = fragment.identification();
                    packet.fragment_offset = Some(fragment.fragment_offset().value());
                    (fragment.next_header(), 8)
                }
                IpNumber::IPV6_HEADER_HOP_BY_HOP
                | IpNumber::IPV6_ROUTE_HEADER
                | IpNumber::IPV6_DESTINATION_OPTIONS => {
                    let extension = Ipv6RawExtHeaderSlice::from_slice(packet.payload).ok()?;
                    (extension.next_header(), extension.slice().len())
                }
                _ => return Some(packet),
            };
            (packet.protocol, packet.payload) = (next, &packet.payload[size..]);
        }
        None
    }

    fn is_later_fragment(&self) -> bool {
        self.fragment_offset > Some(0)
    }

    fn transport(&self) -> Option<Protocol> {
        match self.protocol {
            _ if self.is_later_fragment() => None,
            IpNumber::TCP => Some(Protocol::Tcp),
            IpNumber::UDP => Some(Protocol::Udp),
            _ => None,
        }
    }

    fn ends(&self) -> Option<(SocketAddr, SocketAddr)> {
        let port = |offset| at(self.payload, offset).map(u16::from_be_bytes);
        Some((
            (self.source, port(0)?).into(),
            (self.destination, port(2)?).into(),
        ))
    }
}

fn at<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

impl Reference {
    /// `None` for a frame that is not for the farm.
    pub(super) fn classify(&mut self, bytes: &[u8]) -> Option<Judgement> {
        let frame = Frame::read(bytes)?;
        match frame.ether_type {
            EtherType::ARP => self.on_arp(&frame),
            SELF_TEST => self.on_self_test(&frame),
            EtherType::IPV4 => self.on_ip(&frame, at::<4>(frame.payload, 16)?.into()),
            EtherType::IPV6 => self
                .on_solicitation(&frame)
                .or_else(|| self.on_ip(&frame, at::<16>(frame.payload, 24)?.into())),
            _ => None,
        }
    }

    fn ours(&self, address: IpAddr) -> Option<()> {
        self.settings
            .rules
            .addresses
            .contains(&address)
            .then_some(())
    }

    pub(super) fn advertised_mac(&self) -> Mac {
        match self.settings.delivery {
            Delivery::Flooded => self.settings.virtual_mac,
            Delivery::Directed => self.own_mac,
        }
    }

    fn is_sent_here(&self, frame: &Frame<'_>) -> bool {
        [self.own_mac, self.advertised_mac()].contains(&frame.to)
    }

    fn send(&self, verdict: Verdict, like: &Frame<'_>, to: Mac, payload: &[u8]) -> Judgement {
        (
            verdict,
            Some([&to.0, &self.own_mac.0, like.types, payload].concat()),
        )
    }

    fn answer(&self, frame: &Frame<'_>, asker: IpAddr, to: Mac, payload: &[u8]) -> Judgement {
        let owner = self.table.groups[0].owners[self.settings.rules.bucket_of_host(asker)];
        if frame.to.0[0] & 1 == 0 && !self.is_sent_here(frame) {
            (Verdict::Misaddressed, None)
        } else if frame.to != self.own_mac && owner != Some(self.settings.slot) {
            (Verdict::Left, None)
        } else if !self.has_lease {
            (Verdict::Closed, None)
        } else {
            self.send(Verdict::Answered, frame, to, payload)
        }
    }

    fn on_arp(&self, frame: &Frame<'_>) -> Option<Judgement> {
        self.ours(at::<4>(frame.payload, 24)?.into())?;
        let question = ArpPacket::from_slice(frame.payload)
            .ok()
            .and_then(|arp| arp.try_eth_ipv4().ok())
            .filter(|arp| {
                arp.operation == ArpOperation::REQUEST && arp.sender_ipv4 != arp.target_ipv4
            });
        let Some(question) = question else {
            return Some((Verdict::Left, None));
        };
        let reply = ArpEthIpv4Packet {
            operation: ArpOperation::REPLY,
            sender_mac: self.advertised_mac().0,
            sender_ipv4: question.target_ipv4,
            target_mac: question.sender_mac,
            target_ipv4: question.sender_ipv4,
        };
        let padded = [&reply.to_bytes(), &frame.payload[28..]].concat();
        Some(self.answer(frame, question.sender_ipv4.into(), frame.from, &padded))
    }

    fn on_solicitation(&self, frame: &Frame<'_>) -> Option<Judgement> {
        let target = Ipv6Addr::from(at::<16>(frame.payload, 48)?);
        let [kind, code] = at(frame.payload, 40)?;
        self.ours(target.into())
            .filter(|()| frame.payload[6] == IpNumber::IPV6_ICMP.0 && kind == 135)?;
        let header = Ipv6HeaderSlice::from_slice(frame.payload).ok();
        let Some(header) = header.filter(|header| header.hop_limit() == 255 && code == 0) else {
            return Some((Verdict::Malformed, None));
        };
        let asker = Some(header.source_addr()).filter(|source| !source.is_unspecified());
        let reply = frames::advertisement(target, self.advertised_mac(), asker);
        let to = asker.map_or(frames::ALL_NODES_MAC, |_| frame.from);
        Some(self.answer(frame, header.source().into(), to, &reply))
    }

    fn on_self_test(&self, frame: &Frame<'_>) -> Option<Judgement> {
        let farm = self.settings.virtual_mac;
        [(Step::AskReal, frame.from), (Step::AskVirtual, farm)]
            .into_iter()
            .find_map(|(step, to)| {
                let padding = frame.payload.strip_prefix(&step.payload(farm)[..])?;
                let reply = [&Step::Answer.payload(farm), padding].concat();
                Some(self.send(Verdict::Answered, frame, to, &reply))
            })
    }

    fn on_ip(&mut self, frame: &Frame<'_>, destination: IpAddr) -> Option<Judgement> {
        self.ours(destination)?;
        if !self.is_sent_here(frame) {
            return Some((Verdict::Misaddressed, None));
        }
        let Some(packet) = Packet::read(frame.payload, destination.is_ipv6()) else {
            return Some((Verdict::Malformed, None));
        };
        Some(match self.way_of_packet(&packet, frame.from) {
            Way::Take(_) if !self.has_lease => (Verdict::Closed, None),
            Way::Take(verdict) | Way::Drop(verdict) => (verdict, None),
            Way::Forward(slot) => self.forward(frame, &packet, slot),
        })
    }

    fn forward(&self, frame: &Frame<'_>, packet: &Packet<'_>, slot: Slot) -> Judgement {
        let known = self.table.macs.iter().find(|(each, _)| *each == slot);
        let Some((_, to)) = known.filter(|_| packet.hops > 1) else {
            return (Verdict::Left, None);
        };
        if !self.has_lease {
            return (Verdict::Closed, None);
        }
        let mut bytes = frame.payload.to_vec();
        if packet.source.is_ipv6() {
            bytes[7] -= 1;
        } else {
            // RFC 1624, equation 3. A wrong checksum must stay wrong.
            bytes[8] -= 1;
            let (sum, carry) =
                (!u16::from_be_bytes([bytes[10], bytes[11]])).overflowing_add(!0x0100);
            bytes[10..12].copy_from_slice(&(!(sum + u16::from(carry))).to_be_bytes());
        }
        self.send(Verdict::Forwarded, frame, *to, &bytes)
    }

    fn way_of_packet(&mut self, packet: &Packet<'_>, from: Mac) -> Way {
        let protocol = packet.source.is_ipv4().then_some(packet.protocol);
        let datagram = (packet.source, packet.destination, packet.id, protocol);
        if packet.is_later_fragment() {
            return *self
                .datagrams
                .get(&datagram)
                .unwrap_or(&Way::Take(Verdict::EarlyFragment));
        }
        let way = self
            .way_of_payload(packet, from)
            .unwrap_or(Way::Drop(Verdict::Malformed));
        if packet.fragment_offset.is_some() {
            self.datagrams.insert(datagram, way);
        }
        way
    }

    /// `None` when it is malformed.
    fn way_of_payload(&self, packet: &Packet<'_>, from: Mac) -> Option<Way> {
        let rules = &self.settings.rules;
        let of_host =
            |client| Some(self.way_of_bucket(0, rules.bucket_of_host(client), None, from));
        let of_flow = |(client, service), protocol, has_begun: bool| {
            let Some(place) = rules.place_packet(client, service, protocol, packet.id as u16)
            else {
                return Some(Way::Drop(Verdict::NoRule));
            };
            let is_held = has_begun.then(|| self.connections.contains(&(client, service)));
            Some(self.way_of_bucket(place.group, place.bucket, is_held, from))
        };
        let is_v6 = packet.source.is_ipv6();
        let is_error = match (packet.protocol, is_v6) {
            (IpNumber::TCP, _) => {
                return of_flow(
                    packet.ends()?,
                    Protocol::Tcp,
                    at::<16>(packet.payload, 0)?[13] & 0x12 != 0x02,
                );
            }
            (IpNumber::UDP, _) => {
                UdpHeaderSlice::from_slice(packet.payload).ok()?;
                return of_flow(packet.ends()?, Protocol::Udp, false);
            }
            (IpNumber::ICMP, false) => [3, 11, 12].contains(packet.payload.first()?),
            (IpNumber::IPV6_ICMP, true) => *packet.payload.first()? < 128,
            _ => return Some(Way::Drop(Verdict::NoRule)),
        };
        let body = packet.payload.get(8..)?;
        if !is_error {
            return of_host(packet.source);
        }
        let quoted =
            Packet::read(body, is_v6).filter(|quoted| quoted.source == packet.destination)?;
        let Some(protocol) = quoted.transport() else {
            return of_host(quoted.destination);
        };
        let (service, client) = quoted.ends()?;
        of_flow((client, service), protocol, protocol == Protocol::Tcp)
    }

    /// `is_held` is `None` for a packet that needs no connection.
    fn way_of_bucket(&self, group: u8, bucket: usize, is_held: Option<bool>, from: Mac) -> Way {
        let Some(group) = self.table.groups.get(usize::from(group)) else {
            return Way::Drop(Verdict::Left);
        };
        let (here, owner) = (self.settings.slot, group.owners[bucket]);
        let mut stragglers: Vec<Slot> = group
            .stragglers
            .iter()
            .filter(|(slot, buckets)| {
                is_held.is_some() && buckets.contains(bucket) && Some(*slot) != owner
            })
            .map(|(slot, _)| *slot)
            .collect();
        stragglers.sort_unstable();
        if owner == Some(here) && (stragglers.is_empty() || is_held == Some(true)) {
            return Way::Take(Verdict::Taken);
        }
        if stragglers.contains(&here) && is_held == Some(true) {
            return Way::Take(Verdict::Kept);
        }
        let is_from_server = self.table.macs.iter().any(|(_, mac)| *mac == from);
        let next = match self.settings.delivery {
            Delivery::Flooded => None,
            Delivery::Directed if is_from_server && owner != Some(here) => {
                stragglers.into_iter().find(|slot| *slot > here)
            }
            Delivery::Directed => owner
                .into_iter()
                .chain(stragglers)
                .find(|slot| *slot != here),
        };
        next.map_or(Way::Drop(Verdict::Left), Way::Forward)
    }
}
