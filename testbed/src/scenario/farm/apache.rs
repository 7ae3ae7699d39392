//! The template `apache-farm`, with the real Apache.

use super::web::{self, SERVERS, SOON};
use crate::lab::topology::virtual_v4;
use crate::scenario::Arena;
use crate::scenario::arena::ms_since;
use crate::scenario::figures::Figures;
use crate::wait;
use std::collections::BTreeSet;

/// Goal: all servers answer, one that hangs is restarted, the others go on without one that loses power, and it answers again after its return.
pub(in crate::scenario) fn apache(arena: &mut Arena) -> anyhow::Result<Figures> {
    let mut figures = Figures::default();
    let template = format!(
        "apache-farm --set ADDRESS={} FILTER=on_port DIR={}",
        virtual_v4(),
        arena.lab().data_path().join("www").display()
    );
    let package = web::new_module(arena, "web", &template)?;
    let _capture = web::start(arena, &package, &SERVERS)?;
    wait_answered_by(arena, &SERVERS)?;

    crate::scenario::templates::recovers_from_a_hang(arena, "s1", &mut figures)?;
    wait_answered_by(arena, &SERVERS)?;

    let cut = arena.lab_mut().power_cut("s3")?.done_ns;
    web::wait_shared_by(arena, &["s1", "s2"])?;
    wait_answered_by(arena, &["s1", "s2"])?;
    figures.set("served_ms", ms_since(cut));

    arena.lab_mut().power_on("s3")?;
    arena.lab_mut().start_daemon("s3")?;
    web::wait_shared_by(arena, &SERVERS)?;
    wait_answered_by(arena, &SERVERS)?;

    web::skcli(arena, "module stop web --all --wait 50")?;
    web::skcli(arena, "module uninstall web")?;
    std::fs::remove_dir_all(package)?;
    Ok(figures)
}

/// Waits until 40 connections in a row get the first page of these servers, and of each of them.
fn wait_answered_by(arena: &Arena, servers: &[&str]) -> anyhow::Result<()> {
    let ask = format!(
        "for _ in {{1..40}}; do curl -fsS -m 2 http://{}/; done",
        virtual_v4()
    );
    let pages: BTreeSet<String> = servers
        .iter()
        .map(|server| format!("<h1>It works on {server}</h1>"))
        .collect();
    let look = || -> Result<(), String> {
        let said = arena
            .lab()
            .shell("client", &ask)
            .map_err(|error| format!("{error:#}"))?;
        let seen: BTreeSet<String> = said.lines().map(str::to_owned).collect();
        (seen == pages).then_some(()).ok_or(format!("{seen:?}"))
    };
    Ok(wait::until(&format!("pages of {servers:?}"), SOON, look)?)
}
