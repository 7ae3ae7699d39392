//! Changes to channels and quiet times. After an error the caller throws the changed value away.

use api::console::v1::{Channel, Notifications, QuietTime};
use api::rights::ALL_MODULES;
use consensus::state::Note;

use super::{
    Context, DAY_MS, ENTRIES_MAX, EditError, check_authorities, check_lines, check_modules,
    check_name, keep_secret, noted, put, remove, require, unknown,
};

const QUIET_MS_MAX: u64 = 31 * DAY_MS;

pub fn put_channel(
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
    // In another format the secret would mean something else.
    let before = before.filter(|before| before.format == channel.format);
    if let Some(before) = before.filter(|_| !is_mail || !channel.user.is_empty()) {
        let is_same_place = place(before) == place(&channel);
        keep_secret(&mut channel.secret, &before.secret, is_same_place)?;
        if channel.oauth == "google" {
            keep_secret(
                &mut channel.refresh_token,
                &before.refresh_token,
                is_same_place,
            )?;
        }
    }
    check_secrets(&channel)?;
    let name = channel.name.clone();
    let done = put(&mut all.channels, "channel", channel, |channel| {
        &channel.name
    })?;
    Ok(noted("channel", &name, done))
}

/// The settings that decide who gets the secrets of a channel.
fn place(channel: &Channel) -> Vec<&String> {
    if channel.kind == "mail" {
        vec![
            &channel.server,
            &channel.security,
            &channel.ca_pem,
            &channel.oauth,
            &channel.tenant,
            &channel.token_url,
        ]
    } else if channel.format.is_empty() {
        // This key only signs, so it goes nowhere.
        Vec::new()
    } else {
        vec![&channel.to, &channel.ca_pem]
    }
}

fn check_secrets(channel: &Channel) -> Result<(), EditError> {
    require(
        channel.format != "pagerduty" || channel.secret.len() == 32,
        "secret",
        "the integration key of PagerDuty, which has 32 characters",
    )?;
    require(
        channel.oauth.is_empty() || !channel.secret.is_empty(),
        "secret",
        "the client secret of OAuth2",
    )?;
    require(
        (channel.oauth == "google") != channel.refresh_token.is_empty(),
        "refresh_token",
        "given if oauth is google, and only then",
    )
}

pub fn remove_channel(all: &mut Notifications, name: &str) -> Result<Note, EditError> {
    remove(&mut all.channels, "channel", name, |channel| &channel.name)
}

/// Replaces the quiet time of the same modules. An end of 0 removes it.
pub fn set_quiet(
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
        "the end time",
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
    require(
        channel.format.is_empty() || channel.kind == "webhook",
        "format",
        "empty, except for a webhook",
    )?;
    require(
        channel.oauth.is_empty() || channel.kind == "mail",
        "oauth",
        "empty, except for mail",
    )?;
    check_lines(&[
        ("to", &channel.to),
        ("server", &channel.server),
        ("security", &channel.security),
        ("from", &channel.from),
        ("user", &channel.user),
        ("secret", &channel.secret),
        ("format", &channel.format),
        ("oauth", &channel.oauth),
        ("tenant", &channel.tenant),
        ("client_id", &channel.client_id),
        ("refresh_token", &channel.refresh_token),
        ("token_url", &channel.token_url),
    ])?;
    check_authorities(&channel.ca_pem)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Saves `first`, then the same without its secrets and after `change`. Returns the secrets that it has then.
    fn kept(first: &Channel, change: fn(&mut Channel)) -> Result<String, EditError> {
        let context = Context {
            now_unix_ms: 0,
            modules: std::collections::BTreeSet::new(),
            generation: String::new(),
        };
        let mut channel = Channel {
            name: "ops".into(),
            least: "warning".into(),
            language: "en".into(),
            ..first.clone()
        };
        let mut all = Notifications::default();
        put_channel(&mut all, channel.clone(), &context).unwrap();
        channel.secret.clear();
        channel.refresh_token.clear();
        change(&mut channel);
        put_channel(&mut all, channel, &context)?;
        let saved = &all.channels[0];
        Ok(format!("{}/{}", saved.secret, saved.refresh_token))
    }

    #[test]
    fn a_kept_token_goes_to_no_other_place() {
        let moved = Err(EditError::SecretWouldMove);
        let mut hook = Channel {
            kind: "webhook".into(),
            secret: "a".into(),
            ..Channel::default()
        };
        assert_eq!(kept(&hook, |hook| hook.to.push('x')).unwrap(), "a/");
        assert_eq!(
            kept(&hook, |hook| hook.format.push_str("ntfy")).unwrap(),
            "/"
        );
        hook.format = "ntfy".into();
        assert_eq!(kept(&hook, |_| ()).unwrap(), "a/");
        assert_eq!(kept(&hook, |hook| hook.to.push('x')), moved);
        let mail = Channel {
            kind: "mail".into(),
            user: "ops".into(),
            oauth: "google".into(),
            secret: "a".into(),
            refresh_token: "b".into(),
            ..Channel::default()
        };
        assert_eq!(kept(&mail, |_| ()).unwrap(), "a/b");
        let elsewhere = |mail: &mut Channel| {
            mail.secret.push('c');
            mail.token_url.push('x');
        };
        assert_eq!(kept(&mail, elsewhere), moved);
    }
}
