//! `<farm>`, and the words that belong to one kind of module alone.

use super::heart::{Heart, Heartbeat};
use super::reading::Reading;
use super::service::Mode;
use super::watching::{Action, Watching, When};
use crate::error::{ConfigError, Problem};
use crate::xml::Element;
use std::time::Duration;

/// `pulse`, when the file does not say.
const PULSE: Duration = Duration::from_millis(100);
/// `slost_count`, when the file does not say.
const PULSES_MISSED: u64 = 10;

/// Reads `<farm>`, which is for a farm what `<heart>` is for a mirror.
pub(super) fn read(element: &Element, reading: &mut Reading) -> Result<Heart, ConfigError> {
    reading.attributes(element, &["port", "pulse", "mlost_count", "slost_count"])?;
    reading.children(element, &["lan"], &[])?;
    let number = |name, max| {
        let value = reading.value(element, name)?;
        value.map(|value| value.number(1..=max)).transpose()
    };
    number("port", 65535)?;
    number("mlost_count", 10_000)?;
    let missed = number("slost_count", 10_000)?;
    let pulse = reading.value(element, "pulse")?;
    let pulse = pulse.map(|pulse| pulse.duration("ms")).transpose()?;
    reading.without_effect(element, "port", "all traffic between servers uses one port");
    reading.without_effect(
        element,
        "mlost_count",
        "a farm has no master; a server counts as lost after pulse times slost_count",
    );
    let has_times = pulse.is_some() || missed.is_some();
    let missed = u32::try_from(missed.unwrap_or(PULSES_MISSED)).unwrap_or(u32::MAX);
    let lans = element.children.iter().map(|lan| read_lan(lan, reading));
    Ok(Heart {
        timeout: has_times.then(|| pulse.unwrap_or(PULSE).saturating_mul(missed)),
        has_times,
        heartbeats: lans.collect::<Result<_, _>>()?,
        ..Heart::default()
    })
}

fn read_lan(element: &Element, reading: &Reading) -> Result<Heartbeat, ConfigError> {
    reading.attributes(element, &["name"])?;
    reading.childless(element)?;
    let lan = reading.needed(element, "name")?.text;
    Ok(Heartbeat {
        ident: lan.clone(),
        lan,
        is_flow: false,
    })
}

/// Refuses the elements within `element` that a module of this mode cannot have.
pub(super) fn refuse_other_modes(element: &Element, mode: Mode) -> Result<(), ConfigError> {
    for child in &element.children {
        if let Some(instead) = alternative(&child.name, mode) {
            let problem = Problem::OtherMode {
                name: child.name.clone(),
                mode: mode.word(),
                instead,
            };
            return Err(problem.at(child.at));
        }
        refuse_other_modes(child, mode)?;
    }
    Ok(())
}

fn alternative(element: &str, mode: Mode) -> Option<&'static str> {
    Some(match (element, mode) {
        ("farm" | "loadbalancing_list", Mode::Mirror) | ("farm" | "vip", Mode::Light) => {
            "remove it, or write mode=\"farm\""
        }
        ("virtual_interface", Mode::Mirror) => "write <real_interface>",
        ("real_interface", Mode::Farm) => "write <virtual_interface type=\"vmac_directed\">",
        ("heart", Mode::Farm) => "write <farm> with a <lan> for each network",
        ("systemd" | "match", Mode::Light)
        | ("guest" | "compose" | "system", Mode::Farm | Mode::Light) => {
            "remove it, or write mode=\"mirror\""
        }
        ("heart", Mode::Light) => "remove it",
        ("rfs", Mode::Farm | Mode::Light) => {
            "put the files into a mirror module, which may run on the same servers"
        }
        _belongs => return None,
    })
}

/// Gives a notice for each word of a farm or light module that speaks of a primary or a secondary.
pub(super) fn note_words_of_mirrors(service: &Element, watching: &Watching, reading: &mut Reading) {
    const BECAUSE: &str = "only a mirror module has a primary and a secondary";
    reading.without_effect(service, "failover", BECAUSE);
    reading.without_effect(service, "defaultprim", BECAUSE);
    reading.without_effect(service, "exclusive", BECAUSE);
    for checker in &watching.checkers {
        if matches!(checker.when, When::Second | When::Sec) {
            reading.notice(
                service.at,
                format!(
                    "the checker of {} never runs: {BECAUSE}; write \"both\"",
                    checker.resource
                ),
            );
        }
    }
    for rule in &watching.rules {
        if rule.action == Action::Swap || rule.condition.names_remote() {
            reading.notice(
                service.at,
                format!(
                    "swap() and remote resources have no effect in the rule {}: {BECAUSE}",
                    rule.label
                ),
            );
        }
    }
}
