//! What libvirt keeps about a guest outside its disks, and the copy of that in the mirror.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::domain::{BlockJob, Domain, Use};
use super::guard::Flag;
use super::observation::definition_time;
use super::virsh::{self, Virsh};
use super::{Locked, read_json, resolved, write_json, write_private};
use crate::error::{Error, Result};
use crate::tree;

const VERSION: u32 = 1;
const RECORD: &str = "record.json";
/// The `id` of the last record that this server has written.
const WRITTEN: &str = "written";
const REPLACED: &str = "replaced.xml";

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Definition {
    pub(super) xml: String,
    pub(super) is_autostarted: bool,
    /// Parents come first.
    pub(super) history: Vec<Point>,
}

/// The metadata of a snapshot, or of a checkpoint for incremental backups.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Point {
    pub(super) name: String,
    pub(super) xml: String,
    pub(super) is_checkpoint: bool,
    is_current: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Record {
    version: u32,
    /// Random, and new with each write.
    id: u64,
    pub(super) definition: Definition,
    /// What libvirt has refused on the present primary. The next one tries again.
    pub(super) refused: Vec<Point>,
    /// It was shut off on purpose.
    pub(super) is_off: bool,
    /// The sizes of the other files beside its disks, just before `definition` was read.
    pub(super) known_files: BTreeMap<PathBuf, u64>,
    /// It was running and was not being stopped, so libvirt may have replaced a disk since.
    pub(super) may_lag: bool,
    /// The block jobs that were running.
    pub(super) jobs: Vec<BlockJob>,
    /// Those that a crash has interrupted, until they are repeated or their target is removed.
    pub(super) interrupted: Vec<BlockJob>,
}

pub(super) fn size_of(path: &Path) -> Option<u64> {
    path.metadata().ok().map(|it| it.len())
}

fn verb(is_checkpoint: bool, action: &str) -> String {
    format!(
        "{}-{action}",
        if is_checkpoint {
            "checkpoint"
        } else {
            "snapshot"
        }
    )
}

impl Definition {
    pub(super) fn read(virsh: &Virsh) -> Result<Definition> {
        Definition::read_rest(virsh, Definition::read_xml(virsh)?)
    }

    fn read_rest(virsh: &Virsh, xml: String) -> Result<Definition> {
        let mut history = Vec::new();
        for is_checkpoint in [false, true] {
            let names = virsh.run(&verb(is_checkpoint, "list"), &["--name", "--topological"])?;
            // This fails if no snapshot is current.
            let current = (!is_checkpoint && !names.is_empty())
                .then(|| virsh.run("snapshot-current", &["--name"]).ok())
                .flatten();
            for name in names.lines() {
                let xml = virsh.run(
                    &verb(is_checkpoint, "dumpxml"),
                    &["--security-info", "--", name],
                )?;
                history.push(Point {
                    name: name.to_owned(),
                    xml,
                    is_checkpoint,
                    is_current: current.as_deref() == Some(name),
                });
            }
        }
        Ok(Definition {
            xml,
            history,
            is_autostarted: virsh.is_listed("--autostart")?,
        })
    }

    /// With paths instead of volumes, because the other server may lack the pool.
    pub(super) fn read_xml(virsh: &Virsh) -> Result<String> {
        virsh::with_paths(&virsh.run("dumpxml", &["--inactive", "--security-info"])?)
    }

    /// Removes only the metadata.
    pub(super) fn remove_history(&self, virsh: &Virsh) -> Result<()> {
        self.history.iter().rev().try_for_each(|it| {
            virsh
                .run(
                    &verb(it.is_checkpoint, "delete"),
                    &["--metadata", "--", &it.name],
                )
                .map(drop)
        })
    }
}

impl Record {
    pub(super) fn new(definition: Definition, is_off: bool) -> Record {
        Record {
            definition,
            is_off,
            ..Record::default()
        }
    }
}

impl Locked {
    pub(super) fn record(&self) -> Result<Option<Record>> {
        match read_json::<Record>(&self.shared.join(RECORD))? {
            Some(record) if record.version > VERSION => Err(Error::new(
                "a later release has recorded the guest",
                "skcli cluster upgrade",
            )),
            record => Ok(record),
        }
    }

    /// True if no other server has had the guest since, so that this server's libvirt is at least as current as the record.
    pub(super) fn has_written(&self, record: &Record) -> bool {
        read_json(&self.local.join(WRITTEN)) == Ok(Some(record.id))
    }

    /// True if libvirt has changed the definition since this server wrote the record.
    pub(super) fn is_definition_newer(&self) -> bool {
        let written = self.local.join(WRITTEN).metadata();
        definition_time(&self.guest.name) > written.and_then(|it| it.modified()).ok()
    }

    /// Call it before libvirt loses anything that the record must keep.
    pub(super) fn disown_record(&self) -> Result<()> {
        tree::remove(&self.local.join(WRITTEN))
    }

    /// The next start imports it, also on this server.
    pub(super) fn write_shared_record(&self, record: &mut Record) -> Result<()> {
        (record.version, record.id) = (VERSION, rand::random());
        write_json(&self.shared.join(RECORD), record)
    }

    pub(super) fn write_record(&self, record: &mut Record) -> Result<()> {
        self.write_shared_record(record)?;
        // On a full disk, the next start uses the record.
        let _ = write_json(&self.local.join(WRITTEN), &record.id);
        Ok(())
    }

    /// Updates the record from libvirt.
    pub(super) fn export(&self, mut record: Record, is_off: bool) -> Result<Record> {
        let before = record.clone();
        record.known_files = self
            .neighbours(&before.definition.xml)
            .into_iter()
            .filter_map(|it| Some((it.clone(), size_of(&it)?)))
            .collect();
        (record.definition.xml, record.is_off) = (Definition::read_xml(&self.virsh)?, is_off);
        for file in Domain::parse(&record.definition.xml)?.files() {
            record.known_files.remove(&resolved(&file.path));
        }
        // The guest may already write to another file, and reading many snapshots takes seconds.
        if record.definition.xml != before.definition.xml {
            self.write_record(&mut record)?;
        }
        // The files of a running backup grow, and may name the disk as their backing file.
        if self.has_process()
            && self.virsh.has_job()
            && let Ok(backup) = self.virsh.run("backup-dumpxml", &[])
        {
            record.known_files.extend(
                Domain::parse(&backup)?
                    .root()
                    .descendants()
                    .filter_map(|it| Some((resolved(it.attribute("file")?.as_ref()), u64::MAX))),
            );
        }
        let current_xml = self.virsh.current_xml()?;
        let current = Domain::parse(&current_xml)?;
        let disks = current.files();
        record.interrupted.retain(|job| {
            job.target.exists()
                && disks
                    .iter()
                    .any(|it| it.kind == Use::Disk && it.path == job.source)
        });
        record.jobs = current.block_jobs();
        record.may_lag = self.has_process() && self.guard.has(Flag::Ready);
        record.definition = Definition::read_rest(&self.virsh, record.definition.xml)?;
        if record != before {
            self.write_record(&mut record)?;
        }
        Ok(record)
    }

    /// Updates libvirt from the record. A snapshot that it refuses must not cost the service, and stays in `refused`.
    pub(super) fn import(&self, record: &mut Record) -> Result<()> {
        let (virsh, wanted) = (&self.virsh, &mut record.definition);
        if Domain::parse(&wanted.xml)?.text("name") != self.guest.name {
            return Err(Error::new(
                format!(
                    "the definition in {} is not that of the guest {}",
                    tree::parent(&self.shared).display(),
                    self.guest.name
                ),
                "",
            ));
        }
        let present = virsh
            .state()?
            .map(|_| Definition::read(virsh))
            .transpose()?
            .unwrap_or_default();
        if present.xml != wanted.xml {
            if !present.xml.is_empty() {
                // Somebody may have edited it on the standby.
                let _ = write_private(&self.local.join(REPLACED), present.xml.as_bytes());
            }
            virsh::run_with(&["define"], &wanted.xml)?;
        }
        if present.is_autostarted != wanted.is_autostarted {
            virsh.run(
                "autostart",
                if wanted.is_autostarted {
                    &[]
                } else {
                    &["--disable"]
                },
            )?;
        }
        wanted.history.append(&mut record.refused);
        if present.history != wanted.history {
            present.remove_history(virsh)?;
            let redefine = |it: &Point| {
                virsh
                    .run_with(
                        &verb(it.is_checkpoint, "create"),
                        if it.is_current {
                            &["--redefine", "--current"]
                        } else {
                            &["--redefine"]
                        },
                        &it.xml,
                    )
                    .is_ok()
            };
            (wanted.history, record.refused) = std::mem::take(&mut wanted.history)
                .into_iter()
                .partition(redefine);
        }
        Ok(())
    }
}

#[test]
fn a_stored_record_opens() {
    let sample = r#"{"version":1,"id":7,"definition":{"xml":"<domain/>","is_autostarted":true,
        "history":[{"name":"a","xml":"<domainsnapshot/>","is_checkpoint":false,"is_current":true}]},"refused":[],"is_off":true,"known_files":{"/a":1},
        "may_lag":true,"jobs":[],"interrupted":[{"device":"vda","source":"/a","target":"/b","format":"raw","is_commit":true}]}"#;
    let record: Record = serde_json::from_str(sample).unwrap();
    assert!(record.is_off && record.definition.history[0].is_current);
}
