//! Kernels and disks of the guests. The scripts in `testbed/guest` make them, and a cache keeps them.

use super::{room, succeed};
use crate::{lab, wait};
use anyhow::{Context as _, ensure};
use std::fs;
use std::hash::{DefaultHasher, Hasher as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const CACHE: &str = "/var/cache/sidekick-guests";
const MAKE_DEADLINE: Duration = Duration::from_secs(3600);
const TOOLS: [&str; 9] = [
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
/// The disk that each guest mounts at `/vagrant`, in the directory of the lab.
pub(super) const PACKAGE_DISK: &str = "package.img";

/// The release of Debian whose kernel the guests boot.
#[derive(Debug, Clone, Copy, Default, clap::ValueEnum)]
pub(super) enum Kernel {
    /// Linux 6.1
    #[default]
    #[value(name = "12")]
    Debian12,
    /// Linux 6.12
    #[value(name = "13")]
    Debian13,
}

impl Kernel {
    pub(super) fn part(self) -> &'static str {
        match self {
            Kernel::Debian12 => "kernel-12",
            Kernel::Debian13 => "kernel-13",
        }
    }
}

/// Why this machine cannot run guests, if it cannot.
pub(super) fn missing() -> Option<String> {
    if !cfg!(target_arch = "x86_64") {
        return Some("guests need an x86-64 machine".to_owned());
    }
    lab::missing().or_else(|| {
        let is_missing = |tool: &&str| succeed(Command::new("which").arg(tool)).is_err();
        let tool = TOOLS.into_iter().find(is_missing)?;
        Some(format!("the program {tool} is missing: tools/setup guests"))
    })
}

fn source(path: &str) -> anyhow::Result<PathBuf> {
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
    let scripts = source("testbed/guest")?;
    let mut hasher = DefaultHasher::new();
    for script in ["make", if part == "root" { "configure" } else { "init" }] {
        hasher.write(&fs::read(scripts.join(script))?);
    }
    let directory = Path::new(CACHE).join(format!("{part}-{:016x}", hasher.finish()));
    if !directory.is_dir() {
        fs::create_dir_all(CACHE)?;
        room::Room::free(Path::new(CACHE))?.admit_image()?;
        eprintln!(
            "making {} from Debian's packages, once: up to two minutes and the download",
            directory.display()
        );
        let finished = wait::run(
            Command::new(scripts.join("make")).arg(part).arg(&directory),
            MAKE_DEADLINE,
        )?;
        ensure!(finished.is_success(), "make {part}: {}", finished.summary());
    }
    Ok(directory)
}

/// Packs the programs of the lab, and puts the package on a disk with the provisioning script.
pub(super) fn make_package_disk(directory: &Path) -> anyhow::Result<()> {
    let daemon = lab::program("sknode")?;
    let programs = daemon.parent().context("sknode is in no directory")?;
    eprintln!("packing the programs of {}", programs.display());
    let tree = directory.join("package");
    let package = succeed(
        Command::new(source("packaging/deb")?)
            .arg(programs)
            .arg(&tree)
            .env("COMPRESSION", "none"),
    )?;
    fs::rename(package, tree.join("sidekick.deb"))?;
    fs::copy(source("vagrant/provision")?, tree.join("provision"))?;
    let disk = directory.join(PACKAGE_DISK);
    succeed(
        Command::new("mkfs.ext4")
            .args(["-q", "-O", "^has_journal", "-d"])
            .arg(&tree)
            .arg(disk)
            .arg("512M"),
    )?;
    Ok(fs::remove_dir_all(tree)?)
}
