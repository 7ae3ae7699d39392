//! The page caches above and below the mount.

use fs_mirror::fs::MountAccess;

use crate::Mounted;

#[test]
#[ignore = "needs root and FUSE"]
fn random_access_is_cached_once_and_every_kind_of_read_sees_every_kind_of_write() {
    needs::programs(&["python3", "fincore"]);
    needs::fuse();
    // `/tmp` may be in memory.
    let directory = tempfile::tempdir_in("/var/tmp").unwrap();
    std::fs::create_dir(directory.path().join("data")).unwrap();
    let mounted = Mounted::over(directory.path(), MountAccess::ReadWrite);
    let below = mounted
        .below()
        .display()
        .to_string()
        .replace("self", &std::process::id().to_string());
    mounted.sh(&format!(
        "python3 '{}/tests/mounted/cache.py' {below}/file",
        env!("CARGO_MANIFEST_DIR")
    ));
}
