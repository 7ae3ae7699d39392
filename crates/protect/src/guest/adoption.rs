//! Brings an existing guest into a module, and releases it again.
//!
//! The files first get a second name in the mirror, while the guest runs. A journal then commits the change: before that an interruption is
//! undone, and afterwards it is completed.

use std::fs;
use std::path::Path;
use std::time::Duration;

use module::shell_words;
use program::Program;
use serde::{Deserialize, Serialize};

use super::domain::Domain;
use super::guard::Flag;
use super::images::Backing;
use super::layout::{Layout, Method, PlanGuest, Transfer, has_room_for_memory};
use super::lifecycle::MANAGED_SAVE_DIRECTORY;
use super::record::{Definition, Record};
use super::{Guest, Locked, read_json, virsh, write_json};
use crate::error::{Context as _, Error, Result};
use crate::tree;

/// A disk may be large, and its file system slow.
const COPY_DEADLINE: std::time::Duration = std::time::Duration::from_secs(24 * 3600);

const JOURNAL: &str = "adoption.json";
pub(super) const ABORT_INTERVAL: Duration = Duration::from_millis(200);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Serialize, Deserialize)]
struct Journal {
    transfers: Vec<Transfer>,
    backings: Vec<Backing>,
    was_running: bool,
    commit: Option<Commit>,
}

/// The guest with its new paths.
#[derive(Serialize, Deserialize)]
struct Commit {
    definition: Definition,
    saved_xml: Option<String>,
}

/// Suspends the guest and moves its files, before its module first starts.
#[derive(Serialize, Deserialize)]
pub struct AdoptGuest {
    /// The guest.
    pub guest: Guest,
    /// Only completes what an interrupted run has committed.
    pub is_resumed: bool,
}

/// Defines and records the transient domain that the scripts of the template `vm` have started.
#[derive(Serialize, Deserialize)]
pub struct ConvertGuest(pub Guest);

/// Removes the hook and starts the guest without Sidekick, once its directories are uncovered. Returns why it did not start, if it did not.
#[derive(Serialize, Deserialize)]
pub struct ReleaseGuest {
    /// The guest.
    pub guest: Guest,
    /// The module has had a primary, and this server has the newest data.
    pub has_run: bool,
}

impl AdoptGuest {
    pub(crate) fn run(self, root: &Path) -> Result<()> {
        let guest = self.guest.lock(root)?;
        if !self.is_resumed {
            let layout = PlanGuest {
                module: guest.guest.module.clone(),
                name: guest.guest.name.clone(),
            }
            .run(root)?;
            if layout.directories != guest.guest.directories {
                return Err(Error::new(
                    "the disks of the guest have changed since the plan was made",
                    "",
                ));
            }
            guest.prepare_adoption(layout)?;
        }
        match read_json::<Journal>(&guest.local.join(JOURNAL))? {
            Some(journal) if journal.commit.is_some() => guest.complete_adoption(journal),
            None if guest.is_adopted()? => Ok(()),
            _ => Err(Error::new(
                "it was interrupted before it had moved the disks",
                "",
            )),
        }
    }
}

impl ConvertGuest {
    pub(crate) fn run(self, root: &Path) -> Result<()> {
        let guest = self.0.lock(root)?;
        if !guest.has_process() {
            return Err(Error::new(
                format!("libvirt does not run {} here", guest.guest.name),
                format!("skcli module log {}", guest.guest.module),
            ));
        }
        // An older definition of the same name may have the disks from before the module.
        virsh::run_with(
            &["define"],
            &guest
                .virsh
                .run("dumpxml", &["--migratable", "--security-info"])?,
        )?;
        guest.export(Record::default(), false).map(drop)
    }
}

impl ReleaseGuest {
    pub(crate) fn run(self, root: &Path) -> Result<Option<String>> {
        let guest = self.guest.lock(root)?;
        let mut failure = None;
        match read_json::<Journal>(&guest.local.join(JOURNAL))? {
            Some(journal) if journal.commit.is_some() => guest.complete_adoption(journal)?,
            Some(journal) => {
                // libvirt continues a save whose caller has died.
                while guest.guard.blocked().is_some() && guest.virsh.has_job() {
                    let _ = guest.virsh.run("domjobabort", &[]);
                    std::thread::sleep(ABORT_INTERVAL);
                }
                journal
                    .transfers
                    .iter()
                    .filter(|it| it.from.exists())
                    .try_for_each(|it| remove_all(&it.to))?;
                tree::remove(&guest.guard.hook())?;
                // Without an image, it boots.
                if journal.was_running
                    && !guest.has_process()
                    && guest.restore_managed_save().is_err()
                {
                    failure = guest.virsh.run("start", &[]).err();
                }
            }
            None => {}
        }
        if guest.is_adopted()? || self.has_run && guest.record()?.is_some() {
            guest.set(Flag::Primary, true)?;
            failure = guest.start().err();
            // Unless libvirt has the definition, the record is its only copy.
            if !guest.guard.has(Flag::Ready)
                && let Some(error) = failure
            {
                return Err(error);
            }
            tree::remove(&guest.guard.hook())?;
            remove_all(&guest.shared)?;
        }
        [Flag::Name, Flag::Primary, Flag::Ready]
            .into_iter()
            .try_for_each(|it| guest.set(it, false))?;
        remove_all(&guest.local)?;
        Ok(failure.map(|it| it.why))
    }
}

impl Locked {
    fn is_adopted(&self) -> Result<bool> {
        Ok(self.record()?.is_some_and(|it| self.has_written(&it)))
    }

    fn prepare_adoption(&self, layout: Layout) -> Result<()> {
        let (path, before) = (self.local.join(JOURNAL), Definition::read(&self.virsh)?);
        // An earlier module may have left a ticket.
        remove_all(&self.shared)?;
        let mut journal = Journal {
            transfers: layout.transfers,
            backings: layout.backings,
            was_running: self.has_process(),
            commit: None,
        };
        write_json(&path, &journal)?;
        journal
            .transfers
            .iter()
            .filter(|it| it.method != Method::Move)
            .try_for_each(Transfer::duplicate)?;
        self.guard.install(&self.guest.name)?;
        if self.has_process() != journal.was_running || Definition::read(&self.virsh)? != before {
            return Err(Error::new("the guest was changed in the meantime", ""));
        }
        self.suspend(layout.summary.memory_bytes)?;
        // A guest that has never run has no state yet.
        journal
            .transfers
            .iter()
            .filter(|it| it.method == Method::Move && it.from.exists())
            .try_for_each(Transfer::duplicate)?;
        let moved = |xml: &str| {
            Ok::<_, Error>(Domain::parse(&virsh::with_paths(xml)?)?.with_moved(&layout.paths))
        };
        let mut definition = before;
        for xml in definition
            .history
            .iter_mut()
            .map(|it| &mut it.xml)
            .chain([&mut definition.xml])
        {
            *xml = moved(xml)?;
        }
        let saved_xml = self
            .virsh
            .is_listed("--with-managed-save")?
            .then(|| {
                moved(
                    &self
                        .virsh
                        .run("managedsave-dumpxml", &["--security-info"])?,
                )
            })
            .transpose()?;
        journal.commit = Some(Commit {
            definition,
            saved_xml,
        });
        write_json(&path, &journal)
    }

    /// Saves its memory, or else shuts it down. It is never powered off.
    fn suspend(&self, memory_bytes: u64) -> Result<()> {
        if self.has_process() && has_room_for_memory(MANAGED_SAVE_DIRECTORY.as_ref(), memory_bytes)?
        {
            self.eject_missing_media("--live")?;
            // It keeps running after a failure.
            let _ = self.virsh.run("managedsave", &[]);
        }
        if self.shut_down(SHUTDOWN_TIMEOUT) {
            return self.destroy();
        }
        Err(Error::new(
            "the guest could not be saved, and does not shut down; shut it down from inside, and repeat the command",
            shell_words(&["virsh", "console", &self.guest.name]),
        ))
    }

    fn complete_adoption(&self, journal: Journal) -> Result<()> {
        let Some(Commit {
            definition,
            saved_xml,
        }) = journal.commit
        else {
            return Ok(());
        };
        journal.backings.iter().try_for_each(Backing::write)?;
        let mut record = Record::new(definition, !journal.was_running);
        self.import(&mut record)?;
        if saved_xml.is_some_and(|it| self.virsh.run_with("managedsave-define", &[], &it).is_err())
        {
            self.virsh.run("managedsave-remove", &[])?;
        }
        journal
            .transfers
            .iter()
            .filter(|it| it.method != Method::Copy && it.to.exists())
            .try_for_each(|it| remove_all(&it.from))?;
        self.write_record(&mut record)?;
        tree::remove(&self.local.join(JOURNAL))
    }
}

impl Transfer {
    fn duplicate(&self) -> Result<()> {
        if self.method == Method::Rename {
            fs::hard_link(&self.from, &self.to).at("create", &self.to)?;
        } else {
            Program::new(
                "cp",
                &[
                    "--recursive",
                    "--preserve",
                    "--reflink=auto",
                    "--no-target-directory",
                ],
            )
            .args([&self.from, &self.to])
            .within(COPY_DEADLINE)
            .run()?;
            for path in tree::children(&self.to).iter().chain([&self.to]) {
                fs::File::open(path)
                    .and_then(|it| it.sync_all())
                    .at("sync", path)?;
            }
        }
        self.to.ancestors().take(3).try_for_each(tree::sync_parent)
    }
}

fn remove_all(path: &Path) -> Result<()> {
    if !path.is_dir() {
        return tree::remove(path);
    }
    fs::remove_dir_all(path).at("remove", path)?;
    tree::sync_parent(path)
}

#[test]
fn a_stored_journal_opens() {
    let sample = r#"{"transfers":[{"from":"/a","to":"/b","method":"rename"}],"backings":[{"image":"/b","file":"/c","format":"raw"}],"was_running":true,
        "commit":{"definition":{"xml":"<domain/>","is_autostarted":false,"history":[]},"saved_xml":null}}"#;
    assert!(
        serde_json::from_str::<Journal>(sample)
            .unwrap()
            .commit
            .is_some()
    );
}
