//! The meaning of errors.

/// The error of a system call, passed on to the application as it is.
pub use rustix::io::Errno;

/// True when a device or file system has failed, as against a request that cannot be granted. The copy is not trusted
/// after such an error: the primary hands over (R11) and does not retry.
pub(crate) fn is_disk_failure(errno: Errno) -> bool {
    match errno {
        // The device failed, or is gone.
        Errno::IO | Errno::NXIO | Errno::NODEV | Errno::REMOTEIO | Errno::NOMEDIUM => true,
        // The file system found itself damaged (EUCLEAN), or went read-only after an error.
        Errno::UCLEAN | Errno::ROFS => true,
        // Everything else is an answer: no space, no permission, no such name, ...
        _ => false,
    }
}

/// True when data may be missing on the disk after a failed sync: the kernel calls its pages clean from then on.
/// `EINVAL` only says that there is nothing to sync.
pub(crate) fn is_failed_sync(errno: Errno) -> bool {
    errno != Errno::INVAL
}

/// A failure of this server's own disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DiskFault {
    /// The system call, for messages.
    pub operation: &'static str,
    /// How it failed.
    pub errno: Errno,
}
