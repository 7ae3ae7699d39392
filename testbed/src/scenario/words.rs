//! Words of SafeKit's `userconfig.xml` that decide about the start of the application.

use super::arena::Arena;
use super::fencing::write_module;
use super::figures::Figures;
use crate::cluster::{MODULE, package};
use crate::wait;
use anyhow::ensure;
use api::v1::{ModuleState, Quality};
use std::fs;
use std::time::Duration;

/// A state is reached within this time.
const SOON: Duration = Duration::from_secs(30);
/// A module that waits must go on waiting this long.
const WAITS: Duration = Duration::from_secs(5);
/// As a script of SafeKit: it reads the file of the virtual host name first.
const START: &str = r#"#!/bin/sh
. "$SAFEUSERVAR/vhostenv"
uname -n >"$SK_DIRECTORY/host"
sleep 100000 &
"#;
const WORDS: &str =
    r#"<vhost><virtualhostname name="shop-db" envfile="vhostenv" when="prim"/></vhost></service>"#;

/// Goal: a module does not start where a path of `<tocheck>` is missing, not even the only copy, and says which one; the application sees the same host name on
/// both servers, and nobody else does.
pub(super) fn start_words(arena: &mut Arena) -> anyhow::Result<Figures> {
    let scripts = [("start_prim", START), ("stop_prim", "#!/bin/sh\n")];
    let module = write_module(arena, "", &scripts)?;
    let path = module.join("conf/userconfig.xml");
    let text = fs::read_to_string(&path)?
        .replace(
            r#" mode="read_only"/></rfs>"#,
            r#"><tocheck path="disk/mark"/></replicated></rfs>"#,
        )
        .replace("</service>", WORDS);
    ensure!(text.contains("<tocheck"), "{text}");
    fs::write(&path, text)?;

    let (cluster, skcli) = (arena.cluster(), arena.cluster().skcli("s1")?);
    let package = module.display().to_string();
    skcli.run(&[
        "module",
        "install",
        &package,
        "-m",
        MODULE,
        "--servers",
        "s1,s2",
    ])?;
    // The switch is for failures while the application runs, and must not let it start without its data.
    skcli.run(&["module", "checkers", "off", "-m", MODULE])?;
    skcli.run(&["module", "prim", MODULE, "--server", "s1"])?;
    wait::until("a primary that waits for the path", SOON, || {
        let own = cluster.own_state("s1").map_err(|e| format!("{e:#}"))?;
        let is_told = own.quality() == Quality::NotReady
            && own.state() == ModuleState::Wait
            && own.detail.contains("disk/mark does not exist");
        is_told.then_some(()).ok_or(own.detail)
    })?;
    let directory = package::replicated_directory(arena.lab());
    let run = |server: &str, command: &str| {
        let command = format!("cd '{}' && {command}", directory.display());
        arena.lab().exec(server, &["sh", "-c", &command], SOON)
    };
    let ask = || Ok((cluster.own_state("s1")?, run("s1", "test -e host")?));
    wait::stays("a module without its path", WAITS, ask, |(own, started)| {
        ensure!(own.state() == ModuleState::Wait, "{}", own.detail);
        ensure!(!started.is_success(), "the application has started");
        Ok(())
    })?;
    ensure!(run("s1", "mkdir disk && touch disk/mark")?.is_success());
    cluster.wait_state("s1", &[ModuleState::Alone], SOON)?;
    skcli.run(&["module", "second", MODULE, "--server", "s2"])?;
    cluster.wait_mirrored(SOON)?;

    for server in ["s1", "s2"] {
        let seen = run(server, "cat host; rm host; uname -n")?.stdout;
        let (first, own) = seen.split_once('\n').unwrap_or_default();
        ensure!(
            first == "shop-db" && own.trim() != first,
            "{server}: {seen}"
        );
        if server == "s1" {
            skcli.run(&["module", "swap", MODULE, "--wait", "50"])?;
            cluster.wait_mirrored(SOON)?;
        }
    }
    Ok(Figures::default())
}
