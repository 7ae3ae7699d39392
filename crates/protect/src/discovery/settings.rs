//! Finds the packages, programs, unit files and configuration files of an application.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use module::Matching;

use super::{STATE_PARENTS, Subject, is_shared, paths_in};
use crate::application::{Application, Places};
use crate::error::{Context as _, Error, Result};
use crate::files::Snapshot;
use crate::packages::Manager;
use crate::tree::real;
use crate::{databases, paths, tree};

const COMMANDS: [&str; 5] = [
    "ExecStartPre",
    "ExecStart",
    "ExecStartPost",
    "ExecReload",
    "ExecStop",
];
const HOUSEKEEPING: [&str; 5] = [
    "/etc/logrotate.d",
    "/etc/tmpfiles.d",
    "/etc/apparmor.d",
    "/etc/apparmor.d/local",
    "/etc/apparmor.d/tunables",
];

/// Paths that may lead to data.
#[derive(Default)]
pub(super) struct Hints {
    /// In command lines, the environment and configuration files.
    pub(super) mentioned: BTreeSet<PathBuf>,
    /// Those of the units.
    pub(super) packages: BTreeSet<String>,
    /// The paths in those packages, and the directories that only related packages have.
    pub(super) packaged: Vec<PathBuf>,
    /// See [`databases::skips_syncs`].
    pub(super) skips_syncs: bool,
}

pub(super) fn add(places: &mut Places, path: impl AsRef<Path>, why: &str) {
    if let Some(path) = real(path.as_ref()).filter(|it| Matching::may_copy(it) && !is_shared(it)) {
        places.entry(path).or_insert_with(|| why.to_owned());
    }
}

pub(super) fn add_named(subject: &Subject<'_>, found: &mut Application) -> Result<()> {
    for path in &subject.request.files {
        let target = path.canonicalize().at("read", path)?;
        if !Matching::may_copy(&target) || is_shared(&target) {
            return Err(Error::new(
                format!(
                    "{} belongs to the server, and is never copied",
                    path.display()
                ),
                "repeat the command with a file of the application",
            ));
        }
        add(&mut found.compared, path, "named with --file");
        add(&mut found.compared, target, "named with --file");
    }
    Ok(())
}

pub(super) fn find(subject: &Subject<'_>, found: &mut Application) -> Result<Hints> {
    add_named(subject, found)?;
    let mut hints = Hints::default();
    for process in &subject.processes {
        let current = process.link("cwd").unwrap_or_default();
        hints.skips_syncs |= databases::skips_syncs(&process.arguments().join(" "));
        for argument in process.arguments() {
            hints.mentioned.extend(paths_in(&argument));
            hints.mentioned.extend(
                Some(paths::resolve(&current, Path::new(&argument)))
                    .filter(|it| it.is_file() || argument.starts_with('/')),
            );
        }
    }
    for word in subject
        .words(&COMMANDS)
        .chain(subject.words(&["Environment"]))
    {
        hints.mentioned.extend(paths_in(&word));
    }
    find_programs(subject, &mut hints, found)?;
    find_configuration(subject, &hints, &mut found.compared);
    follow_references(subject, &mut hints, &mut found.compared)?;
    let count = found.compared.len();
    super::attribution::add(subject, &mut hints, found)?;
    if found.compared.len() > count {
        follow_references(subject, &mut hints, &mut found.compared)?;
    }
    Ok(hints)
}

fn find_programs(subject: &Subject<'_>, hints: &mut Hints, found: &mut Application) -> Result<()> {
    let unit_files = BTreeSet::from_iter(
        subject
            .words(&["FragmentPath", "SourcePath", "DropInPaths"])
            .filter_map(|it| real(Path::new(&it))),
    );
    let running = BTreeSet::from_iter(subject.processes.iter().filter_map(|it| it.link("exe")));
    let named = hints.mentioned.iter().filter(|it| {
        it.is_file()
            && !it.starts_with("/etc")
            && !it.starts_with("/var")
            && !paths::is_expendable(it)
    });
    let named = BTreeSet::from_iter(
        named
            .flat_map(|it| {
                [
                    real(it)
                        .filter(|it| !it.starts_with("/usr/bin") && !it.starts_with("/usr/sbin")),
                    it.canonicalize().ok(),
                ]
            })
            .flatten(),
    );
    // Extensions and modules. The package manager installs ordinary libraries by itself.
    let mapped = subject
        .processes
        .iter()
        .flat_map(|it| it.mapped())
        .map(|it| it.0);
    let plugins = BTreeSet::from_iter(
        mapped.filter(|it| tree::name(it).ends_with(".so") && !tree::name(it).starts_with("lib")),
    );
    let (manager, all) = (
        Manager::detect(),
        &(&unit_files | &running) | &(&named | &plugins),
    );
    let owners = manager.owners(&all)?;
    for path in &all {
        match owners.get(path) {
            Some(packages) => found.matching.packages.extend(packages.first().cloned()),
            None if unit_files.contains(path) => {
                add(&mut found.compared, path, "unit file");
                add(
                    &mut found.compared,
                    path.canonicalize().at("resolve", path)?,
                    "unit file",
                );
            }
            None => add(
                &mut found.compared,
                installation_of(path),
                "program without a package",
            ),
        }
    }
    found.matching.packages.retain(|it| {
        ![
            "bash",
            "coreutils",
            "dash",
            "glibc",
            "libc6",
            "systemd",
            "util-linux",
        ]
        .contains(&it.as_str())
    });
    for package in BTreeSet::from_iter(unit_files.iter().filter_map(|it| owners.get(it)?.first()))
        .into_iter()
        .filter(|it| *it != "systemd")
    {
        hints.packaged.extend(manager.files(package)?);
        hints.packages.insert(package.clone());
    }
    Ok(())
}

/// `/opt/shop` for `/opt/shop/bin/server`.
fn installation_of(program: &Path) -> &Path {
    let is_among_others = program.starts_with("/usr") && !program.starts_with("/usr/local");
    program
        .ancestors()
        .find(|it| is_among_others || is_shared(tree::parent(it)))
        .unwrap_or(program)
}

fn find_configuration(subject: &Subject<'_>, hints: &Hints, places: &mut Places) {
    let (names, etc) = (subject.names(), Path::new("/etc"));
    let is_related = |path: &Path| {
        let top = path
            .strip_prefix(etc)
            .ok()
            .and_then(|it| it.iter().next()?.to_str()?.split('.').next());
        top.is_some_and(|top| top.len() > 2 && names.iter().any(|name| name.contains(top)))
    };
    subject
        .words(&["EnvironmentFiles"])
        .for_each(|it| add(places, it, "EnvironmentFile="));
    subject
        .words(&["ConfigurationDirectory"])
        .for_each(|it| add(places, etc.join(it), "ConfigurationDirectory="));
    for path in hints
        .mentioned
        .iter()
        .filter(|it| it.starts_with(etc) && it.is_file())
    {
        add(
            places,
            if is_related(tree::parent(path)) {
                tree::parent(path)
            } else {
                path
            },
            "named in its command line or environment",
        );
    }
    let by_name = names.iter().flat_map(|it| {
        [
            it.to_string(),
            format!("{it}.conf"),
            format!("default/{it}"),
            format!("sysconfig/{it}"),
        ]
    });
    let by_package = hints.packaged.iter().filter(|it| {
        tree::parent(it) == etc && (is_related(it) || tree::name(it).starts_with("my.cnf"))
    });
    for path in by_name.map(|it| etc.join(it)).chain(by_package.cloned()) {
        // An instance with a directory of its own does not share the settings of the others.
        if !places.keys().any(|it| it.starts_with(&path) && it.is_dir()) {
            add(places, path, "configuration of the service");
        }
    }
}

/// Adds the keys, certificates and included files that the configuration names, and collects its other paths.
fn follow_references(subject: &Subject<'_>, hints: &mut Hints, places: &mut Places) -> Result<()> {
    for top in Vec::from_iter(places.keys().cloned()) {
        // A large program is not searched.
        let files = Snapshot::read(
            &Matching {
                files: [top].into(),
                ..Matching::default()
            },
            &subject.accounts,
        )
        .unwrap_or_default();
        hints
            .mentioned
            .extend(files.mentions().into_iter().map(|it| it.0));
        hints.skips_syncs |= files
            .files
            .values()
            .any(|it| databases::skips_syncs(&String::from_utf8_lossy(&it.bytes())));
        for (path, by) in files.references(&subject.accounts)? {
            add(places, path, &format!("named in {}", by.display()));
        }
    }
    Ok(())
}

/// Adds the rules that rotate, create, clean or give access to the application's files. A package installs its own rules on the standby.
pub(super) fn add_housekeeping(subject: &Subject<'_>, found: &mut Application) -> Result<()> {
    let own = Vec::from_iter(found.replicated.keys().chain(found.local.keys()).cloned());
    let concerns = |path: &PathBuf| {
        let text = fs::read_to_string(path).unwrap_or_default();
        let lines = text.lines().filter(|it| !it.trim_start().starts_with('#'));
        // The fourth field of tmpfiles.d(5) is the owner.
        let mut owners = lines.clone().filter_map(|it| it.split_whitespace().nth(3));
        path.starts_with("/etc/tmpfiles.d")
            && owners.any(|owner| subject.own_users().any(|it| it.name == owner))
            || lines.flat_map(paths_in).any(|it| tree::is_below(&it, &own))
    };
    let files = HOUSEKEEPING
        .iter()
        .flat_map(|it| tree::children(Path::new(it)));
    let files = BTreeSet::from_iter(files.filter(concerns));
    let manifest = Manager::detect().settings()?;
    for path in files.iter().filter(|it| !manifest.is_pristine(it)) {
        add(&mut found.compared, path, "names its files");
    }
    Ok(())
}

/// Adds the links through which the application reaches its directories. Without them the standby would use directories of its own.
pub(super) fn add_links(subject: &Subject<'_>, hints: &Hints, found: &mut Application) {
    let usual = STATE_PARENTS
        .iter()
        .flat_map(|it| tree::children(Path::new(it)));
    let declared =
        Vec::from_iter(subject.words(&["WorkingDirectory", "ReadWritePaths", "EnvironmentFiles"]))
            .join(" ");
    let paths = Vec::from_iter(
        usual.chain(paths_in(&declared)).chain(
            hints
                .mentioned
                .iter()
                .chain(&subject.request.directories)
                .cloned(),
        ),
    );
    let own = Vec::from_iter(
        found
            .replicated
            .keys()
            .chain(found.compared.keys())
            .chain(&found.matching.required)
            .cloned(),
    );
    let mut links = Vec::from_iter(BTreeSet::from_iter(
        paths
            .iter()
            .flat_map(|it| it.ancestors())
            .map(Path::to_owned),
    ));
    let mounts = tree::mounts().unwrap_or_default();
    links.retain(|it| tree::mount_of(it, &mounts).is_some_and(tree::is_local));
    while let Some(link) = links.pop() {
        if let Some(link) =
            real(&link).filter(|it| !tree::is_below(it, &own) && Matching::may_copy(it))
            && let (Ok(next), Ok(target)) = (fs::read_link(&link), link.canonicalize())
            && target.is_dir()
            && tree::parent(&target) != Path::new("/usr")
            && own
                .iter()
                .any(|it| it.starts_with(&target) || target.starts_with(it))
            && found.links.insert(link.clone())
        {
            links.extend(
                paths::resolve(tree::parent(&link), &next)
                    .ancestors()
                    .map(Path::to_owned),
            );
            found.matching.files.insert(link.clone());
            found
                .compared
                .insert(link, format!("a link to {}", target.display()));
        }
    }
}

/// Removes what is replicated or local, and only requires what is too large to compare.
pub(super) fn finish(subject: &Subject<'_>, found: &mut Application) {
    let excluded = BTreeSet::from_iter(found.replicated.keys().chain(found.local.keys()).cloned());
    let all = Vec::from_iter(found.compared.keys().cloned());
    found.compared.retain(|path, _| {
        !tree::is_below(path, &excluded) && !tree::is_below(tree::parent(path), &all)
    });
    let matching = &mut found.matching;
    for path in Vec::from_iter(found.compared.keys().cloned()) {
        matching.files.insert(path.clone());
        let is_program = !path.starts_with("/etc") && !subject.request.files.contains(&path);
        if is_program
            && Snapshot::read(
                &Matching {
                    ignored: excluded.clone(),
                    ..matching.clone()
                },
                &subject.accounts,
            )
            .is_err()
        {
            matching.files.remove(&path);
            found.compared.remove(&path);
            matching.required.insert(path);
        }
    }
    // So that a later `systemctl edit` is noticed.
    let overrides = BTreeSet::from_iter(
        found
            .guarded
            .iter()
            .map(|it| PathBuf::from(format!("/etc/systemd/system/{it}.d"))),
    );
    matching.files.retain(|it| !tree::is_below(it, &overrides));
    matching.files.extend(overrides);
    matching.ignored = found
        .local
        .keys()
        .filter(|it| {
            it.starts_with("/etc")
                || tree::is_below(it, &matching.files)
                || !paths::is_expendable(it)
                || subject.request.local.contains(it)
        })
        .cloned()
        .collect();
}
