//! Reads how much memory, processor time and disk this machine and its modules use. Every function may block.

use std::collections::HashSet;
use std::fs;
use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Instant;

use api::peer::v1::CopyUsage;

use super::cgroup::Cgroup;

/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

/// The number behind the word `key` at the start of a line.
fn number(text: &str, key: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(key))?;
    rest.split_whitespace().next()?.parse().ok()
}

/// Bytes of memory that the kernel cannot give to a new application, and all bytes.
pub fn memory() -> Option<(u64, u64)> {
    let text = fs::read_to_string("/proc/meminfo").ok()?;
    let total = number(&text, "MemTotal:")?;
    Some((
        total.saturating_sub(number(&text, "MemAvailable:")?) << 10,
        total << 10,
    ))
}

/// The load and the memory of this machine.
pub fn machine() -> Option<api::console::v1::MachineView> {
    let load: f64 = fs::read_to_string("/proc/loadavg")
        .ok()?
        .split(' ')
        .next()?
        .parse()
        .ok()?;
    let (memory_used_bytes, memory_bytes) = memory()?;
    Some(api::console::v1::MachineView {
        processors: (Ticks::read()?.millicores / 1000) as u32,
        load_hundredths: (load * 100.0).round() as u32,
        memory_bytes,
        memory_used_bytes,
    })
}

/// The clock ticks of all processors since the boot.
#[derive(Clone, Copy, Debug)]
pub struct Ticks {
    busy: u64,
    all: u64,
    /// A thousand for each processor.
    pub millicores: u64,
}

impl Ticks {
    /// The present counts.
    pub fn read() -> Option<Ticks> {
        Ticks::parse(&fs::read_to_string("/proc/stat").ok()?)
    }

    fn parse(text: &str) -> Option<Ticks> {
        let mut lines = text.lines().filter(|line| line.starts_with("cpu"));
        // The times of guests follow these eight, and are part of the first two.
        let fields = lines.next()?.split_whitespace().skip(1).take(8);
        let ticks: Vec<u64> = fields
            .map(|field| field.parse().ok())
            .collect::<Option<_>>()?;
        let (all, idle, waiting) = (ticks.iter().sum::<u64>(), ticks.get(3)?, ticks.get(4)?);
        Some(Ticks {
            busy: all - idle - waiting,
            all,
            millicores: 1000 * lines.count() as u64,
        })
    }

    /// The mean use since an earlier reading.
    pub fn millicores_since(self, before: Ticks) -> Option<u64> {
        let busy = self.busy.saturating_sub(before.busy) * self.millicores;
        Some(
            busy.checked_div(self.all.saturating_sub(before.all))?
                .min(self.millicores),
        )
    }
}

/// Microseconds of processor time that a cgroup has used.
pub fn processor_us(cgroup: &Cgroup) -> Option<u64> {
    number(
        &fs::read_to_string(cgroup.path().join("cpu.stat")).ok()?,
        "usage_usec ",
    )
}

/// The memory of a cgroup's processes without the page cache, with shared pages counted once; `None`: it has no process.
/// `memory.current` does not exist, because the daemon enables no controller.
pub fn memory_bytes(cgroup: &Cgroup) -> Option<u64> {
    let of_process = |pid| {
        let text = fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).ok()?;
        let parts = ["Pss_Anon:", "Pss_Shmem:", "SwapPss:"].iter();
        parts
            .map(|key| Some(number(&text, key)? << 10))
            .sum::<Option<u64>>()
    };
    cgroup
        .members()
        .ok()?
        .into_iter()
        .filter_map(of_process)
        .reduce(u64::saturating_add)
}

/// The file system of the copy that is open as `root`. Its content is counted if that is possible before `count_until`.
pub fn copy(
    directory: &Path,
    root: BorrowedFd<'_>,
    count_until: Option<Instant>,
) -> Option<CopyUsage> {
    // The descriptor leads below the mount, so the daemon never waits for itself.
    let below = PathBuf::from(format!("/proc/self/fd/{}", root.as_raw_fd()));
    let file_system = rustix::fs::fstatvfs(root).ok()?;
    Some(CopyUsage {
        directory: directory.display().to_string(),
        device: fs::metadata(&below).ok()?.dev(),
        size_bytes: file_system.f_blocks.saturating_mul(file_system.f_frsize),
        free_bytes: file_system.f_bavail.saturating_mul(file_system.f_frsize),
        content_bytes: count_until.and_then(|until| content_bytes(below, until)),
    })
}

fn content_bytes(top: PathBuf, until: Instant) -> Option<u64> {
    let (mut bytes, mut directories, mut linked) = (0, vec![top], HashSet::new());
    while let Some(directory) = directories.pop() {
        // The application may remove entries meanwhile.
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            until.checked_duration_since(Instant::now())?;
            let Ok(metadata) = entry.metadata() else {
                continue;
            };
            if metadata.is_dir() {
                directories.push(entry.path());
            }
            if metadata.nlink() == 1 || linked.insert(metadata.ino()) {
                bytes += metadata.blocks() * BLOCK_BYTES;
            }
        }
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd as _;
    use std::time::Duration;

    use super::*;

    #[test]
    fn waiting_for_a_disk_is_not_work() {
        let ticks = |line| Ticks::parse(&format!("cpu  {line}\ncpu0 1\ncpu1 1\nintr 5\n")).unwrap();
        let (before, after) = (
            ticks("5 0 5 5 5 0 0 0 0 0"),
            ticks("25 0 10 55 30 0 0 0 20 0"),
        );
        assert_eq!(after.millicores_since(before), Some(500));
    }

    #[test]
    fn a_file_counts_once_and_an_unfinished_count_is_not_known() {
        let top = tempfile::tempdir().unwrap();
        let inner = top.path().join("inner");
        fs::create_dir(&inner).unwrap();
        fs::write(inner.join("a"), vec![1; 1 << 20]).unwrap();
        fs::hard_link(inner.join("a"), inner.join("b")).unwrap();
        let root = fs::File::open(top.path()).unwrap();
        let count = |until| {
            copy(top.path(), root.as_fd(), Some(until))
                .unwrap()
                .content_bytes
        };
        assert_eq!(
            count(Instant::now() + Duration::from_secs(60)).unwrap() >> 20,
            1
        );
        assert_eq!(count(Instant::now()), None);
    }
}
