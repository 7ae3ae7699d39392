//! Chooses the primary when a stopped mirror is started on both servers, by the rule of [`consensus::precedence`].

use std::cmp::Ordering;

use consensus::precedence::{Service, Side};
use consensus::state::{
    ClusterState, Epoch, MirrorRecord, Outline, Request, RequestKind, ServerId, Wanted,
};

/// A server whose copy is present and may be promoted.
#[derive(Clone, Copy, Debug)]
pub struct Candidate {
    /// The server.
    pub server: ServerId,
    /// Its copy was modified while the module was stopped; before the first start, it has files. `None`: not known.
    pub has_written: Option<bool>,
}

/// The winner; `None` when an operator must choose. Of two copies that nothing tells apart and that have no changes, it is the first.
pub fn choose(candidates: [Candidate; 2], last_primary: Option<ServerId>) -> Option<Candidate> {
    let [first, second] = candidates.map(|candidate| {
        let was_primary = last_primary == Some(candidate.server);
        Side {
            // A search without a result never takes the role from the last primary.
            has_written: candidate
                .has_written
                .unwrap_or(was_primary || last_primary.is_none()),
            service: if was_primary {
                Service::Ongoing
            } else {
                Service::Idle
            },
            ..Side::default()
        }
    });
    match first.precedence(second) {
        Ordering::Greater => Some(candidates[0]),
        Ordering::Less => Some(candidates[1]),
        Ordering::Equal => (!first.has_written).then_some(candidates[0]),
    }
}

/// The server on which the application last ran.
pub fn last_primary(state: &ClusterState, record: &MirrorRecord) -> Option<ServerId> {
    state.facts.module(&record.name)?.last_served
}

/// True when `boot="on"` has started the stopped module on `server`, which would now be promoted.
pub fn is_started_by_boot(state: &ClusterState, record: &MirrorRecord, server: ServerId) -> bool {
    let is_eligible = record.primary.is_none()
        && record.has_files()
        && record.in_sync.contains(&server)
        && record.wanted_on(server) == Wanted::Started;
    let start = state
        .facts
        .request(&record.name, server, RequestKind::BootStart);
    is_eligible && start.is_some_and(|it| it.epoch == Some(record.epoch))
}

/// The stop by which `server` refused its start at boot, unless the module was started or stopped there since.
pub fn refused_start<'a>(
    state: &'a ClusterState,
    record: &Outline,
    server: ServerId,
) -> Option<&'a Request> {
    let stop = state
        .facts
        .request(&record.name, server, RequestKind::BootRefusal);
    stop.filter(|_| record.wanted_on(server) == Wanted::Stopped)
}

/// True when a copy that has diverged `since` this epoch may have lost to one that was modified while the module was stopped. It is then
/// saved even if it has written nothing, because the winner may lack acknowledged writes.
pub fn may_have_lost_to_modified(
    state: &ClusterState,
    record: &MirrorRecord,
    since: Epoch,
) -> bool {
    let facts = state.facts.module(&record.name);
    facts
        .and_then(|it| it.modified_at_most)
        .is_none_or(|epoch| epoch >= since)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::story::{S1, S2, Story};
    use consensus::state::command::ClaimFirst;
    use consensus::state::{Command, Proposal};
    use evidence::Cause;

    #[test]
    fn a_copy_that_lost_to_a_modified_one_is_saved_even_when_the_events_are_gone() {
        for cause in [Cause::Command, Cause::Modified] {
            let mut story = Story::mirrored();
            let (module, epoch) = (story.record().name.clone(), story.record().epoch);
            story.state.modules.get_mut(&module).unwrap().primary = None;
            let claim = Proposal {
                command: Command::ClaimFirst(ClaimFirst {
                    module,
                    epoch,
                    server: S2,
                }),
                author: "root".to_owned(),
                evidence: cause.to_string(),
                at_unix_ms: 0,
            };
            story.state.apply(1000, &claim).unwrap();
            let (is_modified, since) = (cause == Cause::Modified, story.record().epoch);
            let is_saved =
                |story: &Story| may_have_lost_to_modified(&story.state, story.record(), since);
            story.state.events.clear();
            assert_eq!(is_saved(&story), is_modified);
            story.state.facts = Default::default();
            assert!(is_saved(&story));
            let marked = Vec::from_iter(story.record().diverged.clone());
            assert_eq!(marked, Vec::from_iter(is_modified.then_some((S1, since))));
        }
    }

    #[test]
    fn the_only_writer_wins_then_the_last_primary_in_either_order() {
        let (yes, no) = (Some(true), Some(false));
        for row @ (s1, s2, last, winner) in [
            (yes, no, Some(S2), Some(S1)),
            (yes, yes, Some(S2), Some(S2)),
            (no, no, Some(S2), Some(S2)),
            (None, no, Some(S2), Some(S2)),
            (yes, None, Some(S2), Some(S2)),
            (no, yes, None, Some(S2)),
            (yes, yes, None, None),
            (yes, None, None, None),
        ] {
            let [s1, s2] = [(S1, s1), (S2, s2)].map(|(server, has_written)| Candidate {
                server,
                has_written,
            });
            for pair in [[s1, s2], [s2, s1]] {
                assert_eq!(choose(pair, last).map(|it| it.server), winner, "{row:?}");
            }
        }
    }
}
