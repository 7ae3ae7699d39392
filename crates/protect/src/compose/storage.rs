//! What each mount and file of the containers needs in order to survive a failover. The plan and the status share these rules.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use module::{Matching, shell_words};

use super::container::{Container, Mount, is_id, items};
use super::record::{Record, by_name};
use super::{Stack, layer, sources};
use crate::coverage::{self, Addition, Coverage};
use crate::discovery::is_shared;
use crate::{Error, Result, paths, processes, tree};

/// Containers read these to use or to monitor their server.
const OF_SERVER: [&str; 8] = [
    "/etc/ssl/certs",
    "/usr/bin",
    "/usr/lib",
    "/usr/libexec",
    "/usr/sbin",
    "/usr/share/ca-certificates",
    "/usr/share/zoneinfo",
    "/var/log",
];
/// Both servers can mount a volume of these types.
const SHARED_TYPES: [&str; 6] = ["ceph", "cifs", "nfs", "nfs4", "smb3", "tmpfs"];
/// `--local` takes a path of a container below this one, so that it never excludes a path of the server.
pub(crate) const IN_CONTAINER: &str = "/in-container";

/// The strongest need of a path counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Need {
    /// Each server has its own.
    Local,
    Copy,
    Replicate,
}

/// The paths of the containers on their server.
#[derive(Default)]
pub(crate) struct Storage {
    /// As the containers name them, each with its reason.
    pub(crate) paths: BTreeMap<PathBuf, (Need, String)>,
    /// What no option can protect, by the path that `--local` accepts for it.
    pub(crate) obstacles: BTreeMap<PathBuf, String>,
}

fn in_container(path: &Path) -> PathBuf {
    Path::new(IN_CONTAINER).join(path.strip_prefix("/").unwrap_or(path))
}

pub(super) fn real(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

fn need_of_bind(mount: &Mount) -> Need {
    let path = real(&mount.source);
    let stays_local = |path: &Path| {
        !Matching::may_copy(path)
            || coverage::is_of_server(path) && !module::Compose::is_in_volume(path)
            || OF_SERVER.iter().any(|top| path.starts_with(top))
    };
    let is_special = !path.is_file() && !path.is_dir();
    if stays_local(&mount.source)
        || stays_local(&path)
        || coverage::is_volatile(&path)
        || is_special
        || is_shared(&path) && !mount.is_writable
    {
        Need::Local
    } else if path.is_file() || path.starts_with("/etc") && !mount.is_writable {
        Need::Copy
    } else {
        Need::Replicate
    }
}

/// Such mounts are often writable only for lack of `:ro`.
fn may_hold_data(path: &Path) -> bool {
    path.is_dir()
        && Matching::may_copy(path)
        && !crate::paths::is_transient(path)
        && ![
            "certs",
            "containers",
            "docker",
            "modules",
            "volumes",
            "zoneinfo",
        ]
        .contains(&tree::name(path))
}

fn beginning(file: &Path, bytes: u64) -> Vec<u8> {
    let mut content = Vec::new();
    let _ = fs::File::open(file).and_then(|it| it.take(bytes).read_to_end(&mut content));
    content
}

impl Storage {
    /// Leaves out what is replicated or local already.
    pub(crate) fn of(record: &Record, containers: &[Container], coverage: &Coverage) -> Storage {
        let local = &coverage.matching.ignored;
        let mut storage = Storage::default();
        for (name, entry) in &record.containers {
            // The name of an anonymous volume changes, so `--local` takes its path in the container.
            let is_declined = |it: &Mount| {
                it.volume.as_deref().is_some_and(is_id) && local.contains(&in_container(&it.target))
            };
            entry
                .mounts
                .iter()
                .filter(|it| !is_declined(it))
                .for_each(|it| storage.add_mount(record, name, it));
        }
        for (name, container) in by_name(containers) {
            for file in sources::files(container) {
                storage.add(
                    &file,
                    Need::Copy,
                    format!("a file of project {}", container.project()),
                );
            }
            if items(&container.json["Config"]["Secrets"]).next().is_some() {
                storage.obstacles.insert(
                    in_container(Path::new("/run/secrets")),
                    format!("{name} has secrets of Podman, which you must create on both servers"),
                );
            }
            if let Some(entry) = record.containers.get(name)
                && let Some(device) = entry.definition.missing_device(container)
            {
                storage.obstacles.insert(
                    in_container(device),
                    format!(
                        "{name} has the device {} from CDI or containers.conf, and Podman does not report how to create it again",
                        device.display()
                    ),
                );
            }
        }
        let is_open =
            |it: &PathBuf| !tree::is_below(it, local) && !tree::is_below(&real(it), local);
        // Data is local only if it was named itself.
        let is_open_data = |it: &PathBuf| {
            !local.contains(it)
                && !local.contains(&real(it))
                && !tree::is_below(&real(it), &coverage.replicated)
        };
        storage.paths.retain(|it, (need, _)| {
            if *need == Need::Replicate {
                is_open_data(it)
            } else {
                is_open(it)
            }
        });
        storage.obstacles.retain(|it, _| is_open(it));
        storage
    }

    fn add(&mut self, path: &Path, need: Need, why: String) {
        if self.paths.get(path).is_none_or(|it| it.0 < need) {
            self.paths.insert(path.to_owned(), (need, why));
        }
    }

    fn add_mount(&mut self, record: &Record, container: &str, mount: &Mount) {
        let mounted = format!("{container} mounts it at {}", mount.target.display());
        let Some((name, volume)) = mount
            .volume
            .as_ref()
            .and_then(|it| record.resources.volumes.get_key_value(it))
        else {
            let need = need_of_bind(mount);
            if need == Need::Copy
                && mount.is_writable
                && beginning(&mount.source, 15) == b"SQLite format 3"
            {
                let why = format!(
                    "{container} mounts the database {} as a single file, and only a directory can be replicated",
                    mount.source.display()
                );
                self.obstacles.insert(mount.source.clone(), why);
            }
            if need == Need::Local && mount.is_writable && may_hold_data(&real(&mount.source)) {
                let why = format!(
                    "{container} may write to {}, which belongs to the server and cannot be replicated",
                    mount.source.display()
                );
                self.obstacles.insert(mount.source.clone(), why);
            }
            return self.add(&mount.source, need, mounted);
        };
        let option = |key| volume.options.get(key).map_or("", String::as_str);
        match option("device") {
            _ if SHARED_TYPES.contains(&option("type")) => {}
            "" if volume.driver == "local" => self.add(&volume.directory, Need::Replicate, mounted),
            device if option("o").contains("bind") => {
                self.add(Path::new(device), Need::Replicate, mounted)
            }
            _ => {
                _ = self.obstacles.insert(
                    in_container(&mount.target),
                    format!(
                        "the volume {name} is on a device or has a plugin, and cannot be replicated"
                    ),
                )
            }
        }
    }
}

/// The directories with data in the layers of the running containers, each with a sentence.
pub(crate) fn layer_data(
    stack: &Stack,
    record: &Record,
    containers: &[Container],
) -> Result<Vec<(PathBuf, String)>> {
    let (coverage, mut found) = (&stack.coverage, Vec::new());
    let local = coverage
        .matching
        .ignored
        .iter()
        .flat_map(|it| it.strip_prefix(IN_CONTAINER));
    let local = BTreeSet::from_iter(local.map(|it| Path::new("/").join(it)));
    for (name, container) in by_name(containers) {
        let injected = record
            .containers
            .get(name)
            .and_then(|it| it.injected.as_deref());
        let is_running = || {
            container
                .process()
                .is_some_and(|it| Path::new(&format!("/proc/{it}/root")).exists())
        };
        match layer::data(
            stack.client(),
            container,
            injected.unwrap_or_default(),
            &local,
        ) {
            Ok(places) => found.extend(places.into_iter().map(|it| {
                (
                    in_container(&it),
                    format!(
                        "{name} keeps {} in its own layer, not in a volume",
                        it.display()
                    ),
                )
            })),
            Err(error) if is_running() => return Err(error),
            Err(_) => {}
        }
    }
    Ok(found)
}

/// The single files that a container has `written` or has open for that, each with a sentence. They are only copied, a minute after their
/// last change.
pub(crate) fn changed_files(
    storage: &Storage,
    containers: &[Container],
    written: &BTreeSet<PathBuf>,
) -> Vec<(PathBuf, String)> {
    let (processes, mut found) = (LazyCell::new(processes::all), Vec::new());
    for container in containers.iter().filter(|container| container.is_active()) {
        for Mount {
            source,
            is_writable,
            ..
        } in container.mounts()
        {
            let is_open = || {
                let mut own = processes
                    .iter()
                    .filter(|process| process.control_groups().contains(container.id()));
                own.any(|process| process.can_write_to(&source))
            };
            if is_writable
                && matches!(storage.paths.get(&source), Some((Need::Copy, _)))
                && !storage.obstacles.contains_key(&source)
                && !paths::is_expendable(&source)
                && (written.contains(&real(&source)) || is_open())
            {
                let why = format!(
                    "{} writes to {}, which it mounts as a single file, and only a directory can be replicated",
                    container.name(),
                    source.display()
                );
                found.push((source, why));
            }
        }
    }
    found
}

/// A sentence for each of the `others` that shares a network with the `own` containers. One of another module counts also while it is
/// stopped, because it then runs on the other server.
pub(crate) fn neighbours<'a>(
    root: &Path,
    stack: &Stack,
    own: &[Container],
    others: &'a [Container],
) -> Vec<(String, &'a Container)> {
    let networks = BTreeSet::from_iter(own.iter().flat_map(|it| it.networks().into_keys()));
    let guarded = Vec::from_iter(super::guard::blocked(root, stack.settings.engine));
    let risk = |other: &'a Container| {
        let mut shared = other.networks().into_keys();
        let network = shared.find(|name| networks.contains(name))?;
        let but = match guarded
            .iter()
            .find(|(project, _)| project == other.project())
        {
            Some((_, module)) => {
                format!("belongs to module {module}, which may run on another server")
            }
            None if other.is_active() => "would not follow a failover".to_owned(),
            None => return None,
        };
        let name = other.name();
        let why = format!("the container {name} is in the network {network} too, but {but}");
        Some((why, other))
    };
    others
        .iter()
        .filter(|other| !other.is_one_off())
        .filter_map(risk)
        .collect()
}

/// The `replicated` anonymous volumes that no container mounts any more, as after `compose down` and `up`.
fn abandoned<'a>(record: &Record, replicated: &'a [PathBuf]) -> impl Iterator<Item = &'a PathBuf> {
    let mounts = record.containers.values().flat_map(|entry| &entry.mounts);
    let used = BTreeSet::from_iter(mounts.map(|mount| real(&mount.source)));
    replicated.iter().filter(move |path| {
        module::Compose::is_in_volume(path)
            && is_id(tree::name(tree::parent(path)))
            && !used.iter().any(|source| source.starts_with(path))
    })
}

/// What a failover would lose, with the command for the most important part of it.
pub(super) fn unprotected(
    stack: &Stack,
    record: &Record,
    containers: &[Container],
    written: &BTreeSet<PathBuf>,
) -> Result<Option<Error>> {
    let (module, matching) = (&stack.module, &stack.coverage.matching);
    let storage = Storage::of(record, containers, &stack.coverage);
    let changed = changed_files(&storage, containers, written);
    let (mut reasons, mut additions) = (Vec::new(), Vec::new());
    for (path, (need, why)) in storage.paths {
        let path = real(&path);
        // Many images declare a volume that they never use.
        let is_unused = is_id(tree::name(tree::parent(&path))) && !tree::has_files(&path);
        if need == Need::Replicate && !is_unused
            || need == Need::Copy && !tree::is_below(&path, &matching.files)
        {
            reasons.push(format!("{} is only on this server ({why})", path.display()));
            additions.push(Addition {
                path,
                is_data: need == Need::Replicate,
            });
        }
    }
    let restarts = additions.iter().any(|addition| addition.is_data);
    let mut options = Vec::from_iter(Addition::outermost(additions).iter().map(Addition::option));
    let abandoned = abandoned(record, &stack.coverage.replicated).filter(|_| restarts);
    options.extend(abandoned.map(|path| shell_words(&["--drop", &path.to_string_lossy()])));
    let mut remark = "or with --local, if a failover may lose it";
    let (paths, further): (Vec<_>, Vec<_>) = storage
        .obstacles
        .into_iter()
        .chain(changed)
        .chain(layer_data(stack, record, containers)?)
        .unzip();
    if options.is_empty() {
        options.extend(
            paths
                .iter()
                .map(|it| shell_words(&["--local", &it.to_string_lossy()])),
        );
        remark = "only if a failover may lose it; otherwise move it into an ordinary volume";
    }
    reasons.extend(further);
    Ok((!reasons.is_empty()).then(|| {
        Error::new(
            reasons.join("; "),
            format!(
                "skcli module add {module} {}    # {remark}",
                options.join(" ")
            ),
        )
    }))
}

/// The mirror would wait for one of the `others` that can write to these directories. One that reads them would keep the mount of a past role.
pub(crate) fn require_unshared(
    client: super::Client,
    others: &[Container],
    directories: &[PathBuf],
) -> Result<()> {
    let reaches = |it: &Mount| {
        let source = real(&it.source);
        let is_above = source != Path::new("/")
            && !it.is_propagated
            && directories.iter().any(|it| it.starts_with(&source));
        tree::is_below(&source, directories) || it.is_writable && is_above
    };
    for other in others.iter().filter(|it| it.is_active()) {
        if let Some(mount) = other.mounts().into_iter().find(reaches) {
            let why = format!(
                "the container {} mounts {}, and would bypass the mirror",
                other.name(),
                mount.source.display()
            );
            return Err(Error::new(
                why,
                client.hint(&["stop", other.name()])
                    + "    # or name its project with a further --compose",
            ));
        }
    }
    Ok(())
}

/// Compose changes no label when a project moves, and the standby has followed only the removal of its files.
pub(super) fn moved_project(stack: &Stack, containers: &[Container]) -> Option<Error> {
    let file = |it: &Container| {
        paths::resolve(
            it.directory(),
            Path::new(
                it.label("project.config_files")
                    .split(',')
                    .next()
                    .unwrap_or_default(),
            ),
        )
    };
    let gone = containers
        .iter()
        .filter(|it| it.is_active())
        .map(file)
        .find(|it| stack.coverage.matching.files.contains(it) && !it.exists())?;
    let next = stack
        .client()
        .hint(&["compose", "up", "-d", "--force-recreate"])
        + "    # where that file is now";
    Some(Error::new(
        format!("the Compose file {} was moved or removed", gone.display()),
        next,
    ))
}
