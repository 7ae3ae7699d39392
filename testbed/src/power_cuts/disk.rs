//! An ext4 on a loop device that can lose everything that was not written to the device.

use crate::{lab, wait};
use anyhow::{Context as _, ensure};
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use std::fs::{self, File};
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const IMAGE_BYTES: u64 = 256 << 20;
const DEADLINE: Duration = Duration::from_secs(20);

pub(super) struct Disk {
    device: PathBuf,
    /// The kernel frees the device when this and the mount are gone, however the process ends.
    _held: File,
    directory: PathBuf,
}

impl Disk {
    pub(super) fn mounted_on(directory: PathBuf) -> anyhow::Result<Disk> {
        fs::create_dir_all(&directory)?;
        let image = directory.with_extension("image");
        File::create(&image)?.set_len(IMAGE_BYTES)?;
        run("mkfs.ext4", &["-qF", "-b4096", "-I256", "-Jsize=4"], &image)?;
        let device = PathBuf::from(run("losetup", &["--find", "--show"], &image)?.trim());
        let held = File::open(&device);
        run("losetup", &["--detach"], &device)?;
        let disk = Disk {
            device,
            _held: held?,
            directory,
        };
        disk.mount()?;
        Ok(disk)
    }

    fn mount(&self) -> anyhow::Result<()> {
        mount(
            &self.device,
            &self.directory,
            "ext4",
            MountFlags::empty(),
            None,
        )
        .context("mount ext4")
    }

    /// Writes everything back, as the kernel may at any time.
    pub(super) fn write_back(&self) -> anyhow::Result<()> {
        Ok(rustix::fs::syncfs(File::open(&self.directory)?)?)
    }

    pub(super) fn lose_power(&self) -> anyhow::Result<()> {
        const EXT4_IOC_SHUTDOWN: libc::Ioctl = 0x8004_587d_u32 as libc::Ioctl;
        const NO_LOG_FLUSH: u32 = 2;
        let root = File::open(&self.directory)?;
        #[expect(unsafe_code, reason = "no safe wrapper has this ioctl")]
        // SAFETY: the ioctl reads one u32 through the pointer, which outlives the call.
        let outcome = unsafe { libc::ioctl(root.as_raw_fd(), EXT4_IOC_SHUTDOWN, &NO_LOG_FLUSH) };
        ensure!(
            outcome == 0,
            "shut ext4 down: {}",
            std::io::Error::last_os_error()
        );
        Ok(())
    }

    pub(super) fn remount(&self) -> anyhow::Result<()> {
        wait::until("the last user of the disk to end", DEADLINE, || {
            unmount(&self.directory, UnmountFlags::empty()).map_err(|errno| errno.to_string())
        })?;
        self.mount()
    }
}

fn run(tool: &str, options: &[&str], path: &Path) -> anyhow::Result<String> {
    let program = lab::files::tool(tool).with_context(|| format!("{tool} is missing"))?;
    let done = wait::run(Command::new(program).args(options).arg(path), DEADLINE)?;
    ensure!(done.is_success(), "{tool}: {}", done.summary());
    Ok(done.stdout)
}
