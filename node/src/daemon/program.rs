//! The program of this daemon: the one that runs, the one on the disk, and the way from one to the other.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::sync::atomic::Ordering;
use std::time::Duration;

use program::Program;

use super::Daemon;

/// The version that runs.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// A program that is only asked something answers within this time.
const ANSWER_DEADLINE: Duration = Duration::from_secs(10);

/// The path by which this daemon was started. The first call must come before a package replaces the file, because from then on the
/// kernel names a deleted one.
pub fn installed() -> &'static Path {
    static PATH: LazyLock<PathBuf> = LazyLock::new(|| {
        // It may be a link, which an installer points to another release.
        let called = std::env::args_os().next().map(PathBuf::from);
        called
            .filter(|path| path.is_absolute() && path.is_file())
            .or_else(|| std::env::current_exe().ok())
            .unwrap_or_else(|| "/usr/bin/sknode".into())
    });
    PATH.as_path()
}

/// The version of the program on the disk; `None` when that is the very file that runs.
///
/// # Errors
/// It does not run here.
pub(crate) async fn replacement() -> Result<Option<String>, String> {
    let file = |path: &Path| fs::metadata(path).ok().map(|it| (it.dev(), it.ino()));
    let running = file(Path::new("/proc/self/exe"));
    if running.is_some() && running == file(installed()) {
        return Ok(None);
    }
    let query = Program::new(installed(), &["--version"]).within(ANSWER_DEADLINE);
    let said = query.output().await.map_err(|error| error.to_string())?;
    match said.trim().strip_prefix("sknode ") {
        Some(version) if version.len() <= 64 => Ok(Some(version.to_owned())),
        Some(_) | None => Err(format!("{} reports no version", installed().display())),
    }
}

impl Daemon {
    /// Asks `run` to end everything in order and to return, so that the installed program takes the place of this one. A daemon that
    /// somebody is stopping stays stopped.
    pub(crate) fn restart(&self) {
        self.stopping.send_modify(|is_stopping| {
            if !std::mem::replace(is_stopping, true) {
                self.must_restart.store(true, Ordering::SeqCst);
            }
        });
    }

    pub(crate) fn systemd(&self) -> systemd::Systemd {
        systemd::Systemd::of(self.paths.root()).within(ANSWER_DEADLINE)
    }
}
