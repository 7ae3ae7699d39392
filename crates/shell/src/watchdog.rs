//! The hardware watchdog: the last step of fencing (R8). It resets the machine when this daemon stops giving signs of life, or when every
//! softer step has failed.
//!
//! ```text
//!          hold (first)              bite
//!   Idle <-------------> Armed ----------------> Biting: no sign of life any more, until the machine resets
//!          release (last)
//! ```
//!
//! While the watchdog is armed, a thread writes to the device as long as the daemon's own tasks beat. So a daemon that is frozen, killed or
//! stuck falls silent. A note on the disk says why a reset may come, and the next start reports it. Without a device these functions do
//! nothing and return that.

mod device;
mod note;
#[cfg(test)]
mod tests;
mod way_out;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use fs_mirror::gate::boot_ns;
use parking_lot::{Condvar, Mutex};

use device::Device;
use note::Note;

/// The time from the last sign of life to the reset. Every softer step ends long before.
const TIMEOUT_S: i32 = 30;
/// Pause between two signs of life.
const PET_EVERY: Duration = Duration::from_secs(1);
/// The thread gives a sign of life only when the daemon's tasks have beaten within this time.
const BEAT_MAX: Duration = Duration::from_secs(10);

/// Why the watchdog could not be armed.
#[derive(Debug, thiserror::Error)]
pub enum WatchdogError {
    /// The device cannot be opened, most often because another program uses it.
    #[error("open the watchdog {path}")]
    Open {
        /// The device.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The driver does not allow disarming, so giving up the role in order would reset the machine.
    #[error(
        "the watchdog {path} cannot be disarmed ({attribute} is 1): load its driver with nowayout=0, or start sknode with --watchdog none"
    )]
    NoWayOut {
        /// The device.
        path: PathBuf,
        /// The file in which the driver says so.
        attribute: PathBuf,
    },
    /// The note cannot be written, so nobody could explain a reset.
    #[error("record that the watchdog is armed")]
    Note(#[source] io::Error),
}

/// The state that the run before left.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Before {
    /// The watchdog was not armed.
    Quiet,
    /// The daemon ended without disarming it, and the machine was not reset. It is disarmed now.
    Disarmed,
    /// The same, but it cannot be disarmed now: it still ticks, or another program has it.
    Ticking,
    /// The machine was reset or rebooted while it was armed; the text tells operators the cause.
    Reset(String),
}

/// The watchdog of this machine, as this daemon uses it.
#[derive(Debug, Clone)]
pub struct Watchdog(Arc<WatchdogInner>);

#[derive(Debug)]
struct WatchdogInner {
    path: Option<PathBuf>,
    /// Callers that arm or disarm lock this before `state`, because the thread that gives signs of life must not wait for a disk.
    note: Mutex<Note>,
    state: Mutex<WatchdogState>,
    changed: Condvar,
    beat_ns: AtomicU64,
}

#[derive(Debug, Default)]
struct WatchdogState {
    holders: BTreeSet<String>,
    armed: Option<Armed>,
    /// Counts how often the watchdog was armed, because each time has a thread of its own.
    times_armed: u64,
    is_biting: bool,
}

#[derive(Debug)]
struct Armed {
    device: Device,
    time: u64,
}

impl Watchdog {
    /// The watchdog at `path`; `None`: no watchdog. The note goes below `state_dir`.
    pub fn new(path: Option<PathBuf>, state_dir: &Path) -> Watchdog {
        Watchdog(Arc::new(WatchdogInner {
            path,
            note: Mutex::new(Note::new(state_dir)),
            state: Mutex::default(),
            changed: Condvar::new(),
            beat_ns: AtomicU64::new(boot_ns()),
        }))
    }

    /// Reads the note of an earlier run and disarms its watchdog, once nothing of that run lives any more. Call this before the first
    /// `hold`.
    ///
    /// # Errors
    /// The note cannot be read or removed.
    pub fn settle(&self) -> io::Result<Before> {
        let note = self.0.note.lock();
        let Some(left) = note.read()? else {
            return Ok(Before::Quiet);
        };
        let before = if left.is_of_this_boot {
            // Disarm the device that ticks, whatever device this daemon was given.
            if let Err(error) = Device::open(&left.device, TIMEOUT_S).and_then(Device::disarm) {
                tracing::error!(device = %left.device.display(), %error, "the watchdog cannot be disarmed: it is still running, or another process has it open");
                return Ok(Before::Ticking);
            }
            Before::Disarmed
        } else {
            Before::Reset(left.cause)
        };
        note.remove()?;
        Ok(before)
    }

    /// Arms the device, unless it is armed, because `holder` is about to act as primary. False when there is no device.
    ///
    /// # Errors
    /// See [`WatchdogError`]; the device is not armed then.
    pub fn hold(&self, holder: &str) -> Result<bool, WatchdogError> {
        let Some(path) = self.0.path.as_ref().filter(|path| path.exists()) else {
            return Ok(false);
        };
        let note = self.0.note.lock();
        let cause = {
            let mut state = self.0.state.lock();
            state.holders.insert(holder.to_owned());
            (!state.is_biting).then(|| state.cause())
        };
        let armed = self.arm(path, &note, cause.as_deref());
        let mut state = self.0.state.lock();
        if armed.is_err() && state.armed.is_none() {
            state.holders.remove(holder);
        }
        armed.map(|()| true)
    }

    fn arm(&self, path: &Path, note: &Note, cause: Option<&str>) -> Result<(), WatchdogError> {
        if let Some(cause) = cause {
            note.write(path, cause).map_err(WatchdogError::Note)?;
        }
        if self.0.state.lock().armed.is_some() {
            return Ok(());
        }
        let armed = way_out::verify(path).and_then(|()| {
            self.open(path).map_err(|source| WatchdogError::Open {
                path: path.to_owned(),
                source,
            })
        });
        match armed {
            Ok(()) => tracing::info!(device = %path.display(), "watchdog armed"),
            Err(_) => forget(note),
        }
        armed
    }

    /// Opens the device, which arms it, and starts the thread that gives signs of life.
    fn open(&self, path: &Path) -> io::Result<()> {
        let device = Device::open(path, TIMEOUT_S)?;
        let mut state = self.0.state.lock();
        state.times_armed += 1;
        let (inner, time) = (Arc::clone(&self.0), state.times_armed);
        let petting = std::thread::Builder::new()
            .name("sk-watchdog".to_owned())
            .spawn(move || inner.pet_while_armed(time));
        match petting {
            Ok(_) => {
                state.armed = Some(Armed { device, time });
                Ok(())
            }
            Err(source) => {
                device.disarm()?;
                Err(source)
            }
        }
    }

    /// Notes that `holder` has surely stopped acting as primary, and disarms the device after the last one. A device that bites stays
    /// armed.
    pub fn release(&self, holder: &str) {
        let note = self.0.note.lock();
        let mut state = self.0.state.lock();
        state.holders.remove(holder);
        if !state.holders.is_empty() || state.is_biting {
            return;
        }
        let Some(armed) = state.armed.take() else {
            return;
        };
        drop(state);
        self.0.changed.notify_all();
        // The note is still locked, because the next caller that arms the device must find it disarmed.
        match armed.device.disarm() {
            Ok(()) => {
                tracing::info!("watchdog disarmed");
                forget(&note);
            }
            Err(error) => {
                tracing::error!(%error, "the watchdog cannot be disarmed: this machine will be reset")
            }
        }
    }

    /// Stops the signs of life, because nothing softer has helped, so that the machine is reset. False when no device is armed. Does not
    /// wait for a disk, because one that hangs must not delay the reset.
    pub fn bite(&self) -> bool {
        let mut state = self.0.state.lock();
        state.is_biting = state.armed.is_some();
        state.is_biting
    }

    /// Writes the reason for the coming reset; this may wait for the disk.
    pub fn note_cause(&self, cause: &str) {
        let Some(path) = &self.0.path else { return };
        if let Err(error) = self.0.note.lock().write(path, cause) {
            tracing::error!(%error, "could not save the cause of the reset");
        }
    }

    /// Notes that the daemon's tasks run.
    pub fn beat(&self) {
        self.0.beat_ns.store(boot_ns(), Ordering::Release);
    }

    /// Beats for ever; run this as a task among the others.
    pub async fn keep_beating(self) {
        let mut every = tokio::time::interval(PET_EVERY);
        loop {
            every.tick().await;
            self.beat();
        }
    }
}

impl WatchdogState {
    fn cause(&self) -> String {
        let holders: Vec<&str> = self.holders.iter().map(String::as_str).collect();
        format!(
            "this server was primary of {} and its daemon stopped sending keepalives, or its power failed",
            holders.join(", ")
        )
    }
}

fn forget(note: &Note) {
    if let Err(error) = note.remove() {
        tracing::warn!(%error, "could not remove the record of the armed watchdog");
    }
}

impl WatchdogInner {
    fn pet_while_armed(&self, time: u64) {
        let mut state = self.state.lock();
        // The caller that started this thread arms the device before it releases the lock.
        while state.armed.as_ref().is_some_and(|armed| armed.time == time) {
            let silent_ns = boot_ns().saturating_sub(self.beat_ns.load(Ordering::Acquire));
            let is_alive = Duration::from_nanos(silent_ns) < BEAT_MAX;
            if is_alive
                && !state.is_biting
                && let Some(armed) = &mut state.armed
                && let Err(error) = armed.device.pet()
            {
                tracing::error!(%error, "could not send a keepalive to the watchdog");
            }
            self.changed.wait_for(&mut state, PET_EVERY);
        }
    }
}
