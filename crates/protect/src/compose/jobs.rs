//! The cron jobs and timers of a server that run something in the containers of a module.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use module::shell_words;

use super::container::Container;
use crate::accounts::{Account, Accounts, Kind};
use crate::coverage::Coverage;
use crate::discovery::left_behind::cron_files;
use crate::discovery::{is_shared, paths_in};
use crate::systemd::Systemd;
use crate::{Result, guard, tree};

const ENGINES: [&str; 4] = ["docker", "docker-compose", "podman", "podman-compose"];
const SCRIPT_BYTES_MAX: u64 = 64 << 10;

/// A job that would stay behind at a failover.
pub(crate) struct Job {
    /// Its file or timer.
    pub(crate) name: String,
    /// What makes it follow, for `skcli module add`. `None` for a table of cron that holds the server's other jobs too.
    pub(crate) options: Option<String>,
}

/// The words by which a command names the containers.
struct Names(BTreeSet<String>);

impl Names {
    fn of(containers: &[Container]) -> Names {
        let names = containers.iter().flat_map(|container| {
            let directory = container.directory().display().to_string();
            [
                container.name().to_owned(),
                container.project().to_owned(),
                directory,
            ]
        });
        // A project in /opt/docker or /root must not claim every job that runs the engine.
        let is_distinct = |name: &String| {
            !name.is_empty()
                && !ENGINES.contains(&name.as_str())
                && !is_shared(Path::new(name))
                && name != "root"
        };
        Names(names.filter(is_distinct).collect())
    }

    fn are_in(&self, text: &str) -> bool {
        let lines = text
            .lines()
            .filter(|line| !line.trim_start().starts_with('#'));
        let words = Vec::from_iter(lines.flat_map(|line| {
            line.split(|sign: char| sign.is_whitespace() || "=;&|'\"()".contains(sign))
        }));
        let is_name = |word: &str| {
            Path::new(word)
                .ancestors()
                .any(|path| path.to_str().is_some_and(|path| self.0.contains(path)))
        };
        words
            .iter()
            .any(|word| ENGINES.contains(&tree::name(Path::new(word))))
            && words.into_iter().any(is_name)
    }

    /// The scripts through which `command` reaches the containers. `None` if it does not.
    fn reached_by(&self, command: &str) -> Option<Vec<PathBuf>> {
        let is_script = |file: &PathBuf| {
            let text = tree::read_settings(file, SCRIPT_BYTES_MAX);
            text.starts_with("#!") && self.are_in(&text)
        };
        let scripts =
            Vec::from_iter(paths_in(command).filter(|file| file.is_file() && is_script(file)));
        (!scripts.is_empty() || self.are_in(command)).then_some(scripts)
    }
}

/// A job that both servers have needs nothing more, because the containers run only on the primary.
pub(crate) fn left_behind(
    root: &Path,
    containers: &[Container],
    coverage: &Coverage,
) -> Result<Vec<Job>> {
    let (names, mut jobs) = (Names::of(containers), Vec::new());
    let accounts = Accounts::read([])?;
    for file in cron_files() {
        let mut text = tree::read_settings(&file, SCRIPT_BYTES_MAX);
        let owner = accounts.named(Kind::User, tree::name(&file));
        if let Some(home) = owner.and_then(Account::existing_home) {
            text = text
                .replace("~/", &format!("{home}/"))
                .replace("$HOME", &home);
        }
        let commands = match text.starts_with("#!") {
            true => vec![text.as_str()],
            false => Vec::from_iter(
                text.lines()
                    .filter(|line| !line.trim_start().starts_with('#')),
            ),
        };
        let reached = Vec::from_iter(
            commands
                .into_iter()
                .filter_map(|command| names.reached_by(command)),
        );
        let mut missing = BTreeSet::from_iter(
            reached
                .iter()
                .flatten()
                .chain(reached.first().map(|_| &file)),
        );
        missing.retain(|path| coverage.is_open(path));
        let has_other_jobs = missing.contains(&file)
            && !tree::parent(&file)
                .to_string_lossy()
                .starts_with("/etc/cron.");
        let options = missing
            .iter()
            .map(|path| shell_words(&["--file", &path.to_string_lossy()]));
        jobs.extend((!missing.is_empty()).then(|| Job {
            name: file.display().to_string(),
            options: (!has_other_jobs).then(|| Vec::from_iter(options).join(" ")),
        }));
    }
    let systemd = Systemd::of(root);
    let mut timers = systemd.show(&["*.timer"])?;
    timers.retain(|timer| timer.is_active() && !guard::drop_in(root, timer.id()).exists());
    let triggered = Vec::from_iter(timers.iter().flat_map(|timer| timer.triggered()));
    for service in systemd.show(&triggered)? {
        let command = service.list(&["ExecStart", "WorkingDirectory"]).join(" ");
        let starts_it = |timer: &&crate::systemd::Unit| {
            timer.triggered().iter().any(|name| name == service.id())
        };
        if names.reached_by(&command).is_some() {
            jobs.extend(timers.iter().filter(starts_it).map(|timer| Job {
                name: timer.id().to_owned(),
                options: Some(shell_words(&["--unit", timer.id()])),
            }));
        }
    }
    Ok(jobs)
}

/// A sentence about `jobs`, and its remedy. `None` if there are none.
pub(crate) fn finding(module: &str, jobs: &[Job]) -> Option<crate::Error> {
    let first = jobs.first()?;
    let names = Vec::from_iter(jobs.iter().map(|job| job.name.as_str())).join(", ");
    let options = Vec::from_iter(jobs.iter().filter_map(|job| job.options.as_deref()));
    let next = match options.is_empty() {
        false => format!(
            "skcli module add {module} {}    # on the primary",
            options.join(" ")
        ),
        true => format!(
            "skcli module add {module} --file /etc/cron.d/{module}    # after moving those jobs there from {}",
            first.name
        ),
    };
    Some(crate::Error::new(
        format!("the jobs of {names} use its containers, but would not follow a failover"),
        next,
    ))
}

#[test]
fn a_job_needs_an_engine_and_a_name() {
    let directory = tempfile::tempdir().unwrap();
    let script = directory.path().join("nightly");
    std::fs::write(
        &script,
        "#!/bin/sh\ncd /opt/cloud\ndocker compose exec app dump\n",
    )
    .unwrap();
    let names = Names(["cloud-app-1", "/opt/cloud"].map(str::to_owned).into());
    for (command, expected) in [
        (
            "*/5 * * * * root docker exec -u www cloud-app-1 php cron.php",
            Some(0),
        ),
        (
            "/usr/bin/podman compose -f /opt/cloud/compose.yaml run app",
            Some(0),
        ),
        (
            &format!("@daily root {} >/dev/null", script.display()),
            Some(1),
        ),
        ("@daily root docker exec cloud-app-10 true", None),
        ("@daily root docker image prune", None),
        ("@daily root tar -c /opt/cloud", None),
    ] {
        assert_eq!(
            names.reached_by(command).map(|scripts| scripts.len()),
            expected,
            "{command}"
        );
    }
}
