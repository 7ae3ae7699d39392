//! What becomes of a check that could not run.

use std::fmt::Display;

/// A check returns what it has found, which is nothing if it has passed or does not apply. Its error means that the result is unknown.
pub(super) trait Checked<T> {
    /// After an error, adds it to `unknown`, which keeps the module from being healthy. `what` completes "could not check".
    fn or_unknown(self, what: &str, unknown: &mut Vec<String>) -> T;
}

impl<T: Default, E: Display> Checked<T> for Result<T, E> {
    fn or_unknown(self, what: &str, unknown: &mut Vec<String>) -> T {
        self.unwrap_or_else(|error| {
            unknown.push(format!("could not check {what}: {error}"));
            T::default()
        })
    }
}
