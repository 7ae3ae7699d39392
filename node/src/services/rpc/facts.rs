//! Events and rejections as a kind with named fields, for programs and for other languages.

use std::collections::BTreeMap;

use api::console::v1 as console;
use consensus::state::{Event, EventKind, FarmEvent, Rejection};
use serde_json::Value;

use crate::core::troubles::past::is_unplanned;

/// Fields that hold the variant of an enum, each with its kind. Serde does not tell them from the text of people.
const ENUM_FIELDS: &[(&str, &str)] = &[
    ("token_created", "kind"),
    ("member_added", "kind"),
    ("wanted_changed", "wanted"),
    ("stepped_down", "reason"),
    ("other_kind", "kind"),
    ("directory_invalid", "problem"),
    ("module_running", "why"),
];

#[derive(Debug, Clone, Default)]
pub(crate) struct Facts {
    pub(crate) kind: String,
    pub(crate) fields: BTreeMap<String, String>,
}

impl Facts {
    pub(super) fn of_rejection(rejection: &Rejection) -> Facts {
        let facts = Facts::of_variant(serde_json::to_value(rejection).unwrap_or_default());
        if let Rejection::CannotHost { why, .. } = rejection {
            return facts.with("why", why.to_string());
        }
        facts
    }

    fn of_event(event: &Event) -> Facts {
        if let EventKind::Noted { kind, fields, .. } = &event.kind {
            return Facts {
                kind: kind.clone(),
                fields: fields.clone(),
            };
        }
        if let EventKind::Farm(farm) = &event.kind {
            return Facts::of_farm(farm);
        }
        let facts = Facts::of_variant(serde_json::to_value(&event.kind).unwrap_or_default());
        if matches!(event.kind, EventKind::SwitchedOver { .. }) {
            return facts.with("is_planned", (!is_unplanned(event)).to_string());
        }
        facts
    }

    fn of_farm(event: &FarmEvent) -> Facts {
        let (name, content) = split(serde_json::to_value(event).unwrap_or_default());
        let facts = Facts {
            kind: format!("farm_{name}"),
            ..Facts::default()
        };
        match event {
            FarmEvent::Installed(_) => facts.with("servers", flat(&content)),
            FarmEvent::PresenceChanged(..) => facts
                .with("server", flat(&content[0]))
                .with("presence", snake_case(&flat(&content[1]))),
            FarmEvent::ServerAdded(_)
            | FarmEvent::ServerLost(_)
            | FarmEvent::Drained(_)
            | FarmEvent::Undrained(_) => facts.with("server", flat(&content)),
        }
    }

    fn of_variant(variant: Value) -> Facts {
        let (kind, content) = split(variant);
        let field = |(name, value): (&String, &Value)| {
            let is_enum = ENUM_FIELDS.contains(&(kind.as_str(), name.as_str()));
            (
                name.clone(),
                if is_enum {
                    snake_case(&flat(value))
                } else {
                    flat(value)
                },
            )
        };
        Facts {
            fields: content
                .as_object()
                .into_iter()
                .flatten()
                .map(field)
                .collect(),
            kind,
        }
    }

    fn with(mut self, name: &str, value: String) -> Facts {
        self.fields.insert(name.to_owned(), value);
        self
    }
}

/// The event as the console gets it.
pub(crate) fn event(event: &Event) -> console::Event {
    let Facts { kind, fields } = Facts::of_event(event);
    console::Event {
        id: event.id.0,
        at_unix_ms: event.at_unix_ms,
        kind,
        fields,
        text: crate::services::module::status::explain::headline(event),
        module: event.module.clone().map(String::from).unwrap_or_default(),
        epoch: event.epoch.map_or(0, |epoch| epoch.0),
        author: event.author.clone(),
        evidence: evidence::for_people(&event.evidence).to_owned(),
        cause: event.cause.map_or(0, |cause| cause.0),
        line: 0,
    }
}

/// The name of a variant in snake case, and its content.
fn split(variant: Value) -> (String, Value) {
    let (name, content) = match variant {
        Value::Object(tagged) => tagged.into_iter().next().unwrap_or_default(),
        bare => (flat(&bare), Value::Null),
    };
    (snake_case(&name), content)
}

fn flat(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(flat).collect::<Vec<_>>().join(", "),
        Value::Object(_) => flat(&value["name"]),
        Value::Bool(_) | Value::Number(_) => value.to_string(),
    }
}

fn snake_case(name: &str) -> String {
    let mut snake = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !snake.is_empty() {
            snake.push('_');
        }
        snake.push(letter.to_ascii_lowercase());
    }
    snake
}

#[cfg(test)]
mod tests {
    use consensus::state::{Presence, StepDownReason};

    use super::*;
    use crate::services::story::{S1, S2, Story};

    #[test]
    fn variants_become_kinds_with_flat_fields() {
        let state = Story::mirrored().state;
        let who = |id| state.who(id).unwrap();
        let of = |kind| {
            Facts::of_event(&Event {
                kind,
                ..state.events[0].clone()
            })
        };
        for (facts, expected) in [
            (of(EventKind::ModuleUninstalled), "module_uninstalled {}"),
            (
                of(EventKind::SteppedDown {
                    server: who(S1),
                    reason: StepDownReason::DiskFailed,
                    next: None,
                }),
                r#"stepped_down {"next": "", "reason": "disk_failed", "server": "s1"}"#,
            ),
            (
                of(EventKind::Farm(FarmEvent::Installed(vec![
                    who(S1),
                    who(S2),
                ]))),
                r#"farm_installed {"servers": "s1, s2"}"#,
            ),
            (
                of(EventKind::Farm(FarmEvent::PresenceChanged(
                    who(S2),
                    Presence::Taking,
                ))),
                r#"farm_presence_changed {"presence": "taking", "server": "s2"}"#,
            ),
            (
                Facts::of_rejection(&Rejection::NotAServer { member: who(S2) }),
                r#"not_a_server {"member": "s2"}"#,
            ),
            (
                Facts::of_rejection(&Rejection::UnknownServer { server: S2 }),
                r#"unknown_server {"server": "2"}"#,
            ),
        ] {
            assert_eq!(format!("{} {:?}", facts.kind, facts.fields), expected);
        }
    }
}
