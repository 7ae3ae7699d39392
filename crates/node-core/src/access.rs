//! Checks and makes changes to the people and the notifications of the console. Each change returns its note for the history.

pub mod links;
pub mod notifications;
pub mod people;
pub mod second_factor;

use std::collections::BTreeSet;

use api::rights::ALL_MODULES;
use consensus::state::Note;

/// Most users, and most of each other kind of entry.
const ENTRIES_MAX: usize = 256;
const NAME_BYTES_MAX: usize = 64;
const LINE_BYTES_MAX: usize = 2048;
const PEM_BYTES_MAX: usize = 16 * 1024;
const DAY_MS: u64 = 24 * 3600 * 1000;

/// What a change is checked against.
pub struct Context {
    pub now_unix_ms: u64,
    /// The modules that are installed.
    pub modules: BTreeSet<String>,
    /// A random word. It becomes the generation of a user whose tickets end.
    pub generation: String,
}

/// Why a change is not made.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum EditError {
    #[error("{field} must be {rule}")]
    Malformed {
        field: &'static str,
        rule: &'static str,
    },
    #[error("there is no {kind} {name:?}")]
    Unknown { kind: &'static str, name: String },
    #[error("there are {ENTRIES_MAX} {0}s already; remove one first")]
    TooMany(&'static str),
    #[error("one administrator with a password must remain, in case no other login works")]
    LastAdministrator,
    #[error("the stored password would be sent to another destination; type it again")]
    SecretWouldMove,
}

fn unknown(kind: &'static str, name: &str) -> EditError {
    EditError::Unknown {
        kind,
        name: name.chars().take(NAME_BYTES_MAX).collect(),
    }
}

fn require(holds: bool, field: &'static str, rule: &'static str) -> Result<(), EditError> {
    holds
        .then_some(())
        .ok_or(EditError::Malformed { field, rule })
}

/// Names are ASCII in lower case, so that no two look alike.
fn check_name(field: &'static str, name: &str) -> Result<(), EditError> {
    let is_plain = |sign: char| sign.is_ascii_lowercase() || sign.is_ascii_digit();
    let is_good = name.len() <= NAME_BYTES_MAX
        && name.starts_with(is_plain)
        && name
            .chars()
            .all(|sign| is_plain(sign) || "._-@".contains(sign));
    require(
        is_good,
        field,
        "at most 64 of the characters a-z, 0-9 and ._-@, starting with a letter or a digit",
    )
}

fn check_lines(fields: &[(&'static str, &str)]) -> Result<(), EditError> {
    fields.iter().try_for_each(|(field, text)| {
        require(
            text.len() <= LINE_BYTES_MAX && !text.contains(char::is_control),
            field,
            "one line of at most 2,048 bytes",
        )
    })
}

fn check_authorities(pem: &str) -> Result<(), EditError> {
    let is_good = pem.is_empty()
        || pem.len() <= PEM_BYTES_MAX
            && pem.contains("-----BEGIN CERTIFICATE-----")
            && !pem.contains("PRIVATE KEY");
    require(
        is_good,
        "ca_pem",
        "at most 16 KiB of certificates in PEM, without a key",
    )
}

/// Sorts the names, and refuses one that is neither installed nor among those that were named `before`.
fn check_modules(
    modules: &mut Vec<String>,
    before: &[String],
    context: &Context,
) -> Result<(), EditError> {
    modules.sort();
    modules.dedup();
    let stray = modules.iter().find(|name| {
        *name != ALL_MODULES && !context.modules.contains(*name) && !before.contains(name)
    });
    stray.map_or(Ok(()), |name| Err(unknown("module", name)))
}

/// Fills an empty secret with the one that is kept, if it goes to the same place. So nobody can read it by sending it elsewhere.
fn keep_secret(secret: &mut String, kept: &str, is_same_place: bool) -> Result<(), EditError> {
    if secret.is_empty() && !kept.is_empty() {
        if !is_same_place {
            return Err(EditError::SecretWouldMove);
        }
        kept.clone_into(secret);
    }
    Ok(())
}

/// Adds an entry, or replaces the one with the same name. Returns the word for what it did.
fn put<T>(
    list: &mut Vec<T>,
    kind: &'static str,
    new: T,
    name: fn(&T) -> &str,
) -> Result<&'static str, EditError> {
    match list.binary_search_by(|each| name(each).cmp(name(&new))) {
        Ok(at) => {
            list[at] = new;
            Ok("changed")
        }
        Err(_) if list.len() >= ENTRIES_MAX => Err(EditError::TooMany(kind)),
        Err(at) => {
            list.insert(at, new);
            Ok("added")
        }
    }
}

fn remove<T>(
    list: &mut Vec<T>,
    kind: &'static str,
    gone: &str,
    name: fn(&T) -> &str,
) -> Result<Note, EditError> {
    let at = list
        .iter()
        .position(|each| name(each) == gone)
        .ok_or_else(|| unknown(kind, gone))?;
    list.remove(at);
    Ok(noted(kind, gone, "removed"))
}

/// A note such as `channel_added`.
fn noted(kind: &str, name: &str, done: &str) -> Note {
    Note::new(
        &format!("{kind}_{done}"),
        &[("name", name)],
        format!("{kind} {name} {done}"),
    )
}

#[cfg(test)]
mod tests;
