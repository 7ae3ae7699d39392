//! The switch that keeps the failover rules of a module from acting on this server.

use std::path::Path;

use store::StateFile;

const OFF: &[u8] = b"off";
const ON: &[u8] = b"on";

/// A file in the directory of the module, so that the switch stays as it is over a restart of the daemon.
pub(crate) struct CheckerSwitch(StateFile);

impl CheckerSwitch {
    pub(crate) fn of(module_dir: &Path) -> Self {
        Self(StateFile::new(module_dir.join("checkers")))
    }

    /// Durable on return.
    pub(crate) fn write(&self, is_off: bool) -> std::io::Result<()> {
        self.0.write(if is_off { OFF } else { ON })
    }

    /// The rules act when nobody has said anything, or when the file cannot be read.
    pub(crate) fn is_off(&self) -> bool {
        self.0.read().is_ok_and(|text| text.as_deref() == Some(OFF))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_switch_stays_as_it_is() {
        let directory = tempfile::tempdir().unwrap();
        let is_off = || CheckerSwitch::of(directory.path()).is_off();
        assert!(!is_off());
        for expected in [true, false, true] {
            CheckerSwitch::of(directory.path()).write(expected).unwrap();
            assert_eq!(is_off(), expected);
        }
    }
}
