//! An operator who knows only what `skcli status` prints, with both servers up and connected.

use super::rows;
use crate::scenario::arena::Arena;
use crate::scenario::pairs::{SERVERS, typed};
use crate::wait;
use anyhow::{Context as _, ensure};
use serde_json::Value;
use std::path::Path;
use std::time::Duration;

/// How long the operator waits for the pair before each attempt to fix it.
const PATIENCE: Duration = Duration::from_secs(20);
const ATTEMPTS_MAX: usize = 2;
const DIVERGED: &str = "writes_diverged";

/// Waits for a primary with a secondary in sync, and runs the suggested commands if there is none. Returns the primary.
pub(super) fn reach_mirrored(arena: &Arena) -> anyhow::Result<String> {
    for _ in 0..ATTEMPTS_MAX {
        if let Ok(primary) = arena.cluster().wait_mirrored(PATIENCE) {
            return Ok(primary);
        }
        for server in SERVERS {
            for alert in alerts(arena, server)? {
                follow(arena, server, &alert["next_command"])?;
            }
        }
    }
    let mirrored = arena.cluster().wait_mirrored(PATIENCE);
    mirrored.context("the commands that status prints do not lead to a healthy pair")
}

/// The rows in the saved trees that the alerts on `server` name.
pub(super) fn reported_rows(arena: &Arena, server: &str) -> anyhow::Result<Vec<String>> {
    let mut found = Vec::new();
    for alert in alerts(arena, server)? {
        if alert["kind"] == DIVERGED && alert["weight"] == "critical" {
            let directory = text(&alert["what"]["fields"]["directory"])?;
            found.extend(rows::below(
                arena.lab(),
                text(&alert["member"])?,
                Path::new(directory),
            )?);
        }
    }
    Ok(found)
}

/// Acknowledges the saved trees, and waits until no critical alert is left.
pub(super) fn clear_alerts(arena: &Arena) -> anyhow::Result<()> {
    Ok(wait::answer("a status without critical alerts", || {
        for server in SERVERS {
            for alert in alerts(arena, server)? {
                if alert["kind"] == DIVERGED {
                    follow(arena, server, &alert["accept_command"])?;
                }
                ensure!(alert["weight"] != "critical", "{server} reports {alert}");
            }
        }
        Ok(())
    })?)
}

/// The alerts that no operator has acknowledged.
fn alerts(arena: &Arena, server: &str) -> anyhow::Result<Vec<Value>> {
    let status = arena.cluster().skcli(server)?.json(&["status"])?;
    let all = status["troubles"]
        .as_array()
        .context("status lists no troubles")?;
    Ok(all
        .iter()
        .filter(|alert| alert["accepted"].is_null())
        .cloned()
        .collect())
}

/// Runs a command as printed. It may fail, because only the resulting state is judged.
fn follow(arena: &Arena, server: &str, printed: &Value) -> anyhow::Result<()> {
    let line = text(printed)?.split('#').next().unwrap_or_default().trim();
    if let Some(command) = line.strip_prefix("skcli ") {
        eprintln!(
            "    {server}: {line}: {}",
            typed(arena, server, command)?.summary()
        );
    }
    Ok(())
}

fn text(field: &Value) -> anyhow::Result<&str> {
    field.as_str().context("an alert lacks a field")
}
