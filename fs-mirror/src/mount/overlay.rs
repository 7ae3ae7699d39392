//! A writable layer above the read-only mount of a secondary. Package scripts write to it, and the copy stays unchanged.
//!
//! The layer outlasts the mount, until `copy/aside/layer.rs` has saved what it changed.

use std::ffi::CString;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::io::Errno;
use rustix::mount::MountFlags;

use crate::Copy;
use crate::copy::aside::layer::UPPER;
use crate::copy::aside::tree::{copy_attributes, create_directory, remove_default_acl};
use crate::copy::mount_table;

/// How long killed writers may take to exit.
const KILL_MAX: Duration = Duration::from_secs(2);

/// Mounts the overlay unless it is already mounted. The overlay of a nested directory is mounted above the outer one.
pub(crate) fn mount(copy: &Copy) -> io::Result<()> {
    if copy.has_overlay() {
        return Ok(());
    }
    let [on_disk, in_memory] = copy.layers();
    if let Some(existing) = copy.layer() {
        return mount_layer(copy, &existing);
    }
    mount_layer(copy, &on_disk).or_else(|error| {
        tracing::info!(%error, "could not create an overlay in {}, so it is kept in memory", on_disk.display());
        copy.remove_layer(&on_disk)?;
        mount_layer(copy, &in_memory)
    })
}

fn mount_layer(copy: &Copy, path: &Path) -> io::Result<()> {
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)?;
    let layer = File::open(path)?.into();
    remove_default_acl(&layer)?;
    match create_directory(&layer, UPPER)
        .and_then(|upper| copy_attributes(&mut Vec::new(), copy.root(), &upper))
    {
        // tmpfs lacks some kinds of extended attributes.
        Ok(()) | Err(Errno::EXIST | Errno::NOTSUP) => {}
        Err(errno) => return Err(errno.into()),
    }
    std::fs::create_dir_all(path.join("work"))?;
    // With metacopy, `chown -R` copies no content.
    let options = format!(
        "lowerdir=/proc/self/fd/{},upperdir=/proc/self/fd/{layer}/{UPPER},workdir=/proc/self/fd/{layer}/work,metacopy=on,index=off",
        copy.root().as_raw_fd(),
        layer = layer.as_raw_fd(),
    );
    Ok(rustix::mount::mount(
        mount_table::SOURCE,
        copy.directory(),
        "overlay",
        MountFlags::empty(),
        Some(&*CString::new(options)?),
    )?)
}

/// Detaches the overlays of `directory` (canonical) and of its nested directories. An application that a package has started there would keep
/// acknowledging writes that are never served, even after a promotion. So writers are killed, and the layer becomes read-only first.
pub fn detach_overlay(directory: &Path) -> io::Result<()> {
    if mount_table::overlaid_connection(directory).is_none() {
        return Ok(());
    }
    let deadline = Instant::now() + KILL_MAX;
    for overlay in mount_table::overlays_in(directory) {
        while let Err(errno) = rustix::mount::mount_remount(&overlay.point, MountFlags::RDONLY, c"")
        {
            if errno != Errno::BUSY || Instant::now() >= deadline {
                tracing::error!(%errno, "a process may still write to the detached overlay of {}", overlay.point.display());
                break;
            }
            kill_writers(&overlay.point, overlay.device)?;
            std::thread::sleep(Duration::from_millis(20));
        }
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
