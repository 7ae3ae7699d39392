//! How ties are broken, as operators see it: the record of the cluster, and what each server says of its own side.

pub mod race;

use api::peer::v1::TiebreakerReport;
use api::v1::{TiebreakerServer, TiebreakerView};
use consensus::state::{ClusterState, Member, MemberKind, ServerId, TiebreakerKind};

/// What an operator accepts with a router.
pub const ROUTER_RISK: &str = "if both servers reach the router but not each other, both serve; afterwards one of them stays, and the writes of the other are saved as diverged files";
/// The step by hand.
pub const TAKE_OVER: &str = "skcli cluster takeover --reason TEXT";
/// What remains for a server that has discarded its log, and loses the other server before it has rejoined.
pub const ABANDON_REJOIN: &str = "skcli cluster leave --alone    # only if the other server cannot return; the files stay, for a new cluster";

/// The other server, if the cluster has two members and both are servers.
pub fn partner(state: &ClusterState, me: ServerId) -> Option<&Member> {
    let [first, second] = Vec::from_iter(state.members.values())[..] else {
        return None;
    };
    let other = if first.id == me { second } else { first };
    (first.kind == MemberKind::Server && second.kind == MemberKind::Server).then_some(other)
}

/// What the record alone tells: no servers, and never ready.
pub fn on_record(state: &ClusterState) -> TiebreakerView {
    let (kind, name) = match state.tiebreaker() {
        Some(set) => (set.kind.to_string(), set.name.clone()),
        None if state.members.len() > 2 => {
            let members = state.members.values();
            let witnesses = members.filter(|each| each.kind == MemberKind::Witness);
            let names: Vec<&str> = witnesses.map(|each| each.name.as_str()).collect();
            ("witness".to_owned(), names.join(", "))
        }
        None => ("none".to_owned(), String::new()),
    };
    let is_router = state
        .tiebreaker()
        .is_some_and(|set| set.kind == TiebreakerKind::Router);
    TiebreakerView {
        kind,
        name,
        holder: state.vote_holder().map(|holder| state.name_of(holder)),
        risk: is_router.then(|| ROUTER_RISK.to_owned()),
        ..TiebreakerView::default()
    }
}

/// The record with the word of each server. `report_of` gives `None` for one that does not answer.
pub fn view<'a>(
    state: &ClusterState,
    has_majority: bool,
    report_of: impl Fn(ServerId) -> Option<&'a TiebreakerReport>,
) -> TiebreakerView {
    let mut view = on_record(state);
    // Without quorum the record may name a holder that has since been replaced.
    let is_replaced = |id| !has_majority && report_of(id).is_some_and(|it| it.obstacle.is_some());
    let holder = state.vote_holder().filter(|id| !is_replaced(*id));
    view.holder.take_if(|_| holder.is_none());
    let has_third = if state.tiebreaker().is_some() {
        let side = |each: &Member| side(each, holder, report_of(each.id));
        view.servers = state.members.values().map(side).collect();
        let mut sides = view.servers.iter();
        sides.len() == 2 && sides.all(|each| each.is_healthy && each.is_ready)
    } else {
        state.members.len() > 2
    };
    let voters = state.voters();
    let mut voting = voters.iter().filter_map(|id| state.members.get(id));
    view.is_ready =
        has_third && has_majority && view.holder.is_none() && voting.all(|each| !each.is_down);
    view
}

fn side(
    member: &Member,
    holder: Option<ServerId>,
    report: Option<&TiebreakerReport>,
) -> TiebreakerServer {
    let server = member.name.to_string();
    let Some(report) = report else {
        return TiebreakerServer {
            server,
            detail: "does not respond".to_owned(),
            ..TiebreakerServer::default()
        };
    };
    let detail = match (&report.failure, &report.obstacle) {
        (Some(failure), _) => failure.clone(),
        (None, _) if holder == Some(member.id) => "holds the third vote".to_owned(),
        (None, Some(obstacle)) => format!("cannot take the third vote: {obstacle}"),
        (None, None) if !report.is_checked => "has not checked it yet".to_owned(),
        (None, None) if report.is_ready => "ready to take the third vote".to_owned(),
        (None, None) => "reaches it, but cannot take the third vote now".to_owned(),
    };
    TiebreakerServer {
        server,
        is_healthy: report.is_checked && report.failure.is_none(),
        detail,
        is_ready: report.is_ready,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::story::{S1, S2, Story};

    fn ready() -> TiebreakerReport {
        TiebreakerReport {
            is_checked: true,
            is_ready: true,
            ..TiebreakerReport::default()
        }
    }

    #[test]
    fn a_pair_is_ready_only_by_the_word_of_both_servers() {
        let state = Story::with_tiebreaker(TiebreakerKind::Store).state;
        let (good, mut failing, mut unarmed) = (ready(), ready(), ready());
        failing.failure = Some("the key has expired".to_owned());
        unarmed.is_ready = false;
        let unchecked = TiebreakerReport::default();
        for (of_s2, is_ready, is_healthy, detail) in [
            (Some(&good), true, true, "ready to"),
            (Some(&failing), false, false, "the key has expired"),
            (Some(&unarmed), false, true, "reaches it, but"),
            (Some(&unchecked), false, false, "has not checked"),
            (None, false, false, "does not respond"),
        ] {
            let view = view(
                &state,
                true,
                |id| if id == S1 { Some(&good) } else { of_s2 },
            );
            let s2 = &view.servers[1];
            assert_eq!((view.is_ready, s2.is_healthy), (is_ready, is_healthy));
            assert!(s2.detail.starts_with(detail), "{s2:?}");
        }
        assert!(!view(&state, false, |_| Some(&good)).is_ready);
    }

    #[test]
    fn each_choice_has_its_name_and_only_a_router_a_risk() {
        let good = ready();
        for (story, kind, is_ready, other) in [
            (Story::mirrored(), "witness", true, None),
            (Story::pair(), "none", false, Some(S1)),
            (
                Story::with_tiebreaker(TiebreakerKind::Router),
                "router",
                true,
                Some(S1),
            ),
        ] {
            let view = view(&story.state, true, |_| Some(&good));
            assert_eq!((view.kind.as_str(), view.is_ready), (kind, is_ready));
            assert_eq!(view.risk.is_some(), kind == "router");
            assert_eq!(partner(&story.state, S2).map(|each| each.id), other);
        }
    }
}
