//! `testbed guests ...`, and what `testbed lab` does with `--on qemu` and `--on nspawn`.

use super::disk::FileSystem;
use super::image::{self, Kernel};
use super::machine::Fault;
use super::provision::provision;
use super::scenario::{self, Scenario};
use super::{DESCRIPTION, Guests, evidence};
use crate::cluster::package::Mode;
use crate::cluster::profile::Profile;
use crate::lab::command_line::{Platform, directory_of};
use crate::lab::{self, Lab};
use crate::topology::Topology;
use anyhow::{bail, ensure};
use clap::{Args, Subcommand};
use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

/// A lab and its first module are up in about this time under emulation.
const START_S: u32 = 90;

/// How guests are made.
#[derive(Debug, Clone, Copy, Args)]
pub struct GuestOptions {
    /// The release of Debian whose kernel the guests boot [default: 12]
    #[arg(long, value_enum)]
    kernel: Option<Kernel>,
    /// The file system of their data disks [default: ext4]
    #[arg(long, value_enum)]
    file_system: Option<FileSystem>,
    /// Boot with SELinux enforcing instead of AppArmor
    #[arg(long)]
    selinux: bool,
    /// The system that containers boot; QEMU knows only `whole` [default: 13]
    #[arg(long, value_enum)]
    image: Option<super::Image>,
    /// The lease profile of the guests [default: wide under emulation]
    #[arg(long, value_enum)]
    profile: Option<Profile>,
    /// Boots the witness as a container. An emulated one takes up to half a core from the servers, even while it is idle.
    #[arg(skip)]
    has_container_witness: bool,
}

impl GuestOptions {
    fn is_whole(self) -> bool {
        matches!(self.image, Some(super::Image::Whole))
    }

    /// Refuses an option that this platform would ignore.
    pub(crate) fn check(self, on: Platform) -> anyhow::Result<()> {
        ensure!(
            self.image.is_none()
                || on == Platform::Nspawn
                || on == Platform::Qemu && self.is_whole(),
            "--image is for containers: use --on nspawn"
        );
        ensure!(
            (self.kernel.is_none() && !self.selinux) || on == Platform::Qemu,
            "--kernel or --selinux is for guests with a kernel of their own: use --on qemu"
        );
        ensure!(
            self.file_system.is_none() || on == Platform::Qemu,
            "--file-system is for guests with disks of their own: use --on qemu"
        );
        ensure!(
            self.profile.is_none() || on != Platform::Namespaces,
            "--profile is for guests: add --on qemu or --on nspawn"
        );
        Ok(())
    }
}

/// The arguments of `testbed guests`.
#[derive(Debug, Args)]
pub struct Options {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List the scenarios with their durations
    List,
    /// Play scenarios on two servers and a witness
    Run(RunOptions),
    /// Do something to a guest of `testbed lab up --on qemu` or `--on nspawn`
    Fault {
        /// Name of the lab; may be left out when there is only one
        #[arg(long)]
        lab: Option<String>,
        /// Name of the guest, such as s1
        guest: String,
        #[command(subcommand)]
        fault: Fault,
    },
}

#[derive(Debug, Args)]
struct RunOptions {
    /// Names of scenarios [default: all that can share a lab]
    names: Vec<String>,
    /// Rounds of each scenario [default: as the list says]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    repeat: Option<u32>,
    #[command(flatten)]
    mode: Mode,
    /// Keep the logs of a round that takes longer [default: twice what the list says]
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..=86_400))]
    slow: Option<u64>,
    /// Use this lab, which has the guests s1, s2 and w, and leave it up
    #[arg(long, conflicts_with_all = ["kernel", "file_system", "profile", "selinux"])]
    lab: Option<String>,
    #[command(flatten)]
    guests: GuestOptions,
}

/// Runs `testbed guests ...`.
///
/// # Errors
/// A scenario fails, or a guest cannot be reached.
pub fn run(options: &Options) -> anyhow::Result<ExitCode> {
    match &options.verb {
        Verb::List => {
            for Scenario {
                name,
                about,
                rounds,
                round_s,
                ..
            } in scenario::ALL
            {
                writeln!(
                    std::io::stdout(),
                    "{name:18} {rounds:2} x {round_s:3} s  {about}"
                )?;
            }
        }
        Verb::Run(options) => return play(options),
        Verb::Fault { lab, guest, fault } => Guests::open(&directory_of(lab.as_deref())?)?
            .named(guest)?
            .suffer(*fault)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn chosen(options: &RunOptions) -> anyhow::Result<Vec<Scenario>> {
    let mut chosen: Vec<Scenario> = match options.names.as_slice() {
        [] => scenario::ALL
            .iter()
            .filter(|it| !it.changes_system())
            .copied()
            .collect(),
        names => names
            .iter()
            .map(|name| Scenario::named(name))
            .collect::<anyhow::Result<_>>()?,
    };
    if let Some(Scenario { name, .. }) = chosen.iter().find(|it| it.changes_system()) {
        ensure!(
            chosen.len() == 1 && options.mode == Mode::default(),
            "{name} reconfigures its guests and installs its own module, so it takes no other scenario, --ack or --cache: testbed guests run {name}"
        );
    }
    for scenario in &mut chosen {
        scenario.rounds = options.repeat.unwrap_or(scenario.rounds);
    }
    Ok(chosen)
}

fn play(options: &RunOptions) -> anyhow::Result<ExitCode> {
    let chosen = chosen(options)?;
    if let Some(why) = image::missing_for_qemu() {
        return crate::skipped("guests", &why, false);
    }
    let seconds: u32 = chosen
        .iter()
        .map(|scenario| scenario.rounds * scenario.round_s)
        .sum();
    eprintln!(
        "this takes about {} minutes under emulation",
        (START_S + seconds).div_ceil(60)
    );
    let (_own_lab, guests) = if let Some(name) = &options.lab {
        (None, Guests::open(&directory_of(Some(name))?)?)
    } else {
        let topology = Topology {
            modules: Vec::new(),
            ..Topology::load("mirror")?
        };
        let selinux = options.guests.selinux || chosen.iter().any(Scenario::needs_selinux);
        let lab = up(
            topology,
            Platform::Qemu,
            GuestOptions {
                selinux,
                image: chosen
                    .iter()
                    .find_map(Scenario::image)
                    .or(options.guests.image),
                // These scenarios neither reconfigure the witness nor inject faults into it.
                has_container_witness: chosen.iter().all(Scenario::changes_system)
                    && super::missing_for_containers().is_none(),
                ..options.guests
            },
            false,
        )?;
        let guests = Guests::open(lab.site().directory())?;
        (Some(lab), guests)
    };
    ensure!(
        guests.qemu().is_some(),
        "these scenarios need guests with kernels and disks of their own: leave out --lab"
    );
    let _only_run = guests.reserve()?;
    for scenario in chosen {
        scenario
            .play(&guests, options.mode, options.slow.map(Duration::from_secs))
            .inspect_err(|_| evidence::keep(&guests, "the scenario has failed"))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Starts a lab of guests. Bare guests are booted, and have no Sidekick.
///
/// # Errors
/// This machine lacks a program, memory or disk, or a guest does not come up.
pub(crate) fn up(
    topology: Topology,
    on: Platform,
    options: GuestOptions,
    is_bare: bool,
) -> anyhow::Result<Lab> {
    let is_qemu = on == Platform::Qemu;
    let missing = if is_qemu {
        image::missing_for_qemu()
    } else {
        super::missing_for_containers()
    };
    if let Some(why) = missing {
        bail!("no guests can run here: {why}");
    }
    eprintln!("preparing the image; its first use takes up to two minutes and a download");
    let (lab, guests) = if is_qemu {
        Guests::boot_machines(
            topology,
            options.is_whole(),
            options.kernel.unwrap_or_default(),
            options.selinux,
            options
                .has_container_witness
                .then(|| super::Nspawn::new(super::Image::default()))
                .transpose()?,
        )?
    } else {
        Guests::boot_containers(topology, options.image.unwrap_or_default())?
    };
    if let Some(file_system) = options.file_system {
        guests.on_all(|guest| match guest.has_own_kernel() {
            true => file_system.create(guest),
            false => Ok(()),
        })?;
    }
    if !is_bare {
        let usual = if guests.qemu().is_some_and(|qemu| !qemu.has_kvm) {
            Profile::Wide
        } else {
            Profile::Default
        };
        provision(&guests, options.profile.unwrap_or(usual))
            .inspect_err(|_| evidence::keep(&guests, "the guests are no cluster"))?;
    }
    Ok(lab)
}

/// Text for people: how to reach a lab of guests.
///
/// # Errors
/// The lab has no guests.
pub fn how_to_talk(lab: &Lab) -> anyhow::Result<String> {
    let (id, directory) = (lab.site().id(), lab.site().directory());
    let guests = Guests::open(directory)?;
    let first = guests.all().next().map_or("", |guest| guest.name());
    Ok(format!(
        "lab {id} is up in {directory}\n\
         \x20 {testbed} lab exec --lab {id} {first} -- skcli module status\n\
         \x20 {testbed} guests fault --lab {id} {first} power-cut\n\
         \x20 {testbed} lab down {id}\n",
        directory = directory.display(),
        testbed = lab::program("testbed")?.display(),
    ))
}

/// Whether this place of the lab in `directory` can only be a guest.
pub fn is_guest(directory: &Path, place: &str) -> bool {
    directory.join(DESCRIPTION).exists() && ![lab::CLIENT, lab::SWITCH].contains(&place)
}

/// Runs a command in a guest, and prints its output when it has ended.
///
/// # Errors
/// There is no such guest, or it does not answer.
pub fn exec(directory: &Path, guest: &str, command: &[String]) -> anyhow::Result<ExitCode> {
    let quoted: Vec<String> = command
        .iter()
        .map(|word| format!("'{}'", word.replace('\'', r"'\''")))
        .collect();
    let (status, output) = Guests::open(directory)?
        .named(guest)?
        .exec(&quoted.join(" "))?;
    std::io::stdout().write_all(&output)?;
    Ok(ExitCode::from(status))
}
