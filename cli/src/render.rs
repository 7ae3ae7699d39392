//! Pure functions that turn replies and failures into text and into JSON. Their tests compare whole texts.

pub(crate) mod backup;
pub(crate) mod check;
pub(crate) mod cluster;
pub(crate) mod configuration;
pub(crate) mod console;
pub(crate) mod errd;
pub(crate) mod farm;
pub(crate) mod health;
pub(crate) mod json;
pub(crate) mod module;
pub(crate) mod nagios;
pub(crate) mod placement;
mod progress;
pub(crate) mod protect;
pub(crate) mod stats;
pub(crate) mod status;
mod table;
pub(crate) mod template;
pub(crate) mod tiebreaker;
mod time;
pub(crate) mod verification;
pub(crate) mod watching;
mod writes;

use crate::failure::Failure;
use ::module::ConfigError;
use serde_json::{Value, json};

const RED: &str = "\u{1b}[31m";
const GREEN: &str = "\u{1b}[32m";
const ORANGE: &str = "\u{1b}[33m";
const GREY: &str = "\u{1b}[90m";
const PLAIN: &str = "\u{1b}[0m";

/// Replaces control characters except line feeds, because text from scripts and other servers must not steer the
/// terminal.
pub(crate) fn clean(text: &str) -> String {
    let mut clean = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\n' => clean.push('\n'),
            '\t' => clean.push(' '),
            // These change the direction of writing, so a text could look like another one.
            '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => clean.push('\u{fffd}'),
            other if other.is_control() => clean.extend(other.escape_default()),
            other => clean.push(other),
        }
    }
    clean
}

/// Colours the words for states. It takes finished text, because colour codes would disturb the columns of a table.
pub(crate) fn paint(text: &str) -> String {
    let words = [
        ("(Ready)", GREEN),
        ("(Transient)", ORANGE),
        ("(NotReady)", RED),
        (" up ", GREEN),
        (" DOWN ", RED),
        ("UNKNOWN", GREY),
        ("WARN", ORANGE),
        ("ERROR", RED),
    ];
    words.iter().fold(text.to_owned(), |text, (word, colour)| {
        text.replace(word, &format!("{colour}{word}{PLAIN}"))
    })
}

/// The failure, its reason and the next command, a line each. A configuration may have several mistakes.
pub(crate) fn failure(failure: &Failure) -> String {
    let mut text = format!("error: {failure}\n");
    for other in failure.others() {
        text.push_str(&format!("error: {other}\n"));
    }
    for (label, line) in [
        ("why:  ", failure.why()),
        ("next: ", failure.next_command()),
    ] {
        if !line.is_empty() {
            text.push_str(&format!("  {label}{line}\n"));
        }
    }
    text
}

pub(crate) fn failure_json(failure: &Failure) -> Value {
    let errors: Vec<Value> = match failure {
        Failure::Configuration { errors, .. } => errors.iter().map(mistake_json).collect(),
        Failure::Usage { .. }
        | Failure::Untranslated { .. }
        | Failure::Package { .. }
        | Failure::Io { .. }
        | Failure::Unreachable { .. }
        | Failure::NoConsole { .. }
        | Failure::Silent { .. }
        | Failure::NotLeft { .. }
        | Failure::Broken
        | Failure::Refused { .. } => Vec::new(),
    };
    // Those of the first mistake.
    let of_first = |name: &str| errors.first().map(|error| error[name].clone());
    let mut error = json!({
        "what": failure.to_string(),
        "why": failure.why(),
        "next_command": failure.next_command(),
        "exit_code": failure.exit_code(),
        "line": of_first("line"),
        "column": of_first("column"),
    });
    if !errors.is_empty() {
        error["errors"] = errors.into();
    }
    json!({ "error": error })
}

fn mistake_json(error: &ConfigError) -> Value {
    json!({
        "line": error.at.line,
        "column": error.at.column,
        "what": error.problem.to_string(),
        "allowed": error.problem.allowed(),
        "nearest": error.problem.nearest(),
    })
}

#[cfg(test)]
mod tests;
