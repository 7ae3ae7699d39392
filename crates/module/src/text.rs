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
    let unsupported = |found: &str| {
        let found = found.to_owned();
        fail(START, Problem::Encoding { found })
    };
    // Before the byte order marks: that of UTF-16 is the beginning of this one.
    if matches!(
        bytes,
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] | [_, 0, 0, 0, ..] | [0, 0, 0, _, ..]
    ) {
        return unsupported("UTF-32");
    }
    if let Some((encoding, length)) = Encoding::for_bom(bytes) {
        return convert(bytes.get(length..).unwrap_or_default(), encoding);
    }
    match bytes {
        [first, 0, ..] if *first != 0 => return convert(bytes, UTF_16LE),
        [0, second, ..] if *second != 0 => return convert(bytes, UTF_16BE),
        _ => {}
    }
    let Some(label) = declared(bytes) else {
        return convert(bytes, UTF_8);
    };
    let Some(encoding) = encoding_of(label) else {
        return unsupported(label);
    };
    if encoding != UTF_8
        && let Ok(text) = std::str::from_utf8(bytes)
    {
        return match text.find(|character: char| !character.is_ascii()) {
            None => Ok(text.into()),
            Some(offset) => {
                let found = label.to_owned();
                fail(
                    Lines::of(text).position(offset),
                    Problem::DeclaredWrongly { found },
                )
            }
        };
    }
    convert(bytes, encoding)
}

fn fail<T>(at: Position, problem: Problem) -> Result<T, ConfigError> {
    Err(ConfigError { at, problem })
}

fn convert<'a>(bytes: &'a [u8], encoding: &'static Encoding) -> Result<Cow<'a, str>, ConfigError> {
    if encoding == UTF_8 {
        return std::str::from_utf8(bytes).map(Cow::from).or_else(|error| {
            let good = bytes.get(..error.valid_up_to()).unwrap_or_default();
            let good = String::from_utf8_lossy(good);
            fail(Lines::of(&good).position(good.len()), Problem::NotUtf8)
        });
    }
    encoding
        .decode_without_bom_handling_and_without_replacement(bytes)
        .ok_or_else(|| ConfigError {
            at: START,
            problem: Problem::Undecodable {
                encoding: encoding.name(),
            },
        })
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
