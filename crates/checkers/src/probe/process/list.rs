//! The processes of this machine, from `/proc`.

use crate::blocking::Place;
use crate::look::Fault;
use procfs_core::FromRead as _;
use procfs_core::process::Stat;
use std::fs;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Mutex;

/// Characters that the kernel keeps of the name of a command (`TASK_COMM_LEN` less the final zero).
const NAME_BYTES_MAX: usize = 15;

/// A process that runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) id: u32,
    pub(super) name: String,
}

/// Reads `/proc` once for all checkers that look at the same time.
pub(crate) struct Processes {
    /// Readings that have begun.
    begun: AtomicU64,
    last: Mutex<Option<Reading>>,
    place: Place,
}

struct Reading {
    number: u64,
    entries: Arc<[Entry]>,
}

impl Processes {
    pub(crate) fn new() -> Processes {
        Processes {
            begun: AtomicU64::new(0),
            last: Mutex::new(None),
            place: Place::new(),
        }
    }

    /// The processes at a moment after the call. A reading that began before it may show a process that has died since, so it does not
    /// count.
    pub(super) async fn list(&self) -> Result<Arc<[Entry]>, Fault> {
        let begun = self.begun.load(Ordering::SeqCst);
        let mut last = self.last.lock().await;
        if let Some(reading) = last.as_ref().filter(|reading| reading.number > begun) {
            return Ok(reading.entries.clone());
        }
        let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
        let read = self.place.run(read_all).await?;
        let entries: Arc<[Entry]> = read
            .map_err(|error| Fault::Unclear(format!("the processes cannot be listed: {error}")))?
            .into();
        *last = Some(Reading {
            number,
            entries: entries.clone(),
        });
        Ok(entries)
    }
}

fn read_all() -> io::Result<Vec<Entry>> {
    let mut entries = Vec::new();
    for directory in fs::read_dir("/proc")? {
        let name = directory?.file_name();
        let id = name.to_str().and_then(|name| name.parse().ok());
        entries.extend(id.and_then(read_one));
    }
    Ok(entries)
}

/// `None`: the process has ended, or it is a zombie.
fn read_one(id: u32) -> Option<Entry> {
    let stat = Stat::from_file(format!("/proc/{id}/stat")).ok()?;
    // Only threads of the kernel show longer names, in ASCII. Bytes that are not UTF-8 have grown, so characters are counted.
    let name: String = stat.comm.chars().take(NAME_BYTES_MAX).collect();
    let name = name
        .trim_end_matches(char::REPLACEMENT_CHARACTER)
        .to_owned();
    (!matches!(stat.state, 'Z' | 'X' | 'x')).then_some(Entry { id, name })
}

/// The arguments of a process, joined by blanks; `None`: it has ended.
pub(super) fn arguments_of(id: u32) -> Option<String> {
    let raw = fs::read(format!("/proc/{id}/cmdline")).ok()?;
    let text = String::from_utf8_lossy(&raw);
    Some(text.trim_end_matches('\0').replace('\0', " "))
}

/// The name as the kernel keeps it, without the first bytes of a character that it has cut.
pub(super) fn name_in_kernel(name: &[u8]) -> String {
    let kept = &name[..name.len().min(NAME_BYTES_MAX)];
    let text = String::from_utf8_lossy(kept);
    text.trim_end_matches(char::REPLACEMENT_CHARACTER)
        .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_may_hold_brackets_and_any_bytes() {
        let own = fs::read_link("/proc/thread-self").unwrap();
        let id: u32 = own.file_name().unwrap().to_str().unwrap().parse().unwrap();
        fs::write("/proc/thread-self/comm", b"\xff) Z (b) 123456").unwrap();
        assert_eq!(read_one(id).unwrap().name, "\u{fffd}) Z (b) 123456");
    }

    #[test]
    fn a_name_is_cut_as_the_kernel_cuts_it() {
        for (name, kept) in [
            ("postgres", "postgres"),
            ("a-name-that-is-long", "a-name-that-is-"),
            ("éééééééé", "ééééééé"),
        ] {
            assert_eq!(name_in_kernel(name.as_bytes()), kept);
        }
    }
}
