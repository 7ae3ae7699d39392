//! A replicated directory inside another one, such as a volume for the log of a database.
//!
//! To the outer copy, the nested directory is local. The nested copy is mounted at a private path, and the outer mount binds that to its
//! place, so that no call of the daemon passes through one of its own mounts. The cover of the outer directory hides both.

use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};
use rustix::io::Errno;

use super::{
    Copy, CopyConfig, Custody, LocalFiles, OpenError, SealedError, canonical, mount_table,
    open_root, sealed,
};

/// In the state directory of an outer copy: the nested directories at its last opening, each followed by NUL.
const NOTE: &str = "nested";
const MAGIC: &[u8; 8] = b"SKNESTD1";

/// The paths of a nested copy.
#[derive(Debug)]
pub(crate) struct Nested {
    /// The outer directory, without symbolic links.
    outer: PathBuf,
    mount_point: PathBuf,
}

/// Excludes each nested directory of a module from the directory around it.
pub fn exclude_nested(configs: &mut [CopyConfig]) {
    for inner in 0..configs.len() {
        if let Some((outer, path)) = outer_of(configs, inner) {
            let rule = configs[outer]
                .local_files
                .take()
                .unwrap_or_else(|| LocalFiles::new(|_, _| false));
            configs[outer].local_files = Some(rule.with_nested(path));
        }
    }
}

/// The position of the directory around `configs[inner]`, and the path from there.
pub(crate) fn outer_of(configs: &[CopyConfig], inner: usize) -> Option<(usize, PathBuf)> {
    configs.iter().enumerate().find_map(|(outer, config)| {
        let path = configs[inner]
            .directory
            .strip_prefix(&config.directory)
            .ok()?;
        (!path.as_os_str().is_empty()).then(|| (outer, path.to_owned()))
    })
}

/// Where the nested `directory` is mounted.
pub(super) fn mount_point(run_dir: &Path, directory: &Path) -> PathBuf {
    run_dir.join(format!(
        "nested/{:016x}",
        xxhash_rust::xxh3::xxh3_64(directory.as_os_str().as_bytes())
    ))
}

/// If one of our mounts is above `directory`, its real path. Resolves no name below that mount, which may wait for this process.
pub fn path_below_mirror(directory: &Path) -> Option<PathBuf> {
    let (parents, mirrors) = (
        Vec::from_iter(directory.ancestors().skip(1)),
        mount_table::mirrors(),
    );
    parents.iter().rev().find_map(|parent| {
        let real = parent
            .canonicalize()
            .ok()
            .filter(|path| mirrors.contains(path))?;
        Some(real.join(directory.strip_prefix(parent).ok()?))
    })
}

/// A directory that is no longer nested joins the outer copy, whose mount has not seen its changes (R24).
pub(super) fn record(config: &CopyConfig, custody: &Custody) -> Result<(), SealedError> {
    let present = Vec::from_iter(
        config
            .nested()
            .iter()
            .map(|it| [it.as_os_str().as_bytes(), &[0]].concat()),
    );
    let former = sealed::read(&config.state_dir, NOTE, MAGIC)?.unwrap_or_default();
    if former == present.concat() {
        return Ok(());
    }
    if former
        .split_inclusive(|byte| *byte == 0)
        .any(|path| !present.iter().any(|it| it == path))
    {
        custody.withdraw_proof();
    }
    sealed::replace(&config.state_dir, NOTE, MAGIC, &present.concat())
}

impl CopyConfig {
    pub(super) fn nested(&self) -> &[PathBuf] {
        self.local_files.as_ref().map_or(&[], |rule| &rule.nested)
    }
}

impl Copy {
    /// Opens the copy at `path` in the directory of `outer`. `covered` is that of the outer directory, as in [`Copy::open_at`].
    pub(crate) fn open_nested(
        config: CopyConfig,
        outer: &CopyConfig,
        covered: Option<&(PathBuf, OwnedFd)>,
        path: &Path,
    ) -> Result<std::sync::Arc<Copy>, OpenError> {
        let bare;
        let (outer, outer_root) = match covered {
            Some((directory, root)) => {
                super::note_dead_mount(&config);
                (directory.clone(), root)
            }
            None => {
                let directory = canonical(&outer.directory)?;
                bare = open_root(&directory)?;
                (directory, &bare)
            }
        };
        let directory = outer.join(path);
        let nested = Nested {
            outer: outer.clone(),
            mount_point: mount_point(&config.run_dir, &directory),
        };
        let failed =
            |action, path: &Path, source: std::io::Error| OpenError::io(action, path)(source);
        // A daemon that was killed has left its mount there.
        crate::mount::uncover(&nested.mount_point)
            .and_then(|()| {
                std::fs::DirBuilder::new()
                    .recursive(true)
                    .mode(0o700)
                    .create(&nested.mount_point)
            })
            .map_err(|error| failed("create", &nested.mount_point, error))?;
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let opened = match openat2(
            outer_root,
            path,
            flags,
            Mode::empty(),
            ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS,
        ) {
            Ok(root) => Copy::open_at(config, Some((directory, root)), Some(nested)),
            Err(Errno::NOENT) => Err(OpenError::Missing(directory)),
            Err(Errno::NOTDIR | Errno::LOOP) => Err(OpenError::NotADirectory(directory)),
            Err(errno) => Err(failed("open", &directory, errno.into())),
        };
        // Nobody could mount the missing disk below the cover.
        if opened.as_ref().is_err_and(OpenError::lacks_copy) {
            crate::mount::uncover(&outer).map_err(|error| failed("uncover", &outer, error))?;
        }
        opened
    }

    /// True if this directory is inside another one of its module. Its path then leads through that one's mounts.
    pub fn is_nested(&self) -> bool {
        self.nested.is_some()
    }

    /// Where the mirror of this copy is mounted.
    pub(crate) fn mount_point(&self) -> &Path {
        self.nested
            .as_ref()
            .map_or(&self.directory, |it| &it.mount_point)
    }

    /// The directory whose cover protects this copy.
    pub(crate) fn outermost(&self) -> &Path {
        self.nested.as_ref().map_or(&self.directory, |it| &it.outer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sample_opens_and_a_directory_that_leaves_it_withdraws_the_proof() {
        let state = tempfile::tempdir().unwrap();
        sealed::replace(state.path(), "nested", b"SKNESTD1", b"wal\0").unwrap();
        let custody = Custody::open(state.path(), true);
        let config = |directory: &&str| CopyConfig {
            module: "db".into(),
            directory: directory.into(),
            state_dir: state.path().into(),
            run_dir: PathBuf::new(),
            local_files: None,
            tuning: Default::default(),
        };
        for (directories, is_withdrawn) in [
            (&["/db", "/db/undo", "/db/wal"][..], false),
            (&["/db", "/db/undo"], true),
        ] {
            let mut configs = Vec::from_iter(directories.iter().map(config));
            exclude_nested(&mut configs);
            record(&configs[0], &custody).unwrap();
            assert_eq!(custody.is_by_hand(), is_withdrawn);
        }
    }
}
