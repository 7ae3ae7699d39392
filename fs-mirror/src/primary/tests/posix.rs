//! Calls beyond reading and writing, with a secondary that counts.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::process::{Child, Stdio};

use rustix::fs::{AtFlags, CWD, linkat};

use super::*;
use crate::testing::small::SmallDisk;
use crate::{CacheMode, TuningValues};

/// Both copies begin with what `fill` makes. No session runs yet.
fn pair(cache: CacheMode, fill: &str) -> Pair {
    let (ours, theirs) = (TestCopy::in_memory(), TestCopy::in_memory());
    ours.copy.tuning().set(TuningValues {
        cache,
        ..TuningValues::default()
    });
    sh_in(&theirs, fill);
    Pair::of(ours, theirs, true, fill)
}

impl Pair {
    /// A process that has written "gathered" into `file`, and keeps it open until its input ends.
    fn writer(&self) -> Child {
        let mut tee = Command::new("tee");
        tee.arg("-a")
            .arg(self.ours.path().join("file"))
            .arg("/dev/stderr");
        let mut tee = tee
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        tee.stdin.as_mut().unwrap().write_all(b"gathered").unwrap();
        tee.stderr
            .as_mut()
            .unwrap()
            .read_exact(&mut [0; 8])
            .unwrap();
        tee
    }

    fn read_theirs(&self, name: &str) -> String {
        fs::read_to_string(self.theirs.path().join(name)).unwrap()
    }
}

#[test]
#[ignore = "needs root and FUSE"]
fn gathered_writes_reach_the_secondary_at_fsync_close_and_drain() {
    let mut pair = pair(CacheMode::WriteBack, "printf 'old ' >file; touch -d @5 .");
    pair.attach(true);
    let mut writers = vec![pair.writer()];
    assert_eq!(pair.read_theirs("file"), "old ");
    let file = File::open(pair.ours.path().join("file")).unwrap();
    file.sync_data().unwrap();
    assert_eq!(pair.read_theirs("file"), "old gathered");
    drop(file);
    writers.push(pair.writer());
    pair.primary().drain(Duration::from_secs(20)).unwrap();
    assert_eq!(pair.read_theirs("file").matches("gathered").count(), 2);
    writers.push(pair.writer());
    for mut writer in writers {
        assert!(writer.wait().unwrap().success());
    }
    assert_eq!(pair.read_theirs("file").matches("gathered").count(), 3);
    pair.finish_equal();
}

#[test]
#[ignore = "needs root and FUSE"]
fn gathered_writes_do_not_delay_fencing() {
    let mut pair = pair(CacheMode::WriteBack, "touch file");
    pair.attach(true);
    let mut writer = pair.writer();
    pair.gate.close();
    let began = Instant::now();
    pair.primary().stop(Unmount::Abort).unwrap();
    assert!(!writer.wait().unwrap().success(), "its close succeeded");
    assert!(began.elapsed() < Duration::from_secs(2));
    assert_eq!(fs::read(pair.ours.path().join("file")).unwrap(), b"");
}

#[test]
#[ignore = "needs root and FUSE"]
fn locks_mappings_direct_writes_and_attributes_in_each_cache_mode() {
    for (mode, cache) in [
        (CacheMode::WriteThrough, "writethrough"),
        (CacheMode::WriteBack, "writeback"),
        (CacheMode::WriteBehind, "writebehind"),
    ] {
        let mut pair = pair(mode, "");
        pair.attach(true);
        pair.sh(&format!(
            "CACHE={cache} NAMES=100 python3 {}/tests/mounted/check.py",
            env!("CARGO_MANIFEST_DIR")
        ));
        pair.finish_equal();
    }
}

impl Pair {
    /// The standard library copies with `copy_file_range`.
    fn copy_file(&self) {
        fs::copy(self.ours.path().join("file"), self.ours.path().join("copy")).unwrap();
    }

    fn open_unnamed(&self) -> io::Result<File> {
        File::options()
            .write(true)
            .custom_flags(libc::O_TMPFILE)
            .open(self.ours.path())
    }
}

#[test]
#[ignore = "needs root and FUSE"]
fn a_copy_sends_no_content() {
    let mut pair = pair(
        CacheMode::WriteThrough,
        "seq 1300000 >file; touch -d @5 file",
    );
    pair.attach(true);
    pair.copy_file();
    assert!(pair.primary().stats().bytes_sent <= 10_000);
    pair.finish_equal();
}

#[test]
#[ignore = "needs root and FUSE"]
fn a_copy_in_a_resync_does_not_use_the_stale_source() {
    let mut pair = Pair::of(
        TestCopy::in_memory(),
        TestCopy::in_memory(),
        false,
        "seq 100000 >file",
    );
    pair.ours.copy.tuning().set(TuningValues {
        resync_bytes_per_second: Some(1 << 20),
        ..TuningValues::default()
    });
    pair.attach(false);
    eventually("a block is sent", || {
        pair.primary().progress().bytes_sent > 0
    });
    pair.copy_file();
    pair.wait_resynced();
    pair.finish_equal();
}

#[test]
#[ignore = "needs root and FUSE"]
fn the_journal_knows_copies_and_unnamed_files() {
    let mut pair = Pair::of(
        TestCopy::in_memory(),
        TestCopy::in_memory(),
        false,
        "seq 900 >file; seq 100000 >same",
    );
    let files = [(); 2].map(|()| pair.open_unnamed().unwrap());
    let link = |pair: &Pair, mut file: &File, name: &str| {
        file.write_all(b"content").unwrap();
        linkat(
            file,
            c"",
            CWD,
            pair.ours.path().join(name),
            AtFlags::EMPTY_PATH,
        )
        .unwrap();
    };
    pair.follow();
    pair.primary().set_equal();
    link(&pair, &files[0], "shipped");
    pair.primary().checkpoint(Duration::from_secs(20));
    pair.stop_secondary();
    link(&pair, &files[1], "marked");
    pair.copy_file();
    pair.attach(false);
    let (compared, _) = pair.wait_resynced();
    assert!(compared < 10_000, "{compared}");
    for mut file in files {
        file.write_all(b"more").unwrap();
    }
    pair.finish_equal();
}

#[test]
#[ignore = "needs root"]
fn a_copy_shares_its_blocks_on_both_servers() {
    let disk = SmallDisk::with_reflinks();
    let mut pair = Pair::of(
        disk.copy(),
        disk.copy(),
        false,
        "head -c 4M /dev/urandom >file",
    );
    pair.follow();
    let free_bytes = || {
        pair.primary().drain(Duration::from_secs(20)).unwrap();
        let now = rustix::fs::statvfs(disk.path()).unwrap();
        now.f_bfree * now.f_frsize
    };
    let before = free_bytes();
    pair.copy_file();
    assert!(free_bytes() + (2 << 20) > before);
    pair.finish_equal();
}

#[test]
#[ignore = "needs root"]
fn gathered_writes_that_find_no_room_fail_at_fsync() {
    let disk = SmallDisk::new();
    let ours = disk.copy();
    ours.copy.tuning().set(TuningValues {
        cache: CacheMode::WriteBack,
        ..TuningValues::default()
    });
    let pair = Pair::of(ours, TestCopy::in_memory(), false, "");
    pair.sh("LC_ALL=C dd if=/dev/zero of=file bs=1M count=5 conv=fsync 2>&1 | grep 'fsync failed.*No space'");
}

#[test]
#[ignore = "needs root and FUSE"]
fn a_large_file_that_is_read_stays_in_memory_above_the_mount_only() {
    // /tmp may be in memory.
    let ours = TestCopy::with(tempfile::tempdir_in("/var/tmp").unwrap(), None);
    sh_in(
        &ours,
        "dd if=/dev/urandom of=file bs=1M count=32 conv=fsync status=none",
    );
    let below = File::open(ours.path().join("file")).unwrap();
    let pair = Pair::of(ours, TestCopy::in_memory(), false, "");
    let cached = |path: String| format!("$(fincore --bytes --noheadings --output RES {path})");
    let below = cached(format!(
        "/proc/{}/fd/{}",
        std::process::id(),
        below.as_raw_fd()
    ));
    let above = cached("file".to_owned());
    pair.sh(&format!(
        "cat file >/dev/null; (( {above} > 24 << 20 && {below} < 16 << 20 ))"
    ));
}
