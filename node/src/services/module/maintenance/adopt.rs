//! `skcli module adopt`: makes a moved or restored directory the copy of its server.
//!
//! A copy that is out of date is compared by its resync. One that is in sync may be promoted, so it is compared with the peer first.

use std::path::Path;
use std::sync::Arc;

use api::peer::v1::reporter_client::ReporterClient;
use api::peer::v1::{self as wire, ControlRequest, ManifestRequest, Verb};
use api::plan::{Line, Plan};
use api::v1::{AdoptRequest, ChangeReply};
use consensus::state::{MirrorRecord, Note};
use fs_mirror::copy::Manifest;
use fs_mirror::{Copy, CopyConfig};

use crate::agent::{copy_configs, with_local_files};
use crate::core::cluster::maintenance::{self, utc};
use crate::core::replication::amounts::size;
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::access::note_on_module;
use crate::services::module::control::{numbered, run_on};
use crate::services::module::setup::config::{read_package, refuse_without_files};
use crate::services::module::setup::preflight::not_mounted;
use crate::services::observer::dial;
use crate::services::rpc::lookup::{newest_mirror, require_member, require_mirror, server_named};
use crate::services::rpc::refusal::{Refusal, chain};
use crate::shell::blocking::blocking;

const WHAT: &str = "the directory was not adopted";
const EXAMPLES_MAX: usize = 5;

pub(super) async fn adopt(
    daemon: &Arc<Daemon>,
    request: &AdoptRequest,
) -> Result<ChangeReply, Refusal> {
    let member = require_member(daemon, WHAT)?;
    let (state, record) = newest_mirror(&member, WHAT, &request.module).await?;
    refuse_without_files(WHAT, &record)?;
    let why = "directories are adopted on one server at a time";
    let server = server_named(member.id(), &state, [WHAT, why], &record, &request.server)?;
    let asked = ControlRequest {
        accept_differences: request.accept_differences,
        ..numbered(
            Verb::Adopt,
            &request.module,
            &request.author,
            request.dry_run,
        )
    };
    run_on(daemon, &member, server, asked, WHAT).await
}

pub(crate) async fn here(
    daemon: &Daemon,
    request: &ControlRequest,
) -> Result<ChangeReply, Refusal> {
    let member = require_member(daemon, WHAT)?;
    let (state, record) = newest_mirror(&member, WHAT, &request.module).await?;
    let (name, server, is_in_sync) = (
        &record.name,
        member.name(),
        record.in_sync.contains(&member.id()),
    );
    let (mut plan, mut adopted, mut findings) = (Plan::default(), Vec::new(), Vec::new());
    for config in new_directories(daemon, &member, &record).await? {
        let directory = config.directory.display();
        let is_unchanged =
            is_in_sync && compare(&member, &record, &config, &mut plan, &mut findings).await?;
        let text = format!("{directory} is the copy of {name} on {server}");
        plan.push(if request.dry_run {
            Line::step(&text)
        } else {
            Line::info(&text)
        });
        let note = Note::new(
            "directory_adopted",
            &[
                ("server", server.as_str()),
                ("directory", &directory.to_string()),
            ],
            text,
        );
        adopted.push((config, is_unchanged, note));
    }
    if !findings.is_empty() {
        require_consent(&member, &record, request, findings, &mut plan)?;
    }
    if adopted.is_empty() {
        return Ok(ChangeReply::new(
            [format!(
                "nothing to do: {server} already has its copy of {name}"
            )],
            record.epoch.0,
        ));
    }
    if !is_in_sync {
        plan.push(Line::notice(format!("this copy is out of date, so the resync compares it with the other one, and saves the files that it replaces (skcli module diverged {name})")));
    }
    if request.dry_run {
        plan.push(Line::no_risk());
        return Ok(ChangeReply::new(plan, record.epoch.0));
    }
    for (config, is_unchanged, note) in adopted {
        let adopt = move || {
            if is_in_sync {
                Copy::adopt(&config, is_unchanged)
            } else {
                Copy::place(&config).map(drop)
            }
        };
        blocking(adopt)
            .await
            .map_err(|error| Refusal::failed(WHAT, chain(error)))?;
        note_on_module(&member, name, &request.author, note);
    }
    plan.push(Line::advice(
        match maintenance::blocks(&state, member.id()) {
            true => format!("next: skcli node maintenance off {server}"),
            false => format!("next: skcli module start {name} --all"),
        },
    ));
    Ok(ChangeReply::new(plan, record.epoch.0))
}

async fn configs_of(
    member: &Arc<Member>,
    record: &MirrorRecord,
) -> Result<Vec<CopyConfig>, Refusal> {
    let package = read_package(member, WHAT, &record.package).await?;
    let configs =
        copy_configs(member, record).map_err(|error| Refusal::failed(WHAT, chain(error)))?;
    Ok(with_local_files(configs, package.configuration()))
}

/// The daemon must not send requests to its own mounts.
fn is_mounted(daemon: &Daemon, record: &MirrorRecord) -> bool {
    daemon.agent(&record.name).is_some_and(|it| {
        it.report().borrow().running != crate::core::mirror::plan::Running::Nothing
    })
}

async fn new_directories(
    daemon: &Daemon,
    member: &Arc<Member>,
    record: &MirrorRecord,
) -> Result<Vec<CopyConfig>, Refusal> {
    if is_mounted(daemon, record) {
        return Ok(Vec::new());
    }
    let (configs, server) = (configs_of(member, record).await?, member.name());
    blocking(move || {
        let mut new = Vec::new();
        for config in configs {
            if let Some(point) = module::missing_disk(&config.directory) {
                return Err(not_mounted(WHAT, &server, &point));
            }
            if Copy::is_elsewhere(&config).map_err(|error| Refusal::not_now(WHAT, chain(error)))? {
                new.push(config);
            }
        }
        Ok(new)
    })
    .await
}

/// True if the directory equals that of the peer. Unless that is a copy in sync, it adds to `findings`, which need the operator's consent.
async fn compare(
    member: &Member,
    record: &MirrorRecord,
    config: &CopyConfig,
    plan: &mut Plan,
    findings: &mut Vec<String>,
) -> Result<bool, Refusal> {
    let (server, directory) = (member.name(), config.directory.display());
    let (ours, theirs) = tokio::join!(
        read(config.clone()),
        of_peer(member, record, &config.directory)
    );
    let ours = ours?;
    // Two empty directories may both be mount points without their disks.
    let is_equal = theirs
        .as_ref()
        .is_ok_and(|(_, theirs, _)| theirs.digest == ours.digest && ours.files > 0);
    let finding = match theirs {
        Ok((peer, theirs, is_replaced)) => {
            let peer = if is_replaced {
                format!("{peer}, whose directory was replaced too and may be as old")
            } else {
                peer
            };
            let equal = format!(
                "{directory} has {}; names, content, owners, permissions, links and times are the same as on {peer}",
                summary(&ours)
            );
            if is_equal && !is_replaced {
                plan.push(equal);
                return Ok(true);
            }
            let examples = ours
                .differences(&theirs)
                .into_iter()
                .take(EXAMPLES_MAX)
                .map(|(path, how)| format!("; {how}: {path}"));
            let examples = String::from_iter(examples);
            if is_equal {
                equal
            } else {
                format!(
                    "{directory} has {} on {server}, and {} on {peer}{examples}",
                    summary(&ours),
                    summary(&theirs)
                )
            }
        }
        Err(why) => format!(
            "{directory} has {}, and cannot be compared: {why}",
            summary(&ours)
        ),
    };
    findings.push(finding);
    Ok(is_equal)
}

/// One consent covers all directories, so the refusal names the findings of each.
fn require_consent(
    member: &Member,
    record: &MirrorRecord,
    request: &ControlRequest,
    findings: Vec<String>,
    plan: &mut Plan,
) -> Result<(), Refusal> {
    let (name, server) = (&record.name, member.name());
    if !request.accept_differences {
        let peer = record
            .peer_of(member.id())
            .filter(|it| record.in_sync.contains(it));
        let other = peer.map(|it| {
            format!(
                ", or first start the other copy: skcli module start {name} --server {}",
                member.name_of(it)
            )
        });
        return Err(Refusal::not_now(WHAT, findings.join("; ")).next(format!(
            "skcli module adopt {name} --server {server} --accept-differences    # if these are the files to serve. Otherwise copy again with rsync -aHAX{}", other.unwrap_or_default()
        )));
    }
    plan.extend(findings.into_iter().map(Line::info));
    plan.push(Line::risk(format!(
        "these files replace the data that {name} last served; the other server saves what differs"
    )));
    Ok(())
}

fn summary(manifest: &Manifest) -> String {
    let newest = utc(manifest.newest_unix_s.unsigned_abs().saturating_mul(1000));
    match manifest.files {
        0 => "no files".to_owned(),
        count => format!(
            "{count} file{} ({}, the newest from {newest})",
            if count == 1 { "" } else { "s" },
            size(manifest.bytes)
        ),
    }
}

async fn read(config: CopyConfig) -> Result<Manifest, Refusal> {
    blocking(move || Manifest::read(&config))
        .await
        .map_err(|error| Refusal::not_now(WHAT, chain(error)))
}

/// The name of the peer, its manifest, and whether its directory is replaced.
async fn of_peer(
    member: &Member,
    record: &MirrorRecord,
    directory: &Path,
) -> Result<(String, Manifest, bool), String> {
    let peer = record
        .peer_of(member.id())
        .filter(|it| record.in_sync.contains(it))
        .ok_or("no other copy is in sync")?;
    let name = member.name_of(peer);
    let channel = dial(member, peer)
        .await
        .map_err(|_| format!("{name} is unreachable"))?;
    let request = ManifestRequest {
        module: record.name.to_string(),
        directory: directory.display().to_string(),
    };
    let reply = ReporterClient::new(channel)
        .read_manifest(request)
        .await
        .map_err(|status| Refusal::passed_on(WHAT, &name, &status).why().to_owned())?;
    let wire::Manifest {
        files,
        bytes,
        newest_unix_s,
        digest,
        entries,
        is_replaced,
        ..
    } = reply.into_inner();
    Ok((
        name,
        Manifest {
            files,
            bytes,
            newest_unix_s,
            digest,
            entries: entries.into_iter().collect(),
        },
        is_replaced,
    ))
}

pub(crate) async fn manifest_here(
    daemon: &Daemon,
    request: ManifestRequest,
) -> Result<wire::Manifest, Refusal> {
    let member = require_member(daemon, WHAT)?;
    let record = require_mirror(&member, WHAT, &request.module).await?;
    let config = configs_of(&member, &record)
        .await?
        .into_iter()
        .find(|it| it.directory == Path::new(&request.directory));
    let config = config
        .filter(|_| !is_mounted(daemon, &record))
        .ok_or_else(|| Refusal::not_now(WHAT, "the module is running there"))?;
    let is_replaced = new_directories(daemon, &member, &record)
        .await?
        .iter()
        .any(|it| it.directory == config.directory);
    let Manifest {
        files,
        bytes,
        newest_unix_s,
        digest,
        entries,
    } = read(config).await?;
    Ok(wire::Manifest {
        covers_content: true,
        is_replaced,
        files,
        bytes,
        newest_unix_s,
        digest,
        entries: entries.into_iter().collect(),
    })
}
