//! Builds the tree from events, within limits.

use super::Document;
use super::element::{Attribute, Element, Text};
use crate::error::{ConfigError, Malformed, Problem};
use crate::notice::Notice;
use crate::position::{Lines, Position};
use quick_xml::XmlVersion;
use quick_xml::events::BytesStart;
use quick_xml::events::attributes::AttrError;

/// Deepest nesting; the language itself needs seven.
const DEPTH_MAX: usize = 16;
/// Most elements in a file.
const ELEMENTS_MAX: usize = 10_000;
/// Most attributes of an element.
const ATTRIBUTES_MAX: usize = 64;
/// Longest name of an element or attribute.
const NAME_BYTES_MAX: usize = 128;
/// Longest value of an attribute.
const VALUE_BYTES_MAX: usize = 8192;

/// The root elements of `userconfig.xml` and `cluster.xml`.
const ROOTS: [&str; 2] = ["safe", "cluster"];

/// The elements that are open, outermost first, and the root once it is closed.
pub(super) struct Builder<'a> {
    lines: &'a Lines<'a>,
    open: Vec<Element>,
    root: Option<Element>,
    elements: usize,
    has_doctype: bool,
    notices: Vec<Notice>,
}

impl<'a> Builder<'a> {
    pub(super) fn new(lines: &'a Lines<'a>) -> Builder<'a> {
        Builder {
            lines,
            open: Vec::new(),
            root: None,
            elements: 0,
            has_doctype: false,
            notices: Vec::new(),
        }
    }

    fn fail<T>(&self, offset: usize, problem: Problem) -> Result<T, ConfigError> {
        Err(problem.at(self.lines.position(offset)))
    }

    /// Checks the text between `<!DOCTYPE` at byte `start` and its `>`. It is allowed because every module of SafeKit begins
    /// with `<!DOCTYPE safe>`. The file that `SYSTEM` names is never read.
    pub(super) fn doctype(&mut self, text: &str, start: usize) -> Result<(), ConfigError> {
        if self.has_doctype || self.root.is_some() || !self.open.is_empty() {
            return self.fail(start, Problem::Malformed(Malformed::LateDoctype));
        }
        self.has_doctype = true;
        let text = text.trim();
        let (name, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
        let rest = rest.trim_start();
        let is_root = ROOTS.iter().any(|root| name.eq_ignore_ascii_case(root));
        let is_known = is_root && (rest.is_empty() || names_a_file(rest));
        if !is_known {
            return self.fail(start, Problem::Doctype);
        }
        if !rest.is_empty() {
            self.notices.push(Notice {
                at: self.lines.position(start),
                text: "the file that <!DOCTYPE safe SYSTEM ...> names is never read: Sidekick has the grammar built in".to_owned(),
            });
        }
        Ok(())
    }

    /// A start tag whose `<` stands at byte `start`.
    pub(super) fn open(&mut self, tag: &BytesStart<'_>, start: usize) -> Result<(), ConfigError> {
        if self.root.is_some() {
            return self.fail(start, Problem::Malformed(Malformed::Trailing));
        }
        self.elements += 1;
        check(self.elements, ELEMENTS_MAX, "the number of elements")
            .and_then(|()| check(self.open.len() + 1, DEPTH_MAX, "the depth of elements"))
            .and_then(|()| {
                check(
                    tag.name().as_ref().len(),
                    NAME_BYTES_MAX,
                    "the length of a name",
                )
            })
            .or_else(|problem| self.fail(start, problem))?;
        let at = self.lines.position(start);
        let attributes = self.attributes(tag, start, at)?;
        let written = tag.name().as_ref().to_owned();
        self.open.push(Element {
            name: written.to_ascii_lowercase(),
            written,
            at,
            attributes,
            children: Vec::new(),
            texts: Vec::new(),
        });
        Ok(())
    }

    fn attributes(
        &self,
        tag: &BytesStart<'_>,
        start: usize,
        at: Position,
    ) -> Result<Vec<Attribute>, ConfigError> {
        let mut read: Vec<Attribute> = Vec::new();
        for attribute in tag.attributes() {
            // Offsets in these errors count from the start of the name, one behind the `<`.
            let attribute = attribute.or_else(|error| {
                let (offset, malformed) = malformed(&error);
                self.fail(start + 1 + offset, Problem::Malformed(malformed))
            })?;
            let name = attribute.key.as_ref();
            let at = self.lines.position_of(name).unwrap_or(at);
            let fail = |problem| ConfigError { at, problem };
            if read
                .iter()
                .any(|known| known.name.eq_ignore_ascii_case(name))
            {
                return Err(fail(Problem::Malformed(Malformed::Twice)));
            }
            if attribute.value.contains('<') {
                return Err(fail(Problem::Malformed(Malformed::Less)));
            }
            check(read.len() + 1, ATTRIBUTES_MAX, "the number of attributes")
                .and_then(|()| check(name.len(), NAME_BYTES_MAX, "the length of a name"))
                .and_then(|()| {
                    check(
                        attribute.value.len(),
                        VALUE_BYTES_MAX,
                        "the length of a value in bytes",
                    )
                })
                .map_err(fail)?;
            let value = attribute
                .normalized_value(XmlVersion::Implicit1_0)
                .map_err(|_| fail(Problem::Entity))?;
            read.push(Attribute {
                name: name.to_ascii_lowercase(),
                written: name.to_owned(),
                value: value.into_owned(),
                at,
            });
        }
        Ok(read)
    }

    /// Text at byte `start`; white space is dropped.
    pub(super) fn text(&mut self, text: &str, start: usize) -> Result<(), ConfigError> {
        let Some(skipped) = text.find(|c: char| !c.is_whitespace()) else {
            return Ok(());
        };
        let at = self.lines.position(start + skipped);
        match self.open.last_mut() {
            Some(element) => {
                let text = text.trim().to_owned();
                element.texts.push(Text { text, at });
                Ok(())
            }
            None if self.root.is_some() => Err(Problem::Malformed(Malformed::Trailing).at(at)),
            None => Err(Problem::Empty { expected: "safe" }.at(at)),
        }
    }

    /// An end tag. quick-xml has checked that it matches the open element.
    pub(super) fn close(&mut self) {
        if let Some(element) = self.open.pop() {
            match self.open.last_mut() {
                Some(parent) => parent.children.push(element),
                None => self.root = Some(element),
            }
        }
    }

    /// The end of the text, at byte `end`.
    pub(super) fn finish(
        mut self,
        end: usize,
        is_created_by_protect: bool,
    ) -> Result<Document, ConfigError> {
        if let Some(element) = self.open.pop() {
            let problem = Problem::Malformed(Malformed::OpenElement(element.written));
            return Err(problem.at(element.at));
        }
        match self.root.take() {
            Some(root) => Ok(Document {
                root,
                notices: self.notices,
                is_created_by_protect,
            }),
            None => self.fail(end, Problem::Empty { expected: "safe" }),
        }
    }
}

/// `SYSTEM "FILE"` and nothing behind it.
fn names_a_file(text: &str) -> bool {
    let quoted = text.strip_prefix("SYSTEM").map(str::trim_start);
    quoted.is_some_and(|quoted| {
        ['"', '\''].into_iter().any(|quote| {
            let inner = quoted
                .strip_prefix(quote)
                .and_then(|rest| rest.strip_suffix(quote));
            inner.is_some_and(|inner| !inner.contains(quote))
        })
    })
}

fn check(count: usize, limit: usize, what: &'static str) -> Result<(), Problem> {
    if count > limit {
        Err(Problem::Limit {
            what,
            limit: limit.to_string(),
        })
    } else {
        Ok(())
    }
}

fn malformed(error: &AttrError) -> (usize, Malformed) {
    match error {
        AttrError::ExpectedEq(at) | AttrError::ExpectedValue(at) => (*at, Malformed::NoValue),
        AttrError::ExpectedName(at) => (*at, Malformed::NamelessAttribute),
        AttrError::UnquotedValue(at) => (*at, Malformed::Unquoted),
        AttrError::ExpectedQuote(at, _) => (*at, Malformed::Unclosed),
        AttrError::Duplicated(at, _) => (*at, Malformed::Twice),
    }
}
