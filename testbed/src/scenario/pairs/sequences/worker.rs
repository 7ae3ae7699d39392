//! Performs planned work, with a synced row in every directory after each command.
//!
//! Afterwards every row must be served, or be in a saved set that the status names, unless the operator removed its last copy.

use super::rows;
use super::step::Server::{self, S1};
use super::work::{self, Action, Command, FURTHER, Manual};
use crate::scenario::arena::Arena;
use crate::scenario::membership::must;
use crate::wait;
use anyhow::{Context as _, bail, ensure};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

const COMMAND_DEADLINE: Duration = Duration::from_secs(90);
/// How long the operator waits for the pair before each attempt to fix it.
const PATIENCE: Duration = Duration::from_secs(3);
const ATTEMPTS_MAX: usize = 8;

struct Worker<'a> {
    arena: &'a mut Arena,
    /// The configuration with only the first directory.
    original: String,
    /// The further directories in the package, which may not be installed.
    further: BTreeSet<&'static str>,
    /// The rows that need not survive.
    excused: BTreeSet<String>,
}

/// Starts and ends with a healthy pair that has the original configuration. `gone` are rows that are not served any more.
/// Returns the rows that were found in saved sets.
pub(super) fn perform(
    arena: &mut Arena,
    actions: &[Action],
    gone: BTreeSet<String>,
) -> anyhow::Result<BTreeSet<String>> {
    let original = fs::read_to_string(package(arena).join("conf/userconfig.xml"))?;
    let primary = Server::named(&arena.primary()?);
    let mut worker = Worker {
        arena,
        original,
        further: BTreeSet::new(),
        excused: gone,
    };
    worker.shell(primary, "mkdir app/log; sync app")?;
    for server in Server::BOTH {
        worker.shell(server, "rm -rf reports .reports.*; mkdir reports")?;
    }
    let mut cut = None;
    for action in actions {
        match *action {
            Action::Run(server, command) => {
                worker.run(server, command.1, cut.take())?;
                worker.write()?;
            }
            Action::CutDuringNext(server, delay_ms) => {
                cut = Some((server, Duration::from_millis(delay_ms)))
            }
            Action::Toggle(directory) => worker.toggle(directory)?,
            Action::Change(server, manual) => worker.change(server, manual)?,
        }
    }
    let primary = worker.recover()?;
    let saved = worker.verify(primary)?;
    worker.clean_up()?;
    Ok(saved)
}

fn package(arena: &Arena) -> PathBuf {
    arena.lab().site().directory().join("packages/bare")
}

impl Worker<'_> {
    /// Runs in the parent of the replicated directories.
    fn shell(&self, server: Server, script: &str) -> anyhow::Result<String> {
        let lab = self.arena.lab();
        let script = format!("cd '{}'; {script}", lab.data_path().display());
        let finished = lab.exec(server.name(), &["sh", "-ec", &script], COMMAND_DEADLINE)?;
        must(&script, &finished).map(|()| finished.stdout)
    }

    fn module(&self) -> anyhow::Result<Value> {
        let status = self.arena.cluster().skcli(S1.name())?.json(&["status"])?;
        Ok(status["modules"][0].clone())
    }

    /// Returns true if the command succeeded.
    fn run(
        &mut self,
        server: Server,
        words: &str,
        cut: Option<(Server, Duration)>,
    ) -> anyhow::Result<bool> {
        let mut line = words.replace("PACKAGE", &package(self.arena).to_string_lossy());
        if line.contains("EPOCH") {
            line = line.replace(
                "EPOCH",
                &self.module()?["epoch"].as_u64().unwrap_or(1).to_string(),
            );
        }
        let mut command = std::process::Command::new(crate::lab::program("skcli")?);
        command
            .arg("--root")
            .arg(self.arena.lab().root(server.name()))
            .args(line.split(' '));
        let running = std::thread::spawn(move || wait::run(&mut command, COMMAND_DEADLINE));
        if let Some((victim, delay)) = cut {
            std::thread::sleep(delay);
            eprintln!("    {} loses power after {delay:?}", victim.name());
            let lab = self.arena.lab_mut();
            lab.power_cut(victim.name())?;
            lab.power_on(victim.name())?;
            lab.start_daemon(victim.name())?;
            self.arena.cluster().wait_answers(victim.name())?;
            self.arena.wait_members()?;
        }
        let finished = running.join().ok().context("a thread panicked")??;
        let why = finished
            .stderr
            .lines()
            .nth(1)
            .filter(|_| !finished.is_success());
        eprintln!("    {}: {words}{}", server.name(), why.unwrap_or_default());
        // Releases before 0.4 reject a package with a nested directory as invalid.
        ensure!(
            words.contains("PACKAGE") || finished.status.and_then(|it| it.code()) != Some(2),
            "{line}: {}",
            finished.summary()
        );
        Ok(finished.is_success())
    }

    fn on_both(&mut self, command: Command) -> anyhow::Result<()> {
        Server::BOTH
            .into_iter()
            .try_for_each(|server| self.run(server, command.1, None).map(drop))
    }

    /// Only a writable mirror acknowledges a row.
    fn write(&self) -> anyhow::Result<()> {
        let script = format!(
            "for it in app {}; do timeout -s KILL 10 '{}' $it $PWD/$it || true; done",
            FURTHER.join(" "),
            rows::writer(self.arena.lab()).display()
        );
        Server::BOTH
            .into_iter()
            .try_for_each(|server| self.shell(server, &script).map(drop))
    }

    fn toggle(&mut self, directory: &'static str) -> anyhow::Result<()> {
        if !self.further.remove(directory) {
            self.further.insert(directory);
        }
        eprintln!("    the package gets {:?}", self.further);
        let data = self.arena.lab().data_path();
        let elements = String::from_iter(
            self.further
                .iter()
                .map(|it| format!(r#"<replicated dir="{}"/>"#, data.join(it).display())),
        );
        Ok(fs::write(
            package(self.arena).join("conf/userconfig.xml"),
            self.original
                .replace("</rfs>", &format!("{elements}</rfs>")),
        )?)
    }

    /// The rows in all copies and saved sets of both servers.
    fn anywhere(&self) -> anyhow::Result<BTreeSet<String>> {
        let lab = self.arena.lab();
        let places = Server::BOTH.map(|it| {
            [
                lab.data_below(it.name()),
                lab.root(it.name()).join("var/lib/sidekick/modules"),
            ]
        });
        let mut grep = std::process::Command::new("grep");
        let found = wait::run(
            grep.args(["-rhsa", "--include=rows*", "."])
                .args(places.as_flattened()),
            COMMAND_DEADLINE,
        )?;
        Ok(found.stdout.lines().map(str::to_owned).collect())
    }

    fn change(&mut self, server: Server, manual: Manual) -> anyhow::Result<()> {
        let module = self.module()?;
        let own = module["servers"]
            .as_array()
            .into_iter()
            .flatten()
            .find(|it| it["name"] == server.name());
        let is_mounted = !self
            .shell(server, "grep \" $PWD/app \" /proc/self/mountinfo || true")?
            .is_empty();
        if is_mounted || own.is_some_and(|it| it["wanted"] != "stopped") {
            return Ok(());
        }
        eprintln!("    {}: {manual:?}", server.name());
        let before = self.anywhere()?;
        self.shell(
            server,
            match manual {
                Manual::Restore => "echo backup | tee app/rows >app/log/rows",
                Manual::Empty => "find app -type f -delete",
                Manual::NewDisk => "mv app old; mkdir -p app/log; rm -r old",
                Manual::Move => "cp -pr app new; rm -r app; mv new app",
            },
        )?;
        self.excused.extend(&before - &self.anywhere()?);
        Ok(())
    }

    /// Brings the module back as a careless operator would, who accepts whatever a refusal offers. Returns the primary.
    fn recover(&mut self) -> anyhow::Result<Server> {
        self.on_both(work::SERVER_BACK)?;
        for server in Server::BOTH.into_iter().cycle().take(ATTEMPTS_MAX) {
            if self.module()?.is_null() {
                self.run(server, work::INSTALL.1, None)?;
            }
            self.run(server, work::MODULE_BACK.1, None)?;
            self.on_both(work::ADOPT)?;
            if !self.run(server, work::START_ALL.1, None)?
                && self.run(server, work::PRIM.1, None)?
            {
                self.run(server, work::START_ALL.1, None)?;
            }
            if let Ok(primary) = self.arena.cluster().wait_mirrored(PATIENCE) {
                return Ok(Server::named(&primary));
            }
        }
        bail!("no command brings the module back: {}", self.module()?)
    }

    /// The server and the directory of each set that the status names.
    fn named_sets(&self) -> anyhow::Result<Vec<(Server, PathBuf)>> {
        let set = |it: &Value| {
            Some((
                Server::named(it["server"].as_str()?),
                it["directory"].as_str()?.into(),
            ))
        };
        Ok(self.module()?["saved"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(set)
            .collect())
    }

    fn rows_in(&self, server: Server, directory: &Path) -> anyhow::Result<Vec<String>> {
        rows::below(self.arena.lab(), server.name(), directory)
    }

    /// Returns the rows that are saved instead of served.
    fn verify(&self, primary: Server) -> anyhow::Result<BTreeSet<String>> {
        let data = self.arena.lab().data_path();
        let mut missing =
            &BTreeSet::from_iter(rows::acknowledged(self.arena.lab())?) - &self.excused;
        let lost = &missing - &self.anywhere()?;
        ensure!(
            lost.is_empty(),
            "these synced rows exist on neither server: {lost:?}"
        );
        let mut served = self.rows_in(primary, &data.join("app"))?;
        // A directory that was removed from the module stays on both servers.
        for server in Server::BOTH {
            served.extend(self.rows_in(server, &data.join("reports"))?);
        }
        missing.retain(|row| !served.contains(row));
        wait::answer("a status that names the saved rows", || {
            let mut saved = BTreeSet::new();
            for (server, directory) in self.named_sets()? {
                saved.extend(self.rows_in(server, &directory)?);
            }
            ensure!(
                missing.is_subset(&saved),
                "no named set has {:?}",
                &missing - &saved
            );
            Ok(())
        })?;
        Ok(missing)
    }

    fn clean_up(&mut self) -> anyhow::Result<()> {
        for (server, directory) in self.named_sets()? {
            let number = directory.file_name().unwrap_or_default().to_string_lossy();
            self.run(server, &work::DISCARD.1.replace("SET", &number), None)?;
        }
        self.run(S1, work::UNSCHEDULE.1, None)?;
        fs::write(
            package(self.arena).join("conf/userconfig.xml"),
            &self.original,
        )?;
        // A nested directory can be removed only from a stopped module.
        if !self.run(S1, work::CONFIGURE.1, None)? {
            self.run(S1, "module stop app --all --wait 60", None)?;
            ensure!(
                self.run(S1, work::CONFIGURE.1, None)?,
                "the original configuration is refused"
            );
            self.run(S1, work::START_ALL.1, None)?;
        }
        let primary = Server::named(&self.arena.cluster().wait_mirrored(COMMAND_DEADLINE)?);
        let served = self.shell(
            primary,
            "rm -r app/log; touch app/rows; sync app; cat app/rows",
        )?;
        rows::set_acknowledged(self.arena.lab(), &served)
    }
}
