//! File system helpers.

use std::fs::{self, File, Metadata};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use mountinfo::Mount;
use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat2};
use store::StateFile;

use crate::error::{Context as _, Error, Result};

pub(crate) fn name(path: &Path) -> &str {
    path.file_name()
        .and_then(|it| it.to_str())
        .unwrap_or_default()
}

pub(crate) fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

pub(crate) fn is_below<'a>(path: &Path, tops: impl IntoIterator<Item = &'a PathBuf>) -> bool {
    tops.into_iter().any(|top| path.starts_with(top))
}

/// Sorted; empty if the directory cannot be read.
pub(crate) fn children(directory: &Path) -> Vec<PathBuf> {
    let mut paths = Vec::from_iter(
        fs::read_dir(directory)
            .into_iter()
            .flatten()
            .map_while(|it| Some(it.ok()?.path())),
    );
    paths.sort();
    paths
}

pub(crate) fn has_files(directory: &Path) -> bool {
    children(directory)
        .iter()
        .any(|it| name(it) != "lost+found")
}

pub(crate) fn age_s(path: &Path) -> Option<u64> {
    Some(
        fs::metadata(path)
            .ok()?
            .created()
            .ok()?
            .elapsed()
            .ok()?
            .as_secs(),
    )
}

pub(crate) fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
            ) =>
        {
            Ok(None)
        }
        result => result.map(Some),
    }
}

/// Follows no symbolic link in any part of the path, because the account of an application may own its directories.
pub(crate) fn open(path: &Path, flags: OFlags) -> io::Result<File> {
    Ok(openat2(
        CWD,
        path,
        flags | OFlags::CLOEXEC | OFlags::NOFOLLOW,
        Mode::empty(),
        ResolveFlags::NO_SYMLINKS,
    )?
    .into())
}

/// The first `bytes_max` of a configuration file, which may be a link. A file that cannot be read is empty, and a FIFO does not block.
pub(crate) fn read_settings(file: &Path, bytes_max: u64) -> String {
    let mut bytes = Vec::new();
    let _ = fs::canonicalize(file)
        .and_then(|it| open(&it, OFlags::NONBLOCK))
        .and_then(|it| it.take(bytes_max).read_to_end(&mut bytes));
    String::from_utf8_lossy(&bytes).into_owned()
}

/// As [`read_settings`], for `file` as a process with the root directory `root` finds it.
pub(crate) fn read_settings_in(root: &Path, file: &Path, bytes_max: u64) -> String {
    let (flags, mut bytes) = (OFlags::CLOEXEC | OFlags::NONBLOCK, Vec::new());
    let _ = File::open(root)
        .and_then(|root| {
            Ok(openat2(
                root,
                file,
                flags,
                Mode::empty(),
                ResolveFlags::IN_ROOT,
            )?)
        })
        .and_then(|opened| File::from(opened).take(bytes_max).read_to_end(&mut bytes));
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Visits `top` and everything below it, without following links. Paths for which `skip` is true are not accessed.
/// It continues after a path that cannot be read, and returns that error at the end.
pub(crate) fn walk(
    top: &Path,
    skip: impl Fn(&Path) -> bool,
    mut visit: impl FnMut(&Path, &Metadata) -> Result<()>,
) -> Result<()> {
    fn keep<T>(result: io::Result<T>, path: &Path, first: &mut Option<Error>) -> Option<T> {
        unless_missing(result)
            .at("read", path)
            .map_err(|it| first.get_or_insert(it))
            .ok()?
    }
    let (mut next, mut levels, mut error) = (Some(top.to_owned()), Vec::new(), None);
    loop {
        if let Some(path) = next.take().filter(|it| !skip(it))
            && let Some(metadata) = keep(fs::symlink_metadata(&path), &path, &mut error)
        {
            visit(&path, &metadata)?;
            if metadata.is_dir() {
                levels.extend(keep(fs::read_dir(&path), &path, &mut error));
            }
        }
        let Some(level) = levels.last_mut() else {
            return error.map_or(Ok(()), Err);
        };
        next = level
            .next()
            .and_then(|it| keep(it, top, &mut error))
            .map(|it| it.path());
        if next.is_none() {
            levels.pop();
        }
    }
}

pub(crate) fn mounts() -> Result<Vec<Mount>> {
    mountinfo::read("self").at("read", "/proc/self/mountinfo")
}

pub(crate) fn mount_of<'a>(path: &Path, mounts: &'a [Mount]) -> Option<&'a Mount> {
    mounts
        .iter()
        .filter(|it| path.starts_with(&it.point))
        .max_by_key(|it| it.point.as_os_str().len())
}

/// Whether only this server has the files of `mount`.
pub(crate) fn is_local(mount: &Mount) -> bool {
    crate::paths::is_local_disk(&mount.kind) || mount.kind == "tmpfs"
}

/// Replaces a file of root atomically and durably, and creates its directory.
pub(crate) fn replace(path: &Path, content: &[u8]) -> Result<()> {
    let file = StateFile::new(path).with_mode(0o644);
    fs::create_dir_all(parent(path))
        .and_then(|()| file.write(content))
        .at("write", path)?;
    sync_parent(parent(path))
}

pub(crate) fn remove(path: &Path) -> Result<()> {
    StateFile::new(path).remove().at("remove", path)
}

pub(crate) fn sync_parent(path: &Path) -> Result<()> {
    File::open(parent(path))
        .and_then(|it| it.sync_all())
        .at("sync", parent(path))
}

/// The path without links in its parents, if it exists.
pub(crate) fn real(path: &Path) -> Option<PathBuf> {
    Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?)).filter(|it| it.exists())
}
