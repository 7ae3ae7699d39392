//! Runs `virsh`, so that Sidekick needs libvirt's libraries only where there are guests.

use std::fs::File;
use std::io::{Seek as _, Write as _};
use std::path::Path;
use std::time::Duration;

use program::Program;
use rustix::fs::{MemfdFlags, memfd_create};

use super::domain::Domain;
use crate::error::{Context as _, Error, Result};

const DEADLINE: Duration = Duration::from_secs(120);
/// Loading a memory image takes as long as reading it.
const JOB_DEADLINE: Duration = Duration::from_secs(1800);
const JOBS: [&str; 5] = ["start", "restore", "save", "managedsave", "migrate"];

/// The commands for one guest.
pub(super) struct Virsh {
    name: String,
}

/// As `virsh domstate --reason` prints them.
pub(super) struct State {
    pub(super) name: String,
    pub(super) reason: String,
}

impl State {
    pub(super) fn is_active(&self) -> bool {
        self.name != "shut off"
    }
}

pub(super) fn is_installed() -> bool {
    Path::new("/usr/bin/virsh").exists() && Path::new("/etc/libvirt/qemu.conf").exists()
}

fn command(arguments: &[&str]) -> Program {
    let is_job = arguments.first().is_some_and(|verb| JOBS.contains(verb));
    Program::new("virsh", &["--quiet", "--connect", "qemu:///system"])
        .args(arguments)
        .within(if is_job { JOB_DEADLINE } else { DEADLINE })
}

fn output_of(command: Program) -> Result<String> {
    match command.run() {
        Ok(output) => Ok(output.trim().to_owned()),
        Err(program::Error::TimedOut(..)) => {
            Err(Error::new("libvirt does not respond", "virsh list --all"))
        }
        Err(program::Error::NotRun(_, cause)) if cause.kind() == std::io::ErrorKind::NotFound => {
            Err(Error::new(
                "libvirt is not installed",
                "apt-get install libvirt-daemon-system    # or: dnf install libvirt qemu-kvm",
            ))
        }
        Err(program::Error::Failed(.., messages)) => {
            let lines = messages
                .lines()
                .map(|line| line.trim_start_matches("error: "));
            let lines = Vec::from_iter(lines.filter(|line| !line.is_empty()).take(4));
            Err(Error::new(
                format!("libvirt: {}", lines.join(": ")),
                "virsh list --all",
            ))
        }
        Err(error) => Err(error.into()),
    }
}

pub(super) fn run(arguments: &[&str]) -> Result<String> {
    output_of(command(arguments))
}

pub(super) fn list(arguments: &[&str]) -> Result<Vec<String>> {
    Ok(run(arguments)?
        .lines()
        .map(|it| it.trim().to_owned())
        .filter(|it| !it.is_empty())
        .collect())
}

/// Appends the name of a file that has `xml`, and is on no disk.
pub(super) fn run_with(arguments: &[&str], xml: &str) -> Result<String> {
    let mut input =
        File::from(memfd_create("xml", MemfdFlags::CLOEXEC).at("create", "a file in memory")?);
    input
        .write_all(xml.as_bytes())
        .and_then(|()| input.rewind())
        .at("write", "a file in memory")?;
    output_of(command(arguments).with(|command| command.arg("/dev/stdin").stdin(input)))
}

pub(super) fn guests() -> Result<Vec<String>> {
    list(&["list", "--all", "--name"])
}

/// `xml` with the paths of the volumes that it names by their pool.
pub(super) fn with_paths(xml: &str) -> Result<String> {
    Ok(Domain::parse(xml)?.with_volumes_as_files(|pool, volume| {
        run(&["vol-path", "--pool", pool, "--vol", volume]).ok()
    }))
}

impl Virsh {
    pub(super) fn of(name: &str) -> Virsh {
        Virsh {
            name: name.to_owned(),
        }
    }

    pub(super) fn run(&self, verb: &str, options: &[&str]) -> Result<String> {
        run(&[&[verb, "--domain", &self.name], options].concat())
    }

    pub(super) fn run_with(&self, verb: &str, options: &[&str], xml: &str) -> Result<()> {
        run_with(&[&[verb, "--domain", &self.name], options].concat(), xml).map(drop)
    }

    /// Runs `migrate` or `save`. The other server may lack the pools of the guest, so it gets the paths of their volumes.
    pub(super) fn transfer(&self, verb: &str, options: &[&str]) -> Result<()> {
        let xml = self.run("dumpxml", &["--migratable", "--security-info"])?;
        match with_paths(&xml)? {
            portable if portable == xml => self.run(verb, options).map(drop),
            portable => self.run_with(verb, &[options, &["--xml"]].concat(), &portable),
        }
    }

    pub(super) fn is_listed(&self, filter: &str) -> Result<bool> {
        Ok(list(&["list", "--all", "--name", filter])?.contains(&self.name))
    }

    /// `None` if libvirt does not know the guest.
    pub(super) fn state(&self) -> Result<Option<State>> {
        match self.run("domstate", &["--reason"]) {
            Ok(text) => {
                let (name, reason) = text
                    .trim_end_matches(')')
                    .split_once(" (")
                    .unwrap_or((&text, ""));
                Ok(Some(State {
                    name: name.to_owned(),
                    reason: reason.to_owned(),
                }))
            }
            Err(error) if guests()?.contains(&self.name) => Err(error),
            Err(_) => Ok(None),
        }
    }

    /// Whether libvirt is saving it, or taking a snapshot or a backup.
    pub(super) fn has_job(&self) -> bool {
        self.run("domjobinfo", &["--rawstats"])
            .is_ok_and(|it| it.contains("operation"))
    }

    /// What it runs with, or would boot with. It has no passwords.
    pub(super) fn current_xml(&self) -> Result<String> {
        with_paths(&self.run("dumpxml", &[])?)
    }
}
