//! Finds the disks of a guest after a crash. libvirt announces no change in advance, so the record may name a disk that was just replaced.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use module::shell_words;

use super::domain::{BlockJob, Domain, Use};
use super::record::{Record, size_of};
use super::{Locked, images, resolved};
use crate::error::{Error, Result};
use crate::tree;

impl BlockJob {
    /// The finding about this job of the guest `name`, after a crash has interrupted it.
    pub(super) fn finding(&self, name: &str) -> Error {
        let (device, source) = (&self.device, self.source.display());
        let target = self.target.to_string_lossy();
        let why = format!(
            "{device} continues on {source}; if the job had just finished, the last writes are only in {target}"
        );
        let commit = ["virsh", "blockcommit", name, device, "--base", &target];
        if self.is_commit {
            Error::new(why, shell_words(&commit) + " --active --wait --pivot")
        } else {
            Error::new(why, shell_words(&["rm", &target]))
        }
    }
}

impl Locked {
    /// Corrects the disks in `record`. Returns lines for the module's log.
    pub(super) fn recover_disks(&self, record: &mut Record) -> Result<Vec<String>> {
        let (mut log, mirrored) = (Vec::new(), self.real_directories());
        for job in std::mem::take(&mut record.jobs) {
            // libvirt removes the source only after the pivot. While both exist, no file shows whether the pivot has happened.
            if !job.source.exists()
                && job.target.exists()
                && tree::is_below(&resolved(&job.source), &mirrored)
            {
                record.definition.xml = Domain::parse(&record.definition.xml)?.with_disk(
                    &job.source,
                    &job.target,
                    &job.format,
                );
                log.push(format!(
                    "warning: the guest continues on {}, because its block job had finished",
                    job.target.display()
                ));
            } else if !record.interrupted.contains(&job) {
                record.interrupted.push(job);
            }
        }
        log.extend(self.add_unrecorded_overlays(record)?.iter().map(|it| {
            format!(
                "warning: the guest continues on {}, whose snapshot may not be listed",
                it.display()
            )
        }));
        Ok(log)
    }

    /// The files in the mirror beside the disks of the domain `xml`.
    pub(super) fn neighbours(&self, xml: &str) -> BTreeSet<PathBuf> {
        let files = Domain::parse(xml).map(|it| it.files()).unwrap_or_default();
        let mirrored = self.real_directories();
        let beside = files
            .iter()
            .filter(|it| it.kind == Use::Disk)
            .map(|it| resolved(tree::parent(&it.path)))
            .filter(|it| tree::is_below(it, &mirrored));
        beside
            .chain(mirrored.clone())
            .flat_map(|it| tree::children(&it))
            .collect()
    }

    /// A guest writes to the overlay of a new snapshot before the record names it. Returns the overlays that were added to the record.
    fn add_unrecorded_overlays(&self, record: &mut Record) -> Result<Vec<PathBuf>> {
        let modified = |path: &Path| path.metadata().and_then(|it| it.modified()).ok();
        let files = Domain::parse(&record.definition.xml)?.files();
        let others = self
            .neighbours(&record.definition.xml)
            .into_iter()
            .filter(|path| {
                images::is_qcow2(path) && !files.iter().any(|it| resolved(&it.path) == *path)
            });
        let mut overlays = Vec::from_iter(others.filter_map(|it| images::backing_of(&it).ok()?));
        overlays.retain(|it| size_of(&it.image) > record.known_files.get(&it.image).copied());
        overlays.sort_by_key(|it| modified(&it.image));
        let mut added = Vec::new();
        for mut top in files
            .into_iter()
            .filter(|it| it.kind == Use::Disk)
            .map(|it| it.path)
        {
            while let Some(index) = overlays.iter().rposition(|it| it.file == resolved(&top)) {
                let overlay = overlays.remove(index).image;
                record.definition.xml =
                    Domain::parse(&record.definition.xml)?.with_disk(&top, &overlay, "qcow2");
                top.clone_from(&overlay);
                added.push(overlay);
            }
        }
        Ok(added)
    }
}
