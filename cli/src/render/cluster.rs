//! Replies about the cluster, for people.

use super::table::table;
use super::tiebreaker::{CHOICES, brief};
use super::time::{age, duration, moment, old};
use api::plan::Line;
use api::v1::{
    ClusterStateReply, CreateTokenReply, EventReply, InitReply, InitRequest, JoinReply,
    JoinRequest, MemberReply,
};

/// The answer to a dry run: the plan and its risks.
pub(crate) fn planned(plan: &[String]) -> String {
    changed(plan) + "nothing was done\n"
}

/// The answer to a change of the cluster.
pub(crate) fn changed(lines: &[String]) -> String {
    lines.iter().map(|line| format!("{line}\n")).collect()
}

pub(crate) fn init(request: &InitRequest, reply: &InitReply) -> String {
    format!(
        "cluster {} created; this server is {} (id {})\n\
         fingerprint of its certificate authority: {}\n\
         next: skcli cluster token    # once for each server that will join\n",
        request.cluster, request.server, reply.server_id, reply.ca_fingerprint
    )
}

/// A line for the plan of a token.
pub(crate) fn good_until(reply: &CreateTokenReply) -> String {
    let until = moment(reply.expires_at_unix_s.saturating_mul(1000));
    Line::step(format!("a single-use token, valid until {until}")).to_string()
}

pub(crate) fn token(reply: &CreateTokenReply, witness: bool) -> String {
    let who = if witness { "witness" } else { "new server" };
    format!(
        "{}\nsingle use, valid until {}\nnext, on the {who}: skcli cluster join ADDRESS TOKEN --address HOST:PORT\n",
        reply.token,
        moment(reply.expires_at_unix_s.saturating_mul(1000))
    )
}

pub(crate) fn join(request: &JoinRequest, reply: &JoinReply) -> String {
    let mut text = format!(
        "this server is {} (id {}) of cluster {}\n",
        request.server, reply.server_id, reply.cluster
    );
    for notice in &reply.notices {
        text.push_str(&format!("! {notice}\n"));
    }
    if reply.lacks_tiebreaker {
        text.push_str(CHOICES);
    }
    text + "next: skcli cluster status\n"
}

/// The name of a member, or its id when the reply does not list the member.
fn name_of(reply: &ClusterStateReply, id: u64) -> String {
    let member = reply.members.iter().find(|member| member.id == id);
    match (member, id) {
        (Some(member), _) => member.name.clone(),
        (None, 0) => "unknown".to_owned(),
        (None, id) => format!("id {id}"),
    }
}

pub(crate) fn state(reply: &ClusterStateReply) -> String {
    let quorum = if reply.has_quorum {
        format!(
            "yes, lease valid for another {}",
            duration(reply.lease_remaining_ms)
        )
    } else {
        "NO: this server has no quorum; it cannot start or change anything".to_owned()
    };
    format!(
        "cluster {}, as {} sees it ({})\nleader   {} (term {}, entry {})\nquorum   {quorum}\n{}\n{}",
        reply.cluster,
        name_of(reply, reply.answered_by),
        old(reply.applied_age_ms),
        name_of(reply, reply.leader),
        reply.term,
        reply.applied_index,
        brief(reply.tiebreaker.as_ref()).unwrap_or_default(),
        members(reply)
    ) + &notices(reply)
}

/// Notices stand last, because that is next to the prompt, where an operator looks first.
fn notices(reply: &ClusterStateReply) -> String {
    let lines = reply.notices.iter().map(|notice| format!("\n! {notice}\n"));
    lines.collect()
}

fn members(reply: &ClusterStateReply) -> String {
    let mut header = vec!["MEMBER", "ROLE", "STATE", "LAN", "ADDRESS", "HEARTBEAT"];
    let has_versions = reply.members.iter().any(|each| each.version.is_some());
    header.extend(has_versions.then_some("VERSION"));
    let mut rows = Vec::new();
    for member in &reply.members {
        let mut cell = version(member);
        for mut row in member_rows(member, reply.answered_by) {
            row.extend(has_versions.then(|| std::mem::take(&mut cell)));
            rows.push(row);
        }
    }
    table(&header, rows)
}

fn version(member: &MemberReply) -> String {
    let running = member.version.as_deref().unwrap_or("unknown");
    match member.version_on_disk.as_deref() {
        None => running.to_owned(),
        Some(on_disk) if on_disk == running => format!("{running} (another build on disk)"),
        Some(on_disk) => format!("{running} ({on_disk} on disk)"),
    }
}

/// One row per LAN. Only the first one has the columns about the member itself.
fn member_rows(member: &MemberReply, me: u64) -> Vec<Vec<String>> {
    let kind = if member.is_restricted {
        "restricted witness"
    } else if member.is_witness {
        "witness"
    } else {
        "server"
    };
    let role = if member.is_voter {
        format!("{kind}, voter")
    } else {
        kind.to_owned()
    };
    let state = if member.is_down { "DOWN" } else { "up" };
    let head = [member.name.clone(), role, state.to_owned()];
    let blank = [String::new(), String::new(), String::new()];
    let mut rows: Vec<Vec<String>> = Vec::new();
    for (index, lan) in member.lans.iter().enumerate() {
        let heard = if member.id == me {
            "local".to_owned()
        } else {
            age(lan.heard_age_ms)
        };
        let first = if index == 0 { &head } else { &blank };
        rows.push(
            first
                .iter()
                .cloned()
                .chain([(index + 1).to_string(), lan.address.clone(), heard])
                .collect(),
        );
    }
    if rows.is_empty() {
        rows.push(
            head.into_iter()
                .chain([String::new(), String::new(), "never".to_owned()])
                .collect(),
        );
    }
    rows
}

pub(crate) fn event(event: &EventReply) -> String {
    let mut text = format!("{}  #{}  ", moment(event.at_unix_ms), event.id);
    if !event.module.is_empty() {
        text.push_str(&format!("{}: ", event.module));
    }
    text.push_str(&event.text.replace('\n', " "));
    text.push('\n');
    let mut details = Vec::new();
    if !event.author.is_empty() {
        details.push(format!("by {}", event.author));
    }
    if !event.evidence.is_empty() {
        details.push(event.evidence.replace('\n', " "));
    }
    if event.cause != 0 {
        details.push(format!("because of #{}", event.cause));
    }
    if !details.is_empty() {
        text.push_str(&format!("    {}\n", details.join("; ")));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_shows_the_version_on_its_disk_only_when_that_does_not_run() {
        let member = |name: &str, version: Option<&str>, on_disk: Option<&str>| MemberReply {
            name: name.to_owned(),
            version: version.map(str::to_owned),
            version_on_disk: on_disk.map(str::to_owned),
            ..MemberReply::default()
        };
        let reply = ClusterStateReply {
            members: vec![
                member("s1", Some("0.2.0"), Some("0.3.0")),
                member("s2", Some("0.3.0"), None),
                member("s3", None, None),
            ],
            ..ClusterStateReply::default()
        };
        let text = members(&reply);
        let last_cells = text.lines().filter_map(|line| line.rsplit("  ").next());
        assert_eq!(
            Vec::from_iter(last_cells),
            ["VERSION", "0.2.0 (0.3.0 on disk)", "0.3.0", "unknown"]
        );
    }
}
