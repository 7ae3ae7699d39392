//! `skcli module add`. It prepares the standby as `protect` does, and then is an ordinary change of the configuration.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::plan::{Line, Plan};
use api::v1::{AddPathsRequest, ChangeReply, ConfigureRequest};
use module::{CONFIGURATION, Configuration, Matching, Package};
use protect::application::{Application, elements};
use protect::coverage::Coverage;
use protect::discovery::{Discover, Measure};
use protect::files::Choice;
use protect::inventory::Inspect;
use protect::logins::Occasion;
use protect::standby::CheckStandby;

use super::adjustment::{Adjustment, Numbers};
use super::logins;
use super::matching::{primary_and_standby, require_numbers};
use super::mirrors::to_create;
use super::proposal::{WHAT, absolute};
use crate::core::cluster::farm_source::FarmSource;
use crate::daemon::Daemon;
use crate::services::module::setup::config::{self, Missing};
use crate::services::rpc::lookup::{newest_mirror, newest_outline, require_member};
use crate::services::rpc::refusal::{Refusal, chain};
use crate::services::rpc::task;
use consensus::state::{Outline, ServerId};
use protect::system::System;
use protect::system::runtime::CheckAddedDirectories;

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
    let [directories, files, local] = new_paths(&request, old.configuration())?;
    let adds_logins = request.logins && !old.configuration().matching.has_logins;
    if directories.is_empty() && files.is_empty() && local.is_empty() && !adds_logins {
        return Ok(ChangeReply::new(
            [format!("nothing to do: {module} already has that")],
            record.epoch.0,
        ));
    }
    let servers @ [primary, standby] = primary_and_standby(&state, &record, WHAT)?;
    if let Some(system) = System::of(module, old.configuration()) {
        let check = CheckAddedDirectories(system, directories.clone());
        task::run(&member, primary, WHAT, check).await?;
    }
    let found = task::run(
        &member,
        primary,
        WHAT,
        Measure(Discover {
            directories,
            files,
            ..Discover::default()
        }),
    )
    .await?;
    let bytes = extended(&old, &found, &local, adds_logins)?;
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
    let line: fn(String) -> Line = if request.dry_run {
        Line::step
    } else {
        Line::info
    };
    if !found.replicated.is_empty() || !found.compared.is_empty() {
        let matching = Coverage::of(new.configuration()).matching;
        // Fails if the module would have too many files to compare.
        task::run(
            &member,
            primary,
            WHAT,
            Inspect {
                matching: matching.clone(),
                ..Inspect::default()
            },
        )
        .await?;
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
        // The records of the module's other files and volumes must stay as they are.
        adjustment.choose(&Choice::Paths(["/".into()].into()));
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
    if !found.replicated.is_empty() && new.configuration().rfs.tuning.queues_changes {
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
    Ok(reply.followed_by(lines))
}

/// The source then copies the new paths by itself.
async fn add_to_farm(
    daemon: &Arc<Daemon>,
    record: &Outline,
    source: ServerId,
    request: &AddPathsRequest,
) -> Result<ChangeReply, Refusal> {
    let (member, module) = (require_member(daemon, WHAT)?, &record.name);
    if request.logins {
        return Err(Refusal::invalid(WHAT, "logins follow only in a mirror")
            .next("repeat the command without --logins"));
    }
    let old = config::read_package(&member, WHAT, &record.package).await?;
    let [mut directories, files, local] = new_paths(request, old.configuration())?;
    directories.retain(|path| {
        !old.configuration()
            .matching
            .content
            .iter()
            .any(|it| path.starts_with(it))
    });
    if directories.is_empty() && files.is_empty() && local.is_empty() {
        return Ok(ChangeReply::new(
            [format!("nothing to do: {module} already has that")],
            record.epoch.0,
        ));
    }
    let named = Discover {
        directories,
        files,
        ..Discover::default()
    };
    let found = task::run(&member, source, WHAT, Measure(named)).await?;
    let change = ConfigureRequest {
        module: module.to_string(),
        package: extended(&old, &found, &local, false)?.into(),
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

/// The paths of `--dir`, `--file` and `--local` that the module does not have yet.
fn new_paths(request: &AddPathsRequest, old: &Configuration) -> Result<[Vec<PathBuf>; 3], Refusal> {
    let lists = absolute([&request.directories, &request.files, &request.local])?;
    if lists.iter().all(Vec::is_empty) && !request.logins {
        return Err(Refusal::invalid(WHAT, "no path is named")
            .next(format!("skcli module coverage {}", request.module)));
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
    Ok([directories, files, local])
}

fn extended(
    old: &Package,
    found: &Application,
    local: &[PathBuf],
    adds_logins: bool,
) -> Result<Vec<u8>, Refusal> {
    let mut files = BTreeMap::from_iter(old.files());
    let mut text = files
        .get(CONFIGURATION)
        .and_then(|it| module::text_of(it))
        .unwrap_or_default()
        .into_owned();
    // `protect` has chosen this mode because all data was in a database.
    if !found.replicated.is_empty() && old.configuration().matching.follows {
        text = text.replace(r#"<rfs cache="writebehind""#, "<rfs");
    }
    let (section, element) = match old.configuration().mode {
        module::Mode::Farm => ("match", "content path"),
        module::Mode::Mirror | module::Mode::Light => ("rfs", "replicated dir"),
    };
    for (section, added) in [
        (
            section,
            elements(element, found.replicated.keys().map(|it| it.display())),
        ),
        (
            "match",
            elements("file path", found.compared.keys().map(|it| it.display())),
        ),
        (
            "match",
            elements("ignore path", local.iter().map(|it| it.display())),
        ),
        (
            "match",
            Vec::from_iter(adds_logins.then(|| "<logins/>".to_owned())),
        ),
    ] {
        for element in added {
            text = module::append(&text, section, &element).ok_or_else(|| {
                Refusal::failed(WHAT, "the configuration has no <service> with content")
            })?;
        }
    }
    let text = module::define_literals(text);
    let text = module::declared_as_utf8(&text);
    files.insert(CONFIGURATION, text.as_bytes());
    Package::pack_files(&files).map_err(|it| Refusal::failed(WHAT, chain(it)))
}
