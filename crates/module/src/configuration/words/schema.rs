//! `docs/userconfig.xsd`: the words that are accepted, for editors. The reader itself knows more: which values fit together.

use super::forms::{Form, form, is_required};
use super::page::reason;
use super::table::{Answer, OWN, Row, rows};

const HEAD: &str = r#"<?xml version="1.0" encoding="UTF-8"?>
<!-- The words of userconfig.xml, so that editors complete them. A test makes this file from the program (module-words.md).
     To use it, write into the file of a module:
     <safe xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:noNamespaceSchemaLocation="/usr/share/doc/sidekick/docs/userconfig.xsd"> -->
<xs:schema xmlns:xs="http://www.w3.org/2001/XMLSchema">
  <xs:simpleType name="macro">
    <xs:restriction base="xs:string"><xs:pattern value=".*%[A-Za-z_][A-Za-z0-9_]*%.*"/></xs:restriction>
  </xs:simpleType>
  <xs:simpleType name="number">
    <xs:union memberTypes="macro">
      <xs:simpleType><xs:restriction base="xs:string"><xs:pattern value="-1|[0-9]+"/></xs:restriction></xs:simpleType>
    </xs:union>
  </xs:simpleType>
  <xs:simpleType name="duration">
    <xs:union memberTypes="macro">
      <xs:simpleType><xs:restriction base="xs:string"><xs:pattern value="[0-9]+(d|h|m|s|ms|us)?"/></xs:restriction></xs:simpleType>
    </xs:union>
  </xs:simpleType>
  <xs:element name="safe">
    <xs:complexType>
      <xs:choice minOccurs="0" maxOccurs="unbounded">
"#;
const TAIL: &str = "      </xs:choice>
    </xs:complexType>
  </xs:element>
</xs:schema>
";

/// What an editor shows beside a word without effect.
fn documentation(row: &Row) -> String {
    let reason = match row.answer {
        Answer::Notice => reason(row),
        Answer::Works | Answer::Always(_) | Answer::Refused => return String::new(),
    };
    let reason = reason.replace('&', "&amp;").replace('<', "&lt;");
    format!(
        "<xs:annotation><xs:documentation>No effect: {reason}</xs:documentation></xs:annotation>"
    )
}

fn enumeration(words: &[&str], is_open: bool) -> String {
    let words = words
        .iter()
        .map(|word| format!("<xs:enumeration value=\"{word}\"/>"));
    let others = if is_open { "macro xs:string" } else { "macro" };
    format!(
        "<xs:simpleType><xs:union memberTypes=\"{others}\"><xs:simpleType><xs:restriction base=\"xs:string\">{}</xs:restriction></xs:simpleType></xs:union></xs:simpleType>",
        words.collect::<String>()
    )
}

fn attribute(path: &str, name: &str, documentation: &str) -> String {
    let is_refused = |word: &&str| {
        rows().any(|row| {
            (row.path, row.attribute, row.value) == (path, name, *word)
                && row.answer == Answer::Refused
        })
    };
    let (kind, inner) = match form(path, name) {
        Form::Words { mut words, is_open } => {
            words.retain(|word| !is_refused(word));
            (None, enumeration(&words, is_open))
        }
        Form::Number => (Some("number"), String::new()),
        Form::Duration => (Some("duration"), String::new()),
        Form::Text => (Some("xs:string"), String::new()),
    };
    let kind = kind.map_or(String::new(), |kind| format!(" type=\"{kind}\""));
    let needed = if is_required(path, name) {
        " use=\"required\""
    } else {
        ""
    };
    let inner = format!("{documentation}{inner}");
    if inner.is_empty() {
        format!("<xs:attribute name=\"{name}\"{kind}{needed}/>")
    } else {
        format!("<xs:attribute name=\"{name}\"{kind}{needed}>{inner}</xs:attribute>")
    }
}

/// The attributes of an element, each once.
fn attributes(path: &'static str) -> Vec<String> {
    let mut seen = Vec::new();
    let mut found = Vec::new();
    for row in rows().filter(|row| row.path == path && !row.attribute.is_empty()) {
        if !seen.contains(&row.attribute) {
            seen.push(row.attribute);
            found.push(attribute(path, row.attribute, &documentation(&row)));
        }
    }
    let own = OWN.iter().filter(|(within, _)| *within == path);
    found.extend(own.map(|(_, name)| attribute(path, name, "")));
    found
}

fn is_within(row: &Row, path: &str) -> bool {
    let below = row
        .path
        .strip_prefix(path)
        .and_then(|rest| rest.strip_prefix('/'));
    below.is_some_and(|rest| !rest.contains('/'))
}

fn element(element: &Row, indent: usize) -> String {
    let name = element.path.rsplit('/').next().unwrap();
    let blanks = " ".repeat(indent);
    let mixed = if name == "failover" {
        " mixed=\"true\""
    } else {
        ""
    };
    let mut text = format!(
        "{blanks}<xs:element name=\"{name}\">{}<xs:complexType{mixed}>\n",
        documentation(element)
    );
    let children: String = elements()
        .filter(|row| is_within(row, element.path))
        .map(|row| self::element(&row, indent + 4))
        .collect();
    if !children.is_empty() {
        text += &format!(
            "{blanks}  <xs:choice minOccurs=\"0\" maxOccurs=\"unbounded\">\n{children}{blanks}  </xs:choice>\n"
        );
    }
    for attribute in attributes(element.path) {
        text += &format!("{blanks}  {attribute}\n");
    }
    text + &format!("{blanks}</xs:complexType></xs:element>\n")
}

fn elements() -> impl Iterator<Item = Row> {
    rows().filter(|row| row.attribute.is_empty() && row.answer != Answer::Refused)
}

pub(super) fn schema() -> String {
    let top = elements().filter(|row| !row.path.contains('/'));
    let top: String = top.map(|row| element(&row, 8)).collect();
    format!("{HEAD}{top}{TAIL}")
}
