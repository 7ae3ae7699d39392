//! `.safe` packages: a zip file with `conf/userconfig.xml` and the scripts in `bin/`.
//!
//! A package is read whole into memory within limits and checked to the last byte before anything is written. The
//! extraction is our own: an archive may hold regular files and directories under `conf/`, `bin/` and `web/` and
//! nothing else, so links, devices and ways out of the directory do not exist in it.

mod archive;
mod entry;
mod error;
#[cfg_attr(windows, path = "package/extract_windows.rs")]
mod extract;
mod names;
mod pack;
mod scripts;
mod start;

pub use error::{EntryProblem, PackageError};
pub use scripts::{ASKED_SCRIPTS, REPLICATION_SCRIPTS};
pub use start::{Start, start_of};

use crate::configuration::{Configuration, Mode};
use crate::hosts;
use crate::notice::Notice;
use entry::PackageEntry;
use std::collections::BTreeMap;
use std::path::Path;

/// Largest package.
pub const PACKAGE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The configuration within a package.
pub const CONFIGURATION: &str = "conf/userconfig.xml";

/// A package that has passed every check.
#[derive(Debug)]
pub struct Package {
    entries: Vec<PackageEntry>,
    configuration: Configuration,
    notices: Vec<Notice>,
    hash: [u8; 32],
}

impl Package {
    /// Checks the bytes of a `.safe` file, its names, kinds, sizes and its configuration.
    ///
    /// # Errors
    /// The first mistake. Nothing has been written anywhere.
    pub fn read(bytes: &[u8]) -> Result<Package, PackageError> {
        let entries = archive::read(bytes)?;
        let file = |name: &str| {
            entries
                .iter()
                .find(|entry| entry.name == name)
                .and_then(PackageEntry::content)
        };
        let text = file(CONFIGURATION).ok_or(PackageError::NoConfiguration)?;
        let kept = hosts::read(file(hosts::FILE).unwrap_or_default());
        let (configuration, mut notices) = Configuration::read_with(text, &kept)?;
        if configuration.user.is_some() && configuration.needs_start_script() {
            let needed = match configuration.mode {
                Mode::Mirror => ["bin/start_prim", "bin/stop_prim"],
                Mode::Farm | Mode::Light => ["bin/start_both", "bin/stop_both"],
            };
            for name in needed {
                if file(name).is_none() {
                    return Err(PackageError::NoScript { name });
                }
            }
        }
        for (name, used_by) in configuration.watching.programs() {
            if file(&format!("bin/{name}")).is_none() {
                let name = name.to_owned();
                return Err(PackageError::NoProgram { name, used_by });
            }
        }
        notices.extend(scripts::notices(&entries, &configuration));
        Ok(Package {
            configuration,
            notices,
            hash: *blake3::hash(bytes).as_bytes(),
            entries,
        })
    }

    /// The configuration.
    #[must_use]
    pub fn configuration(&self) -> &Configuration {
        &self.configuration
    }

    /// Notices on words of the configuration without effect, and on scripts that will not do their work.
    #[must_use]
    pub fn notices(&self) -> &[Notice] {
        &self.notices
    }

    /// Where a mirror without files starts its application.
    #[must_use]
    pub fn start(&self) -> Start {
        start::of(&self.entries, &self.configuration)
    }

    /// The words of the lines `# KEY:` in `bin/start_prim`.
    #[must_use]
    pub fn declared(&self, key: &str) -> Vec<String> {
        let script = self
            .script_texts()
            .find(|(name, _)| *name == "start_prim")
            .map(|(_, text)| text)
            .unwrap_or_default();
        let lines = script
            .lines()
            .filter_map(|it| it.strip_prefix("# ")?.strip_prefix(key)?.strip_prefix(':'));
        lines
            .flat_map(str::split_whitespace)
            .map(str::to_owned)
            .collect()
    }

    /// The name of this package: the BLAKE3 hash of its bytes.
    #[must_use]
    pub fn hash(&self) -> [u8; 32] {
        self.hash
    }

    /// The scripts in `bin/`, by file name, in order.
    pub fn scripts(&self) -> impl Iterator<Item = &str> {
        let files = self
            .entries
            .iter()
            .filter(|entry| entry.content().is_some());
        files
            .filter_map(|entry| entry.name.strip_prefix("bin/"))
            .filter(|name| !name.contains('/'))
    }

    /// The files in `bin/` as they are unpacked, by their paths within it.
    pub fn script_texts(&self) -> impl Iterator<Item = (&str, String)> {
        self.entries.iter().filter_map(|entry| {
            let name = entry.name.strip_prefix("bin/")?;
            Some((
                name,
                String::from_utf8_lossy(&entry.unpacked()?).into_owned(),
            ))
        })
    }

    /// All files, in order: their names and contents.
    pub fn files(&self) -> impl Iterator<Item = (&str, &[u8])> {
        let files = self.entries.iter();
        files.filter_map(|entry| Some((entry.name.as_str(), entry.content()?)))
    }

    /// Writes the package as the directory `into`, which must not exist; its parent must.
    ///
    /// Everything is written and synced in a fresh directory beside it, then renamed: after a crash `into` is there
    /// whole or not at all. Files of `bin/` become executable, and scripts that were saved on Windows get the line ends of Unix; only
    /// root can read any of it.
    ///
    /// # Errors
    /// [`PackageError::Exists`] when `into` exists, else the error of the file system. Nothing is left behind.
    pub fn extract(&self, into: &Path) -> Result<(), PackageError> {
        extract::extract(&self.entries, into)
    }

    /// Makes a package of a directory that holds `conf/`, `bin/` and perhaps `web/`. The same files give the same
    /// bytes, on every machine and at any time.
    ///
    /// # Errors
    /// A mistake that [`Package::read`] would refuse, or a file that does not belong into a package.
    pub fn pack(directory: &Path) -> Result<Vec<u8>, PackageError> {
        let bytes = pack::pack(directory)?;
        Package::read(&bytes)?;
        Ok(bytes)
    }

    /// As [`Package::pack`], for files in memory: their paths within the package, and their contents. The caller checks the
    /// result with [`Package::read`], so it can first free the files.
    ///
    /// # Errors
    /// The archive cannot be written.
    pub fn pack_files(files: &BTreeMap<&str, &[u8]>) -> Result<Vec<u8>, PackageError> {
        pack::pack_files(files)
    }
}

#[cfg(test)]
mod tests;
