//! What depends on the release of the kernel.

use std::fs;

use anyhow::ensure;

use crate::paths::Paths;
use crate::security::Identity;

const RELEASE_MIN: [u32; 2] = [5, 10];

/// Refuses a kernel on which a failover would fail. The packages do that at installation, but `cargo install` and a copied image do not.
/// A member starts on any kernel, because its cluster may need its vote.
///
/// # Errors
/// The kernel is too old, and this server has not joined a cluster yet.
pub fn require_supported(paths: &Paths) -> anyhow::Result<()> {
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let [major, minor] = RELEASE_MIN;
    ensure!(
        !is_too_old(&release) || !matches!(Identity::load(&paths.identity()), Ok(None)),
        "Linux {} is not supported: boot Linux {major}.{minor} or later, or start a witness with `sknode --witness`",
        release.trim()
    );
    Ok(())
}

/// Since Linux 6.17 a process has its own futex table, with 16 slots on a small server. Each wakeup would search the many sleeping
/// threads of all modules, so this selects the global table, which earlier kernels always use.
#[expect(unsafe_code, reason = "rustix does not know this option of `prctl`")]
pub fn use_global_futex_table() {
    const PR_FUTEX_HASH: libc::c_int = 78;
    const SET_SLOTS: libc::c_ulong = 1;
    const NONE: libc::c_ulong = 0;
    // SAFETY: all arguments are integers. An earlier kernel returns EINVAL.
    unsafe { libc::prctl(PR_FUTEX_HASH, SET_SLOTS, NONE, NONE, NONE) };
}

/// False for a release that cannot be parsed.
fn is_too_old(release: &str) -> bool {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(str::parse);
    matches!((numbers.next(), numbers.next()), (Some(Ok(major)), Some(Ok(minor))) if [major, minor] < RELEASE_MIN)
}

#[cfg(test)]
mod tests {
    use super::is_too_old;

    #[test]
    fn releases_are_compared_as_numbers() {
        for old in ["4.18.0-553.el8.x86_64\n", "5.4.0-216-generic", "5.9-rc1"] {
            assert!(is_too_old(old), "{old}");
        }
        for other in ["5.10.0-33-amd64\n", "5.14.0", "6.1.0", "10.0", ""] {
            assert!(!is_too_old(other), "{other}");
        }
    }
}
