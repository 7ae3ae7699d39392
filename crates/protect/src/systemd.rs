//! The steps of `protect` on several units. They block.

use std::path::Path;

pub(crate) use systemd::{Unit, is_among};
use systemd::{stop_order, wait};

use crate::Result;

pub(crate) struct Systemd(systemd::Systemd);

impl Systemd {
    pub(crate) fn of(root: &Path) -> Systemd {
        Systemd(systemd::Systemd::of(root))
    }

    pub(crate) fn show(&self, units: &[impl AsRef<str> + Sync]) -> Result<Vec<Unit>> {
        Ok(wait(self.0.show(units))?)
    }

    /// `units` by their real names, each followed by the units that it starts or that start it. Such a socket may be inactive
    /// now, and take the port at the next boot.
    pub(crate) fn with_related(&self, units: &[String]) -> Result<Vec<String>> {
        let mut all = Vec::new();
        for unit in self.show(units)? {
            for name in [
                vec![unit.id().to_owned()],
                unit.parts(),
                unit.triggered(),
                unit.list(&["TriggeredBy"]),
            ]
            .concat()
            {
                if !all.contains(&name) && (units.contains(&name) || !module::is_system_unit(&name))
                {
                    all.push(name);
                }
            }
        }
        Ok(all)
    }

    pub(crate) fn reload(&self) -> Result<()> {
        Ok(wait(self.0.command("daemon-reload"))?)
    }

    pub(crate) fn reload_if_active(&self, unit: &str) -> Result<()> {
        if self.show(&[unit])?.iter().any(Unit::is_active) {
            wait(self.0.control(&["reload"], &[unit]))?;
        }
        Ok(())
    }

    pub(crate) fn enable(&self, units: &[String]) -> Result<()> {
        Ok(wait(self.0.control(&["enable", "--no-reload"], units))?)
    }

    pub(crate) fn stop(&self, units: &[String]) -> Result<()> {
        for unit in self.show(&stop_order(units))? {
            if !matches!(unit.state(), "inactive" | "failed") {
                wait(self.0.stop(&[unit.id()]))?;
            }
        }
        Ok(())
    }

    /// Starts `units` in order, and continues after a failure.
    pub(crate) fn start(&self, units: &[String]) -> Result<()> {
        let start = |unit: &String| {
            // This fails for a unit that is not loaded.
            let _ = wait(self.0.control(&["reset-failed"], &[unit]));
            Ok(wait(self.0.control(&["start"], &[unit]))?)
        };
        units.iter().map(start).fold(Ok(()), Result::and)
    }
}
