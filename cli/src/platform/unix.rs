//! What `skcli` needs from Linux. `windows.rs` has the same items.

use std::fs::{DirBuilder, File, Metadata, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;
use tokio::net::UnixStream;

pub(crate) use host_net::own_addresses;
pub(crate) use module::shell_words;

/// The variable with the user's directory, and the place for settings below it.
pub(crate) const SETTINGS: (&str, &str) = ("HOME", ".config");

pub(crate) fn user_id() -> Option<u32> {
    Some(rustix::process::getuid().as_raw())
}

pub(crate) fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Returns whether the terminal understands escape sequences.
pub(crate) fn enable_colours() -> bool {
    true
}

pub(crate) async fn connect(socket: &Path) -> io::Result<UnixStream> {
    UnixStream::connect(socket).await
}

pub(crate) fn create_new(path: &Path, mode: u32) -> io::Result<File> {
    OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(path)
}

pub(crate) fn create_private_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

pub(crate) fn is_open_to_others(file: &Metadata) -> bool {
    file.mode() & 0o077 != 0
}
