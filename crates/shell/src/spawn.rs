//! Starts a program inside a cgroup, which it belongs to before its first instruction.
#![expect(
    unsafe_code,
    reason = "only code between fork and exec can put a process into its cgroup before it runs"
)]

use std::fs::File;
use std::io;

use rustix::process::{Resource, Rlimit};
use tokio::process::{Child, Command};

/// Gives the calling process a host name of its own.
fn take_host_name(name: &[u8]) -> io::Result<()> {
    // SAFETY: both calls take no memory but `name`, which lives as long as this function.
    let done = unsafe {
        libc::unshare(libc::CLONE_NEWUTS) == 0
            && libc::sethostname(name.as_ptr().cast(), name.len()) == 0
    };
    if done {
        Ok(())
    } else {
        Err(io::Error::last_os_error())
    }
}

/// Starts `command` in the cgroup whose `cgroup.procs` is open for writing as `members`. It gets a session of its own and no core files.
/// The OOM killer may choose it like any other process, because it would otherwise inherit the daemon's exemption. It and what it starts see
/// `host` as the name of this machine, if there is one.
///
/// # Errors
/// Those of `fork`, of joining the cgroup, and of `exec`.
pub(super) fn spawn_in(
    mut command: Command,
    members: File,
    host: Option<String>,
) -> io::Result<Child> {
    let prepare = move || {
        // "0" names the writer itself, in whatever process namespace it lives.
        rustix::io::write(&members, b"0")?;
        rustix::process::setsid()?;
        if let Some(host) = &host {
            take_host_name(host.as_bytes())?;
        }
        // An application that crashes again and again must not fill the disk with the daemon's log. Scripts may raise the limit.
        let core = rustix::process::getrlimit(Resource::Core);
        rustix::process::setrlimit(
            Resource::Core,
            Rlimit {
                current: Some(0),
                ..core
            },
        )?;
        let flags = rustix::fs::OFlags::WRONLY | rustix::fs::OFlags::CLOEXEC;
        let mode = rustix::fs::Mode::empty();
        if let Ok(score) = rustix::fs::open(c"/proc/self/oom_score_adj", flags, mode) {
            // Run it even when the score cannot be reset.
            let _ = rustix::io::write(&score, b"0");
        }
        Ok(())
    };
    // SAFETY: runs in the forked child; it allocates nothing, takes no lock, and only makes system
    // calls that are safe after fork (write, setsid, unshare, sethostname, getrlimit, setrlimit, open, close).
    unsafe { command.pre_exec(prepare) };
    command.spawn()
}

/// Gives `command` a mount namespace of its own, in which each path leads to its directory, read-only.
pub(super) fn bind_read_only(
    command: &mut Command,
    directories: &[(std::path::PathBuf, std::os::fd::OwnedFd)],
) -> io::Result<()> {
    use rustix::mount::{self, MountFlags, MountPropagationFlags, MoveMountFlags, OpenTreeFlags};
    let mut mounts = Vec::new();
    for (path, directory) in directories {
        let flags = OpenTreeFlags::OPEN_TREE_CLONE
            | OpenTreeFlags::OPEN_TREE_CLOEXEC
            | OpenTreeFlags::AT_EMPTY_PATH;
        mounts.push((
            std::ffi::CString::new(path.as_os_str().as_encoded_bytes())?,
            mount::open_tree(directory, c"", flags)?,
        ));
    }
    let prepare = move || {
        // SAFETY: the call takes no memory, and this flag leaves the descriptors alone.
        if unsafe { libc::unshare(libc::CLONE_NEWNS) } != 0 {
            return Err(io::Error::last_os_error());
        }
        mount::mount_change(
            c"/",
            MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC,
        )?;
        for (path, tree) in &mounts {
            let path = path.as_c_str();
            mount::move_mount(
                tree,
                c"",
                rustix::fs::CWD,
                path,
                MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH,
            )?;
            mount::mount_change(path, MountPropagationFlags::PRIVATE)?;
            mount::mount_remount(path, MountFlags::BIND | MountFlags::RDONLY, c"")?;
        }
        Ok(())
    };
    // SAFETY: runs in the forked child; it allocates nothing, takes no lock, and only makes system calls.
    unsafe { command.pre_exec(prepare) };
    Ok(())
}
