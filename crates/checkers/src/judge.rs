//! Decides which rule acts, and whether this server may lead. It has no clock: the time is an argument.

use crate::condition::{Fact, Scene, named};
use crate::{Moment, Resource, States, words};
use module::{Action, Checker, ResourceName, ResourceState, Rule};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A module that starts waits this long at most for the first looks, because a program may never say anything.
const DECIDES_WITHIN: Duration = Duration::from_secs(15);

/// The shortest time after which an action that is due and was not taken is named again.
const REMINDER_MIN: Duration = Duration::from_secs(1);

/// Resources that a reason names; a class may have hundreds.
const FACTS_MAX: usize = 3;

/// Decides which rule acts. Times count from a moment of the caller's choice.
///
/// A module that starts needs a new judge, because the first decision to lead has its own rules:
///
/// ```text
///            all looked at, no wait rule holds
/// Starting ------------------------------------> Free
///    |                                          ^    |
///    | all looked at,       no wait rule holds  |    |  a wait rule has held
///    | a wait rule holds                        |    v  for its time
///    +---------------------------------------> Waiting
/// ```
#[derive(Debug, Default)]
pub struct Judge {
    phase: Phase,
    /// The time of the first look.
    started: Option<Duration>,
    /// The rules whose conditions hold, and since when they have held without a break.
    holding: Vec<(Rule, Duration)>,
    /// Resources that somebody looks at before the module leads; `None`: all. To wait for others would be to wait for ever.
    seen_first: Option<BTreeSet<ResourceName>>,
    /// The servers cannot exchange their roles now.
    is_swap_barred: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Starting,
    Free,
    Waiting,
}

/// What the rules say now.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verdict {
    /// This server must not lead now: a wait rule says so, or `is_deciding`.
    pub waits: Option<Reason>,
    /// The module has just started, and nobody has looked yet at a resource that a wait rule names.
    pub is_deciding: bool,
    /// The first rule whose condition has held for its time, unless it waits or cannot act now.
    pub action: Option<(Action, Reason)>,
    /// When to look again although no resource changes.
    pub look_again_at: Option<Duration>,
    /// All rules in their order.
    pub rules: Vec<RuleState>,
}

/// Why a rule acts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reason {
    /// The label of the rule.
    pub label: String,
    /// In plain English: `ping.gateway has been down for 15 s`.
    pub text: String,
    /// The resources of this server that make the condition hold.
    pub resources: Vec<ResourceName>,
}

/// A rule as people see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuleState {
    /// The label.
    pub label: String,
    /// The rule in its own language, without the label.
    pub text: String,
    /// Since when the condition has held without a break.
    pub holds_since: Option<Duration>,
    /// When the rule acts, or has become due, if the condition goes on to hold.
    pub acts_at: Option<Duration>,
}

impl Judge {
    /// A judge for a module that starts now.
    pub fn new() -> Judge {
        Judge::default()
    }

    /// Names the checkers of the module, so that a wait rule on a resource that nobody looks at before the module leads cannot hold up its
    /// start for ever.
    #[must_use]
    pub fn with_checkers(mut self, checkers: &[Checker]) -> Judge {
        let first = checkers
            .iter()
            .filter(|checker| Moment::Waiting.calls_for(checker.when));
        self.seen_first = Some(first.map(|checker| checker.resource.clone()).collect());
        self
    }

    /// Says whether the servers can exchange their roles now; at first they can. While they cannot, rules that want it are never named, so
    /// that they do not keep the rules after them from acting. Look again after a change.
    pub fn set_may_swap(&mut self, may_swap: bool) {
        self.is_swap_barred = !may_swap;
    }

    /// Compares the resources with the rules. Call it after each change of a resource, and at `look_again_at`.
    pub fn look(
        &mut self,
        now: Duration,
        rules: &[Rule],
        local: &States,
        remote: Option<&States>,
    ) -> Verdict {
        let scene = Scene { local, remote };
        let held = self.follow(now, rules, scene);
        let age = now.saturating_sub(*self.started.get_or_insert(now));
        let undecided = self
            .undecided(rules, local)
            .filter(|_| age < DECIDES_WITHIN);
        self.phase = self.next_phase(now, &held, undecided.is_some());
        let waits = match self.phase {
            Phase::Starting => undecided,
            Phase::Free => None,
            Phase::Waiting => reason_to_wait(now, &held),
        };
        let mut acting = held.iter().filter(|held| self.may_act(held));
        let due = acting.find(|held| held.is_due(now));
        Verdict {
            waits,
            is_deciding: self.phase == Phase::Starting,
            action: due.map(|held| (held.rule.action.clone(), held.reason(now))),
            look_again_at: self.look_again_at(now, &held),
            rules: rules.iter().map(|rule| self.state_of(rule)).collect(),
        }
    }

    /// The caller has taken an action: the times of all rules that are due begin anew, but not those of `wait` rules. Look again right after
    /// it.
    pub fn acted(&mut self, now: Duration) {
        for (rule, since) in &mut self.holding {
            let is_due = since.saturating_add(rule.holds_for) <= now;
            if is_due && rule.action != Action::Wait {
                *since = now;
            }
        }
    }

    /// The rules act again after a pause: the times of all rules begin anew, but not those of `wait` rules.
    pub fn resume(&mut self, now: Duration) {
        let holding = self.holding.iter_mut();
        let acting = holding.filter(|(rule, _)| rule.action != Action::Wait);
        acting.for_each(|(_, since)| *since = now);
    }

    /// Notes which conditions hold now, and keeps the times of those that held before.
    fn follow<'a>(&mut self, now: Duration, rules: &'a [Rule], scene: Scene<'_>) -> Vec<Held<'a>> {
        let mut held = Vec::new();
        for rule in rules {
            if let Some(facts) = scene.proof(&rule.condition) {
                let since = self.since(rule).unwrap_or(now);
                held.push(Held { rule, since, facts });
            }
        }
        self.holding = held
            .iter()
            .map(|held| (held.rule.clone(), held.since))
            .collect();
        held
    }

    fn since(&self, rule: &Rule) -> Option<Duration> {
        let known = self.holding.iter().find(|(known, _)| known == rule)?;
        Some(known.1)
    }

    fn next_phase(&self, now: Duration, held: &[Held<'_>], is_undecided: bool) -> Phase {
        let mut waiting = held.iter().filter(|held| held.waits());
        match self.phase {
            Phase::Starting if is_undecided => Phase::Starting,
            // Without a stability time: a server that has not led yet loses nothing when it waits.
            Phase::Starting | Phase::Waiting if waiting.next().is_some() => Phase::Waiting,
            Phase::Starting | Phase::Waiting => Phase::Free,
            Phase::Free if waiting.any(|held| held.is_due(now)) => Phase::Waiting,
            Phase::Free => Phase::Free,
        }
    }

    /// The first resource of a wait rule that nobody has looked at.
    fn undecided(&self, rules: &[Rule], local: &States) -> Option<Reason> {
        let waiting = rules.iter().filter(|rule| rule.action == Action::Wait);
        waiting
            .flat_map(|rule| {
                named(&rule.condition, local)
                    .into_iter()
                    .map(move |name| (rule, name))
            })
            .find(|(_, name)| {
                let seen = self.seen_first.as_ref();
                local.get(name) == Some(&ResourceState::Init)
                    && seen.is_none_or(|seen| seen.contains(name))
            })
            .map(|(rule, name)| Reason {
                label: rule.label.clone(),
                text: format!("the first check of {name} has not finished yet"),
                resources: vec![name],
            })
    }

    /// Whether the verdict may name the action of this rule.
    fn may_act(&self, held: &Held<'_>) -> bool {
        match held.rule.action {
            Action::Wait => false,
            Action::Swap => !self.is_swap_barred,
            Action::Restart
            | Action::RestartServices(_)
            | Action::StopStart
            | Action::Stop
            | Action::Handler(_) => true,
        }
    }

    fn look_again_at(&self, now: Duration, held: &[Held<'_>]) -> Option<Duration> {
        let counts = |held: &&Held<'_>| match held.waits() {
            true => self.phase == Phase::Free,
            false => self.may_act(held),
        };
        let next = |held: &Held<'_>| match held.is_due(now) {
            // The caller may have been unable to act.
            true => now.saturating_add(held.rule.holds_for.max(REMINDER_MIN)),
            false => held.acts_at(),
        };
        held.iter().filter(counts).map(next).min()
    }

    fn state_of(&self, rule: &Rule) -> RuleState {
        let holds_since = self.since(rule);
        RuleState {
            label: rule.label.clone(),
            text: format!("if ({}) then {};", rule.condition, rule.action),
            holds_since,
            acts_at: holds_since.map(|since| since.saturating_add(rule.holds_for)),
        }
    }
}

/// A rule that has held for its time says more than one that has just begun to hold.
fn reason_to_wait(now: Duration, held: &[Held<'_>]) -> Option<Reason> {
    let mut waiting = held.iter().filter(|held| held.waits());
    let first = waiting.clone().next();
    let found = waiting.find(|held| held.is_due(now)).or(first)?;
    Some(found.reason(now))
}

/// A rule whose condition holds.
struct Held<'a> {
    rule: &'a Rule,
    since: Duration,
    facts: Vec<Fact>,
}

impl Held<'_> {
    fn waits(&self) -> bool {
        self.rule.action == Action::Wait
    }

    fn acts_at(&self) -> Duration {
        self.since.saturating_add(self.rule.holds_for)
    }

    fn is_due(&self, now: Duration) -> bool {
        self.acts_at() <= now
    }

    fn reason(&self, now: Duration) -> Reason {
        let local = self.facts.iter().filter(|fact| !fact.is_remote);
        Reason {
            label: self.rule.label.clone(),
            text: self.text(now.saturating_sub(self.since)),
            resources: local.map(|fact| fact.name.clone()).collect(),
        }
    }

    /// `ping.gateway has been down for 15 s`
    fn text(&self, held_for: Duration) -> String {
        let is_new = held_for < Duration::from_secs(1);
        let verb = if is_new { "is" } else { "has been" };
        let said = |fact: &Fact| {
            let whose = if fact.is_remote {
                " of the other server"
            } else {
                ""
            };
            format!("{}{whose} {verb} {}", fact.name, fact.state)
        };
        let mut text = match self.facts.len() {
            0 => format!("\"{}\" {verb} true", self.rule.condition),
            _ => {
                let shown: Vec<String> = self.facts.iter().take(FACTS_MAX).map(said).collect();
                shown.join(" and ")
            }
        };
        if self.facts.len() > FACTS_MAX {
            text += &format!(" and {} more", self.facts.len() - FACTS_MAX);
        }
        if !is_new {
            text += &format!(" for {}", words::duration(held_for));
        }
        text
    }
}

impl Verdict {
    /// Adds to each reason what the checkers have found: `ping.gateway has been down for 15 s: 10.0.0.1 does not answer`.
    /// `snapshot` is only called when there is a reason, because it copies the history of every resource.
    #[must_use]
    pub fn with_details(
        mut self,
        snapshot: impl Fn() -> BTreeMap<ResourceName, Resource>,
    ) -> Verdict {
        let action = self.action.as_mut().map(|(_, reason)| reason);
        for reason in self.waits.as_mut().into_iter().chain(action) {
            let resources = snapshot();
            let rows = reason.resources.iter().filter_map(|n| resources.get(n));
            if let Some(row) = rows.into_iter().find(|row| !row.detail.is_empty()) {
                reason.text += &format!(": {}", row.detail);
            }
        }
        self
    }
}

#[cfg(test)]
mod tests;
