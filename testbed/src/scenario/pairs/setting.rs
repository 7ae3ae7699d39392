//! A tie-breaker is set, changed and refused, and outlasts a server.

use super::{SERVERS, refused, typed};
use crate::lab::Tiebreaker::{Bucket, Router, Share};
use crate::lab::appliance::BUCKET;
use crate::scenario::arena::Arena;
use crate::scenario::excuse;
use crate::scenario::failover::primary_power_cut;
use crate::scenario::figures::Figures;
use crate::scenario::membership::{
    self, ask, found, join, must, three_vote, token, wait_fresh, wait_members,
};
use crate::wait;
use anyhow::ensure;

const SET: &str = "cluster tiebreaker set";

/// Goal: a running cluster changes its way to break ties, and the writer does not notice. No dry run changes anything.
pub(in crate::scenario) fn changes(arena: &mut Arena) -> anyhow::Result<Figures> {
    arena.ready()?;
    let (began, epoch) = (wait::boot_ns(), arena.cluster().module_state("s1")?.epoch);
    wait_kind(arena, "witness")?;
    let set_share = arena.cluster_mut().prepare_tiebreaker(Share)?;
    refused(arena, "s1", &set_share, "witness")?;
    leave(arena, "w")?;
    let mut kind = "none";
    for (next, next_kind) in [
        (Some(Share), "store"),
        (Some(Router), "router"),
        (None, "none"),
        (Some(Bucket), "store"),
        (Some(Share), "store"),
    ] {
        let command = match next {
            Some(next) => arena.cluster_mut().prepare_tiebreaker(next)?,
            None => "cluster tiebreaker unset".to_owned(),
        };
        must(
            &command,
            &typed(arena, "s2", &format!("{command} --dry-run"))?,
        )?;
        verify_kind(arena, kind)?;
        arena.cluster_mut().set_tiebreaker(next)?;
        kind = next_kind;
        wait_kind(arena, kind)?;
        if next.is_some() {
            ask(arena, "s2", &["cluster", "tiebreaker", "test"])?;
        }
    }
    let token = token(arena, "s1", true)?;
    must("a witness joins", &join(arena, "s1", "w", &token, &[])?)?;
    arena.cluster_mut().forget_tiebreaker();
    wait_members(arena, "s1", "three voters", three_vote)?;
    wait_kind(arena, "witness")?;
    arena.ready()?;
    let now = arena.cluster().module_state("s1")?.epoch;
    excuse::ensure(now == epoch, || format!("epoch {epoch} became {now}"))?;
    let mut figures = Figures::default();
    let stall_ms = arena.recorder()?.longest_gap_ms(began, wait::boot_ns());
    figures.set("stall_ms", stall_ms);
    Ok(figures)
}

/// Goal: each mistake is refused with its cause, and leaves the cluster and the store as they were.
pub(in crate::scenario) fn bad_input(arena: &mut Arena) -> anyhow::Result<Figures> {
    let set_share = arena.cluster_mut().prepare_tiebreaker(Share)?;
    let set_bucket = arena.cluster_mut().prepare_tiebreaker(Bucket)?;
    refused(arena, "s1", &set_share, "two servers")?;
    leave(arena, "s3")?;
    let local = arena.lab().site().directory().join("local");
    std::fs::create_dir(&local)?;
    let options = arena.lab_mut().bucket()?.secret_file.display().to_string();
    let router = arena.lab_mut().router()?;
    let mistakes = [
        (format!("{SET} {}", local.display()), "network"),
        (
            set_bucket.replace(&format!("//{BUCKET}"), "//absent"),
            "absent",
        ),
        (format!("{set_bucket}.absent"), ".absent"),
        (
            format!("{SET} --switch fence_absent --options s1=/absent,s2={options}"),
            "fence_absent",
        ),
        (format!("{SET} --router {router}"), "--accept-split-brain"),
        (
            format!("{SET} --router 10.77.1.199 --accept-split-brain"),
            "10.77.1.199",
        ),
    ];
    for (command, says) in &mistakes {
        refused(arena, "s1", command, says)?;
        verify_kind(arena, "none")?;
    }
    let left = std::fs::read_dir(&local)?.count();
    ensure!(left == 0, "a refusal left files in the local directory");

    arena.cluster_mut().set_tiebreaker(Some(Share))?;
    ask(arena, "s2", &["cluster", "leave", "--alone", "--yes"])?;
    wait_fresh(arena, "s2")?;
    found(arena, "s3", "another")?;
    let token = token(arena, "s3", false)?;
    must("s2 joins", &join(arena, "s3", "s2", &token, &[])?)?;
    wait::answer("a refusal", || {
        refused(arena, "s3", &set_share, "another cluster, lab")
    })?;
    let state = arena.cluster().tiebreaker_state("s3")?;
    ensure!(state["kind"] == "none", "{state}");
    let mut figures = Figures::default();
    figures.set("cases", mistakes.len() as f64 + 2.0);
    Ok(figures)
}

/// Goal: the tie-breaker stays when a server is replaced, and serves the new one.
pub(in crate::scenario) fn server_replaced(arena: &mut Arena) -> anyhow::Result<Figures> {
    let mut figures = membership::server_replaced(arena)?;
    for (name, value) in primary_power_cut(arena)?.iter() {
        figures.set(name, value);
    }
    Ok(figures)
}

fn leave(arena: &Arena, member: &str) -> anyhow::Result<()> {
    ask(arena, member, &["cluster", "leave", "--yes"])?;
    wait_fresh(arena, member)?;
    wait_kind(arena, "none")
}

fn verify_kind(arena: &Arena, kind: &str) -> anyhow::Result<()> {
    for server in SERVERS {
        let state = arena.cluster().tiebreaker_state(server)?;
        ensure!(state["kind"] == kind, "{server} says {state}, not {kind}");
    }
    Ok(())
}

fn wait_kind(arena: &Arena, kind: &str) -> anyhow::Result<()> {
    Ok(wait::answer(kind, || verify_kind(arena, kind))?)
}
