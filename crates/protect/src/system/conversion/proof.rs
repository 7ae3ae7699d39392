//! Proves that a converted system runs what its server ran.

use std::path::Path;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::{Conversion, POLL_INTERVAL, PORTS_MAX, Stage};
use crate::error::{Error, Result};
use crate::profile::Profile;
use crate::system::System;
use crate::system::containers::Engines;
use crate::system::firewall::{self, Duty};
use crate::system::health::State;
use crate::system::programs::Daemons;
use crate::system::runtime::{self, Inside, Life};
use crate::system::services::{self, Services};
use crate::{processes, tree};

const PROOF_DEADLINE: Duration = Duration::from_secs(180);
/// A unit that has kept failing for this long has been restarted three times.
const FAILURE_MAX: Duration = Duration::from_secs(45);
/// Each restart hides a failure for a moment. Only this long without one is a recovery.
const RECOVERY_MIN: Duration = Duration::from_secs(15);
/// A service that crashes soon after its start must not pass the proof.
const STABLE_MIN: Duration = Duration::from_secs(5);

/// Waits until the units and ports of the former server are back inside. Does nothing for a system that has passed this.
#[derive(Serialize, Deserialize)]
pub struct ProveSystem(pub System);

impl ProveSystem {
    pub(crate) fn run(self, _: &Path) -> Result<()> {
        let system = &self.0;
        let conversion = Conversion::read(&system.settings.directory)?;
        let Some(mut conversion) =
            conversion.filter(|conversion| conversion.stage == Stage::Committed)
        else {
            return Ok(());
        };
        let (began, mut failures) = (Instant::now(), Failures::default());
        let (mut starts, mut engines) = (Vec::new(), Engines::default());
        loop {
            let lack = |text: &str, has_failure| Finding {
                lacks: vec![text.to_owned()],
                has_failure,
                ..Finding::default()
            };
            let mut finding = match system.life()? {
                Life::Running(_) => system
                    .compare(&conversion, &mut engines)
                    .unwrap_or_else(|error| lack(&error.why, false)),
                Life::Changing => lack("it keeps rebooting", false),
                Life::PoweredOff | Life::Dead => lack("it does not boot", true),
            };
            if finding.lacks.is_empty() {
                let Some((unit, _)) = finding.starts.iter().find(|start| !starts.contains(*start))
                else {
                    return conversion.advance(Stage::Proven);
                };
                finding.lacks.push(format!("{unit} keeps restarting"));
                let is_first = starts.is_empty();
                starts = finding.starts;
                std::thread::sleep(STABLE_MIN);
                if is_first {
                    continue;
                }
            }
            let is_hopeless = finding.has_failure && failures.add(began.elapsed()) > FAILURE_MAX;
            if is_hopeless || began.elapsed() > PROOF_DEADLINE {
                // The undo must not run them again.
                conversion
                    .dependents
                    .retain(|name| !finding.finished.contains(name));
                conversion.advance(Stage::Committed)?;
                let journal = conversion.files.inside("/var/log/journal".as_ref());
                // A volatile journal ends with the container. The host has logged its console.
                let (option, source) = match tree::children(&journal).is_empty() {
                    true => ("-u", system.unit()),
                    false => ("--directory", journal.to_string_lossy().into_owned()),
                };
                let log = module::shell_words(&["journalctl", "-e", option, &source]);
                return Err(Error::new(
                    format!("in the container, {}", finding.lacks.join("; ")),
                    format!("{log}    # --without UNIT leaves a unit with the host"),
                ));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

/// The times of the first and the last failure since a recovery.
#[derive(Default)]
struct Failures(Option<(Duration, Duration)>);

impl Failures {
    /// Returns how long the failures have lasted.
    fn add(&mut self, now: Duration) -> Duration {
        let recent = self.0.filter(|(_, last)| now - *last < RECOVERY_MIN);
        let first = recent.map_or(now, |(first, _)| first);
        self.0 = Some((first, now));
        now - first
    }
}

/// How a system compares with its former server.
#[derive(Default)]
struct Finding {
    /// What has not come back yet.
    lacks: Vec<String>,
    /// Whether that is unlikely to change.
    has_failure: bool,
    /// Each expected unit and container, with a text that is different for each start.
    starts: Vec<(String, String)>,
    /// The containers that were jobs, and have succeeded.
    finished: Vec<String>,
}

impl System {
    /// How its ports respond. The calling thread stays in its network.
    pub(crate) fn profile(&self) -> Result<Profile> {
        runtime::join_network(&self.module)?;
        Ok(Profile::of_ports(
            &processes::within(&self.unit()),
            None,
            PORTS_MAX,
        ))
    }

    fn compare(&self, conversion: &Conversion, engines: &mut Engines) -> Result<Finding> {
        let (inside, record) = (Inside::of(&self.module)?, conversion.record());
        let services = Services::list(&inside, &record)?;
        let mut all = processes::within(&self.unit());
        let occupancy = services.name_processes(&inside.root(), &mut all);
        let (containers, outcome) = engines.observe(
            &inside,
            (&services, &all),
            &record,
            conversion.copied_unix_s,
        );
        let daemons = Daemons::find(&services.units, &all, &occupancy);
        let mut finding = Finding::default();
        for (name, expected) in record.clone() {
            let (lack, has_failure, start) =
                match (services.units.get(&name), containers.get(&name)) {
                    (Some(unit), _) if services::is_cyclic(&inside, &name, unit) => continue,
                    (Some(unit), _) => {
                        // A job that has nothing to do in a container is no loss.
                        let is_back =
                            unit.is_active() || unit.was_skipped() && unit.get("Type") == "oneshot";
                        let has_failure = !["", "success"].contains(&unit.get("Result"));
                        let is_vacant = expected.is_daemon && !occupancy.possible.contains(&name);
                        let lost = daemons.lost(&name, &record).join(", ");
                        let lack = match is_back {
                            true if is_vacant => Some("has no process".to_owned()),
                            true => (!lost.is_empty())
                                .then(|| format!("lacks its process {}", lost.escape_debug())),
                            false => Some(format!("is {}", unit.state())),
                        };
                        (lack, has_failure, unit.get("InvocationID"))
                    }
                    // One that has ended has finished its job. If it was a server, its ports are missing.
                    (None, Some(seen)) if seen.state == State::Ended || seen.is_cyclic => {
                        let is_finished = seen.state == State::Ended && seen.is_left_failed;
                        finding.finished.extend(is_finished.then_some(name));
                        continue;
                    }
                    (None, Some(seen)) => {
                        let lack = (seen.state != State::Active).then(|| "does not run".to_owned());
                        (lack, seen.state == State::Failed, seen.invocation.as_str())
                    }
                    (None, None) => (Some("is missing".to_owned()), false, ""),
                };
            finding.has_failure |= lack.is_some() && has_failure;
            finding
                .lacks
                .extend(lack.map(|lack| format!("{name} {lack}")));
            finding.starts.push((name, start.to_owned()));
        }
        if !finding.lacks.is_empty() {
            finding.lacks.extend(outcome.err().map(|error| error.why));
        }
        if finding.lacks.is_empty() {
            finding.lacks = conversion.profile.differences(&self.profile()?);
        }
        if finding.lacks.is_empty() {
            finding.lacks.extend(
                conversion
                    .firewall
                    .difference(&firewall::duties()?)
                    .map(Duty::describe_loss),
            );
            finding.has_failure = !finding.lacks.is_empty();
        }
        Ok(finding)
    }
}

#[test]
fn regression_a_restart_does_not_prolong_the_wait_for_a_failing_service() {
    let mut failures = Failures::default();
    let lengths = [2, 9, 23, 38, 40].map(|second| failures.add(Duration::from_secs(second)));
    assert_eq!(lengths, [0, 7, 21, 0, 2].map(Duration::from_secs));
}
