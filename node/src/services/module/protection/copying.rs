//! What all copies of plain files share in the daemon: the two servers, and the words for what was not copied.

use std::collections::BTreeSet;
use std::path::PathBuf;

use consensus::state::ServerId;
use module::shell_words;
use protect::fallback::starts::Known;
use protect::fallback::{FindFallback, StoreFallback};
use protect::files::{Apply, Comparison, CopyTask, Damage, Held, Servers, Set, Side, Update};

use super::abridged;
use crate::member::Member;
use crate::services::rpc::refusal::Refusal;
use crate::services::rpc::task;
use crate::shell::task::backup_directory;

pub(super) const PATHS_SHOWN_MAX: usize = 3;

/// The source and the target of a copy of one module's files.
#[derive(Clone, Copy)]
pub(super) struct Route<'a> {
    pub(super) member: &'a Member,
    pub(super) what: &'a str,
    pub(super) module: &'a str,
    pub(super) servers: [ServerId; 2],
}

impl Servers for Route<'_> {
    type Error = Refusal;

    async fn run<T: CopyTask>(&self, side: Side, task: T) -> Result<T::Output, Refusal> {
        let server = match side {
            Side::Source => self.servers[0],
            Side::Target => self.servers[1],
        };
        task::run(self.member, server, self.what, task).await
    }
}

pub(super) fn paths<'a>(all: impl IntoIterator<Item = &'a PathBuf>) -> String {
    abridged(all.into_iter().map(|path| path.display()), PATHS_SHOWN_MAX)
}

/// The arguments of `--file`.
pub(super) fn chosen_paths(what: &str, files: &[String]) -> Result<BTreeSet<PathBuf>, Refusal> {
    match files.iter().find(|file| !file.starts_with('/')) {
        Some(file) => Err(Refusal::invalid(
            what,
            format!("{file:?} is not an absolute path"),
        )),
        None => Ok(files.iter().map(PathBuf::from).collect()),
    }
}

impl Route<'_> {
    fn names(&self) -> [String; 2] {
        self.servers.map(|server| self.member.name_of(server))
    }

    /// Records the source's versions, and returns what the target must apply.
    pub(super) async fn send(&self, comparison: Comparison) -> Result<Update, Refusal> {
        comparison.send(self, self.module).await
    }

    /// Changes only files and records, and no account or unit.
    pub(super) async fn copy(&self, comparison: Comparison) -> Result<(), Refusal> {
        let update = self.send(comparison).await?;
        if update.is_empty() {
            return Ok(());
        }
        let apply = Apply {
            module: self.module.to_owned(),
            update,
            backup: backup_directory(),
        };
        self.run(Side::Target, apply).await
    }

    pub(super) fn require_sound(&self, comparison: &Comparison) -> Result<(), Refusal> {
        let [source, target] = self.names();
        let volume = |server: &str, point: &PathBuf| {
            format!(
                "on {server}, the file system at {} is not mounted or has been replaced",
                point.display()
            )
        };
        let (why, otherwise) = match &comparison.damage {
            None => return Ok(()),
            Some(Damage::Moved { from, to, set }) => {
                let (from, to) = (from.display(), to.to_string_lossy());
                let why = format!(
                    "on {source}, {from} has become a link to {to}, which is not copied, so {target} keeps its files"
                );
                let option = match set {
                    Set::Settings => "--file",
                    Set::Content => "--dir",
                };
                let next = shell_words(&["skcli", "module", "add", self.module, option, &to]);
                return Err(Refusal::not_now(self.what, why).next(next));
            }
            Some(Damage::SourceVolume(point)) => (volume(&source, point), "mount it again"),
            Some(Damage::TargetVolume(point)) => (volume(&target, point), "mount it again"),
            Some(Damage::Vanished(path)) => (
                format!(
                    "on {source}, all or most of {} has vanished",
                    path.display()
                ),
                "put the files back",
            ),
        };
        Err(Refusal::not_now(
            self.what,
            format!("{why}, so nothing is copied to {target}"),
        )
        .next(format!(
            "skcli module match {} --from {source}    # if that is intended; otherwise {otherwise}",
            self.module
        )))
    }

    /// Names the files that stay different until an operator chooses.
    pub(super) fn require_decided(&self, comparison: &Comparison) -> Result<(), Refusal> {
        let (held, [source, target]) = (&comparison.held, self.names());
        if held.is_empty() {
            return Ok(());
        }
        let kinds = [
            (
                Held::Conflict,
                format!("{source} and {target} have both changed"),
            ),
            (Held::NewerOnTarget, format!("only {target} has changed")),
        ];
        let sentences = kinds.into_iter().filter_map(|(kind, who)| {
            let of_kind = Vec::from_iter(held.keys().filter(|path| held[*path] == kind));
            (!of_kind.is_empty()).then(|| format!("{who} {}", paths(of_kind)))
        });
        let why = Vec::from_iter(sentences).join("; ");
        let mut command = ["skcli", "module", "match", self.module, "--from", &source]
            .map(str::to_owned)
            .to_vec();
        for path in held.keys().filter(|_| held.len() <= PATHS_SHOWN_MAX) {
            command.extend(["--file".to_owned(), path.display().to_string()]);
        }
        Err(Refusal::not_now(self.what, why).next(format!(
            "{}    # or use --from {target} to keep what {target} has; --file chooses for one file. Both show the differences first",
            shell_words(&command)
        )))
    }

    /// Tells each server with which settings the other one has started. With `shares_fallback`, both get that of the source, if it has one.
    pub(super) async fn share_starts(
        &self,
        [ours, theirs]: [&Known; 2],
        shares_fallback: bool,
    ) -> Result<(), Refusal> {
        let [source, target] = self.servers;
        let differs = shares_fallback && ours.fallback != theirs.fallback;
        for (from, known, to, other, sends_fallback) in [
            (
                source,
                ours,
                target,
                theirs,
                differs && ours.fallback.is_some(),
            ),
            (
                target,
                theirs,
                source,
                ours,
                differs && ours.fallback.is_none(),
            ),
        ] {
            if other.includes(known) && !sends_fallback {
                continue;
            }
            let module = self.module.to_owned();
            let find = FindFallback {
                module: module.clone(),
            };
            let store = StoreFallback {
                module,
                fallback: match sends_fallback {
                    true => task::run(self.member, from, self.what, find).await?,
                    false => None,
                },
                started: known.started.clone(),
            };
            task::run(self.member, to, self.what, store).await?;
        }
        Ok(())
    }
}
