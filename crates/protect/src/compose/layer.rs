//! The files in the writable layer of a running container, which is not replicated.

use std::collections::BTreeSet;
use std::fs::{File, Metadata};
use std::io::Read as _;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};

use super::container::Container;
use super::engine::Client;
use crate::coverage::{Coverage, LASTING};
use crate::error::{Context as _, Result};
use crate::tree;

const INJECTED_BYTES_MAX: u64 = 256 << 10;
/// Entry points generate these, and package managers fill them.
const REGENERATED: [&str; 7] = [
    "/etc",
    "/usr/bin",
    "/usr/lib",
    "/usr/local/etc",
    "/usr/sbin",
    "/var/cache",
    "/var/lib/apk",
];

/// Calls `visit` for each regular file that the container has added or changed. Its handle cannot be read.
fn visit_changes(
    client: Client,
    container: &Container,
    mut visit: impl FnMut(&Path, &File, &Metadata) -> Result<()>,
) -> Result<()> {
    let top = format!("/proc/{}/root", container.process().unwrap_or_default());
    let top = File::open(&top).at("open", &top)?;
    let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
    for (_, path) in client
        .run(&["diff", container.id()])?
        .lines()
        .filter_map(|it| it.split_once(' '))
    {
        if let Ok(file) = openat2(
            &top,
            path,
            OFlags::PATH | OFlags::CLOEXEC,
            Mode::empty(),
            resolve,
        )
        .map(File::from)
            && let Some(metadata) = file.metadata().ok().filter(Metadata::is_file)
        {
            visit(Path::new(path), &file, &metadata)?;
        }
    }
    Ok(())
}

/// An archive has whole seconds, and is unpacked before the start.
fn is_injected(container: &Container, metadata: &Metadata) -> bool {
    metadata.mtime_nsec() == 0
        && (container.created_unix_s()..=container.started_unix_s() + 1).contains(&metadata.mtime())
}

/// The inline `configs` and `secrets`, which Compose copies into a new container: a tar archive in base64, or nothing.
pub(super) fn injected_files(client: Client, container: &Container) -> Result<String> {
    let mut archive = tar::Builder::new(Vec::new());
    visit_changes(client, container, |path, file, metadata| {
        if !is_injected(container, metadata)
            || archive.get_ref().len() as u64 + metadata.len() > INJECTED_BYTES_MAX
        {
            return Ok(());
        }
        let (mut header, mut content) = (tar::Header::new_gnu(), Vec::new());
        File::open(format!("/proc/self/fd/{}", file.as_raw_fd()))
            .and_then(|it| it.take(metadata.len()).read_to_end(&mut content))
            .at("read", path)?;
        header.set_metadata(metadata);
        header.set_size(content.len() as u64);
        archive
            .append_data(
                &mut header,
                path.strip_prefix("/").unwrap_or(path),
                &content[..],
            )
            .at("read", path)
    })?;
    if archive.get_ref().is_empty() {
        return Ok(String::new());
    }
    Ok(BASE64_STANDARD.encode(archive.into_inner().at("read", container.name())?))
}

pub(super) fn inject(client: Client, id: &str, files: &str) -> Result<()> {
    let archive = BASE64_STANDARD
        .decode(files)
        .at("decode the files of", id)?;
    client
        .request("PUT", &format!("/containers/{id}/archive?path=/"), &archive)
        .map(drop)
}

/// Where the container keeps lasting files, apart from the `injected` ones and those below `local`.
pub(super) fn data(
    client: Client,
    container: &Container,
    injected: &str,
    local: &BTreeSet<PathBuf>,
) -> Result<BTreeSet<PathBuf>> {
    let (archive, mut places) = (
        BASE64_STANDARD.decode(injected).unwrap_or_default(),
        BTreeSet::new(),
    );
    let mut coverage = Coverage::default();
    coverage
        .matching
        .ignored
        .extend(REGENERATED.map(PathBuf::from));
    let mut recorded = local.clone();
    for entry in tar::Archive::new(&archive[..])
        .entries()
        .into_iter()
        .flatten()
        .flatten()
    {
        recorded.extend(entry.path().map(|it| Path::new("/").join(it)));
    }
    visit_changes(client, container, |path, _, metadata| {
        if tree::is_below(path, &recorded) {
            return Ok(());
        }
        // It has exceeded the limit.
        if is_injected(container, metadata)
            && archive.len() as u64 + metadata.len() > INJECTED_BYTES_MAX
        {
            places.insert(path.to_owned());
        }
        let is_fresh = metadata
            .created()
            .is_ok_and(|it| it.elapsed().is_ok_and(|it| it < LASTING));
        if metadata.len() > 0
            && !is_fresh
            && !tree::is_below(path, &places)
            && let Some(addition) = coverage.of_write(path)
        {
            let place = if addition.is_data {
                tree::parent(path)
            } else {
                path
            };
            // The subdirectories of a store of files come and go.
            let place = PathBuf::from_iter(place.iter().take(addition.path.iter().count() + 1));
            places.retain(|it: &PathBuf| !it.starts_with(&place));
            places.insert(place);
        }
        Ok(())
    })?;
    Ok(places)
}
