//! System calls that wait for the word of this process, as in `seccomp_unotify(2)`.

#![expect(unsafe_code, reason = "no safe wrapper has these calls")]

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::ffi::CStr;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::time::Duration;

const RECEIVE: libc::Ioctl = 0xc050_2100_u32 as libc::Ioctl;
const SEND: libc::Ioctl = 0xc018_2101_u32 as libc::Ioctl;

pub(super) struct Listener(OwnedFd);

/// A call that waits.
pub(super) struct Call(libc::seccomp_notif);

impl Listener {
    /// Filters the calls with these numbers in the calling thread, for good.
    pub(super) fn filter_thread(numbers: &[i64]) -> io::Result<Listener> {
        let step = |code: u32, k: u32, jf: u8| libc::sock_filter {
            code: code as u16,
            jt: 0,
            jf,
            k,
        };
        let mut steps = vec![step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0)];
        for number in numbers {
            steps.push(step(libc::BPF_JMP | libc::BPF_JEQ, *number as u32, 1));
            steps.push(step(libc::BPF_RET, libc::SECCOMP_RET_USER_NOTIF, 0));
        }
        steps.push(step(libc::BPF_RET, libc::SECCOMP_RET_ALLOW, 0));
        let program = libc::sock_fprog {
            len: steps.len() as u16,
            filter: steps.as_mut_ptr(),
        };
        let flags =
            libc::SECCOMP_FILTER_FLAG_NEW_LISTENER | libc::SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
        // SAFETY: the program and its steps outlive the call, which returns a new descriptor or -1.
        unsafe {
            match libc::syscall(
                libc::SYS_seccomp,
                libc::SECCOMP_SET_MODE_FILTER,
                flags,
                &raw const program,
            ) {
                -1 => Err(io::Error::last_os_error()),
                descriptor => Ok(Listener(OwnedFd::from_raw_fd(descriptor as i32))),
            }
        }
    }

    /// The next call, or `None` after `patience`. Fails when no filtered process is left.
    pub(super) fn next(&self, patience: Duration) -> io::Result<Option<Call>> {
        let patience = Timespec::try_from(patience).map_err(io::Error::other)?;
        let mut events = [PollFd::new(&self.0, PollFlags::IN)];
        let _shown_by_the_events = poll(&mut events, Some(&patience));
        if events[0].revents().contains(PollFlags::HUP) {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        if !events[0].revents().contains(PollFlags::IN) {
            return Ok(None);
        }
        // SAFETY: the structure consists of integers, and has the size that the request names.
        unsafe {
            let mut call: libc::seccomp_notif = std::mem::zeroed();
            let outcome = libc::ioctl(self.0.as_raw_fd(), RECEIVE, &raw mut call);
            Ok((outcome == 0).then_some(Call(call)))
        }
    }

    /// Fails the call, or lets it go on. Its thread may have been killed meanwhile.
    pub(super) fn answer(&self, call: &Call, errno: Option<i32>) {
        let (error, flags) = errno.map_or(
            (0, libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32),
            |errno| (-errno, 0),
        );
        let mut answer = libc::seccomp_notif_resp {
            id: call.0.id,
            val: 0,
            error,
            flags,
        };
        // SAFETY: the structure outlives the call, and has the size that the request names.
        unsafe { libc::ioctl(self.0.as_raw_fd(), SEND, &raw mut answer) };
    }
}

impl Call {
    pub(super) fn number(&self) -> i64 {
        self.0.data.nr.into()
    }

    /// The path of the descriptor in the first argument, or else the path in the second. `None` for a call of another process.
    pub(super) fn path_in(&self, process: Option<u32>) -> Option<PathBuf> {
        let process = process.unwrap_or(self.0.pid);
        let thread = format!("/proc/{process}/task/{}", self.0.pid);
        let [descriptor, address, ..] = self.0.data.args;
        if descriptor as i32 != libc::AT_FDCWD {
            return fs::read_link(format!("{thread}/fd/{}", descriptor as i32)).ok();
        }
        let mut path = [0; 512];
        File::open(format!("{thread}/mem"))
            .ok()?
            .read_at(&mut path, address)
            .ok()?;
        Some(
            CStr::from_bytes_until_nul(&path)
                .ok()?
                .to_str()
                .ok()?
                .into(),
        )
    }
}
