use super::*;

fn ways(leader: Option<u64>, near: &[u64]) -> Vec<Route> {
    let near: Vec<ServerId> = near.iter().copied().map(ServerId).collect();
    (0..4)
        .map(|turn| route(ServerId(2), leader.map(ServerId), &near, turn))
        .collect()
}

#[test]
fn whoever_does_not_hear_the_leader_goes_through_a_voter() {
    let (leader, relay) = (
        |id| Route::Leader(ServerId(id)),
        |id| Route::Relay(ServerId(id)),
    );
    assert_eq!(ways(Some(2), &[1, 3]), [Route::Here; 4]);
    assert_eq!(
        ways(Some(1), &[1, 3]),
        [leader(1), relay(3), leader(1), relay(3)],
        "a leader that is heard is asked first"
    );
    assert_eq!(ways(Some(1), &[1]), [leader(1); 4]);
    assert_eq!(
        ways(Some(1), &[3, 4]),
        [relay(3), relay(3), relay(4), relay(4)],
        "the leader is not heard"
    );
    assert_eq!(ways(None, &[3]), [relay(3); 4], "no leader is known here");
    assert_eq!(ways(Some(1), &[]), [leader(1); 4], "just started");
    assert_eq!(ways(None, &[]), [Route::Nowhere; 4]);
}
