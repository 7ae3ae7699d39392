//! Virtual addresses against the real kernel, in network namespaces.

use std::io::{Read, Write};
use std::net::{IpAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::{Duration, Instant};

use host_net::frames::{claim, claim_ether_type};
use host_net::{Netlink, PacketSocket};

use super::*;
use crate::test_network::{Host, in_own_network, output, run};
use node_core::vip::lifetime::Renewal;

pub(super) const FOUR: &str = "10.77.0.100";
pub(super) const SIX: &str = "fd77::100";
pub(super) const BOTH: [&str; 2] = [FOUR, SIX];
/// Every expected event happens within this time on any machine.
pub(super) const PATIENCE: Duration = Duration::from_secs(20);

pub(super) fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

/// Two interfaces joined by a cable: `here` has addresses, `there` is the LAN.
pub(super) fn cable() {
    run("ip link add here type veth peer name there");
    run("ip link set here up");
    run("ip link set there up");
    run("ip addr add 10.77.0.1/24 dev here");
    run("ip addr add fd77::1/64 dev here nodad");
}

fn place_of(address: &str) -> Interface {
    find_interface(&VirtualAddress {
        ip: ip(address),
        interface: None,
    })
    .unwrap()
}

pub(super) fn is_here(address: &str) -> bool {
    output("ip -o addr show dev here").contains(&format!(" {address}/"))
}

/// The rest of an address's lifetime in seconds; `None`: it is not here.
fn lifetime_of(address: &str) -> Option<u64> {
    let shown = output("ip -o addr show dev here");
    let line = shown
        .lines()
        .find(|line| line.contains(&format!(" {address}/")))?;
    let (_, lifetime) = line.split_once("valid_lft ").unwrap();
    let (seconds, _) = lifetime.split_once("sec").unwrap();
    Some(seconds.parse().unwrap())
}

pub(super) fn eventually(what: &str, within: Duration, condition: impl Fn() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < within, "not within {within:?}: {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
#[ignore = "needs root and network namespaces"]
fn address_lives_while_renewed_and_expires_when_renewals_stop() {
    // The renewals stop but nobody removes the address, as when the daemon is frozen.
    in_own_network(|| {
        cable();
        for address in BOTH {
            let may_renew = Arc::new(AtomicBool::new(true));
            let questions = Arc::new(AtomicU8::new(0));
            let (asked, counted) = (Arc::clone(&may_renew), Arc::clone(&questions));
            let keeper = AddressKeeper::start(&place_of(address), ip(address), move || {
                counted.fetch_add(1, Ordering::Relaxed);
                if asked.load(Ordering::Relaxed) {
                    Renewal::Renew
                } else {
                    Renewal::Skip
                }
            })
            .unwrap();
            // Each renewal asks twice, so the first lifetime is over by then.
            eventually("five renewals", PATIENCE, || {
                questions.load(Ordering::Relaxed) > 10
            });
            eventually("it outlives its first lifetime", PATIENCE, || {
                is_here(address)
            });
            may_renew.store(false, Ordering::Relaxed);
            // The kernel counts in seconds, and removes expired addresses at its next check.
            let left = lifetime_of(address);
            assert!(left.is_none_or(|seconds| seconds <= 1), "{left:?} s left");
            eventually("expired", PATIENCE, || !is_here(address));
            eventually("seen by the keeper", PATIENCE, || !keeper.is_held());
        }
    });
}

#[test]
#[ignore = "needs root and network namespaces"]
fn losing_the_right_removes_the_address_at_the_next_renewal() {
    in_own_network(|| {
        cable();
        for address in BOTH {
            let may_renew = Arc::new(AtomicBool::new(true));
            let asked = Arc::clone(&may_renew);
            let keeper = AddressKeeper::start(&place_of(address), ip(address), move || {
                asked.load(Ordering::Relaxed)
            })
            .unwrap();
            assert!(is_here(address));
            may_renew.store(false, Ordering::Relaxed);
            eventually("let go", PATIENCE, || !keeper.is_held());
            assert!(!is_here(address));
        }
    });
}

#[test]
#[ignore = "needs root and network namespaces"]
fn addresses_that_share_a_thread_keep_and_lose_their_right_separately() {
    in_own_network(|| {
        cable();
        let addresses = Vec::from_iter((150..180).map(|host| {
            let (address, right) = (format!("10.77.0.{host}"), Arc::new(AtomicBool::new(true)));
            let asked = Arc::clone(&right);
            let may_renew = move || asked.load(Ordering::Relaxed);
            let keeper = AddressKeeper::start(&place_of(FOUR), ip(&address), may_renew).unwrap();
            (address, right, keeper)
        }));
        let (lost, kept) = addresses.split_at(15);
        for (_, right, _) in lost {
            right.store(false, Ordering::Relaxed);
        }
        for (address, right, _) in lost {
            eventually("removed", PATIENCE, || !is_here(address));
            // This would bring back an address that has merely expired.
            right.store(true, Ordering::Relaxed);
        }
        // An address that is not renewed does not outlive this.
        std::thread::sleep(node_core::vip::lifetime::EXPIRY_MAX);
        for (group, expected) in [(lost, false), (kept, true)] {
            for (address, _, keeper) in group {
                assert_eq!(
                    (is_here(address), keeper.is_held()),
                    (expected, expected),
                    "{address}"
                );
            }
        }
    });
}

#[test]
#[ignore = "needs root and network namespaces"]
fn drop_now_has_removed_the_address_when_it_returns() {
    in_own_network(|| {
        cable();
        for address in BOTH {
            let keeper = AddressKeeper::start(&place_of(address), ip(address), || true).unwrap();
            assert!(is_here(address) && keeper.is_held());
            keeper.drop_now();
            assert!(!is_here(address) && !keeper.is_held());
            drop(keeper);
            assert!(!is_here(address));
        }
    });
}

#[test]
#[ignore = "needs root and network namespaces"]
fn right_lost_during_a_renewal_leaves_no_address() {
    // The right ends between the check before a renewal and the renewal itself.
    in_own_network(|| {
        cable();
        let questions = Arc::new(AtomicU8::new(0));
        let asked = Arc::clone(&questions);
        let keeper = AddressKeeper::start(&place_of(FOUR), ip(FOUR), move || {
            // The start asks twice.
            asked.fetch_add(1, Ordering::Relaxed) != 3
        })
        .unwrap();
        eventually("removed", PATIENCE, || !keeper.is_held());
        assert_eq!(questions.load(Ordering::Relaxed), 4);
        assert!(!is_here(FOUR));
    });
}

/// Goal: the server's own connections do not come from an address that may leave it. Method: ask for the way to a neighbour whose address
/// is nearer to the virtual one.
#[test]
#[ignore = "needs root and network namespaces"]
fn regression_an_ipv6_address_is_not_the_source_of_the_server() {
    in_own_network(|| {
        cable();
        let _keeper = AddressKeeper::start(&place_of(SIX), ip(SIX), || true).unwrap();
        let way = output("ip route get fd77::101");
        assert!(way.contains(" src fd77::1 "), "{way}");
    });
}

#[test]
#[ignore = "needs root and network namespaces"]
fn without_the_right_nothing_is_added() {
    in_own_network(|| {
        cable();
        let refused = AddressKeeper::start(&place_of(FOUR), ip(FOUR), || false);
        assert!(matches!(refused, Err(AddressError::NotAllowed { .. })));
        assert!(!is_here(FOUR));
    });
}

#[test]
#[ignore = "needs root and network namespaces"]
fn address_removed_by_somebody_else_comes_back() {
    in_own_network(|| {
        cable();
        let _keeper = AddressKeeper::start(&place_of(FOUR), ip(FOUR), || true).unwrap();
        run("ip addr flush dev here");
        eventually("added again", PATIENCE, || is_here(FOUR));
    });
}

fn lan_of(address: &str) -> PacketSocket {
    let lan = find_interface(&VirtualAddress {
        ip: ip(address),
        interface: Some("there".to_owned()),
    })
    .unwrap();
    PacketSocket::open(lan.index, Some(claim_ether_type(ip(address)))).unwrap()
}

/// The hardware address in the next frame that claims `address`.
fn next_claim(lan: &PacketSocket, address: IpAddr) -> Mac {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let frame = lan.receive(deadline).unwrap();
        let frame = frame.filter(|_| Instant::now() < deadline);
        let frame = frame.unwrap_or_else(|| panic!("{address} is not announced"));
        if let Some(mac) = claim(&frame, address) {
            return mac;
        }
    }
}

/// Goal: the neighbours hear of an address before anybody can use it, and again later. Method: the keeper is dropped at once, so only the
/// announcement before its return can arrive; `announce.rs` tests the repetitions.
#[test]
#[ignore = "needs root and network namespaces"]
fn address_is_announced_on_the_lan_at_once_and_again() {
    in_own_network(|| {
        cable();
        for address in BOTH {
            let place = place_of(address);
            let per_announcement = if ip(address).is_ipv4() { 2 } else { 1 };
            let start = || AddressKeeper::start(&place, ip(address), || true).unwrap();
            let lan = lan_of(address);
            let keeper = start();
            keeper.drop_now();
            for _ in 0..per_announcement {
                assert_eq!(Some(next_claim(&lan, ip(address))), place.mac);
            }
            drop(keeper);
            let lan = lan_of(address);
            let _keeper = start();
            for _ in 0..=per_announcement {
                assert_eq!(Some(next_claim(&lan, ip(address))), place.mac);
            }
        }
    });
}

#[test]
#[ignore = "needs root and network namespaces"]
fn neighbours_follow_an_announced_address() {
    // The host remembers another owner of the address; one announcement must correct it.
    in_own_network(|| {
        cable();
        let host = Host::new();
        host.take("there");
        host.run("ip link set there up");
        host.run("ip addr add 10.77.0.2/24 dev there");
        host.run("ip addr add fd77::2/64 dev there nodad");
        for address in BOTH {
            host.run(&format!(
                "ip neigh replace {address} lladdr 02:00:00:00:00:99 nud stale dev there"
            ));
            let place = place_of(address);
            let _keeper = AddressKeeper::start(&place, ip(address), || true).unwrap();
            let mac = place.mac.unwrap().to_string();
            eventually("the neighbour follows", PATIENCE, || {
                host.output("ip neigh show dev there")
                    .lines()
                    .any(|line| line.starts_with(address) && line.contains(&mac))
            });
        }
    });
}

#[test]
#[ignore = "needs root and network namespaces"]
fn probe_finds_a_machine_that_has_the_address() {
    in_own_network(|| {
        cable();
        let host = Host::new();
        host.take("there");
        host.run("ip link set there up");
        for (address, bits) in [(FOUR, 24), (SIX, 64)] {
            let place = place_of(address);
            probe(&place, ip(address), PROBE_WAIT).unwrap();
            let nodad = if bits == 64 { "nodad" } else { "" };
            host.run(&format!("ip addr add {address}/{bits} dev there {nodad}"));
            let found = probe(&place, ip(address), Duration::from_secs(2));
            let Err(AddressError::InUse { mac, .. }) = found else {
                panic!("{address}: {found:?}");
            };
            assert_ne!(Some(mac), place.mac);
        }
    });
}

#[test]
#[ignore = "needs root and network namespaces"]
fn own_address_does_not_answer_its_own_probe() {
    in_own_network(|| {
        cable();
        let host = Host::new();
        host.take("there");
        host.run("ip link set there up");
        for address in BOTH {
            let place = place_of(address);
            let _keeper = AddressKeeper::start(&place, ip(address), || true).unwrap();
            probe(&place, ip(address), PROBE_WAIT).unwrap();
        }
    });
}

#[test]
#[ignore = "needs root and network namespaces"]
fn leftovers_of_a_killed_daemon_are_removed_and_permanent_addresses_stay() {
    in_own_network(|| {
        cable();
        let interface = place_of(FOUR);
        let former = Netlink::open().unwrap();
        for address in BOTH {
            configure::hold(&former, interface.index, ip(address), 60).unwrap();
        }
        let removed =
            remove_leftovers(&[ip(FOUR), ip(SIX), ip("10.77.0.1"), ip("10.1.1.1")]).unwrap();
        assert_eq!(removed.len(), 2, "{removed:?}");
        assert!(!is_here(FOUR) && !is_here(SIX) && is_here("10.77.0.1"));
    });
}

/// Goal: a server that lost the right to lead keeps none of its addresses. Method: somebody has configured one of them by hand meanwhile,
/// permanently and with the prefix of the network.
#[test]
#[ignore = "needs root and network namespaces"]
fn regression_fencing_takes_an_address_away_whoever_configured_it() {
    in_own_network(|| {
        cable();
        run("ip addr add 10.77.0.100/24 dev here");
        configure::hold(&Netlink::open().unwrap(), place_of(SIX).index, ip(SIX), 60).unwrap();
        let addresses = BOTH.map(ip);
        assert_eq!(remove_all(&addresses).unwrap().len(), 2);
        assert!(!is_here(FOUR) && !is_here(SIX) && is_here("10.77.0.1"));
        assert!(remove_all(&addresses).unwrap().is_empty());
    });
}

/// Goal: removing an address that somebody configured does not cut the server off. Method: that address was configured first, so the kernel
/// treats the server's own address in the same subnet as dependent on it.
#[test]
#[ignore = "needs root and network namespaces"]
fn regression_a_configured_address_goes_without_the_others_of_its_subnet() {
    in_own_network(|| {
        run("ip link add here type veth peer name there");
        run("ip link set here up");
        std::fs::write("/proc/sys/net/ipv4/conf/here/promote_secondaries", "0").unwrap();
        run("ip addr add 10.77.0.100/24 dev here");
        run("ip addr add 10.77.0.1/24 dev here");
        let here = find_interface(&VirtualAddress {
            ip: ip("10.77.0.7"),
            interface: None,
        });
        let _held = AddressKeeper::start(&here.unwrap(), ip("10.77.0.7"), || true).unwrap();
        let removed = remove_configured(&[ip(FOUR), ip("10.77.0.7")]).unwrap();
        assert_eq!(removed.len(), 1, "{removed:?}");
        assert_eq!(removed[0].interface, "here");
        assert!(!is_here(FOUR));
        assert!(is_here("10.77.0.1"), "the server's own address is gone");
        assert!(is_here("10.77.0.7"), "what the module holds is gone");
    });
}

#[test]
#[ignore = "needs root and network namespaces"]
fn permanent_address_of_this_machine_is_refused() {
    in_own_network(|| {
        cable();
        let wanted = VirtualAddress {
            ip: ip("10.77.0.1"),
            interface: None,
        };
        let refused = find_interface(&wanted);
        assert!(matches!(
            refused,
            Err(AddressError::AlreadyPermanent { .. })
        ));
    });
}

/// Goal: clients learn at once that they must connect again when an address leaves, also those of a socket for both families; connections
/// of other addresses go on.
#[test]
#[ignore = "needs root and network namespaces"]
fn connections_of_an_address_end_before_it_leaves() {
    in_own_network(|| {
        cable();
        run(&format!("ip addr add {FOUR}/32 dev here"));
        run(&format!("ip addr add {SIX}/128 dev here nodad"));
        for (address, listen, ends) in [
            (FOUR, "0.0.0.0:0", true),
            (FOUR, "[::]:0", true),
            (SIX, "[::]:0", true),
            ("10.77.0.1", "0.0.0.0:0", false),
        ] {
            let server = TcpListener::bind(listen).unwrap();
            let port = server.local_addr().unwrap().port();
            let mut client = TcpStream::connect((ip(address), port)).unwrap();
            let (mut served, _) = server.accept().unwrap();
            // A client on the same machine has the address, too, so both ends may be found.
            let ended = [FOUR, SIX].map(|each| connections::reset(ip(each)).unwrap() > 0);
            assert_eq!(
                ended,
                [FOUR, SIX].map(|each| each == address),
                "{address} {listen}"
            );
            // Fails where the connection has ended.
            let _ = served.write_all(b"more");
            let outcome = client.read(&mut [0; 8]);
            assert_eq!(outcome.is_err(), ends, "{address} {listen}: {outcome:?}");
        }
    });
}

#[test]
fn repeats_are_due_at_their_pace_until_they_end() {
    let s = Duration::from_secs;
    let repeats = Repeats {
        every: s(60),
        lasting: s(1200),
    };
    for (since_added, since_last, due) in [
        (59, 59, false),
        (60, 60, true),
        (1200, 60, true),
        (1201, 61, false),
    ] {
        assert_eq!(
            repeats.is_due(s(since_added), s(since_last)),
            due,
            "{since_added}"
        );
    }
}
