//! Whether this machine has memory and disk for the guests.

use anyhow::{Context as _, ensure};
use std::path::{Path, PathBuf};

/// The memory that a guest sees.
pub(super) const GUEST_MEMORY_MIB: u64 = 768;
/// QEMU's cache of translated code.
pub(super) const TRANSLATIONS_MIB: u64 = 512;
/// The disks of a guest and their caches after a long scenario, with a margin.
const GUEST_DISK_MIB: u64 = 3072;

/// What is free.
pub(super) struct Room {
    directory: PathBuf,
    memory_mib: u64,
    disk_mib: u64,
}

impl Room {
    pub(super) fn free(directory: &Path) -> anyhow::Result<Room> {
        let memory = std::fs::read_to_string("/proc/meminfo")?;
        let mut words = memory
            .split_whitespace()
            .skip_while(|word| *word != "MemAvailable:");
        let memory_kib: u64 = words
            .nth(1)
            .context("/proc/meminfo lacks MemAvailable")?
            .parse()?;
        let disk = rustix::fs::statvfs(directory)?;
        Ok(Room {
            directory: directory.to_owned(),
            memory_mib: memory_kib >> 10,
            disk_mib: (disk.f_bavail * disk.f_frsize) >> 20,
        })
    }

    pub(super) fn admit(&self, guests: usize) -> anyhow::Result<()> {
        let needed = guests as u64 * (GUEST_MEMORY_MIB + TRANSLATIONS_MIB);
        ensure!(
            needed <= self.memory_mib,
            "{guests} guests need {needed} MiB of memory, and {} MiB are free: take a smaller topology, or --on namespaces",
            self.memory_mib
        );
        let needed = guests as u64 * GUEST_DISK_MIB;
        ensure!(
            needed <= self.disk_mib,
            "the guests need {needed} MiB in {}, and {} MiB are free: make room on that disk",
            self.directory.display(),
            self.disk_mib
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_little_memory_or_disk_is_refused() {
        let admit = |memory_mib, disk_mib| {
            Room {
                directory: "/labs".into(),
                memory_mib,
                disk_mib,
            }
            .admit(3)
            .map_err(|error| error.to_string())
        };
        assert_eq!(admit(3840, 9216), Ok(()));
        assert!(
            admit(3839, 9216)
                .unwrap_err()
                .contains("3840 MiB of memory")
        );
        assert!(admit(3840, 9215).unwrap_err().contains("9216 MiB in /labs"));
    }
}
