//! The overview: its headline, its troubles, and a line for each module.

use super::table::table;
use super::time::duration;
use api::console::v1::{ModuleServer, ModuleView, Overview, Trouble};
use serde_json::Value;

/// The same as the REST API answers.
pub(crate) fn json(overview: &Overview) -> Value {
    serde_json::to_value(overview).unwrap_or_default()
}

pub(crate) fn text(overview: &Overview) -> String {
    let headline = overview.headline.clone().unwrap_or_default();
    let sentences: Vec<String> = headline
        .sentences
        .into_iter()
        .map(|said| said.text.replace('\n', " "))
        .collect();
    let mut parts = vec![format!(
        "{}: {}.\n",
        headline.sign.replace('_', " "),
        sentences.join(". ")
    )];
    if !overview.troubles.is_empty() {
        parts.push(
            overview
                .troubles
                .iter()
                .map(|each| trouble(each, overview.at_unix_ms))
                .collect(),
        );
    }
    if !overview.modules.is_empty() {
        parts.push(table(
            &["MODULE", "HEALTH", "SERVERS"],
            overview.modules.iter().map(module).collect(),
        ));
    }
    let remarks = String::from_iter(
        overview
            .modules
            .iter()
            .flat_map(|it| {
                [
                    failover(it, overview.at_unix_ms),
                    saved(it),
                    untested(it),
                    unwatched(it),
                ]
            })
            .flatten(),
    );
    parts.extend((!remarks.is_empty()).then_some(remarks));
    parts.extend(super::tiebreaker::brief(overview.tiebreaker.as_ref()));
    parts.join("\n")
}

fn trouble(trouble: &Trouble, now_unix_ms: u64) -> String {
    let what = trouble
        .what
        .as_ref()
        .map_or(&trouble.kind, |said| &said.text)
        .replace('\n', " ");
    if let Some(accepted) = &trouble.accepted {
        let (author, reason) = (&accepted.author, &accepted.reason);
        return format!(
            "accepted: {what}\n  why:  {reason} ({author})\n  undo: skcli cluster accept {} --revoke\n",
            trouble.id
        );
    }
    let or_accept = match trouble.accept_command.as_str() {
        "" => String::new(),
        command => format!("  or:   {command}\n"),
    };
    let lasted = duration(now_unix_ms.saturating_sub(trouble.since_unix_ms));
    format!(
        "{} for {lasted}: {what}\n  next: {}\n{or_accept}",
        trouble.weight, trouble.next_command
    )
}

fn failover(module: &ModuleView, now_unix_ms: u64) -> Option<String> {
    let (last, name) = (module.last_failover.as_ref()?, &module.name);
    let age = duration(now_unix_ms.saturating_sub(last.at_unix_ms));
    Some(format!(
        "last failover: {name} moved from {} to {} {age} ago: {} (skcli module explain {name})\n",
        last.from,
        last.to,
        last.cause.replace('\n', " ")
    ))
}

fn saved(module: &ModuleView) -> Option<String> {
    let (first, others) = module.saved.split_first()?;
    let more = match others.len() {
        0 => String::new(),
        count => format!(", and {count} more"),
    };
    Some(format!(
        "saved files: {} on {}{more} (skcli module diverged {})\n",
        first.directory, first.server, module.name
    ))
}

fn untested(module: &ModuleView) -> Option<String> {
    let standby = module.servers.iter().find(|it| {
        it.state == api::v1::ModuleState::Second.word()
            && it.served_unix_ms.is_none()
            && module.sign == "ready"
    })?;
    Some(format!(
        "untested: {} has never served {1} (skcli module drill {1})\n",
        standby.name, module.name
    ))
}

fn unwatched(module: &ModuleView) -> Option<String> {
    use api::health::{Condition, State};
    let data = module.evidence.iter().find(|it| {
        it.kind == Condition::Data.name()
            && it.state == State::NotChecked.name()
            && !module.directories.is_empty()
    })?;
    Some(format!(
        "unwatched: {0}: {1} (skcli module coverage {0})\n",
        module.name, data.detail
    ))
}

fn module(module: &ModuleView) -> Vec<String> {
    let mut servers: Vec<String> = module.servers.iter().map(server).collect();
    servers.extend(
        module
            .stopped
            .iter()
            .map(|event| format!("stopped by {}", event.author)),
    );
    vec![
        module.name.clone(),
        module.sign.replace('_', " "),
        servers.join(", "),
    ]
}

fn server(server: &ModuleServer) -> String {
    let mut text = format!("{} {}", server.name, server.state);
    text.extend(
        server
            .guest
            .iter()
            .map(|it| format!(" (guest {})", super::protect::guest(it))),
    );
    if let Some(progress) = &server.reintegration {
        text += &match (progress.percent, progress.time_left_ms) {
            (Some(percent), Some(left)) => format!(" ({percent} %, {} left)", duration(left)),
            (Some(_) | None, _) => format!(" ({})", progress.phase),
        };
    }
    text
}
