//! The options of a fence agent: lines of `name=value`, with the names of "STDIN PARAMETERS" in its manual.

use std::time::Duration;

use super::metadata::Metadata;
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
/// The waits of an agent until the power is off, in seconds, with the defaults of the `fence-agents` library.
const TIMEOUTS: [(&str, u16); 4] = [
    ("login_timeout", 5),
    ("shell_timeout", 3),
    ("power_wait", 0),
    ("power_timeout", 20),
];
/// Sidekick applies this option itself. The agent would also delay the server that is meant to win, and could not be called off.
const DELAY: &str = "delay";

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
                return Err(file.error(format!("has no NAME=VALUE in line {number}: write one option per line, such as ip=10.0.0.9")));
            };
            let harm = match name.to_ascii_lowercase().as_str() {
                // The other two are its former names.
                "action" | "option" | "operation" => Some("Sidekick chooses the action"),
                "method" if !value.eq_ignore_ascii_case("onoff") => {
                    Some("a cycle does not confirm that the server was off")
                }
                "missing_as_off" => Some("a wrong machine name would count as switched off"),
                "help" | "version" => Some("the agent would report success and do nothing"),
                DELAY if value.parse::<u16>().is_err() => {
                    Some("its value is not a number of seconds")
                }
                _ => None,
            };
            if let Some(harm) = harm {
                return Err(file.error(format!("sets {name}, but {harm}: remove line {number}")));
            }
            options.push((name, value.to_owned()));
        }
        Ok(Options(options))
    }

    /// How long the agent allows the switch for cutting the power.
    pub(super) fn off_timeout(&self, metadata: &Metadata) -> Duration {
        let timeout = |(name, usual): (&str, u16)| {
            let default = || seconds(metadata.default_of(name)?);
            self.seconds(name)
                .or_else(default)
                .unwrap_or(Duration::from_secs(usual.into()))
        };
        TIMEOUTS.into_iter().map(timeout).sum()
    }

    /// The head start that the operator has chosen for this server.
    pub(super) fn delay(&self) -> Option<Duration> {
        self.seconds(DELAY)
    }

    /// The last line counts, as it does for the agent.
    fn seconds(&self, name: &str) -> Option<Duration> {
        let (_, value) = self
            .0
            .iter()
            .rfind(|(found, _)| found.eq_ignore_ascii_case(name))?;
        seconds(value)
    }

    /// The action comes first: an agent that got only a part of its input would otherwise reboot, which is its default.
    pub(super) fn input(&self, action: &str, metadata: &Metadata) -> String {
        let mut input = format!("action={action}\n");
        for (name, value) in self
            .0
            .iter()
            .filter(|(name, _)| !name.eq_ignore_ascii_case(DELAY))
        {
            let lower = name.to_ascii_lowercase();
            let spellings = match metadata.spelling(name) {
                Some(known) => vec![known],
                None if lower == *name => vec![name.as_str()],
                // A script without metadata may rely on earlier releases, which passed every name in lower case.
                None => vec![lower.as_str(), name],
            };
            input.extend(spellings.iter().map(|name| format!("{name}={value}\n")));
        }
        input
    }

    /// The end of an agent's output, in one line.
    pub(super) fn without_secrets(&self, output: &str) -> String {
        // An agent that logs a command line quotes it, which tears a value apart at these characters.
        let mut secrets: Vec<&str> = self
            .0
            .iter()
            .filter(|(name, _)| {
                SECRET_WORDS
                    .iter()
                    .any(|word| name.to_ascii_lowercase().contains(word))
            })
            .flat_map(|(_, value)| value.split(['\'', '"', '\\']))
            .filter(|secret| !secret.is_empty())
            .collect();
        secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        // It also quotes each line that it does not know, such as a misspelt password.
        let output = self.0.iter().fold(output.to_owned(), |text, (_, value)| {
            text.replace(&format!("={value}'"), "'")
        });
        let hidden = secrets
            .into_iter()
            .fold(output, |text, secret| text.replace(secret, "***"));
        let words: Vec<&str> = hidden
            .split(|c: char| c.is_whitespace() || c.is_control())
            .filter(|word| !word.is_empty())
            .collect();
        if words.is_empty() {
            return "no output".to_owned();
        }
        let line = words.join(" ");
        line.chars()
            .skip(line.chars().count().saturating_sub(SHOWN_CHARS_MAX))
            .collect()
    }
}

/// `None` for 0 too, which means "no limit" to an agent.
fn seconds(value: &str) -> Option<Duration> {
    let seconds: std::num::NonZeroU16 = value.parse().ok()?;
    Some(Duration::from_secs(seconds.get().into()))
}
