//! Writes text into a configuration so that it is read back unchanged.
//!
//! The language has no escape for `%`. But the value of a macro is not expanded again, so a macro whose value is `%` serves as one, and
//! every release reads it.

use crate::configuration::is_macro_name;
use crate::template::escaped;

const PERCENT: &str = "%PERCENT_SIGN%";
const DEFINITION: &str = r#"<macro name="PERCENT_SIGN" value="%"/>"#;

/// `text` as the value of an attribute in which no macro is expanded. Pass the finished configuration to [`define_literals`].
#[must_use]
pub fn literal(text: &str) -> String {
    let between_signs = text
        .split_once('%')
        .and_then(|(_, rest)| rest.rsplit_once('%'));
    match between_signs.is_some_and(|(between, _)| between.split('%').any(is_macro_name)) {
        true => escaped(text).replace('%', PERCENT),
        false => escaped(text),
    }
}

/// Adds the macro that [`literal()`] uses to `configuration`, if it is needed and missing.
#[must_use]
pub fn define_literals(mut configuration: String) -> String {
    if configuration.contains(PERCENT)
        && !configuration.contains(DEFINITION)
        && let Some(at) = crate::edit::start_of_content(&configuration)
    {
        configuration.insert_str(at, &format!("\n  {DEFINITION}"));
    }
    configuration
}

/// The text that [`literal()`] has turned into `value`.
pub(crate) fn text_of_literal(value: &str) -> Option<String> {
    let value = value.replace(PERCENT, "%");
    Some(quick_xml::escape::unescape(&value).ok()?.into_owned())
}

#[test]
fn regression_any_text_is_read_back_unchanged() {
    for text in [
        "/srv/%DIR%",
        "%A%B%",
        "%%A%",
        "5% of %",
        "%PERCENT_SIGN%",
        "a\nb\tc\r",
        "&#10;<\"'",
    ] {
        let value = literal(text);
        let configuration = define_literals(format!(
            r#"<!-- <safe> --><safe><macro name="DIR" value="other"/><macro name="TEXT" value="{value}"/>
            <service mode="light"><user><var name="DIRECT" value="{value}"/><var name="INDIRECT" value="%TEXT%"/></user></service></safe>"#
        ));
        assert_eq!(define_literals(configuration.clone()), configuration);
        let (read, _) = crate::Configuration::parse(&configuration).unwrap();
        let variables = read.user.unwrap().variables;
        assert_eq!([&variables["DIRECT"], &variables["INDIRECT"]], [text; 2]);
        assert_eq!(crate::macro_value(&configuration, "TEXT").unwrap(), text);
    }
}
