//! Loads on files.

use super::{FileOptions, Latencies, Measurement, measurement};
use anyhow::Context as _;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use std::fs::{self, File, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::time::{Duration, Instant};

/// The file that is overwritten and read. It fits into every cache, because the benches measure the path and not the disk.
const FILE_BYTES: u64 = 64 << 20;
const LARGE_FILE_BYTES: u64 = 256 << 20;
/// O_DIRECT wants memory and offsets on such a boundary.
const ALIGNMENT: usize = 4096;
/// Files in one directory before a new one is begun.
const FILES_PER_DIRECTORY: usize = 1000;

/// Memory that O_DIRECT accepts.
struct Aligned {
    memory: Vec<u8>,
    start: usize,
    size: usize,
}

impl Aligned {
    fn new(size: usize, fill: u8) -> Aligned {
        let memory = vec![fill; size + ALIGNMENT];
        let start = memory.as_ptr().align_offset(ALIGNMENT);
        Aligned {
            memory,
            start,
            size,
        }
    }

    fn bytes(&self) -> &[u8] {
        &self.memory[self.start..self.start + self.size]
    }

    fn bytes_mut(&mut self) -> &mut [u8] {
        &mut self.memory[self.start..self.start + self.size]
    }
}

/// A file that is written and synced behind the changes of a load. A mirror ships in order, so its secondary has then received all.
pub(super) struct Marker(File);

impl Marker {
    /// Makes it, and waits for everything before.
    pub(super) fn create(directory: &Path) -> anyhow::Result<Marker> {
        let marker = Marker(File::create(directory.join("marker"))?);
        marker.settle()?;
        Ok(marker)
    }

    pub(super) fn settle(&self) -> anyhow::Result<()> {
        self.0.write_all_at(b"settled", 0)?;
        Ok(self.0.sync_data()?)
    }
}

fn open(path: &Path, is_direct: bool, writes: bool) -> anyhow::Result<File> {
    let mut options = OpenOptions::new();
    options.read(true).write(writes);
    if is_direct {
        options.custom_flags(libc::O_DIRECT);
    }
    options
        .open(path)
        .with_context(|| format!("open {}", path.display()))
}

/// Makes the file, with every block written and synced.
fn prepare(options: &FileOptions) -> anyhow::Result<std::path::PathBuf> {
    let path = options.dir.join("load.data");
    if fs::metadata(&path).is_ok_and(|m| m.len() == FILE_BYTES) {
        return Ok(path);
    }
    let file = File::create(&path).with_context(|| format!("create {}", path.display()))?;
    let block = vec![0x5a; 1 << 20];
    for offset in (0..FILE_BYTES).step_by(block.len()) {
        file.write_all_at(&block, offset)?;
    }
    file.sync_all()?;
    Ok(path)
}

/// Where the next operation goes.
struct Offsets {
    random: SmallRng,
    blocks: u64,
    next: u64,
    is_sequential: bool,
}

impl Offsets {
    fn new(options: &FileOptions, thread: u32) -> Offsets {
        Offsets {
            random: SmallRng::seed_from_u64(u64::from(thread)),
            blocks: FILE_BYTES / options.size as u64,
            next: 0,
            is_sequential: options.sequential,
        }
    }

    fn next(&mut self, size: usize) -> u64 {
        let block = if self.is_sequential {
            self.next += 1;
            (self.next - 1) % self.blocks
        } else {
            self.random.random_range(0..self.blocks)
        };
        block * size as u64
    }
}

/// Repeats `operation` in every thread until the time is over.
pub(super) fn threads(
    options: &FileOptions,
    operation: impl Fn(u32, Instant) -> anyhow::Result<Latencies> + Sync,
) -> anyhow::Result<Measurement> {
    let marker = options.settle.then(|| Marker::create(&options.dir));
    let marker = marker.transpose()?;
    let began = Instant::now();
    let end = began + options.duration();
    let all = std::thread::scope(|scope| -> anyhow::Result<Latencies> {
        let running: Vec<_> = (0..options.writers)
            .map(|thread| {
                let operation = &operation;
                scope.spawn(move || operation(thread, end))
            })
            .collect();
        let mut all = Latencies::new();
        for thread in running {
            let part = thread
                .join()
                .map_err(|_| anyhow::anyhow!("a load thread panicked"))??;
            all.extend(part);
        }
        Ok(all)
    })?;
    if let Some(marker) = marker {
        marker.settle()?;
    }
    Ok(measurement(all, began.elapsed(), options.size))
}

pub(super) fn timed(
    end: Instant,
    mut operation: impl FnMut() -> anyhow::Result<()>,
) -> anyhow::Result<Latencies> {
    let mut latencies = Latencies::new();
    loop {
        let began = Instant::now();
        if began >= end {
            return Ok(latencies);
        }
        operation()?;
        latencies.push(nanoseconds(began.elapsed()));
    }
}

pub(super) fn nanoseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

pub(super) fn write(options: &FileOptions) -> anyhow::Result<Measurement> {
    let path = prepare(options)?;
    threads(options, |thread, end| {
        let file = open(&path, options.direct, true)?;
        let block = Aligned::new(options.size, u8::try_from(thread).unwrap_or(0));
        let mut offsets = Offsets::new(options, thread);
        timed(end, || {
            file.write_all_at(block.bytes(), offsets.next(options.size))?;
            if options.synced {
                file.sync_data()?;
            }
            Ok(())
        })
    })
}

pub(super) fn scatter(path: &Path, blocks: u32) -> anyhow::Result<Measurement> {
    let file = open(path, false, true)?;
    let stride = file.metadata()?.len() / u64::from(blocks.max(1));
    let mut random = SmallRng::seed_from_u64(0);
    let mut order: Vec<u32> = (0..blocks).collect();
    order.shuffle(&mut random);
    let mut block = [0_u8; 4096];
    let (mut latencies, began) = (Latencies::new(), Instant::now());
    for number in order {
        random.fill(&mut block[..]);
        let asked = Instant::now();
        file.write_all_at(&block, u64::from(number) * stride)?;
        latencies.push(nanoseconds(asked.elapsed()));
    }
    file.sync_data()?;
    Ok(measurement(latencies, began.elapsed(), block.len()))
}

pub(super) fn read(options: &FileOptions) -> anyhow::Result<Measurement> {
    let path = prepare(options)?;
    if !options.direct {
        // Fills the cache, which earlier loads may have emptied.
        fs::read(&path)?;
    }
    threads(options, |thread, end| {
        let file = open(&path, options.direct, false)?;
        let mut block = Aligned::new(options.size, 0);
        let mut offsets = Offsets::new(options, thread);
        timed(end, || {
            Ok(file.read_exact_at(block.bytes_mut(), offsets.next(options.size))?)
        })
    })
}

pub(super) fn list(options: &FileOptions) -> anyhow::Result<Measurement> {
    let directory = options.dir.join("listed");
    fs::create_dir_all(&directory)?;
    for number in 0..100 {
        File::create(directory.join(number.to_string()))?;
    }
    threads(options, |_, end| {
        timed(end, || {
            for entry in fs::read_dir(&directory)? {
                entry?.metadata()?;
            }
            Ok(())
        })
    })
}

pub(super) fn create(options: &FileOptions) -> anyhow::Result<Measurement> {
    let top = options.dir.join("created");
    let result = threads(options, |thread, end| {
        let block = vec![0x5a; options.size];
        let (mut directory, mut count) = (top.clone(), 0);
        timed(end, || {
            if count % FILES_PER_DIRECTORY == 0 {
                directory = top.join(format!("{thread}-{count}"));
                fs::create_dir_all(&directory)?;
            }
            count += 1;
            let file = File::options()
                .read(!options.write_only)
                .write(true)
                .create_new(true)
                .open(directory.join(count.to_string()))?;
            file.write_all_at(&block, 0)?;
            Ok(())
        })
    });
    fs::remove_dir_all(&top).with_context(|| format!("remove {}", top.display()))?;
    if options.settle {
        // The removals must not slow down whatever is measured next.
        Marker::create(&options.dir)?;
    }
    result
}

pub(super) fn append(options: &FileOptions) -> anyhow::Result<Measurement> {
    let path = options.dir.join("appended");
    let measured = threads(options, |_, end| {
        let mut file = File::options().append(true).create(true).open(&path)?;
        let block = vec![0x5a; options.size];
        timed(end, || Ok(file.write_all(&block)?))
    })?;
    fs::remove_file(&path)?;
    Marker::create(&options.dir)?;
    Ok(measured)
}

pub(super) fn large_file(options: &FileOptions) -> anyhow::Result<Measurement> {
    let (path, block) = (options.dir.join("large"), vec![0x5a; options.size]);
    let (mut latencies, began) = (Latencies::new(), Instant::now());
    let mut file = File::create(&path)?;
    for _ in (0..LARGE_FILE_BYTES).step_by(block.len()) {
        let asked = Instant::now();
        file.write_all(&block)?;
        latencies.push(nanoseconds(asked.elapsed()));
    }
    file.sync_all()?;
    let measured = measurement(latencies, began.elapsed(), block.len());
    // Frees the blocks now. After a removal alone, that would slow down the next measurement.
    file.set_len(0)?;
    file.sync_all()?;
    fs::remove_file(&path)?;
    Ok(measured)
}

pub(super) fn reopen(options: &FileOptions) -> anyhow::Result<Measurement> {
    let path = options.dir.join("reopened");
    fs::write(&path, vec![0x5a; options.size])?;
    fs::read(&path)?;
    let others = (0..options.writers)
        .map(|number| File::create(options.dir.join(format!("synced-{number}"))));
    let others = others.collect::<Result<Vec<_>, _>>()?;
    let end = Instant::now() + options.duration();
    std::thread::scope(|scope| {
        let syncing = Vec::from_iter(
            others
                .iter()
                .map(|file| scope.spawn(move || timed(end, || Ok(file.sync_data()?)))),
        );
        let began = Instant::now();
        let latencies = timed(end, || Ok(fs::read(&path).map(drop)?))?;
        let measured = measurement(latencies, began.elapsed(), options.size);
        for thread in syncing {
            thread.join().expect("a sync does not panic")?;
        }
        Ok(measured)
    })
}
