//! Everyday operations, a given number of times and one after the other: what they wait for shows on a slow link.

use super::files::{Marker, nanoseconds};
use super::{FileOptions, Latencies, Measurement, measurement, sqlite};
use anyhow::{Context as _, ensure};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

const BLOCK_BYTES: usize = 4096;
/// Each file of the archive.
const UNPACKED_BYTES: usize = 30_000;
/// The one directory of the archive.
const TREE: &str = "tree";

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Operation {
    /// Overwrite a block
    Write,
    /// Overwrite a block, then fdatasync
    SyncedWrite,
    /// Commit a row to SQLite, with WAL and full sync
    Commit,
    /// Write a new file, sync, rename, sync the directory
    Save,
    /// Unpack a file with tar
    Unpack,
    /// Remove a file of those that were unpacked
    Remove,
}

/// Options of `testbed __load everyday`.
#[derive(Debug, clap::Args)]
pub(super) struct Options {
    #[arg(value_enum)]
    operation: Operation,
    /// Operations in all
    #[arg(long)]
    count: usize,
    #[command(flatten)]
    files: FileOptions,
}

/// Nothing that came before is still queued when the time begins. What stays queued at its end counts only with `--settle`.
pub(super) fn run(options: &Options) -> anyhow::Result<Measurement> {
    let (directory, count) = (options.files.dir.as_path(), options.count);
    let block = vec![0x5a_u8; BLOCK_BYTES];
    match options.operation {
        Operation::Write | Operation::SyncedWrite => {
            let file = File::create(directory.join("blocks"))?;
            file.write_all_at(&block.repeat(count), 0)?;
            file.sync_all()?;
            each(options, |number| {
                file.write_all_at(&block, (number * BLOCK_BYTES) as u64)?;
                if options.operation == Operation::SyncedWrite {
                    file.sync_data()?;
                }
                Ok(())
            })
        }
        Operation::Commit => {
            let database = sqlite::open(&directory.join("everyday.sqlite"), "wal")?;
            database.execute("CREATE TABLE IF NOT EXISTS commits (content BLOB)", ())?;
            each(options, |_| {
                database.execute("INSERT INTO commits VALUES (randomblob(100))", ())?;
                Ok(())
            })
        }
        Operation::Save => each(options, |_| save(directory, &block)),
        Operation::Unpack => {
            let archive = archive(directory, count)?;
            all(options, || tar(directory, "-xf", &archive, &[]))
        }
        Operation::Remove => all(options, || Ok(fs::remove_dir_all(directory.join(TREE))?)),
    }
}

fn each(
    options: &Options,
    operation: impl FnMut(usize) -> anyhow::Result<()>,
) -> anyhow::Result<Measurement> {
    all(options, || (0..options.count).try_for_each(operation))
}

/// Times the work of all operations. Each is given the mean as its latency.
fn all(
    options: &Options,
    work: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<Measurement> {
    let marker = Marker::create(&options.files.dir)?;
    let began = Instant::now();
    work()?;
    if options.files.settle {
        marker.settle()?;
    }
    let took = began.elapsed();
    let mean = nanoseconds(took) / options.count.max(1) as u64;
    let latencies: Latencies = vec![mean; options.count];
    Ok(measurement(latencies, took, 0))
}

fn save(directory: &Path, content: &[u8]) -> anyhow::Result<()> {
    let new = directory.join("new");
    let mut file = File::create(&new)?;
    file.write_all(content)?;
    file.sync_all()?;
    drop(file);
    fs::rename(&new, directory.join("kept"))?;
    Ok(File::open(directory)?.sync_all()?)
}

/// An archive of so many files. It lies beside `directory`, so outside of a mirror, and is made once.
fn archive(directory: &Path, count: usize) -> anyhow::Result<PathBuf> {
    let archive = directory.with_file_name(format!("{TREE}-{count}.tar"));
    if archive.exists() {
        return Ok(archive);
    }
    let source = archive.with_extension("source");
    fs::create_dir_all(source.join(TREE))?;
    let mut content = vec![0_u8; UNPACKED_BYTES];
    SmallRng::seed_from_u64(0).fill(&mut content[..]);
    let original = source.join("original");
    fs::write(&original, content)?;
    // Links spare the disk a copy of the tree; the archive has a file for each.
    for number in 0..count {
        fs::hard_link(&original, source.join(TREE).join(number.to_string()))?;
    }
    tar(&source, "-cf", &archive, &["--hard-dereference", TREE])?;
    fs::remove_dir_all(&source)?;
    File::open(&archive)?.sync_all()?;
    Ok(archive)
}

fn tar(directory: &Path, action: &str, archive: &Path, rest: &[&str]) -> anyhow::Result<()> {
    let output = Command::new("tar")
        .arg("-C")
        .arg(directory)
        .arg(action)
        .arg(archive)
        .args(rest)
        .output()
        .context("start tar")?;
    ensure!(
        output.status.success(),
        "tar: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}
