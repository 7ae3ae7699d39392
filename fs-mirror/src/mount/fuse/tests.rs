//! Tests that need a mount, without a real secondary.

use std::fs::File;
use std::io::IoSlice;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::io::{ReadWriteFlags, pwritev2};

use crate::Gate;
use crate::fs::shipping::{Completion as _, Shipping, Ticket, Verdict};
use crate::mount::fuse::*;
use crate::mount::{Mount, MountEnd};
use crate::stream::change::Change;
use crate::testing::{TestCopy, eventually};

/// A secondary that acknowledges everything and counts what must be durable.
#[derive(Default)]
struct Syncs {
    count: AtomicU64,
    full: AtomicU64,
    /// Syncs block while a test holds this.
    stall: parking_lot::Mutex<()>,
}

impl Shipping<Answer> for Syncs {
    fn session(&self) -> u64 {
        1
    }

    fn binds_on_use(&self) -> bool {
        true
    }

    fn reserve(&self, _bytes: usize) {}

    fn ship(&self, session: u64, change: &Change<'_>) -> Ticket {
        if let Change::Sync { data_only, .. } = change {
            self.count.fetch_add(1, Ordering::Relaxed);
            self.full
                .fetch_add(u64::from(!data_only), Ordering::Relaxed);
            drop(self.stall.lock());
        }
        Ticket::Shipped { session, seq: 0 }
    }

    fn abandon(&self, _session: u64, reason: &'static str) {
        panic!("{reason}");
    }

    fn complete_all(&self, _ticket: Ticket, _others: &[Ticket], answer: Answer) {
        answer.finish(Verdict::Acknowledged);
    }

    fn flush(&self) {}
}

struct Mounted {
    gate: Arc<Gate>,
    syncs: Arc<Syncs>,
    copy: TestCopy,
    mount: Option<Mount>,
}

impl Mounted {
    fn create(&self, number: usize, flags: i32) -> File {
        let path = self.copy.path().join(number.to_string());
        File::options()
            .create_new(true)
            .write(true)
            .custom_flags(flags)
            .open(path)
            .unwrap()
    }

    fn new() -> Mounted {
        needs::fuse();
        let (copy, gate) = (TestCopy::new(), Arc::new(Gate::open_forever()));
        let syncs = Arc::new(Syncs::default());
        let shipping: Arc<dyn Shipping<Answer>> = Arc::clone(&syncs) as _;
        let on_fault = Box::new(|fault| panic!("{fault:?}"));
        let gate_below = Arc::clone(&gate);
        let fs = Fs::new(
            &copy.copy,
            MountAccess::ReadWrite,
            gate_below,
            shipping,
            on_fault,
        );
        let fs = Arc::new(fs.unwrap());
        let mount = Mount::start(fs, copy.copy.directory(), 4).unwrap();
        Mounted {
            gate,
            syncs,
            copy,
            mount: Some(mount),
        }
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        self.gate.fence();
        if let Some(Err((error, _))) = self.mount.take().map(|mount| mount.stop(MountEnd::Abort)) {
            eprintln!("unmount: {error}");
        }
    }
}

#[test]
#[ignore = "needs root and FUSE"]
fn a_direct_write_that_must_be_durable_is_synced_on_both_copies() {
    let mounted = Mounted::new();
    let file = std::fs::OpenOptions::new()
        .create(true)
        .write(true)
        .custom_flags(libc::O_DIRECT)
        .open(mounted.copy.path().join("f"))
        .unwrap();
    let data = vec![7; 4096];
    for (flags, syncs) in [(ReadWriteFlags::empty(), 0), (ReadWriteFlags::DSYNC, 1)] {
        let written = pwritev2(&file, &[IoSlice::new(&data)], 0, flags);
        assert_eq!(written, Ok(data.len()));
        assert_eq!(mounted.syncs.count.load(Ordering::Relaxed), syncs);
    }
}

#[test]
#[ignore = "needs root and FUSE"]
fn each_synchronous_write_to_a_write_only_file_is_synced_once() {
    let (mounted, none) = (Mounted::new(), ReadWriteFlags::empty());
    let cases = [
        (0, none, [0, 0]),
        (libc::O_DSYNC, none, [1, 0]),
        (libc::O_SYNC | libc::O_APPEND, none, [1, 1]),
        (0, ReadWriteFlags::DSYNC, [1, 0]),
        (0, ReadWriteFlags::SYNC, [1, 1]),
    ];
    for (number, (open, write, expected)) in cases.into_iter().enumerate() {
        pwritev2(
            mounted.create(number, open),
            &[IoSlice::new(b"x")],
            0,
            write,
        )
        .unwrap();
        let counts = [&mounted.syncs.count, &mounted.syncs.full];
        assert_eq!(
            counts.map(|count| count.swap(0, Ordering::Relaxed)),
            expected,
            "case {number}"
        );
    }
}

#[test]
#[ignore = "needs root and FUSE"]
fn regression_slow_syncs_do_not_block_other_requests() {
    let mounted = Mounted::new();
    let other = mounted.copy.path().join("other");
    std::fs::write(&other, "content").unwrap();
    let files = Vec::from_iter((0..16).map(|number| mounted.create(number, libc::O_DSYNC)));
    let directories = Vec::from_iter((16..24).map(|number| {
        let path = mounted.copy.path().join(number.to_string());
        std::fs::create_dir(&path).unwrap();
        File::open(path).unwrap()
    }));
    std::thread::scope(|scope| {
        let _stall = mounted.syncs.stall.lock();
        for file in files[..8].iter().chain(&directories) {
            scope.spawn(|| file.sync_data().unwrap());
        }
        for file in &files[8..] {
            scope.spawn(|| file.write_all_at(b"x", 0).unwrap());
        }
        eventually("all syncs have started", || {
            mounted.syncs.count.load(Ordering::Relaxed) == 24
        });
        assert_eq!(std::fs::read(&other).unwrap(), b"content");
    });
}

/// The closed gate stands in for a slow disk. It does not stop `statfs`.
#[test]
#[ignore = "needs root and FUSE"]
fn waiting_reads_do_not_block_other_requests_and_fencing_fails_them() {
    let mounted = Mounted::new();
    mounted.create(0, 0).set_len(1).unwrap();
    let file = File::options()
        .read(true)
        .custom_flags(libc::O_DIRECT)
        .open(mounted.copy.path().join("0"));
    let file = Arc::new(file.unwrap());
    mounted.gate.close();
    let readers = [(); 8].map(|()| {
        let file = Arc::clone(&file);
        std::thread::spawn(move || rustix::io::pread(&file, &mut [0], 0))
    });
    eventually("six reads are in the pool", || {
        let threads = std::fs::read_dir("/proc/self/task").unwrap().flatten();
        let names = threads.flat_map(|thread| std::fs::read(thread.path().join("comm")));
        names.filter(|name| name == b"mirror-read\n").count() >= 6
    });
    rustix::fs::fstatvfs(&file).unwrap();
    mounted.gate.fence();
    for reader in readers {
        assert_eq!(reader.join().unwrap(), Err(fs::Errno::IO));
    }
}

/// After fencing, only the kernel's cache can answer.
#[test]
#[ignore = "needs root and FUSE"]
fn the_kernel_caches_symbolic_links() {
    let mounted = Mounted::new();
    let link = mounted.copy.path().join("link");
    std::os::unix::fs::symlink("target", &link).unwrap();
    std::fs::read_link(&link).unwrap();
    mounted.gate.fence();
    assert_eq!(std::fs::read_link(&link).unwrap(), Path::new("target"));
}

#[test]
#[ignore = "needs root and FUSE"]
fn files_prefer_large_writes_and_statfs_keeps_the_block_size() {
    let mounted = Mounted::new();
    let file = mounted.create(0, 0);
    assert_eq!(file.metadata().unwrap().blksize(), 128 << 10);
    let below = rustix::fs::fstatvfs(mounted.copy.copy.root()).unwrap();
    assert_eq!(rustix::fs::fstatvfs(&file).unwrap().f_bsize, below.f_bsize);
}
