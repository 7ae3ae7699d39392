//! From a client and a service to a bucket. `bpf/place.h` does the same in the kernel.

use std::net::{IpAddr, SocketAddr};

use crate::BUCKETS;

/// A transport protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Protocol {
    /// Connections stay on their server when their bucket moves.
    Tcp,
    /// Datagrams follow their bucket at once.
    Udp,
}

/// What of a packet chooses its bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Spread {
    /// The client's address, so a client stays on one server.
    OnAddr,
    /// The client's address and port.
    OnPort,
    /// The client's address and the IP identification, for UDP over IPv4. Anything else is spread as by `OnPort`.
    OnIpId,
}

/// Gives some traffic to a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rule {
    /// One of the farm's addresses, or all of them.
    pub address: Option<IpAddr>,
    /// The port of the service, or all ports.
    pub port: Option<u16>,
    /// The protocol of the service.
    pub protocol: Protocol,
    /// What chooses the bucket.
    pub spread: Spread,
    /// An index into [`Table::groups`](crate::Table::groups).
    pub group: u8,
}

/// What all servers of a farm must have in common. Group 0 decides ARP, neighbour discovery and ping.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rules {
    /// The virtual addresses.
    pub addresses: Vec<IpAddr>,
    /// The first rule that applies decides. Traffic without a rule is dropped.
    pub rules: Vec<Rule>,
    /// The key of the hash.
    pub key: [u8; 16],
}

/// Where a flow belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    /// The group of the rule.
    pub group: u8,
    /// The bucket in that group.
    pub bucket: usize,
    /// An index into [`Rules::rules`].
    pub rule: usize,
}

impl Rules {
    /// The place of a flow, or `None` when no rule applies. Under [`Spread::OnIpId`] each datagram has its own bucket, and this
    /// is the one of identification 0.
    pub fn place(
        &self,
        client: SocketAddr,
        service: SocketAddr,
        protocol: Protocol,
    ) -> Option<Place> {
        self.place_packet(client, service, protocol, 0)
    }

    pub(crate) fn place_packet(
        &self,
        client: SocketAddr,
        service: SocketAddr,
        protocol: Protocol,
        ip_id: u16,
    ) -> Option<Place> {
        let address = service.ip().to_canonical();
        if !self.addresses.contains(&address) {
            return None;
        }
        let rule = self.rules.iter().position(|rule| {
            rule.protocol == protocol
                && rule.address.is_none_or(|only| only == address)
                && rule.port.is_none_or(|only| only == service.port())
        })?;
        let Rule { spread, group, .. } = self.rules[rule];
        let extra = match spread {
            Spread::OnAddr => 0,
            Spread::OnIpId if protocol == Protocol::Udp && address.is_ipv4() => ip_id,
            Spread::OnPort | Spread::OnIpId => client.port(),
        };
        let bucket = self.hash(client.ip(), extra);
        Some(Place {
            group,
            bucket,
            rule,
        })
    }

    /// The bucket of group 0 whose owner answers this client's ARP, neighbour discovery and ping.
    pub fn bucket_of_host(&self, client: IpAddr) -> usize {
        self.hash(client, 0)
    }

    /// Multiplies and shifts, with the constants of SplitMix64. A cryptographic hash would cost every packet more and hide little,
    /// because a client can try which server answers. No version may change the result.
    fn hash(&self, client: IpAddr, extra: u16) -> usize {
        const A: u64 = 0xbf58_476d_1ce4_e5b9;
        const B: u64 = 0x94d0_49bb_1331_11eb;
        let [front, back] = address_words(client);
        let key = words(self.key);
        let x = (front ^ key[0]).wrapping_mul(A);
        let x = (x ^ (x >> 32) ^ back).wrapping_mul(B);
        let x = (x ^ (x >> 32) ^ key[1] ^ u64::from(extra)).wrapping_mul(A);
        ((x ^ (x >> 29)).wrapping_mul(B) >> (64 - BUCKETS.ilog2())) as usize
    }
}

/// The `struct address` of the kernel programs.
pub(crate) fn address_words(address: IpAddr) -> [u64; 2] {
    words(match address {
        IpAddr::V4(v4) => v4.to_ipv6_mapped().octets(),
        IpAddr::V6(v6) => v6.octets(),
    })
}

pub(crate) fn words(bytes: [u8; 16]) -> [u64; 2] {
    let both = u128::from_le_bytes(bytes);
    [both as u64, (both >> 64) as u64]
}
