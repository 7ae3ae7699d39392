//! `<failover>`: the rules that turn the results of checkers into actions.

mod lexer;
mod lua;
mod parser;

use super::built_in::BuiltIn;
use super::reading::Reading;
use super::watching::{
    Action, Checker, Condition, Operand, Origin, Probe, ResourceName, ResourceState, Rule, Which,
};
use crate::error::{ConfigError, Problem, RuleProblem};
use crate::nearest::nearest;
use crate::position::Position;
use crate::xml::Element;
use parser::Written;
use std::time::Duration;

/// A condition must hold so long before its rule acts, when the file does not say.
const HANDLE_TIME: Duration = Duration::from_secs(15);
/// `period`, when the file does not say.
const PERIOD: Duration = Duration::from_secs(5);
/// A look at processes or units takes less than this time.
const PROCESS_LOOK: Duration = Duration::from_secs(1);

const CLASSES: &[&str] = &[
    "tcp",
    "ping",
    "intf",
    "ip",
    "custom",
    "module",
    "splitbrain",
    "proc",
    "test",
    "connections",
    "mount",
    "heartbeat",
    "rfs",
    "state",
    "usersetting",
];
/// Programs set resources of this class by name, so one may exist without a checker.
const SET_BY_PROGRAMS: &str = "custom";
/// Belongs to every split-brain checker, beside the resource with its name.
const UP_TO_DATE: &str = "uptodate";

/// What every module does when a resource of a class is down. An address that another machine has, too, is no reason to act: on the other
/// server it would have the same owner.
const DEFAULTS: &[(&str, &str, Action)] = &[
    ("module_failure", "module", Action::Wait),
    ("interface_failure", "intf", Action::Wait),
    ("splitbrain_failure", "splitbrain", Action::Wait),
];

/// `<failover>`, before the checkers are known.
pub(super) struct Failover {
    /// A condition must hold so long before its rule acts.
    pub(super) handle_time: Duration,
    pub(super) period: Duration,
    pub(super) has_defaults: bool,
    written: Vec<Written>,
    /// The place of `<failover>`, if there is one.
    at: Position,
}

impl Failover {
    /// `element` is `None` when the module has no `<failover>`.
    pub(super) fn read(
        element: Option<&Element>,
        reading: &mut Reading,
    ) -> Result<Failover, ConfigError> {
        let Some(element) = element else {
            return Ok(Failover {
                handle_time: HANDLE_TIME,
                period: PERIOD,
                has_defaults: true,
                written: Vec::new(),
                at: Position { line: 1, column: 1 },
            });
        };
        reading.attributes(element, &["extends", "period", "handle_time"])?;
        reading.elements(element, &[], &[])?;
        let has_defaults = match reading.value(element, "extends")? {
            Some(value) => value.word(&["yes", "no"])? == "yes",
            None => true,
        };
        let (period, handle_time) = read_times(element, reading)?;
        if let Some(problem) = lua::refused(&element.texts) {
            return Err(problem);
        }
        let written = parser::rules(&element.texts)?;
        refuse_twins(&written)?;
        Ok(Failover {
            handle_time,
            period,
            has_defaults,
            written,
            at: element.at,
        })
    }

    /// All rules in the order in which they are tried. A written rule replaces the one with its label among `generated` and the
    /// default ones.
    pub(super) fn rules(
        self,
        generated: Vec<(Position, Rule)>,
        checkers: &[Checker],
        built_in: &BuiltIn,
        mounts: &[ResourceName],
        reading: &mut Reading,
    ) -> Result<Vec<Rule>, ConfigError> {
        let of_checkers = checkers.iter().map(|checker| &checker.resource);
        let known: Vec<&ResourceName> = of_checkers.chain(built_in.names()).chain(mounts).collect();
        for rule in &self.written {
            for (operand, at) in &rule.resources {
                check_resource(operand, *at, &known, reading)?;
            }
        }
        let mut defaults = Vec::new();
        if self.has_defaults {
            defaults = default_rules(checkers, self.handle_time);
        }
        let written = self.written.into_iter().map(|written| {
            let rule = Rule {
                label: written.label,
                condition: written.condition,
                action: written.action,
                holds_for: self.handle_time,
                origin: Origin::Written,
            };
            (written.at, rule)
        });
        let mut rules: Vec<(Position, Rule)> = written.collect();
        let defaults = defaults.into_iter().map(|rule| (self.at, rule));
        for (at, rule) in generated.into_iter().chain(defaults) {
            if rules.iter().all(|(_, known)| known.label != rule.label) {
                rules.push((at, rule));
            }
        }
        let steadied = |(at, rule)| steady(rule, at, checkers, reading);
        Ok(rules.into_iter().map(steadied).collect())
    }
}

/// Makes a rule wait for a second look at the resources that it names, because one look may fail by chance.
fn steady(mut rule: Rule, at: Position, checkers: &[Checker], reading: &mut Reading) -> Rule {
    // A process that has ended does not come back by itself.
    let is_of_process = rule.origin == Origin::Checker && rule.holds_for.is_zero();
    let named = checkers
        .iter()
        .filter(|checker| names(&rule.condition, &checker.resource));
    let slowest = named
        .filter_map(|checker| Some((two_looks(checker)?, checker)))
        .max_by_key(|(time, _)| *time);
    if let Some((least, checker)) =
        slowest.filter(|(least, _)| *least > rule.holds_for && !is_of_process)
    {
        let text = format!(
            "the rule {} acts after {} ms instead of {} ms, because {} is checked every {} ms, and a single failure may be transient",
            rule.label,
            least.as_millis(),
            rule.holds_for.as_millis(),
            checker.resource,
            checker.interval.as_millis(),
        );
        // `protect` makes those slow on purpose.
        if !checker.is_optional() {
            reading.notice(at, text);
        }
        rule.holds_for = least;
    }
    rule
}

/// The time in which a second look has surely ended. Programs judge for themselves, and modules are asked once a second.
fn two_looks(checker: &Checker) -> Option<Duration> {
    let look = match &checker.probe {
        // A path that is missing at the start holds up nothing that runs.
        Probe::Custom { .. } | Probe::Module { .. } | Probe::Path { .. } | Probe::Mount { .. } => {
            return None;
        }
        // A look at the processes of this machine takes far less than its limit.
        Probe::Process(_) | Probe::Unit { .. } => PROCESS_LOOK,
        Probe::Tcp { .. }
        | Probe::Test(_)
        | Probe::Ping { .. }
        | Probe::Interface { .. }
        | Probe::Address { .. }
        | Probe::OwnAddress { .. }
        | Probe::Connections { .. }
        | Probe::SplitBrain { .. } => checker.timeout,
    };
    Some(checker.interval.saturating_add(look))
}

/// True when the condition names the resource, alone or with its class.
fn names(condition: &Condition, resource: &ResourceName) -> bool {
    let is_meant = |side: &Operand| match side {
        Operand::State(_) => false,
        Operand::Resource { class, which, .. } => {
            let is_one = match which {
                Which::One(id) => *id == resource.id,
                Which::Any | Which::All => true,
            };
            *class == resource.class && is_one
        }
    };
    match condition {
        Condition::Equal(left, right) | Condition::Different(left, right) => {
            is_meant(left) || is_meant(right)
        }
        Condition::Not(inner) => names(inner, resource),
        Condition::And(left, right) | Condition::Or(left, right) => {
            names(left, resource) || names(right, resource)
        }
    }
}

/// `period`, and `handle_time`, which must be a multiple of it.
fn read_times(element: &Element, reading: &Reading) -> Result<(Duration, Duration), ConfigError> {
    let period = reading.value(element, "period")?;
    let handle_time = reading.value(element, "handle_time")?;
    let time = |value: &Option<super::value::Value>, default| match value {
        Some(value) => value.duration("ms"),
        None => Ok(default),
    };
    let (every, held) = (time(&period, PERIOD)?, time(&handle_time, HANDLE_TIME)?);
    if held.as_micros() % every.as_micros() != 0 {
        let expected = match &handle_time {
            Some(_) => format!("a multiple of the period, {} ms", every.as_millis()),
            None => format!("a divisor of the handle_time, {} ms", held.as_millis()),
        };
        if let Some(value) = handle_time.or(period) {
            return Err(value.wrong(expected));
        }
    }
    Ok((every, held))
}

fn refuse_twins(written: &[Written]) -> Result<(), ConfigError> {
    for (index, rule) in written.iter().enumerate() {
        let mut before = written[..index].iter();
        if let Some(first) = before.find(|other| other.label == rule.label) {
            let problem = Problem::Duplicate {
                what: "rule",
                name: rule.label.clone(),
                first_line: first.at.line,
            };
            return Err(problem.at(rule.at));
        }
    }
    Ok(())
}

/// The default rules whose class has a checker.
fn default_rules(checkers: &[Checker], holds_for: Duration) -> Vec<Rule> {
    let has = |class: &str| {
        checkers
            .iter()
            .any(|checker| checker.resource.class == class)
    };
    let defaults = DEFAULTS.iter().filter(|(_, class, _)| has(class));
    let rules = defaults.map(|(label, class, action)| {
        let which = match *class {
            "splitbrain" => Which::One(UP_TO_DATE.to_owned()),
            _ => Which::Any,
        };
        let resource = Operand::Resource {
            is_remote: false,
            class: (*class).to_owned(),
            which,
        };
        Rule {
            label: (*label).to_owned(),
            condition: Condition::Equal(resource, Operand::State(ResourceState::Down)),
            action: action.clone(),
            holds_for,
            origin: Origin::Default,
        }
    });
    rules.collect()
}

/// Refuses a resource that will never have a state.
fn check_resource(
    operand: &Operand,
    at: Position,
    known: &[&ResourceName],
    reading: &mut Reading,
) -> Result<(), ConfigError> {
    let Operand::Resource { class, which, .. } = operand else {
        return Ok(());
    };
    if !CLASSES.contains(&class.as_str()) {
        let word = class.clone();
        return Err(parser::unknown_word(
            "class of resources",
            word,
            CLASSES,
            at,
        ));
    }
    let mut of_class = known.iter().filter(|each| each.class == *class);
    let exists = class == SET_BY_PROGRAMS
        || match which {
            Which::One(id) => {
                of_class.any(|each| each.id == *id || class == "splitbrain" && id == UP_TO_DATE)
            }
            Which::Any | Which::All => of_class.next().is_some(),
        };
    match which {
        Which::One(id) if !exists => {
            let (class, id) = (class.clone(), id.clone());
            Err(no_resource(&ResourceName { class, id }, at, known))
        }
        // Rules that are copied from module to module name classes that not every module has.
        Which::Any | Which::All if !exists => {
            let text =
                format!("{operand} is never true: this module has no checker of the class {class}");
            reading.notice(at, text);
            Ok(())
        }
        Which::One(_) | Which::Any | Which::All => Ok(()),
    }
}

fn no_resource(name: &ResourceName, at: Position, known: &[&ResourceName]) -> ConfigError {
    let is_built_in = |name: &ResourceName| BuiltIn::CLASSES.contains(&name.class.as_str());
    let alike = known
        .iter()
        .filter(|each| each.class == name.class || !is_built_in(each));
    let known: Vec<String> = alike.map(ToString::to_string).collect();
    let words: Vec<&str> = known.iter().map(String::as_str).collect();
    let name = name.to_string();
    let problem = Problem::Rule(RuleProblem::NoResource {
        nearest: nearest(&name, &words).map(str::to_owned),
        name,
        known,
    });
    ConfigError { at, problem }
}

#[cfg(test)]
mod tests;
