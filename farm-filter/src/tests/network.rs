//! Three servers and a client on a bridge, each in a network namespace that ends with the test.
#![expect(unsafe_code, reason = "rustix marks unshare as unsafe")]

use std::fs::File;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::{AsFd, AsRawFd};
use std::process::Command;
use std::time::{Duration, Instant};

use etherparse::{EtherType, PacketBuilder};
use host_net::{Netlink, PacketSocket, frames};
use rustix::thread::{UnshareFlags, move_into_link_name_space, unshare_unsafe};
use tempfile::TempDir;

use super::corpus::question;
use crate::host::links::find_link;
use crate::{
    Delivery, GroupTable, Mac, Protocol, Rule, Rules, Settings, Slot, Spread, Table, deal,
};

pub(super) const CLIENT: u8 = 50;
pub(super) const FARM: u8 = 100;
pub(super) const DEADLINE: Duration = Duration::from_secs(10);
/// How long a test listens for a frame that must not come. A veth delivers while the sender is still in its system call.
const QUIET: Duration = Duration::from_millis(20);

pub(super) fn addresses(host: u8) -> [IpAddr; 2] {
    [
        Ipv4Addr::new(192, 0, 2, host).into(),
        Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, host.into()).into(),
    ]
}

pub(super) fn mac(host: u8) -> Mac {
    Mac([2, 0, 0, 0, 0, host])
}

pub(super) fn virtual_mac(host: u8) -> Mac {
    Mac::virtual_for(addresses(host)[0])
}

/// A farm with TCP port 80 in group 0 and UDP port 53 in group 1.
pub(super) fn settings(
    host: u8,
    slot: Slot,
    delivery: Delivery,
    run_dir: &std::path::Path,
) -> Settings {
    let rule = |port, protocol, group| Rule {
        address: None,
        port: Some(port),
        protocol,
        spread: Spread::OnPort,
        group,
    };
    Settings {
        name: format!("farm{host}"),
        interface: "lan".to_owned(),
        virtual_mac: virtual_mac(host),
        delivery,
        slot,
        rules: Rules {
            addresses: addresses(host).into(),
            rules: vec![rule(80, Protocol::Tcp, 0), rule(53, Protocol::Udp, 1)],
            key: [7; 16],
        },
        run_dir: run_dir.to_owned(),
    }
}

/// Equal shares for these slots in each group. Slot 0 is host 1.
pub(super) fn table(groups: &[&[Slot]]) -> Table {
    let group = |slots: &&[Slot]| GroupTable {
        owners: deal(&slots.iter().map(|slot| (*slot, 1)).collect::<Vec<_>>()),
        stragglers: Vec::new(),
    };
    Table {
        groups: groups.iter().map(group).collect(),
        macs: (0..3).map(|slot| (slot, mac(slot + 1))).collect(),
    }
}

#[track_caller]
pub(super) fn until(mut is_true: impl FnMut() -> bool) {
    let start = Instant::now();
    while !is_true() {
        assert!(start.elapsed() < DEADLINE, "it did not happen");
        std::thread::sleep(Duration::from_millis(5));
    }
}

pub(super) struct Machine {
    namespace: File,
    pub(super) run_dir: TempDir,
}

impl Machine {
    pub(super) fn new() -> Machine {
        needs::programs(&["ip", "tc", "bridge"]);
        let made = std::thread::spawn(|| {
            // SAFETY: a new network namespace leaves the table of file descriptors alone.
            unsafe { unshare_unsafe(UnshareFlags::NEWNET) }?;
            File::open("/proc/thread-self/ns/net")
        });
        let namespace = needs::made(made.join().unwrap(), "network namespaces");
        let machine = Machine {
            namespace,
            run_dir: TempDir::new().unwrap(),
        };
        machine.sh("ip link set lo up; cd /proc/sys/net; echo 0 >ipv6/conf/default/accept_dad
            for file in ipv4/conf/*/arp_ignore ipv4/conf/*/arp_announce bridge/*-call-*; do [ ! -e $file ] || echo 0 >$file; done");
        machine
    }

    pub(super) fn within<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        std::thread::scope(|scope| {
            let inside = scope.spawn(|| {
                move_into_link_name_space(self.namespace.as_fd(), None).unwrap();
                work()
            });
            inside.join().unwrap()
        })
    }

    pub(super) fn sh(&self, script: &str) -> String {
        let output = self.within(|| Command::new("sh").args(["-ec", script]).output().unwrap());
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Receives every frame of the interface, before any tc filter.
    pub(super) fn tap(&self) -> PacketSocket {
        self.within(|| {
            let link = find_link(&Netlink::open().unwrap(), "lan").unwrap();
            PacketSocket::open(link.index, Some(EtherType(libc::ETH_P_ALL as u16))).unwrap()
        })
    }
}

pub(super) fn heard(tap: &PacketSocket) -> Vec<Vec<u8>> {
    let deadline = Instant::now() + QUIET;
    std::iter::from_fn(|| tap.receive(deadline).unwrap()).collect()
}

pub(super) struct Network {
    pub(super) switch: Machine,
    pub(super) client: Machine,
    pub(super) servers: [Machine; 3],
}

/// The frames in which a farm answered, over IPv4 and IPv6.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Answers {
    arp: usize,
    discovery: usize,
    ping: [usize; 2],
    tcp: [usize; 2],
}

impl Answers {
    /// Neighbours are asked twice: with a sender, and by a probe.
    pub(super) const ONE_EACH: Answers = Answers {
        arp: 2,
        discovery: 2,
        ping: [1; 2],
        tcp: [1; 2],
    };

    /// For an ordinary address, from which a server also sends questions of its own.
    pub(super) fn has_all(&self) -> bool {
        ![[self.arp, self.discovery], self.ping, self.tcp]
            .as_flattened()
            .contains(&0)
    }

    fn count(&mut self, frame: &[u8], farm: u8) {
        use etherparse::{Icmpv6Type, NetSlice, TransportSlice};
        let Ok(packet) = etherparse::SlicedPacket::from_ethernet(frame) else {
            return;
        };
        let source: IpAddr = match &packet.net {
            Some(NetSlice::Arp(arp)) => <[u8; 4]>::try_from(arp.sender_protocol_addr())
                .unwrap()
                .into(),
            Some(NetSlice::Ipv4(ip)) => ip.header().source().into(),
            Some(NetSlice::Ipv6(ip)) => ip.header().source().into(),
            None => return,
        };
        let family = usize::from(source.is_ipv6());
        match packet.transport {
            _ if source != addresses(farm)[family] => {}
            None => self.arp += 1,
            Some(TransportSlice::Tcp(_)) => self.tcp[family] += 1,
            Some(TransportSlice::Icmpv6(icmp))
                if matches!(icmp.icmp_type(), Icmpv6Type::NeighborAdvertisement(_)) =>
            {
                self.discovery += 1
            }
            Some(_) => self.ping[family] += 1,
        }
    }
}

impl Network {
    pub(super) fn new() -> Network {
        let switch = Machine::new();
        switch.sh("ip link add br0 up type bridge forward_delay 0 mcast_snooping 0");
        let [client, servers @ ..] = [CLIENT, 1, 2, 3].map(|host| {
            let machine = Machine::new();
            let namespace = format!("/proc/{}/fd/{}", std::process::id(), machine.namespace.as_raw_fd());
            let ([v4, v6], mac) = (addresses(host), mac(host));
            switch.sh(&format!("ip link add port{host} up master br0 type veth peer name lan address {mac} netns {namespace}"));
            machine.sh(&format!("ip address add {v4}/24 dev lan; ip address add {v6}/64 dev lan; ip link set lan up"));
            machine
        });
        for machine in servers.iter().chain([&client]) {
            until(|| {
                machine
                    .sh("ip link show lan; ip -6 route show table local")
                    .contains("local fe80")
            });
        }
        until(|| switch.sh("bridge link").matches("forwarding").count() == 4);
        Network {
            switch,
            client,
            servers,
        }
    }

    pub(super) fn settings(&self, farm: u8, slot: Slot, delivery: Delivery) -> Settings {
        settings(
            farm,
            slot,
            delivery,
            self.servers[usize::from(slot)].run_dir.path(),
        )
    }

    /// Asks for the farm's MAC, and sends a ping and a SYN to `to`.
    pub(super) fn ask(&self, farm: u8, to: Mac) -> Answers {
        // With these entries the client's kernel asks nothing itself.
        let each = |verb: &str| {
            addresses(farm)
                .map(|ip| format!("ip neigh {verb} {ip} lladdr {to} dev lan;"))
                .concat()
        };
        self.client.sh(&each("replace"));
        let tap = self.client.tap();
        let send = |to, (kind, payload): (EtherType, Vec<u8>)| {
            tap.send(&frames::ethernet(to, mac(CLIENT), kind, &payload))
                .unwrap()
        };
        for (client, service) in addresses(CLIENT).into_iter().zip(addresses(farm)) {
            for asker in [None, Some(client)] {
                send(Mac::BROADCAST, question(asker, mac(CLIENT), service));
            }
            ping_and_syn(client, service)
                .into_iter()
                .for_each(|packet| send(to, packet));
        }
        let mut answers = Answers::default();
        heard(&tap)
            .iter()
            .for_each(|frame| answers.count(frame, farm));
        self.client.sh(&each("delete"));
        answers
    }
}

fn ping_and_syn(client: IpAddr, service: IpAddr) -> [(EtherType, Vec<u8>); 2] {
    let ip = || match (client, service) {
        (IpAddr::V4(from), IpAddr::V4(to)) => PacketBuilder::ipv4(from.octets(), to.octets(), 64),
        (IpAddr::V6(from), IpAddr::V6(to)) => PacketBuilder::ipv6(from.octets(), to.octets(), 64),
        mixed => unreachable!("{mixed:?}"),
    };
    let (mut ping, mut syn) = (Vec::new(), Vec::new());
    ip().tcp(999, 80, 1, 1000)
        .syn()
        .write(&mut syn, &[])
        .unwrap();
    let kind = if service.is_ipv4() {
        ip().icmpv4_echo_request(1, 1)
            .write(&mut ping, &[])
            .unwrap();
        EtherType::IPV4
    } else {
        ip().icmpv6_echo_request(1, 1)
            .write(&mut ping, &[])
            .unwrap();
        EtherType::IPV6
    };
    [(kind, ping), (kind, syn)]
}

/// The kernel makes the route of a new IPv6 address a moment later.
pub(super) fn await_route(server: &Machine, farm: u8) {
    let route = format!("local {} ", addresses(farm)[1]);
    until(|| server.sh("ip -6 route show table local").contains(&route));
}
