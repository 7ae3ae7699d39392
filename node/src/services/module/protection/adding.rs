//! `skcli module add`. It prepares the standby as `protect` does, and then is an ordinary change of the configuration.

mod extension;
mod units;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::plan::{Kind, Line, Plan};
use api::v1::{AddPathsRequest, ChangeReply, ConfigureRequest, ModuleRequest};
use module::{Configuration, Matching, Package, Test};
use protect::application::Application;
use protect::coverage::Coverage;
use protect::discovery::{Discover, Measure};
use protect::files::Choice;
use protect::inventory::Inspect;
use protect::logins::Occasion;
use protect::standby::CheckStandby;

use self::extension::extended;
use super::adjustment::{Adjustment, Numbers};
use super::matching::{primary_and_standby, require_numbers};
use super::mirrors::to_create;
use super::proposal::{WHAT, absolute, test_of};
use super::{logins, module_request};
use crate::core::cluster::farm_source::FarmSource;
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::module::control::restart::restart;
use crate::services::module::setup::config::{self, Missing};
use crate::services::rpc::lookup::{newest_mirror, newest_outline, require_member};
use crate::services::rpc::refusal::{Refusal, chain};
use crate::services::rpc::task;
use consensus::state::{Outline, ServerId};
use protect::system::System;
use protect::system::runtime::CheckAddedDirectories;

const RESTART_WAIT_S: u64 = 400;

pub(super) async fn add(
    daemon: Arc<Daemon>,
    request: AddPathsRequest,
) -> Result<ChangeReply, Refusal> {
    let (member, module) = (require_member(&daemon, WHAT)?, &request.module);
    let (state, outline) = newest_outline(&member, WHAT, module).await?;
    if let Some(source) = FarmSource::of(&state, &outline.name) {
        return Box::pin(add_to_farm(&daemon, &outline, source.server, &request)).await;
    }
    let (state, record) = newest_mirror(&member, WHAT, module).await?;
    let old = config::read_package(&member, WHAT, &record.package).await?;
    let known = old.configuration();
    let mut named = new_parts(&request, known)?;
    let test = new_test(&request, known)?;
    let mut adds_logins = request.logins && !known.matching.has_logins;
    let dropped = to_drop(&request, known)?;
    if is_empty(&named) && !adds_logins && test.is_none() && dropped.is_empty() {
        return Ok(ChangeReply::new(
            [format!("nothing to do: {module} already has that")],
            record.epoch.0,
        ));
    }
    let servers @ [primary, standby] = primary_and_standby(&state, &record, WHAT)?;
    if let Some(system) = System::of(module, known) {
        let check = CheckAddedDirectories(system, named.directories.clone());
        task::run(&member, primary, WHAT, check).await?;
    }
    let adds_programs = has_programs(&named);
    let mut found = match adds_programs {
        false => measure(&member, primary, named).await?,
        true => {
            named.has_logins = adds_logins.then_some(true);
            Box::pin(units::discover(&member, primary, known, named)).await?
        }
    };
    found.matching.has_logins |= adds_logins;
    adds_logins = found.matching.has_logins;
    let bytes = extended(&member, &record.outline(), &old, &found, &dropped, test).await?;
    let new = Package::read(&bytes)
        .map_err(|it| Refusal::invalid(WHAT, chain(it)).next("skcli module add --help"))?;
    let configure = |dry_run| {
        let change = ConfigureRequest {
            module: module.clone(),
            package: bytes.clone().into(),
            version: 0,
            dry_run,
            author: request.author.clone(),
            replaces_hash: record.package.to_string(),
        };
        Box::pin(config::change(&daemon, change, Missing::Create))
    };
    let mut reply = configure(true).await?;
    let mut lines = Plan::default();
    let line = line_of(&request);
    let matching = Coverage::of(new.configuration()).matching;
    if !found.compared.is_empty() {
        // Fails if the module would have too many files to compare.
        let all = Inspect {
            matching: matching.clone(),
            ..Inspect::default()
        };
        task::run(&member, primary, WHAT, all).await?;
    }
    if adds_programs {
        let new = new.configuration();
        let preparation =
            units::Preparation::plan(&member, servers, &request, [known, new], &found).await?;
        lines = preparation.lines(&request, [known, new], &found);
        if !request.dry_run {
            let applied = preparation.apply(&member, module, [known, new], &found);
            Box::pin(applied).await?;
        }
    } else if !found.replicated.is_empty() || !found.compared.is_empty() {
        let wanted = Inspect {
            matching: Matching {
                files: found.compared.keys().cloned().collect(),
                ignored: matching.ignored,
                ..Matching::default()
            },
            owners: found
                .owners
                .iter()
                .filter(|_| !new.configuration().has_own_mounts())
                .cloned()
                .collect(),
            directories: found
                .replicated
                .keys()
                .map(|it| to_create(it, new.configuration()))
                .collect(),
            module: module.to_owned(),
            ..Inspect::default()
        };
        let mut adjustment =
            Adjustment::plan(&member, WHAT, servers, wanted, Numbers::OfOwners).await?;
        adjustment.choose(&only_named());
        require_numbers(&adjustment)?;
        let own_data = task::run(&member, standby, WHAT, CheckStandby(found.clone())).await?;
        lines.extend(own_data.iter().map(|it| Line::risk(format!("{} has files in {} too, which are saved and replaced; if the application wrote them before a failover, see: skcli module diverged {module}", adjustment.target.name, it.path.display()))));
        let steps = adjustment.steps();
        // A daemon with --root cannot adjust its machine. The change of the configuration creates plain directories.
        if !request.dry_run && (!steps.is_empty() || member.paths.root() == Path::new("/")) {
            adjustment.apply(&member, WHAT, module, Vec::new()).await?;
        }
        lines.extend(steps.into_iter().map(line));
    }
    // All files of a whole server are queued in that way.
    let is_queued = new.configuration().rfs.tuning.queues_changes && !known.is_whole_server();
    if !found.replicated.is_empty() && is_queued && !found.is_write_behind {
        lines.push(Line::risk("with cache=\"writebehind\", a failover loses the last changes that the application has not synced"));
    }
    if adds_logins {
        let steps = logins::steps(
            &logins::plan(&member, servers, Occasion::Start).await?,
            &state.name_of(standby),
        );
        if !request.dry_run {
            logins::copy(&member, servers, Occasion::Start).await?;
        }
        lines.extend(steps.into_iter().map(line));
    }
    if !request.dry_run {
        reply = configure(false).await.map_err(|it| it.after(&lines))?;
    }
    if !adds_programs {
        return Ok(reply.followed_by(lines));
    }
    let has_restarted = !found.replicated.is_empty() || !dropped.is_empty();
    let needs_restart = known.parts().lacks(&new.configuration().parts()).is_some();
    // Other directories have restarted it already. The advice is to restart it.
    let change = reply.into_plan().into_iter();
    lines.extend(change.filter(|line| {
        line.is_risk() && has_restarted
            || [Kind::Step, Kind::Info, Kind::Notice].contains(&line.kind())
    }));
    if !request.dry_run && needs_restart && !has_restarted && record.primary.is_some() {
        let order = ModuleRequest {
            wait_s: RESTART_WAIT_S,
            ..module_request(module, &request.author, "")
        };
        let restarted = restart(&daemon, order).await;
        lines.extend(
            restarted
                .map_err(|refusal| refusal.after(&lines))?
                .into_plan(),
        );
    }
    Ok(ChangeReply::new(lines, record.epoch.0))
}

fn line_of(request: &AddPathsRequest) -> fn(String) -> Line {
    if request.dry_run {
        Line::step
    } else {
        Line::info
    }
}

/// The records of the module's other files and volumes must stay as they are.
fn only_named() -> Choice {
    Choice::Paths(["/".into()].into())
}

fn has_programs(named: &Discover) -> bool {
    !named.units.is_empty() || !named.projects.is_empty()
}

fn is_empty(named: &Discover) -> bool {
    !has_programs(named)
        && named.directories.is_empty()
        && named.files.is_empty()
        && named.local.is_empty()
}

async fn measure(
    member: &Member,
    server: ServerId,
    mut named: Discover,
) -> Result<Application, Refusal> {
    // These need not exist.
    let local = std::mem::take(&mut named.local);
    let mut found = task::run(member, server, WHAT, Measure(named)).await?;
    found.matching.files.extend(found.compared.keys().cloned());
    found.matching.ignored = local.into_iter().collect();
    Ok(found)
}

/// The directories of `--drop` that the module still replicates.
fn to_drop(request: &AddPathsRequest, old: &Configuration) -> Result<Vec<PathBuf>, Refusal> {
    let [mut dropped, added, _] = absolute([&request.dropped, &request.directories, &Vec::new()])?;
    let (replicated, module) = (&old.rfs.directories, &request.module);
    let obstacle = |path: &PathBuf| match replicated.iter().rfind(|top| path.starts_with(top)) {
        _ if added.iter().any(|new| new.starts_with(path)) => {
            Some("overlaps a directory of --dir; drop it first".to_owned())
        }
        Some(_) if old.is_whole_server() || old.has_own_address() => Some(format!(
            "holds files of the whole server or guest of {module}"
        )),
        Some(top) if !replicated.contains(path) => {
            Some(format!("is only a part of {}", top.display()))
        }
        _ => None,
    };
    if let Some((path, why)) = dropped
        .iter()
        .find_map(|path| Some((path, obstacle(path)?)))
    {
        return Err(Refusal::invalid(WHAT, format!("{} {why}", path.display()))
            .next(format!("skcli module config {module}")));
    }
    dropped.sort();
    dropped.dedup();
    dropped.retain(|path| replicated.contains(path));
    Ok(dropped)
}

/// `None` if the test stays as it is.
fn new_test(
    request: &AddPathsRequest,
    old: &Configuration,
) -> Result<Option<Option<Test>>, Refusal> {
    let test = test_of(&request.test, &request.expect)?;
    if old.is_whole_server() && test.as_ref().is_some_and(|test| test.url().is_some()) {
        let inside = module::shell_words(&[
            "skcli",
            "module",
            "exec",
            &request.module,
            "--",
            "curl",
            "-fsS",
            &request.test,
        ]);
        let option = module::shell_words(&["--test", &inside]);
        return Err(
            Refusal::invalid(WHAT, "a host cannot connect to the system that it runs")
                .next(format!("repeat the command with {option}")),
        );
    }
    Ok((!request.test.is_empty() && test.as_ref() != old.test()).then_some(test))
}

/// The source then copies the new paths by itself.
async fn add_to_farm(
    daemon: &Arc<Daemon>,
    record: &Outline,
    source: ServerId,
    request: &AddPathsRequest,
) -> Result<ChangeReply, Refusal> {
    let (member, module) = (require_member(daemon, WHAT)?, &record.name);
    let of_mirror = [&request.units, &request.compose, &request.dropped];
    if request.logins || of_mirror.iter().any(|list| !list.is_empty()) {
        return Err(Refusal::invalid(
            WHAT,
            "only a mirror takes --logins, --unit, --compose and --drop",
        )
        .next(format!("skcli module config {module} --export DIRECTORY")));
    }
    let old = config::read_package(&member, WHAT, &record.package).await?;
    let mut named = new_parts(request, old.configuration())?;
    let test = new_test(request, old.configuration())?;
    named.directories.retain(|path| {
        !old.configuration()
            .matching
            .content
            .iter()
            .any(|it| path.starts_with(it))
    });
    if is_empty(&named) && test.is_none() {
        return Ok(ChangeReply::new(
            [format!("nothing to do: {module} already has that")],
            record.epoch.0,
        ));
    }
    let mut found = measure(&member, source, named).await?;
    found.is_farm = true;
    found.keep_content();
    let change = ConfigureRequest {
        module: module.to_string(),
        package: extended(&member, record, &old, &found, &[], test)
            .await?
            .into(),
        version: 0,
        dry_run: request.dry_run,
        author: request.author.clone(),
        replaces_hash: record.package.to_string(),
    };
    let reply = config::change(daemon, change, Missing::Create).await?;
    let follows = format!(
        "the other servers get those files from {}, and save their own",
        member.name_of(source)
    );
    let has_files = !found.replicated.is_empty() || !found.compared.is_empty();
    Ok(reply.followed_by(has_files.then_some(follows)))
}

/// The units, projects and paths of the options that the module does not have yet.
fn new_parts(request: &AddPathsRequest, old: &Configuration) -> Result<Discover, Refusal> {
    let lists = absolute([&request.directories, &request.files, &request.local])?;
    if lists.iter().all(Vec::is_empty)
        && !request.logins
        && request.units.is_empty()
        && request.compose.is_empty()
        && request.dropped.is_empty()
        && request.test.is_empty()
    {
        return Err(
            Refusal::invalid(WHAT, "no unit, project, path or test is named")
                .next(format!("skcli module coverage {}", request.module)),
        );
    }
    let [mut directories, mut files, mut local] = lists;
    let is_replicated = |path: &PathBuf| old.rfs.directories.iter().any(|it| path.starts_with(it));
    let is_local = |path: &PathBuf| old.matching.ignored.iter().any(|it| path.starts_with(it));
    local.retain(|it| !is_local(it));
    let conflicts = [
        (
            local.iter().find(|path| {
                is_replicated(path) || directories.iter().any(|it| path.starts_with(it))
            }),
            "is in a replicated directory, so it cannot be local",
        ),
        (
            files
                .iter()
                .chain(directories.iter().filter(|it| is_replicated(it)))
                .find(|it| is_local(it)),
            "is local, by an <ignore> of the module",
        ),
        (
            directories.iter().find(|path| {
                !is_replicated(path) && old.rfs.directories.iter().any(|it| it.starts_with(path))
            }),
            "contains a replicated directory; name its other subdirectories instead",
        ),
    ];
    if let Some((path, why)) = conflicts
        .into_iter()
        .find_map(|(path, why)| Some((path?, why)))
    {
        return Err(Refusal::invalid(WHAT, format!("{} {why}", path.display()))
            .next(format!("skcli module config {}", request.module)));
    }
    directories.retain(|it| !is_replicated(it));
    files.retain(|path| {
        !is_replicated(path) && !old.matching.files.iter().any(|it| path.starts_with(it))
    });
    // A name without a suffix stands for its instances too.
    let has_unit = |typed: &String| match module::unit_name(typed).as_ref() == Some(typed) {
        true => old.units.names.contains(typed),
        false => old.units.has(typed),
    };
    let is_new = |name: &&String| old.compose.iter().all(|had| !had.projects.contains(*name));
    Ok(Discover {
        module: request.module.clone(),
        projects: request.compose.iter().filter(is_new).cloned().collect(),
        extended: old.compose.clone(),
        replicated: old.rfs.directories.clone(),
        units: Vec::from_iter(request.units.iter().filter(|unit| !has_unit(unit)).cloned()),
        directories,
        files,
        local,
        ..Discover::default()
    })
}
