//! Changes to channels and quiet times. After an error the caller throws the changed value away.

use api::console::v1::{Channel, Notifications, QuietTime};
use api::rights::ALL_MODULES;
use consensus::state::Note;

use super::{
    Context, DAY_MS, ENTRIES_MAX, EditError, check_authorities, check_lines, check_modules,
    check_name, keep_secret, noted, put, remove, require, unknown,
};

const QUIET_MS_MAX: u64 = 31 * DAY_MS;

pub(crate) fn put_channel(
    all: &mut Notifications,
    mut channel: Channel,
    context: &Context,
) -> Result<Note, EditError> {
    check_channel(&channel)?;
    let before = all
        .channels
        .iter()
        .find(|each| (&each.name, &each.kind) == (&channel.name, &channel.kind));
    check_selection(
        &mut channel.modules,
        before.map_or(&[], |before| &before.modules),
        context,
    )?;
    let is_mail = channel.kind == "mail";
    if let Some(before) = before.filter(|_| !is_mail || !channel.user.is_empty()) {
        let place = |channel: &Channel| {
            [&channel.server, &channel.security, &channel.ca_pem].map(String::clone)
        };
        // The key of a webhook only signs, so it goes nowhere.
        let is_same_place = !is_mail || place(before) == place(&channel);
        keep_secret(&mut channel.secret, &before.secret, is_same_place)?;
    }
    let name = channel.name.clone();
    let done = put(&mut all.channels, "channel", channel, |channel| {
        &channel.name
    })?;
    Ok(noted("channel", &name, done))
}

pub(crate) fn remove_channel(all: &mut Notifications, name: &str) -> Result<Note, EditError> {
    remove(&mut all.channels, "channel", name, |channel| &channel.name)
}

/// Replaces the quiet time of the same modules. An end of 0 removes it.
pub(crate) fn set_quiet(
    all: &mut Notifications,
    mut quiet: QuietTime,
    context: &Context,
) -> Result<Note, EditError> {
    all.quiet
        .retain(|each| each.until_unix_ms > context.now_unix_ms);
    let named: Vec<String> = all
        .quiet
        .iter()
        .flat_map(|each| each.modules.clone())
        .collect();
    check_selection(&mut quiet.modules, &named, context)?;
    let replaced = all
        .quiet
        .extract_if(.., |each| each.modules == quiet.modules)
        .count();
    let modules = quiet.modules.join(", ");
    let subject = if modules.is_empty() {
        "the whole cluster"
    } else {
        &modules
    };
    if quiet.until_unix_ms == 0 {
        let note = Note::new(
            "quiet_ended",
            &[("modules", &modules)],
            format!("the quiet time for {subject} has ended"),
        );
        return (replaced > 0)
            .then_some(note)
            .ok_or_else(|| unknown("quiet time for", subject));
    }
    let left_ms = quiet.until_unix_ms.saturating_sub(context.now_unix_ms);
    require(
        (1..=QUIET_MS_MAX).contains(&left_ms),
        "the end",
        "within 31 days from now",
    )?;
    if all.quiet.len() >= ENTRIES_MAX {
        return Err(EditError::TooMany("quiet time"));
    }
    all.quiet.push(quiet);
    let minutes = left_ms.div_ceil(60_000).to_string();
    Ok(Note::new(
        "quiet_began",
        &[("modules", &modules), ("minutes", &minutes)],
        format!("no messages about {subject} for {minutes} min"),
    ))
}

/// Here an empty list means all modules.
fn check_selection(
    modules: &mut Vec<String>,
    before: &[String],
    context: &Context,
) -> Result<(), EditError> {
    check_modules(modules, before, context)?;
    if modules.iter().any(|name| name == ALL_MODULES) {
        modules.clear();
    }
    Ok(())
}

/// The console checks addresses and URLs, because it has the libraries that use them.
fn check_channel(channel: &Channel) -> Result<(), EditError> {
    check_name("the name", &channel.name)?;
    require(
        ["mail", "webhook", "command"].contains(&channel.kind.as_str()),
        "kind",
        "mail, webhook or command",
    )?;
    require(
        ["news", "warning", "critical"].contains(&channel.least.as_str()),
        "least",
        "news, warning or critical",
    )?;
    require(
        ["en", "fr"].contains(&channel.language.as_str()),
        "language",
        "en or fr",
    )?;
    check_lines(&[
        ("to", &channel.to),
        ("server", &channel.server),
        ("security", &channel.security),
        ("from", &channel.from),
        ("user", &channel.user),
        ("secret", &channel.secret),
    ])?;
    check_authorities(&channel.ca_pem)
}
