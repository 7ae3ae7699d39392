//! Turns a server into a system container. Its submodules prove that it runs, and otherwise turn it back.
//!
//! The services of the host are blocked before any file is renamed, and unblocked only after all are back. So they never run twice, and never
//! without their data.

mod proof;
mod release;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use program::Program;
use rustix::process::{Pid, Signal, kill_process};
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use store::StateFile;

pub use self::proof::ProveSystem;
pub use self::release::ReleaseSystem;
use super::files::{Files, Mounts, VOLATILE};
use super::firewall::Duty;
use super::health::{Expectation, GRACE, Record};
use super::network::Lan;
use super::plan::{Exceptions, Server, is_moving};
use super::programs::{Daemons, Programs};
use super::runtime::{self, BOOT_SCRIPT, Inside};
use super::services::Services;
use super::units::{self, Census, Place};
use super::{System, below, dependents, observation};
use crate::error::{Context as _, Error, Result};
use crate::guard::Guard;
use crate::processes::{self, Process};
use crate::profile::Profile;
use crate::systemd::Unit;
use crate::{databases, tree};

/// In the replicated directory of the root. An empty file of this name marks the other directories as used.
pub(super) const STATE: &str = "conversion.json";
/// The files in which the system differs from its host on purpose.
const OWN_FILES: [&str; 5] = [
    BOOT_SCRIPT,
    INITRAMFS_SETTINGS,
    "/etc/hostname",
    "/etc/resolv.conf",
    "/var/log/journal",
];
const INITRAMFS_SETTINGS: &str = "/etc/initramfs-tools/conf.d/zz-sidekick";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// For the processes that outlive their unit, as the jobs of cron do.
const TERMINATION_GRACE: Duration = Duration::from_secs(10);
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
    /// The containers and the units of users that must run there, by their names in the record.
    #[serde(default, rename = "containers")]
    dependents: Vec<String>,
    /// Those of both lists that must have processes there.
    #[serde(default)]
    daemons: BTreeSet<String>,
    /// The daemons that their scripts must start there.
    #[serde(default)]
    programs: BTreeMap<String, Programs>,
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

impl Conversion {
    pub(super) fn read(directory: &Path) -> Result<Option<Conversion>> {
        let path = directory.join(STATE);
        StateFile::new(&path).read_json().at("read", &path)
    }

    /// Everything that must run inside.
    fn record(&self) -> Record {
        let names = self.expected.iter().chain(&self.dependents);
        let expect = |name| Expectation {
            is_daemon: self.daemons.contains(name),
            programs: self.programs.get(name).cloned().unwrap_or_default(),
            ..Expectation::default()
        };
        names.map(|name| (name.clone(), expect(name))).collect()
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
            census,
            lan,
            files,
            firewall,
            ..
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
            dependents: Vec::new(),
            daemons: BTreeSet::new(),
            programs: BTreeMap::new(),
            firewall,
            directories: Vec::new(),
            profile: Profile::default(),
            copied_unix_s: 0,
        };
        conversion.advance(Stage::Moving)?;
        let (earlier, (earlier_daemons, _)) = (profile(&census), units_with_processes()?);
        // File times lag the clock by a tick. After the sync, each write through a mapping changes one.
        let began_unix_s = now_unix_s() - 1;
        files.sync()?;
        files.copy()?;
        files.forget_modified_since(began_unix_s)?;

        let census = Census::take(&self.exceptions.units)?;
        conversion.dependents = dependents::moving(&census)?;
        let active = census
            .at(Place::System)
            .filter(|unit| unit.is_active() || unit.state() == "activating");
        conversion.stopped = active.map(|unit| unit.id().to_owned()).collect();
        conversion.expected = census.expected();
        let (daemons, programs) = units_with_processes()?;
        (conversion.daemons, conversion.programs) = (&daemons & &earlier_daemons, programs);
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
        stop(&census, &conversion.dependents)?;
        // The host may have opened a log since the plan. It would write beneath the mirror if that file were renamed.
        let open = BTreeSet::from_iter(processes::all().iter().flat_map(Process::used));
        let moves = &mut conversion.files.moves;
        moves.retain(|path| !open.contains(path) || path.is_dir());
        conversion.advance(Stage::Moving)?;
        // SSH still runs, and what it received at that address after the copy would be missing in the system.
        if conversion.lan.is_configured {
            conversion.lan.remove(address)?;
        }
        conversion.copied_unix_s = await_next_second();
        let mut mounts = conversion.files.copy_again()?;
        mounts
            .binds
            .retain(|(_, point, _)| !tree::is_below(point, &conversion.files.left));
        // An undo must not delete what was never copied, even if it is no mount point by then.
        conversion.files.left.extend(mounts.skipped.clone());
        conversion.files.move_in()?;
        system.furnish(&census, &conversion, mounts)?;
        conversion.files.flag_inside()?;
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

/// Also returns the daemons of each unit.
pub(super) fn units_with_processes() -> Result<(BTreeSet<String>, BTreeMap<String, Programs>)> {
    let (services, mut all) = (
        Services::list(&Inside::host(), &Record::new())?,
        processes::all(),
    );
    let occupancy = services.name_processes(Path::new("/"), &mut all);
    let daemons = Daemons::find(&services.units, &all, &occupancy);
    let programs = services.units.into_keys().map(|name| {
        let lasting = daemons.lasting(&name, GRACE);
        (name, lasting)
    });
    Ok((occupancy.certain, programs.collect()))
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

/// Databases come last, because their clients may wait for them, whatever order the units declare. The containers among `dependents`
/// may be databases too, and so may the services of users.
fn stop(census: &Census, dependents: &[String]) -> Result<()> {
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
    let (late, early): (Vec<_>, Vec<_>) = census
        .at(Place::System)
        .partition(|unit| is_late(unit) || units::user_of(unit.id()).is_some());
    let stop_units = |units: Vec<&Unit>| {
        let stop =
            Program::new("systemctl", &["stop", "--"]).args(units.iter().map(|unit| unit.id()));
        (!units.is_empty())
            .then(|| stop.within(Duration::MAX).run())
            .transpose()
    };
    stop_units(early)?;
    dependents::stop_here(dependents);
    stop_units(late)?;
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
        // With MODULES=dep, each update of the kernel would fail, because the root directory is on no disk.
        let settings = below(&root, INITRAMFS_SETTINGS);
        if tree::parent(&settings).is_dir() {
            let text = "# This system runs as a container, and never boots from its initial RAM disk.\nMODULES=list\n";
            tree::replace(&settings, text.as_bytes())?;
        }
        // The health check starts these units and containers, also those that were started manually.
        observation::store(self, &conversion.record())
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
