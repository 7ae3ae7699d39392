//! Attributes further paths to an application: by the manifests of its packages, and by the files that it was seen to open.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use super::settings::{self, Hints};
use super::{SHARED_USERS, STATE_PARENTS, Subject};
use crate::accounts::Kind;
use crate::application::Application;
use crate::coverage::{is_common_directory, is_of_server, is_outgoing_mail};
use crate::packages::Manager;
use crate::paths::is_transient;
use crate::{Result, tree};

/// An application that opens more unrelated settings scans `/etc`, as a backup program does.
const OPENED_MAX: usize = 20;

pub(super) fn add(subject: &Subject<'_>, hints: &mut Hints, found: &mut Application) -> Result<()> {
    let manager = Manager::detect();
    let served = served_packages(manager, subject, hints)?;
    let own = &hints.packages | &served;
    found.matching.packages.extend(served);
    let (related, mut paths) = (manager.siblings(&own)?, BTreeSet::new());
    for package in &related {
        let files = manager.files(package)?;
        // One with a service of its own is another application.
        if own.contains(package) || !files.iter().any(|it| tree::name(it).ends_with(".service")) {
            paths.extend(
                files
                    .into_iter()
                    .filter(|it| !it.starts_with("/usr") && !is_of_server(it)),
            );
        }
    }
    found.matching.has_logins = subject
        .request
        .has_logins
        .unwrap_or_else(|| authenticates(subject, &paths));
    let is_top = |path: &&PathBuf| {
        STATE_PARENTS
            .iter()
            .chain(&["/etc", "/var/cache"])
            .any(|it| tree::parent(path) == Path::new(it))
            && !is_common_directory(path)
            && path.is_dir()
    };
    let mut directories = manager.owners(&paths.iter().filter(is_top).cloned().collect())?;
    directories.retain(|_, owners| owners.iter().all(|it| related.contains(it)));
    let places = &mut found.compared;
    for (directory, owners) in directories {
        // A directory that has only subdirectories holds hooks for a program that is not installed, or several instances.
        if directory.starts_with("/etc")
            && tree::children(&directory).iter().any(|it| it.is_file())
            && !places
                .keys()
                .any(|it| it.starts_with(&directory) && it.is_dir())
        {
            settings::add(
                places,
                &directory,
                &format!("in the package {}", owners.join(", ")),
            );
        }
        hints.packaged.push(directory);
    }

    let manifest = manager.settings()?;
    let is_local = |path: &&PathBuf| {
        path.starts_with("/etc")
            && !tree::is_below(path, places.keys())
            && !is_of_server(path)
            && !is_transient(path)
            && !is_outgoing_mail(path)
            && path.is_file()
            && !path.is_symlink()
            && !manifest.is_pristine(path)
    };
    let secrets = secrets_of(subject);
    let [edited, opened, secrets] = [&paths, &subject.request.opened, &secrets]
        .map(|it| Vec::from_iter(it.iter().filter(is_local)));
    for path in secrets {
        settings::add(places, path, "private to a group of its account");
    }
    for path in edited {
        settings::add(places, path, "an edited file of its package");
    }
    for path in opened.iter().filter(|_| opened.len() <= OPENED_MAX) {
        settings::add(places, path, "it has read this file");
    }
    Ok(())
}

/// The files directly in `/etc` that it may read only because of a group.
fn secrets_of(subject: &Subject<'_>) -> BTreeSet<PathBuf> {
    let names = subject.own_users().flat_map(|it| &it.groups);
    let groups = BTreeSet::from_iter(
        names.filter_map(|it| Some(subject.accounts.named(Kind::Group, it)?.id)),
    );
    let is_secret = |path: &PathBuf| {
        path.symlink_metadata().is_ok_and(|it| {
            it.mode() & 0o044 == 0o040 && it.gid() != 0 && groups.contains(&it.gid())
        })
    };
    tree::children(Path::new("/etc"))
        .into_iter()
        .filter(is_secret)
        .collect()
}

/// The packages whose program or state the configuration names, as a web server names a web application.
fn served_packages(
    manager: Manager,
    subject: &Subject<'_>,
    hints: &Hints,
) -> Result<BTreeSet<String>> {
    let is_served_state = |path: &Path| {
        let mut shared = subject
            .users
            .iter()
            .filter(|it| SHARED_USERS.contains(&it.name.as_str()));
        path.starts_with("/var/lib")
            && path
                .metadata()
                .is_ok_and(|file| shared.any(|it| it.id == file.uid()))
    };
    let mentioned = hints
        .mentioned
        .iter()
        .filter(|it| (it.starts_with("/usr/share") || is_served_state(it)) && it.is_dir());
    let tops = mentioned.map(|it| PathBuf::from_iter(it.iter().take(4)));
    let mut packages = BTreeSet::new();
    for (directory, mut owners) in manager.owners(&tops.collect())? {
        // Plugins share the directory of their application.
        if owners.len() > 1 {
            owners.retain(|it| {
                it.trim_end_matches("-core").trim_end_matches("-common") == tree::name(&directory)
            });
        }
        packages.extend(owners);
    }
    Ok(packages)
}

/// Whether it has used PAM or the password hashes, or its packages have a PAM service. Databases have one, but seldom use it.
fn authenticates(subject: &Subject<'_>, packaged: &BTreeSet<PathBuf>) -> bool {
    let (opened, pam) = (&subject.request.opened, Path::new("/etc/pam.d"));
    let has_service = |paths: &BTreeSet<PathBuf>| {
        paths
            .iter()
            .any(|it| tree::parent(it) == pam && !is_of_server(it))
    };
    // A start script with `su` reads the hashes too.
    let reads_hashes =
        opened.contains(Path::new("/etc/shadow")) && !opened.iter().any(|it| it.starts_with(pam));
    has_service(opened)
        || (reads_hashes || has_service(packaged))
            && subject
                .processes
                .iter()
                .all(|it| crate::databases::of(it).is_none())
}
