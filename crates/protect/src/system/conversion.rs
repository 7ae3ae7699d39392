//! Turns a server into a system container, proves that it runs, and otherwise turns it back.
//!
//! The services of the host are blocked before any file is renamed, and unblocked only after all are back. So they never run twice, and never
//! without their data.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use program::Program;
use rustix::process::{Pid, Signal, kill_process};
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use store::StateFile;

use super::containers::Signals;
use super::files::{Files, Mounts, VOLATILE};
use super::firewall::{self, Duty};
use super::health::{Record, State};
use super::network::Lan;
use super::plan::{Exceptions, Server, is_moving};
use super::runtime::{self, BOOT_SCRIPT, Inside, Life};
use super::services::Crashes;
use super::units::{self, Census, Place};
use super::{System, below, containers, observation};
use crate::error::{Context as _, Error, Result};
use crate::guard::Guard;
use crate::processes::{self, Process};
use crate::profile::Profile;
use crate::systemd::{Systemd, Unit};
use crate::{databases, tree};

/// In the replicated directory of the root. An empty file of this name marks the other directories as used.
pub(super) const STATE: &str = "conversion.json";
/// The files in which the system differs from its host on purpose.
const OWN_FILES: [&str; 4] = [
    BOOT_SCRIPT,
    "/etc/hostname",
    "/etc/resolv.conf",
    "/var/log/journal",
];
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// For the processes that outlive their unit, as the jobs of cron do.
const TERMINATION_GRACE: Duration = Duration::from_secs(10);
const PROOF_DEADLINE: Duration = Duration::from_secs(180);
/// A unit that has kept failing for this long has been restarted three times.
const FAILURE_MAX: Duration = Duration::from_secs(45);
/// A service that crashes soon after its start must not pass the proof.
const STABLE_MIN: Duration = Duration::from_secs(5);
/// After an undo, the services of the host get this time to open their ports.
const RETURN_DEADLINE: Duration = Duration::from_secs(30);
const PORTS_MAX: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Stage {
    /// The host has the newest files, apart from those that are renamed.
    Moving,
    /// The system has them, and may be turned back.
    Committed,
    /// It is never turned back.
    Proven,
}

/// What an undo and the proof need. It is stored before the first change of the host.
#[derive(Serialize, Deserialize)]
pub(super) struct Conversion {
    pub(super) stage: Stage,
    pub(super) files: Files,
    pub(super) lan: Lan,
    /// The units of the host that are stopped.
    stopped: Vec<String>,
    /// The units that must be active inside.
    expected: Vec<String>,
    /// The containers that must run there, by their names in the record.
    #[serde(default)]
    containers: Vec<String>,
    /// What the firewall must do there.
    #[serde(default)]
    firewall: BTreeSet<Duty>,
    /// The replicated directories at the last `unprotect`.
    #[serde(default)]
    pub(super) directories: Vec<PathBuf>,
    /// How the ports must respond there.
    profile: Profile,
    /// A file of the host with this change time or a later one is newer than its copy.
    copied_unix_s: i64,
}

/// Copies this server while it runs, stops its services, and completes the copy.
#[derive(Serialize, Deserialize)]
pub struct AdoptSystem {
    /// The system.
    pub system: System,
    /// What stays with the host.
    pub exceptions: Exceptions,
    /// Only confirms what an interrupted run has committed.
    pub is_resumed: bool,
}

/// Waits until the units and ports of the former server are back inside. Does nothing for a system that has passed this.
#[derive(Serialize, Deserialize)]
pub struct ProveSystem(pub System);

/// Runs the system without Sidekick, once its directories are uncovered. Returns why it did not start, if it did not.
#[derive(Serialize, Deserialize)]
pub struct ReleaseSystem {
    /// The system.
    pub system: System,
    /// One that has not passed its proof becomes the services of the host again.
    pub is_undo: bool,
}

impl Conversion {
    pub(super) fn read(directory: &Path) -> Result<Option<Conversion>> {
        let path = directory.join(STATE);
        StateFile::new(&path).read_json().at("read", &path)
    }

    fn advance(&mut self, stage: Stage) -> Result<()> {
        self.stage = stage;
        let path = self.files.directory("/".as_ref()).join(STATE);
        StateFile::new(&path).write_json(self).at("write", &path)
    }
}

fn now_unix_s() -> i64 {
    chrono::Utc::now().timestamp()
}

impl AdoptSystem {
    pub(crate) fn run(self, root: &Path) -> Result<()> {
        match Conversion::read(&self.system.settings.directory)?.map(|conversion| conversion.stage)
        {
            Some(Stage::Committed) => Ok(()),
            Some(Stage::Proven) => self.system.set_released(false),
            None if !self.is_resumed => self.convert(root),
            Some(Stage::Moving) | None => Err(Error::new(
                "it was interrupted before it had moved the files",
                "",
            )),
        }
    }

    fn convert(&self, root: &Path) -> Result<()> {
        let (system, address) = (&self.system, self.system.settings.address);
        let Server {
            census, lan, files, ..
        } = Server::examine(&system.module, address, &self.exceptions)?;
        if !files
            .volumes
            .iter()
            .map(|volume| files.directory(volume))
            .eq(system.directories.iter().cloned())
        {
            return Err(Error::new(
                "the mounted file systems have changed since the plan was made",
                "",
            ));
        }
        for directory in &system.directories {
            // The users of a host must not reach files whose owners mean other accounts.
            fs::set_permissions(directory, fs::Permissions::from_mode(0o700))
                .at("protect", directory)?;
        }
        // An undo during the first copy only gives the address back, which the settings of the host no longer name. It must rename nothing,
        // because an earlier attempt may have left copies.
        let mut conversion = Conversion {
            stage: Stage::Moving,
            files: Files {
                moves: Vec::new(),
                ..files.clone()
            },
            lan,
            stopped: Vec::new(),
            expected: Vec::new(),
            containers: Vec::new(),
            // The rules may be those of a unit that stays with the host.
            firewall: match self.exceptions.units.is_empty() {
                true => firewall::duties(),
                false => BTreeSet::new(),
            },
            directories: Vec::new(),
            profile: Profile::default(),
            copied_unix_s: 0,
        };
        conversion.advance(Stage::Moving)?;
        let earlier = profile(&census);
        // File times lag the clock by a tick. After the sync, each write through a mapping changes one.
        let began_unix_s = now_unix_s() - 1;
        files.sync()?;
        files.copy()?;
        files.forget_modified_since(began_unix_s)?;

        let census = Census::take(&self.exceptions.units)?;
        conversion.containers = containers::moving(&census)?;
        let active = census
            .at(Place::System)
            .filter(|unit| unit.is_active() || unit.state() == "activating");
        conversion.stopped = active.map(|unit| unit.id().to_owned()).collect();
        conversion.expected = census.expected();
        conversion.profile = profile(&census).common(&earlier);
        conversion.files = files;
        conversion.advance(Stage::Moving)?;
        for directory in &system.directories[1..] {
            tree::replace(&directory.join(STATE), b"")?;
        }
        let blocked = Vec::from_iter(census.at(Place::System).map(|unit| unit.id().to_owned()));
        Guard::new(root, &system.module)
            .former()
            .write_drop_ins(&blocked)?;
        stop(&census)?;
        // SSH still runs, and what it received at that address after the copy would be missing in the system.
        if conversion.lan.is_configured {
            conversion.lan.remove(address)?;
        }
        conversion.copied_unix_s = await_next_second();
        let mut mounts = conversion.files.copy()?;
        mounts
            .binds
            .retain(|(_, point, _)| !tree::is_below(point, &conversion.files.left));
        // An undo must not delete what was never copied, even if it is no mount point by then.
        conversion.files.left.extend(mounts.skipped.clone());
        conversion.files.move_in()?;
        system.furnish(&census, &conversion, mounts)?;
        conversion.files.sync()?;
        conversion.advance(Stage::Committed)
    }
}

/// Returns a second that separates the earlier changes of files from the later ones. It uses the clock of their times.
fn await_next_second() -> i64 {
    let second = || clock_gettime(ClockId::RealtimeCoarse).tv_sec;
    let last = second();
    while second() == last {
        std::thread::sleep(Duration::from_millis(10));
    }
    second()
}

/// How the ports of the applications and of SSH respond.
fn profile(census: &Census) -> Profile {
    let mut own = processes::all();
    own.retain(|process| {
        is_moving(process, census)
            || ["ssh.service", "sshd.service"].contains(&process.unit.as_str())
    });
    Profile::of_ports(&own, None, PORTS_MAX)
}

/// Databases come last, because their clients may wait for them, whatever order the units declare.
fn stop(census: &Census) -> Result<()> {
    let moving = || {
        Vec::from_iter(
            processes::all()
                .into_iter()
                .filter(|process| is_moving(process, census)),
        )
    };
    let databases = Vec::from_iter(
        moving()
            .into_iter()
            .filter(|process| databases::of(process).is_some())
            .map(|process| process.unit),
    );
    let is_late = |unit: &&Unit| {
        unit.parts()
            .iter()
            .map(String::as_str)
            .chain([unit.id()])
            .any(|name| databases.iter().any(|known| known == name))
    };
    let (late, early): (Vec<_>, Vec<_>) = census.at(Place::System).partition(is_late);
    for units in [early, late].iter().filter(|units| !units.is_empty()) {
        Program::new("systemctl", &["stop", "--"])
            .args(units.iter().map(|unit| unit.id()))
            .within(Duration::MAX)
            .run()?;
    }
    let began = Instant::now();
    for signal in std::iter::once(Signal::TERM).chain(std::iter::repeat(Signal::KILL)) {
        let survivors = moving();
        let Some(first) = survivors.first() else {
            break;
        };
        if began.elapsed() > 3 * TERMINATION_GRACE {
            return Err(Error::new(
                format!("{} does not stop", first.describe()),
                "",
            ));
        }
        if signal == Signal::TERM || began.elapsed() > TERMINATION_GRACE {
            survivors.iter().for_each(|process| send(process, signal));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

fn send(process: &Process, signal: Signal) {
    // It may have exited.
    let _ = Pid::from_raw(process.id.cast_signed()).map(|pid| kill_process(pid, signal));
}

impl System {
    /// Adds what the copy needs to boot as a container.
    fn furnish(&self, census: &Census, conversion: &Conversion, mut mounts: Mounts) -> Result<()> {
        let root = self.root();
        for directory in VOLATILE.map(|path| below(&root, path)) {
            fs::create_dir_all(&directory).at("create", &directory)?;
        }
        let temporary = below(&root, "/tmp");
        fs::set_permissions(&temporary, fs::Permissions::from_mode(0o1777))
            .at("create", &temporary)?;
        let table = fs::read_to_string("/etc/fstab").unwrap_or_default();
        let is_in_table = |point: &Path| {
            table.lines().any(|line| {
                matches!(Vec::from_iter(line.split_whitespace())[..], [source, place, _, options, ..]
                    if !source.starts_with('#') && Path::new(place) == point && options.contains("bind"))
            })
        };
        mounts
            .binds
            .retain(|(_, point, _)| point.is_dir() && !is_in_table(point));
        let script =
            runtime::boot_script(&conversion.lan.routes()?, &mounts.binds, &census.masked());
        tree::replace(&below(&root, BOOT_SCRIPT), script.as_bytes())?;
        // The network manager of the host may have supplied these two.
        if !Path::new("/etc/hostname").exists() {
            let name =
                fs::read("/proc/sys/kernel/hostname").at("read", "/proc/sys/kernel/hostname")?;
            tree::replace(&below(&root, "/etc/hostname"), &name)?;
        }
        if let Ok(servers) =
            fs::read("/run/systemd/resolve/resolv.conf").or_else(|_| fs::read("/etc/resolv.conf"))
        {
            let path = below(&root, "/etc/resolv.conf");
            tree::remove(&path)?;
            tree::replace(&path, &servers)?;
        }
        // The health check starts these units and containers, also those that were started manually.
        let record = Record::from_iter(
            conversion
                .expected
                .iter()
                .chain(&conversion.containers)
                .map(|unit| (unit.clone(), Default::default())),
        );
        observation::store(self, &record)
    }
}

impl ProveSystem {
    pub(crate) fn run(self, _: &Path) -> Result<()> {
        let system = &self.0;
        let conversion = Conversion::read(&system.settings.directory)?;
        let Some(mut conversion) =
            conversion.filter(|conversion| conversion.stage == Stage::Committed)
        else {
            return Ok(());
        };
        let (began, mut sound_at) = (Instant::now(), Instant::now());
        let mut starts = Vec::new();
        loop {
            let lack = |text: &str, has_failure| Finding {
                lacks: vec![text.to_owned()],
                has_failure,
                ..Finding::default()
            };
            let mut finding = match system.life()? {
                Life::Running(_) => system
                    .compare(&conversion)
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
            if !finding.has_failure {
                sound_at = Instant::now();
            }
            if sound_at.elapsed() > FAILURE_MAX || began.elapsed() > PROOF_DEADLINE {
                let journal = conversion.files.inside("/var/log/journal".as_ref());
                let log = module::shell_words(&[
                    "journalctl",
                    "-e",
                    "--directory",
                    &journal.to_string_lossy(),
                ]);
                return Err(Error::new(
                    format!("in the container, {}", finding.lacks.join("; ")),
                    format!("{log}    # --without UNIT leaves a unit with the host"),
                ));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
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

    fn compare(&self, conversion: &Conversion) -> Result<Finding> {
        let inside = Inside::of(&self.module)?;
        let arguments = [&["--".to_owned()], &conversion.expected[..]].concat();
        let units = units::show(inside.enter().arg("systemctl"), &arguments)?;
        let (mut finding, crashes) = (Finding::default(), Crashes::among(&inside, units.iter()));
        for unit in units.iter().filter(|unit| !crashes.is_cyclic(unit)) {
            finding
                .starts
                .push((unit.id().to_owned(), unit.get("InvocationID").to_owned()));
            // A job that has nothing to do in a container is no loss.
            if !(unit.is_active() || unit.was_skipped() && unit.get("Type") == "oneshot") {
                finding
                    .lacks
                    .push(format!("{} is {}", unit.id(), unit.state()));
                finding.has_failure |= !["", "success"].contains(&unit.get("Result"));
            }
        }
        if finding.lacks.is_empty() && !conversion.containers.is_empty() {
            let all =
                containers::observe(&inside, conversion.copied_unix_s, &mut Signals::default())?;
            // One that has ended has finished its job.
            for (name, seen) in all.into_iter().filter(|(name, seen)| {
                conversion.containers.contains(name)
                    && seen.state != State::Ended
                    && !(seen.restarts > 0 && seen.is_cyclic)
            }) {
                finding
                    .lacks
                    .extend((seen.state != State::Active).then(|| format!("{name} does not run")));
                finding.has_failure |= seen.state == State::Failed;
                finding.starts.push((name, seen.invocation));
            }
        }
        if finding.lacks.is_empty() {
            finding.lacks = conversion.profile.differences(&self.profile()?);
        }
        if finding.lacks.is_empty() {
            finding.lacks.extend(
                conversion
                    .firewall
                    .difference(&firewall::duties())
                    .map(Duty::describe_loss),
            );
            finding.has_failure = !finding.lacks.is_empty();
        }
        Ok(finding)
    }
}

impl ReleaseSystem {
    pub(crate) fn run(self, root: &Path) -> Result<Option<String>> {
        let system = &self.system;
        let Some(mut conversion) = Conversion::read(&system.settings.directory)? else {
            return Ok(None);
        };
        if conversion.stage == Stage::Proven
            || conversion.stage == Stage::Committed && !self.is_undo
        {
            conversion.directories.clone_from(&system.directories);
            conversion.advance(Stage::Proven)?;
            system.install()?;
            system.set_released(true)?;
            return Ok(Systemd::of(root)
                .start(&[system.unit()])
                .err()
                .map(|error| error.why));
        }
        system.uninstall()?;
        conversion.files.move_out()?;
        if conversion.stage == Stage::Committed {
            conversion
                .files
                .copy_back(conversion.copied_unix_s, &OWN_FILES)?;
            conversion.advance(Stage::Moving)?;
        }
        if conversion.lan.is_configured {
            conversion.lan.restore(system.settings.address)?;
        }
        Guard::new(root, &system.module)
            .former()
            .write_drop_ins(&[])?;
        // One transaction starts them in their order. Each is then started again, in case it has failed for want of another one.
        let _ = Program::new("systemctl", &["start", "--"])
            .args(&conversion.stopped)
            .within(Duration::MAX)
            .run();
        let systemd = Systemd::of(root);
        let failed = systemd
            .show(&conversion.stopped)?
            .into_iter()
            .filter(|unit| unit.state() == "failed");
        let failure = systemd
            .start(&Vec::from_iter(failed.map(|unit| unit.id().to_owned())))
            .err();
        let failure = failure.or(containers::start_here(&conversion.containers).err());
        for directory in system.directories.iter().rev() {
            tree::remove(&directory.join(STATE))?;
        }
        Ok(failure
            .map(|error| error.why)
            .or_else(|| await_ports(&conversion.profile)))
    }
}

/// Names a port that this server does not open again. Only a boot repeats a job of cron, for example.
fn await_ports(profile: &Profile) -> Option<String> {
    let began = Instant::now();
    loop {
        let open = processes::listeners(&processes::all());
        let is_closed = |port: &&u16| !open.iter().any(|(bound, _)| bound.port() == **port);
        let port = profile.ports.keys().find(is_closed)?;
        if began.elapsed() > RETURN_DEADLINE {
            return Some(format!(
                "port {port} is still closed, so its program must be started manually"
            ));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

#[test]
fn a_stored_conversion_opens() {
    let sample = r#"{"stage":"committed","files":{"module":"a","volumes":["/"],"left":[],"moves":["/srv/a"]},
        "lan":{"interface":"eth0","prefix_length":24,"host":"10.0.1.11","is_configured":true,"is_leased":false,"others":[]},
        "stopped":["a.service"],"expected":["a.service"],"profile":{"ports":{"80":"HTTP 200"},"files":{}},"copied_unix_s":1}"#;
    assert_eq!(
        serde_json::from_str::<Conversion>(sample).unwrap().stage,
        Stage::Committed
    );
}
