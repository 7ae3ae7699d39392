//! Text for files and messages.

use chrono::DateTime;
use serde::Serialize;

/// One line, in which control characters and those that change the direction of writing stand as escapes.
pub(crate) fn visible(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        let steers = matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if steers || character.is_control() {
            shown.extend(character.escape_default());
        } else {
            shown.push(character);
        }
    }
    shown
}

/// Such as `2026-12-03 14:02:07 UTC`.
pub(crate) fn utc(unix_ms: u64) -> String {
    let at = DateTime::from_timestamp((unix_ms / 1000) as i64, 0).unwrap_or_default();
    at.format("%F %T UTC").to_string()
}

/// Gives an empty setting its default.
pub(crate) fn fill(field: &mut String, default: &str) {
    if field.is_empty() {
        default.clone_into(field);
    }
}

/// One server-sent event. JSON escapes line ends, so no text can begin another event.
pub(crate) fn frame(event: &str, data: &impl Serialize) -> String {
    let data = serde_json::to_string(data).expect("all keys are texts");
    format!("event: {event}\ndata: {data}\n\n")
}
