//! The tests with which administrators of SafeKit accept a mirror module, typed with SafeKit's own commands.

use super::arena::Arena;
use super::fencing::write_module;
use super::figures::Figures;
use crate::cluster::MODULE;
use crate::lab::topology;
use crate::wait;
use anyhow::ensure;
use api::v1::{ModuleState, Quality};
use std::time::Duration;

/// A state is reached within this time.
const SOON: Duration = Duration::from_secs(30);
const START: &str = "#!/bin/sh\necho x >>$SAFEUSERVAR/starts\nsleep 1000 &\n";
/// The address is in the network of the second LAN; the checker finds the interface by that.
const WATCHING: &str = r#"
<check>
    <intf ident="cable"><to local_addr="10.77.2.100"/></intf>
    <ping ident="gateway"><to addr="GATEWAY" interval="1s" timeout="1s"/></ping>
</check>
<failover period="500ms" handle_time="1s"/>
</service>"#;

const WAITS: (ModuleState, Quality) = (ModuleState::Wait, Quality::NotReady);
const ALONE: (ModuleState, Quality) = (ModuleState::Alone, Quality::Ready);
const PRIM: (ModuleState, Quality) = (ModuleState::Prim, Quality::Ready);
const SECOND: (ModuleState, Quality) = (ModuleState::Second, Quality::Ready);

/// Goal: whoever knows SafeKit sees what they expect: the first start, stops and restarts, a read-only copy, files of a lone primary, a
/// pulled cable and a silent gateway.
pub(super) fn as_in_safekit(arena: &mut Arena) -> anyhow::Result<Figures> {
    install(arena)?;
    let safekit = |server: &str, verb: &str| {
        let skcli = arena.cluster().skcli(server)?;
        skcli.run(&["safekit", verb, "-m", MODULE])
    };
    // Nobody has said yet whose files count.
    safekit("s1", "start")?;
    safekit("s2", "start")?;
    expect(arena, [WAITS, WAITS])?;
    safekit("s1", "prim")?;
    safekit("s2", "second")?;
    expect(arena, [PRIM, SECOND])?;

    let epoch = || anyhow::Ok(arena.cluster().module_state("s1")?.epoch);
    let (before, starts) = (epoch()?, starts(arena, "s1")?);
    safekit("s1", "restart")?;
    expect(arena, [PRIM, SECOND])?;
    ensure!(
        (epoch()?, self::starts(arena, "s1")?) == (before, starts + 1),
        "a restart is the business of the primary alone"
    );

    in_directory(arena, "s1", "echo 1 >both && sync both")?;
    let refused = in_directory(arena, "s2", "rm both");
    ensure!(
        refused.is_err_and(|error| format!("{error:#}").contains("Read-only")),
        "the secondary's copy can be changed"
    );

    safekit("s1", "stop")?;
    expect(arena, [(ModuleState::Stop, Quality::NotReady), ALONE])?;
    in_directory(arena, "s2", "echo 2 >alone")?;
    safekit("s1", "start")?;
    expect(arena, [SECOND, PRIM])?;
    in_directory(arena, "s1", "grep -q 1 both && grep -q 2 alone")?;

    let gateway = topology::address_v4(1, topology::CLIENT_HOST);
    for (server, broken, mended, states) in [
        (
            "s2",
            "ip link set lan2 down".to_owned(),
            "ip link set lan2 up".to_owned(),
            [PRIM, WAITS],
        ),
        (
            "s1",
            format!("ip route add blackhole {gateway}"),
            format!("ip route del blackhole {gateway}"),
            [WAITS, PRIM],
        ),
    ] {
        arena.run(server, &broken)?;
        expect(arena, states)?;
        arena.run(server, &mended)?;
        expect(
            arena,
            states.map(|state| if state == WAITS { SECOND } else { PRIM }),
        )?;
    }
    Ok(Figures::default())
}

fn install(arena: &Arena) -> anyhow::Result<()> {
    let scripts = [("start_prim", START), ("stop_prim", "#!/bin/sh\n")];
    let module = write_module(arena, "", &scripts)?;
    let path = module.join("conf/userconfig.xml");
    let gateway = topology::address_v4(1, topology::CLIENT_HOST).to_string();
    let watching = WATCHING.replace("GATEWAY", &gateway);
    let text = std::fs::read_to_string(&path)?;
    std::fs::write(&path, text.replace("</service>", &watching))?;
    let module = module.display().to_string();
    let skcli = arena.cluster().skcli("s1")?;
    skcli.run(&["safekit", "module", "install", "-m", MODULE, &module])?;
    Ok(())
}

/// Waits until s1 and s2 are in these states.
fn expect(arena: &Arena, states: [(ModuleState, Quality); 2]) -> anyhow::Result<()> {
    let what = format!("s1 and s2 as {states:?}");
    Ok(wait::until(&what, SOON, || {
        let mut found = Vec::new();
        for server in ["s1", "s2"] {
            let own = arena.cluster().own_state(server);
            let own = own.map_err(|error| format!("{error:#}"))?;
            found.push(((own.state(), own.quality()), own.detail));
        }
        let is_so = found.iter().map(|(state, _)| *state).eq(states);
        is_so.then_some(()).ok_or_else(|| format!("{found:?}"))
    })?)
}

fn starts(arena: &Arena, server: &str) -> anyhow::Result<usize> {
    let modules = arena.lab().root(server).join("var/lib/sidekick/modules");
    let starts = std::fs::read_to_string(modules.join(MODULE).join("scripts/starts"))?;
    Ok(starts.lines().count())
}

fn in_directory(arena: &Arena, server: &str, script: &str) -> anyhow::Result<()> {
    let directory = crate::cluster::package::replicated_directory(arena.lab());
    arena.run(server, &format!("cd {} && {script}", directory.display()))
}
