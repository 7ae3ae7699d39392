//! Rules in Lua, which SafeKit has beside its own language: refused, with the same rules in that language where they are simple.

use crate::error::{ConfigError, Problem, RuleProblem};
use crate::xml::Text;

/// Rules that the error translates.
const TRANSLATED_MAX: usize = 10;

/// The error, if the text begins with `--Lua Rules`.
pub(super) fn refused(texts: &[Text]) -> Option<ConfigError> {
    let first = texts.first()?;
    let comment = first.text.strip_prefix("--")?.trim_start();
    let is_lua = comment
        .get(..3)
        .is_some_and(|word| word.eq_ignore_ascii_case("lua"));
    is_lua.then(|| {
        let rules: Vec<String> = first
            .text
            .match_indices("if_then")
            .filter_map(|(at, name)| {
                let (before, after) = (&first.text[..at], &first.text[at + name.len()..]);
                translated(before, after)
            })
            .take(TRANSLATED_MAX)
            .collect();
        let equivalent = (!rules.is_empty()).then(|| rules.join(" "));
        Problem::Rule(RuleProblem::Lua { equivalent }).at(first.at)
    })
}

/// `LABEL=if_then("RESOURCE","STATE",Action.NAME)`, split at `if_then`.
fn translated(before: &str, after: &str) -> Option<String> {
    let label = before.trim_end().strip_suffix('=')?.trim_end();
    let start = label
        .rfind(|character: char| !is_plain(character))
        .map_or(0, |at| {
            at + label[at..].chars().next().map_or(1, char::len_utf8)
        });
    let label = &label[start..];
    let (arguments, _) = after.trim_start().strip_prefix('(')?.split_once(')')?;
    let mut arguments = arguments.split(',').map(str::trim);
    let resource = unquoted(arguments.next()?)?;
    let state = unquoted(arguments.next()?)?;
    let action = arguments.next()?.strip_prefix("Action.")?;
    let is_simple = [label, resource, state, action]
        .iter()
        .all(|word| !word.is_empty() && word.chars().all(is_plain));
    (is_simple && arguments.next().is_none())
        .then(|| format!("{label}: if ({resource} == {state}) then {action}();"))
}

fn unquoted(text: &str) -> Option<&str> {
    ['"', '\''].into_iter().find_map(|quote| {
        let inner = text.strip_prefix(quote)?;
        inner.strip_suffix(quote)
    })
}

/// Nothing else goes into the error, because it is shown on a terminal.
fn is_plain(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '_' | '-' | '.' | '?' | '*')
}
