//! The files of the whole server that an application has read, such as the stack of PAM. No module copies them by itself.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Read as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use store::StateFile;

use super::{DIGEST_DIGITS, FILE_BYTES_MAX};
use crate::coverage::is_host_setting;
use crate::error::{Context as _, Error, Result};
use crate::packages::Manager;
use crate::tree;

/// The mode and the bytes of each file.
pub type Contents = BTreeMap<PathBuf, (u32, Vec<u8>)>;

/// Reads these files, which may hold secrets.
#[derive(Serialize, Deserialize)]
pub struct ReadHostFiles(pub Vec<PathBuf>);

impl ReadHostFiles {
    pub(crate) fn run(self, _root: &Path) -> Result<Contents> {
        let read = |path: PathBuf| Ok(content(&path)?.map(|content| (path, content)));
        self.0
            .into_iter()
            .filter_map(|path| read(path).transpose())
            .collect()
    }
}

fn require_host_setting(path: &Path) -> Result<()> {
    match is_host_setting(path) && !path.iter().any(|name| name == "..") {
        true => Ok(()),
        false => Err(Error::new(
            format!("{} is no setting of the host", path.display()),
            "",
        )),
    }
}

fn content(path: &Path) -> Result<Option<(u32, Vec<u8>)>> {
    require_host_setting(path)?;
    let read = fs::File::open(path).and_then(|file| {
        let (mode, mut bytes) = (file.metadata()?.mode() & 0o777, Vec::new());
        file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
        Ok((mode, bytes))
    });
    tree::unless_missing(read).at("read", path)
}

/// Empty if the file is missing. Root's files only have to exist, because each server may have its own key and may know other hosts.
pub(super) fn digest(path: &Path) -> Result<String> {
    Ok(content(path)?.map_or_else(String::new, |(_, bytes)| {
        let text = String::from_utf8_lossy(&bytes);
        let counts = |line: &&str| match tree::name(path) {
            _ if path.starts_with("/root") || line.starts_with('#') => false,
            // Packages add the real shells. An administrator adds these, so that accounts without one can use FTP.
            "shells" => line.ends_with("/nologin") || line.ends_with("/false"),
            _ => !line.is_empty(),
        };
        let lines = Vec::from_iter(text.lines().map(str::trim).filter(counts));
        blake3::hash(lines.join("\n").as_bytes()).to_hex()[..DIGEST_DIGITS].to_owned()
    }))
}

/// A stack of PAM that names a missing module could lock everybody out.
pub fn is_copied(path: &Path) -> bool {
    !path.starts_with("/etc/pam.d")
}

pub(super) fn write(path: &Path, contents: &Contents) -> Result<()> {
    require_host_setting(path)?;
    let Some((mode, bytes)) = contents.get(path).filter(|_| is_copied(path)) else {
        return Ok(());
    };
    let is_private = path.starts_with("/root");
    fs::DirBuilder::new()
        .recursive(true)
        .mode(if is_private { 0o700 } else { 0o755 })
        .create(tree::parent(path))
        .and_then(|()| StateFile::new(path).with_mode(*mode).write(bytes))
        .at("write", path)
}

fn list(root: &Path, module: &str) -> StateFile {
    crate::fallback::file(root, module, "host-files")
}

/// Those that the application of `module` has read on this server, unless they are as their packages have installed them.
pub(super) fn noted(root: &Path, module: &str) -> impl Iterator<Item = PathBuf> + use<> {
    let known: Option<BTreeSet<PathBuf>> = list(root, module).read_json().ok().flatten();
    let mut known = known.unwrap_or_default();
    if !known.is_empty()
        && let Ok(manifest) = Manager::detect().settings()
    {
        known.retain(|path| !manifest.is_pristine(path));
    }
    known.into_iter()
}

/// Adds `opened` to those. The list outlasts a boot, because the application may read a file only once a month.
pub(crate) fn note(root: &Path, module: &str, opened: BTreeSet<PathBuf>) -> Result<()> {
    let list = list(root, module);
    let known: BTreeSet<PathBuf> = list.read_json().ok().flatten().unwrap_or_default();
    if opened.is_subset(&known) {
        return Ok(());
    }
    let existing = known.union(&opened).filter(|path| path.is_file());
    let all = BTreeSet::from_iter(existing.take(super::NAMES_MAX));
    list.write_json(&all).at("write", list.path())
}

#[test]
fn a_stored_list_is_read_and_loses_only_missing_files() {
    let root = tempfile::tempdir().unwrap();
    let (list, present) = (list(root.path(), "shop"), root.path().join("present"));
    tree::replace(list.path(), br#"["/etc/fonts/missing.conf"]"#).unwrap();
    let known = || Vec::from_iter(noted(root.path(), "shop"));
    assert_eq!(known(), [Path::new("/etc/fonts/missing.conf")]);
    fs::write(&present, "").unwrap();
    note(root.path(), "shop", [present.clone()].into()).unwrap();
    assert_eq!(known(), [present]);
}

#[test]
fn no_other_file_is_read_or_written() {
    for path in [
        "/etc/shadow",
        "/root/.ssh/authorized_keys",
        "/etc/fonts/../shadow",
        "/etc/ssh/ssh_host_rsa_key",
    ] {
        let path = Path::new(path);
        assert!(
            content(path).is_err() && write(path, &Contents::new()).is_err(),
            "{path:?}"
        );
    }
}
