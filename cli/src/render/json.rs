//! Replies as JSON. The names never change, because programs depend on them. `null` means never, none or unknown.

use super::check::{Checked, Packed, hex};
use super::module::quality_word;
use api::v1::{
    ChangeReply, ClusterStateReply, ConfigurationReply, CopyPlace, CreateTokenReply, DivergedFile,
    DivergedReply, DivergedSet, EventReply, ExplainReply, InitReply, InitRequest, InstallReply,
    JoinReply, JoinRequest, LogLine, MemberReply, ModuleState, ModuleStateReply, ServerModuleReply,
};
use module::Package;
use module::template::{Template, Word};
use serde_json::{Value, json};
use std::path::Path;

pub(super) fn text_or_null(text: &str) -> Value {
    if text.is_empty() {
        Value::Null
    } else {
        text.into()
    }
}

pub(super) fn number_or_null(number: u64) -> Value {
    if number == 0 {
        Value::Null
    } else {
        number.into()
    }
}

fn age_or_null(ms: u64) -> Value {
    if ms == u64::MAX {
        Value::Null
    } else {
        ms.into()
    }
}

/// The answer to a dry run.
pub(crate) fn planned(lines: &[String]) -> Value {
    json!({ "dry_run": true, "lines": lines })
}

/// The answer to a change of the cluster.
pub(crate) fn changed(lines: &[String]) -> Value {
    json!({ "dry_run": false, "lines": lines })
}

pub(crate) fn init(request: &InitRequest, reply: &InitReply) -> Value {
    json!({
        "cluster": request.cluster,
        "server": request.server,
        "server_id": reply.server_id,
        "ca_fingerprint": reply.ca_fingerprint,
    })
}

pub(crate) fn token(reply: &CreateTokenReply) -> Value {
    json!({ "token": reply.token, "expires_at_unix_s": reply.expires_at_unix_s })
}

pub(crate) fn join(request: &JoinRequest, reply: &JoinReply) -> Value {
    json!({
        "cluster": reply.cluster,
        "server": request.server,
        "server_id": reply.server_id,
        "notices": reply.notices,
        "lacks_tiebreaker": reply.lacks_tiebreaker,
    })
}

pub(crate) fn cluster(reply: &ClusterStateReply) -> Value {
    let tiebreaker = reply.tiebreaker.as_ref();
    let tiebreaker =
        tiebreaker.map(|it| json!({ "kind": it.kind, "name": it.name, "holder": it.holder }));
    json!({
        "cluster": reply.cluster,
        "answered_by": reply.answered_by,
        "leader": number_or_null(reply.leader),
        "term": reply.term,
        "applied_index": reply.applied_index,
        "applied_age_ms": reply.applied_age_ms,
        "has_quorum": reply.has_quorum,
        "lease_remaining_ms": reply.lease_remaining_ms,
        "members": reply.members.iter().map(member).collect::<Vec<_>>(),
        "notices": reply.notices,
        "tiebreaker": tiebreaker,
    })
}

fn member(member: &MemberReply) -> Value {
    let lans = member.lans.iter();
    let lans = lans.map(
        |lan| json!({ "address": lan.address, "heard_age_ms": age_or_null(lan.heard_age_ms) }),
    );
    json!({
        "id": member.id,
        "name": member.name,
        "is_witness": member.is_witness,
        "is_restricted": member.is_restricted,
        "is_voter": member.is_voter,
        "is_down": member.is_down,
        "version": member.version,
        "version_on_disk": member.version_on_disk,
        "lans": lans.collect::<Vec<_>>(),
    })
}

pub(crate) fn event(event: &EventReply) -> Value {
    json!({
        "id": event.id,
        "at_unix_ms": event.at_unix_ms,
        "module": text_or_null(&event.module),
        "epoch": number_or_null(event.epoch),
        "text": event.text,
        "author": event.author,
        "evidence": event.evidence,
        "cause": number_or_null(event.cause),
        "entry": event.entry,
    })
}

pub(crate) fn module(reply: &ModuleStateReply) -> Value {
    json!({
        "module": reply.module,
        "mode": reply.mode,
        "epoch": reply.epoch,
        "primary": text_or_null(&reply.primary),
        "primary_id": number_or_null(reply.primary_id),
        "in_sync": reply.in_sync,
        "in_sync_ids": reply.in_sync_ids,
        "source": text_or_null(&reply.source),
        "ack": reply.ack,
        "async": super::writes::async_word(reply),
        "cache": super::writes::cache(reply),
        "window": super::writes::window_json(reply),
        "last_cause": reply.last_cause,
        "applied_age_ms": reply.applied_age_ms,
        "servers": reply.servers.iter().map(server).collect::<Vec<_>>(),
    })
}

fn server(server: &ServerModuleReply) -> Value {
    json!({
        "server": server.server,
        "state": server.state().word(),
        "quality": quality_word(server.quality()),
        "wanted": server.wanted,
        "checkers_off": server.checkers_off,
        "drained": server.drained,
        "excluded_by": server.excluded_by,
        "beside": server.beside,
        "copy": copy_word(server.copy()),
        "detail": server.detail,
        "report_age_ms": age_or_null(server.report_age_ms),
        "reintegration": server.reintegration.as_ref().map(super::progress::json),
        "verification": server.verification.as_ref().map(super::verification::figures_json),
        "verifying": server.verifying.as_ref().map(super::verification::figures_json),
        "resync_bytes_total": server.resync_bytes_total,
        "resync_bytes_done": server.resync_bytes_done,
        "resync_bytes_sent": server.resync_bytes_sent,
    })
}

/// Whether the replicated directory of a server is in place.
fn copy_word(copy: CopyPlace) -> &'static str {
    match copy {
        CopyPlace::Unknown => "unknown",
        CopyPlace::Missing => "missing",
        CopyPlace::Open => "open",
        CopyPlace::Equal => "equal",
    }
}

pub(crate) fn modules(modules: &[ModuleStateReply]) -> Value {
    json!({ "modules": modules.iter().map(module).collect::<Vec<_>>() })
}

pub(crate) fn word(state: ModuleState) -> Value {
    json!({ "state": state.word() })
}

pub(crate) fn install(name: &str, is_dry_run: bool, reply: &InstallReply) -> Value {
    json!({ "module": name, "dry_run": is_dry_run, "package_hash": reply.package_hash, "notices": reply.notices, "plan": reply.plan })
}

/// The versions, and the files of the one in force.
pub(crate) fn configuration(name: &str, reply: &ConfigurationReply, package: &Package) -> Value {
    let files = package.files().map(|(name, bytes)| {
        json!({ "name": name, "bytes": bytes.len(), "text": std::str::from_utf8(bytes).ok() })
    });
    let mut value = versions(name, reply);
    value["files"] = files.collect();
    value
}

pub(crate) fn versions(name: &str, reply: &ConfigurationReply) -> Value {
    let versions = reply.versions.iter().map(|version| {
        json!({
            "version": version.version,
            "number": number_or_null(version.number),
            "at_unix_ms": number_or_null(version.at_unix_ms),
            "author": text_or_null(&version.author),
            "package_hash": version.package_hash,
        })
    });
    json!({ "module": name, "versions": versions.collect::<Vec<_>>() })
}

pub(crate) fn exported(name: &str, to: &Path) -> Value {
    json!({ "module": name, "directory": to.display().to_string() })
}

pub(crate) fn change(name: &str, is_dry_run: bool, reply: &ChangeReply) -> Value {
    json!({ "module": name, "dry_run": is_dry_run, "epoch": number_or_null(reply.epoch), "lines": reply.lines })
}

pub(crate) fn log_line(line: &LogLine) -> Value {
    json!({
        "at_unix_ms": line.at_unix_ms,
        "level": line.level,
        "script": text_or_null(&line.script),
        "text": line.text,
    })
}

pub(crate) fn explain(name: &str, reply: &ExplainReply) -> Value {
    let steps = reply.steps.iter().map(|step| {
        json!({
            "event": step.event,
            "at_unix_ms": step.at_unix_ms,
            "epoch": step.epoch,
            "what": step.what,
            "because": step.because,
            "service_gap_ms": number_or_null(step.service_gap_ms),
            "entry": step.entry,
            "author": step.author,
            "cost": step.cost,
        })
    });
    json!({
        "module": name,
        "steps": steps.collect::<Vec<_>>(),
        "now": reply.now,
        "notes": reply.notes.iter().map(log_line).collect::<Vec<_>>(),
    })
}

pub(crate) fn diverged(name: &str, reply: &DivergedReply) -> Value {
    let file = |file: &DivergedFile| {
        json!({
            "path": file.path,
            "size": file.size,
            "kept_at_unix_ms": file.kept_at_unix_ms,
            "why": file.why,
        })
    };
    let set = |set: &DivergedSet| {
        json!({
            "id": set.id,
            "directory": set.directory,
            "why": text_or_null(&set.why),
            "trees": set.trees,
            "files_total": set.files_total,
            "bytes_total": set.bytes_total,
            "files": set.files.iter().map(file).collect::<Vec<_>>(),
        })
    };
    let servers = reply.servers.iter().map(|server| {
        json!({
            "server": server.server,
            "answers": server.answers,
            "copy_is_closed": server.copy_is_closed,
            "pending": number_or_null(server.pending),
            "sets": server.sets.iter().map(set).collect::<Vec<_>>(),
        })
    });
    json!({ "module": name, "servers": servers.collect::<Vec<_>>() })
}

pub(crate) fn checked(file: &Path, checked: &Checked) -> Value {
    json!({
        "file": file.display().to_string(),
        "configuration": checked.configuration,
        "scripts": checked.scripts,
        "notices": checked.notices,
    })
}

/// The templates of `module new`.
pub(crate) fn templates(templates: &[Template]) -> Value {
    let word = |word: &Word| {
        let default = text_or_null(&word.shown_default());
        json!({ "name": word.name, "meaning": word.meaning, "default": default, "is_needed": word.is_needed() })
    };
    let template = |template: &Template| {
        let words: Vec<Value> = template.words().iter().map(word).collect();
        json!({ "name": template.name, "about": template.about(), "words": words })
    };
    json!({ "templates": templates.iter().map(template).collect::<Vec<Value>>() })
}

/// A module that `module new` has written.
pub(crate) fn made(directory: &Path, files: &[&str], next: &[String; 2]) -> Value {
    json!({ "directory": directory.display().to_string(), "files": files, "next_commands": next })
}

pub(crate) fn packed(packed: &Packed<'_>) -> Value {
    json!({ "file": packed.file.display().to_string(), "bytes": packed.bytes, "package_hash": hex(packed.hash) })
}

pub(crate) fn lines(is_dry_run: bool, reply: &ChangeReply) -> Value {
    json!({ "dry_run": is_dry_run, "lines": reply.lines })
}
