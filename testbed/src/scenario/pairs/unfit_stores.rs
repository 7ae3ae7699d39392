//! A store answers every request, and still cannot be trusted.

use super::{SERVERS, boot, refused, typed, wait_holds};
use crate::lab::Tiebreaker::Share;
use crate::scenario::arena::{Arena, CONVERGE_DEADLINE};
use crate::scenario::figures::Figures;
use crate::wait;
use anyhow::ensure;

/// Goal: a store on one of the servers is refused. One that has lost a record or a race is a fault on both servers, also after a
/// restart, until it is set again.
pub(in crate::scenario) fn is_unfit(arena: &mut Arena) -> anyhow::Result<Figures> {
    let on_s2 =
        "cluster tiebreaker set s3://bucket --endpoint http://10.77.1.2:9000 --secret-file /absent";
    refused(arena, "s1", on_s2, "third machine")?;

    arena.lab_mut().power_cut("s2")?;
    wait_holds(arena, "s1")?;
    boot(arena, "s2")?;
    arena.cluster().wait_tiebreaker()?;
    let share = arena.lab_mut().share()?.display().to_string();
    arena.run("s1", &format!("rm {share}/*/take-*"))?;
    verify_test_fails(arena, "has lost")?;
    wait_unhealthy(arena, "has lost")?;
    arena.cluster_mut().set_tiebreaker(Some(Share))?;

    // For one race s2 has a replica that is never updated.
    let (files, seen) = (format!("{share}.replica"), format!("{share}.seen"));
    let mount = format!(
        "cp -a {share} {files} && mkdir {seen} && bindfs {files} {seen} && mount --bind {seen} {share}"
    );
    arena.run("s2", &mount)?;
    verify_test_fails(arena, "two attempts")?;
    arena.run("s2", &format!("umount --lazy {share}"))?;
    for server in SERVERS {
        arena
            .lab_mut()
            .terminate_daemon(server, CONVERGE_DEADLINE)?;
        arena.lab_mut().start_daemon(server)?;
        wait::answer("a vote that is returned", || {
            let state = arena.cluster().tiebreaker_state(server)?;
            let is_ready = |side: usize| state["servers"][side]["is_ready"] == true;
            let is_whole = is_ready(0) && is_ready(1) && state["holder"].is_null();
            ensure!(is_whole, "{state}");
            Ok(())
        })?;
    }
    wait_unhealthy(arena, "two attempts")?;
    arena.cluster_mut().set_tiebreaker(Some(Share))?;
    Ok(Figures::default())
}

fn verify_test_fails(arena: &Arena, says: &str) -> anyhow::Result<()> {
    let done = typed(arena, "s1", "cluster tiebreaker test")?;
    let is_told = done.stdout.contains(says) || done.stderr.contains(says);
    ensure!(!done.is_success() && is_told, "{}", done.summary());
    Ok(())
}

/// Waits until both servers give this reason.
fn wait_unhealthy(arena: &Arena, says: &str) -> anyhow::Result<()> {
    Ok(wait::answer(says, || {
        let state = arena.cluster().tiebreaker_state("s1")?;
        let is_told = |side: usize| state["servers"][side]["detail"].to_string().contains(says);
        let is_told = is_told(0) && is_told(1);
        ensure!(is_told && state["is_ready"] == false, "{state}");
        Ok(())
    })?)
}
