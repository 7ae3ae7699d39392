//! Splits the text of rules into words and signs.

use crate::configuration::gathering::is_word_character;
use crate::error::{ConfigError, Problem, RuleProblem};
use crate::position::Position;
use crate::xml::Text;

/// A word or sign with its place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Token {
    pub(super) kind: Kind,
    pub(super) at: Position,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Kind {
    Word(String),
    Sign(&'static str),
    End,
}

/// Longer signs first, because `!=` begins like `!`.
const SIGNS: &[&str] = &["==", "!=", "&&", "||", "!", "(", ")", ":", ";"];

/// Splits the pieces of a text; no word reaches over the end of its piece. The last token is [`Kind::End`].
pub(super) fn tokens(texts: &[Text]) -> Result<Vec<Token>, ConfigError> {
    let mut tokens: Vec<Token> = Vec::new();
    let mut depth = 0;
    let mut end = Position { line: 1, column: 1 };
    for Text { text, at } in texts {
        if text == AND_REFERENCE {
            and_reference(&mut tokens, *at);
            continue;
        }
        let mut lexer = Lexer {
            rest: text,
            at: *at,
            depth,
        };
        lexer.skip_blanks();
        while let Some(token) = lexer.token()? {
            tokens.push(token);
            lexer.skip_blanks();
        }
        (depth, end) = (lexer.depth, lexer.at);
    }
    tokens.push(Token {
        kind: Kind::End,
        at: end,
    });
    Ok(tokens)
}

/// `&` outside of CDATA.
const AND_REFERENCE: &str = "&amp;";
/// Half of `&&`.
const HALF: Kind = Kind::Sign("&");

/// Two references in a row are one `&&`.
fn and_reference(tokens: &mut Vec<Token>, at: Position) {
    match tokens.last_mut() {
        Some(last) if last.kind == HALF => last.kind = Kind::Sign("&&"),
        _ => tokens.push(Token { kind: HALF, at }),
    }
}

struct Lexer<'a> {
    rest: &'a str,
    at: Position,
    /// Open parentheses. Within them a colon belongs to a word such as `ip.fd00::1`; outside it ends a label.
    depth: usize,
}

impl<'a> Lexer<'a> {
    /// Passes `length` bytes, and returns them.
    fn take(&mut self, length: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(length);
        self.rest = rest;
        let mut characters = taken.chars().peekable();
        while let Some(character) = characters.next() {
            let next = characters.peek().copied().or_else(|| rest.chars().next());
            self.at.pass(character, next);
        }
        taken
    }

    /// Skips white space and comments: `/* */`, and `//` or `#` up to the end of the line.
    fn skip_blanks(&mut self) {
        loop {
            let blanks = self.rest.len() - self.rest.trim_start().len();
            self.take(blanks);
            let length = if self.rest.starts_with("/*") {
                self.rest.find("*/").map(|end| end + 2)
            } else if self.rest.starts_with("//") || self.rest.starts_with('#') {
                self.rest.find(['\n', '\r'])
            } else {
                return;
            };
            self.take(length.unwrap_or(self.rest.len()));
        }
    }

    /// `None` at the end of the piece.
    fn token(&mut self) -> Result<Option<Token>, ConfigError> {
        let at = self.at;
        let length = self.word_length();
        let kind = if length > 0 {
            Kind::Word(self.take(length).to_owned())
        } else if let Some(sign) = SIGNS.iter().find(|sign| self.rest.starts_with(**sign)) {
            self.take(sign.len());
            match *sign {
                "(" => self.depth += 1,
                ")" => self.depth = self.depth.saturating_sub(1),
                _ => {}
            }
            Kind::Sign(sign)
        } else if let Some(character) = self.rest.chars().next() {
            let expected = match character {
                '=' => "== for \"equal\"",
                '&' => "&& for \"and\"",
                '|' => "|| for \"or\"",
                _ => "a name, a parenthesis or an operator (== != && || !)",
            };
            let found = format!("\"{character}\"");
            let problem = Problem::Rule(RuleProblem::Unexpected { expected, found });
            return Err(ConfigError { at, problem });
        } else {
            return Ok(None);
        };
        Ok(Some(Token { kind, at }))
    }

    /// Length of the word at the start of the rest, in bytes.
    fn word_length(&self) -> usize {
        let mut before = None;
        for (offset, character) in self.rest.char_indices() {
            let is_which = matches!(character, '?' | '*') && before == Some('.');
            let is_colon = character == ':' && self.depth > 0 && before.is_some();
            if !is_word_character(character) && !is_which && !is_colon {
                return offset;
            }
            before = Some(character);
        }
        self.rest.len()
    }
}
