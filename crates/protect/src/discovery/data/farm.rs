//! A farm has content in place of data. What its application writes stays on one server.

use std::collections::BTreeMap;
use std::mem::{replace, take};
use std::path::PathBuf;
use std::time::UNIX_EPOCH;

use super::{Hints, Search};
use crate::coverage::Addition;
use crate::error::{Error, Result};
use crate::{certbot, databases, farm, search, tree};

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
        if let Some((_, refusal)) = self.add_written().pop_first() {
            return Err(refusal);
        }
        self.add_observed();
        let mut written = replace(&mut self.found.replicated, named);
        for path in &hints.mentioned {
            if let Some(top) = farm::content_of(path, &self.excluded, &self.mounts) {
                self.insert(top, "its configuration names it");
            }
        }
        for name in certbot::renewed_over_http(hints.mentioned.iter().map(PathBuf::as_path)) {
            self.found.risks.push(format!(
                "certbot may fail to renew {name}, because its HTTP challenge can reach another server; use the DNS challenge, or forward /.well-known/acme-challenge to this server"
            ));
        }
        self.measure_all()?;
        let all = Vec::from_iter(self.found.replicated.keys().cloned());
        self.found
            .replicated
            .retain(|it, _| !tree::is_below(tree::parent(it), &all));
        for path in self.owned_outside_content(&written) {
            written.insert(path, "its account owns files there".to_owned());
        }
        for (path, why) in written.iter().filter(|it| !it.0.starts_with("/var/cache")) {
            self.found.risks.push(format!(
                "it may keep data in {} ({why}), which differs on each server of a farm; if that matters, it needs a mirror: leave out --farm",
                path.display()
            ));
        }
        Ok(())
    }

    /// Sessions and uploads are open only during a request, so their owner is the only sign of earlier writes.
    fn owned_outside_content(&self, known: &BTreeMap<PathBuf, String>) -> Vec<PathBuf> {
        let mut coverage = self.decided();
        coverage.matching.ignored.extend(known.keys().cloned());
        let users = self.subject.users.iter().map(|it| it.id);
        let users = users.filter(|it| *it != 0).collect();
        let found = search::written(&coverage, &users, &self.mounts, UNIX_EPOCH);
        let directories = Addition::outermost(found).into_iter();
        Vec::from_iter(directories.filter(|it| it.is_data).map(|it| it.path))
    }
}
