//! Looks inside a running system, and restarts its failed services.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use store::StateFile;

use super::health::{self, History, Holders, Problem, Record, Seen, State};
use super::ports::Ports;
use super::runtime::{self, Life};
use super::{System, containers, network, sessions, units};
use crate::compose::observation::StackState;
use crate::compose::verdict::Verdict;
use crate::error::{Context as _, Error, Result};
use crate::processes::{self, Process};
use crate::systemd::Unit;

/// In the replicated directory of the root.
const RECORD: &str = "units.json";
/// A boot, a shutdown or an upgrade of systemd explains no response for this long.
const UNRESPONSIVE_MAX: Duration = Duration::from_secs(180);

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
    ports: Ports,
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
                    (self.memory.unresponsive_since, self.memory.ports) = (None, Ports::default());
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
        let mut all = processes::within(&self.system.unit());
        sessions::adopt(&runtime::view(&self.system.module)?, &mut all, &units);
        let mut held = processes::held_listeners(&all);
        held.retain(|(_, bound, _)| module::is_fixed_port(bound.port()));
        let address = IpAddr::from(self.system.settings.address);
        let public = held.iter().filter(|(_, bound, is_tcp)| {
            *is_tcp && (bound.ip().is_unspecified() || bound.ip() == address)
        });
        *ports = Vec::from_iter(BTreeSet::from_iter(
            public.map(|(_, bound, _)| SocketAddr::new(address, bound.port())),
        ));
        self.memory.ports.look(&all, now);
        let mut seen = BTreeMap::from_iter(
            units
                .iter()
                .map(|unit| (unit.id().to_owned(), self.describe(unit, &all, &held))),
        );
        self.add_containers(&mut seen, &stored, now);
        for one in seen.values_mut() {
            self.memory.ports.complete(one, now);
        }
        let mut record = stored.clone();
        let judgement = health::judge(
            &mut record,
            &mut self.memory.histories,
            &seen,
            &held.iter().map(|(_, bound, _)| bound.port()).collect(),
            self.may_repair,
            now,
        );
        self.restart(&judgement.repairs)?;
        for port in judgement
            .repairs
            .iter()
            .flat_map(|name| seen[name].ports.keys())
        {
            self.memory.ports.on_restart(*port);
        }
        if record != stored {
            store(&self.system, &record)?;
        }
        *restarted = judgement.repairs;
        Ok(self.verdict(&judgement.problems, record.len()))
    }

    /// While Docker is expected but cannot tell, its containers are neither forgotten nor restarted.
    fn add_containers(&self, seen: &mut BTreeMap<String, Seen>, record: &Record, now: Duration) {
        let Some(engine) = seen.get_mut(containers::ENGINE) else {
            return;
        };
        engine.ports.clear();
        let booted_unix_s = (chrono::Utc::now() - (now - self.memory.booted_at)).timestamp();
        let found = (engine.state == State::Active)
            .then(|| containers::observe(&self.system.module, booted_unix_s));
        seen.extend(found.and_then(Result::ok).unwrap_or_else(|| {
            let names = record
                .keys()
                .filter(|name| containers::name_of(name).is_some());
            names.map(|name| (name.clone(), Seen::default())).collect()
        }));
    }

    /// One that does not start is reported at the next look.
    fn restart(&self, names: &[String]) -> Result<()> {
        let names = names.iter().map(String::as_str);
        let containers = Vec::from_iter(names.clone().filter_map(containers::name_of));
        let units = Vec::from_iter(names.filter(|name| containers::name_of(name).is_none()));
        for (command, names) in [
            ("systemctl reset-failed --", &units),
            ("systemctl restart --no-block --", &units),
            ("systemd-run --collect docker restart --", &containers),
        ] {
            if !names.is_empty() {
                let _ = runtime::enter(&self.system.module)?
                    .args(command.split(' '))
                    .args(names)
                    .run();
            }
        }
        Ok(())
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
        let root = runtime::view(&self.system.module).map_err(|error| (error.why, false))?;
        units.retain(|unit| units::is_tracked(unit) || units::is_lingering(&root, unit));
        let others = record
            .keys()
            .map(String::as_str)
            .filter(|name| containers::name_of(name).is_none())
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

    fn describe(
        &self,
        unit: &Unit,
        all: &[Process],
        held: &[(&Process, SocketAddr, bool)],
    ) -> Seen {
        let mut ports = Holders::new();
        for (process, bound, _) in held
            .iter()
            .filter(|(process, ..)| process.unit == unit.id())
        {
            ports.entry(bound.port()).or_default().insert(process.id);
        }
        let own = all.iter().filter(|process| process.unit == unit.id());
        Seen {
            state: match unit.state() {
                _ if unit.is_active() => State::Active,
                _ if !unit.is_loaded() => State::Gone,
                // It is meant to run again and again.
                _ if unit.get("SubState") == "auto-restart" && unit.get("Result") == "success" => {
                    State::Gone
                }
                _ if unit.number("Job") > 0 => State::Changing,
                "failed" if units::has_failed_to_stop(unit) => State::Stopped,
                "failed" => State::Failed,
                "inactive" if unit.was_skipped() => State::Gone,
                "inactive" if units::has_ended_by_itself(unit) => State::Ended,
                "inactive" => State::Stopped,
                _ => State::Changing,
            },
            has_run: unit.get("Type") != "oneshot"
                && Duration::from_micros(unit.number("ActiveEnterTimestampMonotonic"))
                    > self.memory.booted_at,
            invocation: unit.get("InvocationID").to_owned(),
            restarts: unit.number("NRestarts"),
            reload: unit.number("StateChangeTimestampMonotonic"),
            processes: own.map(|process| process.id).collect(),
            ports,
            ..Seen::default()
        }
    }

    fn verdict(&self, problems: &[(String, Problem)], count: usize) -> Verdict {
        let list = |ports: &[u16]| Vec::from_iter(ports.iter().map(u16::to_string)).join(", ");
        let describe = |(unit, problem): &(String, Problem)| {
            let command = |verb| match containers::name_of(unit) {
                Some(name) if verb == "status" => {
                    self.system.command(&["docker", "logs", "--tail=50", name])
                }
                Some(name) => self.system.command(&["docker", verb, name]),
                None => self.system.command(&["systemctl", verb, unit]),
            };
            match problem {
                Problem::Starting => None,
                Problem::Down => Some((format!("{unit} does not run"), command("status"))),
                Problem::Looping => Some((format!("{unit} keeps restarting"), command("status"))),
                Problem::Unhealthy => {
                    Some((format!("{unit} fails its health check"), command("status")))
                }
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
