//! The paths that configuration files name. They are searched at each comparison, so that the key of a new site is copied with it.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use module::Matching;

use super::Snapshot;
use crate::accounts::{Accounts, Kind};
use crate::discovery::paths_in;
use crate::packages::Manager;
use crate::{Result, tree};

/// Each server generates these for itself.
pub(crate) const GENERATED: [&str; 5] = [
    "cacerts",
    "ca-certificates.crt",
    "ca-bundle.crt",
    "ssl-cert-snakeoil.pem",
    "ssl-cert-snakeoil.key",
];

impl Snapshot {
    /// The files of `matching`, and those that they refer to.
    pub(crate) fn read_with_references(
        matching: &Matching,
        accounts: &Accounts,
    ) -> Result<Snapshot> {
        let (listed, mut matching) = (Snapshot::read(matching, accounts)?, matching.clone());
        let references = listed.references(accounts)?;
        if references.is_empty() {
            return Ok(listed);
        }
        matching.files.extend(references.into_keys());
        Snapshot::read(&matching, accounts)
    }

    /// Each absolute path outside comments, with the file that has it. The scripts that packages put into `/etc` do not count.
    pub(crate) fn mentions(&self) -> Vec<(PathBuf, &Path)> {
        let mut found = Vec::new();
        for (file, entry) in self
            .files
            .iter()
            .filter(|(file, entry)| entry.mode & 0o111 == 0 || !file.starts_with("/etc"))
        {
            let text = String::from_utf8(entry.bytes()).unwrap_or_default();
            let lines = text.lines().filter(|it| {
                !["//", ";", "*"]
                    .iter()
                    .any(|mark| it.trim_start().starts_with(mark))
            });
            for path in lines.flat_map(|it| paths_in(it.split('#').next().unwrap_or_default())) {
                found.push((fixed_part(path), file.as_path()));
            }
        }
        found
    }

    /// The mentioned keys, certificates and included files in `/etc` that no package has, and the `.db` indexes of mail tables.
    pub(crate) fn references(&self, accounts: &Accounts) -> Result<BTreeMap<PathBuf, &Path>> {
        let mentions = self
            .mentions()
            .into_iter()
            .filter(|it| it.0.starts_with("/etc"));
        let mentions = mentions.flat_map(|(path, file)| {
            [
                (format!("{}.db", path.display()).into(), file),
                (path, file),
            ]
        });
        let mut found = BTreeMap::from_iter(
            mentions.filter_map(|(path, file)| Some((tree::real(&path)?, file))),
        );
        found.retain(|path, file| {
            let is_known = self.files.contains_key(path)
                || self.directories.contains_key(path)
                || GENERATED.contains(&tree::name(path));
            !is_known && Matching::may_copy(path) && may_name(file, path, accounts)
        });
        let packaged = Manager::detect().owners(&found.keys().cloned().collect())?;
        found.retain(|path, _| !packaged.contains_key(path));
        Ok(found)
    }
}

/// `/var/mail` for `/var/mail/%u`. In `/etc`, the parent of a placeholder may hold the keys of other programs.
fn fixed_part(path: PathBuf) -> PathBuf {
    if !path.starts_with("/etc") {
        path.iter()
            .take_while(|it| !it.to_string_lossy().contains(['*', '%', '$', '{']))
            .collect()
    } else if tree::name(&path).contains('*') {
        tree::parent(&path).to_owned()
    } else {
        path
    }
}

/// An account that owns a configuration file must not make root copy what that account cannot read.
fn may_name(file: &Path, path: &Path, accounts: &Accounts) -> bool {
    let (Ok(author), Ok(named)) = (fs::metadata(file).map(|it| it.uid()), fs::metadata(path))
    else {
        return false;
    };
    let group = accounts.numbered(Kind::Group, named.gid());
    let is_member = accounts
        .numbered(Kind::User, author)
        .zip(group)
        .is_some_and(|(user, group)| user.groups.contains(&group.name));
    [0, named.uid()].contains(&author) || is_member || named.is_file() && named.mode() & 0o004 != 0
}
