//! Packages on the disk of this server. `skcli` checks them with the code that the daemon uses, before it sends them.

use crate::args::values;
use crate::failure::{CHECK_MODULE, Failure};
use module::{PACKAGE_BYTES_MAX, Package, PackageError};
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

/// Returns the bytes of a package without a fault. A directory is packed first.
pub(crate) fn read_checked(file: &Path) -> Result<Vec<u8>, Failure> {
    let bytes = read(file)?;
    check(file, &bytes)?;
    Ok(bytes)
}

/// Returns the bytes of a package that nobody has checked yet. A directory is packed first.
pub(crate) fn read(file: &Path) -> Result<Vec<u8>, Failure> {
    if file.is_dir() {
        Package::pack(file).map_err(|error| failure(file, error))
    } else {
        read_file(file)
    }
}

/// `file` is where the bytes come from, for the error.
pub(crate) fn check(file: &Path, bytes: &[u8]) -> Result<Package, Failure> {
    Package::read(bytes).map_err(|error| failure(file, error))
}

/// Writes the files of a package into the new directory `into`.
pub(crate) fn unpack(bytes: &[u8], into: &Path) -> Result<(), Failure> {
    let package = check(into, bytes)?;
    package.extract(into).map_err(|error| failure(into, error))
}

/// Reads at most one byte more than a package may have, which is enough to refuse it.
pub(crate) fn read_file(file: &Path) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    let limit = PACKAGE_BYTES_MAX as u64 + 1;
    let opened = File::open(file).and_then(|opened| opened.take(limit).read_to_end(&mut bytes));
    opened.map_err(Failure::io("read", file))?;
    Ok(bytes)
}

/// The name of a module whose name the operator did not give: the one of its file or directory, without the ending.
pub(crate) fn module_name_of(file: &Path) -> Result<String, Failure> {
    let real = fs::canonicalize(file).unwrap_or_else(|_| file.to_owned());
    let stem = if real.is_dir() {
        real.file_name()
    } else {
        real.file_stem()
    };
    let name = stem
        .and_then(|stem| stem.to_str())
        .unwrap_or_default()
        .to_owned();
    values::module_name(&name).map_err(|expected| {
        Failure::usage(
            format!("\"{name}\" is not a valid module name: {expected}"),
            "repeat the command with -m NAME",
        )
    })
}

/// The configuration file within a directory or package.
pub(crate) fn configuration_of(package: &Path) -> PathBuf {
    package.join("conf/userconfig.xml")
}

pub(crate) fn failure(file: &Path, error: PackageError) -> Failure {
    match error {
        PackageError::Configuration(errors) => Failure::Configuration {
            file: configuration_of(file),
            errors,
            check: CHECK_MODULE,
        },
        error => Failure::Package {
            file: file.to_owned(),
            error: Box::new(error),
        },
    }
}
