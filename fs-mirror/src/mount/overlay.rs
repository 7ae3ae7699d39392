//! A writable layer in memory above the read-only mount of a secondary. Package scripts write to it, and the copy stays unchanged.

use std::ffi::CString;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;

use rustix::fs::{Mode, OFlags};
use rustix::mount::{MountFlags, MountPropagationFlags};

use crate::Copy;
use crate::copy::aside::tree::{copy_attributes, create_directory};
use crate::copy::mount_table;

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
