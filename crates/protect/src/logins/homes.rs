//! The files of people who have not used the application since it is watched.

use std::path::Path;

use super::ReadLogins;
use crate::coverage::{Addition, Coverage};
use crate::{Result, paths, tree};

/// What would protect the visible files in the homes of all people with a password, except administrators.
pub(crate) fn unprotected_homes(root: &Path, coverage: &Coverage) -> Result<Vec<Addition>> {
    let (logins, mounts) = (ReadLogins.run(root)?, tree::mounts()?);
    let people = logins.people.iter().filter(|(name, it)| {
        it.has_home && it.login.hash.contains('$') && !logins.is_administrator(name)
    });
    let homes = people
        .map(|it| Path::new(&it.1.login.home))
        .filter(|it| it.starts_with("/home"));
    let entries = homes.flat_map(tree::children).filter(|it| {
        it.to_str().is_some()
            && !tree::name(it).starts_with('.')
            && coverage.is_open(it)
            && paths::is_on_local_disk(it, &mounts)
            && !it.is_symlink()
    });
    Ok(Addition::outermost(entries.filter_map(|it| {
        coverage.addition(if it.is_dir() { &it } else { tree::parent(&it) })
    })))
}
