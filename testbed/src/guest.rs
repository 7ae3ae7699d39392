//! Labs whose servers boot Debian with a systemd of their own, under QEMU or `systemd-nspawn` (docs/internals/testing.md).
//!
//! Such a lab is a [`Lab`] without servers. The guests run inside its switch, so they reach nothing but each other and the client,
//! and they end with the process that made the lab, however it dies. A file describes them, so any process can drive them.

mod boot;
pub mod command_line;
mod disk;
mod evidence;
mod image;
mod kernel;
mod ledger;
mod machine;
mod mirror;
mod nspawn;
mod power;
mod provision;
mod qemu;
mod room;
mod scenario;
mod share;
mod system;
mod upgrade;

pub use machine::{Fault, Guest};
pub use scenario::scenario_names;

use crate::lab::namespaces::NetworkHandle;
use crate::lab::{self, Lab};
use crate::topology::Topology;
use crate::wait;
use anyhow::{Context as _, ensure};
pub use image::Image;
use image::Kernel;
use nspawn::Nspawn;
use qemu::Qemu;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// The file in the directory of a lab that describes its guests.
const DESCRIPTION: &str = "guests.json";
/// Whatever a guest is asked for happens within this time, also under emulation.
const DEADLINE: Duration = Duration::from_secs(180);
/// A longer wait is told, so that a slow round says where it has stalled.
const LONG_WAIT: Duration = Duration::from_secs(45);
/// Time between two looks into a guest, because each one takes from its processor. It grows during a long wait.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// What the guests of a lab run on.
#[derive(Debug, Serialize, Deserialize)]
enum Platform {
    Qemu(Qemu),
    Nspawn(Nspawn),
}

/// The guests of one lab.
#[derive(Debug, Serialize, Deserialize)]
pub struct Guests {
    topology: Topology,
    id: String,
    directory: PathBuf,
    platform: Platform,
    /// Replaces `platform` for witnesses.
    #[serde(default)]
    witness_platform: Option<Platform>,
    switch_pid: u32,
    client_pid: u32,
}

/// Why this machine cannot boot containers, if it cannot.
pub fn missing_for_containers() -> Option<String> {
    image::missing(&image::NSPAWN_TOOLS, "test").or_else(crate::cluster::missing)
}

impl Guests {
    /// Boots a fresh Debian under `systemd-nspawn` for each member. Each has the package in `/vagrant`, and a share at `/mnt/nas`.
    ///
    /// # Errors
    /// The image cannot be created, or a guest does not boot.
    pub fn boot_containers(topology: Topology, image: Image) -> anyhow::Result<(Lab, Guests)> {
        Guests::boot(topology, Platform::Nspawn(Nspawn::new(image)?), None)
    }

    /// As [`Guests::boot_containers`], after each member has run its script of `preparation` and rebooted. Their disks are cached.
    ///
    /// # Errors
    /// As that, or a script fails.
    pub fn boot_prepared(
        topology: Topology,
        image: Image,
        preparation: &[&str],
    ) -> anyhow::Result<(Lab, Guests)> {
        let platform = Nspawn::new(image)?.prepared(&topology, preparation)?;
        Guests::boot(topology, Platform::Nspawn(platform), None)
    }

    fn boot_machines(
        topology: Topology,
        is_whole: bool,
        kernel: Kernel,
        has_selinux: bool,
        witness: Option<Nspawn>,
    ) -> anyhow::Result<(Lab, Guests)> {
        let labs = lab::files::base();
        std::fs::create_dir_all(&labs)?;
        room::Room::free(&labs)?.admit(topology.members.len())?;
        Guests::boot(
            topology,
            Platform::Qemu(Qemu::new(is_whole, kernel, has_selinux)?),
            witness.map(Platform::Nspawn),
        )
    }

    /// Boots a guest for each member. They live as long as the lab does.
    fn boot(
        topology: Topology,
        platform: Platform,
        witness_platform: Option<Platform>,
    ) -> anyhow::Result<(Lab, Guests)> {
        let lab = Lab::up(lab::Topology {
            nodes: Vec::new(),
            ..topology.shape()
        })?;
        let directory = lab.site().directory();
        image::make_package(directory)?;
        if matches!(platform, Platform::Qemu(_)) {
            image::make_package_disk(directory)?;
        }
        let guests = Guests {
            topology,
            id: lab.site().id().to_owned(),
            directory: directory.to_owned(),
            platform,
            witness_platform,
            switch_pid: lab.switch_pid(),
            client_pid: lab.client_pid(),
        };
        std::fs::write(
            directory.join(DESCRIPTION),
            serde_json::to_vec_pretty(&guests)?,
        )?;
        eprintln!("booting {} guests", guests.topology.members.len());
        guests.on_all(|guest| {
            guest.hardware().assemble(guest)?;
            guest.power_on()?;
            guest.wait_booted()
        })?;
        Ok((lab, guests))
    }

    fn open(directory: &Path) -> anyhow::Result<Guests> {
        let bytes = std::fs::read(directory.join(DESCRIPTION))
            .context("this lab has no guests: testbed lab up mirror --on nspawn")?;
        Ok(serde_json::from_slice(&bytes)?)
    }

    fn qemu(&self) -> Option<&Qemu> {
        match &self.platform {
            Platform::Qemu(qemu) => Some(qemu),
            Platform::Nspawn(_) => None,
        }
    }

    /// Saves the logs of all guests, and prints where they are.
    pub fn keep_logs(&self, why: &str) {
        evidence::keep(self, why);
    }

    /// Keeps other runs of scenarios out while the file is open, because each would suffer the faults of the other.
    fn reserve(&self) -> anyhow::Result<File> {
        let file = File::open(self.directory.join(DESCRIPTION))?;
        file.try_lock()
            .context("scenarios run in this lab already: wait for their end, or leave out --lab")?;
        Ok(file)
    }

    fn all(&self) -> impl Iterator<Item = Guest<'_>> {
        self.topology
            .members
            .iter()
            .map(|member| Guest { lab: self, member })
    }

    /// The guest with this name.
    ///
    /// # Errors
    /// There is none.
    pub fn named(&self, name: &str) -> anyhow::Result<Guest<'_>> {
        self.all()
            .find(|guest| guest.name() == name)
            .with_context(|| {
                let names: Vec<&str> = self.all().map(Guest::name).collect();
                format!(
                    "no guest {name} in this lab: there are {}",
                    names.join(", ")
                )
            })
    }

    /// Does the same on all guests at once.
    ///
    /// # Errors
    /// The first error of `work`.
    ///
    /// # Panics
    /// When `work` panics.
    pub fn on_all(
        &self,
        work: impl Fn(Guest<'_>) -> anyhow::Result<()> + Sync,
    ) -> anyhow::Result<()> {
        let work = &work;
        std::thread::scope(|scope| {
            let threads: Vec<_> = self
                .all()
                .map(|guest| scope.spawn(move || work(guest)))
                .collect();
            threads
                .into_iter()
                .try_for_each(|thread| thread.join().expect("work on a guest does not panic"))
        })
    }

    /// Kills these guests in the same instant.
    ///
    /// # Errors
    /// One of them has no power.
    pub fn power_cut(&self, guests: &[Guest<'_>]) -> anyhow::Result<()> {
        guests.iter().try_for_each(|guest| guest.require_power())?;
        for group in guests.chunk_by(|a, b| a.has_own_kernel() == b.has_own_kernel()) {
            group[0].hardware().power_cut(self, group)?;
        }
        guests.iter().try_for_each(|guest| guest.wait_off())
    }

    /// The pid in this file, while that process lives inside the switch.
    fn living(&self, file: &Path) -> Option<u32> {
        let pid: u32 = std::fs::read_to_string(file).ok()?.trim().parse().ok()?;
        Path::new(&format!("/proc/{}/root/proc/{pid}", self.switch_pid))
            .exists()
            .then_some(pid)
    }

    fn in_switch(&self, program: &str) -> anyhow::Result<Command> {
        entering(self.switch_pid, program)
    }

    fn client_network(&self) -> anyhow::Result<NetworkHandle> {
        NetworkHandle::of(self.client_pid)
    }

    /// The page as the client gets it.
    fn fetch(&self, url: &str) -> anyhow::Result<String> {
        succeed(entering(self.client_pid, "curl")?.args([
            "-fsS",
            "--noproxy",
            "*",
            "--max-time",
            "5",
            url,
        ]))
    }
}

fn entering(pid: u32, program: &str) -> anyhow::Result<Command> {
    let mut command = Command::new(lab::program("testbed")?);
    command.args(["__enter", "--pid", &pid.to_string(), "--", program]);
    Ok(command)
}

/// Runs a program of this machine and returns its output.
fn succeed(command: &mut Command) -> anyhow::Result<String> {
    let finished = wait::run(command, DEADLINE).with_context(|| format!("start {command:?}"))?;
    ensure!(finished.is_success(), "{command:?}: {}", finished.summary());
    Ok(finished.stdout.trim().to_owned())
}

/// Looks until `look` succeeds.
fn until<T>(what: &str, mut look: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let (begun, mut last) = (Instant::now(), "the first look took so long".to_owned());
    let found = wait::until(what, DEADLINE, || {
        look().map_err(|error| {
            last = format!("{error:#}");
            tracing::debug!("{what}: {last}");
            std::thread::sleep((begun.elapsed() / 3).clamp(LOOK_INTERVAL, 4 * LOOK_INTERVAL));
            last.clone()
        })
    })?;
    if begun.elapsed() > LONG_WAIT {
        let seconds = begun.elapsed().as_secs();
        eprintln!("  waited {seconds} s for {what}; until then: {last}");
    }
    Ok(found)
}
