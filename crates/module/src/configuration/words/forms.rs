//! Finds out which values an attribute takes, by asking the reader.

use super::trial::{STRANGER, elements, read, set};
use crate::error::Problem;

/// The form of an attribute's value.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Form {
    /// One of these. `is_open`: other words are accepted too.
    Words {
        words: Vec<&'static str>,
        is_open: bool,
    },
    Number,
    Duration,
    Text,
}

/// Words that are nearly right, for attributes that take any word but a misspelt one.
const NEARLY: [&str; 2] = ["pri", "wait"];

/// Whether the reader accepts a value in any of the elements at `path`, and the words that it names otherwise.
fn try_value(path: &str, attribute: &str, value: &str) -> (bool, Vec<&'static str>) {
    let mut is_accepted = false;
    let mut words = Vec::new();
    for index in 0..count(path) {
        match read(path, |root| {
            set(elements(root, path).remove(index), attribute, value)
        }) {
            Ok(_) => is_accepted = true,
            Err(error) => words.extend(error.problem.allowed()),
        }
    }
    (is_accepted, words)
}

pub(super) fn form(path: &str, attribute: &str) -> Form {
    let (is_open, mut words) = try_value(path, attribute, STRANGER);
    words.extend(
        NEARLY
            .iter()
            .flat_map(|value| try_value(path, attribute, value).1),
    );
    if !words.is_empty() {
        let mut seen = Vec::new();
        words.retain(|word| {
            !seen.contains(word) && {
                seen.push(*word);
                true
            }
        });
        return Form::Words { words, is_open };
    }
    let takes = |value| try_value(path, attribute, value).0;
    if is_open {
        Form::Text
    } else if takes("5s") || takes("5d") {
        Form::Duration
    } else if takes("5") {
        Form::Number
    } else {
        Form::Text
    }
}

/// Whether the reader misses the attribute when it is not there.
pub(super) fn is_required(path: &str, name: &str) -> bool {
    (0..count(path)).all(|index| {
        let without = read(path, |root| {
            let element = elements(root, path).remove(index);
            element.attributes.retain(|each| each.name != name);
        });
        let problem = without.err().map(|error| error.problem);
        matches!(problem, Some(Problem::MissingAttribute { attribute, .. }) if attribute == name)
    })
}

/// How many elements the configuration of the trials has at `path`.
fn count(path: &str) -> usize {
    let mut count = 0;
    let _ = read(path, |root| count = elements(root, path).len());
    count
}
