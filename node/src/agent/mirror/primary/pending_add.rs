//! The durable note "this primary may have proposed to add its peer" (R6).
//!
//! The primary writes it before it proposes, because the entry may be committed without its knowledge. Without the note it would go on
//! alone while its peer may be promoted. The note needs no clean-up: it names one epoch, and any outcome of the proposal makes a newer one.

use std::io;
use std::path::Path;

use consensus::state::Epoch;
use parking_lot::Mutex;
use store::StateFile;

/// The note of one module on one server.
#[derive(Debug)]
pub(crate) struct PendingAdd {
    file: StateFile,
    epoch: Mutex<Option<Epoch>>,
}

impl PendingAdd {
    /// Reads the note left by an earlier daemon.
    ///
    /// # Errors
    /// The file cannot be read, or holds something else: then nobody can say what was proposed.
    pub(crate) fn load(module_dir: &Path) -> io::Result<Self> {
        let file = StateFile::new(module_dir.join("open-addition"));
        let epoch = Mutex::new(file.parse()?.map(Epoch));
        Ok(Self { file, epoch })
    }

    /// The epoch at which an addition may have been proposed.
    pub(crate) fn epoch(&self) -> Option<Epoch> {
        *self.epoch.lock()
    }

    /// The same without waiting; `None` while the note is being written.
    pub(crate) fn try_epoch(&self) -> Option<Option<Epoch>> {
        self.epoch.try_lock().map(|epoch| *epoch)
    }

    /// Writes, durably, that this primary is about to propose an addition at `epoch`.
    ///
    /// # Errors
    /// The note is not on disk, so nothing may be proposed.
    pub(crate) fn open(&self, epoch: Epoch) -> io::Result<()> {
        let mut held = self.epoch.lock();
        if *held == Some(epoch) {
            return Ok(());
        }
        self.file.write(epoch.0.to_string())?;
        *held = Some(epoch);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_note_survives_a_restart_and_damage_is_refused() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let note = PendingAdd::load(dir.path())?;
        assert_eq!(note.epoch(), None);
        note.open(Epoch(7))?;
        assert_eq!(PendingAdd::load(dir.path())?.epoch(), Some(Epoch(7)));
        std::fs::write(dir.path().join("open-addition"), "seven")?;
        assert!(PendingAdd::load(dir.path()).is_err());
        Ok(())
    }
}
