//! The note "the watchdog is armed, and why". It has three lines: the id of the boot, the device, and the cause.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use store::StateFile;

/// A number that the kernel draws at each boot.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

#[derive(Debug)]
pub(super) struct Note {
    file: StateFile,
}

/// The content of a note.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Left {
    /// The machine has not been rebooted since.
    pub(super) is_of_this_boot: bool,
    /// The device that was armed.
    pub(super) device: PathBuf,
    /// The cause of the expected reset.
    pub(super) cause: String,
}

impl Note {
    pub(super) fn new(state_dir: &Path) -> Note {
        Note {
            file: StateFile::new(state_dir.join("watchdog-armed")),
        }
    }

    /// Durable on return.
    pub(super) fn write(&self, device: &Path, cause: &str) -> io::Result<()> {
        let (boot, device) = (fs::read_to_string(BOOT_ID)?, device.display());
        let text = format!("{}\n{device}\n{cause}\n", boot.trim());
        self.file.write(text)
    }

    pub(super) fn read(&self) -> io::Result<Option<Left>> {
        let Some(text) = self.file.parse::<String>()? else {
            return Ok(None);
        };
        let (boot, rest) = text.split_once('\n').unwrap_or((&text, ""));
        let (device, cause) = rest.split_once('\n').unwrap_or((rest, ""));
        let now = fs::read_to_string(BOOT_ID)?;
        Ok(Some(Left {
            is_of_this_boot: boot.trim() == now.trim(),
            device: PathBuf::from(device),
            cause: cause.trim().to_owned(),
        }))
    }

    /// Without a sync, because a switchover waits for it. A note that returns after a power cut only misnames the cause of the boot.
    pub(super) fn remove(&self) -> io::Result<()> {
        store::unless_missing(fs::remove_file(self.file.path())).map(drop)
    }
}
