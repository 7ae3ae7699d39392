//! A farm of three servers as its clients see it, in both deliveries and with both hooks, over IPv4 and IPv6.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use etherparse::{ArpOperation, EtherType};
use host_net::frames;

use super::network::{
    Answers, CLIENT, DEADLINE, FARM, Network, addresses, await_route, heard, mac, table, until,
    virtual_mac,
};
use crate::counters::Verdict;
use crate::kernel::boot_ns;
use crate::{
    BUCKETS, Delivery, Filter, Hook, HookChoice, Mac, Protocol, Rules, SelfTest, Slot, Table,
};

const WAYS: [(Delivery, HookChoice); 3] = [
    (Delivery::Flooded, HookChoice::Automatic),
    (Delivery::Flooded, HookChoice::Xdp),
    (Delivery::Directed, HookChoice::Automatic),
];

struct Farm {
    filters: [Filter; 3],
    listeners: [TcpListener; 3],
    network: Network,
    delivery: Delivery,
    rules: Rules,
    table: Table,
}

struct Connection {
    client: TcpStream,
    server: TcpStream,
    slot: usize,
}

impl Connection {
    fn exchange(&mut self) {
        let mut bytes = [0; 5000];
        self.client.write_all(&bytes).unwrap();
        self.server.read_exact(&mut bytes).unwrap();
        self.server.write_all(&bytes).unwrap();
        self.client.read_exact(&mut bytes).unwrap();
    }
}

fn in_every_way(test: impl Fn(&mut Farm)) {
    for (delivery, choice) in WAYS {
        println!("{delivery:?}, {choice:?}");
        let mut farm = Farm::new(delivery, choice);
        test(&mut farm);
        let learned = farm.network.switch.sh("bridge fdb");
        assert!(
            !learned.contains(&virtual_mac(FARM).to_string()),
            "{learned}"
        );
    }
}

impl Farm {
    fn new(delivery: Delivery, choice: HookChoice) -> Farm {
        let network = Network::new();
        let filters = [0, 1, 2].map(|slot| {
            let server = &network.servers[usize::from(slot)];
            let filter = server.within(|| {
                Filter::attach_with(network.settings(FARM, slot, delivery), choice).unwrap()
            });
            assert_eq!(filter.hook() == Hook::Xdp, choice == HookChoice::Xdp);
            await_route(server, FARM);
            filter.set_lease(u64::MAX);
            filter
        });
        let listeners = network.servers.each_ref().map(|server| {
            let listener = server.within(|| TcpListener::bind("[::]:80").unwrap());
            socket2::SockRef::from(&listener)
                .set_read_timeout(Some(DEADLINE))
                .unwrap();
            listener
        });
        let rules = network.settings(FARM, 0, delivery).rules;
        let mut farm = Farm {
            filters,
            listeners,
            network,
            delivery,
            rules,
            table: Table::default(),
        };
        farm.set(table(&[&[0, 1, 2], &[1, 2]]));
        farm
    }

    fn set(&mut self, table: Table) {
        self.filters
            .iter()
            .for_each(|filter| filter.set_table(&table));
        self.table = table;
    }

    /// Deals group 0 to these slots, with the stragglers that the `live` servers report.
    fn move_to(&mut self, slots: &[Slot], live: &[Slot]) {
        let mut next = table(&[slots]);
        let held = |slot: &Slot| {
            (
                *slot,
                self.filters[usize::from(*slot)].flows().unwrap().buckets[0],
            )
        };
        next.groups[0].stragglers = live.iter().map(held).collect();
        self.set(next);
    }

    fn entrance(&self, host: u8) -> Mac {
        match self.delivery {
            Delivery::Flooded => virtual_mac(FARM),
            Delivery::Directed => mac(host),
        }
    }

    fn owner(&self, client: SocketAddr, service: SocketAddr, protocol: Protocol) -> usize {
        let place = self.rules.place(client, service, protocol).unwrap();
        self.table.groups[usize::from(place.group)].owners[place.bucket]
            .unwrap()
            .into()
    }

    /// Each connection must arrive at the server that [`Rules::place`] names.
    fn connect(&self, count: usize) -> Vec<Connection> {
        let one = |index: usize| {
            let service = SocketAddr::new(addresses(FARM)[index % 2], 80);
            let client = TcpStream::connect_timeout(&service, DEADLINE).unwrap();
            client.set_read_timeout(Some(DEADLINE)).unwrap();
            let slot = self.owner(client.local_addr().unwrap(), service, Protocol::Tcp);
            let (server, _from) = self.listeners[slot].accept().unwrap();
            Connection {
                client,
                server,
                slot,
            }
        };
        self.network.client.within(|| (0..count).map(one).collect())
    }

    fn count(&self, verdict: Verdict) -> u64 {
        self.filters
            .iter()
            .map(|filter| filter.counters().unwrap().of(verdict))
            .sum()
    }

    fn flow_count(&self) -> u64 {
        self.filters
            .iter()
            .map(|filter| filter.flows().unwrap().count)
            .sum()
    }
}

#[test]
#[ignore = "needs root and network namespaces"]
fn each_question_gets_one_answer_until_the_lease_passes() {
    in_every_way(|farm| {
        for host in 1..=3 {
            assert_eq!(
                farm.network.ask(FARM, farm.entrance(host)),
                Answers::ONE_EACH
            );
        }
        let mut open = farm.connect(2);
        let end = boot_ns() + 10_000_000;
        farm.filters.iter().for_each(|filter| filter.set_lease(end));
        until(|| boot_ns() >= end);
        open.iter_mut()
            .for_each(|each| each.server.write_all(b"late").unwrap());
        assert_eq!(farm.network.ask(FARM, farm.entrance(1)), Answers::default());
        for each in &open {
            each.client.set_nonblocking(true).unwrap();
            assert_eq!(
                each.client.peek(&mut [0]).unwrap_err().kind(),
                ErrorKind::WouldBlock
            );
        }
    });
}

/// Each server in turn gets all buckets, so some buckets end up with an owner and two stragglers.
#[test]
#[ignore = "needs root and network namespaces"]
fn connections_stay_on_their_server_when_buckets_move() {
    in_every_way(|farm| {
        let mut open = Vec::new();
        for slots in [&[2][..], &[0], &[1], &[0, 1, 2], &[]] {
            farm.move_to(slots, &[0, 1, 2]);
            open.extend(farm.connect(if slots.is_empty() { 0 } else { 100 }));
            open.iter_mut().for_each(Connection::exchange);
        }
        assert_eq!(farm.flow_count(), 400);

        let mut everywhere = table(&[&[0, 1, 2]]);
        everywhere.groups[0].stragglers =
            (0..3).map(|slot| (slot, (0..BUCKETS).collect())).collect();
        farm.set(everywhere);
        open.iter_mut().for_each(Connection::exchange);
        drop(open);
        until(|| farm.flow_count() == 0);
    });
}

#[test]
#[ignore = "needs root and network namespaces"]
fn only_the_clients_of_a_dead_server_are_reset() {
    in_every_way(|farm| {
        let open = farm.connect(60);
        farm.filters[1].announce().unwrap();
        farm.filters[1].set_lease(0);
        farm.move_to(&[0, 2], &[0, 2]);
        farm.filters[0].announce().unwrap();
        farm.filters[1].announce().unwrap();
        for mut each in open {
            if each.slot == 1 {
                each.client.write_all(b"hello").unwrap();
                assert_eq!(
                    each.client.read(&mut [0]).unwrap_err().kind(),
                    ErrorKind::ConnectionReset
                );
            } else {
                each.exchange();
            }
        }
    });
}

#[test]
#[ignore = "needs root and network namespaces"]
fn fragments_reach_the_server_of_their_flow() {
    in_every_way(|farm| {
        let servers = farm
            .network
            .servers
            .each_ref()
            .map(|server| server.within(|| UdpSocket::bind("[::]:53").unwrap()));
        for index in 0..40 {
            let service = SocketAddr::new(addresses(FARM)[index % 2], 53);
            let client = farm
                .network
                .client
                .within(|| UdpSocket::bind((addresses(CLIENT)[index % 2], 0)).unwrap());
            client.send_to(&[1; 4000], service).unwrap();
            let server = &servers[farm.owner(client.local_addr().unwrap(), service, Protocol::Udp)];
            server.set_read_timeout(Some(DEADLINE)).unwrap();
            assert_eq!(server.recv(&mut [0; 5000]).unwrap(), 4000);
        }
        assert_eq!(farm.count(Verdict::Taken), 40 * 3);
    });
}

#[test]
#[ignore = "needs root and network namespaces"]
fn xdp_drops_before_a_capture_sees_the_packet() {
    let mut farm = Farm::new(Delivery::Flooded, HookChoice::Xdp);
    farm.set(table(&[&[0]]));
    let taps = farm.network.servers.each_ref().map(|server| server.tap());
    let _open = farm.connect(2);
    let has_seen = taps.map(|tap| {
        heard(&tap)
            .iter()
            .any(|frame| frame.starts_with(&virtual_mac(FARM).0))
    });
    assert_eq!(has_seen, [true, false, false]);
}

#[test]
#[ignore = "needs root and network namespaces"]
fn the_guard_keeps_back_what_would_end_the_flooding() {
    let farm = Farm::new(Delivery::Flooded, HookChoice::Automatic);
    let (server, client) = (farm.network.servers[0].tap(), farm.network.client.tap());
    let frames = [
        frames::ethernet(
            mac(CLIENT),
            virtual_mac(FARM),
            EtherType::WAKE_ON_LAN,
            &[0; 46],
        ),
        frames::announcement(addresses(FARM)[0], mac(1), mac(1)).remove(0),
        frames::announcement(addresses(FARM)[0], virtual_mac(FARM), mac(1)).remove(0),
    ];
    frames.iter().for_each(|frame| drop(server.send(frame)));
    let arrived = heard(&client);
    assert_eq!(
        frames.map(|frame| arrived.contains(&frame)),
        [false, false, true]
    );
    assert_eq!(farm.count(Verdict::Guarded), 2);
}

#[test]
#[ignore = "needs root and network namespaces"]
fn regression_an_address_is_announced_by_request_and_by_reply() {
    in_every_way(|farm| {
        let client = farm.network.client.tap();
        farm.filters[0].announce().unwrap();
        let frames = heard(&client);
        let operations = frames.iter().filter_map(|frame| {
            let packet = etherparse::SlicedPacket::from_ethernet(frame).ok()?;
            let Some(etherparse::NetSlice::Arp(arp)) = packet.net else {
                return None;
            };
            (arp.sender_hw_addr() == farm.entrance(1).0).then(|| arp.operation())
        });
        let expected = [ArpOperation::REQUEST, ArpOperation::REPLY];
        assert_eq!(operations.collect::<Vec<_>>(), expected);
    });
}

#[test]
#[ignore = "needs root and network namespaces"]
fn the_self_test_finds_a_port_that_does_not_flood() {
    in_every_way(|farm| {
        let test = |slot: usize| {
            farm.filters[slot]
                .self_test(Duration::from_millis(80))
                .unwrap()
        };
        assert_eq!(test(1), SelfTest::Floods);
        farm.network
            .switch
            .sh("bridge link set dev port1 flood off; bridge link set dev port3 flood off");
        if farm.delivery == Delivery::Directed {
            farm.connect(30).iter_mut().for_each(Connection::exchange);
        }
        farm.filters.iter().for_each(|filter| filter.set_lease(0));
        assert_eq!(
            [test(0), test(1)],
            [SelfTest::DoesNotFlood, SelfTest::Floods]
        );
        farm.network.switch.sh("ip link set port2 nomaster");
        assert_eq!(test(1), SelfTest::NoPeer);
    });
}
