//! Which calls wait for the secondary in each cache mode. Its disk is made to stand still, so a call that ends has not waited.

use std::fs::{self, File};
use std::io::{IoSlice, Write as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use super::*;
use crate::testing::PATIENCE;
use crate::{CacheMode, TuningValues};

/// The copies must be gone before the place is.
struct Stalled {
    pair: Pair,
    place: SlowPlace,
}

impl Stalled {
    /// Both copies have the file `f`, and the directory `d`, which has no number yet.
    fn new(cache: CacheMode) -> Stalled {
        let (ours, place) = (TestCopy::in_memory(), SlowPlace::new());
        ours.copy.tuning().set(TuningValues {
            cache,
            ..TuningValues::default()
        });
        let (theirs, fill) = (place.copy(), "mkdir d; touch -d @5 d");
        sh_in(&theirs, fill);
        let mut pair = Pair::of(ours, theirs, true, fill);
        pair.attach(true);
        pair.sh("echo old >f; sync f .");
        Stalled { pair, place }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.pair.ours.path().join(name)
    }

    /// `queued` must end while the disk stands still, and `waiting` only after that. The secondary then has `f` as the primary has it.
    fn play<T: Send>(&self, queued: impl FnOnce() -> T + Send, waiting: impl FnOnce(T) + Send) {
        self.pair.primary().drain(PATIENCE).unwrap();
        self.place.stand_still();
        thread::scope(|scope| {
            let (told, has_queued) = mpsc::channel();
            let calls = scope.spawn(move || {
                let carried = queued();
                told.send(()).unwrap();
                waiting(carried);
            });
            let was_queued = has_queued.recv_timeout(PATIENCE).is_ok();
            eventually("the last call ends, or its answer is held back", || {
                calls.is_finished() || self.is_answer_held()
            });
            let has_waited = !calls.is_finished();
            self.place.go_on();
            assert!(was_queued, "the first calls waited for the secondary");
            assert!(has_waited, "the last call did not wait for the secondary");
        });
        let theirs = fs::read(self.pair.theirs.path().join("f")).unwrap();
        assert_eq!(theirs, fs::read(self.path("f")).unwrap());
    }

    fn is_answer_held(&self) -> bool {
        self.pair.primary().replicator.waiting_count() > 0
    }

    fn finish_equal(self) {
        self.pair.finish_equal();
    }
}

fn open(path: &Path, flags: i32) -> File {
    let mut options = File::options();
    options.read(true).write(true).custom_flags(flags);
    options.open(path).unwrap()
}

fn sync(path: &Path) {
    File::open(path).unwrap().sync_all().unwrap();
}

#[test]
#[ignore = "needs root and FUSE"]
fn with_write_behind_only_syncs_wait() {
    let stalled = Stalled::new(CacheMode::WriteBehind);
    let (f, new) = (stalled.path("f"), stalled.path("new"));
    stalled.play(|| fs::write(&f, "synced").unwrap(), |()| sync(&f));
    let replace = || {
        fs::write(&new, "").unwrap();
        fs::rename(&new, &f).unwrap();
    };
    stalled.play(replace, |()| sync(f.parent().unwrap()));
    let (old, moved) = (stalled.path("d"), stalled.path("moved"));
    stalled.play(|| fs::rename(&old, &moved).unwrap(), |()| sync(&moved));
    for (flags, byte) in [(libc::O_DSYNC, 1), (libc::O_SYNC | libc::O_DIRECT, 2)] {
        let write = |file: File| file.write_all_at(&[byte; 4096], 0).unwrap();
        stalled.play(|| open(&f, flags), write);
    }
    let deep = stalled.path("a/b/new");
    let make = || {
        fs::create_dir_all(deep.parent().unwrap()).unwrap();
        File::create(&deep).unwrap()
    };
    stalled.play(make, |file| file.sync_data().unwrap());
    stalled.finish_equal();
}

/// QEMU rewrites its NVRAM in place, and swtpm replaces its file.
#[test]
#[ignore = "needs root and FUSE"]
fn regression_the_state_of_a_machine_waits_and_its_disk_does_not() {
    let stalled = Stalled::new(CacheMode::WriteBehindDisks);
    let (f, new) = (stalled.path("f"), stalled.path("new"));
    let (disk, nvram) = (File::create(stalled.path("disk")).unwrap(), open(&f, 0));
    let write_disk = || {
        disk.write_all_at(b"data", crate::tuning::MACHINE_STATE_BYTES_MAX)
            .unwrap()
    };
    stalled.play(write_disk, |()| {
        nvram.write_all_at(b"key", 512 << 10).unwrap()
    });
    fs::write(&new, "sealed").unwrap();
    stalled.play(write_disk, |()| fs::rename(&new, &f).unwrap());
    drop((disk, nvram));
    stalled.finish_equal();
}

#[test]
#[ignore = "needs root and FUSE"]
fn a_sync_after_a_queued_change_that_is_refused_waits_for_the_record() {
    let stalled = Stalled::new(CacheMode::WriteBehind);
    let (pair, f) = (&stalled.pair, stalled.path("f"));
    pair.primary().drain(PATIENCE).unwrap();
    fs::remove_file(format!("{}/f", pair.below_secondary())).unwrap();
    stalled.place.stand_still();
    fs::remove_file(&f).unwrap();
    stalled.place.go_on();
    let lost = pair.next_event();
    let is_refused = matches!(
        lost,
        PrimaryEvent::SessionLost {
            cause: crate::primary::replicator::LossCause::Refused { .. },
            ..
        }
    );
    assert!(is_refused, "{lost:?}");
    thread::scope(|scope| {
        let syncing = scope.spawn(|| sync(f.parent().unwrap()));
        eventually("the sync ends, or its answer is held back", || {
            syncing.is_finished() || stalled.is_answer_held()
        });
        let has_waited = !syncing.is_finished();
        pair.primary().set_record(Epoch(2), false).unwrap();
        assert!(has_waited, "the sync ended while the secondary counted");
    });
}

#[test]
#[ignore = "needs root and FUSE"]
fn write_behind_waits_when_the_secondary_is_far_behind() {
    let stalled = Stalled::new(CacheMode::WriteBehind);
    let (file, primary) = (open(&stalled.path("f"), 0), stalled.pair.primary());
    let grow_old = || {
        file.write_all_at(b"queued", 0).unwrap();
        eventually("the change is shown as old", || {
            primary.stats().age_in_flight > Duration::from_millis(200)
        });
    };
    stalled.play(grow_old, |()| file.write_all_at(b"late", 0).unwrap());
    drop(file);
    stalled.finish_equal();
}

#[test]
#[ignore = "needs root and FUSE"]
fn gathered_pages_are_queued_and_the_close_waits_for_them() {
    let stalled = Stalled::new(CacheMode::WriteBack);
    let f = stalled.path("f");
    let pass_on = || {
        let file = open(&f, 0);
        file.write_all_at(b"gathered", 0).unwrap();
        // The kernel passes the gathered pages on before it reads past its cache, and waits for their answers.
        let read = open(&f, libc::O_DIRECT);
        read.read_exact_at(&mut [0; 8], 0).unwrap();
        (file, read)
    };
    stalled.play(pass_on, drop);
    let set_time = |file: File| file.set_modified(std::time::UNIX_EPOCH).unwrap();
    stalled.play(|| File::open(&f).unwrap(), set_time);
    stalled.finish_equal();
}

#[test]
#[ignore = "needs root and FUSE"]
fn by_default_a_write_waits_and_so_does_a_synchronous_one() {
    let stalled = Stalled::new(CacheMode::WriteThrough);
    let f = stalled.path("f");
    for flags in [0, libc::O_DSYNC] {
        let write = |file: File| write!(&file, "flags {flags}").unwrap();
        stalled.play(|| open(&f, flags), write);
    }
    let write_synced = |file: File| {
        let flags = rustix::io::ReadWriteFlags::DSYNC;
        rustix::io::pwritev2(&file, &[IoSlice::new(b"this one")], 0, flags).unwrap();
    };
    stalled.play(|| open(&f, 0), write_synced);
    stalled.finish_equal();
}

/// The syncs queue up on the secondary, which merges them.
#[test]
#[ignore = "needs root and FUSE"]
fn concurrent_synchronous_writes_all_wait_and_are_all_acknowledged() {
    let stalled = Stalled::new(CacheMode::WriteThrough);
    let file = &open(&stalled.path("f"), libc::O_DIRECT | libc::O_DSYNC);
    stalled.play(
        || (),
        |()| {
            thread::scope(|scope| {
                for byte in 0..8 {
                    scope
                        .spawn(move || (0..8).for_each(|_| file.write_all_at(&[byte], 0).unwrap()));
                }
            })
        },
    );
}
