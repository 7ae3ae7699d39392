//! Adds the containers of Compose projects to an application.

use std::collections::BTreeSet;
use std::path::Path;

use module::{Compose, Engine, shell_words};

use super::{Discover, is_shared, settings};
use crate::application::Application;
use crate::compose::container::Container;
use crate::compose::observation::{ListProjects, partition};
use crate::compose::record::Record;
use crate::compose::standby::Needs;
use crate::compose::storage::{self, Need, Storage};
use crate::compose::{Stack, guard, jobs, sidecar};
use crate::coverage::{Coverage, is_volatile};
use crate::paths::is_clutter;
use crate::processes::Process;
use crate::systemd::{Systemd, Unit};
use crate::{Error, Result, tree};

/// The other entries of a project's directory, such as build contexts, follow within these limits.
const SOURCE_ENTRIES_MAX: usize = 32;
const SOURCE_BYTES_MAX: u64 = 2 << 20;
/// What each file counts for at least.
const FILE_BYTES_MIN: u64 = 4096;
const ONE_ENGINE: &str = "the projects of one module need the same engine";

pub(super) struct Containers {
    stack: Stack,
    own: Vec<Container>,
    others: Vec<Container>,
    record: Record,
    storage: Storage,
    /// The module has some of these projects already, and replicates their record.
    is_extended: bool,
}

fn engine_of(root: &Path, names: &BTreeSet<String>) -> Result<Engine> {
    let running = ListProjects.run(root)?;
    let mut guarded = Engine::ALL
        .into_iter()
        .flat_map(|it| guard::blocked(root, it));
    if let Some((project, module)) = guarded.find(|it| names.contains(&it.0)) {
        return Err(Error::new(
            format!("the project {project} already belongs to module {module}"),
            format!("skcli unprotect {module} --dry-run"),
        ));
    }
    let runs_all = |engine: &Engine| {
        names.iter().all(|name| {
            running
                .iter()
                .any(|it| (&it.name, it.engine) == (name, *engine))
        })
    };
    Engine::ALL.into_iter().find(runs_all).ok_or_else(|| {
        let why = match names.iter().find(|name| running.iter().all(|it| it.name != **name)) {
            Some(name) => format!("no Compose project {name:?} runs in the Docker or Podman of root; rootless engines and the snap of Docker are not supported"),
            None => ONE_ENGINE.to_owned(),
        };
        Error::new(why, "skcli protect    # lists the projects that run here")
    })
}

impl Containers {
    /// Adds their paths to `request`, as if the operator had named them.
    pub(super) fn find(root: &Path, request: &mut Discover) -> Result<Option<Containers>> {
        if request.projects.is_empty() {
            return Ok(None);
        }
        let engine = engine_of(root, &request.projects)?;
        let mut settings = request.extended.clone().unwrap_or(Compose {
            engine,
            projects: BTreeSet::new(),
            directory: Path::new(Compose::RECORDS).join(&request.module),
        });
        if settings.engine != engine {
            return Err(Error::new(
                ONE_ENGINE,
                "skcli protect    # for a module of their own",
            ));
        }
        settings.projects.extend(request.projects.clone());
        let mut stack = Stack {
            module: request.module.clone(),
            settings,
            coverage: Coverage {
                replicated: request.replicated.clone(),
                ..Coverage::default()
            },
            addresses: Vec::new(),
        };
        stack
            .coverage
            .matching
            .ignored
            .extend(request.local.clone());
        request
            .local
            .retain(|it| !it.starts_with(storage::IN_CONTAINER));
        let (own, others) = partition(&stack)?;
        stack.client().require_safe_version()?;
        let record = Record::first(&stack, &own)?;
        sidecar::require_owners(
            stack.client(),
            &record,
            (&own, &others),
            "repeat the command with a further --compose for its project, or move it into this project",
        )?;
        let mut storage = Storage::of(&record, &own, &stack.coverage);
        let paths = |need| {
            storage
                .paths
                .iter()
                .filter(move |it| it.1.0 == need)
                .map(|it| it.0.clone())
        };
        request.directories.extend(paths(Need::Replicate));
        request
            .of_containers
            .extend(paths(Need::Replicate).flat_map(|it| it.canonicalize()));
        request.files.extend(paths(Need::Copy));
        storage
            .obstacles
            .retain(|it, _| !tree::is_below(it, &request.directories));
        let shared = storage
            .paths
            .iter()
            .find(|it| it.1.0 == Need::Replicate && super::data::is_needed_on_standby(it.0));
        let shared = shared.map(|(path, (_, why))| {
            (
                path.clone(),
                format!(
                    "{} belongs to the server, and cannot be replicated ({why})",
                    path.display()
                ),
            )
        });
        if let Some((path, why)) = storage.obstacles.pop_first().or(shared) {
            let local = shell_words(&["--local", &path.to_string_lossy()]);
            return Err(Error::new(
                why,
                format!(
                    "change that in the Compose file; or, if a failover may lose it, repeat the command with {local}"
                ),
            ));
        }
        let found = Containers {
            stack,
            own,
            others,
            record,
            storage,
            is_extended: request.extended.is_some(),
        };
        found.require_no_unit(root)?;
        Ok(Some(found))
    }

    pub(super) fn contain(&self, process: &Process) -> bool {
        let groups = process.control_groups();
        self.own.iter().any(|it| groups.contains(it.id()))
    }

    /// The names by which the watcher knows them.
    pub(super) fn owners(&self) -> impl Iterator<Item = String> {
        self.own
            .iter()
            .map(|container| crate::connections::of_container(container.id()))
    }

    /// The TCP ports that they publish.
    pub(super) fn ports(&self) -> Vec<u16> {
        let all = self.own.iter().flat_map(Container::ports);
        all.filter_map(|(address, is_tcp)| is_tcp.then_some(address.port()))
            .collect()
    }

    fn directories(&self) -> BTreeSet<&Path> {
        self.own
            .iter()
            .map(Container::directory)
            .filter(|it| it.is_dir() && !is_volatile(it))
            .collect()
    }

    /// Such a unit would start the containers on a standby.
    fn require_no_unit(&self, root: &Path) -> Result<()> {
        let (directories, projects) = (self.directories(), &self.stack.settings.projects);
        let starts_them = |unit: &&Unit| {
            let words = unit.list(&["ExecStart", "WorkingDirectory"]);
            let is_theirs = |it: &String| {
                projects.contains(it)
                    || directories
                        .iter()
                        .any(|top| [Path::new(it), tree::parent(Path::new(it))].contains(top))
            };
            words.iter().any(|it| it.ends_with("compose"))
                && words.iter().any(|it| it == "up" || it == "start")
                && words.iter().any(is_theirs)
        };
        // A pattern matches only units that are active.
        let local = tree::children(&root.join("etc/systemd/system"));
        let names = local
            .iter()
            .map(|it| tree::name(it))
            .filter(|it| module::unit_name(it).as_deref() == Some(it));
        for unit in Systemd::of(root)
            .show(&Vec::from_iter(names.chain(["*.service"])))?
            .iter()
            .filter(starts_them)
        {
            let next = match unit.number("MainPID") {
                0 if !unit.is_enabled() => continue,
                0 => {
                    shell_words(&["systemctl", "disable", unit.id()])
                        + "    # the containers keep running"
                }
                _ => {
                    shell_words(&["systemctl", "disable", "--now", unit.id()])
                        + "    # then start the project with `up -d`"
                }
            };
            return Err(Error::new(
                format!(
                    "{} starts the containers, and would do so on a standby too",
                    unit.id()
                ),
                next,
            ));
        }
        Ok(())
    }

    /// Call it before the search for data.
    pub(super) fn add_record(&self, hints: &mut settings::Hints, found: &mut Application) {
        let directory = &self.stack.settings.directory;
        if !self.is_extended {
            let why = "the definitions of the containers".to_owned();
            found.replicated.insert(directory.clone(), why);
            found.sizes.insert(directory.clone(), 0);
        }
        if found.units.is_empty() {
            // The other paths in a Compose file are those of its containers.
            hints.mentioned.clear();
        }
    }

    /// Call it after that search.
    pub(super) fn add_paths(&self, hints: &mut settings::Hints, found: &mut Application) {
        hints.mentioned.extend(self.storage.paths.keys().cloned());
        for (path, (need, why)) in &self.storage.paths {
            let real = path.canonicalize().unwrap_or_else(|_| path.clone());
            match need {
                Need::Replicate => {
                    _ = found
                        .replicated
                        .entry(real)
                        .and_modify(|it| it.clone_from(why))
                }
                Need::Copy => {
                    _ = found
                        .compared
                        .entry(real)
                        .and_modify(|it| it.clone_from(why))
                }
                Need::Local => {}
            }
        }
        let mut budget = SOURCE_BYTES_MAX;
        for directory in self
            .directories()
            .into_iter()
            .filter_map(|it| it.canonicalize().ok())
        {
            if !tree::is_below(
                &directory,
                found.replicated.keys().chain(found.local.keys()),
            ) {
                found
                    .matching
                    .files
                    .extend(Compose::IMPLICIT_FILES.map(|it| directory.join(it)));
            }
            for child in tree::children(&directory)
                .iter()
                .filter(|_| !is_shared(&directory))
                .take(SOURCE_ENTRIES_MAX)
            {
                if let Some(bytes) = size_of_source(child, found, budget).filter(|it| *it > 0) {
                    budget -= bytes;
                    settings::add(&mut found.compared, child, "beside its Compose file");
                }
            }
        }
    }

    /// Call it last.
    pub(super) fn finish(
        self,
        root: &Path,
        processes: &[Process],
        found: &mut Application,
    ) -> Result<()> {
        storage::require_unshared(
            self.stack.client(),
            &self.others,
            &Vec::from_iter(found.replicated.keys().cloned()),
        )?;
        // The status of such a module compares no owners, so those of the units' data become accounts of `<match>`.
        found.owners.retain(|_| !found.units.is_empty());
        let users = found
            .owners
            .iter()
            .filter(|it| it.0 == crate::accounts::Kind::User);
        found.matching.accounts.extend(users.map(|it| it.1.clone()));
        found
            .matching
            .ignored
            .extend(self.stack.coverage.matching.ignored.clone());
        let local = self.storage.paths.iter().filter(|it| it.1.0 == Need::Local);
        let local =
            Vec::from_iter(local.filter(|it| !tree::is_below(it.0, found.replicated.keys())));
        found.local.extend(local.into_iter().map(|it| {
            (
                it.0.clone(),
                "mounted, but temporary or a part of the server".to_owned(),
            )
        }));
        let active = || self.own.iter().filter(|it| it.is_active());
        found.listeners.extend(active().flat_map(Container::ports));
        // Those in the network of the server.
        found
            .listeners
            .extend(crate::processes::listeners(processes));
        for (_, why) in storage::changed_files(&self.storage, &self.own, &BTreeSet::new()) {
            found.risks.push(why + "; mount its directory instead");
        }
        for (path, why) in storage::layer_data(&self.stack, &self.record, &self.own)? {
            found.risks.push(format!(
                "{why}, so a failover loses it; to accept that, add {}",
                shell_words(&["--local", &path.to_string_lossy()])
            ));
        }
        found.risks.extend(
            storage::neighbours(root, &self.stack, &self.own, &self.others)
                .into_iter()
                .map(|(why, other)| match other.is_of_compose() {
                    true => why + "; name its project with a further --compose",
                    false => why + "; move it into a Compose file of the module",
                }),
        );
        let coverage = Coverage {
            replicated: found.replicated.keys().cloned().collect(),
            matching: module::Matching {
                ignored: found
                    .matching
                    .ignored
                    .iter()
                    .chain(found.replicated.keys())
                    .cloned()
                    .collect(),
                ..found.matching.clone()
            },
        };
        let mut left = jobs::left_behind(root, &self.own, &coverage)?;
        left.retain(|job| !found.guarded.contains(&job.name));
        let finding = jobs::finding(&self.stack.module, &left);
        found.risks.extend(
            finding.map(|finding| format!("{}; afterwards, run: {}", finding.why, finding.next)),
        );
        found.risks.extend(
            (crate::selinux::is_enforcing() && self.own.iter().any(Container::has_private_label))
                .then(|| {
                    "SELinux then lets any container use a directory with `:Z`, if it mounts it"
                        .to_owned()
                }),
        );
        let unchecked = Vec::from_iter(
            active()
                .filter(|it| it.health().is_empty())
                .map(Container::name),
        );
        found.risks.extend((!unchecked.is_empty()).then(|| {
            format!(
                "a hang goes unnoticed in these containers, which have no health check: {}",
                unchecked.join(", ")
            )
        }));
        found.needs = Needs::of(&self.stack, &self.record, &self.own)?;
        // The standby does not have those files yet. The status checks them later.
        found.needs.owners.clear();
        found.compose = Some(self.stack.settings);
        Ok(())
    }
}

/// `None` if `top` exceeds the `budget`, or has data in it.
fn size_of_source(top: &Path, found: &Application, budget: u64) -> Option<u64> {
    if found.replicated.keys().any(|it| it.starts_with(top))
        || crate::paths::is_expendable(Path::new(tree::name(top)))
        || tree::name(top).contains("backup")
    {
        return None;
    }
    let mut bytes = 0;
    let walked = tree::walk(top, is_clutter, |_, metadata| {
        bytes += metadata.len().max(FILE_BYTES_MIN);
        if bytes > budget {
            Err(Error::new("too large", ""))
        } else {
            Ok(())
        }
    });
    walked.ok().map(|()| bytes)
}
