//! Takes passwords, and on request names and addresses, out of text. It does no I/O.

mod names;
mod secrets;

use std::ops::Range;

use serde_json::Value;

pub(super) use names::Names;
pub(super) use secrets::Secrets;

/// A piece of a text, and what takes its place.
type Cut = (Range<usize>, String);

#[derive(Default)]
pub(super) struct Scrubber {
    pub secrets: Secrets,
    /// `None`: names stay.
    pub names: Option<Names>,
}

impl Scrubber {
    pub(super) fn text(&mut self, text: &str) -> String {
        let text = apply(text, self.secrets.find(text));
        self.name(&text)
    }

    /// Hides names alone.
    pub(super) fn name(&mut self, text: &str) -> String {
        apply(
            text,
            self.names
                .as_mut()
                .map(|names| names.find(text))
                .unwrap_or_default(),
        )
    }

    /// Works on the strings, because a password looks different once JSON has escaped it.
    pub(super) fn json(&mut self, value: &mut Value) {
        match value {
            Value::String(text) => *text = self.text(text),
            Value::Array(values) => values.iter_mut().for_each(|value| self.json(value)),
            Value::Object(fields) => fields.values_mut().for_each(|value| self.json(value)),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }
}

/// Cuts that overlap become one, so that no part of either stays.
fn apply(text: &str, mut cuts: Vec<Cut>) -> String {
    cuts.sort_by_key(|(range, _)| (range.start, usize::MAX - range.end));
    let (mut result, mut done) = (String::with_capacity(text.len()), 0);
    for (range, replacement) in cuts {
        if range.start >= done {
            result += &text[done..range.start];
            result += &replacement;
        }
        done = done.max(range.end);
    }
    result + &text[done..]
}

/// Where `part`, which is a slice of `text`, lies in it.
fn place(text: &str, part: &str) -> Range<usize> {
    let start = part.as_ptr().addr() - text.as_ptr().addr();
    start..start + part.len()
}

fn is_whole_word(text: &str, range: &Range<usize>) -> bool {
    !text[..range.start].ends_with(char::is_alphanumeric)
        && !text[range.end..].starts_with(char::is_alphanumeric)
}

/// The runs of letters, digits and `signs`.
fn runs<'a>(text: &'a str, signs: &'a str) -> impl Iterator<Item = &'a str> {
    text.split(|sign: char| !sign.is_ascii_alphanumeric() && !signs.contains(sign))
        .filter(|run| !run.is_empty())
}

#[cfg(test)]
mod tests;
