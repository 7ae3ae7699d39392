//! Tests with an address that another machine has too, on a cable between two hosts.

use std::sync::atomic::{AtomicBool, Ordering};

use super::*;
use crate::addresses::tests::{BOTH, FOUR, PATIENCE, SIX, cable, eventually, ip, is_here};
use crate::test_network::{Host, in_own_network, run};

/// Another machine on the LAN.
fn neighbour() -> Host {
    let host = Host::new();
    host.take("there");
    host.run("ip link set there up");
    host.run("ip addr add 10.77.0.2/24 dev there");
    host.run("ip addr add fd77::2/64 dev there nodad");
    host
}

fn take(host: &Host, address: &str) {
    let (bits, nodad) = if address.contains(':') {
        (64, "nodad")
    } else {
        (24, "")
    };
    host.run(&format!("ip addr add {address}/{bits} dev there {nodad}"));
}

fn give_up(host: &Host, address: &str) {
    let bits = if address.contains(':') { 64 } else { 24 };
    host.run(&format!("ip addr del {address}/{bits} dev there"));
}

fn holder(address: &str) -> AddressHolder {
    let wanted = VirtualAddress {
        ip: ip(address),
        interface: None,
    };
    AddressHolder::ask(wanted, Instant::now(), || Renewal::Renew).unwrap()
}

fn text(holder: &AddressHolder) -> String {
    holder
        .trouble()
        .map_or_else(String::new, |trouble| trouble.text)
}

/// Goal: the holder does not take an address that another machine has, names that machine, and adds the address as soon as it is free.
#[test]
#[ignore = "needs root and network namespaces"]
fn an_address_in_use_is_not_taken_until_it_is_free() {
    in_own_network(|| {
        cable();
        let host = neighbour();
        for address in BOTH {
            take(&host, address);
            let holder = holder(address);
            holder.want();
            eventually("known to last", PATIENCE, || {
                holder
                    .trouble()
                    .is_some_and(|trouble| trouble.urgency == Urgency::Lasting)
            });
            assert!(!is_here(address));
            let mac = host.output("cat /sys/class/net/there/address");
            assert!(
                text(&holder).contains(mac.trim()),
                "{mac}: {}",
                text(&holder)
            );
            assert!(text(&holder).contains("on here"), "{}", text(&holder));
            give_up(&host, address);
            eventually("taken when it is free", PATIENCE, || is_here(address));
            eventually("nothing to tell", PATIENCE, || holder.trouble().is_none());
        }
    });
}

/// Goal: a takeover does not wait for an address that no machine has.
#[test]
#[ignore = "needs root and network namespaces"]
fn a_free_address_is_here_when_it_is_wanted() {
    in_own_network(|| {
        cable();
        let _host = neighbour();
        for address in BOTH {
            let mut holder = holder(address);
            holder.want();
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .build()
                .unwrap();
            runtime.block_on(holder.settled(PATIENCE));
            assert!(is_here(address));
            assert_eq!(holder.trouble(), None);
            holder.let_go();
            assert!(!is_here(address));
            holder.want();
            eventually("wanted again", PATIENCE, || is_here(address));
            drop(holder);
            assert!(!is_here(address));
        }
    });
}

/// Goal: two servers never have one address, however long the kernel of a frozen one keeps it. Method: nobody renews the address, and
/// another one is added to the same machine before it expires, so that the kernel checks a second later.
#[test]
#[ignore = "needs root and network namespaces"]
fn regression_an_address_that_outlives_its_lifetime_is_waited_for() {
    in_own_network(|| {
        cable();
        let host = neighbour();
        for (address, other) in [(FOUR, "10.88.0.1"), (SIX, "fd88::1")] {
            let bits = if address.contains(':') {
                "128 nodad"
            } else {
                "32"
            };
            let add = |address: &str, seconds| {
                let (bits, nodad) = bits.split_once(' ').unwrap_or((bits, ""));
                host.run(&format!(
                    "ip addr add {address}/{bits} dev there valid_lft {seconds} preferred_lft {seconds} {nodad}"
                ));
            };
            let has_it = || {
                let shown = host.output("ip -o addr show dev there");
                shown.contains(&format!(" {address}/"))
            };
            add(address, 1);
            std::thread::sleep(Duration::from_millis(850));
            add(other, 60);
            let holder = holder(address);
            holder.want();
            eventually("taken", PATIENCE, || is_here(address));
            assert!(!has_it(), "{address} is on two machines");
        }
    });
}

/// Goal: the holder finds a machine that takes the address later without announcing it, announces the address again, and keeps it.
#[test]
#[ignore = "needs root and network namespaces"]
fn a_second_owner_is_found_and_the_address_defended() {
    in_own_network(|| {
        cable();
        let host = neighbour();
        let holders = BOTH.map(holder);
        for holder in &holders {
            holder.want();
        }
        eventually("here", PATIENCE, || BOTH.into_iter().all(is_here));
        // Wait, because an answer right after the address was added would count as a late one.
        std::thread::sleep(Duration::from_millis(700));
        for address in BOTH {
            take(&host, address);
        }
        for (address, holder) in BOTH.into_iter().zip(&holders) {
            eventually("found", PATIENCE, || {
                text(holder).contains("on another machine too")
            });
            assert!(is_here(address), "{address}");
            give_up(&host, address);
            eventually("over", PATIENCE, || holder.trouble().is_none());
        }
    });
}

/// Goal: another interface of this server in the same LAN, which answers for all its addresses, does not count as another machine.
#[test]
#[ignore = "needs root and network namespaces"]
fn own_answers_on_another_interface_are_no_conflict() {
    in_own_network(|| {
        cable();
        let holder = holder(FOUR);
        holder.want();
        eventually("here", PATIENCE, || is_here(FOUR));
        // The other end of the cable belongs to this machine and answers the next questions.
        std::thread::sleep(Duration::from_millis(600));
        assert!(is_here(FOUR));
        assert_eq!(holder.trouble(), None);
    });
}

/// Goal: an address comes back with the right to it, whatever the agent does.
#[test]
#[ignore = "needs root and network namespaces"]
fn an_address_returns_with_the_right_to_it() {
    in_own_network(|| {
        cable();
        let may_renew = Arc::new(AtomicBool::new(true));
        let asked = Arc::clone(&may_renew);
        let wanted = VirtualAddress {
            ip: ip(FOUR),
            interface: None,
        };
        let holder = AddressHolder::ask(wanted, Instant::now(), move || {
            asked.load(Ordering::Relaxed).into()
        })
        .unwrap();
        holder.want();
        eventually("here", PATIENCE, || is_here(FOUR));
        may_renew.store(false, Ordering::Relaxed);
        eventually("gone with the right", PATIENCE, || !is_here(FOUR));
        may_renew.store(true, Ordering::Relaxed);
        eventually("back with the right", PATIENCE, || is_here(FOUR));
        run("ip link set here down");
        eventually("told", PATIENCE, || text(&holder).contains("is down"));
    });
}

/// Goal: an idle holder reacts to the loss of its address before its next probe, which is 2 s away.
#[test]
#[ignore = "needs root and network namespaces"]
fn an_idle_holder_is_woken_when_its_address_is_removed() {
    in_own_network(|| {
        cable();
        let may_renew = Arc::new(AtomicBool::new(true));
        let asked = Arc::clone(&may_renew);
        let wanted = VirtualAddress {
            ip: ip(FOUR),
            interface: None,
        };
        let renewal = move || asked.swap(true, Ordering::Relaxed).into();
        let holder = AddressHolder::ask(wanted, Instant::now(), renewal).unwrap();
        holder.want();
        let deny_once = || may_renew.store(false, Ordering::Relaxed);
        let release = || {
            holder.let_go();
            holder.want();
        };
        for remove in [&deny_once as &dyn Fn(), &release] {
            let state = || holder.shared.state.lock();
            eventually("idle", PATIENCE, || {
                state().inquiry.ask_at() > holder.shared.now() + Duration::from_millis(1800)
            });
            let probe_at = state().inquiry.ask_at();
            let added_at = state().added_at;
            remove();
            eventually("added again", PATIENCE, || state().added_at > added_at);
            assert!(state().added_at < probe_at);
        }
    });
}
