//! Checks directories that are not replicated yet, and may not even exist.

use std::sync::Arc;

use api::peer::v1::CheckModuleRequest;
use consensus::state::ServerId;

use super::preflight;
use crate::member::Member;
use crate::services::rpc::disk_threads::COPIES;
use crate::services::rpc::refusal::Refusal;

/// Checks the directories of `needs` on all `servers`. True when each server has files in them.
pub(super) async fn check(
    member: &Arc<Member>,
    what: &str,
    needs: &CheckModuleRequest,
    servers: &[ServerId],
) -> Result<bool, Refusal> {
    let request = CheckModuleRequest {
        planned_directories: needs.directories.clone(),
        local_paths: needs.local_paths.clone(),
        ..CheckModuleRequest::default()
    };
    let mut all_have_files = true;
    for &server in servers {
        all_have_files &= ask(member, what, &request, server).await?;
    }
    Ok(all_have_files)
}

/// Whether `directory` has files on `server`. Other file systems may be mounted at `local_paths`.
pub(super) async fn has_files(
    member: &Arc<Member>,
    what: &str,
    directory: &str,
    local_paths: &[String],
    server: ServerId,
) -> Result<bool, Refusal> {
    let request = CheckModuleRequest {
        planned_directories: vec![directory.to_owned()],
        local_paths: local_paths.to_vec(),
        ..CheckModuleRequest::default()
    };
    ask(member, what, &request, server).await
}

async fn ask(
    member: &Arc<Member>,
    what: &str,
    request: &CheckModuleRequest,
    server: ServerId,
) -> Result<bool, Refusal> {
    if server == member.id() {
        return here(member, what, request).await;
    }
    Ok(preflight::check_there(member, what, request, server)
        .await?
        .has_files)
}

/// Checks the planned directories of this server. True when one of them has files.
pub(crate) async fn here(
    member: &Arc<Member>,
    what: &str,
    request: &CheckModuleRequest,
) -> Result<bool, Refusal> {
    let mut existing = CheckModuleRequest {
        directories: request.planned_directories.clone(),
        // The directories are checked one by one, and one may be a volume inside another.
        local_paths: [&request.local_paths[..], &request.planned_directories].concat(),
        ..CheckModuleRequest::default()
    };
    let mut has_files = false;
    for directory in preflight::directories_to_look_at(member, &existing) {
        existing.directories = vec![directory.display().to_string()];
        let read = COPIES.run(what, move || {
            let is_new = matches!(directory.try_exists(), Ok(false));
            Ok((
                module::missing_disk(&directory),
                is_new,
                fs_mirror::copy::has_files(&directory),
            ))
        });
        let (unmounted, is_new, is_filled) = read.await?;
        if let Some(point) = unmounted {
            return Err(preflight::not_mounted(what, &member.name(), &point));
        }
        if !is_new {
            preflight::check_here(member, what, &existing).await?;
        }
        has_files |= is_filled;
    }
    Ok(has_files)
}
