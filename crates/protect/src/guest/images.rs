//! The backing chains of disk images, through `qemu-img`.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use program::Program;
use serde::{Deserialize, Serialize};

use super::domain::{Domain, Use, UsedFile};
use super::record::Definition;
use super::{resolved, virsh};
use crate::error::{Context as _, Error, Result};

const FILES_MAX: usize = 4096;
const QCOW2_MAGIC: [u8; 4] = *b"QFI\xfb";

/// A qcow2 image and its backing file.
#[derive(Serialize, Deserialize)]
pub(super) struct Backing {
    pub(super) image: PathBuf,
    pub(super) file: PathBuf,
    pub(super) format: String,
    #[serde(skip)]
    pub(super) is_encrypted: bool,
}

/// All files of a guest, each once.
#[derive(Default)]
pub(super) struct Storage {
    pub(super) files: Vec<UsedFile>,
    pub(super) backings: Vec<Backing>,
}

impl Storage {
    /// The files that libvirt names. For a running guest, these include the backing chains.
    pub(super) fn named(current_xml: &str, definition: &Definition) -> Result<Storage> {
        let mut storage = Storage::default();
        for xml in [current_xml, &definition.xml] {
            Domain::parse(xml)?
                .files()
                .into_iter()
                .for_each(|it| storage.add(it));
        }
        for point in &definition.history {
            let files = Domain::parse(&virsh::with_paths(&point.xml)?)?.files();
            for file in files
                .into_iter()
                .filter(|it| matches!(it.kind, Use::Disk | Use::Layer) && it.path.exists())
            {
                storage.add(UsedFile {
                    kind: Use::Layer,
                    device: None,
                    ..file
                });
            }
        }
        Ok(storage)
    }

    fn add(&mut self, file: UsedFile) {
        match self.files.iter_mut().find(|it| it.path == file.path) {
            Some(known) => known.kind = known.kind.min(file.kind),
            None => self.files.push(file),
        }
    }

    /// Adds the files that only the images name. A raw disk is never probed, because the guest chooses its content.
    pub(super) fn add_chains(&mut self) -> Result<()> {
        for index in 0..FILES_MAX {
            let Some(file) = self.files.get(index) else {
                return Ok(());
            };
            if file.format.as_deref() == Some("qcow2")
                && file.path.exists()
                && let Some(backing) = backing_of(&file.path)?
            {
                self.add(UsedFile {
                    path: backing.file.clone(),
                    kind: Use::Layer,
                    format: Some(backing.format.clone()),
                    device: None,
                });
                self.backings.push(backing);
            }
        }
        Err(Error::new(
            format!("the guest has more than {FILES_MAX} files"),
            "",
        ))
    }
}

pub(super) fn is_qcow2(path: &Path) -> bool {
    let mut magic = [0; 4];
    path.is_file()
        && File::open(path)
            .and_then(|mut it| it.read_exact(&mut magic))
            .is_ok()
        && magic == QCOW2_MAGIC
}

pub(super) fn backing_of(image: &Path) -> Result<Option<Backing>> {
    let info = Program::new(
        "qemu-img",
        &["info", "--force-share", "--output=json", "-f", "qcow2"],
    )
    .arg(image)
    .run()?;
    let info: serde_json::Value = serde_json::from_str(&info).at("inspect", image)?;
    if info["format-specific"]["data"]["data-file"].is_string() {
        return Err(Error::new(
            format!("{} has an external data file", image.display()),
            "qemu-img convert --help    # while the guest is shut off",
        ));
    }
    Ok(info["full-backing-filename"].as_str().map(|file| Backing {
        image: resolved(image),
        is_encrypted: info["encrypted"] == true,
        file: resolved(file.as_ref()),
        format: info["backing-filename-format"]
            .as_str()
            .unwrap_or(if is_qcow2(file.as_ref()) {
                "qcow2"
            } else {
                "raw"
            })
            .to_owned(),
    }))
}

impl Backing {
    /// Changes only the name in the header.
    pub(super) fn write(&self) -> Result<()> {
        Program::new(
            "qemu-img",
            &[
                "rebase",
                "-u",
                "-t",
                "writeback",
                "-f",
                "qcow2",
                "-F",
                &self.format,
                "-b",
            ],
        )
        .args([&self.file, &self.image])
        .run()?;
        File::open(&self.image)
            .and_then(|it| it.sync_all())
            .at("sync", &self.image)
    }
}
