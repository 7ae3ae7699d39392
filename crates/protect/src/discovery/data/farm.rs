//! A farm has content in place of data. What its application writes stays on one server.

use std::mem::{replace, take};

use super::{Hints, Search};
use crate::error::{Error, Result};
use crate::{databases, farm, tree};

impl Search<'_> {
    /// Leaves the directories of content in `replicated`.
    pub(super) fn find_content(&mut self, hints: &Hints) -> Result<()> {
        let mut processes = self.subject.processes.iter();
        if let Some(process) = processes.find(|it| databases::of(it).is_some()) {
            return Err(Error::new(
                format!("{} is a database, which needs a mirror", process.name),
                "protect it without --farm, and name only the other units for the farm",
            ));
        }
        let named = take(&mut self.found.replicated);
        self.add_declared();
        self.add_written()?;
        self.add_observed();
        let written = replace(&mut self.found.replicated, named);
        for (path, why) in written.iter().filter(|it| !it.0.starts_with("/var/cache")) {
            self.found.risks.push(format!(
                "it may keep data in {} ({why}), which differs on each server of a farm; if that matters, it needs a mirror: leave out --farm",
                path.display()
            ));
        }
        for path in &hints.mentioned {
            if let Some(top) = farm::content_of(path, &self.excluded, &self.mounts) {
                self.insert(top, "its configuration names it");
            }
        }
        self.measure_all()?;
        let all = Vec::from_iter(self.found.replicated.keys().cloned());
        self.found
            .replicated
            .retain(|it, _| !tree::is_below(tree::parent(it), &all));
        Ok(())
    }
}
