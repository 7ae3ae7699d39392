//! How a farm shares its clients, and how planned changes move them.

use super::clients::{Visitor, Visits, residents, verify_residents};
use super::web::{self, SERVERS, SOON, edit, skcli, wait_shared_by};
use crate::lab::topology::{CLIENT_HOST, address_v4, virtual_v4, virtual_v6};
use crate::oracle::answers::AnswerCapture;
use crate::scenario::Arena;
use crate::scenario::figures::Figures;
use anyhow::ensure;
use module::Delivery;
use std::net::IpAddr;

/// The lab's client has all addresses of this network, as a router has its clients behind it.
const CROWD: &str = "10.77.128.0/17";
const WEIGHTS: &str = r#"<cluster><host name="s1"/><host name="s2" power="2"/><host name="s3" power="5"/></cluster><rule "#;

pub(in crate::scenario) fn shares(arena: &mut Arena) -> anyhow::Result<Figures> {
    let package = web::package(arena, Delivery::Flooded)?;
    edit(&package, "\"on_port\"", "\"on_addr\"")?;
    let capture = web::start(arena, &package, &SERVERS)?;
    // The weights change while the farm runs.
    edit(&package, "<rule ", WEIGHTS)?;
    skcli(arena, &format!("module config web {}", package.display()))?;
    wait_shared_by(arena, &SERVERS)?;
    arena.lab().shell(
        "client",
        &format!(
            "ip route add local {CROWD} dev lo; echo 2 >/proc/sys/net/ipv4/conf/all/arp_announce"
        ),
    )?;
    for server in SERVERS {
        arena.lab().shell(
            server,
            &format!("ip route add {CROWD} via {}", address_v4(1, CLIENT_HOST)),
        )?;
    }
    let mut figures = Figures::default();
    let first = servers_of_crowd(arena, 10_000)?;
    for (server, expected) in SERVERS.into_iter().zip([1250, 2500, 6250]) {
        let clients = first.iter().filter(|each| *each == server).count();
        ensure!(
            clients.abs_diff(expected) <= 300,
            "{server} has {clients} clients instead of {expected}"
        );
        figures.set(server, clients as f64);
    }
    for (number, server) in (0..10).zip(&first) {
        let said = skcli(arena, &format!("farm explain {}", of_crowd(number)))?;
        ensure!(
            said.contains(&format!("{server} serves the client")),
            "{server} answered, but: {said}"
        );
    }
    skcli(arena, "module stop web --server s2 --wait 30")?;
    for (before, after) in first.iter().zip(servers_of_crowd(arena, 2000)?) {
        ensure!(
            (*before == after) == (before != "s2"),
            "a client of {before} went to {after}"
        );
    }
    capture.verify()?;
    Ok(figures)
}

fn of_crowd(number: u16) -> IpAddr {
    let [high, low] = (number + 1).to_be_bytes();
    [10, 77, 128 + high, low].into()
}

fn servers_of_crowd(arena: &Arena, clients: u16) -> anyhow::Result<Vec<String>> {
    let visit = |number| Ok(Visitor::new(Some(of_crowd(number)), virtual_v4(), SOON)?.server);
    arena
        .lab()
        .client_network()?
        .within(|| (0..clients).map(visit).collect())
}

pub(in crate::scenario) fn joins(arena: &mut Arena, delivery: Delivery) -> anyhow::Result<Figures> {
    let capture = web::start(arena, &web::package(arena, delivery)?, &SERVERS[..2])?;
    let (open, visits) = (residents(arena, &SERVERS[..2])?, Visits::start(arena)?);
    skcli(arena, "module place web --server s3")?;
    skcli(arena, "module start web --server s3 --wait 30")?;
    let figures = hardly_felt(visits)?;
    residents(arena, &SERVERS)?;
    verify_residents(&open, None)?;
    verify_single_answers(arena, &capture)?;
    capture.verify()?;
    Ok(figures)
}

pub(in crate::scenario) fn drained(
    arena: &mut Arena,
    delivery: Delivery,
) -> anyhow::Result<Figures> {
    let capture = web::start(arena, &web::package(arena, delivery)?, &SERVERS)?;
    let (open, visits) = (residents(arena, &SERVERS)?, Visits::start(arena)?);
    let early = skcli(arena, "node drain s3 --wait 1")
        .err()
        .map(|error| error.to_string());
    ensure!(
        early
            .as_ref()
            .is_some_and(|said| said.contains("still has connections")),
        "{early:?}"
    );
    residents(arena, &SERVERS[..2])?;
    verify_residents(&open, None)?;
    drop(open);
    skcli(arena, "node drain s3 --wait 20")?;
    skcli(arena, "module stop web --server s2 --wait 30")?;
    let figures = hardly_felt(visits)?;
    skcli(arena, "node drain s3 --undo")?;
    wait_shared_by(arena, &["s1", "s3"])?;
    residents(arena, &["s1", "s3"])?;
    capture.verify()?;
    Ok(figures)
}

/// Checks that no new connection failed, and that at most 0.5 % waited, in the seconds around a planned change.
fn hardly_felt(visits: Visits) -> anyhow::Result<Figures> {
    let tally = visits.wait_for(1000)?;
    ensure!(
        tally.failed == 0 && tally.waited * 200 <= tally.answered,
        "{tally:?}"
    );
    let mut figures = Figures::default();
    figures.set("answered", tally.answered.into());
    figures.set("waited", tally.waited.into());
    Ok(figures)
}

fn verify_single_answers(arena: &Arena, capture: &AnswerCapture) -> anyhow::Result<()> {
    for address in [virtual_v4(), virtual_v6()] {
        capture.take_resolvers();
        let said = arena.lab().shell(
            "client",
            &format!("ip neighbour flush to {address}; ping -c 5 -i 0.05 {address}"),
        )?;
        ensure!(
            said.contains(" 5 received") && !said.contains("DUP"),
            "{said}"
        );
        let resolvers = capture.take_resolvers();
        ensure!(
            resolvers == 1,
            "{resolvers} servers said where {address} is"
        );
    }
    Ok(())
}
