//! Finds the outage that a change of the primary has ended. A length that the events do not tell is unknown, never short.

use consensus::state::{ClusterState, Event, EventKind};
use evidence::outage::{Declarations, Outage};

use crate::core::troubles::past::follows_failure;

pub(super) fn of(state: &ClusterState, change: &Event) -> Option<Outage> {
    let EventKind::FailedOver { from, to } = &change.kind else {
        // After a failure the service was lost at an unknown time before the stop.
        return Outage::of_stop(change.at_unix_ms, &change.evidence)
            .filter(|_| !follows_failure(change));
    };
    // If the application has not run since the previous change, the outage began earlier.
    let (mut declarations, mut had_started) = (Declarations::default(), true);
    for event in state.events.iter().take_while(|each| each.id < change.id) {
        match &event.kind {
            EventKind::Declared { voter, server } if server.id == from.id => {
                declarations.add(server.id.0, voter.id.0, event.at_unix_ms, &event.evidence);
            }
            EventKind::ServerStarted { server, .. } | EventKind::ServerUp { server } => {
                declarations.clear(server.id.0)
            }
            _ if event.module != change.module => {}
            EventKind::ApplicationStarted { .. } => had_started = true,
            kind => had_started &= !kind.moves_primary(),
        }
    }
    declarations
        .outage(from.id.0, Some(to.id.0))
        .filter(|_| had_started)
}
