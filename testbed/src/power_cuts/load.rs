//! The application of the campaign: random changes of a tree, and synced writes that must survive.
//!
//! It is a process of its own, because a process that waits for its own mount cannot be killed. It prints a line for each change:
//! `SLOT STAMP` for a synced write, else an empty one. It ends with its standard input.

use crate::mixed_access::{Access, MixedFile, slot_offset};
use crate::wait;
use anyhow::{Context as _, ensure};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rustix::fs::{CWD, FallocateFlags, RenameFlags, fallocate, renameat_with};
use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io::{self, BufRead as _, BufReader, ErrorKind, Lines, Write as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, ExitCode, Stdio};
use std::thread;

/// The tree has `dN/large` and `dN/dN/fN`, with so many values of each N.
const FAN_OUT: u64 = 4;
/// More than one coarse mark covers.
const LARGE_BYTES: u64 = 5 << 20;
const SMALL_BYTES: u64 = 20_000;
/// Places of synced writes. The number of each tells its `Way`.
const SLOTS: u64 = 24;
const WRITERS: u64 = 2;
/// The large file of which some slots are parts.
const TABLE: &str = "synced/table";
const MIXED: &str = "synced/mixed";
/// Starts the line that reports a read which has missed a write.
const STALE: &str = "stale:";

/// How the stamp of a slot is made durable.
#[derive(Clone, Copy)]
enum Way {
    /// Writes into the table, then `fdatasync` through another descriptor.
    SyncedLater,
    /// A write into the table with `O_DSYNC`.
    SyncedAtOnce,
    /// A new file is written, synced and renamed over the former one; then the directory is synced.
    Replaced,
    /// A file with a new name is written and synced, but not its directory.
    Created,
    /// A write with `O_SYNC` or `O_DSYNC` to a write-only file, which bypasses the page cache. No other sync covers that file.
    WriteOnly,
    /// Direct, buffered and mapped writes of one page in random order, each read back in every way, then `fdatasync`.
    Mixed,
}

impl Way {
    fn of(slot: u64) -> Way {
        match slot % 6 {
            0 => Way::SyncedLater,
            1 => Way::Replaced,
            2 => Way::SyncedAtOnce,
            3 => Way::Created,
            4 => Way::WriteOnly,
            _ => Way::Mixed,
        }
    }
}

/// A buffer that suits `O_DIRECT`.
#[repr(align(4096))]
struct Page([u8; 4096]);

/// Options of `testbed __change-tree`.
#[derive(Debug, clap::Args)]
pub struct Options {
    directory: PathBuf,
    seed: u64,
}

/// The newest acknowledged stamp of each slot.
#[derive(Default)]
pub(super) struct Synced {
    stamps: BTreeMap<u64, u64>,
    pub(super) count: u64,
}

impl Synced {
    fn note(&mut self, line: &str) -> anyhow::Result<()> {
        ensure!(!line.starts_with(STALE), "{line}");
        if let Some((slot, stamp)) = line.split_once(' ') {
            self.stamps.insert(slot.parse()?, stamp.parse()?);
            self.count += 1;
        }
        Ok(())
    }

    /// A later stamp is right as well: the cut took only its answer.
    pub(super) fn verify(&self, root: &Path) -> anyhow::Result<()> {
        for (slot, stamp) in &self.stamps {
            let (name, offset) = place_of(*slot);
            let found = match Way::of(*slot) {
                Way::Created => newest_stamp_in(&root.join(&name)),
                Way::SyncedLater
                | Way::SyncedAtOnce
                | Way::Replaced
                | Way::WriteOnly
                | Way::Mixed => read_stamp(&root.join(&name), offset),
            };
            ensure!(
                found.as_ref().is_ok_and(|found| found >= stamp),
                "a synced write is lost: {name} has {found:?} at byte {offset}, not {stamp}"
            );
        }
        Ok(())
    }
}

fn read_stamp(path: &Path, offset: u64) -> io::Result<u64> {
    let mut found = [0; 8];
    File::open(path)?.read_exact_at(&mut found, offset)?;
    Ok(u64::from_le_bytes(found))
}

/// A file whose sync the cut has prevented may be empty.
fn newest_stamp_in(directory: &Path) -> io::Result<u64> {
    let mut newest = 0;
    for entry in fs::read_dir(directory)? {
        newest = newest.max(read_stamp(&entry?.path(), 0).unwrap_or(0));
    }
    Ok(newest)
}

/// The running application.
pub(super) struct Load {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Load {
    pub(super) fn start(directory: &Path, seed: u64) -> anyhow::Result<Load> {
        let mut child = Command::new("/proc/self/exe")
            .arg("__change-tree")
            .arg(directory)
            .arg(seed.to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        let lines = BufReader::new(child.stdout.take().context("no pipe")?).lines();
        Ok(Load { child, lines })
    }

    pub(super) fn wait_changes(&mut self, count: usize, synced: &mut Synced) -> anyhow::Result<()> {
        (0..count).try_for_each(|_| {
            synced.note(&self.lines.next().context("the application has ended")??)
        })
    }

    /// Returns after the next synced write.
    pub(super) fn wait_synced(&mut self, synced: &mut Synced) -> anyhow::Result<()> {
        let before = synced.count;
        while synced.count == before {
            self.wait_changes(1, synced)?;
        }
        Ok(())
    }

    pub(super) fn stop(mut self, may_fail: bool, synced: &mut Synced) -> anyhow::Result<()> {
        drop(self.child.stdin.take());
        self.lines.try_for_each(|line| synced.note(&line?))?;
        let ended = self.child.wait_with_output()?;
        ensure!(
            may_fail || ended.status.success(),
            "the application failed: {}",
            String::from_utf8_lossy(&ended.stderr)
        );
        Ok(())
    }
}

/// Makes the tree with which the campaign begins.
pub(super) fn fill(root: &Path) -> io::Result<()> {
    let mut random = StdRng::seed_from_u64(0);
    for _ in 0..100 {
        let directory = root.join(any_directory(2, &mut random));
        fs::create_dir_all(&directory)?;
        fs::write(
            directory.join(format!("f{}", random.random_range(0..FAN_OUT))),
            "first",
        )?;
    }
    fs::create_dir(root.join("synced"))?;
    for slot in (0..SLOTS).filter(|slot| matches!(Way::of(*slot), Way::Created)) {
        fs::create_dir(root.join(place_of(slot).0))?;
    }
    for slot in (0..SLOTS).filter(|slot| matches!(Way::of(*slot), Way::WriteOnly)) {
        File::create(root.join(place_of(slot).0))?;
    }
    MixedFile::open(&root.join(MIXED))?;
    File::create(root.join(TABLE))?.set_len(LARGE_BYTES)
}

/// Changes the tree until standard input ends.
///
/// # Errors
/// The mount fails.
pub fn run(options: &Options) -> anyhow::Result<ExitCode> {
    std::env::set_current_dir(&options.directory)?;
    let input = thread::spawn(|| io::copy(&mut io::stdin(), &mut io::sink()));
    let write = |writer: u64| {
        let mut random = StdRng::seed_from_u64(options.seed ^ writer);
        let mixed = MixedFile::open(Path::new(MIXED))?;
        while !input.is_finished() {
            if writer == 0 && random.random_bool(0.2) {
                write_synced(random.random_range(0..SLOTS), &mixed, &mut random)?;
            } else {
                match change(&mut random) {
                    Err(error) if !is_about_names(&error) => return Err(error),
                    Ok(()) | Err(_) => writeln!(io::stdout())?,
                }
            }
        }
        Ok(())
    };
    thread::scope(|scope| {
        let writers: Vec<_> = (0..WRITERS)
            .map(|writer| scope.spawn(move || write(writer)))
            .collect();
        writers
            .into_iter()
            .try_for_each(|writer| writer.join().expect("a writer does not panic"))
    })?;
    Ok(ExitCode::SUCCESS)
}

fn is_about_names(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::NotFound | ErrorKind::AlreadyExists | ErrorKind::DirectoryNotEmpty
    )
}

fn place_of(slot: u64) -> (String, u64) {
    match Way::of(slot) {
        Way::SyncedLater | Way::SyncedAtOnce => {
            (TABLE.to_owned(), slot * (LARGE_BYTES / SLOTS / 4096 * 4096))
        }
        Way::Mixed => (MIXED.to_owned(), slot_offset(slot)),
        Way::Replaced | Way::Created | Way::WriteOnly => (format!("synced/{slot}"), 0),
    }
}

fn write_synced(slot: u64, mixed: &MixedFile, random: &mut StdRng) -> io::Result<()> {
    let ((name, offset), stamp) = (place_of(slot), wait::boot_ns());
    let bytes = stamp.to_le_bytes();
    let mut outdated = Vec::new();
    match Way::of(slot) {
        Way::SyncedLater => {
            let file = open(&name)?;
            file.write_all_at(&bytes, offset)?;
            file.write_all_at(&bytes, offset + SMALL_BYTES)?;
            open(&name)?.sync_data()?;
        }
        Way::SyncedAtOnce => {
            // With `O_DIRECT` no sync of the kernel follows the write, so the mount has another path for it.
            let direct = if slot < SLOTS / 2 { libc::O_DIRECT } else { 0 };
            let file = File::options()
                .read(true)
                .write(true)
                .custom_flags(libc::O_DSYNC | direct)
                .open(&name)?;
            let mut page = Page([0; 4096]);
            page.0[..bytes.len()].copy_from_slice(&bytes);
            file.write_all_at(&page.0, offset)?;
        }
        Way::WriteOnly => {
            let flag = if slot < SLOTS / 2 {
                libc::O_SYNC
            } else {
                libc::O_DSYNC
            };
            let file = File::options().write(true).custom_flags(flag).open(&name)?;
            file.write_all_at(&bytes, offset)?;
        }
        Way::Mixed => {
            for stamp in [stamp - 1, stamp] {
                let [write, read] = [(); 2].map(|()| Access::ALL[random.random_range(0..3)]);
                mixed.write(write, offset, stamp)?;
                if random.random_bool(0.3) {
                    mixed.evict()?;
                }
                // Otherwise the sync meets the write as it is.
                if random.random_bool(0.5)
                    && let Some(stale) = mixed.find_stale(read, offset, &[stamp])?
                {
                    writeln!(io::stdout(), "{STALE} {stale}")?;
                }
            }
            mixed.sync()?;
        }
        Way::Replaced => {
            let file = open("synced/new")?;
            file.write_all_at(&bytes, offset)?;
            file.sync_data()?;
            fs::rename("synced/new", &name)?;
            File::open("synced")?.sync_all()?;
        }
        Way::Created => {
            for entry in fs::read_dir(&name)? {
                outdated.push(entry?.path());
            }
            let file = open(&format!("{name}/{stamp}"))?;
            file.write_all_at(&bytes, offset)?;
            file.sync_all()?;
        }
    }
    writeln!(io::stdout(), "{slot} {stamp}")?;
    outdated.into_iter().try_for_each(fs::remove_file)
}

fn change(random: &mut StdRng) -> io::Result<()> {
    let is_large = random.random_bool(0.25);
    let [file, other] = [(); 2].map(|()| match is_large {
        true => any_directory(1, random) + "large",
        false => format!(
            "{}f{}",
            any_directory(2, random),
            random.random_range(0..FAN_OUT)
        ),
    });
    let [from, to] = [(); 2].map(|()| any_directory(if is_large { 1 } else { 2 }, random));
    let offset = random.random_range(0..if is_large { LARGE_BYTES } else { SMALL_BYTES });
    let length = random.random_range(1..SMALL_BYTES);
    match random.random_range(0..40) {
        0..18 => open(&file)?.write_all_at(&vec![random.random(); length as usize], offset),
        18..21 => open(&file)?.set_len(offset),
        21..23 => open(&file)?.sync_all(),
        23..26 => fs::rename(file, other),
        26..29 => fs::hard_link(file, other),
        29..31 => fs::remove_file(file),
        31 => fs::set_permissions(
            file,
            Permissions::from_mode(random.random_range(0o600..0o700)),
        ),
        32 => Ok(fallocate(
            open(&file)?,
            FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
            offset,
            length,
        )?),
        33 => Ok(renameat_with(CWD, from, CWD, to, RenameFlags::EXCHANGE)?),
        34 if !is_large => fs::remove_dir_all(from),
        34..37 => fs::rename(from, to),
        _ => fs::create_dir(from),
    }
}

fn any_directory(depth: usize, random: &mut StdRng) -> String {
    (0..depth)
        .map(|_| format!("d{}/", random.random_range(0..FAN_OUT)))
        .collect()
}

fn open(path: &str) -> io::Result<File> {
    File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .open(path)
}
