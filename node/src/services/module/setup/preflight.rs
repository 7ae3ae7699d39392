//! Checks before a module is installed or gets a new configuration: FUSE, the directories and the virtual addresses on each of
//! its servers.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::peer::v1::relay_reply::Outcome;
use api::peer::v1::relay_request::Call;
use api::peer::v1::{CheckModuleReply, CheckModuleRequest, CheckedAddress};
use consensus::state::{MemberName, ServerId};
use fs_mirror::copy::MountInside;
use module::{Configuration, Mode};

use crate::member::Member;
use crate::services::rpc::arguments::parse;
use crate::services::rpc::forward;
use crate::services::rpc::refusal::{Refusal, chain};
use crate::shell::addresses::{
    AddressError, PROBE_WAIT, VirtualAddress, common_interface, find_interface, probe,
};

/// Checks all `servers`, this one first. Returns notices, which do not prevent the installation.
///
/// # Errors
/// A server lacks something that the module needs.
pub(super) async fn check_everywhere(
    member: &Arc<Member>,
    what: &str,
    request: &CheckModuleRequest,
    servers: &[ServerId],
) -> Result<BTreeSet<String>, Refusal> {
    let mut notices = BTreeSet::new();
    if servers.contains(&member.id()) {
        notices.extend(check_here(member, what, request).await?);
    }
    for server in servers.iter().filter(|server| **server != member.id()) {
        notices.extend(check_there(member, what, request, *server).await?.notices);
    }
    Ok(notices)
}

/// As [`check_everywhere`], while this server still has the virtual IP itself. So it is no news that the address is in use.
pub(super) async fn check_with_own_address(
    member: &Arc<Member>,
    what: &str,
    mut request: CheckModuleRequest,
    servers: &[ServerId],
) -> Result<BTreeSet<String>, Refusal> {
    for server in servers.iter().filter(|server| **server != member.id()) {
        check_there(member, what, &request, *server).await?;
    }
    request.addresses.clear();
    check_everywhere(member, what, &request, servers).await
}

/// Makes another member check itself.
pub(super) async fn check_there(
    member: &Arc<Member>,
    what: &str,
    request: &CheckModuleRequest,
    server: ServerId,
) -> Result<CheckModuleReply, Refusal> {
    let call = Call::CheckModule(request.clone());
    let Outcome::Checked(reply) = forward::ask(member, server, call, what).await? else {
        return Err(forward::nonsense(what, &member.name_of(server)));
    };
    Ok(reply)
}

/// What a module with this configuration needs of a server.
pub(crate) fn request_of(configuration: &Configuration) -> CheckModuleRequest {
    CheckModuleRequest {
        directories: configuration
            .rfs
            .directories
            .iter()
            .map(|directory| directory.display().to_string())
            .collect(),
        addresses: configuration
            .virtual_addresses
            .iter()
            // A server has the address of its system until its conversion, which checks it.
            .filter(|_| !configuration.is_whole_server())
            .map(|each| CheckedAddress {
                ip: each.addr.to_string(),
                interface: each.interface.clone().unwrap_or_default(),
            })
            .collect(),
        package_hash: bytes::Bytes::new(),
        makes_directories: false,
        planned_directories: Vec::new(),
        is_farm: configuration.mode != Mode::Mirror,
        has_addresses: false,
        host_names: Vec::new(),
        local_paths: configuration
            .rfs
            .not_replicated
            .iter()
            .flat_map(|(directory, local)| local.paths().map(move |path| directory.join(path)))
            .map(|path| path.display().to_string())
            .collect(),
    }
}

/// How long the disk of a directory may take to answer.
const DISK_DEADLINE: Duration = Duration::from_secs(5);

/// Checks this server. An address that another machine has is only a notice, because the service may be moving here from there.
pub(crate) async fn check_here(
    member: &Arc<Member>,
    what: &str,
    request: &CheckModuleRequest,
) -> Result<Vec<String>, Refusal> {
    let name = member.name();
    if !request.directories.is_empty() && !Path::new("/dev/fuse").exists() {
        let why = "this kernel has no FUSE: /dev/fuse is missing";
        return Err(Refusal::not_now(what, why).next(format!("modprobe fuse    # on {name}")));
    }
    let wanted = request
        .addresses
        .iter()
        .map(|each| {
            Ok(VirtualAddress {
                ip: parse::<IpAddr>(what, "virtual address", &each.ip)?,
                interface: (!each.interface.is_empty()).then(|| each.interface.clone()),
            })
        })
        .collect::<Result<Vec<_>, Refusal>>()?;
    check_directories(
        &name,
        what,
        directories_to_look_at(member, request),
        request.local_paths.clone(),
        request.makes_directories,
        module::missing_disk,
    )
    .await?;
    let (is_farm, has_addresses) = (request.is_farm, request.has_addresses);
    let probe_all = move || {
        if is_farm {
            return check_farm(&wanted, has_addresses).map(|()| Vec::new());
        }
        let notices = wanted.iter().filter_map(|each| probe_one(each).transpose());
        Ok(notices.collect::<Result<Vec<_>, _>>()?)
    };
    match tokio::task::spawn_blocking(probe_all).await {
        Ok(Ok(notices)) => Ok(notices
            .into_iter()
            .chain(mount_point_notices(&request.directories))
            .collect()),
        Ok(Err(error)) => Err(Refusal::not_now(what, chain(error))),
        Err(error) => Err(Refusal::failed(what, chain(error))),
    }
}

fn mount_point_notices(directories: &[String]) -> impl Iterator<Item = String> {
    let mounts = mountinfo::read("self").unwrap_or_default();
    let points = directories.iter().filter(move |path| {
        mounts
            .iter()
            .any(|it| it.point == Path::new(path) && it.source != "sidekick")
    });
    points.map(|it| format!("{it} is a mount point, which the module hides from fstrim and xfs_growfs; to trim or grow that file system, first run `skcli node maintenance on`"))
}

/// Looks at the directories on a thread of its own, so that a disk that hangs blocks no other task.
async fn check_directories(
    name: &MemberName,
    what: &str,
    directories: Vec<PathBuf>,
    local_paths: Vec<String>,
    makes_them: bool,
    missing_disk: fn(&Path) -> Option<PathBuf>,
) -> Result<(), Refusal> {
    let look = move || {
        let mut made_here = directories.iter().filter(|_| makes_them);
        if let Some(point) = made_here.find_map(|each| missing_disk(each)) {
            return Err(point);
        }
        let is_to_make = |each: &&PathBuf| makes_them && !each.exists();
        for directory in directories.iter().filter(is_to_make) {
            // One that cannot be made is reported as missing.
            if std::fs::create_dir_all(directory).is_ok() {
                // After a power cut the module would not find its copy.
                for made in directory.ancestors() {
                    let _ = std::fs::File::open(made).and_then(|made| made.sync_all());
                }
            }
        }
        let named = Vec::from_iter(
            directories
                .iter()
                .map(|it| it.display().to_string())
                .chain(local_paths),
        );
        let mount = directories
            .iter()
            .find_map(|each| MountInside::unnamed(each, &named));
        Ok((directories.into_iter().find(|each| !each.is_dir()), mount))
    };
    let look = tokio::task::spawn_blocking(look);
    match tokio::time::timeout(DISK_DEADLINE, look).await {
        Ok(Ok(Ok((None, None)))) => Ok(()),
        Ok(Ok(Err(point))) => Err(not_mounted(what, name, &point)),
        Ok(Ok(Ok((None, Some(mount))))) => {
            Err(Refusal::not_now(what, format!("on {name} {mount}")))
        }
        Ok(Ok(Ok((Some(missing), _)))) => {
            let missing = missing.display();
            let why = format!("{missing} is not a directory on this server");
            Err(Refusal::not_now(what, why).next(format!(
                "{}    # on {name}",
                module::shell_words(&["mkdir", "-p", &missing.to_string()])
            )))
        }
        Ok(Err(error)) => Err(Refusal::failed(what, chain(error))),
        Err(_) => {
            let why = format!("the disk of a directory did not respond on {name} within 5 s");
            Err(Refusal::not_now(what, why).next(format!("ls -d DIRECTORY    # on {name}")))
        }
    }
}

pub(crate) fn not_mounted(what: &str, name: &MemberName, point: &Path) -> Refusal {
    let point = point.display();
    let why = format!("the disk that /etc/fstab names for {point} is not mounted on {name}");
    Refusal::not_now(what, why).next(format!(
        "{}    # on {name}",
        module::shell_words(&["mount", &point.to_string()])
    ))
}

/// The directories outside our own mounts. A look below such a mount could hang, because it may be waiting for this very
/// daemon. The cluster state refuses directories that overlap.
pub(super) fn directories_to_look_at(
    member: &Member,
    request: &CheckModuleRequest,
) -> Vec<PathBuf> {
    let state = member.state();
    let is_ours = |directory: &Path| {
        let mut ours = state
            .modules
            .values()
            .flat_map(|module| &module.directories);
        ours.any(|mounted| directory.starts_with(mounted))
    };
    let asked = request.directories.iter().map(PathBuf::from);
    asked.filter(|directory| !is_ours(directory)).collect()
}

/// Checks that one interface can carry the filter for all addresses, and that nobody answers for them yet.
fn check_farm(wanted: &[VirtualAddress], has_addresses: bool) -> anyhow::Result<()> {
    if wanted.is_empty() {
        return Ok(());
    }
    let interface = common_interface(wanted)?;
    farm_filter::check_support(&interface.name)?;
    for address in wanted.iter().filter(|_| !has_addresses) {
        probe(&interface, address.ip, PROBE_WAIT)?;
    }
    Ok(())
}

fn probe_one(wanted: &VirtualAddress) -> Result<Option<String>, AddressError> {
    let interface = find_interface(wanted)?;
    match probe(&interface, wanted.ip, PROBE_WAIT) {
        Ok(()) => Ok(None),
        Err(in_use @ AddressError::InUse { .. }) => Ok(Some(format!(
            "{in_use}; the module adds it as soon as no other machine has it"
        ))),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn no_directory_is_made_where_a_disk_is_not_mounted() {
        let point = tempfile::tempdir().unwrap();
        let directory = point.path().join("db");
        let name: MemberName = "s2".parse().unwrap();
        let check = |missing_disk: fn(&Path) -> Option<PathBuf>| {
            let directories = vec![directory.clone()];
            check_directories(&name, "", directories, Vec::new(), true, missing_disk)
        };
        let refused = check(|each| each.parent().map(Path::to_owned)).await;
        let status = tonic::Status::from(refused.unwrap_err());
        let why = format!("{} is not mounted on s2", point.path().display());
        assert!(status.message().contains(&why), "{status}");
        assert!(!directory.exists());
        check(|_| None).await.unwrap();
        assert!(directory.is_dir());
    }
}
