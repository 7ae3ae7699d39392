//! Why a change could not be applied here.

use rustix::io::Errno;

use crate::copy::errno::is_disk_failure;
use crate::stream::change::FileId;

/// The session ends, and this copy leaves the in-sync set (R11).
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ApplyError {
    /// The local file system failed, or differs from the primary's.
    #[error("{operation}: {errno}{}", remedy(*.errno))]
    System {
        /// The operation that failed.
        operation: &'static str,
        /// Why it failed.
        errno: Errno,
    },
    /// Written data may not be on the disk.
    #[error("sync: {0}")]
    NotSynced(Errno),
    /// Content that only this copy has cannot be set aside before it is changed.
    #[error(
        "not enough free space to save a diverged file: it needs {} MB, and {} MB are available; free some space, or discard it with `skcli module diverged --discard`",
        .needed.div_ceil(1_000_000),
        .free / 1_000_000
    )]
    NoRoom {
        /// Bytes that the file takes.
        needed: u64,
        /// Bytes that may be used: some are left free.
        free: u64,
    },
    /// An object that no journal has marked is missing, shorter or of another kind.
    #[error("it was removed, truncated or replaced outside the mirror; a full comparison follows")]
    Damaged,
    /// The primary names an object that it has not introduced.
    #[error("object {} is not known in this session", .0.0)]
    Unbound(FileId),
    /// The primary introduces an object twice, or under two names of its own.
    #[error("object {} is already known", .0.0)]
    AlreadyBound(FileId),
    /// Bytes for a directory, an entry of a file.
    #[error("object {} has a different type", .0.0)]
    WrongKind(FileId),
    /// An entry without the listing of its directory, or one listing within another.
    #[error("directory {} is not being listed", .0.0)]
    NotListed(FileId),
}

fn remedy(errno: Errno) -> &'static str {
    match errno {
        Errno::MFILE => {
            "; raise LimitNOFILE with `systemctl edit sidekick`, and in a container also its own limit"
        }
        _ => "",
    }
}

impl ApplyError {
    /// The error of the disk, if the disk failed.
    pub(crate) fn of_disk(&self) -> Option<Errno> {
        match self {
            ApplyError::NotSynced(errno) => Some(*errno),
            ApplyError::System { errno, .. } => is_disk_failure(*errno).then_some(*errno),
            ApplyError::NoRoom { .. }
            | ApplyError::Damaged
            | ApplyError::Unbound(_)
            | ApplyError::AlreadyBound(_)
            | ApplyError::WrongKind(_)
            | ApplyError::NotListed(_) => None,
        }
    }

    /// True when the file system has no room for the change, or cannot store such a thing at all.
    pub fn is_limit_of_disk(&self) -> bool {
        const LIMITS: [Errno; 7] = [
            Errno::NOSPC,
            Errno::DQUOT,
            Errno::FBIG,
            Errno::TOOBIG,
            Errno::RANGE,
            Errno::MLINK,
            Errno::OPNOTSUPP,
        ];
        matches!(self, ApplyError::System { errno, .. } if LIMITS.contains(errno))
    }

    /// True when the copy is not what the journals say it is.
    pub(crate) fn is_unexplained(&self) -> bool {
        !self.is_limit_of_disk() && !matches!(self, ApplyError::NoRoom { .. })
    }

    /// The error that the primary gets, as in `errno(3)`.
    pub fn errno(&self) -> i32 {
        match self {
            ApplyError::System { errno, .. } | ApplyError::NotSynced(errno) => errno.raw_os_error(),
            ApplyError::NoRoom { .. } => Errno::NOSPC.raw_os_error(),
            ApplyError::Damaged => Errno::NOENT.raw_os_error(),
            ApplyError::Unbound(_) => Errno::BADF.raw_os_error(),
            ApplyError::AlreadyBound(_) => Errno::EXIST.raw_os_error(),
            ApplyError::WrongKind(_) | ApplyError::NotListed(_) => Errno::INVAL.raw_os_error(),
        }
    }
}

/// Says what failed: `.map_err(during("write to file"))`.
pub(crate) fn during(operation: &'static str) -> impl Fn(Errno) -> ApplyError {
    move |errno| ApplyError::System { operation, errno }
}
