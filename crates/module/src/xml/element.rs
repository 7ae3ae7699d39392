//! The tree.

use crate::position::Position;

/// One element with its place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Element {
    /// In lower case, as all words of the language are.
    pub(crate) name: String,
    /// The name as it stands in the file.
    pub(crate) written: String,
    pub(crate) at: Position,
    pub(crate) attributes: Vec<Attribute>,
    pub(crate) children: Vec<Element>,
    /// The text that is not white space, in pieces. Only `<failover>` may have any.
    pub(crate) texts: Vec<Text>,
}

/// A piece of text, without the white space around it. Each reference such as `&amp;` is a piece by itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Text {
    pub(crate) text: String,
    /// The place of its first character.
    pub(crate) at: Position,
}

impl Text {
    /// The byte that stands at `at`; one behind the end is the place after the last character.
    pub(crate) fn offset_of(&self, at: Position) -> Option<usize> {
        let mut place = self.at;
        let mut characters = self.text.char_indices().peekable();
        while let Some((offset, character)) = characters.next() {
            if place == at {
                return Some(offset);
            }
            place.pass(character, characters.peek().map(|(_, next)| *next));
        }
        (place == at).then_some(self.text.len())
    }
}

/// One attribute with its place; the value is unescaped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Attribute {
    /// In lower case, as all words of the language are.
    pub(crate) name: String,
    /// The name as it stands in the file.
    pub(crate) written: String,
    pub(crate) value: String,
    pub(crate) at: Position,
}
