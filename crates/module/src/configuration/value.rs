//! One attribute value and the types it may be read as.

use crate::error::{ConfigError, Problem};
use crate::nearest::nearest;
use crate::position::Position;
use std::ops::RangeInclusive;
use std::time::Duration;

/// Longest duration of the language: nothing in a cluster waits a year.
const DURATION_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// The text of an attribute, macros expanded, and where it stands.
pub(super) struct Value {
    pub(super) text: String,
    pub(super) element: String,
    pub(super) attribute: String,
    pub(super) at: Position,
}

impl Value {
    /// The error that names the expected value.
    pub(super) fn wrong(&self, expected: impl Into<String>) -> ConfigError {
        let problem = Problem::Value {
            element: self.element.clone(),
            attribute: self.attribute.clone(),
            value: self.text.clone(),
            expected: expected.into(),
        };
        problem.at(self.at)
    }

    /// One word of a closed list.
    pub(super) fn word(&self, allowed: &[&'static str]) -> Result<&'static str, ConfigError> {
        allowed
            .iter()
            .find(|word| **word == self.text)
            .copied()
            .ok_or_else(|| {
                let problem = Problem::Word {
                    element: self.element.clone(),
                    attribute: self.attribute.clone(),
                    value: self.text.clone(),
                    allowed: allowed.to_vec(),
                    nearest: nearest(&self.text, allowed),
                };
                problem.at(self.at)
            })
    }

    /// `on` or `off`.
    pub(super) fn on_off(&self) -> Result<bool, ConfigError> {
        Ok(self.word(&["on", "off"])? == "on")
    }

    /// A whole number.
    pub(super) fn number(&self, range: RangeInclusive<u64>) -> Result<u64, ConfigError> {
        let number = self
            .text
            .parse::<u64>()
            .ok()
            .filter(|number| range.contains(number));
        number.ok_or_else(|| {
            self.wrong(format!(
                "an integer from {} to {}",
                range.start(),
                range.end()
            ))
        })
    }

    /// A duration above zero: a bare number counts `native` units, else the unit follows the number. A value that rounds to
    /// zero in the native unit is refused, because it would mean "never" or "always" by accident.
    pub(super) fn duration(&self, native: &'static str) -> Result<Duration, ConfigError> {
        let duration = self.duration_or_zero(native)?;
        if duration.is_zero() {
            return Err(self.wrong(format!("a duration above zero, {}", forms(native))));
        }
        Ok(duration)
    }

    /// As `duration`, but a plain zero is allowed.
    pub(super) fn duration_or_zero(&self, native: &'static str) -> Result<Duration, ConfigError> {
        let wrong = || self.wrong(format!("a duration, {}", forms(native)));
        let duration = crate::duration(&self.text, native).ok_or_else(wrong)?;
        if duration > DURATION_MAX {
            return Err(self.wrong("a duration of at most 365d"));
        }
        // Rounded as SafeKit does: half a unit counts as one.
        let is_lost = !duration.is_zero() && Some(duration * 2) < crate::duration("1", native);
        if is_lost {
            return Err(self.wrong(format!("a duration that does not round to 0{native}")));
        }
        Ok(duration)
    }
}

fn forms(native: &str) -> String {
    format!("a number with unit d, h, m, s, ms or us (without: {native})")
}

/// The refusal of a word that Sidekick knows but does not serve yet.
pub(super) fn not_yet(at: Position, what: String, because: &'static str) -> ConfigError {
    Problem::NotYet { what, because }.at(at)
}
