//! What a host needs in order to run a system.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use module::shell_words;
use program::Program;
use serde::{Deserialize, Serialize};

use super::below;
use super::network::Lan;
use crate::error::{Context as _, Error, Result};
use crate::tree;

pub(super) const SETTINGS_BYTES_MAX: u64 = 64 << 10;
/// Fails unless the kernel has what `start.sh` uses.
const FILTER_TRIAL: &str = "ip link add one type veth peer name two; tc qdisc add dev one clsact
    tc filter add dev one ingress protocol ip u32 match u32 0 0 action mirred egress redirect dev two";

/// Fails unless this server could run a system.
#[derive(Clone, Serialize, Deserialize)]
pub struct CheckSystemHost {
    address: Ipv4Addr,
    architecture: String,
    kernel_modules: BTreeSet<String>,
    /// Directories that are about to be filled, with the bytes that each needs.
    pub room: Vec<(PathBuf, u64)>,
}

impl CheckSystemHost {
    /// For a system of this server's architecture that loads `kernel_modules`.
    pub fn new(address: Ipv4Addr, kernel_modules: BTreeSet<String>) -> CheckSystemHost {
        CheckSystemHost {
            address,
            architecture: std::env::consts::ARCH.to_owned(),
            kernel_modules,
            room: Vec::new(),
        }
    }

    pub(crate) fn run(self, _: &Path) -> Result<()> {
        if self.architecture != std::env::consts::ARCH {
            return Err(Error::new(
                format!("its processor is not {}", self.architecture),
                "",
            ));
        }
        require_program("systemd-nspawn", "systemd-container")?;
        require_program(
            "tc",
            if Path::new("/etc/debian_version").exists() {
                "iproute2"
            } else {
                "iproute-tc"
            },
        )?;
        let lan = Lan::of(self.address)?;
        Program::new("unshare", &["--net", "sh", "-ec", FILTER_TRIAL])
            .run()
            .map_err(|error| {
                Error::new(
                    format!("its kernel cannot pass frames to a container: {error}"),
                    "modprobe --all veth sch_ingress cls_u32 act_mirred",
                )
            })?;
        if Program::new("tc", &["qdisc", "show", "dev", &lan.interface])
            .run()?
            .contains("qdisc ingress")
        {
            let why = format!(
                "{} has an ingress qdisc, which leaves no place for the filters of a system",
                lan.interface
            );
            return Err(Error::new(
                why,
                shell_words(&["tc", "qdisc", "delete", "dev", &lan.interface, "ingress"]),
            ));
        }
        for name in self.kernel_modules.iter().filter(|name| !is_loaded(name)) {
            Program::new("modprobe", &["--dry-run", "--", name])
                .run()
                .map_err(|_| {
                    Error::new(
                        format!(
                            "it lacks the kernel module {name}, which the system loads at boot"
                        ),
                        shell_words(&["modinfo", name]),
                    )
                })?;
        }
        require_room(&self.room)
    }
}

pub(super) fn require_program(name: &str, package: &str) -> Result<()> {
    let directories = ["/usr/bin", "/usr/sbin", "/bin", "/sbin"];
    if directories
        .iter()
        .any(|directory| Path::new(directory).join(name).exists())
    {
        return Ok(());
    }
    let manager = if Path::new("/etc/debian_version").exists() {
        "apt"
    } else {
        "dnf"
    };
    Err(Error::new(
        format!("the program {name} is missing"),
        format!("{manager} install {package}"),
    ))
}

/// Fails unless each file system has the bytes for its directories, which need not exist yet.
pub(super) fn require_room(directories: &[(PathBuf, u64)]) -> Result<()> {
    let mut needed = BTreeMap::<u64, u64>::new();
    for (directory, bytes) in directories {
        let Some((top, metadata)) = directory
            .ancestors()
            .find_map(|top| Some((top, top.metadata().ok()?)))
        else {
            continue;
        };
        let (total, space) = (
            needed.entry(metadata.dev()).or_default(),
            rustix::fs::statvfs(top).at("measure", top)?,
        );
        *total += bytes;
        let free = space.f_bavail * space.f_frsize;
        if *total > free {
            let why = format!(
                "{} needs {} MiB, and {} MiB are free there",
                directory.display(),
                *total >> 20,
                free >> 20
            );
            return Err(Error::new(
                why,
                "free some space, or leave a directory with the host by --local PATH",
            ));
        }
    }
    Ok(())
}

fn is_loaded(kernel_module: &str) -> bool {
    Path::new("/sys/module")
        .join(kernel_module.replace('-', "_"))
        .exists()
}

/// The kernel modules that the system in `root` wants at boot.
pub(super) fn wanted_modules(root: &Path) -> BTreeSet<String> {
    let files = tree::children(&below(root, "/etc/modules-load.d"))
        .into_iter()
        .chain([below(root, "/etc/modules")]);
    let text =
        Vec::from_iter(files.map(|file| tree::read_settings(&file, SETTINGS_BYTES_MAX))).join("\n");
    let is_name = |word: &&str| {
        !word.starts_with('-')
            && word
                .chars()
                .all(|sign| sign.is_ascii_alphanumeric() || "-_".contains(sign))
    };
    let names = text
        .lines()
        .filter_map(|line| line.split_whitespace().next());
    names.filter(is_name).map(str::to_owned).collect()
}

/// Those of them that this host has loaded.
pub(super) fn kernel_modules(root: &Path) -> BTreeSet<String> {
    wanted_modules(root)
        .into_iter()
        .filter(|name| is_loaded(name))
        .collect()
}
