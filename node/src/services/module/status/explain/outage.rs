//! How long a module was without service around a change of its primary. A length that the events do not tell is unknown, never short.

use consensus::state::{ClusterState, Event, EventKind, ServerId};
use evidence::LastHeard;

use crate::core::troubles::past::{follows_failure, stop_ms};

/// A new primary learns of its role within this time. A greater difference comes from the clocks of the two servers.
const LEARNING_MS_MAX: u64 = 2_000;

/// From the loss of the service until `start`, at which the application ran again, `after_ms` after its server learned of `change`.
pub(super) fn length_ms(
    state: &ClusterState,
    change: &Event,
    start: &Event,
    after_ms: u64,
) -> Option<u64> {
    if let EventKind::FailedOver { from, to } = &change.kind {
        let lost_at = last_heard_unix_ms(state, change, from.id, to.id)?;
        let length_ms = start.at_unix_ms.checked_sub(lost_at)?;
        return (length_ms >= after_ms && had_started(state, change)).then_some(length_ms);
    }
    // After a failure the service was lost at an unknown time before the stop.
    let stop_ms = stop_ms(change).filter(|_| !follows_failure(change))?;
    let learning_ms = start
        .at_unix_ms
        .saturating_sub(change.at_unix_ms)
        .saturating_sub(after_ms);
    let learning_ms = Some(learning_ms).filter(|ms| *ms <= LEARNING_MS_MAX);
    Some(
        stop_ms
            .saturating_add(learning_ms.unwrap_or(0))
            .saturating_add(after_ms),
    )
}

/// False when the application has not run since the change before this one, so that the outage began earlier.
fn had_started(state: &ClusterState, change: &Event) -> bool {
    let earlier = state.events.iter().rev().filter(|each| each.id < change.id);
    earlier
        .filter(|each| each.module == change.module)
        .take_while(|each| !matches!(each.kind, EventKind::ApplicationStarted { .. }))
        .all(|each| !each.kind.moves_primary())
}

/// When the voters that declared `lost` last heard it. Without a quorum a declaration waits for any time, so its own time tells nothing.
/// The word of `heir` comes first, because its clock also dates the start of the application.
fn last_heard_unix_ms(
    state: &ClusterState,
    change: &Event,
    lost: ServerId,
    heir: ServerId,
) -> Option<u64> {
    let earlier = state.events.iter().rev().filter(|each| each.id < change.id);
    let heard = earlier
        .take_while(|each| !is_back(each, lost))
        .filter_map(|each| {
            let EventKind::Declared { voter, server } = &each.kind else {
                return None;
            };
            let age_ms = LastHeard::age_ms(&each.evidence).filter(|_| server.id == lost)?;
            Some((voter.id == heir, each.at_unix_ms.checked_sub(age_ms)?))
        });
    heard.max().map(|(_, at_unix_ms)| at_unix_ms)
}

/// True when `server` started or was heard again with this event.
fn is_back(event: &Event, server: ServerId) -> bool {
    matches!(&event.kind, EventKind::ServerStarted { server: who, .. } | EventKind::ServerUp { server: who } if who.id == server)
}
