//! The keeper of the third vote.

use super::*;
use crate::state::{ClusterState, Round, VoteHolder};

/// A server that took over by hand while the store was gone has no record, so its return leaves `records_returned` as it was. The other
/// server did not make that return durable, and after a blackout it waited for the former holder.
#[test]
fn regression_a_return_without_a_record_is_made_durable() {
    let note = VoteNote::default();
    let mut keeper = VoteKeeper::new(Timing::default(), S2, run(1), 0, note.clone(), ms(0));
    let mut state = ClusterState::default();
    let take = Round {
        incarnation: run(1),
        number: 1,
    };
    state.third_vote.holder = Some(VoteHolder { server: S1, take });
    keeper.on_applied(&state, 1);
    assert_eq!(keeper.on_tick(LogFacts::default(), ms(0)), []);

    state.third_vote.holder = None;
    keeper.on_applied(&state, 2);
    let actions = keeper.on_tick(LogFacts::default(), ms(0));
    assert_eq!(actions, [KeeperAction::Save(note)]);
}
