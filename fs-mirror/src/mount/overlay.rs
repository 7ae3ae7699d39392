//! A writable layer in memory above the read-only mount of a secondary. Package scripts write to it, and the copy stays unchanged.

use std::ffi::CString;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::fs::{Mode, OFlags};
use rustix::mount::{MountFlags, MountPropagationFlags};

use crate::Copy;
use crate::copy::aside::tree::{copy_attributes, create_directory};
use crate::copy::mount_table;

/// How long killed writers may take to exit.
const KILL_MAX: Duration = Duration::from_secs(2);

/// Mounts it unless it is there. The layer is mounted at `staging` for a moment.
pub(crate) fn mount(copy: &Copy, staging: &Path) -> io::Result<()> {
    if mount_table::overlaid_connection(copy.directory()).is_some() {
        return Ok(());
    }
    std::fs::create_dir_all(staging)?;
    rustix::mount::mount(
        "tmpfs",
        staging,
        "tmpfs",
        MountFlags::empty(),
        Some(c"size=25%,mode=700"),
    )?;
    let mounted = mount_staged(copy, staging);
    mount_table::detach(staging)?;
    mounted
}

fn mount_staged(copy: &Copy, staging: &Path) -> io::Result<()> {
    rustix::mount::mount_change(staging, MountPropagationFlags::PRIVATE)?;
    let layer: OwnedFd = rustix::fs::open(staging, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    let (upper, work) = (
        create_directory(&layer, "upper")?,
        create_directory(&layer, "work")?,
    );
    match copy_attributes(&mut Vec::new(), copy.root(), &upper) {
        // tmpfs lacks some kinds of extended attributes.
        Err(rustix::io::Errno::NOTSUP) => {}
        copied => copied?,
    }
    // With metacopy, `chown -R` copies no content.
    let options = format!(
        "lowerdir=/proc/self/fd/{},upperdir=/proc/self/fd/{},workdir=/proc/self/fd/{},metacopy=on",
        copy.root().as_raw_fd(),
        upper.as_raw_fd(),
        work.as_raw_fd()
    );
    Ok(rustix::mount::mount(
        mount_table::SOURCE,
        copy.directory(),
        "overlay",
        MountFlags::empty(),
        Some(&*CString::new(options)?),
    )?)
}

/// Detaches the overlay of `directory` (canonical), if there is one. An application that a package has started in it would keep
/// acknowledging writes that are discarded, even after a promotion. So writers are killed, and the layer becomes read-only first.
pub fn detach_overlay(directory: &Path) -> io::Result<()> {
    if mount_table::overlaid_connection(directory).is_none() {
        return Ok(());
    }
    let (device, deadline) = (
        mount_table::device_of(directory)?,
        Instant::now() + KILL_MAX,
    );
    while let Err(errno) = rustix::mount::mount_remount(directory, MountFlags::RDONLY, c"") {
        if errno != rustix::io::Errno::BUSY || Instant::now() >= deadline {
            tracing::error!(%errno, "a process may still write to the discarded overlay of {}", directory.display());
            break;
        }
        kill_writers(directory, device)?;
        std::thread::sleep(Duration::from_millis(20));
    }
    mount_table::detach(directory)
}

fn kill_writers(directory: &Path, device: (u32, u32)) -> io::Result<()> {
    for entry in std::fs::read_dir("/proc")?.flatten() {
        let process = entry.file_name().to_string_lossy().into_owned();
        if let Some(pid) = process
            .parse()
            .ok()
            .and_then(rustix::process::Pid::from_raw)
            && is_writer(&process, device).unwrap_or(false)
            && rustix::process::kill_process(pid, rustix::process::Signal::KILL).is_ok()
        {
            tracing::warn!(
                process,
                "killed a process that still wrote to {} on the standby after a package update",
                directory.display()
            );
        }
    }
    Ok(())
}

fn is_writer(process: &str, device: (u32, u32)) -> io::Result<bool> {
    // Each mount namespace has its own ids for the overlay.
    let mounts = Vec::from_iter(
        mountinfo::read(process)?
            .into_iter()
            .filter(|it| it.device == device),
    );
    let mut descriptors = std::fs::read_dir(format!("/proc/{process}/fdinfo"))?
        .filter_map(|it| std::fs::read_to_string(it.ok()?.path()).ok());
    Ok(descriptors.any(|text| {
        let number = |key, radix| {
            u64::from_str_radix(
                text.lines().find_map(|it| it.strip_prefix(key))?.trim(),
                radix,
            )
            .ok()
        };
        number("flags:", 8).is_some_and(|it| it & 0b11 != 0)
            && mounts.iter().any(|it| Some(it.id) == number("mnt_id:", 10))
    }))
}
