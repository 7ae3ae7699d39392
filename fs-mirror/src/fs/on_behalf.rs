//! The user whose room on the disk a request takes.
//!
//! File systems keep a reserve for root, and hold everybody else to a quota. The daemon is root: so a thread that carries out
//! a request takes on the caller's user for the file system and, unless that is root, gives up the right to ignore limits. It
//! keeps every other right, because the kernel has checked permissions above us already.
//!
//! A thread keeps its user until a request of another user comes, so a second request of the same user costs nothing.
#![expect(
    unsafe_code,
    reason = "a thread's own user for the file system, setfsuid(2), is not in rustix"
)]

use std::cell::Cell;

use rustix::thread::{CapabilitySet, capabilities, set_capabilities};

/// The user of daemons, who may ignore limits.
const ROOT: u32 = 0;

thread_local! {
    static USER: Cell<u32> = const { Cell::new(ROOT) };
}

/// Makes this thread take room on the disk as user `uid` from now on.
pub fn act_for(uid: u32) {
    if USER.get() == uid {
        return;
    }
    // SAFETY: changes the calling thread alone, and reads no memory.
    unsafe { libc::setfsuid(uid) };
    // The change takes rights away from this thread, or gives them back, so all are set again.
    let changed = capabilities(None).and_then(|mut sets| {
        sets.effective = sets.permitted;
        if uid != ROOT {
            sets.effective.remove(CapabilitySet::SYS_RESOURCE);
        }
        set_capabilities(None, sets)
    });
    match changed {
        Ok(()) => USER.set(uid),
        Err(error) => {
            // SAFETY: as above. Without its rights the thread could not go on.
            unsafe { libc::setfsuid(ROOT) };
            USER.set(ROOT);
            tracing::debug!(%error, "could not apply the limits of the caller: this request allocates space as root");
        }
    }
}

/// The user for whom this thread acts.
pub(super) fn acting_for() -> u32 {
    USER.get()
}
