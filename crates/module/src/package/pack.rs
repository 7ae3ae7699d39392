//! Packs a directory into the bytes of a package. The same files give the same bytes.

use super::PACKAGE_BYTES_MAX;
use super::entry::check_name;
use super::error::{EntryProblem, PackageError};
use super::names::is_left_over;
use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, Cursor, Read, Write};
use std::path::{Path, PathBuf};
use zip::write::SimpleFileOptions;
use zip::{CompressionMethod, DateTime, ZipWriter};

/// Most bytes of all files together. `Package::read` refuses more.
const FILES_BYTES_MAX: u64 = 64 * 1024 * 1024;

pub(super) fn pack(directory: &Path) -> Result<Vec<u8>, PackageError> {
    let mut paths = BTreeMap::new();
    collect(directory, "", &mut paths)?;
    let mut left = FILES_BYTES_MAX;
    let contents = paths.values().map(|path| read(path, &mut left));
    let contents = contents.collect::<Result<Vec<_>, _>>()?;
    let names = paths.keys().map(String::as_str);
    pack_files(&names.zip(contents.iter().map(Vec::as_slice)).collect())
}

pub(super) fn pack_files(files: &BTreeMap<&str, &[u8]>) -> Result<Vec<u8>, PackageError> {
    let mut writer = ZipWriter::new(Cursor::new(Vec::new()));
    for (&name, content) in files {
        check_name(name.as_bytes()).map_err(|problem| PackageError::Entry {
            name: name.to_owned(),
            problem,
        })?;
        let mode = if name.starts_with("bin/") {
            0o755
        } else {
            0o644
        };
        let options = SimpleFileOptions::DEFAULT
            .compression_method(CompressionMethod::Deflated)
            .last_modified_time(DateTime::DEFAULT)
            .system(zip::System::Unix)
            .unix_permissions(mode);
        writer
            .start_file(name, options)
            .map_err(PackageError::Archive)?;
        writer
            .write_all(content)
            .map_err(|source| failed("pack", Path::new(name), source))?;
    }
    let bytes = writer.finish().map_err(PackageError::Archive)?.into_inner();
    if bytes.len() > PACKAGE_BYTES_MAX {
        return Err(PackageError::Limit {
            what: "the package",
            limit: format!("{} MiB", PACKAGE_BYTES_MAX >> 20),
        });
    }
    Ok(bytes)
}

fn failed(action: &'static str, path: &Path, source: io::Error) -> PackageError {
    PackageError::Io {
        action,
        path: path.to_owned(),
        source,
    }
}

/// Finds the files below `directory`, whose names start with `prefix`.
fn collect(
    directory: &Path,
    prefix: &str,
    files: &mut BTreeMap<String, PathBuf>,
) -> Result<(), PackageError> {
    let entries =
        fs::read_dir(directory).map_err(|source| failed("read directory", directory, source))?;
    for entry in entries {
        let entry = entry.map_err(|source| failed("read directory", directory, source))?;
        let path = entry.path();
        let refuse = |problem| PackageError::File {
            path: path.clone(),
            problem,
        };
        let kind = entry
            .file_type()
            .map_err(|source| failed("inspect", &path, source))?;
        let raw = [prefix.as_bytes(), entry.file_name().as_encoded_bytes()].concat();
        if is_left_over(&raw) {
            continue;
        }
        let name = check_name(&raw).map_err(refuse)?;
        if kind.is_dir() {
            collect(&path, &format!("{name}/"), files)?;
        } else if kind.is_file() {
            files.insert(name.to_owned(), path);
        } else if kind.is_symlink() {
            return Err(refuse(EntryProblem::Kind("a symbolic link")));
        } else {
            return Err(refuse(EntryProblem::Kind("a device, pipe or socket")));
        }
    }
    Ok(())
}

fn read(path: &Path, left: &mut u64) -> Result<Vec<u8>, PackageError> {
    let mut options = OpenOptions::new();
    // A link put in place since the walk is not followed.
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::custom_flags(
        &mut options,
        rustix::fs::OFlags::NOFOLLOW.bits().cast_signed(),
    );
    let file = options
        .read(true)
        .open(path)
        .map_err(|source| failed("open", path, source))?;
    let mut content = Vec::new();
    file.take(*left + 1)
        .read_to_end(&mut content)
        .map_err(|source| failed("read", path, source))?;
    match left.checked_sub(content.len() as u64) {
        Some(rest) => *left = rest,
        None => {
            let limit = format!("{} MiB", FILES_BYTES_MAX >> 20);
            return Err(PackageError::Limit {
                what: "the size of all files",
                limit,
            });
        }
    }
    Ok(content)
}
