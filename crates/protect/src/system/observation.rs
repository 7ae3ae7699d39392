//! Looks inside a running system, and restarts its failed services.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use store::StateFile;

use super::health::{self, History, Problem, Record, Seen, State};
use super::ports::Ports;
use super::programs::{self, Known};
use super::runtime::{self, Inside, Life};
use super::services::Services;
use super::subject::Subject;
use super::{System, containers, monotonic, network, unix_s_of};
use crate::compose::observation::StackState;
use crate::compose::verdict::Verdict;
use crate::error::{Context as _, Error, Result};
use crate::processes;

/// In the replicated directory of the root.
const RECORD: &str = "units.json";
const KNOWN_DAEMONS: &str = "daemons.json";
/// A boot, a shutdown or an upgrade of systemd explains no response for this long.
const UNRESPONSIVE_MAX: Duration = Duration::from_secs(180);

/// A systemd that works for this long without responding is in a loop.
const SLOW_MAX: Duration = Duration::from_secs(3600);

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
    /// The processor time of its systemd when a query last timed out, and since when it has been the same.
    work: Option<(Option<u64>, Duration)>,
    histories: BTreeMap<String, History>,
    ports: Ports,
    engines: containers::Engines,
}

impl Memory {
    /// Whether a systemd that has not responded in time is hung. One that gets any work done is merely slow, as on an overloaded host,
    /// where a restart would interrupt that load and cure nothing.
    fn is_hung(&mut self, work: Option<u64>, now: Duration) -> bool {
        self.work.take_if(|(before, _)| *before != work);
        let (_, since) = *self.work.get_or_insert((work, now));
        now - since >= UNRESPONSIVE_MAX
            || self
                .unresponsive_since
                .is_some_and(|first| now - first >= SLOW_MAX)
    }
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

fn read<T: Default + DeserializeOwned>(system: &System, name: &str) -> Result<T> {
    let path = system.settings.directory.join(name);
    let stored = StateFile::new(&path).read_json().at("read", &path)?;
    Ok(stored.unwrap_or_default())
}

fn write(system: &System, name: &str, value: &impl Serialize) -> Result<()> {
    let path = system.settings.directory.join(name);
    StateFile::new(&path).write_json(value).at("write", &path)
}

pub(super) fn store(system: &System, record: &Record) -> Result<()> {
    write(system, RECORD, record)
}

impl ObserveSystem {
    pub(crate) fn run(mut self, _: &Path) -> Result<Observed> {
        let now = monotonic();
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
            redis_remedy: None,
            unchecked: Vec::new(),
            verdict,
            ports,
            parts: super::requirements::kernel_modules(&self.system.root()),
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
        let stored: Record = read(&self.system, RECORD)?;
        let earlier_daemons: Known = read(&self.system, KNOWN_DAEMONS)?;
        let inside = match Inside::of(&self.system.module) {
            Ok(inside) => inside,
            Err(error) => return Ok(self.judge_silence(error.why, false, now)),
        };
        let services = match Services::list(&inside, &stored) {
            Ok(services) => services,
            Err(program::Error::TimedOut(..)) => {
                let work = runtime::work_of_systemd(&self.system.module);
                let is_hung = self.memory.is_hung(work, now);
                let why = "its systemd responds too slowly; the host may be overloaded";
                return Ok(self.judge_silence(why.to_owned(), is_hung, now));
            }
            Err(error) => return Ok(self.judge_silence(error.to_string(), false, now)),
        };
        runtime::join_network(&self.system.module)?;
        if !network::is_connected(self.system.settings.address)? {
            return Ok(self.judge_disconnection(now));
        }
        let mut all = processes::within(&self.system.unit());
        let occupancy = services.name_processes(&inside.root(), &mut all);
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
        let mut seen = services.describe(
            &inside,
            (&stored, &earlier_daemons),
            (&all, &held),
            &occupancy,
            self.memory.booted_at,
        );
        seen.entry(containers::DOCKER.to_owned())
            .and_modify(|docker| docker.ports.clear());
        let (engines, booted_unix_s) = (&mut self.memory.engines, unix_s_of(self.memory.booted_at));
        seen.extend(
            engines
                .observe(&inside, (&services, &all), &stored, booted_unix_s)
                .0,
        );
        // A shutdown stops units too. It is checked afterwards, because it may have begun during the queries.
        let is_active = |name| {
            seen.get(name)
                .is_some_and(|seen| seen.state == State::Active)
        };
        if !stored.keys().all(is_active)
            && !self.system.state().is_ok_and(|state| state != "stopping")
        {
            return Ok(self.judge_silence(
                "it does not finish shutting down".to_owned(),
                false,
                now,
            ));
        }
        self.memory.unresponsive_since = None;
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
        for name in &judgement.repairs {
            restart(&inside, name, &seen[name]);
            for port in seen[name].ports.keys() {
                self.memory.ports.on_restart(*port);
            }
        }
        if record != stored {
            store(&self.system, &record)?;
        }
        let mut daemons = earlier_daemons.clone();
        programs::remember(&mut daemons, &record, &judgement.problems);
        if daemons != earlier_daemons {
            write(&self.system, KNOWN_DAEMONS, &daemons)?;
        }
        *restarted = judgement.repairs;
        let is_expected = |port| record.values().any(|unit| unit.ports.contains(&port));
        let strays = held.iter().filter(|(process, bound, _)| {
            !is_expected(bound.port()) && services.is_stray(&inside.root(), process)
        });
        let of_containers = self.memory.engines.stray_ports(&services, booted_unix_s);
        let stray = self.memory.ports.lasting_stray(
            strays
                .map(|(_, bound, _)| bound.port())
                .chain(of_containers),
            now,
        );
        Ok(self.verdict(&judgement.problems, stray, record.len()))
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

    /// `stray` is a port that no boot would open.
    fn verdict(&self, problems: &[(String, Problem)], stray: Option<u16>, count: usize) -> Verdict {
        let list = |ports: &[u16]| Vec::from_iter(ports.iter().map(u16::to_string)).join(", ");
        let describe = |(name, problem): &(String, Problem)| {
            let subject = Subject::parse(name);
            let show: &[&str] = match subject.manager.engine {
                Some(_) => &["logs", "--tail=50"],
                None => &["status"],
            };
            let (text, words): (_, &[&str]) = match problem {
                Problem::Starting => return None,
                Problem::Down => ("does not run".to_owned(), show),
                // A start and a stop between two looks would go unnoticed.
                Problem::Ended => (
                    "does not run (if that is intended, start it, and stop it when this warning has ended)".to_owned(),
                    show,
                ),
                Problem::Vacant => (
                    "does not run, although systemd calls it active (if that is intended, stop it)".to_owned(),
                    &["restart"],
                ),
                Problem::Skipped => (
                    "does not run, because of its condition (if that is intended, disable it)".to_owned(),
                    show,
                ),
                Problem::Looping => ("keeps restarting".to_owned(), show),
                Problem::Unhealthy => ("fails its health check".to_owned(), show),
                Problem::Closed(ports) => (
                    format!("does not listen on port {}", list(ports)),
                    &["restart"],
                ),
                Problem::Lost(programs) => (
                    format!(
                        "has lost its process {} (if that is intended, stop the service, and start it when this warning has ended)",
                        programs.join(", ").escape_debug()
                    ),
                    &["restart"],
                ),
                Problem::Silent(ports) => (
                    format!("does not respond on port {}", list(ports)),
                    &["restart"],
                ),
            };
            Some((format!("{name} {text}"), subject.command(words)))
        };
        let stray = stray.map(|port| {
            let text = format!(
                "no service starts the program on port {port}, so a failover would lose it"
            );
            (
                text,
                ["ss", "-lnptu", &format!("sport = {port}")]
                    .map(str::to_owned)
                    .into(),
            )
        });
        let (texts, commands): (Vec<_>, Vec<_>) =
            problems.iter().filter_map(describe).chain(stray).unzip();
        match (commands.first(), problems.first()) {
            (Some(words), _) => {
                Verdict::Broken(Error::new(texts.join("; "), self.system.command(words)))
            }
            (None, Some((name, _))) => Verdict::Starting(name.clone()),
            (None, None) => Verdict::Running(count),
        }
    }
}

/// Starts the recorded units and containers that the boot of `system` has not started, as after a failover.
pub(super) fn start_recorded(root: &Path, system: &System) -> Result<()> {
    let (began, mut memory) = (Instant::now(), Memory::default());
    while began.elapsed() < health::GRACE {
        let look = ObserveSystem {
            system: system.clone(),
            memory,
            may_repair: true,
        };
        let observed = look.run(root)?;
        if !matches!(observed.state.verdict, Verdict::Starting(_)) {
            break;
        }
        memory = observed.memory;
        std::thread::sleep(Duration::from_secs(1));
    }
    Ok(())
}

/// One that does not start is reported at the next look.
fn restart(inside: &Inside, name: &str, seen: &Seen) {
    // Its own unit may be starting a container at the same time.
    let verb = match seen.state == State::Active {
        true => "restart",
        false => "start",
    };
    for words in Subject::parse(name).launch(verb) {
        let _ = inside.enter().args(words).run();
    }
}

#[test]
fn regression_a_slow_systemd_is_not_hung() {
    let first_hang = |work: fn(u64) -> u64| {
        let mut memory = Memory {
            unresponsive_since: Some(Duration::ZERO),
            ..Memory::default()
        };
        let mut seconds = (0..).step_by(30);
        seconds.find(|second| memory.is_hung(Some(work(*second)), Duration::from_secs(*second)))
    };
    assert_eq!(first_hang(|second| second / 120), Some(3600));
    assert_eq!(first_hang(|_| 7), Some(180));
    assert_eq!(first_hang(|second| second.min(600)), Some(780));
}

#[test]
fn a_stored_record_opens() {
    let sample = r#"{"cron.service":{"ports":[],"is_daemon":true,"has_ended":true},"nginx.service":{"ports":[80,443],"is_daemon":false,"has_ended":false},
        "erp.service":{"ports":[],"is_daemon":true,"has_ended":false,"programs":{"java":2}}}"#;
    let record: Record = serde_json::from_str(sample).unwrap();
    assert!(record["cron.service"].is_daemon);
    assert_eq!(record["erp.service"].programs["java"], 2);
    assert_eq!(record["nginx.service"].ports, [80, 443].into());
    let known: Known = serde_json::from_str(r#"{"erp.service":{"java":2}}"#).unwrap();
    assert_eq!(known["erp.service"]["java"], 2);
}
