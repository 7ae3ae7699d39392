//! Farm and light modules: three servers with the real nginx, and clients over IPv4 and IPv6.

mod apache;
mod clients;
mod firewalls;
mod losses;
mod operating;
mod sharing;
mod timing;
mod web;

pub(super) use losses::either_of_two;

use super::{Limit, Scenario, Start};
use crate::cluster::profile::Profile;
use module::Delivery::{Directed, Flooded};

/// How soon after the loss of a server every new connection is answered.
pub(super) const ANSWERED: Limit = Limit {
    figure: "answered_ms",
    max: |profile| match profile {
        Profile::Fast => 1200.0,
        Profile::Default => 2500.0,
        Profile::Wide => profile.takeover_ms_max(),
    },
};

pub(super) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "farm_shares",
        about: "10,000 clients: shares follow the weights, a client stays on its server, only the clients of a server that leaves move",
        start: Start::ThreeServers,
        bounds: &[],
        round: sharing::shares,
    },
    Scenario {
        name: "farm_server_power_cut",
        about: "a server loses power: new connections are answered soon, those to the others do not notice",
        start: Start::ThreeServers,
        bounds: &[ANSWERED],
        round: |arena| losses::power_cut(arena, Flooded),
    },
    Scenario {
        name: "farm_server_power_cut_directed",
        about: "as farm_server_power_cut, with vmac_directed",
        start: Start::ThreeServers,
        bounds: &[ANSWERED],
        round: |arena| losses::power_cut(arena, Directed),
    },
    Scenario {
        name: "farm_server_cut_off",
        about: "a server reaches the clients but no other server: it stops answering before its buckets move",
        start: Start::ThreeServers,
        bounds: &[],
        round: |arena| losses::cut_off(arena, Flooded),
    },
    Scenario {
        name: "farm_server_cut_off_directed",
        about: "as farm_server_cut_off, with vmac_directed",
        start: Start::ThreeServers,
        bounds: &[],
        round: |arena| losses::cut_off(arena, Directed),
    },
    Scenario {
        name: "farm_daemon_frozen",
        about: "a daemon is frozen, later killed: the kernel closes its filter, and the next daemon serves again",
        start: Start::ThreeServers,
        bounds: &[],
        round: |arena| losses::frozen(arena, Flooded),
    },
    Scenario {
        name: "farm_daemon_frozen_directed",
        about: "as farm_daemon_frozen, with vmac_directed",
        start: Start::ThreeServers,
        bounds: &[],
        round: |arena| losses::frozen(arena, Directed),
    },
    Scenario {
        name: "farm_server_joins",
        about: "a server joins under 400 connections: none breaks; ping and ARP get one answer",
        start: Start::ThreeServers,
        bounds: &[],
        round: |arena| sharing::joins(arena, Flooded),
    },
    Scenario {
        name: "farm_server_joins_directed",
        about: "as farm_server_joins, with vmac_directed",
        start: Start::ThreeServers,
        bounds: &[],
        round: |arena| sharing::joins(arena, Directed),
    },
    Scenario {
        name: "farm_server_drained",
        about: "a server is drained under 400 connections, another one stopped: none breaks, none is refused",
        start: Start::ThreeServers,
        bounds: &[],
        round: |arena| sharing::drained(arena, Flooded),
    },
    Scenario {
        name: "farm_server_drained_directed",
        about: "as farm_server_drained, with vmac_directed",
        start: Start::ThreeServers,
        bounds: &[],
        round: |arena| sharing::drained(arena, Directed),
    },
    Scenario {
        name: "farm_bad_input",
        about: "unknown servers, a taken address, a switch that does not flood: clear refusals, and nothing half set up",
        start: Start::ThreeServers,
        bounds: &[],
        round: operating::bad_input,
    },
    Scenario {
        name: "farm_firewalls",
        about: "a firewall lacks the port, or all admit only clients: no client fails; a stopped server is a client",
        start: Start::ThreeServers,
        bounds: &[],
        round: firewalls::firewalls,
    },
    Scenario {
        name: "farm_of_apache",
        about: "the template apache-farm: all servers answer, one loses power and returns",
        start: Start::ThreeServersFor("apache2"),
        bounds: &[],
        round: apache::apache,
    },
    Scenario {
        name: "farm_beside_others",
        about: "a farm that scripts open, a light module and a mirror on the same servers, with rules and health URLs",
        start: Start::ThreeServers,
        bounds: &[],
        round: operating::beside_others,
    },
    Scenario {
        name: "rules_in_time",
        about: "a process, a port, a gateway, a custom checker and a cable fail: each rule acts in time, and the module wakes up again",
        start: Start::ThreeServers,
        bounds: &[],
        round: timing::rules_in_time,
    },
];
