//! The data that an application has not touched since it is watched, by its owners.

use std::path::Path;
use std::time::UNIX_EPOCH;

use module::Matching;

use super::Search;
use crate::accounts::Account;
use crate::coverage::Coverage;
use crate::logins::{Privileges, unprotected_homes};
use crate::{Result, databases, processes, search};

/// Leaves room for later additions among the directories of a module.
const HOMES_MAX: usize = 8;

impl Search<'_> {
    fn decided(&self) -> Coverage {
        let found = &self.found;
        let paths = found
            .replicated
            .keys()
            .chain(found.compared.keys())
            .chain(found.local.keys())
            .chain(&self.excluded);
        Coverage {
            replicated: found.replicated.keys().cloned().collect(),
            matching: Matching {
                ignored: paths.cloned().collect(),
                follows: true,
                ..Matching::default()
            },
        }
    }

    /// Adds the files of accounts that serve nothing else. Those of a known database are dumps and other instances.
    pub(super) fn add_owned_files(&mut self) {
        let (subject, privileged) = (self.subject, Privileges::read().groups);
        let mut others = processes::all();
        others.retain(|other| {
            databases::of(other).is_some()
                || subject.processes.iter().all(|it| it.unit != other.unit)
        });
        let is_exclusive = |user: &&Account| {
            user.groups.iter().all(|it| !privileged.contains(it))
                && others
                    .iter()
                    .all(|it| !it.ids(&["Uid:"]).contains(&user.id))
        };
        let users = subject
            .own_users()
            .filter(is_exclusive)
            .map(|it| it.id)
            .collect();
        for addition in search::written(&self.decided(), &users, &self.mounts, UNIX_EPOCH) {
            self.consider(&addition.path, "its account owns files there");
        }
    }

    /// An application with logins and no other data serves the homes.
    pub(super) fn add_homes(&mut self, root: &Path) -> Result<()> {
        if !self.found.matching.has_logins {
            return Ok(());
        }
        let homes = unprotected_homes(root, &self.decided())?;
        if self.found.replicated.is_empty() && homes.len() <= HOMES_MAX {
            homes
                .into_iter()
                .for_each(|it| self.insert(it.path, "files of its users"));
        } else if let Some(first) = homes.first() {
            self.found.risks.push(format!(
                "the files of its users, as in {}, are not replicated; if it serves them, add --dir /home, which replaces all homes on the standby", first.path.display()));
        }
        Ok(())
    }
}
