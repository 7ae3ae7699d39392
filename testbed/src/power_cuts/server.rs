//! One server of the campaign: a copy and its state directory on two disks, so that a sync of one saves nothing of the other.

use super::disk::Disk;
use crate::cluster::package::Cache;
use anyhow::Context as _;
use fs_mirror::{CacheMode, Copy, CopyConfig, TuningValues};
use std::fs::{self, File};
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

pub(super) struct Server {
    copy: Option<Arc<Copy>>,
    config: CopyConfig,
    pub(super) data: Disk,
    state: Disk,
}

impl Server {
    pub(super) fn new(site: &Path, name: &str) -> anyhow::Result<Server> {
        let root = site.join(name);
        let (data, state) = (
            Disk::mounted_on(root.join("data"))?,
            Disk::mounted_on(root.join("state"))?,
        );
        let config = CopyConfig {
            module: name.to_owned(),
            directory: root.join("data/app"),
            state_dir: root.join("state/app"),
            run_dir: root.join("run"),
            local_files: None,
            tuning: Arc::default(),
        };
        fs::create_dir(&config.directory)?;
        let copy = Some(Copy::open(config.clone())?);
        Ok(Server {
            copy,
            config,
            data,
            state,
        })
    }

    pub(super) fn copy(&self) -> anyhow::Result<Arc<Copy>> {
        self.copy.clone().context("the server has no power")
    }

    pub(super) fn tune(&self, cache: Cache, syncs_on_receipt: bool) {
        self.config.tuning.set(TuningValues {
            cache: match cache {
                Cache::Writethrough => CacheMode::WriteThrough,
                Cache::Writeback => CacheMode::WriteBack,
                Cache::Writebehind => CacheMode::WriteBehind,
            },
            syncs_on_receipt,
            // No resync here lasts as long as the default.
            resume_point_interval: std::time::Duration::ZERO,
            ..TuningValues::default()
        });
    }

    pub(super) fn directory(&self) -> &Path {
        &self.config.directory
    }

    /// The real directory, below the mount.
    pub(super) fn below(&self) -> anyhow::Result<PathBuf> {
        Ok(format!("/proc/self/fd/{}/", self.copy()?.root().as_raw_fd()).into())
    }

    /// The state goes first, because the server would note there that the other disk has failed.
    pub(super) fn lose_power(&self) -> anyhow::Result<()> {
        self.state.lose_power()?;
        self.data.lose_power()
    }

    pub(super) fn boot(&mut self, loses_marks: bool) -> anyhow::Result<()> {
        self.copy = None;
        self.data.remount()?;
        self.state.remount()?;
        fs::remove_dir_all(&self.config.run_dir)?;
        // After a quick boot a copy counts as used until that boot. This kernel has not booted, so the time of the file has to say it.
        File::open(self.config.state_dir.join("custody"))?.set_modified(SystemTime::now())?;
        let journal = self.config.state_dir.join("journal");
        if loses_marks && journal.exists() {
            keep_first_record(&journal)?;
        }
        self.copy = Some(Copy::open(self.config.clone())?);
        Ok(())
    }
}

/// The planted bug. `fs-mirror/src/journal/file.rs` has the format.
fn keep_first_record(journal: &Path) -> anyhow::Result<()> {
    const MAGIC_BYTES: usize = 8;
    const HEADER_BYTES: usize = 12;
    let mut bytes = fs::read(journal)?;
    let length = bytes.get(MAGIC_BYTES..).and_then(<[u8]>::first_chunk);
    let length = u32::from_le_bytes(*length.context("the journal has no record")?);
    bytes.truncate(MAGIC_BYTES + HEADER_BYTES + length as usize);
    Ok(fs::write(journal, bytes)?)
}
