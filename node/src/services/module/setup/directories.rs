//! Adds or removes replicated directories, with one restart of the application, or of the Compose projects that use them.
//!
//! The standby stops first, so the primary alone is in sync when the change is committed, and its new directories become the source.

use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::peer::v1::{ControlRequest, Verb};
use api::plan::{Line, Plan};
use api::v1::{ChangeReply, ModuleRequest};
use consensus::state::command::{ChangeDirectories, SetWanted};
use consensus::state::{ClusterState, Command, MirrorRecord, Outline, ServerId, Wanted};
use module::{Compose, Package};
use protect::compose::observation::ListMembers;

use super::planned;
use super::preflight::request_of;
use crate::core::app::checker_change::Launch;
use crate::core::cluster::maintenance::{Maintenance, of_module};
use crate::core::mirror::start_choice::last_primary;
use crate::core::troubles::acceptances;
use crate::daemon::Daemon;
use crate::member::{Member, unix_ms};
use crate::modules::slots;
use crate::services::cluster::upgrade::programs::require_upgraded;
use crate::services::module::control::wait::{Until, WaitGoal, wait_until};
use crate::services::module::control::{numbered, run_on, stop};
use crate::services::module::maintenance::documents::{Editor, own_run};
use crate::services::module::protection::module_request;
use crate::services::rpc::agents::open_copy;
use crate::services::rpc::change::VerbChange;
use crate::services::rpc::disk_threads::{COPIES, STATE};
use crate::services::rpc::lookup::{newest_mirror, require_member};
use crate::services::rpc::refusal::Refusal;
use crate::services::rpc::task;
use crate::shell::open_files::{Bypass, Holder, about, find_bypass, find_other_holder};

const WHAT: &str = "the directories were not changed";
const DIRECTORIES_MAX_OF_PREVIOUS: usize = 16;
const SEARCH_MAX: Duration = Duration::from_secs(10);
const STEP_MAX: Duration = Duration::from_secs(400);

/// The warning that `directories` disappear from backups that stay on one file system.
pub(super) fn backup_notice(module: &str, directories: &[String]) -> Option<String> {
    (!directories.is_empty()).then(|| format!(
        "backups with --one-file-system or -x will silently skip {}; name the path in them, or use `skcli module backup {module}`", directories.join(", ")
    ))
}

/// The previous release rejects the entry that gives a module more directories than it supports.
pub(super) async fn require_room(
    member: &Member,
    what: &str,
    present: usize,
    new: &module::Configuration,
) -> Result<(), Refusal> {
    match (present + 1..=new.rfs.directories.len()).contains(&(DIRECTORIES_MAX_OF_PREVIOUS + 1)) {
        true => require_upgraded(member, what).await,
        false => Ok(()),
    }
}

/// Whether containers alone can tell that the `changed` directories join or leave the mirror.
fn concerns_only_containers<'a>(
    [old, new]: [&Package; 2],
    mut changed: impl Iterator<Item = &'a String>,
) -> bool {
    let configuration = new.configuration();
    let has_only_containers = configuration.units.is_empty() && configuration.user.is_none();
    let all = old
        .configuration()
        .compose
        .iter()
        .zip(&configuration.compose);
    let keeps_projects = all
        .into_iter()
        .any(|(old, new)| old.projects.is_subset(&new.projects));
    keeps_projects
        && Launch::of(old).lacks(&Launch::of(new)).is_none()
        && (has_only_containers || changed.all(|path| Compose::is_in_volume(Path::new(path))))
}

pub(super) struct DirectoryChange {
    record: MirrorRecord,
    added: Vec<String>,
    removed: Vec<String>,
    /// The paths of the new configuration at which other file systems may be mounted.
    local_paths: Vec<String>,
    /// The units of the new configuration.
    units: Vec<String>,
    /// Its Compose projects.
    projects: Vec<String>,
    /// The primary keeps running, and restarts only the projects that use those directories.
    keeps_serving: bool,
}

impl DirectoryChange {
    /// `None` if the directories stay as they are.
    pub(super) fn of(
        state: &ClusterState,
        record: &MirrorRecord,
        packages @ [_, package]: [&Package; 2],
    ) -> Result<Option<DirectoryChange>, Refusal> {
        let configuration = package.configuration();
        let new = &super::config::directories_of(&record.name, configuration)[..];
        if new == record.directories || crate::modules::unfinished::is_unfinished(record) {
            return Ok(None);
        }
        let without = |all: &[String], others: &[String]| {
            Vec::from_iter(all.iter().filter(|it| !others.contains(it)).cloned())
        };
        let (added, removed) = (
            without(new, &record.directories),
            without(&record.directories, new),
        );
        let change = DirectoryChange {
            keeps_serving: record.primary.is_some()
                && concerns_only_containers(packages, added.iter().chain(&removed)),
            record: record.clone(),
            added,
            removed,
            local_paths: [&request_of(configuration).local_paths, new].concat(),
            units: configuration.units.names.clone(),
            projects: (configuration.compose.iter())
                .flat_map(|compose| compose.projects.clone())
                .collect(),
        };
        let name = &record.name;
        for (added, removed) in change
            .added
            .iter()
            .flat_map(|added| change.removed.iter().map(move |removed| (added, removed)))
        {
            if Path::new(added).starts_with(removed) || Path::new(removed).starts_with(added) {
                let why =
                    format!("{added} overlaps {removed}; remove one before you add the other");
                return Err(Refusal::not_now(WHAT, why)
                    .next(format!("skcli module config {name} --export DIRECTORY")));
            }
        }
        let are_up = record.hosts().all(|host| state.is_up(host));
        let is_mirrored = record.primary.is_some()
            && record
                .hosts()
                .all(|it| record.in_sync.contains(&it) && record.wanted_on(it) == Wanted::Started);
        let is_stopped = record.primary.is_none()
            && record
                .hosts()
                .all(|it| record.wanted_on(it) == Wanted::Stopped);
        if !(are_up && (is_mirrored || is_stopped && record.diverged.is_empty())) {
            return Err(Refusal::not_now(
                WHAT,
                format!("both servers must be up, and {name} must be in sync or stopped on both"),
            )
            .next(format!("skcli module status {name}    # if it cannot resync: skcli module stop {name} --all --wait 300")));
        }
        if let Some(volume) = change.removed_volumes().next().filter(|_| !is_stopped) {
            return Err(Refusal::not_now(
                WHAT,
                format!("{name} would restart without the files of the volume at {volume}"),
            )
            .next(format!(
                "skcli module stop {name} --all --wait 300    # then repeat the command"
            )));
        }
        Ok(Some(change))
    }

    /// The removed directories inside one that stays.
    fn removed_volumes(&self) -> impl Iterator<Item = &String> {
        self.removed.iter().filter(|inner| {
            self.record
                .directories
                .iter()
                .any(|it| Path::new(inner).starts_with(it) && !self.removed.contains(it))
        })
    }

    /// Commits `command`, the new configuration.
    pub(super) async fn make(
        mut self,
        daemon: Arc<Daemon>,
        command: Command,
        author: String,
        is_dry_run: bool,
    ) -> Result<Plan, Refusal> {
        let member = require_member(&daemon, WHAT)?;
        let (name, source) = (&self.record.name, self.source(&member));
        let is_held = |state: &ClusterState| of_module(state, name, unix_ms()).is_some();
        let mut risks = Plan::default();
        // Any other user of the directories, and any obstacle, calls for a restart of the whole module.
        self.keeps_serving = self.keeps_serving
            && !is_held(&member.state())
            && require_upgraded(&member, WHAT).await.is_ok()
            && (self
                .try_out(&daemon, &member, &self.entry(&command, source))
                .await)
                .is_ok_and(|risks| risks.lines.is_empty());
        if !self.keeps_serving {
            risks = self.try_out(&daemon, &member, &command).await?;
        }
        let command = self.entry(&command, source);
        let mut plan = self.plan(&member.state(), source, is_dry_run);
        plan.extend(risks.into_iter().filter(|_| is_dry_run));
        if is_dry_run {
            return Ok(plan);
        }
        let installation = self.record.installation;
        let Some(primary) = self.record.primary else {
            return self
                .commit(&daemon, &member, command, &author)
                .await
                .map(|()| plan);
        };
        let editor = Editor::new(&member, WHAT, &author).noting_in(name);
        let marked = editor
            .edit(None, |all: &mut Maintenance| {
                _ = all.restarts.insert(installation, own_run(&member))
            })
            .await;
        // A mark whose proposal has timed out may be committed all the same, so it is removed too.
        let committed = match marked {
            Ok(_) => self.commit(&daemon, &member, command, &author).await,
            Err(refusal) => Err(refusal),
        };
        // Only a missing quorum makes this fail.
        while start_again(&editor, &self.record.outline()).await.is_err() {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        let servers = Vec::from_iter((!is_held(&member.state())).then_some(primary));
        let started = wait_until(
            &daemon,
            &member,
            WaitGoal {
                module: name,
                servers: &servers,
                until: Until::Leads,
            },
            STEP_MAX,
        )
        .await;
        committed?;
        plan.extend(started.map_err(|it| it.after(&plan))?);
        Ok(plan)
    }

    fn entry(&self, command: &Command, source: Option<ServerId>) -> Command {
        let (Command::ReconfigureModule(configuration), Some(source)) = (command, source) else {
            return command.clone();
        };
        let change = ChangeDirectories {
            configuration: configuration.clone(),
            source,
        };
        match self.keeps_serving {
            true => Command::ChangeServedDirectories(change),
            false => Command::ChangeDirectories(change),
        }
    }

    fn must_stop(&self, server: ServerId) -> bool {
        !self.keeps_serving || self.record.primary != Some(server)
    }

    /// The server whose added directories count. `None` before the first start.
    fn source(&self, member: &Member) -> Option<ServerId> {
        let record = &self.record;
        let preferred = [
            record.primary,
            last_primary(&member.state(), record),
            Some(member.id()),
        ];
        preferred
            .into_iter()
            .flatten()
            .chain(record.hosts())
            .find(|it| record.in_sync.contains(it))
    }

    /// Finds what can be found before anything stops.
    async fn try_out(
        &self,
        daemon: &Arc<Daemon>,
        member: &Arc<Member>,
        command: &Command,
    ) -> Result<Plan, Refusal> {
        self.refuse_empty_source(member).await?;
        let mut risks = Plan::default();
        let mut trial = VerbChange::new(member, WHAT, "", true);
        for server in self.record.hosts() {
            if self.must_stop(server) {
                trial.make(self.want(server, Wanted::Stopped)).await?;
            }
            let is_resync_target = self.source(member).is_some_and(|it| it != server);
            let request = ControlRequest {
                is_resync_target,
                ..self.preparation(true)
            };
            risks.extend(
                run_on(daemon, member, server, request, WHAT)
                    .await?
                    .into_plan(),
            );
        }
        trial.make(command.clone()).await.map(|()| risks)
    }

    /// Refuses a directory that has files only on the server whose copy would be replaced. The application would serve nothing.
    async fn refuse_empty_source(&self, member: &Arc<Member>) -> Result<(), Refusal> {
        let record = &self.record;
        let Some((source, other)) = self
            .source(member)
            .and_then(|source| Some((source, record.peer_of(source)?)))
        else {
            return Ok(());
        };
        // `check_volume` compares those inside a replicated directory.
        for directory in self.added.iter().filter(|path| !is_nested(record, path)) {
            let has_files =
                |server| planned::has_files(member, WHAT, directory, &self.local_paths, server);
            if has_files(source).await? || !has_files(other).await? {
                continue;
            }
            let (name, source, other) =
                (&record.name, member.name_of(source), member.name_of(other));
            let start = match record.primary {
                Some(_) => String::new(),
                None => format!("skcli module start {name} --all --wait 300 && "),
            };
            let why = format!(
                "{directory} is empty on {source}, whose files count, but has files on {other}"
            );
            return Err(Refusal::not_now(WHAT, why).next(format!(
                "{start}skcli module switchover {name} --wait 300    # to use the files of {other}; or move them away there. Then repeat the command"
            )));
        }
        Ok(())
    }

    fn want(&self, server: ServerId, wanted: Wanted) -> Command {
        Command::SetWanted(SetWanted {
            module: self.record.name.clone(),
            server,
            wanted,
        })
    }

    fn preparation(&self, is_dry_run: bool) -> ControlRequest {
        let (units, unmounted) = match self.keeps_serving {
            true => (Vec::new(), self.removed.clone()),
            false => (self.units.clone(), Vec::new()),
        };
        ControlRequest {
            directories: self.added.clone(),
            units,
            unmounted,
            projects: self.projects.clone(),
            ..numbered(
                Verb::AddDirectories,
                self.record.name.as_str(),
                "",
                is_dry_run,
            )
        }
    }

    async fn commit(
        &self,
        daemon: &Arc<Daemon>,
        member: &Arc<Member>,
        command: Command,
        author: &str,
    ) -> Result<(), Refusal> {
        let (name, mut servers) = (
            self.record.name.as_str(),
            Vec::from_iter(self.record.hosts()),
        );
        servers.sort_by_key(|it| Some(*it) == self.record.primary);
        for server in servers {
            // Also before the stop, which would unmount a volume that is mounted on the mirror.
            if self.added.iter().any(|it| is_nested(&self.record, it)) {
                run_on(daemon, member, server, self.preparation(false), WHAT).await?;
            }
            if self.must_stop(server) {
                let request = ModuleRequest {
                    wait_s: STEP_MAX.as_secs(),
                    ..module_request(name, author, &member.name_of(server))
                };
                stop::stop(daemon, request).await?;
            }
            let users = run_on(daemon, member, server, self.preparation(false), WHAT).await?;
            if !users.into_plan().lines.is_empty() {
                let why = "another program has begun to use one of them in the meantime";
                return Err(Refusal::not_now(WHAT, why).next("repeat the command"));
            }
        }
        let (_, now) = newest_mirror(member, WHAT, name).await?;
        if now.package != self.record.package
            || self
                .record
                .primary
                .is_some_and(|it| now.in_sync != [it].into())
        {
            return Err(Refusal::not_now(
                WHAT,
                "the roles or the configuration have changed in the meantime",
            )
            .next(format!("skcli module status {name}")));
        }
        VerbChange::new(member, WHAT, author, false)
            .awaited()
            .make(command)
            .await
    }

    fn plan(&self, state: &ClusterState, chosen: Option<ServerId>, is_dry_run: bool) -> Plan {
        let (record, name) = (&self.record, &self.record.name);
        let only = record
            .in_sync
            .first()
            .copied()
            .filter(|_| record.in_sync.len() == 1);
        let source = record
            .primary
            .or(only)
            .or(chosen)
            .map_or("the server that you promote".to_owned(), |it| {
                state.name_of(it)
            });
        let added = self.added.iter().map(|it| format!("{it} is replicated, starting from the files of {source}; the other server saves what differs"));
        let volumes = Vec::from_iter(self.removed_volumes());
        let removed = self.removed.iter().map(|it| {
            if volumes.contains(&it) {
                return format!("{it} is part of the directory around it");
            }
            format!("{it} is no longer replicated; its files stay, and {source} has the newest")
        });
        let mut plan = Plan::from_iter(added.chain(removed).map(|it| {
            if is_dry_run {
                Line::step(it)
            } else {
                Line::info(it)
            }
        }));
        plan.extend(volumes.iter().map(|it| Line::risk(format!("before the start, unmount {it} wherever it is a volume, and copy its files to the mount point"))));
        plan.extend(backup_notice(name.as_str(), &self.added).map(Line::notice));
        if record.primary.is_some() {
            plan.push(Line::risk(match self.keeps_serving {
                true => format!("the projects that use these directories restart once on {source}, and {name} cannot fail over until the resync has finished"),
                false => format!("{name} restarts once on {source}, and cannot fail over until the resync has finished"),
            }));
        } else if chosen.is_some() {
            plan.push(Line::advice(format!(
                "to start it: skcli module start {name} --all"
            )));
        } else if record.in_sync.len() > 1 {
            let last =
                last_primary(state, record).map_or("NAME".to_owned(), |it| state.name_of(it));
            plan.push(Line::advice(format!("to start it: skcli module promote {name} --server {last} && skcli module start {name} --all")));
        }
        plan
    }
}

/// Ends the restart, also for a daemon that has died in it. A copy that cannot start then raises its own alert.
pub(crate) async fn start_again(editor: &Editor<'_>, record: &Outline) -> Result<(), Refusal> {
    let state = crate::services::rpc::lookup::state_for_change(editor.member, WHAT).await?;
    if let Some(now) = state
        .modules
        .get(&record.name)
        .filter(|it| it.installation == record.installation)
    {
        let mut change = VerbChange::new(editor.member, WHAT, editor.author, false).awaited();
        for server in now
            .hosts()
            .filter(|it| !crate::core::cluster::maintenance::blocks(&state, *it))
        {
            change
                .make(Command::SetWanted(SetWanted {
                    module: now.name.clone(),
                    server,
                    wanted: Wanted::Started,
                }))
                .await?;
        }
    }
    editor
        .edit(None, |all: &mut Maintenance| {
            _ = all.restarts.remove(&record.installation)
        })
        .await
        .map(drop)
}

fn is_nested(record: &MirrorRecord, path: &str) -> bool {
    record
        .directories
        .iter()
        .any(|it| Path::new(path).starts_with(it))
}

/// Checks a directory that is added inside a replicated one. Its path can be read only once the module has stopped.
async fn check_nested(member: &Member, record: &MirrorRecord, path: &str) -> Result<(), Refusal> {
    let (name, server, owned) = (&record.name, member.name(), path.to_owned());
    let is_stopped = record.wanted_on(member.id()) == Wanted::Stopped;
    let is_directory = move || Ok(std::fs::symlink_metadata(owned).is_ok_and(|it| it.is_dir()));
    if is_stopped && !COPIES.run(WHAT, is_directory).await? {
        return Err(
            Refusal::not_now(WHAT, format!("{path} is not a directory on {server}")).next(format!(
                "{}    # on the primary, or on both servers while {name} is stopped",
                module::shell_words(&["mkdir", "-p", path])
            )),
        );
    }
    Ok(())
}

/// Refuses to add a volume that the application has used on this server, if the older files below its mount point would replace its data.
async fn check_volume(
    daemon: &Daemon,
    record: &MirrorRecord,
    server: &str,
    path: &str,
    is_resync_target: bool,
) -> Result<(), Refusal> {
    let (name, point) = (&record.name, std::path::PathBuf::from(path));
    let _open = open_copy(daemon, name).await;
    let copies = daemon
        .agent(name)
        .and_then(|it| it.report().borrow().copies.upgrade());
    let is_at_risk = COPIES.run(WHAT, move || {
        let mut is_at_risk = false;
        for copy in copies
            .ok_or_else(|| std::io::Error::other("the copy cannot be opened"))?
            .copies()
        {
            let volumes = copy.record_volumes().map_err(std::io::Error::other)?;
            is_at_risk |= if is_resync_target {
                volumes.used
            } else {
                volumes.lost
            }
            .contains(&point);
        }
        Ok(is_at_risk)
    });
    if !is_at_risk.await? {
        return Ok(());
    }
    let why = format!(
        "{name} has used a volume at {path} on {server}, and would get older files instead"
    );
    let first = match is_resync_target {
        true => format!(
            "skcli module start {name} --all --wait 300 && skcli module switchover {name} --wait 300 && "
        ),
        false => String::new(),
    };
    Err(Refusal::not_now(WHAT, why).next(format!("{first}skcli module stop {name} --all --wait 300    # with the volume unmounted; then mount it on {server}, and repeat the command")))
}

/// Runs on each server. A process that uses a new directory would keep the whole module from starting.
pub(crate) async fn here(
    daemon: &Daemon,
    request: &ControlRequest,
) -> Result<ChangeReply, Refusal> {
    let member = require_member(daemon, WHAT)?;
    let (_, record) = newest_mirror(&member, WHAT, &request.module).await?;
    let (mut directories, server) = (request.directories.clone(), member.name());
    for path in directories.iter().filter(|it| is_nested(&record, it)) {
        check_nested(&member, &record, path).await?;
        // The operator has given up the data of a lost volume.
        let alert = api::alerts::Kind::MountInside.id(&format!("{}:{server}", record.name));
        let is_accepted = acceptances(&member.state())
            .iter()
            .any(|it| it.id == alert && it.installation == record.installation);
        if request.dry_run && !is_accepted {
            check_volume(
                daemon,
                &record,
                server.as_str(),
                path,
                request.is_resync_target,
            )
            .await?;
        }
    }
    // The search of the module's own directories at each start covers these.
    directories.retain(|it| !is_nested(&record, it));
    let is_serving = record.primary == Some(member.id());
    let is_dry_run = request.dry_run;
    let unmounted = Vec::from_iter(request.unmounted.iter().map(PathBuf::from));
    let containers =
        match directories.is_empty() && unmounted.is_empty() || request.projects.is_empty() {
            true => Vec::new(),
            false => {
                let members = ListMembers(request.projects.clone());
                task::run(&member, member.id(), WHAT, members).await?
            }
        };
    // A socket or timer starts the service of its name.
    let units = request.units.iter();
    let services = Vec::from_iter(units.map(|unit| Path::new(unit).with_extension("service")));
    let users = COPIES.run(WHAT, move || {
        // The module stops its units and containers before it mounts a directory.
        let is_of_module = |holder: &Holder| {
            let groups = about(holder.process, "cgroup").unwrap_or_default();
            let unit = holder.unit.as_ref().map(PathBuf::from);
            unit.is_some_and(|unit| services.contains(&unit))
                || containers.iter().any(|id| groups.contains(id))
        };
        let search = |path: String| {
            // A dry run of `module add` has not created it.
            let directory = match std::fs::canonicalize(&path) {
                Err(error) if is_dry_run && error.kind() == std::io::ErrorKind::NotFound => {
                    return Ok(None);
                }
                found => found?,
            };
            let root = std::fs::File::open(&directory)?;
            let found = find_bypass(&[(&directory, root.as_fd())], is_of_module)?;
            Ok(found.map(|(_, bypass)| (path, bypass)))
        };
        let holder = find_other_holder(&unmounted, SEARCH_MAX, is_of_module)?;
        let of_unmounted = holder.map(|holder| {
            (
                holder.directory.display().to_string(),
                Bypass::Process(holder),
            )
        });
        directories
            .into_iter()
            .map(search)
            .chain([Ok(of_unmounted)])
            .collect::<std::io::Result<Vec<_>>>()
    });
    let mut risks = Vec::new();
    for (directory, bypass) in users.await?.into_iter().flatten() {
        let (user, remedy, is_login) = match bypass {
            Bypass::Process(it) | Bypass::Volume(it, _) => {
                let is_login =
                    about(it.process, "cgroup").is_some_and(|group| group.contains("/session-"));
                (
                    format!("{} (process {})", it.name, it.process),
                    it.way_out(),
                    is_login,
                )
            }
            Bypass::BindMount(point) => (
                format!("the bind mount {}", point.display()),
                module::shell_words(&["umount", &point.to_string_lossy()]),
                false,
            ),
        };
        if is_login || !is_serving {
            return Err(Refusal::not_now(
                WHAT,
                format!("{user} uses {directory}, and is not part of the module"),
            )
            .next(format!("{remedy}    # on {server}")));
        }
        risks.push(Line::risk(format!("{user} uses {directory} on {server}; unless it stops with the application, the change is refused after the restart")));
    }
    if !request.dry_run {
        let added = request.directories.clone();
        let copies = daemon
            .agent(&record.name)
            .and_then(|it| it.report().borrow().copies.upgrade());
        for copy in copies.iter().flat_map(|it| it.outermost()) {
            copy.keep_mounted(added.iter().map(Into::into).collect());
        }
        drop(copies);
        STATE
            .run(WHAT, move || {
                slots::add(&member.module_dir(&record.name)?, &record, added)
            })
            .await?;
    }
    Ok(ChangeReply::new(risks, 0))
}
