//! POSIX extended regular expressions, as `nameregex` and `argregex` have them.

use regex::{Regex, RegexBuilder};

/// Memory that one compiled expression may take; a package may hold any expression.
const COMPILED_BYTES_MAX: usize = 1 << 20;

/// Compiles an expression of `nameregex` or `argregex`.
///
/// # Errors
/// What is wrong with it, in words.
pub fn compile_expression(text: &str) -> Result<Regex, String> {
    RegexBuilder::new(&translated(text))
        // To POSIX a line feed is a character like any other.
        .dot_matches_new_line(true)
        .size_limit(COMPILED_BYTES_MAX)
        .build()
        .map_err(|error| last_line(&error.to_string()))
}

/// `regex` draws the expression first, and names the mistake in the last line.
fn last_line(error: &str) -> String {
    let line = error.lines().last().unwrap_or(error);
    line.strip_prefix("error: ").unwrap_or(line).to_owned()
}

/// The same expression for `regex`, which differs between brackets: there POSIX takes every character for itself, except for `[:alpha:]`,
/// while `regex` also knows escapes, sets in sets and the operators `&&`, `--` and `~~`.
fn translated(text: &str) -> String {
    let mut result = String::new();
    let mut rest = text;
    while let Some(next) = rest.chars().next() {
        let length = match next {
            '\\' => escape_length(rest),
            '[' => match bracket_length(rest) {
                Some(length) => {
                    translate_bracket(&rest[..length], &mut result);
                    rest = &rest[length..];
                    continue;
                }
                None => next.len_utf8(),
            },
            _ => next.len_utf8(),
        };
        result.push_str(&rest[..length]);
        rest = &rest[length..];
    }
    result
}

fn escape_length(text: &str) -> usize {
    text.chars().take(2).map(char::len_utf8).sum()
}

/// Length of the bracket expression at the start of `text`, both brackets included. A `]` in the first place stands for itself.
fn bracket_length(text: &str) -> Option<usize> {
    let mut at = opening_length(text);
    at += usize::from(text[at..].starts_with(']'));
    loop {
        let rest = &text[at..];
        at += match class_length(rest) {
            Some(length) => length,
            None if rest.starts_with(']') => return Some(at + 1),
            None => rest.chars().next()?.len_utf8(),
        };
    }
}

fn opening_length(text: &str) -> usize {
    if text.starts_with("[^") { 2 } else { 1 }
}

/// Length of `[:alpha:]` at the start of `text`.
fn class_length(text: &str) -> Option<usize> {
    let name = text.strip_prefix("[:")?;
    name.find(":]").map(|end| end + 4)
}

fn translate_bracket(bracket: &str, result: &mut String) {
    let opening = opening_length(bracket);
    result.push_str(&bracket[..opening]);
    let mut rest = &bracket[opening..bracket.len() - 1];
    while let Some(next) = rest.chars().next() {
        let class = class_length(rest);
        if class.is_none() && matches!(next, '\\' | '[' | ']' | '&' | '~') {
            result.push('\\');
        }
        let length = class.unwrap_or(next.len_utf8());
        result.push_str(&rest[..length]);
        rest = &rest[length..];
    }
    result.push(']');
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn expressions_mean_what_posix_says() {
        for (expression, text, matches) in [
            ("^postgres$", "postgres", true),
            ("^postgres$", "postgres2", false),
            ("(httpd|apache2)", "apache2", true),
            ("-D /data/[^ ]+ ", "postgres -D /data/a -p 1", true),
            ("^[[:alpha:]]+$", "abc", true),
            ("^[[:alpha:]]+$", "ab1", false),
            (r"^[a\]+$", r"a\a", true),
            (r"^[[a]+$", "[a", true),
            ("^[]a]+$", "a]", true),
            ("^[^]a]+$", "b", true),
            ("^[a&&b]+$", "a&b", true),
            (r"^a\.b$", "a.b", true),
            (r"\[x\]", "a[x]", true),
            ("a.b", "a\nb", true),
            ("^é[àé]$", "éà", true),
        ] {
            let found = compile_expression(expression).unwrap().is_match(text);
            assert_eq!(found, matches, "{expression} on {text:?}");
        }
    }

    #[test]
    fn a_wrong_expression_is_refused_in_one_line() {
        for (wrong, expected) in [
            ("(", "unclosed group"),
            ("[a", "unclosed character class"),
            ("*", "repetition operator missing expression"),
        ] {
            assert_eq!(compile_expression(wrong).unwrap_err(), expected, "{wrong}");
        }
        let large = compile_expression("a{1000}{1000}{1000}").unwrap_err();
        assert_eq!(large.lines().count(), 1, "{large}");
    }

    proptest! {
        #[test]
        fn no_expression_is_too_strange(text in r"[\[\]\\^:a&~é(){}*-]{0,12}") {
            let _ = compile_expression(&text);
        }
    }
}
