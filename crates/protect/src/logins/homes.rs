//! The files of people who have not used the application since it is watched.

use std::path::Path;

use super::{Logins, ReadLogins};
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

/// The people who need a home on the standby although the module has no logins.
pub(crate) fn looked_up(root: &Path, coverage: &Coverage) -> Result<Vec<String>> {
    let Coverage {
        replicated,
        matching,
    } = coverage;
    let mut paths = matching.files.iter().chain(replicated);
    match !matching.has_logins && paths.any(|path| path.starts_with("/home")) {
        true => Ok(served(&ReadLogins.run(root)?, coverage)),
        false => Ok(Vec::new()),
    }
}

/// An application that has files in the home of a person who neither runs it nor administers the server finds such homes by name, as for
/// mail or web pages. It may then be asked for any other.
fn served(logins: &Logins, coverage: &Coverage) -> Vec<String> {
    let Coverage {
        replicated,
        matching,
    } = coverage;
    let people = Vec::from_iter(logins.people.iter().filter(|(name, person)| {
        person.login.home.starts_with("/home/")
            && !matching.accounts.contains(*name)
            && !logins.is_administrator(name)
    }));
    let is_used = |home: &Path| {
        let mut paths = matching.files.iter().chain(replicated);
        paths.any(|path| path.starts_with(home) || home.starts_with(path))
    };
    match people
        .iter()
        .any(|(_, person)| is_used(person.login.home.as_ref()))
    {
        true => people.into_iter().map(|(name, _)| name.clone()).collect(),
        false => Vec::new(),
    }
}

#[test]
fn an_application_that_uses_the_home_of_one_person_needs_those_of_all() {
    let users = String::from_iter(
        ["ann", "bob", "shop"]
            .iter()
            .zip(1000..)
            .map(|(name, id)| format!("{name}:x:{id}:100::/home/{name}:/bin/sh\n")),
    );
    let shadow =
        String::from_iter(["ann", "bob", "shop"].map(|name| format!("{name}:!:1:0:9:7:::\n")));
    let logins = Logins::parse(&users, "users:x:100:\n", &shadow);
    for (path, expected) in [
        ("/home/ann/Maildir", "ann bob"),
        ("/home", "ann bob"),
        ("/home/shop/data", ""),
    ] {
        let mut coverage = Coverage::default();
        coverage.replicated.push(path.into());
        coverage.matching.accounts.insert("shop".to_owned());
        assert_eq!(served(&logins, &coverage).join(" "), expected, "{path}");
    }
}
