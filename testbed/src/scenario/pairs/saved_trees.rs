//! The losing copy of a split-brain or a force is saved whole, and an alert names it.

use super::{SERVERS, boot, cut_link};
use crate::cluster::{MODULE, package};
use crate::oracle::Application;
use crate::scenario::arena::{Arena, CONVERGE_DEADLINE};
use crate::scenario::figures::Figures;
use crate::scenario::force::wait_state;
use crate::wait;
use anyhow::{Context as _, ensure};
use api::v1::ModuleState;
use serde_json::Value;
use std::fs;

const SAVED: &str = "writes_diverged";
const UNSAVED: &str = "writes_unsaved";
const PSQL: &str = "psql -XAtq -h 127.0.0.1 -U postgres";
const ROWS: &str = "SELECT string_agg(side, ' ' ORDER BY side) FROM paid";

/// Goal: PostgreSQL starts from the tree that the alert names and has the rows of that side; the alert stays until it is accepted.
pub(in crate::scenario) fn postgresql(arena: &mut Arena) -> anyhow::Result<Figures> {
    let (winner, loser) = split_database(arena)?;
    let status = sh(arena, &winner, "skcli status || true")?;
    ensure!(!status.contains("all is well"), "{status}");
    let raised = wait_alert(arena, &winner, SAVED)?;
    let fields = &raised["what"]["fields"];
    ensure!(
        raised["weight"] == "critical" && raised["is_open"] == true && fields["member"] == *loser,
        "{raised}"
    );
    let tree = text(&fields["directory"])?;
    let recover = format!(
        r#"cp -a {tree} $DIR.recovered; data=$DIR.recovered/pg; rm -f $data/postmaster.pid
        ctl="runuser -u postgres -- /usr/lib/postgresql/$(cat $data/PG_VERSION)/bin/pg_ctl -s -D $data"
        $ctl -l $data/log -o "-p 5433 -k ''" start
        {PSQL} -p 5433 -c "{ROWS}"
        $ctl stop"#
    );
    let saved = sh(arena, &loser, &recover)?;
    ensure!(saved == format!("both {loser}"), "saved: {saved}");
    let served = sql(arena, &winner, ROWS)?;
    ensure!(served == format!("both {winner}"), "served: {served}");

    // The winner restarts alone, so only its own disk can know of the tree.
    arena.cluster().wait_tiebreaker()?;
    arena.lab_mut().power_cut_all(&SERVERS)?;
    for server in [&winner, &loser] {
        boot(arena, server)?;
        let again = wait_alert(arena, server, SAVED)?;
        ensure!(again["what"] == raised["what"], "{again}");
    }
    arena.cluster().wait_mirrored(CONVERGE_DEADLINE)?;
    sh(arena, &winner, text(&raised["accept_command"])?)?;
    for server in SERVERS {
        wait::answer("the end of the alert", || {
            let listed = alert(arena, server, SAVED)?.context("not listed")?;
            ensure!(
                listed["accepted"].is_object() && listed["is_open"] == false,
                "{listed}"
            );
            Ok(())
        })?;
    }
    sh(arena, &loser, &format!("test -f {tree}/pg/PG_VERSION"))?;
    Ok(Figures::default())
}

/// Commits a row on each side of a split. Returns winner and loser.
fn split_database(arena: &Arena) -> anyhow::Result<(String, String)> {
    let package = package::write_bare(arena.lab())?;
    // No virtual IP, because both sides would claim it.
    package::copy_scripts(Application::Postgresql, &package)?;
    let path = package.join("conf/userconfig.xml");
    let configuration = fs::read_to_string(&path)?;
    fs::write(path, configuration.replace("</rfs>", "</rfs><user/>"))?;
    arena.cluster().install_package(&package, "s1")?;
    arena.cluster().wait_tiebreaker()?;
    sql(arena, "s1", "CREATE TABLE paid AS SELECT 'both' AS side")?;
    cut_link(arena)?;
    for server in SERVERS {
        wait_state(arena, server, ModuleState::Alone)?;
        sql(
            arena,
            server,
            &format!("INSERT INTO paid VALUES ('{server}')"),
        )?;
    }
    arena.lab().heal()?;
    let winner = arena.cluster().wait_mirrored(CONVERGE_DEADLINE)?;
    let loser = arena.cluster().other(&winner)?;
    Ok((winner, loser))
}

/// Goal: a copy without writes of its own raises no alert. One that does not fit stays untouched, and the printed command leads back to a
/// healthy pair. Method: the saved trees of both servers go to a file system of 1 MiB.
pub(in crate::scenario) fn no_space(arena: &mut Arena) -> anyhow::Result<Figures> {
    arena.cluster().install_bare("s1")?;
    for server in SERVERS {
        let small = "cd $DIR/..; mkdir -p .app.sidekick-diverged; mount -t tmpfs -o size=1m none .app.sidekick-diverged";
        sh(arena, server, small)?;
    }
    let journal = arena
        .lab()
        .root("s1")
        .join("var/lib/sidekick/modules/app/journal");
    wait::answer("the first checkpoint", || Ok(fs::metadata(&journal)?))?;
    force_over(arena, "s1", "true")?;
    arena.cluster().wait_mirrored(CONVERGE_DEADLINE)?;
    expect_no_alert(arena)?;

    sh(arena, "s2", "head -c 2M /dev/urandom >$DIR/big")?;
    force_over(arena, "s2", "echo paid >$DIR/row; sync $DIR/row")?;
    let raised = wait_alert(arena, "s1", UNSAVED)?;
    let detail = text(&raised["what"]["fields"]["detail"])?;
    ensure!(detail.contains("needs 3 MB"), "{raised}");
    let command = text(&raised["next_command"])?;
    ensure!(sh(arena, "s2", command).is_err(), "the placeholder works");
    ensure!(arena.cluster().module_state("s1")?.in_sync == ["s1"]);
    sh(arena, "s2", "grep paid $DIR/row; mkdir $DIR.other")?;
    sh(arena, "s2", &command.replace("/OTHER/DISK", "$DIR.other"))?;
    arena.cluster().wait_mirrored(CONVERGE_DEADLINE)?;
    arena.verify_trees()?;
    sh(arena, "s2", "grep paid $DIR.other/$DIR/row")?;
    expect_no_alert(arena)?;
    Ok(Figures::default())
}

/// Runs `script` on `primary` while it serves alone, then forces the other server.
fn force_over(arena: &Arena, primary: &str, script: &str) -> anyhow::Result<()> {
    let other = arena.cluster().other(primary)?;
    let stop = format!("skcli module stop {MODULE} --server {other} --wait 30");
    sh(arena, primary, &stop)?;
    wait_state(arena, primary, ModuleState::Alone)?;
    sh(arena, primary, script)?;
    let epoch = arena.cluster().module_state(primary)?.epoch;
    let force =
        format!("skcli module prim {MODULE} --force --epoch {epoch} --reason drill --wait 30");
    sh(arena, &other, &force).map(drop)
}

fn expect_no_alert(arena: &Arena) -> anyhow::Result<()> {
    for kind in [SAVED, UNSAVED] {
        let raised = alert(arena, "s1", kind)?;
        ensure!(raised.is_none(), "{raised:?}");
    }
    Ok(())
}

fn alert(arena: &Arena, server: &str, kind: &str) -> anyhow::Result<Option<Value>> {
    let skcli = arena.cluster().skcli(server)?;
    let status: Value = serde_json::from_str(&skcli.try_run(&["status", "--json"])?.stdout)?;
    let troubles = status["troubles"].as_array().context("no troubles")?;
    Ok(troubles.iter().find(|it| it["kind"] == kind).cloned())
}

fn wait_alert(arena: &Arena, server: &str, kind: &str) -> anyhow::Result<Value> {
    Ok(wait::answer(kind, || {
        alert(arena, server, kind)?.with_context(|| format!("no alert on {server}"))
    })?)
}

fn text(value: &Value) -> anyhow::Result<&str> {
    value.as_str().context("the alert lacks a field")
}

fn sql(arena: &Arena, server: &str, statement: &str) -> anyhow::Result<String> {
    wait::answer("PostgreSQL", || {
        sh(arena, server, "pg_isready -h 127.0.0.1")
    })?;
    sh(arena, server, &format!("{PSQL} -c \"{statement}\""))
}

/// Runs `script` on `server`, with `skcli` and the replicated directory `$DIR`.
fn sh(arena: &Arena, server: &str, script: &str) -> anyhow::Result<String> {
    let lab = arena.lab();
    let directory = package::replicated_directory(lab);
    let script = format!("cd /; DIR={}; {script}", directory.display());
    Ok(lab
        .shell_within(server, &script, CONVERGE_DEADLINE)?
        .trim()
        .to_owned())
}
