//! `skcli cluster takeover`: a person's word that the other server is off. It needs no majority, so its plan is of the state known here.

use api::peer::v1::CopyCheckDepth;
use api::plan::{Line, Plan};
use api::v1::{ChangeReply, SeizeRequest};
use consensus::SeizeError;
use consensus::state::command::SeizeVote;
use consensus::state::{
    ClusterState, Command, MemberKind, ModuleName, Outline, REASON_MAX, ServerId, TiebreakerKind,
    Wanted,
};

use crate::core::cluster::tiebreaker::{ABANDON_REJOIN, TAKE_OVER};
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::module::control::copy_check;
use crate::services::rpc::lookup::require_member;
use crate::services::rpc::refusal::Refusal;

const WHAT: &str = "this server did not take over";

pub(crate) async fn seize(daemon: &Daemon, request: SeizeRequest) -> Result<ChangeReply, Refusal> {
    let member = require_member(daemon, WHAT)?;
    let reason = request.reason.trim();
    if reason.is_empty() && !request.dry_run
        || reason == SeizeVote::BY_PRECEDENCE
        || reason.chars().count() > REASON_MAX
    {
        let why = format!("it needs a reason of 1 to {REASON_MAX} characters, for the record");
        return Err(Refusal::invalid(WHAT, why).next(TAKE_OVER));
    }
    let refused = |error: SeizeError| {
        let next = match error {
            SeizeError::Rejoining => ABANDON_REJOIN,
            _ => "skcli cluster status",
        };
        Refusal::not_now(WHAT, error.to_string()).next(next)
    };
    member.consensus.check_seize().map_err(refused)?;
    let fails_over = |module: &ModuleName| {
        let report = daemon.agent(module).map(|agent| agent.report());
        report.is_none_or(|it| it.borrow().service.as_ref().is_none_or(|it| it.failover))
    };
    let me = member.id();
    let missing = missing_copies(daemon, &member).await;
    let is_behind = member.consensus.third_vote().is_behind;
    if request.dry_run {
        let mut lines = plan(&member.state(), me, is_behind, &fails_over);
        lines.extend(missing.into_iter().map(Line::risk));
        return Ok(ChangeReply::new(lines, 0));
    }
    let author = match request.author.as_str() {
        "" => "unknown",
        author => author,
    };
    let command = Command::SeizeVote(SeizeVote {
        server: me,
        reason: reason.to_owned(),
    });
    let proposal = member.proposal_by(command, author, reason);
    // A task of its own goes to the end even when the caller goes away.
    let seizing = std::sync::Arc::clone(&member);
    let seized = tokio::spawn(async move { seizing.consensus.seize(proposal).await }).await;
    let seized = seized.map_err(|error| Refusal::failed(WHAT, error.to_string()))?;
    seized.map_err(refused)?;
    let state = member.state();
    let mut lines = Plan::from_iter([format!(
        "{} decides alone now; {} rejoins automatically when it is back",
        member.name(),
        other_server(&state, me)
    )]);
    lines.extend(fates(&state, me, &fails_over));
    lines.extend(missing);
    let other = other_server(&state, me);
    lines.push(Line::advice(missing_writes(&other, is_behind)));
    lines.push(boot_condition(&state, me));
    Ok(ChangeReply::new(lines, 0))
}

/// Checks the copies that the takeover would promote, and names those that are not there now. That refuses nothing: a server that has
/// lost both its peer and a disk needs a quorum to restore a backup.
async fn missing_copies(daemon: &Daemon, member: &Member) -> Vec<String> {
    let (state, me) = (member.state(), member.id());
    let mut missing = Vec::new();
    for record in state.modules.values() {
        // A server that must rejoin its peer runs no agents. They check their copies when they start.
        if !record.has_files()
            || !record.in_sync.contains(&me)
            || daemon.agent(&record.name).is_none()
        {
            continue;
        }
        let check = copy_check::here(daemon, member, record, CopyCheckDepth::Presence, WHAT).await;
        let failure = check.map_or_else(
            |_| Some("it could not be checked".to_owned()),
            |it| it.failure,
        );
        let name = &record.name;
        missing.extend(
            failure.map(|why| format!("{name} cannot run here until its copy is back: {why}")),
        );
    }
    missing
}

fn other_server(state: &ClusterState, me: ServerId) -> String {
    let mut members = state.members.values();
    let other = members.find(|each| each.id != me && each.kind == MemberKind::Server);
    other.map_or_else(|| "the other server".to_owned(), |it| it.name.to_string())
}

fn plan(
    state: &ClusterState,
    me: ServerId,
    is_behind: bool,
    fails_over: &dyn Fn(&ModuleName) -> bool,
) -> Plan {
    let other = other_server(state, me);
    let mut steps = vec![format!(
        "this server decides alone; {other} stays a member, and rejoins automatically when it is back"
    )];
    let members = state.members.values();
    let witnesses = members.filter(|each| each.kind == MemberKind::Witness);
    steps.extend(witnesses.map(|each| {
        format!(
            "the witness {} is removed, because it is unreachable; it can join again with a new token",
            each.name
        )
    }));
    steps.extend(fates(state, me, fails_over));
    let risks = [
        format!(
            "if {other} is not really off, both servers serve and own the virtual addresses until they reach each other"
        ),
        missing_writes(&other, is_behind),
        boot_condition(state, me),
        format!(
            "modules, settings and users that were changed on {other} in the meantime are lost"
        ),
    ];
    let steps = steps.into_iter().map(Line::step);
    steps.chain(risks.map(Line::risk)).collect()
}

fn missing_writes(other: &str, is_behind: bool) -> String {
    let missing = match is_behind {
        true => format!(
            "the data here is STALE: {other} is known to have continued without this server, and everything that it wrote since is missing"
        ),
        false => format!("writes that {other} has acknowledged alone, if any, are not here"),
    };
    format!(
        "{missing}; when {other} returns, the data here replaces its copy, which is saved first (skcli module diverged); its copy wins only if the application has written nothing here"
    )
}

/// What must hold when the other server boots again.
fn boot_condition(state: &ClusterState, me: ServerId) -> String {
    let source = match state.tiebreaker().map(|it| it.kind) {
        Some(TiebreakerKind::Store) => "this server, or the store once this server has reached it",
        Some(TiebreakerKind::Switch | TiebreakerKind::Router) | None => "this server",
    };
    format!(
        "when {} boots again, it must reach {source}; otherwise it may serve its old data, so keep it off the network of the clients until then",
        other_server(state, me)
    )
}

/// A sentence for each module.
fn fates(
    state: &ClusterState,
    me: ServerId,
    fails_over: &dyn Fn(&ModuleName) -> bool,
) -> Vec<String> {
    let other = other_server(state, me);
    let fate = |record: Outline| {
        let name = &record.name;
        let mirror = state.modules.get(name);
        let fate = match mirror {
            _ if !record.is_on(me) => format!("waits for {other}: it is not installed here"),
            Some(mirror) if mirror.in_sync.is_empty() => {
                "stays as it is: it was never started".to_owned()
            }
            Some(mirror) if mirror.has_files() && mirror.unfilled.contains(&me) => {
                format!("waits for {other}: the copy here was never synchronized")
            }
            Some(mirror) if mirror.has_files() && !mirror.in_sync.contains(&me) => format!(
                "waits for {other}, which has the only copy in sync; to continue with the older one here: skcli module promote {name} --force"
            ),
            _ if record.wanted_on(me) == Wanted::Stopped => {
                format!("stays stopped here until: skcli module start {name}")
            }
            Some(mirror) if mirror.primary != Some(me) && !fails_over(name) => {
                format!("has failover disabled, and waits for: skcli module promote {name}")
            }
            Some(_) | None => "runs here".to_owned(),
        };
        format!("{name} {fate}")
    };
    state.outlines().map(fate).collect()
}

#[cfg(test)]
mod tests {
    use consensus::state::command::DropSecondary;

    use super::*;
    use crate::services::story::{S1, S2, Story};

    #[test]
    fn the_plan_says_what_runs_here_and_what_is_given_up() {
        let told = |story: &Story, me| {
            plan(&story.state, me, false, &|_| true)
                .printed()
                .join("\n")
        };
        let whole = told(&Story::mirrored(), S2);
        for part in [
            "would be: the witness w is removed",
            "would be: db runs here",
            "risk: if s1 is not really off",
            "risk: writes that s1 has acknowledged alone",
            "risk: when s1 boots again, it must reach this server;",
            "changed on s1 in the meantime are lost",
        ] {
            assert!(whole.contains(part), "{whole}");
        }
        let mut story = Story::pair();
        let stale = plan(&story.state, S2, true, &|_| true).printed().join("\n");
        assert!(
            stale.contains("STALE") && !whole.contains("STALE"),
            "{stale}"
        );
        assert!(!told(&story, S2).contains("witness"));
        assert!(fates(&story.state, S2, &|_| false)[0].contains("failover disabled"));
        assert_eq!(fates(&story.state, S1, &|_| false), ["db runs here"]);
        story.apply(Command::DropSecondary(DropSecondary {
            module: story.record().name.clone(),
            epoch: story.record().epoch,
            primary: S1,
            server: S2,
        }));
        assert!(told(&story, S2).contains("db waits for s1, which has the only copy in sync"));
        assert!(told(&story, S1).contains("db runs here"));
        story.want(S1, Wanted::Stopped);
        assert!(told(&story, S1).contains("db stays stopped here"));
    }
}
