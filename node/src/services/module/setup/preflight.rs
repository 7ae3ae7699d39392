//! Checks before a module is installed or gets a new configuration: FUSE, the directories and the virtual addresses on each of
//! its servers.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::features::Feature;
use api::peer::v1::relay_reply::Outcome;
use api::peer::v1::relay_request::Call;
use api::peer::v1::{CheckModuleReply, CheckModuleRequest, CheckedAddress};
use consensus::state::{MemberName, ServerId};
use fs_mirror::copy::MountInside;
use module::{Configuration, Mode, Package};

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
    package: &Package,
    request: &CheckModuleRequest,
    servers: &[ServerId],
) -> Result<BTreeSet<String>, Refusal> {
    let mut notices = BTreeSet::new();
    if servers.contains(&member.id()) {
        notices.extend(check_here(member, what, request).await?);
    }
    for server in servers.iter().filter(|server| **server != member.id()) {
        let reply = check_there(member, what, request, *server).await?;
        let name = member.name_of(*server);
        require_words(what, &name, package, |it| reply.supports(it))?;
        if !reply.supports(Feature::Reconfiguration) {
            notices.insert(format!("{name} runs the first release, which may not support every setting of this package; if `skcli module status` says so, the module does not start there until you update {name}"));
        }
        notices.extend(reply.notices);
    }
    Ok(notices)
}

/// The features that `package` needs, each with the setting that needs it and the alternative.
pub(super) fn needed_features(package: &Package) -> Vec<(Feature, String, &'static str)> {
    let configuration = package.configuration();
    let script = package.utf16_script().map(|path| {
        (
            Feature::Utf16Scripts,
            format!("{path} in UTF-16"),
            "it can read UTF-8",
        )
    });
    let host = configuration.names.of_an_address().map(|host| {
        let setting = format!("the name {host} as an address");
        (Feature::Names, setting, "it can read an IP address")
    });
    let word = configuration.rfs.newer_word().map(|word| {
        let setting = format!("{word} of <rfs>");
        (
            Feature::WriteBehind,
            setting,
            "the module works without that setting",
        )
    });
    let checkers = &configuration.watching.checkers;
    let probes = [
        (
            checkers.iter().any(|it| it.has_protocol()),
            "protocol of <tcp>",
        ),
        (
            configuration.service.drill_at.is_some(),
            "drillat of <service>",
        ),
    ];
    let probes = probes
        .into_iter()
        .filter(|(is_used, _)| *is_used)
        .map(|(_, setting)| {
            (
                Feature::Probes,
                setting.to_owned(),
                "the module works without that attribute",
            )
        });
    let has_units = !configuration.units.is_empty() || !configuration.matching.is_empty();
    let units = has_units.then(|| {
        (
            Feature::Units,
            "<systemd> and <match>".to_owned(),
            "a module with scripts works without them",
        )
    });
    let nested = configuration.rfs.has_nested().then(|| {
        (
            Feature::Directories,
            "a <replicated> inside another".to_owned(),
            "it can replicate a volume that is mounted elsewhere",
        )
    });
    let matching = &configuration.matching;
    let following =
        (matching.follows || matching.has_logins || configuration.host_name_of_units().is_some())
            .then(|| {
                (
                    Feature::Following,
                    "follow and <logins> of <match>, or units of <virtualhostname>".to_owned(),
                    "without them, `skcli module match` copies the settings",
                )
            });
    units
        .into_iter()
        .chain(following)
        .chain(
            (matching.follows && configuration.mode != module::Mode::Mirror).then(|| {
                (
                    Feature::FarmSources,
                    "follow of <match> in a farm".to_owned(),
                    "the template nginx-farm works without it",
                )
            }),
        )
        .chain(configuration.service.has_retry.then(|| {
            (
                Feature::Retry,
                "retry of <service>".to_owned(),
                "the module works without that attribute",
            )
        }))
        .chain(checkers.iter().any(|it| it.is_optional()).then(|| {
            (
                Feature::Retry,
                "optional of <tcp>".to_owned(),
                "the module works without that checker",
            )
        }))
        .chain(configuration.guest.as_ref().map(|_| {
            (
                Feature::Guests,
                "<guest>".to_owned(),
                "it can run QEMU from scripts",
            )
        }))
        .chain(configuration.compose.as_ref().map(|_| {
            (
                Feature::Containers,
                "<compose>".to_owned(),
                "the template compose works without it",
            )
        }))
        .chain(nested)
        .chain(host)
        .chain(word)
        .chain(probes)
        .chain(script)
        .collect()
}

/// Refuses a package that the server `name` could not read, because the module would not start there.
pub(crate) fn require_words(
    what: &str,
    name: &str,
    package: &Package,
    supports: impl Fn(Feature) -> bool,
) -> Result<(), Refusal> {
    for (feature, setting, alternative) in needed_features(package) {
        if !supports(feature) {
            return Err(too_old(
                what,
                name,
                &format!("read {setting}; {alternative}"),
            ));
        }
    }
    Ok(())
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

/// Asks another member only which features it supports.
pub(crate) async fn ask_release(
    member: &Arc<Member>,
    what: &str,
    server: ServerId,
) -> Result<CheckModuleReply, Refusal> {
    let nothing = CheckModuleRequest {
        is_farm: true,
        ..CheckModuleRequest::default()
    };
    check_there(member, what, &nothing, server).await
}

/// Asks every member before the first entry about a `novelty`, because one that cannot read it would follow the log no further.
pub(crate) async fn check_releases(
    member: &Arc<Member>,
    what: &str,
    novelty: &str,
    feature: Feature,
) -> Result<(), Refusal> {
    let everybody = format!("the first {novelty} needs a response from every member");
    let state = member.state();
    for other in state.members.values().filter(|each| each.id != member.id()) {
        let reply = ask_release(member, what, other.id).await;
        let reply = reply.map_err(|refusal| refusal.also(&everybody))?;
        if !reply.supports(feature) {
            return Err(too_old(
                what,
                other.name.as_str(),
                &format!("be in a cluster with a {novelty}"),
            ));
        }
    }
    Ok(())
}

/// The refusal for a member whose release `cannot` do something.
pub(crate) fn too_old(what: &str, name: &str, cannot: &str) -> Refusal {
    Refusal::not_now(
        what,
        format!("{name} runs an earlier release, which cannot {cannot}"),
    )
    .next(format!(
        "install the new release on {name}, then: systemctl restart sidekick"
    ))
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
    use api::peer::v1::EnrolRequest;

    use super::*;
    use crate::services::story::package;

    #[test]
    fn regression_a_joining_server_must_be_able_to_read_the_modules() {
        let of_0_1 = EnrolRequest {
            knows_farms: true,
            knows_documents: true,
            ..EnrolRequest::default()
        };
        let of_0_2 = EnrolRequest {
            features: Vec::new(),
            ..EnrolRequest::of_this_release()
        };
        assert!(EnrolRequest::of_this_release().supports_all() && !of_0_1.supports_all());
        for (edit, is_newer) in [
            (
                ("<check>", r#"<check><ip ident="a"><to addr="shop"/></ip>"#),
                true,
            ),
            (("<rfs>", r#"<rfs cache="writebehind">"#), true),
            (("60s", "90s"), false),
        ] {
            let package = package(&[edit], &[]);
            let is_refused = |request: &EnrolRequest| {
                require_words("", "s3", &package, |it| request.supports(it)).is_err()
            };
            assert_eq!(
                [&of_0_1, &of_0_2].map(is_refused),
                [is_newer, false],
                "{edit:?}"
            );
        }
    }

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
