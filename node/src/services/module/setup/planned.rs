//! The dry run of an installation that would create the replicated directories.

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
        all_have_files &= if server == member.id() {
            here(member, what, &request).await?
        } else {
            preflight::check_there(member, what, &request, server)
                .await?
                .has_files
        };
    }
    Ok(all_have_files)
}

/// The same for this server.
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
