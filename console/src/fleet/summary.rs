//! What the list keeps of the picture of another cluster. Every text is cut and every list has an end, whatever that cluster sends.

use crate::problem::cut;
use anyhow::Context as _;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The worst first. Not to know is worse than a warning, because it may hide anything.
const SIGNS: [&str; 6] = ["down", UNKNOWN, "at_risk", "under_way", "ready", "off"];
const UNKNOWN: &str = "unknown";
const NAME_CHARS_MAX: usize = 80;
const TEXT_CHARS_MAX: usize = 300;
const FIELDS_MAX: usize = 8;
const SENTENCES_MAX: usize = 3;
/// Further ones are left out. The sign is that of the headline, so it still counts them.
const MODULES_MAX: usize = 256;
const TROUBLES_MAX: usize = 100;
const TROUBLES_SHOWN_MAX: usize = 5;

/// Another cluster. All fields except `name`, `sign`, `age_ms` and `fault` are as it last reported them.
#[derive(Default, Serialize, ToSchema)]
pub(crate) struct FleetRow {
    /// Its name in the file of this console, and for the header `Sidekick-Cluster`.
    pub(crate) name: String,
    /// As in a headline. It is `unknown` while the cluster is unreachable.
    #[schema(value_type = String)]
    pub(crate) sign: &'static str,
    /// Time since it was last reached. Missing: never.
    pub(crate) age_ms: Option<u64>,
    /// Why it is unreachable. Missing: it is reachable.
    pub(crate) fault: Option<String>,
    pub(crate) version: String,
    pub(crate) headline: Vec<FleetSentence>,
    /// The first five, critical ones first.
    pub(crate) troubles: Vec<FleetSentence>,
    pub(crate) trouble_count: usize,
    pub(crate) modules: Vec<FleetModule>,
}

#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub(crate) struct FleetSentence {
    kind: String,
    fields: BTreeMap<String, String>,
    text: String,
}

#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub(crate) struct FleetModule {
    name: String,
    /// Empty: none.
    primary: String,
}

#[derive(Deserialize)]
struct Whole {
    version: String,
    has_majority: bool,
    headline: Headline,
    modules: Vec<FleetModule>,
    troubles: Vec<Trouble>,
}

#[derive(Deserialize)]
struct Beat {
    has_majority: bool,
    headline: Headline,
}

#[derive(Deserialize)]
struct Headline {
    sign: String,
    sentences: Vec<FleetSentence>,
}

#[derive(Deserialize)]
struct Trouble {
    id: String,
    weight: String,
    what: FleetSentence,
    accepted: Option<IgnoredAny>,
}

#[derive(Deserialize)]
struct Gone {
    kind: String,
    id: String,
}

#[derive(Clone, Default)]
pub(super) struct Summary {
    pub(super) has_majority: bool,
    /// `None`: the whole picture has not come yet.
    version: Option<String>,
    sign: Option<&'static str>,
    headline: Vec<FleetSentence>,
    /// The primary of each.
    modules: BTreeMap<String, String>,
    /// By id, each with whether it is critical.
    troubles: BTreeMap<String, (bool, FleetSentence)>,
}

impl FleetRow {
    pub(super) fn rank(&self) -> Option<usize> {
        SIGNS.iter().position(|sign| *sign == self.sign)
    }
}

impl FleetSentence {
    fn bounded(&self) -> FleetSentence {
        let fields = self.fields.iter().take(FIELDS_MAX);
        FleetSentence {
            kind: short(&self.kind),
            fields: fields
                .map(|(key, value)| (short(key), short(value)))
                .collect(),
            text: cut(&self.text, TEXT_CHARS_MAX),
        }
    }
}

impl Summary {
    /// Takes one event of `/watch`. True when it ends a batch, so that the summary may be shown.
    /// Only a beat does, because a console sends its last picture also while its daemon is silent.
    pub(super) fn take(&mut self, frame: &str) -> anyhow::Result<bool> {
        let parts = frame.strip_prefix("event: ");
        let parts = parts.and_then(|rest| rest.split_once("\ndata: "));
        let (event, data) = parts.context("it sent data that is not an event")?;
        match event {
            "overview" => {
                let whole: Whole = read(data)?;
                *self = Summary::default();
                self.version = Some(short(&whole.version));
                self.set_headline(whole.has_majority, &whole.headline);
                whole.modules.iter().for_each(|each| self.put_module(each));
                whole
                    .troubles
                    .iter()
                    .for_each(|each| self.put_trouble(each));
            }
            "beat" => {
                let beat: Beat = read(data)?;
                self.set_headline(beat.has_majority, &beat.headline);
            }
            "module" => self.put_module(&read::<FleetModule>(data)?),
            "trouble" => self.put_trouble(&read::<Trouble>(data)?),
            "gone" => {
                let gone: Gone = read(data)?;
                if gone.kind == "module" {
                    self.modules.remove(&short(&gone.id));
                } else if gone.kind == "trouble" {
                    self.troubles.remove(&cut(&gone.id, TEXT_CHARS_MAX));
                }
            }
            "daemon" => anyhow::bail!("its console responds, but its daemon does not"),
            _ => {}
        }
        Ok(event == "beat" && self.version.is_some())
    }

    fn set_headline(&mut self, has_majority: bool, headline: &Headline) {
        self.has_majority = has_majority;
        self.sign = SIGNS.into_iter().find(|sign| *sign == headline.sign);
        let sentences = headline.sentences.iter().take(SENTENCES_MAX);
        self.headline = sentences.map(FleetSentence::bounded).collect();
    }

    fn put_module(&mut self, module: &FleetModule) {
        let name = short(&module.name);
        if self.modules.len() < MODULES_MAX || self.modules.contains_key(&name) {
            self.modules.insert(name, short(&module.primary));
        }
    }

    fn put_trouble(&mut self, trouble: &Trouble) {
        let id = cut(&trouble.id, TEXT_CHARS_MAX);
        self.troubles.remove(&id);
        if trouble.accepted.is_none() && self.troubles.len() < TROUBLES_MAX {
            let is_critical = trouble.weight == "critical";
            self.troubles
                .insert(id, (is_critical, trouble.what.bounded()));
        }
    }

    /// With a `fault` the summary is old, and is never shown as good.
    pub(super) fn row(&self, name: &str, age_ms: Option<u64>, fault: Option<String>) -> FleetRow {
        let mut troubles: Vec<&(bool, FleetSentence)> = self.troubles.values().collect();
        troubles.sort_by_key(|trouble| !trouble.0);
        troubles.truncate(TROUBLES_SHOWN_MAX);
        let modules = self.modules.iter().map(|(name, primary)| FleetModule {
            name: name.clone(),
            primary: primary.clone(),
        });
        let is_true = fault.is_none() && (self.has_majority || self.sign != Some("ready"));
        FleetRow {
            name: name.to_owned(),
            sign: self.sign.filter(|_| is_true).unwrap_or(UNKNOWN),
            age_ms,
            fault,
            version: self.version.clone().unwrap_or_default(),
            headline: self.headline.clone(),
            troubles: troubles.iter().map(|trouble| trouble.1.clone()).collect(),
            trouble_count: self.troubles.len(),
            modules: modules.collect(),
        }
    }
}

fn short(text: &str) -> String {
    cut(text, NAME_CHARS_MAX)
}

fn read<T: DeserializeOwned>(data: &str) -> anyhow::Result<T> {
    let value = serde_json::from_str(data).ok();
    value.context("it sent an event that cannot be read")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::frame;
    use api::console::v1 as real;

    fn summary_of(sign: &str, modules: usize) -> Summary {
        let module = |number: usize| real::ModuleView {
            name: format!("{number}{}", "m".repeat(500)),
            ..real::ModuleView::default()
        };
        let overview = real::Overview {
            has_majority: true,
            headline: Some(real::Headline {
                sign: sign.to_owned(),
                ..real::Headline::default()
            }),
            modules: (0..modules).map(module).collect(),
            ..real::Overview::default()
        };
        let mut summary = Summary::default();
        assert!(!summary.take(&frame("overview", &overview)).unwrap());
        summary
    }

    #[test]
    fn what_is_old_or_strange_is_unknown() {
        let ready = summary_of("ready", 1);
        assert_eq!(ready.row("a", Some(0), None).sign, "ready");
        assert_eq!(ready.row("a", Some(0), Some("cut".into())).sign, UNKNOWN);
        assert_eq!(summary_of("<b>", 1).row("a", Some(0), None).sign, UNKNOWN);
    }

    #[test]
    fn a_summary_is_bounded_and_nonsense_is_an_error() {
        let mut summary = summary_of("ready", 1000);
        assert_eq!(summary.modules.len(), MODULES_MAX);
        assert!(summary.modules.keys().all(|name| name.len() < 100));
        for bad in [
            "<html>\n\n",
            "event: beat\ndata: {\n\n",
            "event: module\ndata: 7\n\n",
        ] {
            assert!(summary.take(bad).is_err(), "{bad}");
        }
    }
}
