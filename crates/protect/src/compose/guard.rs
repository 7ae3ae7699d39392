//! Keeps an engine from starting the containers of a module at boot, and tells fencing which they are.
//!
//! No engine has a condition for a start. So a script clears their restart policies before the engine applies them, and the next start of
//! the module restores those. The script needs no program of Sidekick, and outlasts the module, because the data of this server may be stale.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use module::{Compose, Engine};
use rustix::fs::{FlockOperation, flock};

use super::container::PROJECT_LABEL;
use crate::error::{Context as _, Result};
use crate::processes::{self, Process};
use crate::systemd::Systemd;
use crate::tree;

const RUN_DIRECTORY: &str = "run/sidekick/containers";
/// The comparison of the servers ignores such names.
const FILE_PREFIX: &str = "zz.sidekick-";
const PROJECTS_KEY: &str = "X-Sidekick-Projects=";

/// The files through which the daemon, its tasks and the script communicate.
#[derive(Clone, Copy, Debug)]
pub enum Flag {
    /// The agent permits the containers to run.
    Primary,
    /// They have been started from the record, so their changes belong in it.
    Started,
    /// The server has lost its lease.
    Frozen,
    /// The engine, and the IDs of the containers.
    Members,
    /// The engine was not running at the last observation.
    EngineDown,
}

/// The guard of one module. Its flags are in memory, so fencing waits for no disk.
#[derive(Clone)]
pub struct ContainerGuard {
    root: PathBuf,
    module: String,
}

fn lock_directory(path: &Path) -> Result<File> {
    let file = fs::create_dir_all(path)
        .and_then(|()| File::open(path))
        .at("create", path)?;
    flock(&file, FlockOperation::LockExclusive).at("lock", path)?;
    Ok(file)
}

fn drop_ins(root: &Path, engine: Engine) -> PathBuf {
    root.join("etc/systemd/system").join(match engine {
        Engine::Docker => "docker.service.d",
        Engine::Podman => "podman-restart.service.d",
    })
}

/// Each project of this engine that a module guards, with that module.
pub fn blocked(root: &Path, engine: Engine) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for path in tree::children(&drop_ins(root, engine)) {
        if let Some(module) = tree::name(&path)
            .strip_prefix(FILE_PREFIX)
            .and_then(|it| it.strip_suffix(".conf"))
        {
            let text = fs::read_to_string(&path).unwrap_or_default();
            let projects = text
                .lines()
                .filter_map(|it| it.strip_prefix(PROJECTS_KEY))
                .flat_map(str::split_whitespace);
            found.extend(projects.map(|it| (it.to_owned(), module.to_owned())));
        }
    }
    found
}

impl ContainerGuard {
    /// `module` must be a valid module name.
    pub fn new(root: &Path, module: &str) -> ContainerGuard {
        ContainerGuard {
            root: root.to_owned(),
            module: module.to_owned(),
        }
    }

    /// The modules that have had containers here since the boot.
    pub fn modules(root: &Path) -> Vec<String> {
        Vec::from_iter(
            tree::children(&root.join(RUN_DIRECTORY))
                .iter()
                .map(|it| tree::name(it).to_owned()),
        )
    }

    fn directory(&self) -> PathBuf {
        self.root.join(RUN_DIRECTORY).join(&self.module)
    }

    fn path(&self, flag: Flag) -> PathBuf {
        self.directory().join(format!("{flag:?}").to_lowercase())
    }

    /// Whether it is set.
    pub fn has(&self, flag: Flag) -> bool {
        self.path(flag).exists()
    }

    /// Sets or clears it.
    pub fn set(&self, flag: Flag, is_set: bool) -> io::Result<()> {
        match is_set {
            true => {
                fs::create_dir_all(self.directory()).and_then(|()| fs::write(self.path(flag), ""))
            }
            false => tree::unless_missing(fs::remove_file(self.path(flag))).map(drop),
        }
    }

    /// Sets [`Flag::EngineDown`], and returns for how long it has been set.
    pub(super) fn time_without_engine(&self) -> Duration {
        if !self.has(Flag::EngineDown) {
            let _ = self.set(Flag::EngineDown, true);
        }
        let since = fs::metadata(self.path(Flag::EngineDown)).and_then(|flag| flag.modified());
        since.map_or(Duration::MAX, |since| since.elapsed().unwrap_or_default())
    }

    /// The containers that fencing must reach.
    pub fn members(&self) -> Option<(Engine, Vec<String>)> {
        serde_json::from_slice(&fs::read(self.path(Flag::Members)).ok()?).ok()
    }

    /// Those that have a process. It needs no engine.
    pub(super) fn living_members(&self) -> Vec<String> {
        let groups = String::from_iter(processes::all().iter().map(Process::control_groups));
        let mut ids = self.members().map_or(Vec::new(), |(_, ids)| ids);
        ids.retain(|id| groups.contains(id));
        ids
    }

    /// Call it with the lock.
    pub(super) fn set_members<'a>(
        &self,
        engine: Engine,
        ids: impl Iterator<Item = &'a str>,
    ) -> Result<()> {
        let file = store::StateFile::new(self.path(Flag::Members));
        file.write_json(&(engine, Vec::from_iter(ids)))
            .at("write", file.path())
    }

    /// The tasks of a module take turns.
    pub(super) fn lock(&self) -> Result<File> {
        lock_directory(&self.directory())
    }

    /// The directory with the marks of the trials that have passed, and its own lock.
    pub(super) fn lock_trials(&self) -> Result<(PathBuf, File)> {
        let marks = self.directory().join("trials");
        lock_directory(&marks).map(|lock| (marks, lock))
    }

    /// The script and its drop-in.
    fn files(&self, engine: Engine) -> [PathBuf; 2] {
        ["sh", "conf"].map(|it| {
            drop_ins(&self.root, engine).join(format!("{FILE_PREFIX}{}.{it}", self.module))
        })
    }

    /// Those of its files that exist.
    pub fn installed(&self) -> Vec<PathBuf> {
        Engine::ALL
            .into_iter()
            .flat_map(|it| self.files(it))
            .filter(|it| it.exists())
            .collect()
    }

    /// Installs the script unless it is intact. `store` is the directory of the engine.
    pub(super) fn install(&self, settings: &Compose, store: &Path) -> Result<()> {
        let (module, [script, drop_in]) = (&self.module, self.files(settings.engine));
        let unit = format!(
            "# Sidekick lets these containers start only on the primary of module {module}. To undo that: skcli unprotect {module}\n\
             [Unit]\n{PROJECTS_KEY}{}\nBefore=sidekick.service\n\n[Service]\nExecStartPre=-/bin/sh {}\n",
            settings.names(),
            script.display()
        );
        let files = [(script, self.script(settings, store)), (drop_in, unit)];
        if files
            .iter()
            .all(|(path, text)| fs::read_to_string(path).is_ok_and(|it| it == *text))
        {
            return Ok(());
        }
        files
            .iter()
            .try_for_each(|(path, text)| tree::replace(path, text.as_bytes()))?;
        Systemd::of(&self.root).reload()
    }

    /// Docker reads the policies from its files as it starts. Podman can change one from version 5.1, but erases the limits of the container
    /// with it before 5.4.
    fn script(&self, settings: &Compose, store: &Path) -> String {
        let quoted = |path: &Path| module::shell_words(&[path.to_string_lossy()]);
        let body = match settings.engine {
            Engine::Docker => format!(
                r#"for container in {}/containers/*; do
        grep -sF "\"{PROJECT_LABEL}\":\"$project\"" "$container/config.v2.json" | grep -qF '"com.docker.compose.oneoff"' || continue
        sed -i 's/"RestartPolicy":{{[^}}]*}}/"RestartPolicy":{{"Name":"no","MaximumRetryCount":0}}/' "$container/hostconfig.json"
        sync "$container/hostconfig.json""#,
                quoted(store)
            ),
            Engine::Podman => format!(
                r#"for container in $(podman ps --all --quiet --filter "label={PROJECT_LABEL}=$project" --filter label=com.docker.compose.container-number --sort created | tac); do
        case $(podman --version) in *" 5."[1-3].*) false ;; *) podman update --restart=no "$container" ;; esac || podman rm "$container""#
            ),
        };
        let [primary, started] = [Flag::Primary, Flag::Started].map(|it| quoted(&self.path(it)));
        format!(
            "[ -e {primary} ] && [ -e {started} ] && exit\nfor project in {}; do\n    {body}\n    done\ndone\n",
            settings.names()
        )
    }

    /// Removes the script.
    pub fn remove(&self) -> Result<()> {
        self.installed()
            .iter()
            .try_for_each(|it| tree::remove(it))?;
        self.set(Flag::Members, false)
            .at("remove", self.path(Flag::Members))?;
        Systemd::of(&self.root).reload()
    }
}

#[test]
fn the_script_clears_only_the_policies_of_its_project_and_only_without_the_permit() {
    let root = tempfile::tempdir().unwrap();
    let (guard, store) = (
        ContainerGuard::new(root.path(), "shop"),
        root.path().join("a $b"),
    );
    let file = |id: &str, name: &str| store.join("containers").join(id).join(name);
    let labels = [
        r#""com.docker.compose.oneoff":"False","com.docker.compose.project":"shop""#,
        r#""com.docker.compose.oneoff":"False","com.docker.compose.project":"shop2""#,
        r#""com.docker.compose.project":"shop""#,
    ];
    for (id, labels) in ["a", "b", "c"].iter().zip(labels) {
        tree::replace(&file(id, "config.v2.json"), labels.as_bytes()).unwrap();
        fs::write(
            file(id, "hostconfig.json"),
            r#"{"RestartPolicy":{"Name":"always","MaximumRetryCount":0},"Dns":{}}"#,
        )
        .unwrap();
    }
    let settings = Compose {
        engine: Engine::Docker,
        projects: ["shop".to_owned()].into(),
        directory: PathBuf::new(),
    };
    let policies = || {
        program::Program::new("sh", &["-c", &guard.script(&settings, &store)])
            .run()
            .unwrap();
        ["a", "b", "c"].map(|id| {
            serde_json::from_slice::<serde_json::Value>(
                &fs::read(file(id, "hostconfig.json")).unwrap(),
            )
            .unwrap()["RestartPolicy"]["Name"]
                .take()
        })
    };
    guard
        .set(Flag::Primary, true)
        .and(guard.set(Flag::Started, true))
        .unwrap();
    assert_eq!(policies(), ["always"; 3]);
    guard.set(Flag::Primary, false).unwrap();
    assert_eq!(policies(), ["no", "always", "always"]);
}
