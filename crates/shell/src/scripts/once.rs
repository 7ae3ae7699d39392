//! `postconfig` prepares a server for a package, so it runs once for each package, before the module starts with it.

use std::ffi::OsStr;
use std::path::PathBuf;
use std::{fs, io};

use super::Scripts;

impl Scripts {
    /// True when `postconfig` of this package has run here.
    #[must_use]
    pub fn is_prepared(&self) -> bool {
        let prepared = fs::read(self.prepared_mark());
        prepared.is_ok_and(|name| name == self.package_name().as_encoded_bytes())
    }

    /// Notes that `postconfig` of this package has run here.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn note_prepared(&self) -> io::Result<()> {
        fs::write(self.prepared_mark(), self.package_name().as_encoded_bytes())
    }

    fn prepared_mark(&self) -> PathBuf {
        self.environment.module_state.join("prepared")
    }

    /// The name of the unpacked package, which has its hash.
    fn package_name(&self) -> &OsStr {
        self.environment.package.file_name().unwrap_or_default()
    }
}
