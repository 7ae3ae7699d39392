//! Names of objects that stay valid without a descriptor: the file handles that NFS servers use, `name_to_handle_at(2)`.
#![expect(
    unsafe_code,
    reason = "neither the standard library nor rustix has these two system calls"
)]

use std::os::fd::{AsFd, AsRawFd as _, FromRawFd as _, OwnedFd};
use std::time::Duration;

use rustix::fs::OFlags;
use rustix::io::Errno;

/// Longest handle the kernel makes (`MAX_HANDLE_SZ`).
const HANDLE_BYTES_MAX: usize = 128;
/// The creation of a file may wait for the journal of its file system; these allow it a second.
const CREATION_WAIT: Duration = Duration::from_millis(1);
const CREATION_WAITS_MAX: u32 = 1000;

/// The name of one object in its file system; no other object ever gets the same.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FileHandle {
    kind: libc::c_int,
    bytes: Box<[u8]>,
}

/// `struct file_handle` with room for the longest one.
#[repr(C)]
struct Raw {
    length: libc::c_uint,
    kind: libc::c_int,
    bytes: [u8; HANDLE_BYTES_MAX],
}

impl FileHandle {
    /// The handle of the object behind `file`, which may be an `O_PATH` descriptor.
    ///
    /// # Errors
    /// EOPNOTSUPP: the file system has no handles.
    pub fn of(file: impl AsFd) -> Result<FileHandle, Errno> {
        let mut raw = Raw {
            length: HANDLE_BYTES_MAX as libc::c_uint,
            kind: 0,
            bytes: [0; HANDLE_BYTES_MAX],
        };
        let mut mount_id: libc::c_int = 0;
        // SAFETY: the path is an empty C string, `raw` has the layout of `struct file_handle` with as many bytes as it says,
        // and both places are written to during the call only.
        let outcome = unsafe {
            libc::syscall(
                libc::SYS_name_to_handle_at,
                file.as_fd().as_raw_fd(),
                c"".as_ptr(),
                &raw mut raw,
                &raw mut mount_id,
                libc::AT_EMPTY_PATH,
            )
        };
        if outcome != 0 {
            return Err(last_error());
        }
        let length = (raw.length as usize).min(HANDLE_BYTES_MAX);
        Ok(FileHandle {
            kind: raw.kind,
            bytes: raw.bytes[..length].into(),
        })
    }

    /// Reads a `struct file_handle`.
    pub(crate) fn parse(raw: &[u8]) -> Option<FileHandle> {
        let (length, rest) = raw.split_first_chunk()?;
        let (kind, rest) = rest.split_first_chunk()?;
        let bytes = rest
            .get(..u32::from_ne_bytes(*length) as usize)
            .filter(|it| it.len() <= HANDLE_BYTES_MAX)?;
        Some(FileHandle {
            kind: i32::from_ne_bytes(*kind),
            bytes: bytes.into(),
        })
    }

    /// Opens the object again. `mount` is any real descriptor (not `O_PATH`) on its file system.
    ///
    /// # Errors
    /// ESTALE: the object is gone. EPERM: the process lacks CAP_DAC_READ_SEARCH.
    pub fn open(&self, mount: impl AsFd, flags: OFlags) -> Result<OwnedFd, Errno> {
        // ext4 also returns ENOMEM while a new file that reuses the inode number of a removed object is being created.
        for _ in 0..CREATION_WAITS_MAX {
            match self.open_once(&mount, flags) {
                Err(Errno::NOMEM) => std::thread::sleep(CREATION_WAIT),
                outcome => return outcome,
            }
        }
        self.open_once(&mount, flags)
    }

    fn open_once(&self, mount: impl AsFd, flags: OFlags) -> Result<OwnedFd, Errno> {
        let mut raw = Raw {
            length: self.bytes.len() as libc::c_uint,
            kind: self.kind,
            bytes: [0; HANDLE_BYTES_MAX],
        };
        raw.bytes[..self.bytes.len()].copy_from_slice(&self.bytes);
        // SAFETY: `raw` has the layout of `struct file_handle` and outlives the call, which only reads it.
        let fd = unsafe {
            libc::syscall(
                libc::SYS_open_by_handle_at,
                mount.as_fd().as_raw_fd(),
                &raw const raw,
                (flags | OFlags::CLOEXEC).bits() as libc::c_int,
            )
        };
        if fd < 0 {
            return Err(last_error());
        }
        // SAFETY: the kernel has just made this descriptor, and nobody else knows it.
        Ok(unsafe { OwnedFd::from_raw_fd(fd as libc::c_int) })
    }
}

fn last_error() -> Errno {
    Errno::from_io_error(&std::io::Error::last_os_error()).unwrap_or(Errno::IO)
}
