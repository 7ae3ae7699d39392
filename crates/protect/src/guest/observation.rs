//! Follows a guest on the primary: records its changes, and finds storage that is not replicated.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use module::shell_words;
use serde::{Deserialize, Serialize};

use super::domain::{Domain, Use, UsedFile};
use super::guard::{self, Flag};
use super::images::Storage;
use super::record::Record;
use super::requirements::{Requirements, processor_of};
use super::virsh::{self, State, Virsh};
use super::{Guest, Locked, resolved};
use crate::error::{Error, Result};
use crate::tree;

const DEFINITIONS: &str = "/etc/libvirt/qemu";
const RUNNING_DEFINITIONS: &str = "/run/libvirt/qemu";
/// `virtlogd` limits each to 2 MiB.
const LOGS: &str = "/var/log/libvirt/qemu";
const DAEMONS: [&str; 2] = ["/run/libvirtd.pid", "/run/virtqemud.pid"];
const IMAGES: &str = "/var/lib/libvirt/images";

/// The reasons for `shut off` that mean a command, or a shutdown from inside.
const DELIBERATE: [&str; 4] = ["shutdown", "destroyed", "saved", "from snapshot"];

/// The reasons for `paused` that libvirt ends by itself.
const PASSING: [&str; 5] = [
    "saving",
    "creating snapshot",
    "dumping",
    "starting up",
    "shutting down",
];

/// A guest in a list.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct GuestSummary {
    /// Its name.
    pub name: String,
    /// As in `virsh list`.
    pub state: String,
    /// Its virtual processors.
    pub processors: u32,
    /// Its memory.
    pub memory_bytes: u64,
}

/// A protected guest at one moment.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Observation {
    /// What is shown.
    pub summary: GuestSummary,
    /// Why it must be restarted.
    pub failure: Option<String>,
    /// Why it does not execute although it has not failed, and the command that changes that.
    pub halt: Option<Error>,
    /// What a failover would lose.
    pub unprotected: Vec<Error>,
    /// The first of those that a planned move would lose too.
    pub obstacle: Option<String>,
    /// Another guest uses the mirror, and would lose its disk in a move.
    pub intruder: Option<String>,
    /// A block job that a crash has interrupted.
    pub interrupted: Option<Error>,
    /// What the standby must have.
    pub requirements: Requirements,
    /// It has memory that a live migration can move.
    pub can_migrate: bool,
}

/// The unprotected guests of this server.
#[derive(Serialize, Deserialize)]
pub struct ListGuests;

/// Updates the record. Returns `None` while the guest is not this server's.
#[derive(Serialize, Deserialize)]
pub struct ObserveGuest(pub Guest);

impl GuestSummary {
    pub(super) fn of(domain: &Domain<'_>, state: Option<&State>) -> GuestSummary {
        GuestSummary {
            name: domain.text("name").to_owned(),
            state: state.map_or("undefined", |it| &it.name).to_owned(),
            processors: domain.processors(),
            memory_bytes: domain.memory_bytes(),
        }
    }
}

impl ListGuests {
    pub(crate) fn run(self, _root: &Path) -> Result<Vec<GuestSummary>> {
        let (names, hooks) = (
            if virsh::is_installed() {
                virsh::guests()?
            } else {
                Vec::new()
            },
            guard::hooks(),
        );
        let unprotected = names
            .iter()
            .filter(|name| hooks.iter().all(|it| it.1 != **name))
            .map(|it| Virsh::of(it));
        unprotected
            .map(|it| {
                Ok(GuestSummary::of(
                    &Domain::parse(&it.current_xml()?)?,
                    it.state()?.as_ref(),
                ))
            })
            .collect()
    }
}

/// Changes whenever libvirt changes the guest or is stopped, or the guest's process ends. It accesses no replicated directory.
pub fn fingerprint(name: &str) -> (bool, [Option<SystemTime>; 8]) {
    let files = [
        format!("/etc/libvirt/qemu/{name}.xml"),
        format!("/etc/libvirt/qemu/autostart/{name}.xml"),
        format!("/run/libvirt/qemu/{name}.xml"),
        format!("/var/lib/libvirt/qemu/snapshot/{name}"),
        format!("/var/lib/libvirt/qemu/checkpoint/{name}"),
        // A new guest may be a clone with its disk in the mirror.
        DEFINITIONS.to_owned(),
        "/run/libvirt/libvirt-sock".to_owned(),
        "/run/libvirt/virtqemud-sock".to_owned(),
    ];
    (
        guard::process_of(name).is_some(),
        files.map(|it| {
            std::fs::symlink_metadata(it)
                .and_then(|it| it.modified())
                .ok()
        }),
    )
}

/// Whether another process than libvirt has ended the last run of a guest with a signal. libvirt takes that for a shutdown.
fn was_terminated(name: &str) -> bool {
    let log = std::fs::read(format!("{LOGS}/{name}.log")).unwrap_or_default();
    let daemons = DAEMONS
        .iter()
        .filter_map(|file| std::fs::read_to_string(file).ok());
    let daemons = Vec::from_iter(daemons);
    terminator(&String::from_utf8_lossy(&log)).is_some_and(|sender| {
        !daemons.is_empty() && daemons.iter().all(|daemon| daemon.trim() != sender)
    })
}

/// The process that has first signalled QEMU since its last start, according to the `log` of the guest.
fn terminator(log: &str) -> Option<&str> {
    let last_run = log.rsplit(": starting up libvirt").next()?;
    let (_, signal) = last_run.split_once("terminating on signal ")?;
    let (_, sender) = signal.lines().next()?.split_once(" from pid ")?;
    sender.split(' ').next()
}

pub(super) fn definition_time(name: &str) -> Option<SystemTime> {
    let (_, [definition, ..]) = fingerprint(name);
    definition
}

impl ObserveGuest {
    pub(crate) fn run(self, root: &Path) -> Result<Option<Observation>> {
        let guest = self.0.lock(root)?;
        if !guest.guard.has(Flag::Primary)
            || guest.guard.has(Flag::Arriving)
            || !guest.guard.has(Flag::Ready) && !guest.has_process()
        {
            return Ok(None);
        }
        // libvirt has failed after a move, or the module has got its `<guest>` while that was running.
        if !guest.guard.has(Flag::Ready) {
            guest.take_over(false, &mut Vec::new())?;
        }
        // QEMU waits for libvirt after a shutdown, so one that has vanished without libvirt has crashed.
        if !guest.has_process()
            && let Err(error) = guest.virsh.state()
        {
            if guest.record()?.is_some_and(|it| it.is_off) {
                return Err(error);
            }
            return Ok(Some(Observation {
                summary: GuestSummary {
                    name: guest.guest.name,
                    state: "crashed".to_owned(),
                    ..GuestSummary::default()
                },
                failure: Some(format!("its process has exited; {}", error.why)),
                ..Observation::default()
            }));
        }
        guest.observe().map(Some)
    }
}

impl Locked {
    pub(super) fn export_with_state(&self) -> Result<(Record, Option<State>)> {
        let mut record = self.record()?.unwrap_or_default();
        // Only `unprotect` removes a guest. libvirt would delete the TPM state of an undefined one.
        if !self.virsh.is_listed("--persistent")? {
            match self.has_process() {
                true => {
                    _ = virsh::run_with(
                        &["define"],
                        &self
                            .virsh
                            .run("dumpxml", &["--inactive", "--security-info"])?,
                    )?
                }
                false => self.import(&mut record)?,
            }
        }
        let state = self.virsh.state()?;
        // libvirt forgets the reason when it restarts.
        let is_off = state.as_ref().is_some_and(|it| {
            let is_deliberate = || {
                DELIBERATE.contains(&it.reason.as_str())
                    && !(it.reason == "shutdown" && was_terminated(&self.guest.name))
            };
            !it.is_active() && (record.is_off || is_deliberate())
        });
        Ok((self.export(record, is_off)?, state))
    }

    fn observe(&self) -> Result<Observation> {
        let (record, state) = self.export_with_state()?;
        let (xml, next_xml) = (
            self.virsh.current_xml()?,
            virsh::with_paths(&self.virsh.run("dumpxml", &["--inactive"])?)?,
        );
        let (domain, mirrored) = (Domain::parse(&xml)?, self.real_directories());
        let is_active = state.as_ref().is_some_and(State::is_active);
        let mut found = Observation {
            summary: GuestSummary::of(&domain, state.as_ref()),
            interrupted: record
                .interrupted
                .first()
                .map(|it| it.finding(&self.guest.name)),
            ..Observation::default()
        };
        match state.as_ref().map_or(("undefined", ""), |it| {
            (it.name.as_str(), it.reason.as_str())
        }) {
            _ if record.is_off => found.halt = Some(Error::new("shut off", self.command("start"))),
            (name @ ("shut off" | "crashed" | "undefined"), reason)
            | (name @ "paused", reason @ ("crashed" | "watchdog")) => {
                found.failure = Some(format!("it is {name} ({reason})"))
            }
            ("paused", reason) if PASSING.contains(&reason) => {}
            ("paused", reason) => {
                found.halt = Some(Error::new(
                    format!("paused ({reason})"),
                    self.command("resume"),
                ))
            }
            ("pmsuspended", _) => {
                found.halt = Some(Error::new("asleep", self.command("dompmwakeup")))
            }
            _ => {}
        }
        let mut storage = Storage::named(&xml, &record.definition)?;
        if !is_active {
            found.unprotected.extend(storage.add_chains().err());
            found
                .unprotected
                .extend(self.virsh.is_listed("--with-managed-save")?.then(|| {
                    Error::new(
                        "libvirt has saved its memory on this server only",
                        self.command("start"),
                    )
                }));
        }
        for file in storage
            .files
            .iter()
            .filter(|it| !tree::is_below(&resolved(&it.path), &mirrored))
        {
            match (file.kind, file.path.metadata()) {
                (Use::Medium, found_here) => found
                    .requirements
                    .media
                    .extend(found_here.map(|it| (file.path.clone(), it.len()))),
                _ => found.unprotected.push(Error::new(
                    format!("{} is not replicated", file.path.display()),
                    self.remedy(file, is_active && domain.files().contains(file)),
                )),
            }
        }
        let obstacles = std::collections::BTreeSet::from_iter(
            [domain.obstacles(), Domain::parse(&next_xml)?.obstacles()].concat(),
        );
        found.unprotected.extend(
            obstacles
                .into_iter()
                .map(|it| Error::new(it, self.command("edit"))),
        );
        found.obstacle = found.unprotected.first().map(|it| it.why.clone());
        let intruder = self.intruder(&mirrored);
        found.intruder = intruder.as_ref().map(|it| it.why.clone());
        found.unprotected.extend(intruder);
        found
            .unprotected
            .extend(self.lost_at_boot(&domain, &Domain::parse(&next_xml)?));
        found.unprotected.extend(record.refused.iter().map(|it| {
            Error::new(
                format!("this server's libvirt has refused its snapshot {}", it.name),
                "virsh version",
            )
        }));
        found
            .unprotected
            .extend(self.guard.install(&self.guest.name).err());
        // QEMU writes the bitmaps of checkpoints when it arrives, and a tmpfs can hide only a directory inside the mirror.
        let is_coverable = |it: PathBuf| {
            it.is_dir()
                && !mirrored.contains(&resolved(&it))
                && Domain::parse(&next_xml).is_ok_and(|next| next.tpm_state() == Some(it))
        };
        found.can_migrate = is_active
            && domain.tpm_state().is_none_or(is_coverable)
            && !record.definition.history.iter().any(|it| it.is_checkpoint);
        found.requirements.processor = processor_of(&domain)?;
        found.requirements.memory_bytes = if record.is_off {
            0
        } else {
            domain.memory_bytes()
        };
        found.requirements.domains = vec![xml.clone(), next_xml];
        Ok(found)
    }

    /// Another guest with a file in the mirror, where `virt-clone` puts it. Reading libvirt's files saves a `virsh` for each guest.
    fn intruder(&self, mirrored: &[PathBuf]) -> Option<Error> {
        let definitions = [DEFINITIONS, RUNNING_DEFINITIONS].map(|it| tree::children(it.as_ref()));
        definitions.iter().flatten().find_map(|path| {
            let name = tree::name(path)
                .strip_suffix(".xml")
                .filter(|it| *it != self.guest.name)?;
            let files = Domain::parse(&std::fs::read_to_string(path).ok()?)
                .ok()?
                .files();
            // Only by name: the path of another guest may lead to a share that hangs.
            let file = files.into_iter().find(|it| {
                it.kind != Use::Medium
                    && tree::is_below(&it.path, mirrored.iter().chain(&self.guest.directories))
            })?;
            let (from, edit) = (
                file.path.to_string_lossy(),
                shell_words(&["virsh", "edit", name]),
            );
            let verb = if file.kind == Use::Layer { "cp" } else { "mv" };
            Some(Error::new(
                format!("the guest {name} uses {from}, which only the primary can write"),
                format!(
                    "{} && {edit}    # while it is shut off; enter the new path",
                    shell_words(&[verb, "-n", &from, IMAGES])
                ),
            ))
        })
    }

    /// The disks and network cards of the running guest that it would not have after a failover.
    fn lost_at_boot(&self, running: &Domain<'_>, next: &Domain<'_>) -> Vec<Error> {
        let (mut lost, next_files) = (Vec::new(), next.files());
        for disk in running.files().iter().filter(|it| it.kind == Use::Disk) {
            let path = disk.path.to_string_lossy();
            match next_files.iter().find(|it| it.device == disk.device) {
                Some(same) if same.path == disk.path => {}
                Some(other) => lost.push(Error::new(
                    format!(
                        "it writes to {path}, but would boot with {}",
                        other.path.display()
                    ),
                    self.command("edit"),
                )),
                None => lost.push(Error::new(
                    format!("it writes to {path}, but would boot without it"),
                    shell_words(&[
                        "virsh",
                        "attach-disk",
                        &self.guest.name,
                        &path,
                        disk.device.as_deref().unwrap_or_default(),
                        "--subdriver",
                        disk.format.as_deref().unwrap_or("raw"),
                        "--config",
                    ]),
                )),
            }
        }
        let next_cards = next.cards();
        let cards = running.cards().into_iter();
        lost.extend(cards.filter(|it| !next_cards.contains(it)).map(|it| {
            Error::new(
                format!("it would boot without its network card {it}"),
                self.command("edit"),
            )
        }));
        lost
    }

    fn command(&self, verb: &str) -> String {
        shell_words(&["virsh", verb, &self.guest.name])
    }

    /// The command that brings `file` into the mirror.
    fn remedy(&self, file: &UsedFile, is_in_use: bool) -> String {
        let (Guest { module, name, .. }, target) = (
            &self.guest,
            self.shared.with_file_name(tree::name(&file.path)),
        );
        match &file.device {
            Some(device) if is_in_use && !target.exists() => shell_words(&[
                "virsh",
                "blockcopy",
                name,
                device,
                &target.to_string_lossy(),
                "--wait",
                "--pivot",
                "--transient-job",
            ]),
            None if file.kind == Use::State && file.path.is_dir() => shell_words(&[
                "skcli",
                "module",
                "add",
                module,
                "--dir",
                &tree::parent(&file.path).to_string_lossy(),
            ]),
            _ => format!(
                "skcli unprotect {module} && skcli protect --vm {} --name {module}",
                shell_words(&[name])
            ),
        }
    }
}

#[test]
fn only_a_signal_of_the_last_run_counts() {
    let start = "10:00: starting up libvirt version: 11.3.0\n";
    let signal = |sender| {
        format!("10:01 qemu-system-x86_64: terminating on signal 15 from pid {sender} (bash)\n")
    };
    assert_eq!(
        terminator(&[start, &signal(7), &signal(8)].concat()),
        Some("7")
    );
    assert_eq!(terminator(&[start, &signal(7), start].concat()), None);
}
