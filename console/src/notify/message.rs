//! What a message tells, in no language yet. Messages are kept in the outbox, so fields are only ever added.

use std::collections::BTreeMap;

use api::console::v1::{Event, Trouble};
use serde::{Deserialize, Serialize};

/// Longer texts and fields are cut.
const TEXT_CHARS_MAX: usize = 400;
/// Events by which a module moved without a switchover.
const FAILOVERS: [&str; 3] = ["failed_over", "handed_over", "stepped_down"];
/// The other events that are news.
pub(super) const NEWS: &str = "switched_over primary_forced member_added member_removed \
    user_added user_changed user_removed token_added token_changed token_removed \
    factor_added factor_removed factor_reset \
    directory_changed directory_removed changes_off changes_on";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Weight {
    #[default]
    News,
    Warning,
    Critical,
}

impl Weight {
    pub(super) fn named(word: &str) -> Weight {
        match word {
            "critical" => Weight::Critical,
            "warning" => Weight::Warning,
            _ => Weight::News,
        }
    }

    pub(super) fn word(self) -> &'static str {
        match self {
            Weight::News => "news",
            Weight::Warning => "warning",
            Weight::Critical => "critical",
        }
    }
}

/// A trouble or an event.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Fact {
    pub kind: String,
    pub weight: Weight,
    pub module: String,
    pub member: String,
    /// When it happened or began.
    pub at_unix_ms: u64,
    /// When a trouble was over.
    pub ended_unix_ms: Option<u64>,
    /// The kind of the sentence, if it differs from that of the trouble.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub variant: String,
    /// The daemon's English sentence.
    pub text: String,
    pub fields: BTreeMap<String, String>,
    pub author: String,
    pub next_command: String,
    /// The id of the event.
    pub event: Option<u64>,
    /// How long a module that moved was without service.
    pub gap_ms: Option<u64>,
    /// How many of its kind it stands for. It is the newest of them.
    pub count: u64,
}

impl Fact {
    pub(super) fn of_trouble(trouble: &Trouble) -> Fact {
        let what = trouble.what.clone().unwrap_or_default();
        Fact {
            kind: trouble.kind.clone(),
            weight: Weight::named(&trouble.weight),
            module: trouble.module.clone(),
            member: trouble.member.clone(),
            at_unix_ms: trouble.since_unix_ms,
            variant: match what.kind == trouble.kind {
                true => String::new(),
                false => what.kind.clone(),
            },
            text: cut(&what.text),
            fields: cut_all(&what.fields),
            next_command: cut(&trouble.next_command),
            count: 1,
            ..Fact::default()
        }
    }

    /// `None` for an event that is no news.
    pub(super) fn of_event(event: &Event) -> Option<Fact> {
        let kind = event.kind.as_str();
        // A primary that steps down without a successor was stopped, or leaves a trouble behind.
        let has_moved =
            FAILOVERS.contains(&kind) && !event.fields.get("next").is_some_and(String::is_empty);
        (has_moved || NEWS.split(' ').any(|news| news == kind)).then(|| Fact {
            kind: event.kind.clone(),
            module: event.module.clone(),
            at_unix_ms: event.at_unix_ms,
            text: cut(&event.text),
            fields: cut_all(&event.fields),
            author: cut(&event.author),
            event: Some(event.id),
            count: 1,
            ..Fact::default()
        })
    }

    pub(super) fn is_failover(&self) -> bool {
        FAILOVERS.contains(&self.kind.as_str())
            || self
                .fields
                .get("is_planned")
                .is_some_and(|planned| planned == "false")
    }

    /// What the pause between two messages is kept for: the module, or else the member.
    pub(super) fn topic(&self) -> String {
        if self.module.is_empty() {
            format!("member {}", self.member)
        } else {
            self.module.clone()
        }
    }
}

pub(super) fn cut(text: &str) -> String {
    crate::problem::cut(text, TEXT_CHARS_MAX)
}

fn cut_all(fields: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    fields
        .iter()
        .map(|(name, value)| (name.clone(), cut(value)))
        .collect()
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Occasion {
    #[default]
    New,
    Reminder,
    Over,
    Test,
}

impl Occasion {
    pub(super) fn word(self) -> &'static str {
        match self {
            Occasion::New => "new",
            Occasion::Reminder => "reminder",
            Occasion::Over => "over",
            Occasion::Test => "test",
        }
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Message {
    /// The same whichever server delivers it, and however often.
    pub id: String,
    /// The id of the first message about the incident.
    pub thread: String,
    pub occasion: Occasion,
    pub weight: Weight,
    pub at_unix_ms: u64,
    /// The most important first.
    pub facts: Vec<Fact>,
    /// The number of troubles and events, with those that found no room in `facts`.
    pub count: u64,
    /// Of an end: the heaviest trouble of its thread whose end is still to be told.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub left_open: Option<Weight>,
}

/// A short name for a text, which does not give the text away.
pub(super) fn digest(text: &str) -> String {
    crate::crypto::sha256(text.as_bytes())[..24].to_owned()
}
