//! Changes `<rfs>` of the module under test while it runs.

use super::Arena;
use crate::cluster::MODULE;
use crate::wait;
use anyhow::ensure;
use std::fs;

/// A daemon logs this when it has taken a configuration.
const IN_FORCE: &str = "a new configuration is active here";

impl Arena {
    /// Adds an attribute to `<rfs>` unless it is there, and waits until both servers obey it.
    pub(crate) fn tune(&self, attribute: &str) -> anyhow::Result<()> {
        let packages = self.lab().site().directory().join("packages");
        let package = packages.join(self.application().name());
        let path = package.join("conf/userconfig.xml");
        let text = fs::read_to_string(&path)?;
        if text.contains(attribute) {
            return Ok(());
        }
        fs::write(&path, text.replace("<rfs ", &format!("<rfs {attribute} ")))?;
        let before = self.configurations_taken()?;
        let skcli = self.cluster().skcli(&self.primary()?)?;
        skcli.run(&["module", "config", MODULE, &package.display().to_string()])?;
        Ok(wait::answer(attribute, || {
            let now = self.configurations_taken()?;
            ensure!(
                now.iter().zip(&before).all(|(now, before)| now > before),
                "a server has the former configuration"
            );
            Ok(())
        })?)
    }

    /// How many new configurations each server has taken.
    fn configurations_taken(&self) -> anyhow::Result<Vec<usize>> {
        let taken = |name: &String| {
            let log = fs::read_to_string(self.lab().server(name)?.log())?;
            anyhow::Ok(log.matches(IN_FORCE).count())
        };
        self.cluster().server_names().iter().map(taken).collect()
    }
}
