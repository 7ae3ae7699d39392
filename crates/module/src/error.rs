//! The errors of a configuration, with their places.

mod rules;

pub use rules::RuleProblem;

use crate::position::Position;
use std::fmt;

/// Names and values from a file are shown at most this long.
const SHOWN_CHARACTERS_MAX: usize = 60;

/// A mistake in a `userconfig.xml`.
#[derive(Debug, thiserror::Error)]
#[error("line {}, column {}: {problem}", at.line, at.column)]
pub struct ConfigError {
    /// Where.
    pub at: Position,
    /// The mistake.
    pub problem: Problem,
}

/// The mistakes of a `userconfig.xml` in the order of the file: at least one, and at most [`ERRORS_MAX`].
#[derive(Debug)]
pub struct ConfigErrors {
    first: Box<ConfigError>,
    others: Vec<ConfigError>,
}

/// Most mistakes that one reading reports.
pub const ERRORS_MAX: usize = 20;

impl ConfigErrors {
    /// The first mistake.
    #[must_use]
    pub fn first(&self) -> &ConfigError {
        &self.first
    }

    /// All mistakes.
    pub fn iter(&self) -> impl Iterator<Item = &ConfigError> {
        std::iter::once(&*self.first).chain(&self.others)
    }

    /// What a message says after the first mistake about the others.
    #[must_use]
    pub fn others_note(&self) -> String {
        match self.others.len() {
            0 => String::new(),
            1 => " (and 1 more error)".to_owned(),
            more => format!(" (and {more} more errors)"),
        }
    }

    pub(crate) fn add(&mut self, mut error: ConfigError) {
        if error.at < self.first.at {
            std::mem::swap(&mut *self.first, &mut error);
        }
        let index = self.others.partition_point(|other| other.at <= error.at);
        self.others.insert(index, error);
    }
}

impl From<ConfigError> for ConfigErrors {
    fn from(first: ConfigError) -> ConfigErrors {
        ConfigErrors {
            first: Box::new(first),
            others: Vec::new(),
        }
    }
}

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.first, self.others_note())
    }
}

impl std::error::Error for ConfigErrors {}

impl Problem {
    /// The mistake of having this problem at that place.
    pub(crate) fn at(self, at: Position) -> ConfigError {
        ConfigError { at, problem: self }
    }

    /// The words that may stand there, where they are a closed list.
    #[must_use]
    pub fn allowed(&self) -> &[&'static str] {
        match self {
            Problem::UnknownElement { allowed, .. }
            | Problem::UnknownAttribute { allowed, .. }
            | Problem::Word { allowed, .. }
            | Problem::Rule(RuleProblem::Word { allowed, .. }) => allowed,
            _ => &[],
        }
    }

    /// The word that was probably meant.
    #[must_use]
    pub fn nearest(&self) -> Option<&str> {
        match self {
            Problem::UnknownElement { nearest, .. }
            | Problem::UnknownAttribute { nearest, .. }
            | Problem::Word { nearest, .. }
            | Problem::Rule(RuleProblem::Word { nearest, .. }) => *nearest,
            Problem::UnknownMacro { nearest, .. }
            | Problem::Rule(RuleProblem::NoResource { nearest, .. }) => nearest.as_deref(),
            _ => None,
        }
    }
}

/// The kind of mistake. The text names the allowed words and, after a slip, the nearest one.
#[derive(Debug, thiserror::Error)]
pub enum Problem {
    /// Not XML.
    #[error("not well-formed XML: {0}")]
    Malformed(Malformed),
    /// A document type that defines something.
    #[error(
        "the only accepted document type is <!DOCTYPE safe>: remove everything else from it; a configuration cannot define entities"
    )]
    Doctype,
    /// A processing instruction such as `<?xml-stylesheet?>`.
    #[error("processing instruction is refused: remove it")]
    Instruction,
    /// An encoding that nobody knows, or that is no text.
    #[error(
        "encoding \"{}\" is not supported: save the file as UTF-8",
        Shown(found)
    )]
    Encoding {
        /// The encoding that the file declares.
        found: String,
    },
    /// Bytes of another encoding in a file that declares none, or UTF-8.
    #[error(
        "this character is not UTF-8: save the file as UTF-8, or declare its encoding in the first line, such as <?xml version=\"1.0\" encoding=\"windows-1252\"?>"
    )]
    NotUtf8,
    /// Another encoding is declared, and the text is UTF-8.
    #[error(
        "the file declares the encoding \"{}\", but its text is UTF-8: write encoding=\"UTF-8\" into its first line",
        Shown(found)
    )]
    DeclaredWrongly {
        /// The encoding that the file declares.
        found: String,
    },
    /// Bytes that the encoding of the file does not have.
    #[error(
        "the file is damaged or truncated: it starts as {encoding}, but the rest is not valid in that encoding"
    )]
    Undecodable {
        /// The encoding.
        encoding: &'static str,
    },
    /// An entity that XML itself does not define.
    #[error(
        "unknown entity in a value; allowed: &lt; &gt; &amp; &apos; &quot; and numbers such as &#65;"
    )]
    Entity,
    /// A limit of the reader.
    #[error("{what} exceeds the limit of {limit}")]
    Limit {
        /// The quantity that is too large.
        what: &'static str,
        /// The limit, with its unit.
        limit: String,
    },
    /// The root element is another one.
    #[error("root element is <{}>, expected <{expected}>", Shown(found))]
    Root {
        /// The element found.
        found: String,
        /// The root element of such a file.
        expected: &'static str,
    },
    /// Nothing but white space and comments.
    #[error("the file holds no element, expected <{expected}>")]
    Empty {
        /// The root element of such a file.
        expected: &'static str,
    },
    /// Text where only elements belong.
    #[error("unexpected text \"{}\" within <{within}>", Shown(text))]
    Text {
        /// The text.
        text: String,
        /// The element around it.
        within: String,
    },
    /// An element the language does not have there.
    #[error("unknown element <{}> within <{within}>; {}", Shown(name), Allowed { words: allowed, nearest: *nearest })]
    UnknownElement {
        /// The element found.
        name: String,
        /// The element around it.
        within: String,
        /// The elements that may stand there.
        allowed: Vec<&'static str>,
        /// The allowed word that was probably meant.
        nearest: Option<&'static str>,
    },
    /// An attribute the element does not have.
    #[error("unknown attribute \"{}\" of <{element}>; {}", Shown(name), Allowed { words: allowed, nearest: *nearest })]
    UnknownAttribute {
        /// The attribute found.
        name: String,
        /// Its element.
        element: String,
        /// The attributes of that element.
        allowed: Vec<&'static str>,
        /// The allowed word that was probably meant.
        nearest: Option<&'static str>,
    },
    /// A value outside a closed list of words.
    #[error("{attribute}=\"{}\" of <{element}>; {}", Shown(value), Allowed { words: allowed, nearest: *nearest })]
    Word {
        /// The element.
        element: String,
        /// The attribute.
        attribute: String,
        /// The value found.
        value: String,
        /// The words that may stand there.
        allowed: Vec<&'static str>,
        /// The allowed word that was probably meant.
        nearest: Option<&'static str>,
    },
    /// A value of the wrong form or range.
    #[error("{attribute}=\"{}\" of <{element}>: expected {expected}", Shown(value))]
    Value {
        /// The element.
        element: String,
        /// The attribute.
        attribute: String,
        /// The value found.
        value: String,
        /// The expected form or range.
        expected: String,
    },
    /// A required attribute is not there.
    #[error("<{element}> needs the attribute \"{attribute}\"")]
    MissingAttribute {
        /// The element.
        element: String,
        /// The attribute.
        attribute: &'static str,
    },
    /// A required element is not there.
    #[error("<{within}> needs an element <{name}>")]
    MissingElement {
        /// The element that is missing.
        name: &'static str,
        /// The element around it.
        within: String,
    },
    /// An element that may stand once stands twice.
    #[error("<{name}> appears twice within <{within}>; the first one is in line {first_line}")]
    Repeated {
        /// The element.
        name: String,
        /// The element around it.
        within: String,
        /// The line of the first.
        first_line: u32,
    },
    /// Two things that must differ are called the same.
    #[error(
        "{what} \"{}\" is used twice; the first one is in line {first_line}",
        Shown(name)
    )]
    Duplicate {
        /// The kind of thing.
        what: &'static str,
        /// The common name.
        name: String,
        /// The line of the first.
        first_line: u32,
    },
    /// The same replicated directory twice.
    #[error(
        "directory {} overlaps {}, line {first_line}: a file would be replicated twice",
        Shown(one),
        Shown(other)
    )]
    Overlap {
        /// The later one.
        one: String,
        /// The earlier one.
        other: String,
        /// The line of the earlier one.
        first_line: u32,
    },
    /// Part of the language that Sidekick does not support yet. It is refused, because accepting it would promise an effect.
    #[error("not supported yet: {what} ({because})")]
    NotYet {
        /// The element, attribute or value.
        what: String,
        /// The missing feature, or an alternative.
        because: &'static str,
    },
    /// No LAN of a `cluster.xml` has all servers.
    #[error(
        "no <lan> lists all servers: \"{}\" is not on \"{}\"; add it there, because all servers must reach each other on at least one LAN",
        Shown(server),
        Shown(lan)
    )]
    NoCommonLan {
        /// A server that the largest LAN lacks.
        server: String,
        /// That LAN.
        lan: String,
    },
    /// A mistake in the text of `<failover>`.
    #[error("{0}")]
    Rule(RuleProblem),
    /// `%NAME%` without a `<macro>`.
    #[error("macro %{}% is not defined{}", Shown(name), DidYouMean(nearest.as_deref()))]
    UnknownMacro {
        /// The name.
        name: String,
        /// The macro that was probably meant.
        nearest: Option<String>,
    },
    /// A word of another kind of module.
    #[error("<{name}> is not allowed in a {mode} module: {instead}")]
    OtherMode {
        /// The element.
        name: String,
        /// The kind of this module.
        mode: &'static str,
        /// What to do.
        instead: &'static str,
    },
    /// Two rules of a farm match the same packet.
    #[error(
        "this <rule> overlaps the one in line {first_line}: both match the same address, port and protocol; remove one, or give them different ports"
    )]
    RulesOverlap {
        /// The line of the other rule.
        first_line: u32,
    },
    /// A group of a farm gives no server a share.
    #[error(
        "no <host> of this <cluster> has a power above 0, so no server would serve clients; give one of them power=\"1\""
    )]
    NoPower,
}

/// The ways in which a file is not XML.
#[derive(Debug, thiserror::Error)]
pub enum Malformed {
    /// Tags, comments or references. The error itself names only its class.
    #[error("{}", std::error::Error::source(.0).unwrap_or(.0))]
    Syntax(#[from] quick_xml::Error),
    /// Attributes.
    #[error("attribute without a name")]
    NamelessAttribute,
    /// `<a b>`.
    #[error("attribute without a value: write name=\"value\"")]
    NoValue,
    /// `<a b=c>`.
    #[error("attribute value without straight quotes: write name=\"value\"")]
    Unquoted,
    /// `<a b="c>`.
    #[error("attribute value is not closed")]
    Unclosed,
    /// `<a b="1" b="2">`.
    #[error("attribute is given twice")]
    Twice,
    /// A `<` within a value.
    #[error("\"<\" within an attribute value: write &lt;")]
    Less,
    /// The end of the file within an element.
    #[error("<{0}> is not closed")]
    OpenElement(String),
    /// An element or text after `</safe>`.
    #[error("content after the root element")]
    Trailing,
    /// The XML declaration is not at the start.
    #[error("the XML declaration must be at the start of the file")]
    LateDeclaration,
    /// `<!DOCTYPE safe>` again, or behind `<safe>`.
    #[error("the document type must appear only once, before the root element")]
    LateDoctype,
    /// A character that XML does not allow.
    #[error("control character U+{0:04X}")]
    Control(u32),
}

/// Text from a file, shortened and with control characters made visible, because it goes to a terminal.
pub(crate) struct Shown<'a>(pub(crate) &'a str);

impl fmt::Display for Shown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut characters = self.0.chars();
        for character in characters.by_ref().take(SHOWN_CHARACTERS_MAX) {
            if character.is_control() {
                write!(f, "{}", character.escape_default())?;
            } else {
                write!(f, "{character}")?;
            }
        }
        if characters.next().is_some() {
            write!(f, "...")
        } else {
            Ok(())
        }
    }
}

struct Allowed<'a> {
    words: &'a [&'static str],
    nearest: Option<&'static str>,
}

impl fmt::Display for Allowed<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.words.is_empty() {
            write!(f, "nothing is allowed there")?;
        } else {
            write!(f, "allowed: {}", self.words.join(", "))?;
        }
        DidYouMean(self.nearest).fmt(f)
    }
}

struct DidYouMean<'a>(Option<&'a str>);

impl fmt::Display for DidYouMean<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(word) => write!(f, "; did you mean \"{}\"?", Shown(word)),
            None => Ok(()),
        }
    }
}
