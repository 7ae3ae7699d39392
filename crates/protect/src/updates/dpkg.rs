//! Reads dpkg's database, and runs or stops its scripts.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use program::Program;
use rustix::process::{Flock, FlockType, Pid, Signal, fcntl_getlk, kill_process};
use serde::{Deserialize, Serialize};

use crate::error::{Context as _, Error, Result};
use crate::tree;

/// A package whose files are present.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Package {
    pub(super) version: String,
    /// The version whose `postinst` succeeded last; empty if none has.
    pub configured: String,
    /// One of its scripts is running, or has failed.
    #[serde(default)]
    pub(super) is_busy: bool,
    /// dpkg has yet to configure it, even if `configured` is its version.
    #[serde(default)]
    pub(super) needs_postinst: bool,
}

/// By name.
pub type Packages = BTreeMap<String, Package>;

/// True if `version` is `wanted` or a later one.
pub fn has_reached(version: &str, wanted: &str) -> bool {
    version == wanted
        || Program::new("dpkg", &["--compare-versions", "--", version, "gt", wanted])
            .run()
            .is_ok()
}

pub(super) fn is_version(text: &str) -> bool {
    Program::new("dpkg", &["--validate-version", "--", text])
        .run()
        .is_ok()
}

/// The database of one system.
pub struct Dpkg(PathBuf);

impl Dpkg {
    /// The database below the root directory of the daemon.
    pub fn of(root: &Path) -> Dpkg {
        Dpkg(root.join("var/lib/dpkg"))
    }

    fn command(&self, program: &str, arguments: &[&str]) -> Program {
        Program::new(program, &["--admindir"])
            .arg(&self.0)
            .args(arguments)
    }

    /// All packages whose files are present.
    pub fn packages(&self) -> Result<Packages> {
        const FORMAT: &str = "${binary:Package} ${db:Status-Status} ${Version} ${Config-Version}\n";
        let listed = self
            .command("dpkg-query", &["--show", "--showformat", FORMAT])
            .run()?;
        let parse = |line: &str| {
            let [name, status, version, configured] = Vec::from_iter(line.split(' '))[..] else {
                return None;
            };
            let configured = match status {
                "not-installed" | "config-files" => return None,
                "installed" | "triggers-pending" | "triggers-awaited" => version,
                _ => configured,
            };
            Some((
                name.to_owned(),
                Package {
                    version: version.to_owned(),
                    configured: configured.to_owned(),
                    is_busy: status.starts_with("half-"),
                    needs_postinst: status.starts_with("half-") || status == "unpacked",
                },
            ))
        };
        Ok(listed.lines().filter_map(parse).collect())
    }

    fn info(&self, package: &str, kind: &str) -> PathBuf {
        self.0.join(format!("info/{package}.{kind}"))
    }

    fn read(&self, package: &str, kind: &str) -> String {
        String::from_utf8_lossy(&fs::read(self.info(package, kind)).unwrap_or_default())
            .into_owned()
    }

    pub(super) fn unpacked_at(&self, package: &str) -> Option<std::time::SystemTime> {
        self.info(package, "list").metadata().ok()?.modified().ok()
    }

    /// The paths of `package` in `directories`, those included.
    pub(super) fn files_in(&self, package: &str, directories: &[PathBuf]) -> BTreeSet<PathBuf> {
        let prefixes = Vec::from_iter(directories.iter().filter_map(|it| it.to_str()));
        let list = self.read(package, "list");
        let likely = list
            .lines()
            .filter(|line| prefixes.iter().any(|it| line.starts_with(it)));
        likely
            .map(PathBuf::from)
            .filter(|it| tree::is_below(it, directories))
            .collect()
    }

    /// The configuration files of `package`.
    pub(super) fn settings_of(&self, package: &str) -> BTreeSet<PathBuf> {
        self.read(package, "conffiles")
            .lines()
            .map(PathBuf::from)
            .collect()
    }

    pub(super) fn is_owned(&self, path: &Path) -> bool {
        self.command("dpkg-query", &["--search", "--"])
            .arg(path)
            .run()
            .is_ok()
    }

    /// True if `package` has a path in one of the `directories`, or its scripts name one.
    pub(super) fn concerns(&self, package: &str, directories: &[PathBuf]) -> bool {
        let scripts = self.read(package, "preinst") + &self.read(package, "postinst");
        !self.files_in(package, directories).is_empty()
            || directories
                .iter()
                .any(|it| scripts.contains(&*it.to_string_lossy()))
    }

    /// The files of `package`, apart from configuration files, that are missing or differ from the installed version.
    pub(super) fn outdated_files(&self, package: &str) -> Result<Vec<PathBuf>> {
        let listed = self
            .command("dpkg", &["--verify", "--verify-format=rpm", package])
            .expecting(&[0, 1])
            .run()?;
        Ok(listed
            .lines()
            .filter_map(|it| it.get(9..)?.strip_prefix("   "))
            .map(PathBuf::from)
            .collect())
    }

    /// Keeps apt and dpkg from starting.
    pub(super) fn lock(&self) -> Result<File> {
        let path = self.0.join("lock-frontend");
        let file = File::create(&path).at("open", &path)?;
        rustix::fs::fcntl_lock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive)
            .map_err(|_| {
                Error::new(
                    "a package manager is running",
                    "repeat the command when it has finished",
                )
            })?;
        Ok(file)
    }

    /// Runs a maintainer script as dpkg does, if the package has it.
    pub(super) fn run_script(&self, package: &str, script: &str, arguments: &[&str]) -> Result<()> {
        let path = self.info(package, script);
        if !path.exists() {
            return Ok(());
        }
        let architecture = self
            .command(
                "dpkg-query",
                &["--show", "--showformat=${Architecture}", package],
            )
            .run()?;
        let mut command = Command::new(path);
        command.args(arguments).env("DPKG_ADMINDIR", &self.0).envs([
            (
                "DPKG_MAINTSCRIPT_PACKAGE",
                package.split(':').next().unwrap_or(package),
            ),
            ("DPKG_MAINTSCRIPT_PACKAGE_REFCOUNT", "1"),
            ("DPKG_MAINTSCRIPT_ARCH", &architecture),
            ("DPKG_MAINTSCRIPT_NAME", script),
            ("DPKG_ROOT", ""),
        ]);
        run_visibly(&mut command)
    }

    /// Sets the version that dpkg passes to the `postinst` of a `package` that is not configured. Call it with the lock.
    pub(super) fn set_configured(&self, package: &str, version: &str) -> Result<()> {
        const FIELD: &str = "Config-Version:";
        let status = self.command("dpkg-query", &["--status", package]).run()?;
        let field = (!version.is_empty()).then(|| format!("{FIELD} {version}"));
        let others = status
            .lines()
            .filter(|it| !it.is_empty() && !it.starts_with(FIELD));
        let entry = Vec::from_iter(others.chain(field.as_deref())).join("\n") + "\n";
        // dpkg has no option for this, but it replays the numbered entries of its journal.
        let journal = self.0.join("updates");
        let entries = tree::children(&journal);
        let last = entries
            .iter()
            .filter_map(|it| tree::name(it).parse::<u32>().ok())
            .max();
        tree::replace(
            &journal.join(format!("{:04}", last.map_or(0, |it| it + 1))),
            entry.as_bytes(),
        )
    }

    /// Finishes an interrupted run of dpkg, and processes the triggers of scripts. Call it with the lock.
    pub(super) fn configure_pending(&self) -> Result<()> {
        run_visibly(
            Command::new("dpkg")
                .arg("--admindir")
                .arg(&self.0)
                .args(["--configure", "--pending"]),
        )
    }

    /// True while a script runs whose package is `named` by a module, or concerns its `directories`.
    pub fn runs_script_for(&self, named: &BTreeSet<String>, directories: &[PathBuf]) -> bool {
        tree::children(Path::new("/proc")).iter().any(|process| {
            let environment = fs::read(process.join("environ")).unwrap_or_default();
            let environment = String::from_utf8_lossy(&environment);
            let variable = |prefix| {
                environment
                    .split('\0')
                    .find_map(|it| it.strip_prefix(prefix))
            };
            let script =
                variable("DPKG_MAINTSCRIPT_PACKAGE=").zip(variable("DPKG_MAINTSCRIPT_ARCH="));
            script.is_some_and(|(name, architecture)| {
                [name, &format!("{name}:{architecture}")]
                    .iter()
                    .any(|it| super::belongs_to_module(self, it, named, directories))
            })
        })
    }

    /// Sorts `packages` so that each follows those that it depends on, directly or through others. With each comes whether it is
    /// one of `unconfigured` or depends on one.
    pub(super) fn in_dependency_order<'a>(
        &self,
        packages: impl Iterator<Item = &'a String>,
        unconfigured: &[&String],
    ) -> Result<Vec<(&'a String, bool)>> {
        const FORMAT: &str = "${Package},${Pre-Depends},${Depends}\n";
        let listed = self
            .command("dpkg-query", &["--show", "--showformat", FORMAT])
            .run()?;
        let needs = BTreeMap::from_iter(listed.lines().filter_map(|it| it.split_once(',')));
        // A package needs all that its dependencies need, and itself.
        let mut sorted = Vec::from_iter(packages.map(|package| {
            let (mut needed, mut open) = (BTreeSet::new(), vec![package.as_str()]);
            while let Some(entry) = open.pop() {
                let name = entry.trim().split([' ', ':']).next().unwrap_or_default();
                if needed.insert(name) {
                    open.extend(
                        needs
                            .get(name)
                            .into_iter()
                            .flat_map(|it| it.split([',', '|'])),
                    );
                }
            }
            let mut names = unconfigured.iter().filter_map(|it| it.split(':').next());
            (needed.len(), (package, names.any(|it| needed.contains(it))))
        }));
        sorted.sort();
        Ok(sorted.into_iter().map(|it| it.1).collect())
    }

    /// Kills a running dpkg with all its descendants, and returns true if there was one. A surviving dpkg would run its rollback scripts.
    pub fn kill(&self) -> bool {
        // Between two calls of dpkg, apt holds only the second lock.
        let holder = ["lock", "lock-frontend"].iter().find_map(|name| {
            let lock = File::open(self.0.join(name)).ok()?;
            fcntl_getlk(lock, &Flock::from(FlockType::ReadLock))
                .ok()??
                .pid
        });
        let (mut stopped, mut found) = (Vec::new(), Vec::from_iter(holder));
        // A stopped process neither starts a child nor reacts to the death of one. Any of them may have exited.
        while !found.is_empty() {
            found
                .iter()
                .for_each(|it| _ = kill_process(*it, Signal::STOP));
            stopped.append(&mut found);
            found.extend(tree::children(Path::new("/proc")).iter().filter_map(|it| {
                let stat: procfs_core::process::Stat =
                    procfs_core::FromRead::from_file(it.join("stat")).ok()?;
                let (process, parent) = (Pid::from_raw(stat.pid)?, Pid::from_raw(stat.ppid)?);
                (stopped.contains(&parent)
                    && !stopped.contains(&process)
                    && process != rustix::process::getpid())
                .then_some(process)
            }));
        }
        stopped
            .iter()
            .rev()
            .for_each(|it| _ = kill_process(*it, Signal::KILL));
        !stopped.is_empty()
    }
}

/// With the operator's terminal and environment, because a script may ask questions. Standard output is kept for the result of `skcli`.
fn run_visibly(command: &mut Command) -> Result<()> {
    command
        .current_dir("/")
        .env("DPKG_FRONTEND_LOCKED", "1")
        .stdout(Stdio::from(std::io::stderr()));
    match command.status().at("run", command.get_program())? {
        status if status.success() => Ok(()),
        status => Err(Error::new(
            format!("{} failed with {status}", command.get_program().display()),
            "fix the cause that it printed, then repeat the command",
        )),
    }
}
