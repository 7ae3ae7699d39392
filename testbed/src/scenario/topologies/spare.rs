//! A spare that is asked for a second module.

use super::fleet::{DEADLINE, Fleet, plan};
use super::{Arena, Figures, topology_of};
use crate::wait;
use anyhow::ensure;

const SPARE: &str = "s4";
/// The modules of s1 and s2. That of s3 is in no group.
const GROUP: [&str; 2] = ["shop", "mail"];
const REFUSED: &str = "refused, because";

/// Goal: the spare does what its state and the plan said. A refused module serves as soon as its own server is back.
pub(in crate::scenario) fn second_loss(arena: &mut Arena) -> anyhow::Result<Figures> {
    let mut fleet = Fleet::start(arena, topology_of(arena)?, &GROUP)?;
    fleet.lose(arena, "s1", &[])?;
    wait_says(
        arena,
        &["mail"],
        "s4 refuses this module while it runs shop",
    )?;
    wait_says(
        arena,
        &["wiki"],
        "s4 would run this module in addition to shop",
    )?;
    let swap = arena
        .cluster()
        .skcli("s2")?
        .try_run(&["module", "swap", "mail"])?;
    ensure!(
        swap.stderr.contains("would refuse it"),
        "{}",
        swap.summary()
    );

    fleet.lose(arena, "s2", &["mail"])?;
    wait_says(arena, &["mail"], REFUSED)?;
    arena.lab_mut().power_on("s2")?;
    arena.lab_mut().start_daemon("s2")?;
    fleet.wait_served(wait::boot_ns(), &[])?;
    ensure!(!fleet.was_on(arena, "mail", SPARE)?, "the spare ran both");

    fleet.lose(arena, "s3", &[])?;
    fleet.bring_home(arena)?;
    fleet.finish(arena)
}

/// Goal: of two modules that arrive together exactly one runs, and an operator can choose the other one.
pub(in crate::scenario) fn double_loss(arena: &mut Arena) -> anyhow::Result<Figures> {
    let mut topology = topology_of(arena)?;
    topology.modules.truncate(GROUP.len());
    let fleet = Fleet::start(arena, topology, &GROUP)?;
    let cut = arena.lab_mut().power_cut_all(&["s1", "s2"])?;
    let index = wait_says(arena, &GROUP, REFUSED)?;
    let (refused, taken) = (GROUP[index], GROUP[1 - index]);
    fleet.wait_served(cut.done_ns, &[refused])?;
    let now = &plan(arena)?["now"];
    ensure!(
        now["outages"][0]["module"] == refused,
        "the plan says {now}"
    );
    ensure!(!fleet.was_on(arena, refused, SPARE)?, "the spare ran both");
    let first = fleet.audit(arena, &[refused])?;

    arena
        .cluster()
        .skcli(SPARE)?
        .run(&["module", "stop", taken, "--server", SPARE])?;
    fleet.wait_served(cut.done_ns, &[taken])?;
    Ok(Figures::of_rows(first + fleet.audit(arena, &[taken])?))
}

/// Waits until `module state` has these words for one of the modules, and returns its index.
fn wait_says(arena: &Arena, modules: &[&str], words: &str) -> anyhow::Result<usize> {
    let skcli = arena.cluster().skcli(SPARE)?;
    Ok(wait::until(words, DEADLINE, || {
        let mut said = String::new();
        for (index, module) in modules.iter().enumerate() {
            said = skcli
                .run(&["module", "state", module])
                .map_err(|error| format!("{error:#}"))?;
            if said.contains(words) {
                return Ok(index);
            }
        }
        Err(said)
    })?)
}
