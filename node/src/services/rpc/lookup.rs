//! Look-ups that most calls begin with: this member, the newest state, and the members and modules that the caller named.

use std::sync::Arc;
use std::time::Duration;

use consensus::state::{ClusterState, MirrorRecord, ModuleName, Outline, ServerId};
use consensus::{ProposeError, ReadError};

use super::refusal::{NO_MAJORITY, REJOIN, Refusal, not_proposed, not_read};
use crate::daemon::Daemon;
use crate::daemon::clones::way_out_of_clone;
use crate::member::Member;

/// How long a change looks for a leader before it is refused.
pub(crate) const CHANGE_DEADLINE: Duration = Duration::from_secs(10);

/// How long the answer to a committed change waits until this server has applied it too. A server that the leader does not
/// reach would otherwise answer late.
pub(super) const APPLIED_HERE_MAX: Duration = Duration::from_secs(1);

/// How long a server that does not know a module or a member looks for a majority, which may know it.
pub(crate) const CATCH_UP_MAX: Duration = Duration::from_secs(3);

/// Why this member takes no part, and the next command.
pub(crate) fn why_inactive(daemon: &Daemon) -> Option<(String, String)> {
    let (why, next) = daemon.explain_unfit()?;
    let next = next.unwrap_or_else(|| way_out_of_clone(&why).unwrap_or(REJOIN).to_owned());
    Some((why, next))
}

pub(crate) fn require_member(daemon: &Daemon, what: &str) -> Result<Arc<Member>, Refusal> {
    if let Some((why, next)) = why_inactive(daemon) {
        return Err(Refusal::not_now(what, format!("this server is inactive: {why}")).next(next));
    }
    daemon.member().ok_or_else(|| {
        Refusal::not_now(what, "this server belongs to no cluster")
            .kind("no_cluster")
            .next("skcli cluster init ...    or    skcli cluster join ADDRESS TOKEN ...")
    })
}

/// A state that contains everything that was committed before this call. The state applied here may be older than the one that
/// a proposal meets: it may lack a member that has just joined, or its new name (R13).
pub(crate) async fn newest_state(
    member: &Member,
    what: &str,
) -> Result<Arc<ClusterState>, Refusal> {
    let newest = member.consensus.read_index(CHANGE_DEADLINE).await;
    newest.map_err(|error| not_read(what, &error))
}

pub(crate) fn member_named(
    state: &ClusterState,
    what: &str,
    name: &str,
) -> Result<ServerId, Refusal> {
    let found = state.members.values().find(|m| m.name.as_str() == name);
    found.map(|found| found.id).ok_or_else(|| {
        Refusal::unknown(what, format!("there is no member \"{name}\""))
            .next("skcli cluster status")
    })
}

/// The module that the caller named, whatever its kind.
pub(crate) async fn require_module(
    member: &Member,
    what: &str,
    name: &str,
) -> Result<Outline, Refusal> {
    let (_, outline) = require_outline(member, what, name).await?;
    Ok(outline)
}

/// The committed record of the mirror module that the caller named.
pub(crate) async fn require_mirror(
    member: &Member,
    what: &str,
    name: &str,
) -> Result<MirrorRecord, Refusal> {
    let (_, record) = require_mirror_in_state(member, what, name).await?;
    Ok(record)
}

/// Like [`require_outline`], for verbs that only a mirror module has.
pub(crate) async fn require_mirror_in_state(
    member: &Member,
    what: &str,
    name: &str,
) -> Result<(Arc<ClusterState>, MirrorRecord), Refusal> {
    let (state, outline) = require_outline(member, what, name).await?;
    mirror_in(state, what, &outline.name)
}

/// The module that the caller named, and the state that it is a part of, so that names shown beside it
/// are of the same moment. This server asks the majority before it calls a module unknown, because somebody may have installed
/// it on another server a moment ago (R13).
pub(crate) async fn require_outline(
    member: &Member,
    what: &str,
    name: &str,
) -> Result<(Arc<ClusterState>, Outline), Refusal> {
    let Ok(parsed) = name.parse::<ModuleName>() else {
        return Err(no_module(what, name));
    };
    if let Ok(found) = module_in(member.state(), what, &parsed) {
        return Ok(found);
    }
    match member.consensus.read_index(CATCH_UP_MAX).await {
        Ok(newest) => module_in(newest, what, &parsed),
        Err(error) => {
            let why = format!(
                "this server does not know module \"{name}\", and cannot confirm that with a quorum: {error}"
            );
            Err(Refusal::unknown(what, why).next("skcli module list"))
        }
    }
}

/// Like [`newest_outline`], for verbs that only a mirror module has.
pub(crate) async fn newest_mirror(
    member: &Member,
    what: &str,
    name: &str,
) -> Result<(Arc<ClusterState>, MirrorRecord), Refusal> {
    let (state, outline) = newest_outline(member, what, name).await?;
    mirror_in(state, what, &outline.name)
}

/// Like [`require_outline`], but from a state that contains everything that was committed before this call. Decisions
/// need that, because only the leader applies a change before it answers: this server may not have applied the last command
/// that was typed on it (R13).
pub(crate) async fn newest_outline(
    member: &Member,
    what: &str,
    name: &str,
) -> Result<(Arc<ClusterState>, Outline), Refusal> {
    let (_, known) = require_outline(member, what, name).await?;
    module_in(state_for_change(member, what).await?, what, &known.name)
}

/// Like [`newest_state`]. Without a quorum, the refusal is the one that a proposal gets.
pub(crate) async fn state_for_change(
    member: &Member,
    what: &str,
) -> Result<Arc<ClusterState>, Refusal> {
    match member.consensus.read_index(CHANGE_DEADLINE).await {
        Ok(newest) => Ok(newest),
        Err(ReadError::NoLeader { waited }) if member.lease_remaining().is_none() => {
            let last_leader = member.consensus.status().leader;
            let no_leader = ProposeError::NoLeader {
                waited,
                last_leader,
            };
            Err(not_proposed(what, &no_leader).also(NO_MAJORITY))
        }
        Err(error) => Err(not_read(what, &error)),
    }
}

/// Like [`newest_mirror`], but returns the record known here when no majority answers. For verbs that the primary decides by
/// itself, because a primary with the only copy needs nobody else (R6).
pub(crate) async fn newest_mirror_heard_of(
    member: &Member,
    what: &str,
    name: &str,
) -> Result<(Arc<ClusterState>, MirrorRecord), Refusal> {
    let known = require_mirror_in_state(member, what, name).await?;
    if member.lease_remaining().is_none() {
        return Ok(known);
    }
    match member.consensus.read_index(CATCH_UP_MAX).await {
        Ok(newest) => mirror_in(newest, what, &known.1.name),
        Err(_) => Ok(known),
    }
}

fn module_in(
    state: Arc<ClusterState>,
    what: &str,
    name: &ModuleName,
) -> Result<(Arc<ClusterState>, Outline), Refusal> {
    let outline = state
        .outline(name)
        .ok_or_else(|| no_module(what, name.as_ref()))?;
    Ok((state, outline))
}

fn mirror_in(
    state: Arc<ClusterState>,
    what: &str,
    name: &ModuleName,
) -> Result<(Arc<ClusterState>, MirrorRecord), Refusal> {
    if let Some(farm) = state.farm(name) {
        let why = format!(
            "{name} is a {} module, which has no primary and no copies",
            farm.mode()
        );
        let next = format!(
            "skcli module start {name} --all    or    skcli module stop {name} --server NAME"
        );
        return Err(Refusal::not_now(what, why).next(next));
    }
    let record = state.modules.get(name).cloned();
    record
        .map(|record| (state, record))
        .ok_or_else(|| no_module(what, name.as_ref()))
}

fn no_module(what: &str, name: &str) -> Refusal {
    Refusal::unknown(what, format!("there is no module \"{name}\"")).next("skcli module list")
}

/// The one server of a mirror that the caller means with `name`. `why` refuses several.
pub(crate) fn server_named(
    me: ServerId,
    state: &ClusterState,
    [what, why]: [&str; 2],
    record: &MirrorRecord,
    name: &str,
) -> Result<ServerId, Refusal> {
    match servers_named(me, state, what, &record.outline(), name)?[..] {
        [server] => Ok(server),
        _ => Err(Refusal::invalid(what, why).next("--server NAME")),
    }
}

/// The servers of `record` that the caller means with `name`: an empty name is `me`, `*` is every server of the module.
/// `record` is a part of `state`.
pub(crate) fn servers_named(
    me: ServerId,
    state: &ClusterState,
    what: &str,
    record: &Outline,
    name: &str,
) -> Result<Vec<ServerId>, Refusal> {
    let lacks = if state.farm(&record.name).is_some() {
        "is not installed"
    } else {
        "has no copy"
    };
    match name {
        "*" => Ok(record.hosts().collect()),
        "" if record.is_on(me) => Ok(vec![me]),
        "" => {
            let why = format!("module {} {lacks} on this server", record.name);
            Err(Refusal::invalid(what, why).next(servers_of(state, record)))
        }
        name => {
            let found = record.hosts().find(|server| state.name_of(*server) == name);
            found.map(|server| vec![server]).ok_or_else(|| {
                let why = format!("module {} {lacks} on \"{name}\"", record.name);
                Refusal::unknown(what, why).next(servers_of(state, record))
            })
        }
    }
}

/// The options that name the servers of the module.
fn servers_of(state: &ClusterState, record: &Outline) -> String {
    let names: Vec<String> = record.hosts().map(|server| state.name_of(server)).collect();
    format!("--server {}", names.join("    or    --server "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::story::{S1, S2, Story};

    /// Servers were looked up by the names of a later state than the record's.
    #[test]
    fn regression_servers_are_named_as_in_the_state_of_the_record() {
        let mut story = Story::mirrored();
        let before = story.state.clone();
        story.rename(S1, "other");
        for (state, known, unknown) in [(&before, "s1", "other"), (&story.state, "other", "s1")] {
            let record = state.modules.values().next().expect("a module");
            let named =
                |name| servers_named(S2, state, "nothing was done", &record.outline(), name);
            assert_eq!(named(known).expect("a server"), [S1]);
            assert!(named(unknown).is_err());
            assert_eq!(named("").expect("this one"), [S2]);
            assert_eq!(named("*").expect("all"), [S1, S2]);
        }
    }
}
