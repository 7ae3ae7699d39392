//! Finds every mistake of a configuration, not only the first.
//!
//! A section stops at its first mistake, which keeps the sections short. To find the next one, the wrong word is taken out of the
//! tree, or replaced by the word that was probably meant, and the whole tree is read again. A mistake that follows from that is not
//! reported.
//!
//! **Invariant:** only the mistakes of a mended tree are ever returned, never its configuration.

use crate::error::{ConfigError, ConfigErrors, ERRORS_MAX, Problem, RuleProblem};
use crate::position::Position;
use crate::xml::{Attribute, Document, Element, Text};
use std::collections::BTreeSet;

/// Most readings. One mistake needs up to seven, when everything around it must be taken out too.
const READINGS_MAX: usize = 100;

/// Returns all mistakes of a document whose first one is known. `read` returns the first mistake of a document.
pub(super) fn all(
    mut document: Document,
    first: ConfigError,
    read: impl Fn(&Document) -> Option<ConfigError>,
) -> ConfigErrors {
    let mut taken = Taken::default();
    let mut goes_on = taken.mend(&mut document.root, &first);
    let mut found = ConfigErrors::from(first);
    for _ in 0..READINGS_MAX {
        if !goes_on || found.iter().count() == ERRORS_MAX {
            break;
        }
        let Some(error) = read(&document) else {
            break;
        };
        let follows = taken.explains(&error) || found.iter().any(|known| is_same(known, &error));
        goes_on = taken.mend(&mut document.root, &error);
        if !follows {
            found.add(error);
        }
    }
    found
}

/// Takes out text that does not belong there, or the rule that holds the mistake.
fn mend_text(texts: &mut Vec<Text>, error: &ConfigError) -> bool {
    let places = texts.iter().map(|text| text.offset_of(error.at));
    let Some((index, offset)) = places
        .enumerate()
        .find_map(|(index, offset)| Some((index, offset?)))
    else {
        return false;
    };
    if matches!(error.problem, Problem::Text { .. }) {
        texts.clear();
        return true;
    }
    let text = &mut texts[index].text;
    let start = text[..offset].rfind(';').map_or(0, |end| end + 1);
    let end = text[offset..]
        .find(';')
        .map_or(text.len(), |end| offset + end + 1);
    let rule = &text[start..end];
    if rule.trim().is_empty() {
        texts.clear();
        return true;
    }
    // Blanks keep the places of the other rules.
    let blanks = rule.replace(|character: char| !character.is_whitespace(), " ");
    text.replace_range(start..end, &blanks);
    true
}

/// A word that was replaced may be wrong in another way at the same place. An element may lack several things.
fn is_same(known: &ConfigError, error: &ConfigError) -> bool {
    let is_lack = matches!(
        error.problem,
        Problem::MissingAttribute { .. } | Problem::MissingElement { .. }
    );
    known.at == error.at && !is_lack
}

/// What has been taken out of the tree.
#[derive(Default)]
struct Taken {
    /// Names of elements and attributes, with the place of the element around them.
    words: BTreeSet<(Position, String)>,
    macros: BTreeSet<String>,
}

impl Taken {
    /// Whether something is only missing because it was taken out.
    fn explains(&self, error: &ConfigError) -> bool {
        let name = match &error.problem {
            Problem::MissingAttribute { attribute, .. } => *attribute,
            Problem::MissingElement { name, .. } => *name,
            Problem::UnknownMacro { name, .. } => return self.macros.contains(name),
            // The checker of the resource may have been taken out.
            Problem::Rule(RuleProblem::NoResource { .. }) => return !self.words.is_empty(),
            _ => return false,
        };
        self.words.contains(&(error.at, name.to_owned()))
    }

    /// Mends what stands at the place of `error` within `element`. Returns false when nothing more can be found.
    fn mend(&mut self, element: &mut Element, error: &ConfigError) -> bool {
        if matches!(error.problem, Problem::Limit { .. }) {
            return false;
        }
        if mend_text(&mut element.texts, error) {
            return true;
        }
        let children = &element.children;
        if let Some(index) = children.iter().position(|child| child.at == error.at) {
            self.mend_child(element, index, &error.problem);
            return true;
        }
        let attributes = &element.attributes;
        if let Some(index) = attributes.iter().position(|each| each.at == error.at) {
            self.mend_attribute(element, index, &error.problem);
            return true;
        }
        element
            .children
            .iter_mut()
            .any(|child| self.mend(child, error))
    }

    fn mend_child(&mut self, element: &mut Element, index: usize, problem: &Problem) {
        let is_free = |word: &str| element.children.iter().all(|child| child.name != word);
        match problem {
            Problem::UnknownElement {
                nearest: Some(word),
                ..
            } if is_free(word) => {
                element.children[index].name = (*word).to_owned();
            }
            Problem::MissingAttribute {
                attribute: "mode", ..
            } => {
                let child = &mut element.children[index];
                let has = |name: &str| child.children.iter().any(|each| each.name == name);
                let mode = if has("farm") { "farm" } else { "mirror" };
                child.attributes.push(Attribute {
                    name: "mode".to_owned(),
                    written: "mode".to_owned(),
                    value: mode.to_owned(),
                    at: child.at,
                });
            }
            _ => {
                let child = element.children.remove(index);
                if child.name == "macro" {
                    let name = child
                        .attributes
                        .into_iter()
                        .find(|each| each.name == "name");
                    self.macros.extend(name.map(|name| name.value));
                }
                self.words.insert((element.at, child.name));
            }
        }
    }

    fn mend_attribute(&mut self, element: &mut Element, index: usize, problem: &Problem) {
        let is_free = |word: &str| element.attributes.iter().all(|each| each.name != word);
        match problem {
            Problem::UnknownAttribute {
                nearest: Some(word),
                ..
            } if is_free(word) => {
                element.attributes[index].name = (*word).to_owned();
            }
            Problem::Word {
                nearest: Some(word),
                ..
            } => {
                element.attributes[index].value = (*word).to_owned();
            }
            _ => {
                let attribute = element.attributes.remove(index);
                self.words.insert((element.at, attribute.name));
            }
        }
    }
}
