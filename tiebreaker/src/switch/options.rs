//! The options of a fence agent: lines of `name=value`, with the names of "STDIN PARAMETERS" in its manual.

use crate::Error;
use crate::secret::{SecretFile, assignment};

/// Parts of the names of options whose values are secret.
const SECRET_WORDS: [&str; 7] = [
    "pass",
    "secret",
    "token",
    "key",
    "_kg",
    "community",
    "credential",
];
const SHOWN_CHARS_MAX: usize = 400;

pub(super) struct Options(Vec<(String, String)>);

impl Options {
    pub(super) fn new(file: &SecretFile) -> Result<Options, Error> {
        let is_name = |name: &str| {
            name.starts_with(|c: char| c.is_ascii_alphabetic())
                && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        };
        let mut options = Vec::new();
        for (number, line) in file.lines() {
            let option = assignment(line)
                .filter(|(name, value)| is_name(name) && !value.contains(char::is_control));
            let Some((name, value)) = option else {
                return Err(file.error(format!("has no NAME=VALUE in line {number}: write one option a line, such as ip=10.0.0.9")));
            };
            let harm = match name.as_str() {
                // The other two are its former names.
                "action" | "option" | "operation" => Some("Sidekick chooses the action"),
                "method" if !value.eq_ignore_ascii_case("onoff") => {
                    Some("a cycle does not confirm that the server was off")
                }
                "missing_as_off" => Some("a wrong name of a machine would count as switched off"),
                "help" | "version" => Some("the agent would report success and do nothing"),
                _ => None,
            };
            if let Some(harm) = harm {
                return Err(file.error(format!("sets {name}, but {harm}: remove line {number}")));
            }
            options.push((name, value.to_owned()));
        }
        Ok(Options(options))
    }

    /// The action comes first: an agent that got only a part of its input would otherwise reboot, which is its default.
    pub(super) fn input(&self, action: &str) -> String {
        let lines = self
            .0
            .iter()
            .map(|(name, value)| format!("{name}={value}\n"));
        format!("action={action}\n{}", lines.collect::<String>())
    }

    /// The end of an agent's output, in one line.
    pub(super) fn without_secrets(&self, output: &str) -> String {
        // An agent that logs a command line quotes it, which tears a value apart at these characters.
        let mut secrets: Vec<&str> = self
            .0
            .iter()
            .filter(|(name, _)| SECRET_WORDS.iter().any(|word| name.contains(word)))
            .flat_map(|(_, value)| value.split(['\'', '"', '\\']))
            .filter(|secret| !secret.is_empty())
            .collect();
        secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        // It also quotes each line that it does not know, such as a misspelt password.
        let output = self
            .0
            .iter()
            .fold(output.to_owned(), |text, (name, value)| {
                text.replace(&format!("'{name}={value}'"), &format!("'{name}'"))
            });
        let hidden = secrets
            .into_iter()
            .fold(output, |text, secret| text.replace(secret, "***"));
        let words: Vec<&str> = hidden
            .split(|c: char| c.is_whitespace() || c.is_control())
            .filter(|word| !word.is_empty())
            .collect();
        if words.is_empty() {
            return "it said nothing".to_owned();
        }
        let line = words.join(" ");
        line.chars()
            .skip(line.chars().count().saturating_sub(SHOWN_CHARS_MAX))
            .collect()
    }
}
