//! Attaching, refusing and detaching leave nothing behind, and neither does a killed daemon.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use super::network::{
    Answers, FARM, Machine, Network, addresses, await_route, mac, settings, table, until,
    virtual_mac,
};
use crate::kernel::boot_ns;
use crate::{
    Delivery, Filter, Hook, HookChoice, Mac, Settings, WhyTc, check_support, remove_leftovers,
};

/// Everything that a filter changes.
fn snapshot(server: &Machine) -> String {
    server.sh(&format!(
        "ip -d link; ip address; ip maddress; ip route show table all; bridge fdb; tc qdisc
        tc filter show dev lan ingress; tc filter show dev lan egress; cat /proc/sys/net/ipv4/conf/*/arp_*; ls {}",
        server.run_dir.path().display()
    ))
}

fn serve(network: &Network, farm: u8) -> Filter {
    let settings = network.settings(farm, 0, Delivery::Flooded);
    let filter =
        network.servers[0].within(|| Filter::attach_with(settings, HookChoice::Xdp).unwrap());
    await_route(&network.servers[0], farm);
    filter.set_table(&table(&[&[0]]));
    assert_eq!(network.ask(farm, virtual_mac(farm)), Answers::default());
    filter.set_lease(u64::MAX);
    filter
}

#[test]
#[ignore = "needs root and network namespaces"]
fn two_farms_share_an_interface_and_leave_nothing_behind() {
    let network = Network::new();
    let server = &network.servers[0];
    let before = snapshot(server);
    assert_eq!(
        server.within(|| check_support("lan").unwrap()),
        Hook::Tc(WhyTc::VirtualDevice)
    );
    let [first, second] = [100, 101].map(|farm| serve(&network, farm));
    assert_eq!(
        [first.hook(), second.hook()],
        [Hook::Xdp, Hook::Tc(WhyTc::XdpTaken)]
    );
    assert!(
        server
            .sh("ip maddress show lan")
            .contains("ff02::1:ff00:64")
    );
    for (host, to) in [
        (100, virtual_mac(100)),
        (101, virtual_mac(101)),
        (1, mac(1)),
    ] {
        assert!(network.ask(host, to).has_all(), "host {host}");
    }
    first.detach().unwrap();
    assert_eq!(network.ask(100, virtual_mac(100)), Answers::default());
    assert_eq!(network.ask(101, virtual_mac(101)), Answers::ONE_EACH);
    assert_eq!(
        server.sh("cat /proc/sys/net/ipv4/conf/all/arp_announce"),
        "2\n"
    );
    drop(second);
    assert_eq!(snapshot(server), before);
}

#[test]
#[ignore = "needs root and network namespaces"]
fn what_the_operator_has_set_stays() {
    let network = Network::new();
    let server = &network.servers[0];
    server.sh(
        "tc qdisc add dev lan clsact; echo 2 >/proc/sys/net/ipv4/conf/all/arp_ignore
        tc filter add dev lan ingress prio 1 protocol ip u32 match ip dport 22 0xffff",
    );
    let before = snapshot(server);
    let filter = serve(&network, FARM);
    assert_eq!(network.ask(FARM, virtual_mac(FARM)), Answers::ONE_EACH);
    filter.detach().unwrap();
    assert_eq!(snapshot(server), before);
}

#[test]
#[ignore = "needs root and network namespaces"]
fn a_farm_stops_although_its_interface_and_its_journal_are_gone() {
    let network = Network::new();
    let server = &network.servers[0];
    let filter = serve(&network, FARM);
    server.sh("ip link delete lan");
    std::fs::remove_dir_all(server.run_dir.path()).unwrap();
    filter.detach().unwrap();
    assert!(!server.sh("ip address").contains("192.0.2"));
}

#[test]
#[ignore = "needs root and network namespaces"]
fn a_device_without_xdp_gets_tc() {
    let server = Machine::new();
    server.sh("ip link add lan up type bridge");
    let settings = settings(FARM, 0, Delivery::Flooded, server.run_dir.path());
    let filter = server.within(|| Filter::attach_with(settings, HookChoice::Xdp).unwrap());
    assert_eq!(filter.hook(), Hook::Tc(WhyTc::XdpRefused));
}

#[test]
#[ignore = "needs root and network namespaces"]
fn a_refusal_says_why_and_changes_nothing() {
    let network = Network::new();
    let server = &network.servers[0];
    server.sh(
        "ip link add br0 type bridge; ip link add port master br0 type veth peer name shaped
        tc qdisc add dev shaped ingress; echo 1 >/proc/sys/net/ipv6/conf/lo/disable_ipv6",
    );
    type Slip = fn(&mut Settings);
    let cases: [(Slip, &str); 13] = [
        (|s| s.interface = "eth9".into(), "has no interface eth9"),
        (|s| s.interface = "lo".into(), "not an Ethernet interface"),
        (|s| s.interface = "port".into(), "part of a bond, a bridge"),
        (|s| s.interface = "shaped".into(), "an ingress qdisc"),
        (|s| s.name = "a\nb".into(), "cannot be the name"),
        (|s| s.slot = 16, "17 servers, but at most 16"),
        (|s| s.rules.rules[0].group = 8, "9 groups, but at most 8"),
        (
            |s| s.virtual_mac = Mac::BROADCAST,
            "cannot be the virtual MAC",
        ),
        (
            |s| s.rules.addresses.push([224, 0, 0, 1].into()),
            "cannot be a farm address",
        ),
        (|s| s.rules.addresses.extend(addresses(FARM)), "twice"),
        (
            |s| s.rules.rules[0].address = Some(addresses(9)[0]),
            "a rule names 192.0.2.9",
        ),
        (
            |s| s.rules.addresses.extend(addresses(1)),
            "already has the address 192.0.2.1,",
        ),
        // This is the last step, so all others are undone.
        (|_| {}, "cannot add 2001:db8::64 to lo"),
    ];
    let before = snapshot(server);
    for (slip, expected) in cases {
        let mut settings = network.settings(FARM, 0, Delivery::Flooded);
        slip(&mut settings);
        let error = server.within(|| Filter::attach(settings).unwrap_err());
        assert!(error.to_string().contains(expected), "{expected}: {error}");
        assert_eq!(snapshot(server), before, "{expected}");
    }
}

const DAEMON_RUN_DIR: &str = "FARM_TEST_DAEMON_RUN_DIR";

/// Serves, and shortens its lease to 100 ms for each line of input.
fn be_the_daemon(run_dir: &Path) {
    let filter = Filter::attach(settings(FARM, 0, Delivery::Directed, run_dir)).unwrap();
    filter.set_table(&table(&[&[0]]));
    filter.set_lease(boot_ns() + 600_000_000_000);
    println!("leased");
    for _line in std::io::stdin().lines() {
        filter.set_lease(boot_ns() + 100_000_000);
        println!("leased");
    }
}

/// The test starts itself as the daemon, with a boot clock that is a day ahead. Directed delivery is the hard case, because the
/// kernel would accept those frames without any filter.
#[test]
#[ignore = "needs the program unshare"]
fn a_killed_daemon_falls_silent_and_its_leftovers_go() {
    if let Some(run_dir) = std::env::var_os(DAEMON_RUN_DIR) {
        return be_the_daemon(run_dir.as_ref());
    }
    needs::programs(&["unshare"]);
    let network = Network::new();
    let server = &network.servers[0];
    let before = snapshot(server);
    let mut command = Command::new("unshare");
    command
        .args(["--kill-child", "--time", "--boottime", "86400"])
        .arg(std::env::current_exe().unwrap())
        .args(["a_killed_daemon", "--ignored", "--nocapture"])
        .env(DAEMON_RUN_DIR, server.run_dir.path())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut daemon = server.within(|| command.spawn()).unwrap();
    let lines = BufReader::new(daemon.stdout.take().unwrap()).lines();
    let mut leases = lines
        .map(Result::unwrap)
        .filter(|line| line.ends_with("leased"));
    leases.next().unwrap();
    await_route(server, FARM);
    assert_eq!(network.ask(FARM, mac(1)), Answers::ONE_EACH);

    std::io::Write::write_all(daemon.stdin.as_mut().unwrap(), b"\n").unwrap();
    leases.next().unwrap();
    let end = boot_ns() + 100_000_000;
    // `wait` would close the input, and the daemon might then end in good order.
    let _input = daemon.stdin.take();
    daemon.kill().unwrap();
    daemon.wait().unwrap();
    until(|| !server.sh("ip maddress").contains("ff02::1:ff00:64"));
    until(|| boot_ns() >= end);
    assert_eq!(network.ask(FARM, mac(1)), Answers::default());
    assert_ne!(snapshot(server), before);
    for _twice in 0..2 {
        server.within(|| remove_leftovers("farm100", server.run_dir.path()).unwrap());
        assert_eq!(snapshot(server), before);
    }
}

#[test]
#[ignore = "needs root and network namespaces"]
fn the_route_of_a_netmask_comes_back_and_goes_with_the_farm() {
    let network = Network::new();
    let server = &network.servers[0];
    let mut filter = serve(&network, 100);
    let has_route = || server.sh("ip route").contains("198.51.100.0/24 dev lan");
    filter.add_network([198, 51, 100, 9].into(), 24).unwrap();
    server.sh("ip route del 198.51.100.0/24");
    assert!(!has_route());
    filter.keep_networks().unwrap();
    assert!(has_route());
    let settings = network.settings(100, 0, Delivery::Flooded);
    server.within(|| remove_leftovers(&settings.name, &settings.run_dir).unwrap());
    assert!(!has_route());
}
