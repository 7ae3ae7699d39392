//! Reads past the page cache that the disk delays or fails. No thread of the mirror waits for them.

use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};

use super::*;
use crate::aligned::AlignedBuffer;
use crate::copy::content::start_writeback;
use crate::stream::probe::Question;

/// The process could not exit while its read hangs.
struct Resume<'a>(&'a SlowPlace);

impl Drop for Resume<'_> {
    fn drop(&mut self) {
        self.0.go_on();
    }
}

/// Passes a function that reads a block of a file with `O_DIRECT`.
fn with_reader(test: impl FnOnce(&SlowPlace, &Pair, &(dyn Fn() -> std::io::Result<u8> + Sync))) {
    let place = SlowPlace::new();
    let disk = place.disk();
    let fill = "yes | dd of=f bs=4k count=1 iflag=fullblock oflag=direct status=none; sync -f .";
    let pair = Pair::of(disk.copy(), TestCopy::new(), false, fill);
    let mut options = std::fs::File::options();
    options
        .read(true)
        .custom_flags(libc::O_DIRECT | libc::O_NOATIME);
    let file = options.open(pair.ours.path().join("f")).unwrap();
    let read = || {
        let mut buffer = AlignedBuffer::new(4096);
        file.read_exact_at(&mut buffer, 0).map(|()| buffer[0])
    };
    assert_eq!(read().unwrap(), b'y');
    test(&place, &pair, &read);
}

#[test]
#[ignore = "needs root and FUSE"]
fn a_hung_direct_read_is_seen_and_returns_no_data_after_fencing() {
    with_reader(|place, pair, read| {
        thread::scope(|scope| {
            let resume = Resume(place);
            place.stand_still();
            let reader = scope.spawn(read);
            eventually("the read is listed", || {
                let calls = pair.ours.copy.calls_under_way();
                calls.iter().any(|it| it.operation == "read")
            });
            pair.gate.fence();
            drop(resume);
            reader.join().unwrap().unwrap_err();
        });
    });
}

#[test]
#[ignore = "needs root and FUSE"]
fn a_failed_direct_read_is_a_disk_failure() {
    with_reader(|place, pair, read| {
        place.fail();
        assert_eq!(read().unwrap_err().raw_os_error(), Some(libc::EIO));
        let event = pair.next_event();
        assert!(
            matches!(
                event,
                PrimaryEvent::LocalDiskFailed {
                    operation: "read",
                    ..
                }
            ),
            "{event:?}"
        );
    });
}

#[test]
#[ignore = "needs root and FUSE"]
fn regression_no_write_waits_for_the_read_of_a_verification() {
    let place = SlowPlace::new();
    let disk = place.disk();
    let copy = disk.copy();
    let file = std::fs::File::create(copy.path().join("f")).unwrap();
    file.write_all_at(&vec![1; 4 << 20], 0).unwrap();
    file.sync_all().unwrap();
    start_writeback(&file);
    let (offset, length) = (0, 4096);
    let probe = Question::Content { offset, length }.about(b"f");
    thread::scope(|scope| {
        let _resume = Resume(&place);
        place.stand_still();
        let (sender, reader) = std::sync::mpsc::channel();
        let (copy, probe) = (&copy.copy, &probe);
        scope.spawn(move || {
            sender.send(rustix::thread::gettid()).unwrap();
            copy.probe(probe)
        });
        let status = format!("/proc/{}/status", reader.recv().unwrap().as_raw_nonzero());
        eventually("the read waits for the disk", || {
            std::fs::read_to_string(&status).is_ok_and(|it| it.contains("disk sleep"))
        });
        let writer = scope.spawn(|| file.write_all_at(&[2; 4096], 3 << 20).unwrap());
        eventually("the write returns", || writer.is_finished());
    });
}
