//! `checktime` and `checkintv`: the replicated directories of a primary must answer.

use crate::configuration::gathering::rule_when_down;
use crate::configuration::reading::Reading;
use crate::configuration::watching::{Action, Checker, Probe, ResourceName, Watching, When};
use crate::error::ConfigError;
use crate::xml::Element;
use std::path::PathBuf;
use std::time::Duration;

pub(super) const ATTRIBUTES: [&str; 2] = ["checktime", "checkintv"];

const TIMEOUT: Duration = Duration::from_secs(220);
const INTERVAL: Duration = Duration::from_secs(120);

/// The resources that [`read`] will add. Rules may name them, and are read before `<rfs>`.
pub(in crate::configuration) fn resources(
    service: &Element,
    reading: &Reading,
) -> Vec<ResourceName> {
    let is_checked = |rfs: &&Element| {
        ATTRIBUTES
            .iter()
            .any(|name| rfs.attributes.iter().any(|each| each.name == *name))
    };
    let checked = reading.all(service, "rfs").into_iter().find(is_checked);
    let count = checked.map_or(0, |rfs| reading.all(rfs, "replicated").len());
    (1..=count).map(resource).collect()
}

fn resource(number: usize) -> ResourceName {
    ResourceName {
        class: "mount".to_owned(),
        id: number.to_string(),
    }
}

/// Adds a checker and a rule for each directory, if `<rfs>` has one of the two words. A written rule replaces the one with its label.
pub(in crate::configuration) fn read(
    rfs: &Element,
    directories: &[PathBuf],
    reading: &Reading,
    watching: &mut Watching,
) -> Result<(), ConfigError> {
    let time = |name, unit| {
        reading
            .value(rfs, name)?
            .map(|value| value.duration(unit))
            .transpose()
    };
    let (timeout, interval) = (time("checktime", "ms")?, time("checkintv", "s")?);
    if timeout.or(interval).is_none() {
        return Ok(());
    }
    for (number, path) in (1..).zip(directories) {
        let (resource, label) = (resource(number), format!("mount_{number}"));
        if watching.rules.iter().all(|rule| rule.label != label) {
            let rule = rule_when_down(label, &resource, Action::StopStart, Duration::ZERO);
            watching.rules.push(rule);
        }
        watching.checkers.push(Checker {
            resource,
            when: When::Prim,
            probe: Probe::Mount { path: path.clone() },
            interval: interval.unwrap_or(INTERVAL),
            timeout: timeout.unwrap_or(TIMEOUT),
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::{Action, Configuration};

    #[test]
    fn regression_a_rule_may_name_a_checked_directory() {
        let read = |words: &str, number: u8| {
            Configuration::parse(&format!(
                r#"<safe><service mode="mirror"><rfs {words}><replicated dir="/srv/a"/></rfs>
                <failover>mount_1: if (mount.{number} == down) then stop();</failover></service></safe>"#
            ))
        };
        let rules = read("checkintv='5'", 1).unwrap().0.watching.rules;
        let actions: Vec<_> = rules.into_iter().map(|rule| rule.action).collect();
        assert_eq!(actions, [Action::Stop]);
        assert!(read("checkintv='5'", 2).is_err() && read("", 1).is_err());
    }
}
