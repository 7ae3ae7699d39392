//! Looks inside a running system, and restarts its failed services.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use store::StateFile;

use super::health::{self, History, Problem, Record, Seen, State};
use super::runtime::{self, Life};
use super::{System, network, units};
use crate::compose::observation::StackState;
use crate::compose::verdict::Verdict;
use crate::databases::Database;
use crate::error::{Context as _, Error, Result};
use crate::processes::{self, Process};
use crate::systemd::Unit;
use crate::{databases, listeners, profile};

/// In the replicated directory of the root.
const RECORD: &str = "units.json";
/// A boot, a shutdown or an upgrade of systemd explains no response for this long.
const UNRESPONSIVE_MAX: Duration = Duration::from_secs(180);
const PROBE_INTERVAL: Duration = Duration::from_secs(30);
/// A server may listen long before it responds, and some penalize frequent probes.
const FIRST_PROBES_MAX: u32 = 4;
const PROBES_MAX: usize = 64;

/// One look at a system that this server serves.
#[derive(Serialize, Deserialize)]
pub struct ObserveSystem {
    /// The system.
    pub system: System,
    /// From the last look since the module was started.
    pub memory: Memory,
    /// Whether it may restart units, and may ask for a restart of the system.
    pub may_repair: bool,
}

/// What one look passes on to the next. Times are those of `CLOCK_MONOTONIC`.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Memory {
    boot: String,
    /// When the first look saw that boot.
    booted_at: Duration,
    unresponsive_since: Option<Duration>,
    histories: BTreeMap<String, History>,
    probes: BTreeMap<u16, Probe>,
}

/// The result of [`ObserveSystem`].
#[derive(Serialize, Deserialize)]
pub struct Observed {
    /// Its `parts` are the kernel modules that the system uses.
    pub state: StackState,
    /// For the next look.
    pub memory: Memory,
    /// The units that it has restarted.
    pub restarted: Vec<String>,
}

/// The requests to one TCP port.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Probe {
    count: u32,
    at: Duration,
    has_responded: bool,
    silent_since: Option<Duration>,
}

fn record_path(system: &System) -> PathBuf {
    system.settings.directory.join(RECORD)
}

pub(super) fn store(system: &System, record: &Record) -> Result<()> {
    let path = record_path(system);
    StateFile::new(&path).write_json(record).at("write", &path)
}

impl ObserveSystem {
    pub(crate) fn run(mut self, _: &Path) -> Result<Observed> {
        let now = Duration::try_from(clock_gettime(ClockId::Monotonic)).unwrap_or_default();
        let (mut ports, mut restarted) = (Vec::new(), Vec::new());
        let restart = format!("skcli module restart {}", self.system.module);
        let verdict = match self.system.life()? {
            Life::Running(boot) => {
                if std::mem::replace(&mut self.memory.boot, boot) != self.memory.boot {
                    health::on_reboot(&mut self.memory.histories);
                    self.memory.booted_at = now;
                    (self.memory.unresponsive_since, self.memory.probes) = (None, BTreeMap::new());
                }
                self.look_inside(now, &mut ports, &mut restarted)?
            }
            Life::Changing => Verdict::Starting("the system".to_owned()),
            Life::PoweredOff => Verdict::Halted(Error::new("it was powered off", restart)),
            Life::Dead => {
                let log = format!("journalctl -e -u {}", self.system.unit());
                Verdict::Failed(Error::new("the system has crashed", log), true)
            }
        };
        let state = StackState {
            verdict,
            ports,
            parts: runtime::kernel_modules(&self.system.root()),
            substitutes: Vec::new(),
        };
        Ok(Observed {
            state,
            memory: self.memory,
            restarted,
        })
    }

    fn look_inside(
        &mut self,
        now: Duration,
        ports: &mut Vec<SocketAddr>,
        restarted: &mut Vec<String>,
    ) -> Result<Verdict> {
        let path = record_path(&self.system);
        let stored: Record = StateFile::new(&path)
            .read_json()
            .at("read", &path)?
            .unwrap_or_default();
        let units = match self.list_units(&stored) {
            Ok(units) => units,
            Err((why, is_hung)) => return Ok(self.judge_silence(why, is_hung, now)),
        };
        runtime::join_network(&self.system.module)?;
        if !network::is_connected(self.system.settings.address)? {
            return Ok(self.judge_disconnection(now));
        }
        self.memory.unresponsive_since = None;
        let all = processes::within(&self.system.unit());
        let address = IpAddr::from(self.system.settings.address);
        let open = processes::listeners(&all)
            .into_iter()
            .filter(|(bound, is_tcp)| {
                *is_tcp && (bound.ip().is_unspecified() || bound.ip() == address)
            });
        *ports = Vec::from_iter(BTreeSet::from_iter(
            open.map(|(bound, _)| SocketAddr::new(address, bound.port())),
        ));
        self.probe(&all, now);
        let seen = BTreeMap::from_iter(
            units
                .iter()
                .map(|unit| (unit.id().to_owned(), self.describe(unit, &all, now))),
        );
        let mut record = stored.clone();
        let judgement = health::judge(
            &mut record,
            &mut self.memory.histories,
            &seen,
            self.may_repair,
            now,
        );
        if !judgement.repairs.is_empty() {
            for verb in [&["reset-failed"][..], &["restart", "--no-block"]] {
                // One that does not start is reported at the next look.
                let _ = runtime::enter(&self.system.module)?
                    .arg("systemctl")
                    .args(verb)
                    .arg("--")
                    .args(&judgement.repairs)
                    .run();
            }
            let ports = judgement.repairs.iter().flat_map(|name| &seen[name].ports);
            ports.for_each(|port| {
                _ = self
                    .memory
                    .probes
                    .entry(*port)
                    .and_modify(|probe| probe.silent_since = None)
            });
        }
        if record != stored {
            store(&self.system, &record)?;
        }
        *restarted = judgement.repairs;
        Ok(self.verdict(&judgement.problems, record.len()))
    }

    /// The units that are active, failed or recorded. An error says whether systemd hangs.
    fn list_units(&self, record: &Record) -> std::result::Result<Vec<Unit>, (String, bool)> {
        let show = |arguments: &[&str]| {
            let systemctl =
                runtime::enter(&self.system.module).map_err(|error| (error.why, false))?;
            let shown = units::show(systemctl.arg("systemctl"), arguments);
            shown.map_err(|error| {
                (
                    error.to_string(),
                    matches!(error, program::Error::TimedOut(..)),
                )
            })
        };
        let mut units = show(&[
            "--state=active,failed",
            "*.service",
            "*.socket",
            "*.timer",
            "*.path",
            "*.mount",
        ])?;
        units.retain(units::is_tracked);
        let others = record
            .keys()
            .map(String::as_str)
            .filter(|name| !units.iter().any(|unit| unit.id() == *name));
        let others = Vec::from_iter(["--"].into_iter().chain(others));
        if others.len() > 1 {
            units.extend(show(&others)?);
            // A shutdown stops units too. It is checked afterwards, because it may have begun during the query.
            if self.system.state().map_err(|error| (error.why, false))? == "stopping" {
                return Err(("it does not finish shutting down".to_owned(), false));
            }
        }
        Ok(units)
    }

    fn judge_silence(&mut self, why: String, is_hung: bool, now: Duration) -> Verdict {
        let since = *self.memory.unresponsive_since.get_or_insert(now);
        let next = format!("journalctl -e -u {}", self.system.unit());
        match now - since >= UNRESPONSIVE_MAX {
            false => Verdict::Starting("systemd".to_owned()),
            true if is_hung => Verdict::Failed(
                Error::new("its systemd does not respond", next),
                self.may_repair,
            ),
            true => Verdict::Broken(Error::new(why, next)),
        }
    }

    /// An administrator may be working on its network, so the restart that repairs it waits.
    fn judge_disconnection(&mut self, now: Duration) -> Verdict {
        let since = *self.memory.unresponsive_since.get_or_insert(now);
        let module::System {
            interface, address, ..
        } = &self.system.settings;
        let error = Error::new(
            format!("{interface} is down inside, or has lost the address {address}"),
            format!("skcli module restart {}", self.system.module),
        );
        match now - since >= UNRESPONSIVE_MAX {
            true => Verdict::Failed(error, self.may_repair),
            false => Verdict::Broken(error),
        }
    }

    /// Sends a request to each port that is due.
    fn probe(&mut self, all: &[Process], now: Duration) {
        let mut open = BTreeMap::new();
        // A database may share its socket with another process, and comes last so that it gets its own request.
        for database in [None].into_iter().chain(databases::KNOWN.iter().map(Some)) {
            let protocol = |known: Option<&Database>| known.map(|known| known.protocol);
            let own = all
                .iter()
                .filter(|process| protocol(databases::of(process)) == protocol(database));
            for (bound, _) in processes::listeners(own)
                .into_iter()
                .filter(|(_, is_tcp)| *is_tcp)
            {
                open.insert(bound.port(), (listeners::reachable(bound), database));
            }
        }
        // MySQL blocks any other address from which logins are abandoned.
        open.retain(|_, (address, database)| database.is_none() || address.ip().is_loopback());
        let probes = &mut self.memory.probes;
        probes.retain(|port, probe| open.contains_key(port) || probe.has_responded);
        open.keys()
            .take(PROBES_MAX)
            .for_each(|port| _ = probes.entry(*port).or_default());
        std::thread::scope(|scope| {
            for (port, probe) in probes.iter_mut() {
                let is_due = probe.count == 0
                    || now - probe.at >= PROBE_INTERVAL
                        && (probe.has_responded || probe.count < FIRST_PROBES_MAX);
                let Some(&(address, database)) = open.get(port).filter(|_| is_due) else {
                    continue;
                };
                scope.spawn(move || {
                    (probe.count, probe.at) = (probe.count.saturating_add(1), now);
                    let is_silent = || match database {
                        Some(database) => database.is_silent(address),
                        None => profile::is_silent(address),
                    };
                    if probe.has_responded {
                        probe.silent_since = is_silent().then(|| probe.silent_since.unwrap_or(now));
                    } else if database.is_some() {
                        probe.has_responded = !is_silent();
                    } else {
                        probe.has_responded = profile::probe_protocol(address).is_some();
                    }
                });
            }
        });
    }

    fn describe(&self, unit: &Unit, all: &[Process], now: Duration) -> Seen {
        let own = Vec::from_iter(all.iter().filter(|process| process.unit == unit.id()));
        let listeners = if own.is_empty() {
            BTreeSet::new()
        } else {
            processes::listeners(own)
        };
        let ports = BTreeSet::from_iter(listeners.iter().map(|(bound, _)| bound.port()));
        let probed = self
            .memory
            .probes
            .iter()
            .filter(|(port, probe)| probe.has_responded && ports.contains(port));
        let silences = probed.map(|(port, probe)| (*port, now - probe.silent_since.unwrap_or(now)));
        Seen {
            state: match unit.state() {
                _ if unit.is_active() => State::Active,
                _ if !unit.is_loaded() => State::Gone,
                _ if unit.number("Job") > 0 => State::Changing,
                "failed" if units::has_failed_to_stop(unit) => State::Stopped,
                "failed" => State::Failed,
                "inactive" if unit.was_skipped() => State::Gone,
                "inactive" => State::Stopped,
                _ => State::Changing,
            },
            has_run: unit.get("Type") != "oneshot"
                && Duration::from_micros(unit.number("ActiveEnterTimestampMonotonic"))
                    > self.memory.booted_at,
            invocation: unit.get("InvocationID").to_owned(),
            silences: silences.collect(),
            ports,
        }
    }

    fn verdict(&self, problems: &[(String, Problem)], count: usize) -> Verdict {
        let list = |ports: &[u16]| Vec::from_iter(ports.iter().map(u16::to_string)).join(", ");
        let describe = |(unit, problem): &(String, Problem)| {
            let command = |verb| self.system.command(&["systemctl", verb, unit]);
            match problem {
                Problem::Starting => None,
                Problem::Down => Some((format!("{unit} does not run"), command("status"))),
                Problem::Closed(ports) => Some((
                    format!("{unit} has not opened port {}", list(ports)),
                    command("restart"),
                )),
                Problem::Silent(ports) => Some((
                    format!("{unit} does not respond on port {}", list(ports)),
                    command("restart"),
                )),
            }
        };
        let (texts, commands): (Vec<_>, Vec<_>) = problems.iter().filter_map(describe).unzip();
        match (commands.into_iter().next(), problems.first()) {
            (Some(command), _) => Verdict::Broken(Error::new(texts.join("; "), command)),
            (None, Some((unit, _))) => Verdict::Starting(unit.clone()),
            (None, None) => Verdict::Running(count),
        }
    }
}

#[test]
fn a_stored_record_opens() {
    let record: Record =
        serde_json::from_str(r#"{"cron.service":[],"nginx.service":[80,443]}"#).unwrap();
    assert_eq!(record["nginx.service"], [80, 443].into());
}
