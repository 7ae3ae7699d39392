//! `skcli unprotect --force`: releases what a module still blocks on this server, after its removal or after the server has left its cluster.

use std::collections::BTreeSet;
use std::path::Path;

use api::plan::Line;
use api::v1::{ChangeReply, UnprotectRequest};
use protect::compose::guard::ContainerGuard;
use protect::compose::lifecycle::ReleaseImages;
use protect::guard::{Guard, Release, blocked};
use protect::guest::guard::GuestGuard;
use protect::task::Task as _;

use super::joined;
use crate::services::rpc::disk_threads::STATE;
use crate::services::rpc::refusal::Refusal;
use crate::services::rpc::task;

const WHAT: &str = "nothing was changed";

/// A risk for each application that cannot be started on this server once it has left its cluster.
pub(in crate::services) async fn risks_of_leaving(
    root: &Path,
    what: &'static str,
) -> Result<Vec<Line>, Refusal> {
    let root = root.to_owned();
    let modules = STATE.run(what, move || {
        let projects = module::Engine::ALL.map(|it| protect::compose::guard::blocked(&root, it));
        let mut modules = BTreeSet::from_iter(blocked(&root).into_keys());
        modules.extend(projects.into_iter().flatten().map(|it| it.1));
        modules.extend(GuestGuard::blocking_modules(&root));
        Ok(modules)
    });
    let risk = |module| {
        Line::risk(format!(
            "the application of {module} stays blocked here, because another server may have newer data; to run it without Sidekick: skcli unprotect {module} --force"
        ))
    };
    Ok(modules.await?.into_iter().map(risk).collect())
}

/// `server` is the name of this server.
pub(super) async fn unblock(
    root: &Path,
    server: &str,
    request: UnprotectRequest,
) -> Result<ChangeReply, Refusal> {
    match unblock_guest(root, server, &request).await? {
        Some(reply) => Ok(reply),
        None => unblock_services(root, server, request).await,
    }
}

/// Removes the hook of an uninstalled module from this server. `None` if it has none.
async fn unblock_guest(
    root: &Path,
    server: &str,
    request: &UnprotectRequest,
) -> Result<Option<ChangeReply>, Refusal> {
    let module = &request.module;
    let guard = GuestGuard::new(root, module);
    let checked = guard.clone();
    let Some(guest) = STATE.run(WHAT, move || Ok(checked.blocked())).await? else {
        return Ok(None);
    };
    if !request.force {
        let why = format!(
            "{module} is uninstalled; the guest {guest} stays blocked on {server}, because the other server may run it, with newer data"
        );
        return Err(Refusal::not_now(WHAT, why)
            .next(format!("skcli unprotect {module} --force    # unblocks it")));
    }
    let step = format!(
        "on {server}, the guest {guest} can be started again, and starts at boot if it has autostart"
    );
    if request.dry_run {
        return Ok(Some(ChangeReply::new(
            api::plan::simple(
                step,
                format!(
                    "the disks of {server} may be stale; to remove that copy, first run: {}",
                    module::shell_words(&[
                        "virsh",
                        "undefine",
                        &guest,
                        "--nvram",
                        "--snapshots-metadata"
                    ])
                ),
            ),
            0,
        )));
    }
    tracing::info!(module, author = request.author, guest, "unblocking a guest");
    STATE.run(WHAT, move || guard.remove()).await?;
    Ok(Some(ChangeReply::new([step], 0)))
}

/// Removes the drop-ins of an uninstalled module from this server.
async fn unblock_services(
    root: &Path,
    name: &str,
    request: UnprotectRequest,
) -> Result<ChangeReply, Refusal> {
    let module = request.module;
    let (guard, key) = (ContainerGuard::new(root, &module), module.clone());
    let (checked, top) = (guard.clone(), root.to_owned());
    let (units, has_containers, successor) = STATE
        .run(WHAT, move || {
            Ok((
                blocked(&top).remove(&key).unwrap_or_default(),
                !checked.installed().is_empty(),
                Guard::new(&top, &key).successor(),
            ))
        })
        .await?;
    if units.is_empty() && !has_containers {
        return Err(Refusal::unknown(
            WHAT,
            format!("there is no module {module}, and it blocks no unit on {name}"),
        )
        .next("skcli module list"));
    }
    if let Some(successor) = successor {
        let why = format!(
            "the system {successor} has replaced these units and can run on {name}, so they would run twice"
        );
        return Err(Refusal::not_now(WHAT, why).next(format!(
            "skcli module exec {successor} -- systemctl    # shows the units that run inside"
        )));
    }
    let parts = if units.is_empty() {
        "containers"
    } else {
        "units"
    };
    if !request.force {
        let why = format!(
            "{module} is uninstalled; its {parts} stay blocked on {name}, because the other server may have newer data"
        );
        return Err(Refusal::not_now(WHAT, why).next(format!(
            "skcli unprotect {module} --force    # unblocks them"
        )));
    }
    let mut steps = Vec::new();
    if !units.is_empty() {
        steps.push(format!(
            "these units can be started again, and start at boot if they are enabled: {}",
            joined(&units)
        ));
    }
    steps.extend(has_containers.then(|| "the containers are no longer blocked; to start them, and to restore the restart policies that start them at boot, run `compose up -d --force-recreate`".to_owned()));
    let step = format!("on {name}, {}", steps.join("; "));
    if request.dry_run {
        return Ok(ChangeReply::new(
            api::plan::simple(step, format!("the data of {name} may be stale")),
            0,
        ));
    }
    tracing::info!(module, author = request.author, ?units, "unblocking units");
    if has_containers {
        STATE
            .run(WHAT, move || guard.remove().map_err(std::io::Error::other))
            .await?;
        // Images that stay held only take space.
        if let Ok(request) = ReleaseImages(module.clone()).encode() {
            let _ = task::here(root, WHAT, request).await;
        }
    }
    let release = Release {
        module,
        start: Vec::new(),
        directories: Vec::new(),
    };
    let failed = |error| task::refusal(WHAT, name, error);
    let response = task::here(root, WHAT, release.encode().map_err(failed)?).await?;
    Release::decode(&response).map_err(failed)?;
    Ok(ChangeReply::new([step], 0))
}
