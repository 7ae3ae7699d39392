//! Mounting over the directory, and coming off again: cleanly, or at once.
//!
//! Nothing here ever waits for the mount without a bound, and nothing touches a path below it: the daemon that serves a
//! mount would wait for itself.

pub mod fuse;

mod control;
mod cover;
mod inner;
mod label;
pub(crate) mod mapped;
pub(crate) mod overlay;
mod program;
mod retained;
mod served;
mod watch;
mod writeback;

use std::ffi::CString;
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use fuser::{Config, INodeNo, Notifier, Session, SessionACL};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{CWD, Mode, OFlags, openat};
use rustix::io::Errno;
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use rustix::process::{getgid, getuid};

use crate::copy::mount_table;
use crate::fs::{Fs, MountAccess};
use crate::mount::fuse::{Answer, Frontend};
use control::AbortHandle;
pub(crate) use cover::{Cover, open_below_cover};
pub use cover::{cover, uncover};
pub(crate) use inner::move_below;
pub use overlay::detach_overlay;
pub use retained::RetainedMount;
pub use served::abort_all;
use watch::MountWatch;
pub use watch::OnLost;
pub(crate) use writeback::write_back;

/// How many threads read requests unless asked otherwise.
pub const THREADS_DEFAULT: usize = 4;

/// How soon the threads of a session end when the mount was the only one.
const THREADS_END_AT_ONCE: Duration = Duration::from_millis(50);
/// How long they may take once the connection is aborted.
const THREADS_END_WITHIN: Duration = Duration::from_secs(2);
/// How often a busy mount is tried again.
const BUSY_RETRY_AFTER: Duration = Duration::from_millis(20);

/// Why a directory could not be mounted over.
#[derive(Debug, thiserror::Error)]
pub enum MountError {
    /// There is no `/dev/fuse`.
    #[error("open /dev/fuse: load the fuse module, or allow the device")]
    NoFuse(#[source] io::Error),
    /// Mounting needs root.
    #[error("mount over {directory}: only root can")]
    NotPermitted {
        /// The directory.
        directory: PathBuf,
    },
    /// Any other failure of the system.
    #[error("mount over {directory}")]
    Io {
        /// The directory.
        directory: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
}

impl MountError {
    fn of(directory: &Path, source: io::Error) -> MountError {
        let directory = directory.to_owned();
        match source.kind() {
            io::ErrorKind::PermissionDenied => MountError::NotPermitted { directory },
            _ => MountError::Io { directory, source },
        }
    }
}

/// Why a mount did not come off cleanly.
#[derive(Debug, thiserror::Error)]
pub enum UnmountError {
    /// Processes still use the directory.
    #[error("{0} is still in use; stop the processes in it first")]
    Busy(PathBuf),
    /// Somebody else has unmounted it, or mounted something over it.
    #[error("another process unmounted the mirror from {0}")]
    TakenOff(PathBuf),
    /// The system refused.
    #[error("unmount {directory}")]
    Io {
        /// The directory.
        directory: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
}

/// How a mount ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MountEnd {
    /// Only when nobody uses it any more; waits for that until the deadline has passed.
    Clean(Duration),
    /// At once: every request, waiting or to come, fails.
    Abort,
}

/// A mounted file system and the threads that serve it.
#[derive(Debug)]
pub struct Mount {
    directory: PathBuf,
    /// Under this number the kernel lists the connection.
    connection: Option<u32>,
    abort_handle: AbortHandle,
    /// Shows an abort immediately, whereas the threads take a moment to end.
    device: OwnedFd,
    session: thread::JoinHandle<io::Result<()>>,
    watch: Option<MountWatch>,
    fs: Arc<Fs<Answer>>,
    notifier: Notifier,
    /// Where we have bound other file systems inside.
    inner: Vec<PathBuf>,
    /// Those of them that are nested directories, without which the mount counts as lost.
    nested: watch::NestedPoints,
    /// Where a local mount could not be bound.
    hidden: Arc<Vec<PathBuf>>,
    _served: served::Served,
}

impl Mount {
    /// Mounts `fs` over `directory` with `threads` threads.
    ///
    /// # Errors
    /// See [`MountError`]; nothing is mounted then.
    pub fn start(
        fs: Arc<Fs<Answer>>,
        directory: &Path,
        threads: usize,
    ) -> Result<Mount, MountError> {
        let (access, label) = (fs.access(), label::option_for(&fs));
        let failed = |source| MountError::of(directory, source);
        let device = match (mount_over(directory, access, label.as_deref()), label) {
            // A takeover must not depend on the policy: the application may not be confined.
            (Err(error), Some(label)) => {
                let error = &error as &dyn std::error::Error;
                tracing::warn!(
                    error,
                    label,
                    "could not mount with the SELinux label of the directory, so its files are fusefs_t: see `ausearch -m avc`"
                );
                mount_over(directory, access, None)?
            }
            (device, _) => device?,
        };
        let frontend = Frontend::new(Arc::clone(&fs), threads);
        let session = device
            .try_clone()
            .and_then(|it| Session::from_fd(frontend, it, SessionACL::All, config(threads)));
        let session = session.map_err(|error| given_up(directory, failed(error)))?;
        let (notifier, of_stale) = (session.notifier(), session.notifier());
        // A negative offset drops attributes only. Dropping pages would wait for requests that read them, perhaps for
        // the request that calls this, and a daemon that is killed while it waits never ends.
        fs.tell_stale(Box::new(move |node| {
            if let Err(error) = of_stale.inval_inode(INodeNo(node.0), -1, 0) {
                tracing::debug!(%error, "the kernel does not know the object");
            }
        }));
        // Our own thread, because fuser's handle waits without a bound when it is dropped.
        let session = thread::Builder::new()
            .name("mirror-fuse".into())
            .spawn(move || session.run());
        let session = session.map_err(|error| given_up(directory, failed(error)))?;
        let connection = mount_table::connection_of(directory);
        let mut mount = Mount {
            directory: directory.to_owned(),
            connection,
            abort_handle: AbortHandle::open(connection),
            device,
            session,
            watch: None,
            _served: served::Served::note(directory),
            fs,
            notifier,
            inner: Vec::new(),
            nested: Arc::default(),
            hidden: Arc::default(),
        };
        mount.bind_inner();
        Ok(mount)
    }

    /// Calls `on_lost` when somebody else takes the mount off, or mounts something over it.
    ///
    /// # Errors
    /// The system gives no descriptor or thread.
    pub fn watch(&mut self, on_lost: OnLost) -> io::Result<()> {
        if let Some(connection) = self.connection {
            self.watch = Some(MountWatch::start(
                &self.directory,
                connection,
                Arc::clone(&self.nested),
                on_lost,
            )?);
        }
        Ok(())
    }

    /// True when no thread answers requests any more, because somebody else has ended the connection, as `umount -f`
    /// does.
    pub fn has_ended(&self) -> bool {
        let mut polled = [PollFd::new(&self.device, PollFlags::empty())];
        let is_aborted = poll(&mut polled, Some(&Timespec::default())).is_ok()
            && polled[0].revents().contains(PollFlags::ERR);
        is_aborted || self.session.is_finished()
    }

    /// True when the path leads to our mount. Otherwise unmounting would take off the mount below it, perhaps the disk
    /// of the copy.
    fn is_in_place(&self) -> bool {
        self.connection
            .is_none_or(|connection| watch::leads_to(&self.directory, connection))
    }

    fn set_leaving(&self, is_leaving: bool) {
        if let Some(watch) = &self.watch {
            watch.set_leaving(is_leaving);
        }
    }

    /// Takes the mount off. Never blocks longer than the deadline and a few seconds.
    ///
    /// # Errors
    /// See [`UnmountError`]. The mount is given back; after `Busy` it serves on, without the mounts inside.
    pub fn stop(mut self, how: MountEnd) -> Result<(), (UnmountError, Box<Mount>)> {
        self.set_leaving(true);
        let outcome = match (how, self.is_in_place()) {
            (MountEnd::Clean(within), true) => {
                self.unbind_inner();
                unmount_when_unused(&self.directory, within)
            }
            (MountEnd::Abort, true) => abort(&self.directory, &self.abort_handle),
            // Applications may have written to the directory without this file system.
            (MountEnd::Clean(_), false) => {
                let error = UnmountError::TakenOff(self.directory.clone());
                return Err((error, Box::new(self)));
            }
            (MountEnd::Abort, false) => {
                // It may still be in use elsewhere.
                self.abort_handle.abort();
                mount_table::device_of(&self.directory).map(drop)
            }
        };
        match outcome {
            Err(Errno::BUSY) => {
                self.set_leaving(false);
                let error = UnmountError::Busy(self.directory.clone());
                Err((error, Box::new(self)))
            }
            Err(errno) => {
                let error = UnmountError::Io {
                    directory: self.directory.clone(),
                    source: errno.into(),
                };
                Err((error, Box::new(self)))
            }
            Ok(()) => {
                if how == MountEnd::Abort {
                    self.forget_pages();
                }
                self.end_threads(how == MountEnd::Abort);
                Ok(())
            }
        }
    }

    /// Makes the kernel forget the content of open files, because it would show that to whoever has them open although another server leads.
    /// Before the abort this may wait for requests, so the gate must be fenced; after it, newer kernels refuse.
    pub(crate) fn forget_pages(&self) {
        if !self.drop_pages(self.fs.open_files()) {
            tracing::warn!(directory = %self.directory.display(), "the kernel may still show the content of open files");
        }
    }

    /// False if that takes too long.
    fn drop_pages(&self, nodes: Vec<crate::fs::NodeId>) -> bool {
        let notifier = self.notifier.clone();
        let (done, forgotten) = mpsc::channel();
        thread::spawn(move || {
            for node in nodes {
                if let Err(error) = notifier.inval_inode(INodeNo(node.0), 0, 0) {
                    tracing::debug!(%error, "the kernel does not know the file");
                }
            }
            // Nobody listens any more when we were too slow.
            let _ = done.send(());
        });
        forgotten.recv_timeout(THREADS_END_WITHIN).is_ok()
    }

    /// Waits for the threads, which end when the kernel has dropped the connection. A copy of the mount in another
    /// mount namespace keeps the connection alive, so it is aborted then, unless it was before.
    fn end_threads(self, is_aborted: bool) {
        let Mount {
            directory,
            abort_handle,
            session,
            ..
        } = self;
        let (done, ended) = mpsc::channel();
        let joiner = thread::spawn(move || {
            let joined = session.join();
            // Nobody listens any more when we were too slow.
            let _ = done.send(joined);
        });
        if ended.recv_timeout(THREADS_END_AT_ONCE).is_ok() {
            let _ = joiner.join();
            return;
        }
        if !is_aborted {
            tracing::info!(directory = %directory.display(), "another mount namespace still holds the mount: aborting its connection");
            abort_handle.abort();
        }
        if ended.recv_timeout(THREADS_END_WITHIN).is_err() {
            tracing::error!(directory = %directory.display(), "threads of the mount did not exit");
        }
    }
}

fn config(threads: usize) -> Config {
    let mut config = Config::default();
    config.acl = SessionACL::All;
    config.n_threads = Some(threads.max(1));
    config.clone_fd = true;
    config
}

/// Mounts a connection that nobody serves yet. fuser must not do it, because at the end of a session it takes one more
/// mount off the directory: the disk of the copy, or a later mount of somebody else.
fn mount_over(
    directory: &Path,
    access: MountAccess,
    label: Option<&str>,
) -> Result<OwnedFd, MountError> {
    std::fs::metadata("/dev/fuse").map_err(MountError::NoFuse)?;
    let failed = |errno: Errno| MountError::of(directory, errno.into());
    let flags = OFlags::RDWR | OFlags::CLOEXEC;
    let device = openat(CWD, c"/dev/fuse", flags, Mode::empty()).map_err(failed)?;
    let mut options = format!(
        "fd={},rootmode={:o},user_id={},group_id={},default_permissions,allow_other",
        device.as_raw_fd(),
        libc::S_IFDIR,
        getuid().as_raw(),
        getgid().as_raw(),
    );
    if let Some(label) = label {
        options = format!("{options},{label}");
    }
    let options = CString::new(options).expect("numbers and words have no NUL");
    let flags = match access {
        MountAccess::ReadWrite => MountFlags::empty(),
        MountAccess::ReadOnly => MountFlags::RDONLY,
    };
    mount(
        mount_table::SOURCE,
        directory,
        "fuse",
        flags,
        Some(&*options),
    )
    .map_err(failed)?;
    Ok(device)
}

/// Takes off the mount that was just made, because nothing serves it.
fn given_up(directory: &Path, error: MountError) -> MountError {
    if let Err(error) = mount_table::detach(directory) {
        tracing::warn!(%error, "could not remove a dead mount");
    }
    error
}

/// Unmounts in a thread of its own, because that may wait for requests that only our own threads can answer.
fn unmount_when_unused(directory: &Path, within: Duration) -> Result<(), Errno> {
    let deadline = Instant::now() + within;
    loop {
        let (done, outcome) = mpsc::channel();
        let path = directory.to_owned();
        thread::spawn(move || done.send(unmount(path, UnmountFlags::NOFOLLOW)));
        let left = deadline
            .saturating_duration_since(Instant::now())
            .max(BUSY_RETRY_AFTER);
        match outcome.recv_timeout(left) {
            Ok(Err(Errno::BUSY)) if Instant::now() < deadline => thread::sleep(BUSY_RETRY_AFTER),
            Ok(outcome) => return outcome,
            Err(_) => return Err(Errno::BUSY),
        }
    }
}

/// Aborts the connection before it detaches the mount: nothing waits for us meanwhile.
fn abort(directory: &Path, handle: &AbortHandle) -> Result<(), Errno> {
    handle.abort();
    let flags = UnmountFlags::FORCE | UnmountFlags::DETACH | UnmountFlags::NOFOLLOW;
    match unmount(directory, flags) {
        // Not mounted any more: somebody else took it off.
        Err(Errno::INVAL) => Ok(()),
        other => other,
    }
}
