//! Gathers what `<errd>` and `<check>` watch, and the rules that follow from it, into one [`Watching`].

use super::failover::Failover;
use super::reading::Reading;
use super::rfs::{Needed, mount_check};
use super::systemd::UnitCheck;
use super::value::Value;
use super::vip::VirtualAddress;
use super::watching::{
    Action, Checker, Condition, Operand, Origin, Probe, ResourceName, ResourceState, Rule,
    Watching, When, Which,
};
use super::{BuiltIn, check, errd};
use crate::error::{ConfigError, Problem};
use crate::position::Position;
use crate::xml::Element;
use std::collections::BTreeMap;
use std::time::Duration;

/// Most checkers of a module.
const CHECKERS_MAX: usize = 256;
/// Longest name of a resource within its class.
const ID_CHARACTERS_MAX: usize = 64;

/// Time from one look to the next, when the file does not say.
pub(super) const INTERVAL: Duration = Duration::from_secs(10);
/// Time from one look at a path of `<tocheck>` to the next: somebody waits for the start.
const INTERVAL_OF_PATHS: Duration = Duration::from_secs(1);
/// Shortest time from one look at an interface to the next.
const INTERVAL_OF_INTERFACES_MIN: Duration = Duration::from_secs(1);
/// Longest look over the network, when the file does not say.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

/// A checker with its place, and the rule that follows from its `action`.
struct Entry {
    at: Position,
    checker: Checker,
    rule: Option<Rule>,
}

/// The checkers so far.
#[derive(Default)]
pub(super) struct Gathering {
    entries: Vec<Entry>,
    /// The classes of `<proc>` that the module names itself.
    pub(super) classes: BTreeMap<String, Vec<ResourceName>>,
}

/// Reads the sections of `<service>` that watch something. `brought` are the checkers that addresses and interfaces bring along.
pub(super) fn read(
    service: &Element,
    has_scripts: bool,
    unit_checks: Vec<UnitCheck>,
    virtual_addresses: &[VirtualAddress],
    brought: Vec<Checker>,
    built_in: &BuiltIn,
    reading: &mut Reading,
) -> Result<Watching, ConfigError> {
    let mut gathering = Gathering::default();
    for (at, checker, rule) in unit_checks {
        gathering.add(at, checker, Some(rule))?;
    }
    let failover = Failover::read(reading.optional(service, "failover")?, reading)?;
    if let Some(errd) = reading.optional(service, "errd")? {
        errd::read(errd, reading, &mut gathering)?;
        if !has_scripts {
            // Without scripts nothing is started that a process checker could wait for.
            reading.required(service, "user")?;
        }
    }
    if let Some(check) = reading.optional(service, "check")? {
        check::read(
            check,
            failover.handle_time,
            virtual_addresses,
            reading,
            &mut gathering,
        )?;
    }
    let (classes, period) = (std::mem::take(&mut gathering.classes), failover.period);
    let (mut checkers, mut rules) = gathering.finish();
    let own = find_own_addresses(&mut checkers, virtual_addresses);
    if failover.has_defaults {
        let rule = rule_of_own_addresses(own, failover.handle_time);
        rules.extend(rule.map(|rule| (service.at, rule)));
    }
    for checker in brought {
        // An interface may stand there twice, and <check> may have the same checker with other times.
        if checkers
            .iter()
            .all(|known| known.resource != checker.resource)
        {
            checkers.push(checker);
        }
    }
    pace_interfaces(&mut checkers, failover.handle_time);
    let mounts = mount_check::resources(service, reading);
    let rules = failover.rules(rules, &checkers, built_in, &mounts, reading)?;
    Ok(Watching {
        checkers,
        rules,
        classes,
        period,
    })
}

/// Fits the second look at an interface into `handle_time`, because `<intf>` has no `interval` with which a module could do that.
fn pace_interfaces(checkers: &mut [Checker], handle_time: Duration) {
    for checker in checkers {
        if matches!(checker.probe, Probe::Interface { .. }) {
            let fitting = handle_time.saturating_sub(checker.timeout);
            checker.interval = fitting.clamp(INTERVAL_OF_INTERFACES_MIN, INTERVAL);
        }
    }
}

/// Turns each `<ip>` whose address is not in `<vip>` into a look at this server's own addresses; returns their resources.
fn find_own_addresses(
    checkers: &mut [Checker],
    virtual_addresses: &[VirtualAddress],
) -> Vec<ResourceName> {
    let mut own = Vec::new();
    for checker in checkers {
        if let Probe::Address { address } = checker.probe
            && virtual_addresses.iter().all(|each| each.addr != address)
        {
            checker.probe = Probe::OwnAddress { address };
            own.push(checker.resource.clone());
        }
    }
    own
}

/// SafeKit's default rule, for the addresses that can be missing on one server and there on the other one. A virtual address that another
/// machine has would have the same owner on the other server.
fn rule_of_own_addresses(own: Vec<ResourceName>, holds_for: Duration) -> Option<Rule> {
    let label = || "ip_failure".to_owned();
    let mut rules = own
        .iter()
        .map(|name| rule_when_down(label(), name, Action::StopStart, holds_for));
    let first = rules.next()?;
    let condition = rules.fold(first.condition, |all, rule| {
        Condition::Or(Box::new(all), Box::new(rule.condition))
    });
    Some(Rule {
        condition,
        origin: Origin::Default,
        ..first
    })
}

/// Adds a look at each path of `<tocheck>`, and the rule that keeps a server without one of them from leading. Only a module that starts
/// is held up: the resource stays up until the module stops. These rules are the first, because the state names the first one that holds.
pub(super) fn wait_for_paths(needed: Vec<Needed>, watching: &mut Watching) {
    for (place, Needed { name, path }) in needed.into_iter().enumerate() {
        let resource = ResourceName {
            class: "tocheck".to_owned(),
            id: name,
        };
        let label = format!("tocheck_{}", resource.id);
        let rule = rule_when_down(label, &resource, Action::Wait, Duration::ZERO);
        let origin = Origin::Default;
        watching.rules.insert(place, Rule { origin, ..rule });
        watching.checkers.push(Checker {
            resource,
            when: When::Pre,
            probe: Probe::Path { path },
            interval: INTERVAL_OF_PATHS,
            timeout: TIMEOUT,
        });
    }
}

impl Gathering {
    /// Adds a checker that stands at `at`.
    pub(super) fn add(
        &mut self,
        at: Position,
        checker: Checker,
        rule: Option<Rule>,
    ) -> Result<(), ConfigError> {
        let name = &checker.resource;
        let mut known = self.entries.iter();
        if let Some(first) = known.find(|entry| entry.checker.resource == *name) {
            let problem = Problem::Duplicate {
                what: "resource",
                name: name.to_string(),
                first_line: first.at.line,
            };
            return Err(ConfigError { at, problem });
        }
        if self.entries.len() == CHECKERS_MAX {
            let limit = CHECKERS_MAX.to_string();
            let problem = Problem::Limit {
                what: "the number of checkers",
                limit,
            };
            return Err(ConfigError { at, problem });
        }
        self.entries.push(Entry { at, checker, rule });
        Ok(())
    }

    /// The checkers in the order of the file, and the rules that follow from them.
    fn finish(mut self) -> (Vec<Checker>, Vec<(Position, Rule)>) {
        self.entries.sort_by_key(|entry| entry.at);
        let (mut checkers, mut rules) = (Vec::new(), Vec::new());
        for entry in self.entries {
            checkers.push(entry.checker);
            rules.extend(entry.rule.map(|rule| (entry.at, rule)));
        }
        (checkers, rules)
    }
}

/// `LABEL: if (RESOURCE == down) then ACTION;`
pub(super) fn rule_when_down(
    label: String,
    resource: &ResourceName,
    action: Action,
    holds_for: Duration,
) -> Rule {
    let operand = Operand::Resource {
        is_remote: false,
        class: resource.class.clone(),
        which: Which::One(resource.id.clone()),
    };
    Rule {
        label,
        condition: Condition::Equal(operand, Operand::State(ResourceState::Down)),
        action,
        holds_for,
        origin: Origin::Checker,
    }
}

/// `CLASS.ID` with the ID of an attribute. It must be a word of the rule language, or no rule could name it.
pub(super) fn resource_name(
    class: &'static str,
    value: &Value,
) -> Result<ResourceName, ConfigError> {
    let id = &value.text;
    let is_id = !id.is_empty()
        && id.chars().count() <= ID_CHARACTERS_MAX
        && id.chars().all(is_word_character);
    if is_id {
        Ok(ResourceName {
            class: class.to_owned(),
            id: id.clone(),
        })
    } else {
        Err(value.wrong("a name of at most 64 letters, digits, _, -, ., + and @"))
    }
}

/// Characters of labels and of names of resources.
pub(super) fn is_word_character(character: char) -> bool {
    character.is_alphanumeric() || matches!(character, '_' | '-' | '.' | '+' | '@')
}

/// The name of a program in `bin/`.
pub(super) fn program_name(value: &Value) -> Result<String, ConfigError> {
    if is_program_name(&value.text) {
        Ok(value.text.clone())
    } else {
        Err(value.wrong("the name of a program in bin/"))
    }
}

/// True when a program of the package can have this name: a path below `bin/` that does not lead out of it.
#[must_use]
pub fn is_program_name(name: &str) -> bool {
    !name.starts_with('/')
        && !name.contains(char::is_control)
        && name
            .split('/')
            .all(|part| !part.is_empty() && part != "." && part != "..")
}
