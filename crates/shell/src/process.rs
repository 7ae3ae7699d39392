//! Protects the daemon's own process against being swapped out and against the OOM killer.

use rustix::mm::{MlockAllFlags, mlockall};

/// The least likely victim short of "never", because an endless leak in the daemon must not take the machine down.
const OOM_SCORE: &str = "-900";

/// Protects this process. When the machine refuses, the daemon logs that and works, less safely.
pub fn protect() {
    if let Err(error) = std::fs::write("/proc/self/oom_score_adj", OOM_SCORE) {
        tracing::info!(%error, "this daemon may be chosen by the OOM killer");
    }
    // On fault: memory that was used stays, and stacks that were only reserved cost nothing.
    let flags = MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT;
    if let Err(error) = mlockall(flags) {
        tracing::warn!(%error, "this daemon may be swapped out");
    }
}
