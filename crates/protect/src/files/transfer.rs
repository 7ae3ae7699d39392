//! Carries out a [`Comparison`] on the two servers.

use std::io;
use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use rustix::fs::OFlags;
use serde::{Deserialize, Serialize};

use super::data::{self, Extent};
use super::entry::stamp;
use super::host::Host;
use super::transaction::Workspace;
use super::{Agree, BeginTransaction, Comparison, CopyTask, Recover, Update};
use crate::error::{Context as _, Result};
use crate::tree;

const BATCH_BYTES: usize = 4 << 20;
const BATCH_FILES: usize = 1000;
/// A file with many small holes could otherwise make a batch of any length.
const BATCH_PARTS: usize = 10_000;

/// One of the two servers of a comparison.
#[derive(Clone, Copy)]
pub enum Side {
    /// The one whose files are read.
    Source,
    /// The one whose files are replaced.
    Target,
}

/// Runs tasks on the two servers.
pub trait Servers: Sync {
    /// The failure of a task, or of the connection.
    type Error: Send;

    /// Runs `task`, and waits for its result.
    fn run<T: CopyTask>(
        &self,
        side: Side,
        task: T,
    ) -> impl Future<Output = std::result::Result<T::Output, Self::Error>> + Send;
}

impl Comparison {
    /// Records the source's versions there, and sends the data of content. The caller then applies the result on the target.
    ///
    /// The source records first. If the copy is interrupted after that, the target merely has an older version.
    pub async fn send<S: Servers>(
        self,
        servers: &S,
        module: &str,
    ) -> std::result::Result<Update, S::Error> {
        let (mut update, module) = (self.update, module.to_owned());
        if let Some(agreement) = self.for_source.filter(|records| !records.is_empty()) {
            let module = module.clone();
            servers
                .run(Side::Source, Agree { module, agreement })
                .await?;
        }
        let files = update.listed_files().into_iter();
        let files = Vec::from_iter(files.map(|(path, entry)| (path.clone(), entry.stamp)));
        if files.is_empty() {
            return Ok(update);
        }
        let begin = BeginTransaction {
            module: module.clone(),
            update: Update {
                agreement: None,
                ..update.clone()
            },
        };
        let transaction = servers.run(Side::Target, begin).await?;
        if let Err(error) = send_data(servers, &module, transaction, &files).await {
            let abandoned = Some(transaction);
            // A target that cannot be reached removes the data once it is idle.
            let _ = servers
                .run(Side::Target, Recover { module, abandoned })
                .await;
            return Err(error);
        }
        update.transaction = Some(transaction);
        Ok(update)
    }
}

async fn send_data<S: Servers>(
    servers: &S,
    module: &str,
    transaction: u64,
    mut files: &[(PathBuf, u64)],
) -> std::result::Result<(), S::Error> {
    let mut offset = 0;
    while !files.is_empty() {
        let read = ReadData {
            files: files.iter().take(BATCH_FILES).cloned().collect(),
            offset,
        };
        let batch = servers.run(Side::Source, read).await?;
        (files, offset) = (
            files.get(batch.finished..).unwrap_or_default(),
            batch.offset,
        );
        let write = WriteData {
            module: module.to_owned(),
            transaction,
            parts: batch.parts,
        };
        servers.run(Side::Target, write).await?;
    }
    Ok(())
}

/// Like [`Comparison::send`] within one server: the data of each path is below the directory `top`.
pub(super) fn stage_from(
    host: &impl Host,
    module: &str,
    update: &mut Update,
    top: &Path,
) -> Result<()> {
    let begin = BeginTransaction {
        module: module.to_owned(),
        update: update.clone(),
    };
    let transaction = begin.run_on(host)?;
    Workspace::open(host, module)?.receive(transaction, |places| {
        for (path, _) in update.listed_files() {
            let stage = places.open_for(path)?;
            let saved = top.join(path.strip_prefix("/").unwrap_or(path));
            host.change(|| {
                let (file, copy) = (
                    tree::open(&saved, OFlags::NONBLOCK)?,
                    stage.open_new_file(path)?,
                );
                data::for_each_extent(&file, |extent| extent.write(&copy))
            })
            .at("write", path)?;
        }
        Ok(())
    })?;
    update.transaction = Some(transaction);
    Ok(())
}

/// Reads the first data of `files`.
#[derive(Serialize, Deserialize)]
pub struct ReadData {
    /// Each with the stamp that it had in the listing.
    files: Vec<(PathBuf, u64)>,
    /// The bytes of the first that were read before.
    offset: u64,
}

/// The result of [`ReadData`].
#[derive(Serialize, Deserialize)]
pub struct Batch {
    parts: Vec<Part>,
    /// The number of files that were read to their end.
    finished: usize,
    /// Where the next one continues.
    offset: u64,
}

#[derive(Serialize, Deserialize)]
struct Part {
    path: PathBuf,
    offset: u64,
    /// In base64.
    data: String,
}

impl CopyTask for ReadData {
    fn run_on(self, _: &impl Host) -> Result<Batch> {
        let mut batch = Batch {
            parts: Vec::new(),
            finished: 0,
            offset: self.offset,
        };
        let mut bytes = 0;
        for (path, listed) in &self.files {
            let file = tree::open(path, OFlags::NONBLOCK).at("read", path)?;
            if stamp(&file.metadata().at("read", path)?) != *listed {
                return Err("it has changed during the copy").at("read", path);
            }
            while let Some(extent) = Extent::read(&file, batch.offset).at("read", path)? {
                (bytes, batch.offset) = (bytes + extent.bytes.len(), extent.end());
                batch.parts.push(Part {
                    path: path.clone(),
                    offset: extent.offset,
                    data: BASE64_STANDARD.encode(extent.bytes),
                });
                if bytes >= BATCH_BYTES || batch.parts.len() >= BATCH_PARTS {
                    return Ok(batch);
                }
            }
            (batch.finished, batch.offset) = (batch.finished + 1, 0);
        }
        Ok(batch)
    }
}

/// Writes the result of [`ReadData`] into the stages of a transaction.
#[derive(Serialize, Deserialize)]
pub struct WriteData {
    module: String,
    transaction: u64,
    parts: Vec<Part>,
}

impl CopyTask for WriteData {
    fn run_on(self, host: &impl Host) -> Result<()> {
        Workspace::open(host, &self.module)?.receive(self.transaction, |places| {
            for Part { path, offset, data } in self.parts {
                let stage = places.open_for(&path)?;
                host.change(|| {
                    let bytes = BASE64_STANDARD.decode(data).map_err(io::Error::other)?;
                    Extent { offset, bytes }.write(&stage.open_new_file(&path)?)
                })
                .at("write", &path)?;
            }
            Ok(())
        })
    }
}
