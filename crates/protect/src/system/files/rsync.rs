//! Copies a directory with rsync.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{Seek as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use program::Program;
use rustix::fs::{MemfdFlags, memfd_create};

use crate::error::{Context as _, Result};

const COPY_DEADLINE: Duration = Duration::from_secs(24 * 3600);
/// Rules of rsync for those files of Sidekick that have no fixed place.
const PATTERNS_OF_SIDEKICK: [&str; 3] = [
    module::System::PARENT,
    crate::guard::FILE_NAME,
    "sidekick-system-*.service*",
];

/// The input of rsync that leaves out those `paths` that are below `volume`. No option deletes the copies of those that are `kept`.
pub(super) fn rules<'a>(
    volume: &Path,
    paths: impl Iterator<Item = &'a PathBuf>,
    kept: &'a [PathBuf],
) -> Vec<u8> {
    let patterns = PATTERNS_OF_SIDEKICK.map(|pattern| format!("- {pattern}\0"));
    let mut rules = patterns.concat().into_bytes();
    let kept = kept.iter().map(|path| ("-sr /", path));
    for (start, path) in kept.chain(paths.map(|path| ("- /", path))) {
        let name = path.strip_prefix(volume).map(Path::as_os_str);
        let Some(name) = name
            .ok()
            .filter(|name| !name.is_empty())
            .map(OsStr::as_bytes)
        else {
            continue;
        };
        // A backslash escapes only in a rule that has a wildcard.
        let has_wildcard = name.iter().any(|byte| b"*?[".contains(byte));
        rules.extend(start.bytes());
        for byte in name {
            rules.extend((has_wildcard && b"*?[\\".contains(byte)).then_some(b'\\'));
            rules.push(*byte);
        }
        rules.push(0);
    }
    rules
}

pub(super) fn rsync([from, to]: [&Path; 2], rules: &[u8], options: &[&str]) -> Result<()> {
    /// Files have vanished during the copy.
    const VANISHED: i32 = 24;
    let input = || {
        let mut file = File::from(memfd_create("rules", MemfdFlags::CLOEXEC)?);
        file.write_all(rules)?;
        file.rewind().map(|()| file)
    };
    let input = input().at("prepare the copy of", from)?;
    Program::new(
        "rsync",
        &[
            "-aHAXS",
            "--numeric-ids",
            "--delete",
            "--from0",
            "--filter=merge -",
        ],
    )
    .args(options)
    .args([from.join(""), to.join("")])
    .with(|command| command.stdin(input))
    .within(COPY_DEADLINE)
    .expecting(&[0, VANISHED])
    .run()?;
    Ok(())
}
