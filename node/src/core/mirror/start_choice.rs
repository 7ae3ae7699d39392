//! Chooses the primary when a stopped mirror is started on both servers, by the rule of [`consensus::precedence`].

use std::cmp::Ordering;

use consensus::precedence::{Service, Side};
use consensus::state::{ClusterState, Epoch, Event, EventKind, MirrorRecord, ServerId};
use evidence::{Cause, Evidence};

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

/// The server on which the application last ran, if the events reach back that far. The last primary on record may be another one,
/// because a secondary that stops last gets the role without using it.
pub fn last_primary(state: &ClusterState, record: &MirrorRecord) -> Option<ServerId> {
    events_of(state, record).find_map(|event| match &event.kind {
        EventKind::ApplicationStarted { server, .. } => Some(server.id),
        EventKind::SwitchedOver { to, .. } => Some(to.id),
        _ => None,
    })
}

/// The epoch since which the copy of `server` has data that its resync would destroy, so that it must be saved first.
///
/// Besides a split-brain and a force, that follows a start in which the other copy won because it was modified. Nothing tells a restore
/// from a wrong `rm`, and either may have removed acknowledged writes.
pub fn diverged_since(
    state: &ClusterState,
    record: &MirrorRecord,
    server: ServerId,
) -> Option<Epoch> {
    if record.in_sync.contains(&server) || record.diverged.contains_key(&server) {
        return record.diverged.get(&server).copied();
    }
    let mut discarded = Vec::new();
    for event in events_of(state, record) {
        match &event.kind {
            EventKind::SecondaryAdded { .. } | EventKind::CopyPlaced { .. } => break,
            EventKind::DivergedDiscarded { server: who, since } if who.id == server => {
                discarded.push(*since)
            }
            EventKind::PrimaryClaimed { server: winner }
                if winner.id != server
                    && Evidence::read(&event.evidence).cause == Cause::Modified =>
            {
                return event.epoch.filter(|since| !discarded.contains(since));
            }
            _ => {}
        }
    }
    None
}

/// The events of the present installation, newest first.
fn events_of<'a>(
    state: &'a ClusterState,
    record: &'a MirrorRecord,
) -> impl Iterator<Item = &'a Event> {
    let events = state.events.iter().rev();
    events
        .take_while(|event| event.entry >= record.installation)
        .filter(|event| event.module.as_ref() == Some(&record.name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::story::{S1, S2, Story};
    use consensus::state::Command;
    use consensus::state::command::{AddSecondary, ClaimFirst, DiscardDiverged};

    #[test]
    fn a_copy_that_lost_to_a_modified_one_is_saved_until_it_is_in_sync_or_discarded() {
        for (cause, is_discarded) in [
            (Cause::Command, false),
            (Cause::Modified, false),
            (Cause::Modified, true),
        ] {
            let mut story = Story::mirrored();
            let (module, epoch) = (story.record().name.clone(), story.record().epoch);
            story.state.modules.get_mut(&module).unwrap().primary = None;
            story.apply(Command::ClaimFirst(ClaimFirst {
                module: module.clone(),
                epoch,
                server: S2,
            }));
            story.state.events.back_mut().unwrap().evidence = cause.to_string();
            let since =
                |story: &Story| [S1, S2].map(|it| diverged_since(&story.state, story.record(), it));
            let epoch = story.record().epoch;
            assert_eq!(
                since(&story),
                [(cause == Cause::Modified).then_some(epoch), None]
            );
            story.apply(match is_discarded {
                true => Command::DiscardDiverged(DiscardDiverged {
                    module,
                    server: S1,
                    since: epoch,
                }),
                false => Command::AddSecondary(AddSecondary {
                    module,
                    epoch,
                    primary: S2,
                    server: S1,
                }),
            });
            assert_eq!(since(&story), [None, None]);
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
