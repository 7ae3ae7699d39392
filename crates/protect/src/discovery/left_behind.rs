//! The services, containers and cron jobs that work with an application, but would not follow its failover. The plan of `protect` lists them, and so
//! does each survey.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use module::{Engine, Matching, shell_words};

use super::units::NEEDS;
use super::{SHARED_USERS, paths_in};
use crate::accounts::{Accounts, Resident};
use crate::compose::container::Container;
use crate::compose::engine::Client;
use crate::connections::{self, Partners};
use crate::packages::Manager;
use crate::systemd::{Systemd, Unit, is_among};
use crate::{Result, compose, guard, processes, tree};

const CRON_DIRECTORIES: [&str; 6] = [
    "/etc/cron.d",
    "/etc/cron.hourly",
    "/etc/cron.daily",
    "/etc/cron.weekly",
    "/var/spool/cron",
    "/var/spool/cron/crontabs",
];

/// A service outside the module that works with the application.
pub(crate) struct Service {
    pub(crate) name: String,
    kind: Kind,
    /// How they work together.
    why: String,
    /// The other module that has it.
    pub(crate) module: Option<String>,
}

#[derive(Clone, Copy)]
enum Kind {
    Unit,
    Project,
    /// One outside Compose, which no module can have.
    Container,
}

impl Service {
    /// How `skcli protect` would include it, if it can.
    pub(crate) fn argument(&self) -> Option<String> {
        match (self.kind, &self.module) {
            (Kind::Unit, None) => Some(format!("{} among the units", shell_words(&[&self.name]))),
            (Kind::Project, None) => Some(shell_words(&["--compose", &self.name])),
            (Kind::Container, _) | (_, Some(_)) => None,
        }
    }

    pub(crate) fn sentence(&self) -> String {
        let Service { name, why, .. } = self;
        let unit = match self.kind {
            Kind::Unit => name.clone(),
            Kind::Project => format!("the project {name}"),
            Kind::Container => format!("the container {name}"),
        };
        match &self.module {
            Some(module) => format!(
                "{why}, but {unit} belongs to module {module}, which may run on another server"
            ),
            None => format!("{why}, but {unit} would not follow a failover"),
        }
    }

    /// For the plan of `protect`.
    pub(crate) fn risk(&self) -> String {
        let advice = match (self.kind, &self.module) {
            (_, Some(_)) => "let the client connect to the virtual IP",
            (Kind::Container, None) => "run it with Compose, or use --whole-server",
            (Kind::Unit | Kind::Project, None) => "name it too if it is part of the application",
        };
        format!("{}; {advice}", self.sentence())
    }
}

/// The `partners` that are still in use, apart from `units`, which may include containers.
/// The job of a timer is none, because it runs on each server by itself. So does a helper of its runtime.
pub(crate) fn connected(
    root: &Path,
    units: &[String],
    matching: &Matching,
    partners: &Partners,
) -> Result<Vec<Service>> {
    let (mut names, others): (Vec<_>, Vec<_>) =
        partners.keys().partition(|name| connections::is_unit(name));
    names.retain(|name| !is_among(name, units));
    let (blocked, mut found) = (guard::blocked(root), Vec::new());
    let engines = Engine::ALL.into_iter();
    for engine in engines.filter(|engine| !others.is_empty() && Client(*engine).is_running()) {
        let guarded = compose::guard::blocked(root, engine);
        let mut all = Client(engine).containers(None)?;
        all.retain(|container| !units.contains(&connections::of_container(container.id())));
        found.extend(
            all.iter()
                .filter_map(|container| of_container(container, partners, &guarded)),
        );
    }
    let mut others = Systemd::of(root).show(&names)?;
    if !others.is_empty() {
        let own = Vec::from_iter(units.iter().filter(|name| connections::is_unit(name)));
        let (own, processes) = (Systemd::of(root).show(&own)?, processes::all());
        others.retain(|other| !is_runtime_helper(other, &own, matching, &processes));
    }
    for other in others {
        let module = blocked
            .iter()
            .find(|(_, units)| is_among(other.id(), units));
        let is_used = module.is_some() || other.is_active() || other.is_enabled();
        if let Some(why) = partners.get(other.id())
            && is_used
            && other.get("Type") != "oneshot"
            && other.get("Transient") != "yes"
        {
            found.push(Service {
                name: other.id().to_owned(),
                kind: Kind::Unit,
                why: why.clone(),
                module: module.map(|(module, _)| module.clone()),
            });
        }
    }
    Ok(found)
}

/// `container`, if it is a partner that is still in use. `guarded` are the projects of modules, which may be stopped here.
fn of_container(
    container: &Container,
    partners: &Partners,
    guarded: &[(String, String)],
) -> Option<Service> {
    let ports = container.ports().into_iter();
    let mut names = ports
        .map(|(bound, _)| connections::of_port(bound.port()))
        .chain([connections::of_container(container.id())]);
    let why = names.find_map(|name| partners.get(&name))?.clone();
    let module = guarded
        .iter()
        .find(|(project, _)| project == container.project());
    let (kind, name) = match container.is_of_compose() {
        true => (Kind::Project, container.project()),
        false => (Kind::Container, container.name()),
    };
    (module.is_some() || container.is_active()).then(|| Service {
        name: name.to_owned(),
        kind,
        why,
        module: module.map(|(_, module)| module.clone()),
    })
}

/// The running services outside all modules that `units` depend on in systemd, or the reverse. With `counts_order`, `After=` is a
/// dependency too. That suits a plan but no alert, because mail and monitoring services are ordered after every database.
pub(crate) fn declared(
    root: &Path,
    units: &[String],
    matching: &Matching,
    counts_order: bool,
) -> Result<Vec<Service>> {
    let systemd = Systemd::of(root);
    let own = systemd.show(units)?;
    let needs = |unit: &Unit, other: &Unit| {
        let mut needed = unit.list(&NEEDS[..3]);
        needed.extend(unit.list(&["After"]).into_iter().filter(|_| counts_order));
        other
            .list(&["Names", "PartOf"])
            .iter()
            .any(|it| it.ends_with(".service") && needed.contains(it))
    };
    let processes = processes::all();
    let mut others = super::running::services(&systemd, &processes)?;
    others.retain(|other| {
        own.iter().all(|it| it.id() != other.id())
            && (counts_order || !guard::drop_in(root, other.id()).exists())
    });
    let risk = |other: &Unit| {
        let pair = own
            .iter()
            .flat_map(|it| [(it, other), (other, it)])
            .find(|(a, b)| needs(a, b))?;
        let is_pulled_in = pair.0.list(&NEEDS[..3]).iter().any(|it| *it == other.id());
        if is_pulled_in && is_runtime_helper(other, &own, matching, &processes) {
            return None;
        }
        let required = pair.0.list(&NEEDS[..3]);
        let is_required = pair
            .1
            .list(&["Names", "PartOf"])
            .iter()
            .any(|name| required.contains(name));
        let (first, second) = (pair.0.id(), pair.1.id());
        Some(Service {
            name: other.id().to_owned(),
            kind: Kind::Unit,
            why: match is_required {
                true => format!("{first} depends on {second}"),
                false => format!("{first} may use {second}, because it starts after it"),
            },
            module: None,
        })
    };
    Ok(others.iter().filter_map(risk).collect())
}

/// The running services outside `units` that work with the `replicated` directories: they name one, write there, or run as one of `residents`.
pub(crate) fn sharing(
    root: &Path,
    units: &[String],
    processes: &[processes::Process],
    replicated: &[PathBuf],
    residents: &[Resident<'_>],
) -> Result<Vec<String>> {
    if replicated.is_empty() || root != Path::new("/") {
        return Ok(Vec::new());
    }
    let shares = |unit: &Unit| {
        let command = unit
            .list(&["ExecStart", "WorkingDirectory", "ReadWritePaths"])
            .join(" ");
        let own = processes.iter().filter(|process| process.unit == unit.id());
        let written = own
            .flat_map(processes::Process::written)
            .map(|(file, _)| file);
        residents.iter().any(|user| user.name == unit.get("User"))
            || paths_in(&command)
                .chain(written)
                .any(|path| tree::is_below(&path, replicated))
    };
    let mut others = super::running::services(&Systemd::of(root), processes)?;
    others.retain(|other| {
        !is_among(other.id(), units)
            && !guard::drop_in(root, other.id()).exists()
            && other.get("Type") != "oneshot"
            && shares(other)
    });
    Ok(others.iter().map(|other| other.id().to_owned()).collect())
}

/// A sentence for each part of the application that still connects to another one at an address of its server. A unit may have got that
/// address from its host name, so it counts only while `is_named` finds the address in its settings.
pub(crate) fn fixed_addresses(partners: &Partners, is_named: impl Fn(&str) -> bool) -> Vec<String> {
    let groups = LazyCell::new(|| {
        String::from_iter(
            processes::all()
                .iter()
                .map(processes::Process::control_groups),
        )
    });
    let sentence = |(name, why): (&String, &String)| {
        let (address, client) = connections::fixed_address(name)?;
        let (counts, advice) = match connections::container_id(client) {
            Some(id) => (
                groups.contains(id),
                "use the name of its service or the virtual IP, and create the container again",
            ),
            None => (
                is_named(address),
                "use 127.0.0.1 or the virtual IP in its settings",
            ),
        };
        counts.then(|| format!("{why}, which a failover does not move; {advice}"))
    };
    partners.iter().filter_map(sentence).collect()
}

/// Each service once. A connection is the better evidence.
pub(crate) fn merged(mut connected: Vec<Service>, declared: Vec<Service>) -> Vec<Service> {
    connected.extend(declared);
    connected.sort_by(|one, other| one.name.cmp(&other.name));
    connected.dedup_by(|later, earlier| later.name == earlier.name);
    connected
}

/// The files with jobs of cron, without the leftovers of editors and updates.
pub(crate) fn cron_files() -> impl Iterator<Item = PathBuf> {
    let files = CRON_DIRECTORIES
        .iter()
        .flat_map(|directory| tree::children(Path::new(directory)));
    files.chain(["/etc/crontab".into()]).filter(|file| {
        let name = tree::name(file);
        !name.ends_with('~') && !name.contains(".dpkg-") && !name.contains(".rpm")
    })
}

/// Whether `unit` has neither settings nor data, and comes with a runtime of the `own` units, which the standby must have. Each server then runs its own, which
/// package scripts may need on the standby too.
fn is_runtime_helper(
    unit: &Unit,
    own: &[Unit],
    matching: &Matching,
    processes: &[processes::Process],
) -> bool {
    let manager = Manager::detect();
    let is_of_application = |file: &PathBuf| {
        ["/etc", "/opt", "/srv", "/var"]
            .iter()
            .any(|it| file.starts_with(it))
            || own.iter().any(|it| {
                tree::name(Path::new(it.get("FragmentPath"))) == tree::name(file)
                    && file.extension().is_some()
            })
    };
    let has_only_programs = |package: &String| {
        matching.packages.contains(package)
            && manager
                .files(package)
                .is_ok_and(|files| !files.iter().any(is_of_application))
    };
    [
        "StateDirectory",
        "ReadWritePaths",
        "EnvironmentFiles",
        "DropInPaths",
    ]
    .iter()
    .all(|it| unit.get(it).is_empty())
        && processes
            .iter()
            .all(|it| it.unit != unit.id() || it.written().is_empty())
        && manager
            .owners(&[PathBuf::from(unit.get("FragmentPath"))].into())
            .is_ok_and(|it| it.values().flatten().any(has_only_programs))
}

/// The risk of cron jobs that run as its users or name its data, unless both servers have them and they check their unit.
pub(crate) fn cron_jobs(
    units: &[String],
    matching: &Matching,
    directories: &[PathBuf],
) -> Option<String> {
    let unit = units.first()?;
    let (mut users, accounts) = (
        matching.accounts.clone(),
        Accounts::read([]).unwrap_or_default(),
    );
    users.extend(
        accounts
            .residents(directories)
            .iter()
            .map(|user| user.name.to_owned()),
    );
    users.retain(|it| !SHARED_USERS.contains(&it.as_str()));
    let concerns = |path: &PathBuf| {
        let (text, name) = (
            fs::read_to_string(path).unwrap_or_default(),
            tree::name(path),
        );
        let is_of_user = path.starts_with("/var/spool") && users.contains(name);
        let is_script = text.starts_with("#!");
        let follows = |job: &str| {
            tree::is_below(path, &matching.files)
                && if is_script { &text } else { job }.contains("is-active")
        };
        let mut jobs = text
            .lines()
            .map(str::trim)
            .filter(|it| !it.starts_with('#') && it.contains([' ', '\t']) && !follows(it));
        jobs.any(|job| is_of_user || concerns_job(job, &users, directories))
    };
    let mut files = Vec::from_iter(cron_files().filter(concerns));
    // The standby has the same package, so its job runs wherever the data is writable.
    if !files.is_empty()
        && let Ok(manifest) = Manager::detect().settings()
        && let Ok(owners) = Manager::detect().owners(&files.iter().cloned().collect())
    {
        let is_required = |path: &PathBuf| {
            owners
                .get(path)
                .into_iter()
                .flatten()
                .any(|it| matching.packages.contains(it))
        };
        files.retain(|it| !(manifest.is_pristine(it) && is_required(it)));
    }
    let files = Vec::from_iter(files.iter().map(|it| it.display().to_string()));
    (!files.is_empty()).then(|| format!(
        "the cron jobs in {} do not follow a failover; put `systemctl -q is-active {unit} &&` before each command, and add the file with --file or to <match>", files.join(", ")))
}

fn concerns_job(job: &str, users: &BTreeSet<String>, directories: &[PathBuf]) -> bool {
    let words = Vec::from_iter(job.split_whitespace());
    let has = |programs: &[&str]| {
        words
            .iter()
            .any(|it| programs.contains(&tree::name(Path::new(it))))
    };
    let user_column = words.get(if job.starts_with('@') { 1 } else { 5 });
    !has(&["skcli"])
        && (user_column.is_some_and(|it| users.contains(*it))
            || has(&["su", "sudo", "runuser"]) && words.iter().any(|it| users.contains(*it))
            || paths_in(job).any(|it| tree::is_below(&it, directories)))
}

#[test]
fn a_job_concerns_the_application_by_its_user_or_its_data() {
    for (job, expected) in [
        ("30 2 * * * shop /opt/nightly", true),
        ("@daily root /sbin/runuser -u shop nightly", true),
        ("@daily root rm /srv/shop/cache", true),
        ("@daily root ping shop", false),
        (
            "@daily root skcli module backup shop -- tar -c /srv/shop",
            false,
        ),
    ] {
        assert_eq!(
            concerns_job(job, &["shop".into()].into(), &["/srv/shop".into()]),
            expected,
            "{job}"
        );
    }
}
