//! Starts and stops a guest on the primary.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::domain::{Domain, Use};
use super::guard::Flag;
use super::record::{Definition, Record};
use super::ticket::{self, Available, Stamps, Step, Ticket};
use super::{Guest, Locked, read_json, requirements, virsh};
use crate::error::{Context as _, Error, Result};
use crate::tree;

pub(super) const TICKET: &str = "ticket.json";
pub(super) const MEMORY: &str = "memory";
pub(super) const MANAGED_SAVE_DIRECTORY: &str = "/var/lib/libvirt/qemu/save";
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A guest that is booting, or whose screen is asleep, misses the power button.
const BUTTON_INTERVAL: Duration = Duration::from_secs(5);

/// Resumes, restores or boots the guest, unless it was shut off on purpose. Returns lines for the module's log.
#[derive(Serialize, Deserialize)]
pub struct StartGuest(pub Guest);

/// Shuts the guest down, and powers it off after `timeout`.
#[derive(Serialize, Deserialize)]
pub struct StopGuest {
    /// The guest.
    pub guest: Guest,
    /// `stoptimeout`.
    pub timeout: Duration,
}

impl StartGuest {
    pub(crate) fn run(self, root: &Path) -> Result<Vec<String>> {
        self.0.lock(root)?.start()
    }
}

impl StopGuest {
    pub(crate) fn run(self, root: &Path) -> Result<()> {
        let guest = self.guest.lock(root)?;
        guest.discard_arrival()?;
        let mut exported = Ok(());
        if guest.guard.has(Flag::Ready) {
            guest.set(Flag::Ready, false)?;
            exported = guest
                .record()
                .and_then(|it| guest.export(it.unwrap_or_default(), false))
                .map(drop);
            // This fails unless it is paused.
            let _ = guest.virsh.run("resume", &[]);
        }
        if !guest.shut_down(self.timeout) {
            guest.destroy()?;
            return Err(Error::new(
                "the guest did not shut down, and was powered off",
                "",
            ));
        }
        exported
    }
}

pub(super) fn stamps(disks: impl Iterator<Item = PathBuf>) -> Stamps {
    disks
        .filter_map(|path| {
            path.metadata()
                .ok()
                .map(|it| (path, (it.len(), it.mtime())))
        })
        .collect()
}

impl Locked {
    pub(super) fn start(&self) -> Result<Vec<String>> {
        let ticket = read_json::<Ticket>(&self.shared.join(TICKET)).unwrap_or_default();
        let (disks, processor) = match &ticket {
            Some(Ticket::Saved { disks, processor }) => {
                (stamps(disks.keys().cloned()), processor.as_deref())
            }
            Some(Ticket::Migrated { .. }) | None => (Stamps::new(), None),
        };
        if matches!(ticket, Some(Ticket::Saved { .. })) {
            self.require_devices()?;
        }
        let available = Available {
            arrived: self
                .guard
                .get(Flag::Arriving)
                .filter(|_| self.has_process()),
            disks,
        };
        let (memory, mut log) = (self.shared.join(MEMORY), Vec::new());
        for step in ticket::steps(ticket.as_ref(), &available) {
            let continued = match step {
                Step::Spend => {
                    tree::remove(&self.shared.join(TICKET))?;
                    continue;
                }
                Step::Discard => {
                    self.discard_arrival()?;
                    continue;
                }
                Step::Resume => self.resume_arrival(matches!(
                    ticket,
                    Some(Ticket::Migrated {
                        was_paused: true,
                        ..
                    })
                )),
                Step::Restore => {
                    let files =
                        Domain::parse(&self.take_over(false, &mut log)?.definition.xml)?.files();
                    match files.iter().find(|it| {
                        it.kind == Use::Disk
                            && it.path.exists()
                            && !available.disks.contains_key(&it.path)
                    }) {
                        Some(new) => Err(Error::new(
                            format!(
                                "it has got the disk {} since it was saved",
                                new.path.display()
                            ),
                            "",
                        )),
                        None => requirements::require_processor(processor).and_then(|()| {
                            virsh::run(&["restore", &memory.to_string_lossy()]).map(drop)
                        }),
                    }
                }
                Step::Boot => {
                    log.extend(ticket.as_ref().map(|_| "warning: the memory of the guest is lost, or its disks have changed since it was saved".to_owned()));
                    tree::remove(&memory)?;
                    self.boot(ticket.is_none(), &mut log)?;
                    break;
                }
            };
            match continued {
                Ok(()) => {
                    log.push("the guest continues without a reboot".to_owned());
                    let finished = if step == Step::Resume {
                        self.take_over(false, &mut log).map(drop)
                    } else {
                        tree::remove(&memory)
                    };
                    // It runs, so no failure may restart it now. The status reports a guest that is not ready.
                    log.extend(finished.err().map(|it| format!("error: {it}")));
                    self.set_clock();
                    break;
                }
                Err(error) => log.push(format!("warning: the guest could not continue: {error}")),
            }
        }
        Ok(log)
    }

    /// The clock has stood still during a move. Only a guest agent can set it.
    fn set_clock(&self) {
        if self.virsh.run("domtime", &[]).is_ok() {
            // virsh sends whole seconds, which at any other moment could set the clock back.
            let elapsed = chrono::Utc::now().timestamp_subsec_nanos().into();
            sleep(Duration::from_secs(1).saturating_sub(Duration::from_nanos(elapsed)));
            let _ = self.virsh.run("domtime", &["--now"]);
        }
    }

    /// Keeps saved memory while the guest could not boot either, as before a bridge is up.
    fn require_devices(&self) -> Result<()> {
        let (is_defined, record) = (
            self.virsh.state()?.is_some(),
            self.record()?.unwrap_or_default(),
        );
        let xml = if is_defined && self.has_written(&record) {
            self.virsh.current_xml()?
        } else {
            record.definition.xml
        };
        requirements::missing_devices(&Domain::parse(&xml)?)?
            .pop()
            .map_or(Ok(()), |it| Err(Error::new(it, "")))
    }

    fn boot(&self, may_have_crashed: bool, log: &mut Vec<String>) -> Result<()> {
        let record = self.take_over(may_have_crashed, log)?;
        if self.has_process() {
            return Ok(());
        }
        if record.is_off {
            log.push("the guest stays shut off".to_owned());
            return Ok(());
        }
        // libvirt may not have noticed that fencing has killed it.
        self.destroy()?;
        for file in self.eject_missing_media("--config")? {
            log.push(format!(
                "warning: ejected {file}, which this server does not have"
            ));
        }
        let is_saved = self.virsh.is_listed("--with-managed-save")?;
        if is_saved {
            self.require_devices()?;
        }
        if is_saved
            && self
                .restore_managed_save()
                .inspect_err(|it| log.push(format!("warning: the guest could not continue: {it}")))
                .is_ok()
        {
            log.push("the guest continues without a reboot".to_owned());
            return Ok(());
        }
        self.virsh.run("start", &["--force-boot"])?;
        log.push("the guest boots".to_owned());
        Ok(())
    }

    /// libvirt neither boots nor restores a guest whose CD-ROM image is missing. `scope` is `--config` or `--live`. Returns those files.
    pub(super) fn eject_missing_media(&self, scope: &str) -> Result<Vec<String>> {
        let (xml, mut ejected) = (self.virsh.current_xml()?, Vec::new());
        for (device, file) in Domain::parse(&xml)?.removable_media() {
            // A running guest may still read a file that root cannot, as on a share.
            if !Path::new(file).try_exists().unwrap_or(scope == "--live") {
                let options = ["--path", device, "--eject", "--force", scope];
                self.virsh.run("change-media", &options)?;
                ejected.push(file.to_owned());
            }
        }
        Ok(ejected)
    }

    /// `virsh start` removes the image only after the guest has resumed, and not durably, so a power cut could bring it back (R25).
    pub(super) fn restore_managed_save(&self) -> Result<()> {
        let image = Path::new(MANAGED_SAVE_DIRECTORY).join(format!("{}.save", self.guest.name));
        let spent = image.with_extension("spent");
        tree::remove(&spent)?;
        fs::hard_link(&image, &spent).at("create", &spent)?;
        let restored = self
            .virsh
            .run("managedsave-remove", &[])
            .and_then(|_| tree::sync_parent(&image))
            .and_then(|()| virsh::run(&["restore", &spent.to_string_lossy()]));
        // The guest may be running. The next adoption replaces the file.
        let _ = tree::remove(&spent);
        restored.map(drop)
    }

    /// Makes this server's libvirt the reference for the guest, and lets it start there.
    pub(super) fn take_over(
        &self,
        may_have_crashed: bool,
        log: &mut Vec<String>,
    ) -> Result<Record> {
        let initial = self.shared.with_file_name(module::template::vm::DEFINITION);
        let mut record = match self.record()? {
            Some(mut record) if self.has_written(&record) && self.virsh.state()?.is_some() => {
                if !may_have_crashed
                    || !record.may_lag
                    || self.has_process()
                    || self.is_definition_newer()
                {
                    return self.set(Flag::Ready, true).map(|()| record);
                }
                // libvirt does not sync its definition, so a power cut can restore an earlier one.
                record.definition = Definition {
                    xml: record.definition.xml,
                    ..Definition::read(&self.virsh)?
                };
                log.extend(self.recover_disks(&mut record)?);
                record
            }
            Some(mut record) if may_have_crashed && record.may_lag => {
                log.extend(self.recover_disks(&mut record)?);
                record
            }
            Some(record) => record,
            None => {
                match tree::unless_missing(fs::read_to_string(&initial)).at("read", &initial)? {
                    Some(xml) if !self.has_process() => Record::new(
                        Definition {
                            xml,
                            ..Definition::default()
                        },
                        false,
                    ),
                    _ => Record::new(Definition::read(&self.virsh)?, false),
                }
            }
        };
        self.import(&mut record)?;
        // The guest may have run elsewhere since libvirt saved it here (R25).
        self.virsh.run("managedsave-remove", &[])?;
        self.write_record(&mut record)?;
        self.set(Flag::Ready, true)?;
        Ok(record)
    }

    /// False if it still has its process.
    pub(super) fn shut_down(&self, timeout: Duration) -> bool {
        let (began, mut pressed) = (Instant::now(), None::<Instant>);
        while self.has_process() && began.elapsed() < timeout {
            if pressed.is_none_or(|it| it.elapsed() >= BUTTON_INTERVAL) {
                if self.virsh.state().ok().flatten().is_some_and(|it| {
                    ["paused", "crashed", "pmsuspended"].contains(&it.name.as_str())
                }) {
                    break;
                }
                let _ = self.virsh.run("shutdown", &[]);
                pressed = Some(Instant::now());
            }
            sleep(POLL_INTERVAL);
        }
        !self.has_process()
    }

    pub(super) fn destroy(&self) -> Result<()> {
        match self.virsh.run("destroy", &[]) {
            Err(error) if self.has_process() => Err(error),
            _ => Ok(()),
        }
    }
}
