//! Makes the kernel write back the pages that programs have changed through shared mappings, which it would otherwise keep for 30 s.
//!
//! FUSE reports neither a mapping nor a dirty page. But only a file that is open for reading and writing can have one, and `syncfs` on the
//! mount writes all of them without syncing a disk. The daemon must not call that itself (`program.rs`). It keeps a shell for the purpose,
//! because each process that the daemon starts costs a copy of all its descriptors.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// Exits with the daemon, whose pipe is its input.
const SCRIPT: &str = r#"while read -r _; do sync -f "$1"; done"#;

/// Bounds the time that one pass takes. The default of the kernel grows with the memory of the server.
const DIRTY_BYTES_MAX: u64 = 16 << 20;

pub(crate) struct MappedPages {
    mount_point: PathBuf,
    shell: Option<Child>,
    has_failed: bool,
}

impl MappedPages {
    pub(crate) fn new(mount_point: &Path) -> MappedPages {
        MappedPages {
            mount_point: mount_point.to_owned(),
            shell: None,
            has_failed: false,
        }
    }

    /// Does not wait. At most one request is queued behind the one in progress.
    pub(crate) fn write_back(&mut self) {
        if self.shell.is_none()
            && let Err(error) = self.limit_dirty_bytes()
        {
            tracing::debug!(%error, "could not limit the dirty pages of {}", self.mount_point.display());
        }
        let requested = self.request();
        if let Err(error) = &requested {
            self.stop();
            if !self.has_failed {
                tracing::warn!(%error, "could not write back the shared mappings in {}; retrying every second", self.mount_point.display());
            }
        }
        self.has_failed = requested.is_err();
    }

    /// Needs Linux 6.2 and a writable `/sys`.
    fn limit_dirty_bytes(&self) -> io::Result<()> {
        let minor = crate::copy::mount_table::connection_of(&self.mount_point)
            .ok_or(io::ErrorKind::NotFound)?;
        let path = format!("/sys/class/bdi/0:{minor}/max_bytes");
        if std::fs::read_to_string(&path)?
            .trim()
            .parse()
            .is_ok_and(|bytes: u64| bytes > DIRTY_BYTES_MAX)
        {
            std::fs::write(path, DIRTY_BYTES_MAX.to_string())?;
        }
        Ok(())
    }

    fn request(&mut self) -> io::Result<()> {
        let shell = match &mut self.shell {
            Some(shell) => shell,
            none => none.insert(
                Command::new("/bin/sh")
                    .args(["-c", SCRIPT, "sidekick-writeback"])
                    .arg(&self.mount_point)
                    .current_dir("/")
                    .stdin(Stdio::piped())
                    .stdout(Stdio::null())
                    .stderr(Stdio::null())
                    .spawn()?,
            ),
        };
        let is_running = shell.try_wait()?.is_none();
        let input = shell
            .stdin
            .as_mut()
            .filter(|_| is_running)
            .ok_or(io::ErrorKind::BrokenPipe)?;
        match rustix::io::ioctl_fionread(&*input)? {
            0 => input.write_all(b"\n"),
            _ => Ok(()),
        }
    }

    /// A `sync` in progress exits with the mount at the latest.
    fn stop(&mut self) {
        if let Some(mut shell) = self.shell.take()
            && let Err(error) = shell.kill().and_then(|()| shell.wait())
        {
            tracing::debug!(%error, "could not stop the shell that writes back shared mappings");
        }
    }
}

impl Drop for MappedPages {
    fn drop(&mut self) {
        self.stop();
    }
}
