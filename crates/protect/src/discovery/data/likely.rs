//! The directories that probably hold data. The watcher knows only what has happened since Sidekick was started.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use super::{Hints, Search};
use crate::accounts::{Account, Kind};
use crate::discovery::{STATE_PARENTS, is_shared};
use crate::{coverage, paths, standby, tree};

impl Search<'_> {
    pub(super) fn add_likely(&mut self, hints: &Hints) {
        let guesses = [
            (
                self.working_directories(),
                "its working directory, or a part of its installation that it may write to",
            ),
            (
                self.configured(hints),
                "its configuration names it, and it may write there",
            ),
            (
                Vec::from_iter(
                    hints
                        .mentioned
                        .iter()
                        .filter(|it| {
                            coverage::is_content(it)
                                && (it.starts_with("/var/www")
                                    || it.starts_with("/srv")
                                    || paths::is_on_local_disk(it, &self.mounts))
                        })
                        .cloned(),
                ),
                "content that its configuration names",
            ),
            (self.owned(hints), "it belongs to the service"),
        ];
        for (paths, why) in guesses {
            for path in paths.iter().filter_map(|it| it.canonicalize().ok()) {
                // The parent of a database may hold other instances.
                if !self.synced.iter().any(|it| it.starts_with(&path)) {
                    self.consider(&path, why);
                }
            }
        }
        if hints
            .packaged
            .iter()
            .any(|it| it.ends_with("sbin/sendmail"))
        {
            self.consider(Path::new("/var/mail"), "local mailboxes");
            self.found
                .risks
                .push("the standby cannot send mail through localhost any more".to_owned());
        } else if self.found.replicated.contains_key(Path::new("/var/mail")) {
            self.found
                .risks
                .push("the standby cannot deliver mail to /var/mail any more".to_owned());
        }
    }

    /// Whether a service has no account of its own. It may then write anywhere, so only the place of a directory can tell.
    fn runs_as_root(&self) -> bool {
        let processes = &self.subject.processes;
        let unprivileged = BTreeSet::from_iter(
            processes
                .iter()
                .filter(|it| !it.ids(&["Uid:"]).contains(&0))
                .map(|it| &it.unit),
        );
        self.subject.users.is_empty() || processes.iter().any(|it| !unprivileged.contains(&it.unit))
    }

    fn is_writable(&self, path: &Path) -> bool {
        self.subject.users.iter().any(|it| self.can_write(it, path))
    }

    fn working_directories(&self) -> Vec<PathBuf> {
        let (subject, is_root) = (self.subject, self.runs_as_root());
        let declared = subject
            .units
            .iter()
            .map(|it| PathBuf::from(it.get("WorkingDirectory")));
        let current = BTreeSet::from_iter(
            subject
                .processes
                .iter()
                .filter_map(|it| it.link("cwd"))
                .chain(declared)
                .filter(|it| it.is_absolute() && !is_shared(it)),
        );
        let installations = self
            .found
            .compared
            .keys()
            .filter(|it| !it.starts_with("/etc"));
        let mut level = Vec::from_iter(
            current
                .iter()
                .chain(installations)
                .filter(|it| !self.is_writable(it) && !self.is_decided(it))
                .cloned(),
        );
        let mut found = Vec::from_iter(
            current
                .into_iter()
                .filter(|it| is_root || self.is_writable(it)),
        );
        for _depth in 0..3 {
            let writable: Vec<_>;
            (writable, level) = level
                .iter()
                .flat_map(|it| tree::children(it))
                .filter(|it| it.is_dir() && !tree::name(it).contains(standby::SAVED))
                .partition(|it| self.is_writable(it));
            found.extend(writable);
        }
        found
    }

    fn configured(&self, hints: &Hints) -> Vec<PathBuf> {
        let is_root = self.runs_as_root();
        let directories = hints
            .mentioned
            .iter()
            .filter(|it| !self.is_decided(it))
            .map(|it| if it.is_dir() { it } else { tree::parent(it) });
        let is_place_of_data = |path: &Path| {
            STATE_PARENTS.iter().any(|it| path.starts_with(it))
                || path.iter().any(|it| it == "data")
        };
        directories
            .filter(|it| self.is_writable(it) || is_root && is_place_of_data(it))
            .map(Path::to_owned)
            .collect()
    }

    fn owned(&self, hints: &Hints) -> Vec<PathBuf> {
        let names = self.subject.names();
        let all = STATE_PARENTS
            .iter()
            .chain(&["/var/log", "/var/cache"])
            .flat_map(|it| tree::children(Path::new(it)));
        let local = all.filter(|it| {
            !tree::name(it).contains(standby::SAVED)
                && tree::mount_of(it, &self.mounts).is_some_and(tree::is_local)
        });
        local
            .filter(|path| {
                names.contains(tree::name(path))
                    || hints.packaged.contains(path)
                    || self.subject.own_users().any(|it| self.can_write(it, path))
            })
            .collect()
    }

    fn can_write(&self, user: &Account, directory: &Path) -> bool {
        let group = user
            .groups
            .first()
            .and_then(|it| self.subject.accounts.named(Kind::Group, it));
        fs::metadata(directory).is_ok_and(|it| {
            it.uid() == user.id
                || it.mode() & 0o020 != 0 && group.is_some_and(|group| group.id == it.gid())
        })
    }
}
