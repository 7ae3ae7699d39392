//! Adds to the text of a configuration, and keeps its comments and layout.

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
        let name = text
            .get(start..end)?
            .split(|it: char| !it.is_alphanumeric() && it != '_')
            .find(|it| !it.is_empty())
            .unwrap_or_default();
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
