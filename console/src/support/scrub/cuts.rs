//! Finds pieces of a text and replaces them.

use std::ops::Range;

/// A piece of a text, and what takes its place.
pub(super) type Cut = (Range<usize>, String);

/// Cuts that overlap become one, so that no part of either stays.
pub(super) fn apply(text: &str, mut cuts: Vec<Cut>) -> String {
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
pub(super) fn place(text: &str, part: &str) -> Range<usize> {
    let start = part.as_ptr().addr() - text.as_ptr().addr();
    start..start + part.len()
}

pub(super) fn is_whole_word(text: &str, range: &Range<usize>) -> bool {
    !text[..range.start].ends_with(char::is_alphanumeric)
        && !text[range.end..].starts_with(char::is_alphanumeric)
}

/// The runs of letters, digits and `signs`.
pub(super) fn runs<'a>(text: &'a str, signs: &'a str) -> impl Iterator<Item = &'a str> {
    text.split(|sign: char| !sign.is_ascii_alphanumeric() && !signs.contains(sign))
        .filter(|run| !run.is_empty())
}
