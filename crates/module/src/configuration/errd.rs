//! `<errd>`: the processes and units of systemd that must run.

use super::gathering::{Gathering, program_name, resource_name, rule_when_down};
use super::reading::Reading;
use super::value::Value;
use super::watching::{Action, Checker, Probe, ProcessProbe, When};
use crate::error::ConfigError;
use crate::expression::compile_expression;
use crate::nearest::nearest;
use crate::xml::Element;
use std::time::Duration;

/// Time from one look to the next, when the file does not say.
const POLL_INTERVAL: Duration = Duration::from_secs(30);
/// A look at `/proc` takes no network, but a busy server may take long for it.
const LOOK_TIMEOUT: Duration = Duration::from_secs(30);
/// The kernel keeps so much of the name of a command.
const NAME_BYTES_MAX: usize = 15;
/// Most processes, and most looks, that an attribute may name.
const COUNT_MAX: u64 = 1_000_000;

const CLASSES: &[&str] = &["prim", "both", "pre", "second", "sec"];
const ACTIONS: &[&str] = &["restart", "stopstart", "stop", "noaction"];
/// Actions of checkers and rules that a process checker does not have. They are no names of handlers.
const OTHER_ACTIONS: &[&str] = &["wait", "swap"];

/// Attributes that describe processes, which a unit of systemd does not need.
const OF_PROCESSES: &[&str] = &["nameregex", "argregex", "atleast", "atmax", "start_after"];
const UNIT_IS_ASKED: &str =
    "systemd is asked whether the service is active, and systemctl start returns once it is";

/// Reads all `<proc>` of `<errd>`.
pub(super) fn read(
    element: &Element,
    reading: &mut Reading,
    gathering: &mut Gathering,
) -> Result<(), ConfigError> {
    reading.attributes(element, &["polltimer"])?;
    reading.children(element, &["proc"], &[])?;
    let interval = match reading.value(element, "polltimer")? {
        Some(value) => value.duration("s")?,
        None => POLL_INTERVAL,
    };
    for process in reading.all(element, "proc") {
        read_process(process, interval, reading, gathering)?;
    }
    Ok(())
}

fn read_process(
    element: &Element,
    interval: Duration,
    reading: &mut Reading,
    gathering: &mut Gathering,
) -> Result<(), ConfigError> {
    let others = ["name", "service", "class", "action", "restart_services"];
    let known: Vec<&'static str> = others.iter().chain(OF_PROCESSES).copied().collect();
    reading.attributes(element, &known)?;
    reading.childless(element)?;
    let name = reading.needed(element, "name")?;
    let resource = resource_name("proc", &name)?;
    let is_unit = match reading.value(element, "service")? {
        Some(service) => service.word(&["yes", "no"])? == "yes",
        None => false,
    };
    let probe = if is_unit {
        unit(element, &name, reading)?
    } else {
        Probe::Process(processes(element, &name, reading)?)
    };
    let class_name = reading.needed(element, "class")?;
    let when = class(&class_name, reading)?;
    if when.is_none() {
        let class = gathering.classes.entry(class_name.text).or_default();
        class.push(resource.clone());
    }
    let action = match reading.value(element, "action")? {
        Some(value) => action(&value)?,
        None => Some(Action::StopStart),
    };
    let may_name_services = is_unit && action == Some(Action::Restart);
    let action = services(element, may_name_services, reading)?
        .map(Action::RestartServices)
        .or(action);
    // No waiting: a process that has ended does not come back by itself.
    let rule = action.map(|action| {
        let label = format!("proc_{}", resource.id);
        rule_when_down(label, &resource, action, Duration::ZERO)
    });
    let checker = Checker {
        resource,
        when: when.unwrap_or(When::Pre),
        probe,
        interval,
        timeout: LOOK_TIMEOUT,
    };
    gathering.add(element.at, checker, rule)
}

/// The names in `restart_services`, in the order of their start.
fn services(
    element: &Element,
    has_effect: bool,
    reading: &mut Reading,
) -> Result<Option<Vec<String>>, ConfigError> {
    let Some(value) = reading.value(element, "restart_services")? else {
        return Ok(None);
    };
    if !has_effect {
        let because = "it needs service=\"yes\" and action=\"restart\"";
        reading.without_effect(element, "restart_services", because);
        return Ok(None);
    }
    let names = value
        .text
        .split(',')
        .map(str::trim)
        .filter(|name| !name.is_empty());
    let names: Vec<String> = names.map(str::to_owned).collect();
    Ok((!names.is_empty()).then_some(names))
}

fn unit(element: &Element, name: &Value, reading: &mut Reading) -> Result<Probe, ConfigError> {
    // Read all the same, so that a wrong value is told.
    counts(element, reading)?;
    for attribute in OF_PROCESSES {
        reading.without_effect(element, attribute, UNIT_IS_ASKED);
    }
    Ok(Probe::Unit {
        name: name.text.clone(),
    })
}

fn processes(
    element: &Element,
    name: &Value,
    reading: &mut Reading,
) -> Result<ProcessProbe, ConfigError> {
    let name_regex = expression(element, "nameregex", reading)?;
    let argument_regex = expression(element, "argregex", reading)?;
    let (at_least, at_most, looks_skipped) = counts(element, reading)?;
    let kept = kept_name(&name.text);
    if name_regex.is_none() && kept != name.text {
        let text = format!(
            "name of <proc> is longer than the {NAME_BYTES_MAX} characters that Linux keeps: it matches processes called \"{kept}\""
        );
        reading.notice(name.at, text);
    }
    Ok(ProcessProbe {
        name: kept.to_owned(),
        name_regex,
        argument_regex,
        at_least,
        at_most,
        looks_skipped,
    })
}

/// A regular expression. A wrong one matches nothing, so the application would be restarted for ever.
fn expression(
    element: &Element,
    name: &str,
    reading: &Reading,
) -> Result<Option<String>, ConfigError> {
    let value = reading.value(element, name)?;
    let Some(value) = value.filter(|value| !value.text.is_empty()) else {
        return Ok(None);
    };
    match compile_expression(&value.text) {
        Ok(_) => Ok(Some(value.text)),
        Err(why) => Err(value.wrong(format!("a POSIX extended regular expression ({why})"))),
    }
}

/// The name of a command as the kernel keeps it.
fn kept_name(name: &str) -> &str {
    let mut end = name.len().min(NAME_BYTES_MAX);
    while !name.is_char_boundary(end) {
        end -= 1;
    }
    &name[..end]
}

/// `atleast`, `atmax`, and the looks that `start_after` skips.
fn counts(element: &Element, reading: &Reading) -> Result<(u32, Option<u32>, u32), ConfigError> {
    let at_least = match reading.value(element, "atleast")? {
        Some(value) => count_or_ignored(&value)?.unwrap_or(0),
        None => 1,
    };
    let mut at_most = None;
    if let Some(value) = reading.value(element, "atmax")? {
        at_most = count_or_ignored(&value)?;
        if at_most.is_some_and(|most| most < at_least) {
            return Err(value.wrong(format!("at least as many as atleast, {at_least}")));
        }
    }
    let start_after = match reading.value(element, "start_after")? {
        Some(value) => small(value.number(0..=COUNT_MAX)?),
        None => 0,
    };
    Ok((at_least, at_most, start_after.saturating_sub(1)))
}

/// -1 is the word for "does not matter".
fn count_or_ignored(value: &Value) -> Result<Option<u32>, ConfigError> {
    if value.text == "-1" {
        return Ok(None);
    }
    let number = value.number(0..=COUNT_MAX);
    let number = number.map_err(|_| {
        value.wrong(format!(
            "an integer from 0 to {COUNT_MAX}, or -1 for any number"
        ))
    })?;
    Ok(Some(small(number)))
}

fn small(number: u64) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

/// `None`: a class of the module's own, which its scripts enable.
fn class(value: &Value, reading: &mut Reading) -> Result<Option<When>, ConfigError> {
    let (name, near) = (&value.text, nearest(&value.text, CLASSES));
    // Many short names are one letter away from the other classes.
    let is_built_in = near
        .is_some_and(|near| near.eq_ignore_ascii_case(name) || matches!(near, "prim" | "second"));
    if !is_built_in {
        if let Some(near) = near {
            let text = format!(
                "class=\"{name}\" of <proc> is a custom class, which is checked only after a script has enabled it; did you mean \"{near}\"?"
            );
            reading.notice(value.at, text);
        }
        return resource_name("proc", value).map(|_| None);
    }
    Ok(Some(match value.word(CLASSES)? {
        "prim" => When::Prim,
        "both" => When::Both,
        "pre" => When::Pre,
        "second" => When::Second,
        _sec => When::Sec,
    }))
}

/// `None`: nothing is done.
fn action(value: &Value) -> Result<Option<Action>, ConfigError> {
    if !ACTIONS.contains(&value.text.as_str()) && !is_slip(&value.text) {
        return Ok(Some(Action::Handler(program_name(value)?)));
    }
    Ok(match value.word(ACTIONS)? {
        "restart" => Some(Action::Restart),
        "stopstart" => Some(Action::StopStart),
        "stop" => Some(Action::Stop),
        _noaction => None,
    })
}

/// Whether a word that is no action is rather a misspelt one than the name of a handler.
fn is_slip(word: &str) -> bool {
    let is_near = nearest(word, ACTIONS).is_some_and(|near| near.len().abs_diff(word.len()) <= 1);
    let is_plain = word
        .chars()
        .all(|character| character.is_ascii_alphabetic());
    OTHER_ACTIONS.contains(&word) || is_plain && is_near
}

#[cfg(test)]
mod tests {
    use crate::Configuration;

    #[test]
    fn regression_a_class_near_a_short_word_gets_a_notice() {
        for class in ["svc", "rec", "bot"] {
            let text = format!(
                r#"<safe><service mode="mirror"><rfs><replicated dir="/data/app"/></rfs><user/>
                <errd><proc name="a" class="{class}"/></errd></service></safe>"#
            );
            let (configuration, notices) = Configuration::parse(&text).unwrap();
            assert!(configuration.watching.classes.contains_key(class));
            assert!(format!("{notices:?}").contains("a custom class"));
        }
    }
}
