//! Adds to the text of a configuration, and keeps its comments and layout.

use std::ops::Range;

use quick_xml::events::Event;
use quick_xml::reader::Reader;

/// Adds `element` at the end of a `section` of `<service>`, which is created if necessary. `None` if `text` is not a configuration.
#[must_use]
pub fn append(text: &str, section: &str, element: &str) -> Option<String> {
    let mut reader = Reader::from_str(text);
    loop {
        let start = usize::try_from(reader.buffer_position()).ok()?;
        let event = reader.read_event().ok()?;
        let end = usize::try_from(reader.buffer_position()).ok()?;
        let name = name_in(text.get(start..end)?);
        let (range, added) = match event {
            Event::End(_) if name.eq_ignore_ascii_case(section) => {
                (start..start, format!("  {element}\n    "))
            }
            Event::Empty(_) if name.eq_ignore_ascii_case(section) => (
                end - "/>".len()..end,
                format!(">\n      {element}\n    </{name}>"),
            ),
            Event::End(_) if name.eq_ignore_ascii_case("service") => (
                start..start,
                format!("  <{section}>\n      {element}\n    </{section}>\n  "),
            ),
            Event::Eof => return None,
            _ => continue,
        };
        let line_end = if text.contains("\r\n") { "\r\n" } else { "\n" };
        let mut text = text.to_owned();
        text.replace_range(range, &added.replace('\n', line_end));
        return Some(text);
    }
}

/// Adds `element` before the first one that is called `name`. `None` if there is none.
#[must_use]
pub fn prepend(text: &str, name: &str, element: &str) -> Option<String> {
    let place = find(text, name)?;
    let before = &text[..place.start];
    let space = &before[before.trim_end().len()..];
    Some(format!("{before}{element}{space}{}", &text[place.start..]))
}

/// Puts `element` in place of the first one that is called `name`. `None` if there is none.
#[must_use]
pub fn replace(text: &str, name: &str, element: &str) -> Option<String> {
    let place = find(text, name)?;
    Some([&text[..place.start], element, &text[place.end..]].concat())
}

/// Removes the first element that is called `name`, if there is one.
#[must_use]
pub fn without(text: &str, name: &str) -> String {
    let first = without_each(text, name).next();
    first.unwrap_or_else(|| text.to_owned())
}

/// The text without each one of the elements that are called `name`, in turn.
pub fn without_each(text: &str, name: &str) -> impl Iterator<Item = String> {
    let mut reader = Reader::from_str(text);
    let places = std::iter::from_fn(move || find_next(&mut reader, text, name));
    places.map(|place| [text[..place.start].trim_end(), &text[place.end..]].concat())
}

/// The place of the first element that is called `name`.
fn find(text: &str, name: &str) -> Option<Range<usize>> {
    find_next(&mut Reader::from_str(text), text, name)
}

fn find_next(reader: &mut Reader<&[u8]>, text: &str, name: &str) -> Option<Range<usize>> {
    let mut start = None;
    loop {
        let before = usize::try_from(reader.buffer_position()).ok()?;
        let event = reader.read_event().ok()?;
        let after = usize::try_from(reader.buffer_position()).ok()?;
        let is_wanted = name_in(text.get(before..after)?).eq_ignore_ascii_case(name);
        match event {
            Event::Empty(_) if is_wanted => return Some(before..after),
            Event::Start(_) if is_wanted => start = Some(before),
            Event::End(_) if is_wanted => return Some(start?..after),
            Event::Eof => return None,
            _ => {}
        }
    }
}

fn name_in(tag: &str) -> &str {
    let mut words = tag.split(|sign: char| !sign.is_alphanumeric() && sign != '_');
    words.find(|word| !word.is_empty()).unwrap_or_default()
}

/// The offset just after the start tag of the root element.
pub(crate) fn start_of_content(text: &str) -> Option<usize> {
    let mut reader = Reader::from_str(text);
    loop {
        match reader.read_event().ok()? {
            Event::Start(_) => return usize::try_from(reader.buffer_position()).ok(),
            Event::Eof => return None,
            _ => {}
        }
    }
}

/// The place of `drillat` in `<service>` with the space before it, and its value. Without one, the place is the end of that tag.
fn find_drill(text: &str) -> Option<(std::ops::Range<usize>, Option<&str>)> {
    let mut reader = Reader::from_str(text);
    let (start, tag) = loop {
        let start = usize::try_from(reader.buffer_position()).ok()?;
        match reader.read_event().ok()? {
            Event::Start(_) | Event::Empty(_)
                if text
                    .get(start + 1..)?
                    .get(..7)?
                    .eq_ignore_ascii_case("service") =>
            {
                break (
                    start,
                    text.get(start..usize::try_from(reader.buffer_position()).ok()?)?,
                );
            }
            Event::Eof => return None,
            _ => {}
        }
    };
    let mut at = tag.find(|it: char| it.is_whitespace() || "/>".contains(it))?;
    while let Some((name, rest)) = tag[at..].split_once('=') {
        let rest = rest.trim_start();
        let (value, rest) = rest.get(1..)?.split_once(rest.chars().next()?)?;
        let end = tag.len() - rest.len();
        if name.trim().eq_ignore_ascii_case("drillat") {
            return Some((start + at..start + end, Some(value)));
        }
        at = end;
    }
    Some((start + at..start + at, None))
}

/// The value of `drillat`, as it is written.
#[must_use]
pub fn drill_of(text: &str) -> Option<&str> {
    find_drill(text)?.1
}

/// Sets or removes `drillat`. `None` if `text` is not a configuration.
#[must_use]
pub fn with_drill(text: &str, schedule: Option<&str>) -> Option<String> {
    let attribute = schedule.map(|it| format!(" drillat=\"{}\"", quick_xml::escape::escape(it)));
    let mut edited = text.to_owned();
    edited.replace_range(find_drill(text)?.0, &attribute.unwrap_or_default());
    Some(edited)
}

#[test]
fn a_drill_is_added_replaced_and_removed_without_a_trace() {
    for plain in [
        "<!-- <service drillat='x'> --><safe><service mode='mirror' defaultprim=\"a=b\" ></service></safe>",
        "<safe><SERVICE\nmode = \"mirror\"/></safe>",
    ] {
        let weekly = with_drill(plain, Some("0 3 * * 0")).unwrap();
        let monthly = with_drill(&weekly, Some("0 3 1 * *")).unwrap();
        assert_eq!(
            [drill_of(plain), drill_of(&monthly)],
            [None, Some("0 3 1 * *")]
        );
        assert_eq!(with_drill(&monthly, None).unwrap(), plain);
    }
}

#[test]
fn an_element_is_preceded_or_removed() {
    for element in ["<test/>", "<TEST a='>'></TEST >"] {
        let text = format!("<a><!-- <test/> --><tests/>\n  {element}\n</a>");
        assert_eq!(without(&text, "test"), "<a><!-- <test/> --><tests/>\n</a>");
        let preceded = prepend(&text, "test", "<b/>").unwrap();
        assert!(preceded.ends_with(&format!("\n  <b/>\n  {element}\n</a>")));
    }
}

#[test]
fn a_section_is_extended_or_created() {
    for section in [
        "",
        "<match follow='on' />",
        "<MATCH><logins/></MATCH >",
        "<!-- <match></match> é -->\r\n",
    ] {
        let text = append(
            &format!("<safe><service mode='mirror'>{section}</service></safe>"),
            "match",
            "<file path='/etc/a'/>",
        )
        .unwrap();
        assert_eq!(
            crate::Configuration::parse(&text).unwrap().0.matching.files,
            ["/etc/a".into()].into(),
            "{text}"
        );
    }
}
