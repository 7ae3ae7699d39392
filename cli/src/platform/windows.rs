//! The items of `unix.rs` for a Windows workstation, which is never a member of a cluster.
//!
//! Files inherit the access list of their directory. That of `%LOCALAPPDATA%` admits only its user and the administrators.

use std::fs::{self, File, Metadata};
use std::io;
use std::net::IpAddr;
use std::path::Path;

pub(crate) const SETTINGS: (&str, &str) = ("LOCALAPPDATA", "");

pub(crate) fn own_addresses() -> io::Result<Vec<IpAddr>> {
    Ok(Vec::new())
}

/// cmd.exe knows no single quotes. Backslashes escape only a quote that follows them.
pub(crate) fn shell_words(words: &[String]) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || r"-_./\:=+".contains(c);
    let quoted = words.iter().map(|word| {
        if !word.is_empty() && word.chars().all(is_plain) {
            return word.clone();
        }
        let backslashes = &word[word.trim_end_matches('\\').len()..];
        format!("\"{}{backslashes}\"", word.replace('"', "\"\""))
    });
    Vec::from_iter(quoted).join(" ")
}

pub(crate) fn user_id() -> Option<u32> {
    None
}

pub(crate) fn is_root() -> bool {
    false
}

pub(crate) fn enable_colours() -> bool {
    anstyle_query::windows::enable_ansi_colors() == Some(true)
}

pub(crate) async fn connect(_socket: &Path) -> io::Result<tokio::io::Empty> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) fn create_new(path: &Path, _mode: u32) -> io::Result<File> {
    File::create_new(path)
}

pub(crate) fn create_private_directory(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)
}

pub(crate) fn is_open_to_others(_file: &Metadata) -> bool {
    false
}
