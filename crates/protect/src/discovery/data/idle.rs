//! The data that an application has not touched since it is watched, by its owners.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::UNIX_EPOCH;

use module::Matching;

use super::Search;
use crate::accounts::Account;
use crate::coverage::{Coverage, is_common_directory};
use crate::logins::{Privileges, unprotected_homes};
use crate::{Result, databases, processes, search, tree};

/// Leaves room for later additions among the directories of a module.
const HOMES_MAX: usize = 4;

impl Search<'_> {
    pub(super) fn decided(&self) -> Coverage {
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
        let found = search::written(&self.decided(), &users, &self.mounts, UNIX_EPOCH)
            .into_iter()
            .map(|it| it.path);
        // The directory of somebody else may hold a backup of its files.
        let is_owned = |path: &&Path| {
            path.metadata()
                .is_ok_and(|it| it.is_dir() && users.contains(&it.uid()))
        };
        for path in Vec::from_iter(found.chain(self.found.replicated.keys().cloned())) {
            match path
                .ancestors()
                .take_while(|it| !is_common_directory(it))
                .filter(is_owned)
                .last()
            {
                // The operator has chosen a part of it.
                Some(top)
                    if subject
                        .request
                        .directories
                        .iter()
                        .any(|it| it.starts_with(top)) => {}
                Some(home) if tree::parent(home) == Path::new("/home") => {
                    self.insert(home.to_owned(), "the home of its account")
                }
                Some(top) if top == path || path.is_file() => {
                    self.consider(top, "its account owns files there")
                }
                _ => {}
            }
        }
    }

    /// Only the operator may decide to replace a home on the standby. Returns the options for that.
    pub(super) fn note_homes(&mut self, root: &Path) -> Result<Option<String>> {
        if !self.found.matching.has_logins {
            return Ok(None);
        }
        let homes = unprotected_homes(root, &self.decided())?;
        let options = match homes.len() {
            0 => return Ok(None),
            1..=HOMES_MAX => Vec::from_iter(homes.iter().map(|it| it.option())).join(" "),
            _ => "--dir /home".to_owned(),
        };
        self.found.risks.push(format!("the files of its users are not replicated; if it serves them, add {options}, which replaces that on the standby"));
        Ok(Some(options))
    }
}
