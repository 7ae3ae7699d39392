//! Direct reads through Linux AIO. A thread submits a read without waiting for it, and one other thread handles the completions in batches.
//!
//! io_uring would do the same, but RHEL 9 and container runtimes disable it.
#![expect(unsafe_code, reason = "rustix and libc lack the calls of Linux AIO")]

use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use crate::aligned::AlignedBuffer;

/// As many as the kernel sends to a mount at a time. Each counts toward `fs.aio-max-nr` while the context exists.
const IN_FLIGHT_MAX: usize = 128;
/// Limits the memory of the reads in flight. Beside a larger read, the wakeup of a thread is cheap.
const READ_BYTES_MAX: usize = 128 << 10;
/// The thread and the context are released after this time without a read.
const IDLE_TIMEOUT: libc::timespec = libc::timespec {
    tv_sec: 1,
    tv_nsec: 0,
};
/// A context may be refused only for a while, because all programs share `fs.aio-max-nr`.
const RETRY_AFTER: Duration = Duration::from_secs(600);

/// A request that waits for a read.
pub(crate) trait ReadRequest: Send + 'static {
    /// `None` if the read was short, has failed or would have blocked. A blocking read then gives the result.
    fn complete(self, data: Option<&[u8]>);
}

pub(crate) struct AsyncReads<R>(Arc<Shared<R>>);

struct Shared<R> {
    state: Mutex<State<R>>,
    drained: Condvar,
}

struct State<R> {
    context: Context,
    /// The kernel writes into these buffers until it reports their slot.
    slots: Vec<Option<(AlignedBuffer, R)>>,
    free_slots: Vec<usize>,
}

#[derive(Clone, Copy)]
enum Context {
    Idle,
    Running(libc::c_ulong),
    Unavailable { since: Instant },
}

/// `struct io_event` of `linux/aio_abi.h`.
#[repr(C)]
#[derive(Clone, Copy, Default)]
struct Event {
    slot: u64,
    control_block: u64,
    result: i64,
    second_result: i64,
}

/// `struct iocb` of `linux/aio_abi.h`, on little-endian machines. The operation 0 is a read.
#[repr(C)]
#[derive(Default)]
struct ControlBlock {
    slot: u64,
    key: u32,
    read_flags: i32,
    operation: u16,
    priority: i16,
    file: i32,
    buffer: u64,
    length: u64,
    offset: u64,
    reserved: u64,
    flags: u32,
    event_file: u32,
}

impl<R: ReadRequest> AsyncReads<R> {
    pub(crate) fn new() -> Self {
        AsyncReads(Arc::new(Shared {
            state: Mutex::new(State {
                context: Context::Idle,
                slots: Vec::new(),
                free_slots: Vec::new(),
            }),
            drained: Condvar::new(),
        }))
    }

    /// Starts a read of `file`, which is open with `O_DIRECT`. Returns the request if the caller has to read in another way.
    pub(crate) fn submit(
        &self,
        file: BorrowedFd<'_>,
        offset: u64,
        length: usize,
        request: R,
    ) -> Result<(), R> {
        if length > READ_BYTES_MAX || cfg!(target_endian = "big") {
            return Err(request);
        }
        let mut buffer = AlignedBuffer::new(length);
        let address = buffer.as_mut_ptr().expose_provenance() as u64;
        let mut state = self.0.state.lock();
        let must_start = match state.context {
            Context::Idle => true,
            Context::Running(_) => false,
            Context::Unavailable { since } => since.elapsed() > RETRY_AFTER,
        };
        if must_start {
            let since = Instant::now();
            state.context = self
                .start()
                .map_or(Context::Unavailable { since }, Context::Running);
        }
        let Context::Running(context) = state.context else {
            return Err(request);
        };
        let slot = match state.free_slots.pop() {
            Some(slot) => slot,
            None if state.slots.len() < IN_FLIGHT_MAX => {
                state.slots.push(None);
                state.slots.len() - 1
            }
            None => return Err(request),
        };
        state.slots[slot] = Some((buffer, request));
        drop(state);
        let block = ControlBlock {
            slot: slot as u64,
            read_flags: libc::RWF_NOWAIT,
            file: file.as_raw_fd(),
            buffer: address,
            length: length as u64,
            offset,
            ..ControlBlock::default()
        };
        // SAFETY: the context lives while a slot is taken. The slot owns the buffer, which does not move, until the kernel has reported
        // the read or refused it.
        if unsafe { libc::syscall(libc::SYS_io_submit, context, 1_usize, &mut &raw const block) }
            == 1
        {
            return Ok(());
        }
        let (_, request) = self.0.take(slot);
        self.0.release(slot);
        Err(request)
    }

    /// Waits until every submitted request is complete.
    pub(crate) fn drain(&self) {
        self.0
            .drained
            .wait_while(&mut self.0.state.lock(), |state| !state.is_idle());
    }

    fn start(&self) -> Option<libc::c_ulong> {
        let mut context: libc::c_ulong = 0;
        // SAFETY: the kernel writes one number to `context`.
        if unsafe { libc::syscall(libc::SYS_io_setup, IN_FLIGHT_MAX, &raw mut context) } != 0 {
            let error = std::io::Error::last_os_error();
            tracing::info!(%error, "asynchronous I/O is unavailable, so threads read the disk; check fs.aio-max-nr");
            return None;
        }
        let shared = Arc::clone(&self.0);
        let builder = std::thread::Builder::new().name("mirror-aio".into());
        let spawned = builder.spawn(move || shared.run(context));
        spawned.inspect_err(|_| destroy(context)).ok()?;
        Some(context)
    }
}

impl<R: ReadRequest> Shared<R> {
    fn run(&self, context: libc::c_ulong) {
        let mut events = [Event::default(); IN_FLIGHT_MAX];
        loop {
            let (first, timeout) = (events.as_mut_ptr(), IDLE_TIMEOUT);
            // SAFETY: the kernel writes at most as many events as the array holds.
            let count = unsafe {
                libc::syscall(
                    libc::SYS_io_getevents,
                    context,
                    1_usize,
                    IN_FLIGHT_MAX,
                    first,
                    &raw const timeout,
                )
            };
            // The only possible error is an interruption by a signal.
            for event in &events[..usize::try_from(count).unwrap_or(0)] {
                let (buffer, request) = self.take(event.slot as usize);
                request.complete((event.result == buffer.len() as i64).then_some(&buffer));
                self.release(event.slot as usize);
            }
            if count == 0 {
                let mut state = self.state.lock();
                if state.is_idle() {
                    state.context = Context::Idle;
                    drop(state);
                    return destroy(context);
                }
            }
        }
    }

    fn take(&self, slot: usize) -> (AlignedBuffer, R) {
        self.state.lock().slots[slot]
            .take()
            .expect("the kernel reports or refuses each read once")
    }

    fn release(&self, slot: usize) {
        let mut state = self.state.lock();
        state.free_slots.push(slot);
        if state.is_idle() {
            self.drained.notify_all();
        }
    }
}

impl<R> State<R> {
    fn is_idle(&self) -> bool {
        self.free_slots.len() == self.slots.len()
    }
}

impl<R> std::fmt::Debug for AsyncReads<R> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AsyncReads").finish_non_exhaustive()
    }
}

fn destroy(context: libc::c_ulong) {
    // SAFETY: no read is in flight, and no other thread uses the context.
    unsafe { libc::syscall(libc::SYS_io_destroy, context) };
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::fd::AsFd as _;
    use std::os::unix::fs::OpenOptionsExt as _;
    use std::sync::mpsc;

    use super::*;
    use crate::testing::eventually;

    const BLOCK: usize = 4096;

    /// Reports the first byte of its data, as soon as the test receives it.
    struct Request(usize, mpsc::SyncSender<(usize, Option<u8>)>);

    impl ReadRequest for Request {
        fn complete(self, data: Option<&[u8]>) {
            self.1.send((self.0, data.map(|it| it[0]))).unwrap();
        }
    }

    /// Each block is filled with its number, and the last one is short.
    fn numbered_blocks(count: usize) -> File {
        // `/tmp` may be in memory.
        let file = tempfile::NamedTempFile::new_in("/var/tmp").unwrap();
        let content = Vec::from_iter((0..count * BLOCK - 1).map(|it| (it / BLOCK) as u8));
        std::fs::write(&file, content).unwrap();
        file.as_file().sync_all().unwrap();
        // Older kernels refuse to read beside cached pages without waiting.
        crate::copy::content::start_writeback(&file);
        let mut options = File::options();
        let opened = options.read(true).custom_flags(libc::O_DIRECT).open(&file);
        needs::made(opened, "direct I/O in /var/tmp")
    }

    #[test]
    #[ignore = "needs direct I/O in /var/tmp"]
    fn every_read_is_completed_once_or_returned_and_the_context_is_released() {
        let (file, reads) = (numbered_blocks(IN_FLIGHT_MAX), AsyncReads::new());
        let (sender, completed) = mpsc::sync_channel(0);
        let submit = |block, length| {
            let request = Request(block, sender.clone());
            reads
                .submit(file.as_fd(), (block * BLOCK) as u64, length, request)
                .is_ok()
        };
        for _ in 0..2 {
            assert!(!submit(0, READ_BYTES_MAX + BLOCK));
            assert!((0..IN_FLIGHT_MAX).all(|block| submit(block, BLOCK)));
            assert!(!submit(0, BLOCK), "all slots are taken");
            let mut results = Vec::from_iter(completed.iter().take(IN_FLIGHT_MAX));
            results.sort_unstable();
            assert_eq!(results.pop(), Some((IN_FLIGHT_MAX - 1, None)), "short");
            // The kernel refuses a read while the queue of the disk is full.
            for (number, (block, byte)) in results.iter().enumerate() {
                assert!(*block == number && byte.is_none_or(|it| it == number as u8));
            }
            assert!(results.iter().any(|(_, byte)| byte.is_some()));
            reads.drain();
            eventually("the idle context is released", || {
                matches!(reads.0.state.lock().context, Context::Idle)
            });
        }
    }

    #[test]
    fn a_read_that_the_kernel_refuses_is_returned() {
        let reads = AsyncReads::new();
        let write_only = File::options().write(true).open("/dev/null").unwrap();
        let request = Request(7, mpsc::sync_channel(0).0);
        let returned = reads.submit(write_only.as_fd(), 0, BLOCK, request);
        assert!(returned.is_err_and(|it| it.0 == 7) && reads.0.state.lock().is_idle());
    }
}
