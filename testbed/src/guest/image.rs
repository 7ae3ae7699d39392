//! Kernels and disks of the guests. The scripts in `testbed/guest` make them, and a cache keeps them.

use super::succeed;
use crate::{lab, wait};
use anyhow::{Context as _, ensure};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const MAKE_DEADLINE: Duration = Duration::from_secs(3600);
pub(super) const NSPAWN_TOOLS: [&str; 4] = ["systemd-nspawn", "mmdebstrap", "bindfs", "curl"];
const QEMU_TOOLS: [&str; 11] = [
    "setfattr",
    "sfdisk",
    "qemu-system-x86_64",
    "nbdkit",
    "mmdebstrap",
    "mkfs.ext4",
    "depmod",
    "cpio",
    "lz4",
    "zstd",
    "curl",
];
/// What each guest has in `/vagrant`, in the directory of the lab.
const PACKAGE: &str = "package";
/// The disk that each guest of QEMU mounts at `/vagrant`, in the directory of the lab.
pub(super) const PACKAGE_DISK: &str = "package.img";

/// The release of Debian whose kernel the guests boot.
#[derive(Debug, Clone, Copy, Default, clap::ValueEnum)]
pub(super) enum Kernel {
    /// Linux 5.10
    #[value(name = "11")]
    Debian11,
    /// Linux 6.1
    #[default]
    #[value(name = "12")]
    Debian12,
    /// Linux 6.12
    #[value(name = "13")]
    Debian13,
}

impl Kernel {
    /// The number of the release, which ends the names of its parts.
    pub(super) fn release(self) -> u8 {
        match self {
            Kernel::Debian11 => 11,
            Kernel::Debian12 => 12,
            Kernel::Debian13 => 13,
        }
    }

    /// For a server that differs from its peer.
    pub(super) fn other(self) -> Kernel {
        match self {
            Kernel::Debian12 => Kernel::Debian13,
            Kernel::Debian11 | Kernel::Debian13 => Kernel::Debian12,
        }
    }
}

/// The system that a container boots.
#[derive(Debug, Clone, Copy, Default, clap::ValueEnum)]
pub enum Image {
    /// Debian 12
    #[value(name = "12")]
    Debian12,
    /// Debian 13
    #[default]
    #[value(name = "13")]
    Debian13,
    /// Debian 13, with the packages of testbed/guest/services in its repository
    Services,
    /// Debian 13, with the packages of testbed/guest/applications in its repository
    Applications,
    /// Debian 13, with Docker and Podman in its repository
    Engines,
    /// Debian 13, with what a whole server needs, Docker, Podman and some office applications in its repository
    Whole,
    /// Debian 13, with libvirt and QEMU in its repository
    Vm,
    /// The same with Debian 12
    #[value(name = "vm-12")]
    Vm12,
}

impl Image {
    pub(super) fn part(self) -> &'static str {
        match self {
            Image::Debian12 => "container-12",
            Image::Debian13 => "container",
            Image::Services => "container-services",
            Image::Applications => "container-applications",
            Image::Engines => "container-engines",
            Image::Whole => "container-whole",
            Image::Vm => "container-vm",
            Image::Vm12 => "container-vm-12",
        }
    }
}

/// Why this machine cannot run QEMU, if it cannot.
pub(super) fn missing_for_qemu() -> Option<String> {
    if !cfg!(target_arch = "x86_64") {
        return Some("guests need an x86-64 machine".to_owned());
    }
    missing(&QEMU_TOOLS, "guests")
}

/// Why this machine cannot run a lab with these programs, which `tools/setup SETUP` installs.
pub(super) fn missing(tools: &[&str], setup: &str) -> Option<String> {
    lab::missing().or_else(|| {
        let tool = tools.iter().find(|it| lab::files::tool(it).is_none())?;
        Some(format!(
            "the program {tool} is missing: tools/setup {setup}"
        ))
    })
}

pub(super) fn source(path: &str) -> anyhow::Result<PathBuf> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name(path);
    ensure!(
        path.exists(),
        "{} is missing: guests need the source tree in which testbed was built",
        path.display()
    );
    Ok(path)
}

/// The directory of a part. It is made at its first use, and again when the scripts have changed.
pub(super) fn cached(part: &str) -> anyhow::Result<PathBuf> {
    let mut make = Command::new(source("testbed/guest/make")?);
    let finished = wait::run(make.arg(part), MAKE_DEADLINE)?;
    ensure!(finished.is_success(), "make {part}: {}", finished.summary());
    eprint!("{}", finished.stderr);
    Ok(finished.stdout.trim().into())
}

/// Packs the programs of the lab, and puts the provisioning script beside the package.
pub(super) fn make_package(directory: &Path) -> anyhow::Result<()> {
    let daemon = lab::program("sknode")?;
    let programs = daemon.parent().context("sknode is in no directory")?;
    eprintln!("packing the programs of {}", programs.display());
    let tree = directory.join(PACKAGE);
    let package = succeed(
        Command::new(source("packaging/deb")?)
            .arg(programs)
            .arg(&tree)
            .env("COMPRESSION", "none"),
    )?;
    fs::rename(package, tree.join("sidekick.deb"))?;
    fs::copy(source("vagrant/provision")?, tree.join("provision"))?;
    Ok(())
}

/// Copies the result of `make_package` to a disk.
pub(super) fn make_package_disk(directory: &Path) -> anyhow::Result<()> {
    let (tree, disk) = (directory.join(PACKAGE), directory.join(PACKAGE_DISK));
    succeed(
        Command::new("mkfs.ext4")
            .args(["-q", "-O", "^has_journal", "-d"])
            .arg(&tree)
            .arg(disk)
            .arg("512M"),
    )
    .map(drop)
}
