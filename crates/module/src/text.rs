//! The bytes of a configuration, as people save them, to text.
//!
//! What a file marks is believed: a byte order mark, the zeros of UTF-16, the encoding that it declares. Where that and its
//! bytes do not fit together it is refused with the way out: a wrong guess would change the name of a directory in silence.

use crate::error::{ConfigError, Problem};
use crate::position::{Lines, Position};
use crate::xml::{XML_BYTES_MAX, too_large};
use encoding_rs::{Encoding, REPLACEMENT, UTF_8, UTF_16BE, UTF_16LE, X_USER_DEFINED};
use std::borrow::Cow;

/// An XML declaration is shorter than this.
const DECLARATION_BYTES_MAX: usize = 256;
const START: Position = Position { line: 1, column: 1 };

/// The text of a file that people edit, whatever they saved it as; `None`: it is no text.
#[must_use]
pub fn text_of(bytes: &[u8]) -> Option<Cow<'_, str>> {
    decode(bytes).ok()
}

/// A text that is about to be saved as UTF-8, with an XML declaration that does not deny it.
#[must_use]
pub fn declared_as_utf8(text: &str) -> Cow<'_, str> {
    match declared(text.as_bytes()).filter(|label| {
        !text.is_ascii() && encoding_of(label).is_some_and(|encoding| encoding != UTF_8)
    }) {
        Some(label) => text.replacen(label, "UTF-8", 1).into(),
        None => text.into(),
    }
}

/// The text without its byte order mark.
pub(crate) fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, ConfigError> {
    // Counted here and again as text, which may be longer than its bytes.
    if bytes.len() > XML_BYTES_MAX {
        return fail(START, too_large());
    }
    let label = declared(bytes).unwrap_or("UTF-8");
    let unsupported = |found: &str| {
        fail(
            START,
            Problem::Encoding {
                found: found.to_owned(),
            },
        )
    };
    // XML 1.0, appendix F: the first character shows UTF-16 even without a mark.
    let assumed = match (bytes, encoding_of(label)) {
        ([1..=255, 0, ..], _) => UTF_16LE,
        ([0, 1..=255, ..], _) => UTF_16BE,
        (_, Some(encoding)) => encoding,
        (_, None) => return unsupported(label),
    };
    let (text, encoding, is_damaged) = assumed.decode(bytes);
    let at_first = |text: &str, is_wanted: fn(char) -> bool| {
        Lines::of(text).position(text.find(is_wanted).unwrap_or(0))
    };
    match str::from_utf8(bytes) {
        _ if text.chars().take(2).any(|character| character == '\0') => unsupported("UTF-32"),
        Ok(utf8) if encoding != UTF_8 && encoding.is_ascii_compatible() && !utf8.is_ascii() => {
            let found = label.to_owned();
            fail(
                at_first(utf8, |character| !character.is_ascii()),
                Problem::DeclaredWrongly { found },
            )
        }
        _ if !is_damaged => Ok(text),
        _ if encoding == UTF_8 => fail(
            at_first(&text, |character| character == char::REPLACEMENT_CHARACTER),
            Problem::NotUtf8,
        ),
        _ => fail(
            START,
            Problem::Undecodable {
                encoding: encoding.name(),
            },
        ),
    }
}

fn fail<T>(at: Position, problem: Problem) -> Result<T, ConfigError> {
    Err(ConfigError { at, problem })
}

/// The encoding that the XML declaration names.
fn declared(bytes: &[u8]) -> Option<&str> {
    let bytes = bytes.trim_ascii_start();
    let head = bytes.get(..DECLARATION_BYTES_MAX).unwrap_or(bytes);
    let end = head.iter().position(|byte| *byte == b'>')?;
    let declaration = std::str::from_utf8(&head[..end])
        .ok()?
        .strip_prefix("<?xml")?;
    let (_, value) = declaration.split_once("encoding")?;
    let value = value.trim_start().strip_prefix('=')?.trim_start();
    let quote = value.chars().next().filter(|c| matches!(c, '"' | '\''))?;
    value.split(quote).nth(1)
}

/// How a text is read that declares `label` and whose declaration could be read byte by byte.
fn encoding_of(label: &str) -> Option<&'static Encoding> {
    // Every ASCII text is UTF-8.
    if ["us-ascii", "ascii"].contains(&label.to_ascii_lowercase().as_str()) {
        return Some(UTF_8);
    }
    let encoding = Encoding::for_label(label.as_bytes())?;
    if encoding == UTF_16LE || encoding == UTF_16BE {
        // Programs write this into texts that are then saved as something else.
        return Some(UTF_8);
    }
    let is_text = encoding != REPLACEMENT && encoding != X_USER_DEFINED;
    is_text.then_some(encoding)
}

#[cfg(test)]
mod tests;
