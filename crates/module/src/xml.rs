//! Turns text into a small tree of elements that know their place.
//!
//! The dangerous parts of XML are refused here: document types that define anything, entities, processing instructions, and sizes, counts
//! and depths that no configuration needs. quick-xml splits the text. It does not check the root or count lines, so this module does.

mod builder;
mod element;

pub(crate) use element::{Attribute, Element, Text};

use crate::error::{ConfigError, Malformed, Problem};
use crate::notice::Notice;
use crate::position::Lines;
use builder::Builder;
use quick_xml::events::Event;
use quick_xml::reader::Reader;

/// Largest file that is looked at.
pub(crate) const XML_BYTES_MAX: usize = 1024 * 1024;

/// What stands before the text of a CDATA section.
const CDATA: &str = "<![CDATA[";

/// The content of a file.
pub(crate) struct Document {
    /// The root element, whatever its name.
    pub(crate) root: Element,
    /// Notices on parts before the root that have no effect.
    pub(crate) notices: Vec<Notice>,
    /// It has the comment [`CREATED_BY_PROTECT`](crate::CREATED_BY_PROTECT).
    pub(crate) is_created_by_protect: bool,
}

/// The error for a file that is larger.
pub(crate) fn too_large() -> Problem {
    Problem::Limit {
        what: "the file",
        limit: format!("{} MiB", XML_BYTES_MAX >> 20),
    }
}

/// Reads one document. Its text is decoded, so the encoding that it declares does not matter any more.
pub(crate) fn parse(text: &str) -> Result<Document, ConfigError> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let lines = Lines::of(text);
    let fail = |offset: usize, problem: Problem| problem.at(lines.position(offset));
    if text.len() > XML_BYTES_MAX {
        return Err(fail(0, too_large()));
    }
    if let Some((offset, character)) = text.char_indices().find(|(_, c)| is_forbidden(*c)) {
        return Err(fail(
            offset,
            Problem::Malformed(Malformed::Control(character.into())),
        ));
    }
    let mut reader = Reader::from_str(text);
    reader.config_mut().check_comments = true;
    let mut builder = Builder::new(&lines);
    loop {
        let start = offset(reader.buffer_position());
        let event = reader.read_event().map_err(|error| {
            fail(
                offset(reader.error_position()),
                Problem::Malformed(error.into()),
            )
        })?;
        match event {
            Event::Start(tag) => builder.open(&tag, start)?,
            Event::Empty(tag) => {
                builder.open(&tag, start)?;
                builder.close();
            }
            Event::End(_) => builder.close(),
            Event::Text(text) => builder.text(&text, start)?,
            Event::CData(text) => builder.text(&text, start + CDATA.len())?,
            Event::Comment(_) => {}
            Event::Decl(_) if start == 0 => {}
            Event::Decl(_) => {
                let problem = Problem::Malformed(Malformed::LateDeclaration);
                return Err(fail(start, problem));
            }
            Event::PI(_) => return Err(fail(start, Problem::Instruction)),
            Event::DocType(doctype) => builder.doctype(&doctype, start)?,
            Event::GeneralRef(reference) => {
                let text = format!("&{};", &*reference);
                builder.text(&text, start)?;
            }
            Event::Eof => {
                return builder.finish(text.len(), text.contains(crate::CREATED_BY_PROTECT));
            }
        }
    }
}

fn offset(position: u64) -> usize {
    usize::try_from(position).unwrap_or(usize::MAX)
}

/// XML 1.0 allows of the control characters only tab, line feed and carriage return.
fn is_forbidden(character: char) -> bool {
    character < ' ' && !matches!(character, '\t' | '\n' | '\r')
}
