//! Takes passwords, and on request names and addresses, out of text. It does no I/O.

mod cuts;
mod names;
mod secrets;

use serde_json::Value;

use cuts::apply;
pub(super) use names::Names;
pub(super) use secrets::Secrets;

#[derive(Default)]
pub(super) struct Scrubber {
    pub secrets: Secrets,
    /// `None`: names stay.
    pub names: Option<Names>,
}

impl Scrubber {
    pub(super) fn text(&mut self, text: &str) -> String {
        let text = apply(text, self.secrets.find(text));
        self.name(&text)
    }

    /// Hides names alone.
    pub(super) fn name(&mut self, text: &str) -> String {
        apply(
            text,
            self.names
                .as_mut()
                .map(|names| names.find(text))
                .unwrap_or_default(),
        )
    }

    /// Works on the strings, because a password looks different once JSON has escaped it.
    pub(super) fn json(&mut self, value: &mut Value) {
        match value {
            Value::String(text) => *text = self.text(text),
            Value::Array(values) => values.iter_mut().for_each(|value| self.json(value)),
            Value::Object(fields) => fields.values_mut().for_each(|value| self.json(value)),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }
}

#[cfg(test)]
mod tests;
