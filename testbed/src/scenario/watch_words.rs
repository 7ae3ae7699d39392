//! A published module that is filled in after its installation, with `permanent_arp`, `checktime` and a health URL.

use super::arena::Arena;
use super::fencing::write_module;
use super::figures::Figures;
use crate::cluster::{MODULE, package};
use crate::wait;
use anyhow::ensure;
use api::v1::ModuleState;
use std::fs;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(20);
const UNFINISHED: &str =
    r#"<safe><service mode="mirror"><rfs><replicated dir=""/></rfs><user/></service></safe>"#;
/// The cluster has no module `db`, so the checker asks the URL. No rule follows from it.
const FINISHED: &str = r#"<safe><service mode="mirror">
<heart pulse="50" permanent_arp="on"/>
<rfs checktime="3s" checkintv="1"><replicated dir="DIR"/></rfs><user/>
<check><module name="db"><to addr="127.0.0.1" port="9010"/></module></check><failover extends="no"/>
</service></safe>"#;
/// No fault of the lab holds up `statfs`, so the program that asks hangs instead.
const HANG: &str = r"printf '#!/bin/sh\nexec sleep 1000\n' >/dev/shm/stat && chmod +x /dev/shm/stat && mount --bind /dev/shm/stat $(command -v stat)";

/// Goal: each word has its effect on a running cluster.
pub(super) fn watch_words(arena: &mut Arena) -> anyhow::Result<Figures> {
    install_and_fill_in(arena)?;
    let cluster = arena.cluster();
    wait::until("the answers of both checkers", SOON, || {
        let own = cluster.own_state("s1").map_err(|e| format!("{e:#}"))?;
        let said = format!("{:?}", own.resources);
        let is_mounted = own
            .resources
            .iter()
            .any(|each| each.name == "mount.1" && each.value == "up");
        (is_mounted && said.contains("db/ready.txt returns 404"))
            .then_some(())
            .ok_or(said)
    })?;
    ensure!(
        arena
            .lab()
            .exec("s1", &["sh", "-c", HANG], SOON)?
            .is_success()
    );
    cluster.wait_state("s2", &[ModuleState::Prim], SOON)?;
    wait_pinned(arena, true)?;
    arena.lab().isolate("s1")?;
    wait_pinned(arena, false)?;
    arena.lab().heal()?;
    cluster.wait_mirrored(SOON)?;
    Ok(Figures::default())
}

fn install_and_fill_in(arena: &Arena) -> anyhow::Result<()> {
    let scripts = ["start_prim", "stop_prim"].map(|name| (name, "#!/bin/sh\n"));
    let module = write_module(arena, "", &scripts)?;
    let (path, module) = (
        module.join("conf/userconfig.xml"),
        module.display().to_string(),
    );
    let (cluster, skcli) = (arena.cluster(), arena.cluster().skcli("s1")?);
    fs::write(&path, UNFINISHED)?;
    skcli.run(&["module", "install", &module, "-m", MODULE])?;
    for verb in ["start", "prim"] {
        let said = skcli.try_run(&["module", verb, MODULE])?.stderr;
        ensure!(
            said.contains("dir of <replicated> is empty"),
            "{verb}: {said}"
        );
    }
    let directory = package::replicated_directory(arena.lab());
    fs::write(
        &path,
        FINISHED.replace("DIR", &directory.display().to_string()),
    )?;
    skcli.run(&["module", "config", MODULE, &module])?;
    skcli.run(&["module", "prim", MODULE, "--wait", "20"])?;
    skcli.run(&["module", "second", MODULE, "--server", "s2"])?;
    cluster.wait_mirrored(SOON).map(drop)
}

fn wait_pinned(arena: &Arena, is_pinned: bool) -> anyhow::Result<()> {
    wait::until("the neighbour entries of s2", SOON, || {
        let shown = arena
            .lab()
            .exec("s2", &["ip", "neigh"], SOON)
            .map_err(|e| format!("{e:#}"))?
            .stdout;
        (shown.contains("PERMANENT") == is_pinned)
            .then_some(())
            .ok_or(shown)
    })?;
    Ok(())
}
