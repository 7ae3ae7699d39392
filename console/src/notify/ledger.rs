//! What one channel has been told, and what waits for it. No clock and no I/O: the time is an argument.
//!
//! [`Ledger::observe`] takes note of troubles and news. [`Ledger::compose`] turns what is due into messages.

mod compose;

use std::collections::{BTreeMap, VecDeque};

use api::alerts::Kind;
use api::console::v1::{Channel, Overview, QuietTime, Trouble};
use serde::{Deserialize, Serialize};

use super::message::{Fact, Message, Weight};
use crate::channel_states::ChannelFailure;

/// A message waits this long for the rest of its story, and an end for a relapse.
pub(super) const GATHER_MS: u64 = 10_000;
/// Between two messages about one topic.
const PAUSE_MS: u64 = 5 * 60_000;
/// News that is too light for a channel is kept this long, because it may explain a trouble.
const BACKGROUND_MS: u64 = 90_000;
/// Further events of one kind and module are counted in the last one.
const ALIKE_MAX: usize = 3;
/// Further news is counted in the last one; further troubles wait in the picture for a place.
const NOTED_MAX: usize = 1024;

/// What a ledger needs to know of the world.
#[derive(Clone, Copy)]
pub(super) struct Scene<'a> {
    pub now: u64,
    pub overview: &'a Overview,
    pub quiet: &'a [QuietTime],
    pub channel: &'a Channel,
}

impl Scene<'_> {
    /// A clock that was set back ends a wait too, so that it cannot hold a message for hours.
    fn has_passed(&self, span_ms: u64, since: u64) -> bool {
        self.now.abs_diff(since) >= span_ms
    }

    fn is_quiet(&self, fact: &Fact) -> bool {
        self.quiet
            .iter()
            .any(|quiet| self.now < quiet.until_unix_ms && names(&quiet.modules, &fact.module))
    }

    fn is_heavy_enough(&self, fact: &Fact) -> bool {
        fact.weight >= Weight::named(&self.channel.least)
    }

    /// A channel for some modules also hears of the servers of those modules.
    fn concerns(&self, fact: &Fact) -> bool {
        let wanted = &self.channel.modules;
        let modules = self
            .overview
            .modules
            .iter()
            .filter(|module| names(wanted, &module.name));
        let mut servers = modules.flat_map(|module| &module.servers);
        names(wanted, &fact.module)
            || fact.module.is_empty() && servers.any(|server| server.name == fact.member)
    }

    /// A trouble also leaves the picture while its module is still starting, or its server does not report. That is no end.
    fn may_hide(&self, fact: &Fact) -> bool {
        let Overview {
            members, modules, ..
        } = self.overview;
        if matches!(
            Kind::named(&fact.kind),
            Some(Kind::NoPrimary | Kind::ApplicationFailed | Kind::OneCopy)
        ) {
            let started = modules
                .iter()
                .find(|module| module.name == fact.module && module.sign != "off");
            started.is_some_and(|module| !module.servers.iter().any(|server| server.takes_clients))
        } else {
            members.iter().any(|member| {
                member.name == fact.member && (member.is_down || member.sign == "unknown")
            })
        }
    }
}

/// An empty list names everything.
fn names(modules: &[String], module: &str) -> bool {
    modules.is_empty()
        || modules
            .iter()
            .any(|each| each == module || each == api::rights::ALL_MODULES)
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Ledger {
    /// A digest of the settings of the channel.
    pub settings: String,
    /// By their ids.
    troubles: BTreeMap<String, Followed>,
    news: Vec<Fact>,
    /// For each topic, time and weight of its last message.
    pauses: BTreeMap<String, (u64, Weight)>,
    /// They are delivered in this order, but other threads overtake one that keeps failing.
    pub queue: VecDeque<Message>,
    /// The server that delivers them unless it fails.
    pub carrier: String,
    pub failure: Option<ChannelFailure>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Followed {
    fact: Fact,
    /// The id of the trouble that explains it in the end, or its own.
    root: String,
    /// It has been open outside quiet times.
    was_open: bool,
    /// It needs a message even if its cause has had one: a quiet time kept it back, or it has come again.
    is_owed: bool,
    told: Option<Told>,
}

/// Troubles with the same `thread` and `root` are one incident.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Told {
    thread: String,
    root: String,
    at_unix_ms: u64,
}

impl Followed {
    fn is_over(&self, scene: Scene<'_>) -> bool {
        self.fact
            .ended_unix_ms
            .is_some_and(|ended| scene.has_passed(GATHER_MS, ended))
    }

    fn is_untold(&self) -> bool {
        self.told.is_none() || self.is_owed
    }
}

impl Ledger {
    /// Takes note of all `troubles` there are, and of the `news` since the last call.
    pub(super) fn observe(&mut self, scene: Scene<'_>, troubles: &[Trouble], news: &[Fact]) {
        for trouble in troubles {
            self.follow(scene, trouble, troubles);
        }
        self.troubles.retain(|id, followed| {
            if troubles.iter().any(|trouble| trouble.id == *id) {
                return scene.concerns(&followed.fact);
            }
            if !scene.may_hide(&followed.fact) {
                followed.fact.ended_unix_ms.get_or_insert(scene.now);
            }
            let needs_message = followed.was_open && scene.is_heavy_enough(&followed.fact);
            followed.is_owed &= needs_message;
            followed.told.is_some() || needs_message
        });
        self.join_incidents();
        for fact in news
            .iter()
            .filter(|fact| scene.concerns(fact) && !scene.is_quiet(fact))
        {
            self.gather(fact.clone());
        }
        self.news.retain(|fact| {
            scene.is_heavy_enough(fact) || !scene.has_passed(BACKGROUND_MS, fact.at_unix_ms)
        });
        self.learn_gaps(scene.overview);
        self.pauses
            .retain(|_, (since, _)| !scene.has_passed(PAUSE_MS, *since));
    }

    fn follow(&mut self, scene: Scene<'_>, trouble: &Trouble, all: &[Trouble]) {
        let mut fact = Fact::of_trouble(trouble);
        let is_known = self.troubles.contains_key(&trouble.id);
        if !scene.concerns(&fact) || !is_known && self.troubles.len() >= NOTED_MAX {
            return;
        }
        let followed = self.troubles.entry(trouble.id.clone()).or_default();
        if followed.is_over(scene) {
            if !trouble.is_open {
                return;
            }
            fact.count += if followed.is_untold() {
                followed.fact.count
            } else {
                0
            };
            followed.is_owed = true;
        } else if is_known {
            // A daemon that has started anew does not know for how long the trouble has lasted.
            fact.at_unix_ms = followed.fact.at_unix_ms;
            fact.count = followed.fact.count;
        }
        let is_quiet = scene.is_quiet(&fact);
        followed.was_open |= trouble.is_open && !is_quiet;
        followed.is_owed |= is_quiet && followed.told.is_none();
        if !is_known || !trouble.cause.is_empty() {
            followed.root = root_of(trouble, all);
        }
        followed.fact = fact;
    }

    /// What follows from a cause that has been told needs no message, unless it is critical.
    fn join_incidents(&mut self) {
        let told = self
            .troubles
            .values()
            .filter(|followed| followed.fact.ended_unix_ms.is_none() && !followed.is_owed);
        let incidents: Vec<Told> = told.filter_map(|followed| followed.told.clone()).collect();
        for followed in self.troubles.values_mut() {
            let is_critical = followed.fact.weight == Weight::Critical;
            if followed.told.is_none() && (followed.was_open || !is_critical && !followed.is_owed) {
                followed.told = incidents
                    .iter()
                    .find(|told| told.root == followed.root)
                    .cloned();
                followed.is_owed |= is_critical;
            }
        }
    }

    fn gather(&mut self, mut fact: Fact) {
        let is_alike = |other: &Fact| other.kind == fact.kind && other.module == fact.module;
        let is_full = self.news.len() >= NOTED_MAX;
        if is_full || self.news.iter().filter(|other| is_alike(other)).count() >= ALIKE_MAX {
            let last = self
                .news
                .iter()
                .rposition(is_alike)
                .unwrap_or(self.news.len() - 1);
            fact.count += self.news.remove(last).count;
        }
        self.news.push(fact);
    }

    /// The time without service is known only when the application runs again.
    fn learn_gaps(&mut self, overview: &Overview) {
        for fact in &mut self.news {
            let moved = overview.modules.iter().find(|module| {
                module
                    .last_move
                    .as_ref()
                    .is_some_and(|event| Some(event.id) == fact.event)
            });
            fact.gap_ms = moved.and_then(|module| module.last_gap_ms).or(fact.gap_ms);
        }
    }

    /// Gives up details to save room: messages keep their first facts and their count, and further troubles lose their words.
    /// An open trouble stays, because it would be told again. Only 0 drops it, as the last means against an outbox that does not fit.
    pub(super) fn shorten(&mut self, facts_max: usize) {
        for message in &mut self.queue {
            message.facts.truncate(facts_max);
        }
        if self.news.len() > facts_max {
            let count = self.news.drain(facts_max..).map(|fact| fact.count).sum();
            self.news.push(unlisted(count, 0));
        }
        if facts_max == 0 {
            self.troubles.clear();
        }
        for (id, Followed { fact, .. }) in self.troubles.iter_mut().skip(facts_max) {
            fact.text.clone_from(id);
            fact.fields.clear();
            fact.next_command.clear();
        }
    }
}

/// Stands for events of which only the number is known.
pub(super) fn unlisted(count: u64, at_unix_ms: u64) -> Fact {
    Fact {
        kind: "unlisted".into(),
        text: "an event occurred that is shown only in the history".into(),
        next_command: "skcli cluster events".into(),
        at_unix_ms,
        count,
        ..Fact::default()
    }
}

fn root_of(trouble: &Trouble, all: &[Trouble]) -> String {
    let causes = std::iter::successors(Some(trouble), |effect| {
        all.iter().find(|cause| cause.id == effect.cause)
    });
    causes.take(all.len()).last().unwrap_or(trouble).id.clone()
}
