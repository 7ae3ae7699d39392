//! Limits the memory that the C library keeps for this process.
#![expect(unsafe_code, reason = "`mallopt` has no safe form")]

/// The number of heaps that threads share. By default the C library gives each thread its own, which keeps the most that the thread ever
/// needed: a server whose secondary came and went 121 times grew by 67 MiB, and one in an hour of random faults held 163 MiB (measured).
const HEAPS: libc::c_int = 2;
/// Larger buffers are returned to the system when they are freed. Set explicitly, because the C library otherwise raises this to the
/// largest buffer it has seen and keeps every later one.
const KEPT_BYTES_MAX: libc::c_int = 1 << 20;
/// Free memory that stays at the end of a heap. With less than a burst of writes needs, the memory would be returned and taken again.
/// So much may be queued with `cache="writebehind"`; with 2 MiB, page faults cost its large writes a sixth of their speed (measured).
const SPARE_BYTES: libc::c_int = 16 << 20;

/// Limits the memory that is kept. Call this before the first thread is started.
pub fn bound() {
    let settings = [
        (libc::M_ARENA_MAX, HEAPS),
        (libc::M_MMAP_THRESHOLD, KEPT_BYTES_MAX),
        (libc::M_TRIM_THRESHOLD, SPARE_BYTES),
    ];
    for (parameter, value) in settings {
        // SAFETY: takes two integers and is called while this is the only thread.
        // A C library that refuses keeps more memory and works as well.
        let _is_set = unsafe { libc::mallopt(parameter, value) };
    }
}
