//! The changes that make the accounts and configuration files of one server match those of the other.

use std::path::{Path, PathBuf};

use api::plan::{Kind, Line};
use consensus::state::ServerId;
use protect::accounts::{Alignment, Move, Names, Renumber};
use protect::files::{Choice, Comparison, Entry, Party, Scope, Set};
use protect::inventory::{Inspect, Inventory};
use protect::standby::{Adjust, OwnData};

use super::copying::Route;
use super::joined;
use crate::member::Member;
use crate::services::module::setup::difference::of_texts;
use crate::services::rpc::refusal::Refusal;
use crate::services::rpc::task;

/// A plan lists this many files, and counts the others.
const FILES_SHOWN_MAX: usize = 30;
const LINE_CHARACTERS_MAX: usize = 200;

pub(super) struct Side {
    pub(super) id: ServerId,
    pub(super) name: String,
    pub(super) has: Inventory,
}

pub(super) struct Adjustment {
    pub(super) source: Side,
    pub(super) target: Side,
    pub(super) accounts: Alignment,
    pub(super) files: Comparison,
    scope: Scope,
    /// An operator has decided that the source wins, also against what the target changes before the copy.
    is_chosen: bool,
    /// Relative to the root directory of the target's daemon.
    backup: PathBuf,
}

/// Which accounts get equal numbers.
pub(super) enum Numbers<'a> {
    /// Those of the request. These further ones only have to exist.
    Aligned(&'a Names),
    /// Those of the request except these, whose numbers are right on the target.
    Except(&'a Names),
    /// Only the owners of the request, and not the accounts of `<match>`.
    OfOwners,
}

impl Side {
    fn party(&self) -> Party<'_> {
        Party {
            member: self.id.0,
            snapshot: &self.has.snapshot,
            past: self.has.past.as_ref(),
        }
    }
}

impl Adjustment {
    /// Plans to make all files equal. [`Adjustment::choose`] restricts that.
    pub(super) async fn plan(
        member: &Member,
        what: &str,
        servers: [ServerId; 2],
        wanted: Inspect,
        numbers: Numbers<'_>,
    ) -> Result<Adjustment, Refusal> {
        let read = async |id, lookups, further_files| {
            Ok::<_, Refusal>(Side {
                id,
                name: member.name_of(id),
                has: task::run(
                    member,
                    id,
                    what,
                    Inspect {
                        lookups,
                        further_files,
                        ..wanted.clone()
                    },
                )
                .await?,
            })
        };
        let mut source = read(servers[0], Default::default(), Default::default()).await?;
        let mut others = source.has.snapshot.owners();
        let all = &wanted.owners | &source.has.accounts.with_groups(&wanted.matching.accounts);
        let owners = match numbers {
            Numbers::Aligned(further) => {
                others.extend(further.iter().cloned());
                all
            }
            Numbers::Except(kept) => &all - kept,
            Numbers::OfOwners => wanted.owners.clone(),
        };
        let scope = Scope::of(Set::Settings, &wanted.matching);
        let named = source.has.snapshot.files.keys();
        let named = named.filter(|path| !scope.has(path)).cloned().collect();
        let lookups = source.has.accounts.keys(&(&owners | &others));
        let target = read(servers[1], lookups, named).await?;
        source
            .has
            .accounts
            .drop_privileges(&target.has.privileges, &wanted.matching.accounts);
        let accounts =
            Alignment::plan(&source.has.accounts, &target.has.accounts, &owners, &others);
        Ok(Adjustment {
            accounts: accounts.map_err(|it| Refusal::not_now(what, it.why).next(it.next))?,
            files: Comparison::new(&scope, source.party(), target.party(), &Choice::All),
            scope,
            is_chosen: true,
            backup: crate::shell::task::backup_directory(),
            source,
            target,
        })
    }

    /// Files that are copied before their package is installed would make its installation ask questions.
    pub(super) fn require_software(&self, what: &str) -> Result<(), Refusal> {
        let (name, software) = (&self.target.name, &self.target.has.software);
        let mut missing = software.missing_packages.clone();
        missing.retain(|it| self.source.has.software.versions.contains_key(it));
        if !missing.is_empty() {
            let why = format!("{name} is missing the packages {}", joined(&missing));
            return Err(Refusal::not_now(what, why).next(format!(
                "{} {}    # on {name}; then repeat the command",
                software.install_command,
                missing.join(" ")
            )));
        }
        if !software.missing_paths.is_empty() {
            let why = format!(
                "{name} is missing {}, which has no package and is too large to be copied",
                joined(software.missing_paths.iter().map(|it| it.display()))
            );
            return Err(Refusal::not_now(what, why).next(format!(
                "install it on {name} as it is on {}, then repeat the command",
                self.source.name
            )));
        }
        Ok(())
    }

    pub(super) fn choose(&mut self, choice: &Choice) {
        let [source, target] = [&self.source, &self.target].map(Side::party);
        self.files = Comparison::new(&self.scope, source, target, choice);
        self.is_chosen = *choice != Choice::None;
    }

    pub(super) fn route<'a>(
        &self,
        member: &'a Member,
        what: &'a str,
        module: &'a str,
    ) -> Route<'a> {
        Route {
            member,
            what,
            module,
            servers: [self.source.id, self.target.id],
        }
    }

    /// Whether `path` is compared, or has compared files below it.
    pub(super) fn covers(&self, path: &Path) -> bool {
        let mut files = [&self.source, &self.target]
            .into_iter()
            .flat_map(|side| side.has.snapshot.files.keys());
        self.scope.has(path) || files.any(|file| file.starts_with(path))
    }

    /// Whether it replaces a file that was changed on the target at or after `unix_ms`.
    pub(super) fn replaces_edit_since(&self, unix_ms: i64) -> bool {
        let target = &self.target.has.snapshot;
        let mut replaced = self.files.overruled.iter();
        replaced.any(|path| {
            target.files.contains_key(path) && target.changed_unix_ms(path) >= Some(unix_ms)
        })
    }

    pub(super) fn has_files(&self) -> bool {
        !self.files.update.notable_paths().is_empty()
    }

    pub(super) fn has_new_directories(&self) -> bool {
        !self
            .target
            .has
            .snapshot
            .has_directories_of(&self.source.has.snapshot)
    }

    /// What happens on the target.
    pub(super) fn steps(&self) -> Vec<String> {
        let (source, target) = (&self.source.name, &self.target.name);
        let moves = || self.accounts.on_standby.iter().flatten();
        let renumbered = moves().map(|Move { account, to }| {
            format!("{} {} ({} to {to})", account.kind, account.name, account.id)
        });
        let mut steps = Vec::from_iter(step(target, renumbered, "renumbered on all disks"));
        steps.extend(restarts(moves(), target));
        let (known, missing): (Vec<_>, Vec<_>) = self
            .accounts
            .ensured
            .iter()
            .partition(|it| self.target.has.accounts.named(it.kind, &it.name).is_some());
        steps.extend(step(
            target,
            missing
                .iter()
                .map(|it| format!("{} {} ({})", it.kind, it.name, it.id)),
            "created",
        ));
        steps.extend(step(
            target,
            known.iter().map(|it| format!("{} {}", it.kind, it.name)),
            &format!("added to the same groups as on {source}"),
        ));
        let changed = self.files.update.notable_paths();
        for (exists, action) in [
            ([true, true], "replaced from"),
            ([true, false], "copied from"),
            ([false, true], "removed, as on"),
        ] {
            let paths = changed
                .iter()
                .take(FILES_SHOWN_MAX)
                .filter(|it| self.versions(it).map(|it| it.is_some()) == exists);
            steps.extend(step(
                target,
                paths.map(|it| it.display().to_string()),
                &format!("{action} {source}"),
            ));
        }
        let more = changed.len().saturating_sub(FILES_SHOWN_MAX);
        steps.extend((more > 0).then(|| format!("on {target}, {more} more files are changed")));
        if changed
            .iter()
            .any(|path| self.target.has.snapshot.files.contains_key(*path))
        {
            steps.push(format!(
                "on {target}, the former files are saved below /{}",
                self.backup.with_file_name("").display()
            ));
        }
        steps
    }

    fn versions(&self, path: &Path) -> [Option<&Entry>; 2] {
        [&self.source, &self.target].map(|side| side.has.snapshot.entry(path))
    }

    /// The changed lines. They may be secret, so they belong only in the response to an administrator.
    pub(super) fn differences(&self) -> Vec<Line> {
        let mut lines = Vec::new();
        for path in self
            .files
            .update
            .notable_paths()
            .into_iter()
            .take(FILES_SHOWN_MAX)
        {
            lines.push(format!(
                "{} (- {}, + {}):",
                path.display(),
                self.target.name,
                self.source.name
            ));
            if let [Some(new), Some(old)] = self.versions(path).map(|it| it.map(Entry::attributes))
                && new != old
            {
                lines.extend([
                    format!("  - owner and mode {old}"),
                    format!("  + owner and mode {new}"),
                ]);
            }
            match self
                .versions(path)
                .map(|it| it.map(Entry::bytes).unwrap_or_default())
            {
                [new, old] if new == old => {}
                both if both
                    .iter()
                    .any(|it| String::from_utf8_lossy(it).contains("PRIVATE KEY-----")) =>
                {
                    lines.push("  (a private key)".to_owned())
                }
                [new, old] => lines.extend(of_texts(&old, &new)),
            }
        }
        lines
            .iter()
            .map(|it| {
                Line::new(
                    Kind::Difference,
                    String::from_iter(it.chars().take(LINE_CHARACTERS_MAX)),
                )
            })
            .collect()
    }

    /// Changes the target, and enables these units there.
    pub(super) async fn apply(
        self,
        member: &Member,
        what: &str,
        module: &str,
        enabled: Vec<String>,
    ) -> Result<(), Refusal> {
        let route = self.route(member, what, module);
        let mut update = route.send(self.files).await?;
        if self.is_chosen
            || self
                .accounts
                .on_standby
                .iter()
                .any(|round| !round.is_empty())
        {
            update.accept_later_changes();
        }
        let renumber = Renumber {
            rounds: self.accounts.on_standby.into(),
            units: Vec::new(),
            skipped: replicated_on(member, self.target.id),
        };
        let adjust = Adjust {
            module: module.to_owned(),
            renumber,
            accounts: self.accounts.ensured,
            update,
            backup: self.backup,
            enabled,
            started: self.source.has.starts.started,
        };
        task::run(member, self.target.id, what, adjust).await
    }
}

/// One line for all `objects` of an action, so that a plan fits on a screen.
pub(super) fn step(
    server: &str,
    objects: impl Iterator<Item = String>,
    action: &str,
) -> Option<String> {
    let objects = Vec::from_iter(objects);
    let verb = if objects.len() == 1 { "is" } else { "are" };
    (!objects.is_empty()).then(|| format!("on {server}, {} {verb} {action}", joined(objects)))
}

pub(super) fn renamings<'a>(server: &'a str, data: &'a [OwnData]) -> impl Iterator<Item = String> {
    data.iter().filter_map(move |it| {
        let (path, saved) = (it.path.display(), it.saved_as.as_ref()?.display());
        Some(format!("on {server}, {path} is renamed to {saved}"))
    })
}

pub(super) fn renumbering(Move { account, to }: &Move, server: &str) -> String {
    format!(
        "on {server}, {} {} and its files change from number {} to {to}",
        account.kind, account.name, account.id
    )
}

pub(super) fn restarts<'a>(moves: impl Iterator<Item = &'a Move>, server: &str) -> Option<String> {
    let services = std::collections::BTreeSet::from_iter(moves.flat_map(|it| &it.account.services));
    (!services.is_empty()).then(|| {
        format!(
            "on {server}, these services are stopped while their accounts change: {}",
            joined(services)
        )
    })
}

/// The directories on `server` whose owners must not be renumbered.
pub(super) fn replicated_on(member: &Member, server: ServerId) -> Vec<PathBuf> {
    let state = member.state();
    let modules = state
        .modules
        .values()
        .filter(|it| it.servers.contains(&server) && !it.in_sync.is_empty());
    modules
        .flat_map(|it| &it.directories)
        .map(PathBuf::from)
        .collect()
}
