//! The progress of a reintegration.

use super::time::duration;
use api::v1::{ModuleState, ReintegrationReply, ServerModuleReply};
use serde_json::{Value, json};

/// A line about the reintegration of this server while one is under way.
pub(super) fn line(server: &ServerModuleReply) -> Option<String> {
    let progress = server.reintegration.as_ref()?;
    if progress.phase == "examining" && server.state() != ModuleState::Second {
        return None;
    }
    let (done, total) = (progress.files_done, progress.files_total);
    let mut parts = vec![match progress.phase.as_str() {
        "done" => return None,
        "examining" => "checking for manual changes".to_owned(),
        // Empty files and directories have no content to compare.
        "listing" if total == 0 => format!("listing, {} names so far", progress.names_listed),
        "listing" => format!("listing, {done} of at least {total} files"),
        "syncing" => "final sync to disk".to_owned(),
        other => format!("{other}, {done} of {total} files"),
    }];
    parts.extend(
        progress
            .time_left_ms
            .map(|ms| format!("about {} left", duration(ms))),
    );
    match progress.limited_by.as_str() {
        "" => {}
        "no_stream" => parts.push("waiting for the stream".to_owned()),
        "peer" => parts.push(format!("limited by the network or {}", server.server)),
        "reading" => parts.push("limited by reading on the primary".to_owned()),
        other => parts.push(format!("limited by {other}")),
    }
    if progress.interruptions > 0 {
        parts.push(format!("interruptions: {}", progress.interruptions));
    }
    let scope = match progress.from_journals {
        Some(true) => " from the journals",
        Some(false) => " by full comparison",
        None => "",
    };
    Some(format!(
        "resync of {}{scope}: {}\n",
        server.server,
        parts.join(", ")
    ))
}

pub(super) fn json(progress: &ReintegrationReply) -> Value {
    json!({
        "phase": progress.phase,
        "from_journals": progress.from_journals,
        "percent": progress.percent,
        "time_left_ms": progress.time_left_ms,
        "names_listed": progress.names_listed,
        "files_total": progress.files_total,
        "files_done": progress.files_done,
        "limited_by": super::json::text_or_null(&progress.limited_by),
        "interruptions": progress.interruptions,
    })
}
