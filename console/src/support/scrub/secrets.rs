//! Finds passwords: those that are known by their values, and others by what stands around them.

use std::collections::BTreeSet;

use super::cuts::{Cut, is_whole_word, place, runs};

const REMOVED: &str = "[removed]";
/// A name with one of these in it looks like that of a password.
const TELLING_PARTS: [&str; 8] = [
    "passw",
    "passphrase",
    "secret",
    "token",
    "credential",
    "apikey",
    "motdepasse",
    "pwd",
];
/// So does one with a word that ends like this.
const TELLING_ENDS: [&str; 6] = ["pass", "passe", "pw", "key", "auth", "mdp"];
/// A shorter value is removed only where it is a whole word, or nothing could be read any more.
const ANYWHERE_BYTES_MIN: usize = 4;
/// A value that only may be a password stays in logs if it is shorter: it is more likely a port, a user or a keyword.
const SUSPECT_BYTES_MIN: usize = 8;
/// Of the values that one file assigns, only this many are removed from other files.
const LEARNED_MAX: usize = 256;
/// A value is looked for within this distance of its name.
const VALUE_CHARS_MAX: usize = 4096;
/// How the tokens of Sidekick itself and hashes of passwords begin.
const PREFIXES: [&str; 3] = ["sk1-", crate::login::person::TOKEN_PREFIX, "$argon2"];
const ENTITIES: [(&str, &str); 5] = [
    ("&", "&amp;"),
    ("<", "&lt;"),
    ("\"", "&quot;"),
    (">", "&gt;"),
    ("'", "&apos;"),
];

#[derive(Default)]
pub(in crate::support) struct Secrets(BTreeSet<String>);

impl Secrets {
    /// Learns a value as it is, and as logs and XML would write it.
    pub(in crate::support) fn learn(&mut self, value: &str) {
        for line in value.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let quoted = format!("{line:?}");
            self.0.extend([
                line.to_owned(),
                quoted[1..quoted.len() - 1].to_owned(),
                crate::text::visible(line),
            ]);
            let mut escaped = line.to_owned();
            for (sign, entity) in ENTITIES {
                escaped = escaped.replace(sign, entity);
                self.0.insert(escaped.clone());
            }
        }
    }

    pub(in crate::support) fn learn_variable(&mut self, name: &str, value: &str) {
        if is_telling(name) {
            self.learn(value);
        }
    }

    /// Learns the values that the settings omit, because a script may print them, and their parts unless those are plain words.
    pub(in crate::support) fn learn_removed(&mut self, settings: &module::Redacted) {
        let values = settings.removed.iter().map(String::as_str);
        let parts = values
            .clone()
            .flat_map(|value| {
                value.split(|sign: char| sign.is_whitespace() || ":/@=;,'\"".contains(sign))
            })
            .map(|part| part.strip_prefix("-p").unwrap_or(part))
            .filter(|part| {
                !part
                    .chars()
                    .all(|sign| sign.is_ascii_lowercase() || "-_.".contains(sign))
            });
        values
            .chain(parts)
            .filter(|value| value.len() >= SUSPECT_BYTES_MIN)
            .take(LEARNED_MAX)
            .filter(|value| !settings.text.contains(value))
            .for_each(|value| self.learn(value));
    }

    /// Learns what a file of a package assigns: in `<var>` and `<macro>`, as NAME=VALUE, in options, and in URLs.
    pub(in crate::support) fn learn_file(&mut self, text: &str) {
        for value in in_elements(text).take(LEARNED_MAX) {
            self.learn(value);
            self.learn(
                &ENTITIES
                    .iter()
                    .rev()
                    .fold(value.to_owned(), |value, (sign, entity)| {
                        value.replace(entity, sign)
                    }),
            );
        }
        let literals = assigned(text, &['='])
            .chain(in_options(text))
            .flat_map(|value| [value, shell_word(text, value)])
            .chain(in_urls(text))
            .filter(|value| !value.starts_with(['$', '`', '%']));
        literals
            .take(LEARNED_MAX)
            .for_each(|value| self.learn(value));
    }

    pub(super) fn find(&self, text: &str) -> Vec<Cut> {
        let known = self
            .0
            .iter()
            .flat_map(|secret| text.matches(secret.as_str()));
        let known = known.filter(|found| {
            found.len() >= ANYWHERE_BYTES_MIN || is_whole_word(text, &place(text, found))
        });
        let prefixed = PREFIXES
            .iter()
            .flat_map(|prefix| text.match_indices(*prefix))
            .filter(|(at, _)| !text[..*at].ends_with(char::is_alphanumeric))
            .map(|(at, _)| value_at(&text[at..]));
        let bearers = text
            .match_indices("Bearer ")
            .map(|(at, word)| value_at(&text[at + word.len()..]));
        let mut found: Vec<&str> = known.chain(prefixed).chain(bearers).collect();
        found.extend(
            in_elements(text)
                .chain(assigned(text, &['=', ':']))
                .chain(in_urls(text)),
        );
        found.extend(in_options(text).chain(authorizations(text)));
        found.extend(private_keys(text));
        found
            .iter()
            .filter(|value| !value.is_empty())
            .map(|value| (place(text, value), REMOVED.to_owned()))
            .collect()
    }
}

fn is_telling(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let mut words = name.split(|sign: char| !sign.is_ascii_alphabetic());
    TELLING_PARTS.iter().any(|part| name.contains(part))
        || words.any(|word| TELLING_ENDS.iter().any(|end| word.ends_with(end)))
}

/// What `text` begins with: up to the closing quote, or without quotes up to a space.
fn value_at(text: &str) -> &str {
    let quote = text
        .chars()
        .next()
        .filter(|sign| matches!(sign, '"' | '\''));
    let text = &text[usize::from(quote.is_some())..];
    let ends =
        |sign: char| quote.map_or(sign.is_whitespace() || sign == '"', |quote| sign == quote);
    let end = text
        .char_indices()
        .enumerate()
        .find(|(count, (_, sign))| ends(*sign) || *count == VALUE_CHARS_MAX);
    &text[..end.map_or(text.len(), |(_, (at, _))| at)]
}

/// Each name that one of the `signs` follows, with the text after that.
fn assignments<'a>(text: &'a str, signs: &'a [char]) -> impl Iterator<Item = (&'a str, &'a str)> {
    runs(text, "_-").filter_map(move |name| {
        let rest = text[place(text, name).end..]
            .trim_start_matches(['"', '\'', ' ', '\t'])
            .strip_prefix(signs)?;
        Some((name, rest.trim_start_matches([' ', '\t'])))
    })
}

fn assigned<'a>(text: &'a str, signs: &'a [char]) -> impl Iterator<Item = &'a str> {
    assignments(text, signs)
        .filter(|(name, _)| is_telling(name))
        .map(|(_, rest)| value_at(rest))
}

/// What a shell takes of a `value` in `text`. Other files may mean all of it.
fn shell_word<'a>(text: &str, value: &'a str) -> &'a str {
    if text[..place(text, value).start].ends_with(['"', '\'']) {
        return value;
    }
    value
        .split([';', '&', '|', ')', '`'])
        .next()
        .unwrap_or(value)
}

/// The word after an option such as `--password`.
fn in_options(text: &str) -> impl Iterator<Item = &str> {
    runs(text, "_-")
        .filter(|name| name.starts_with('-') && !name.starts_with("--no-") && is_telling(name))
        .filter_map(move |name| text[place(text, name).end..].strip_prefix([' ', '\t']))
        .map(|rest| rest.trim_start_matches([' ', '\t']))
        .filter(|rest| !rest.starts_with(['-', '<', '>', '|', '&', '\\']))
        .map(value_at)
}

/// The value of each header `Authorization`, whatever its scheme is.
fn authorizations(text: &str) -> impl Iterator<Item = &str> {
    assignments(text, &[':', '='])
        .filter(|(name, _)| name.to_ascii_lowercase().ends_with("authorization"))
        .filter_map(|(_, rest)| {
            rest.trim_start_matches(['"', '\''])
                .split(['"', '\'', '\n'])
                .next()
        })
}

/// The `value` of each element with a telling `name`, also in comments.
fn in_elements(text: &str) -> impl Iterator<Item = &str> {
    text.split('<').skip(1).filter_map(|element| {
        let attribute = |wanted| {
            assignments(element, &['=']).find(|(name, _)| name.eq_ignore_ascii_case(wanted))
        };
        is_telling(value_at(attribute("name")?.1)).then_some(value_at(attribute("value")?.1))
    })
}

fn in_urls(text: &str) -> impl Iterator<Item = &str> {
    text.split("://").skip(1).filter_map(|rest| {
        let authority = value_at(rest).split('/').next()?;
        Some(authority.rsplit_once('@')?.0.split_once(':')?.1)
    })
}

/// A log may begin or end in the middle of a key.
fn private_keys(text: &str) -> Vec<&str> {
    let (mut keys, mut start) = (Vec::new(), None);
    for (at, _) in text.match_indices("PRIVATE KEY-----") {
        let mark = text[..at].rfind("-----").unwrap_or(at);
        if text[mark..].starts_with("-----BEGIN") {
            start = start.or(Some(mark));
        } else if let Some(start) = start.take().or(keys.is_empty().then_some(0)) {
            keys.push(&text[start..at + "PRIVATE KEY-----".len()]);
        }
    }
    keys.extend(start.map(|start| &text[start..]));
    keys
}
