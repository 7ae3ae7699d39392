//! A pair with a tie-breaker.

use api::peer::v1::TiebreakerReport;
use consensus::state::TiebreakerKind;
use consensus::state::command::TakeVote;

use super::*;

fn pair() -> Scene {
    let mut scene = Scene::well();
    scene.story = Story::with_tiebreaker(TiebreakerKind::Router);
    scene.reports.remove(&W);
    for server in [S1, S2] {
        let report = side(&mut scene, server);
        (report.is_checked, report.is_ready) = (true, true);
    }
    scene
}

fn side(scene: &mut Scene, server: ServerId) -> &mut TiebreakerReport {
    scene.of(server).member.tiebreaker.get_or_insert_default()
}

#[test]
fn a_tiebreaker_ends_the_finding_of_the_single_voter() {
    assert_eq!(pair().look(0), "ready: all is well | ready |");
}

#[test]
fn a_failing_tiebreaker_shows_at_once_and_alerts_when_it_lasts() {
    let mut scene = pair();
    side(&mut scene, S1).failure = Some("no answer".to_owned());
    let said = "at_risk: s1 cannot use the tie-breaker, so it could not continue alone: no answer | at_risk | tiebreaker_failed:s1";
    assert_eq!(scene.look(0), said);
    assert_eq!(scene.look(60_000), format!("{said}!"));
}

#[test]
fn a_server_that_is_not_ready_is_no_trouble_at_first() {
    let mut scene = pair();
    side(&mut scene, S2).is_ready = false;
    let said = "s2 is not ready to take the third vote | under_way |";
    assert_eq!(scene.look(0), format!("under_way: {said}"));
    assert_eq!(
        scene.look(60_000),
        format!("at_risk: {said} vote_not_ready:s2!")
    );
}

#[test]
fn without_a_majority_the_failed_take_is_told() {
    let mut scene = pair();
    (scene.has_majority, scene.of(S1).is_live) = (false, false);
    side(&mut scene, S2).obstacle = Some("no answer".to_owned());
    assert_eq!(
        scene.look(0),
        "down: s2 has no quorum. s2 could not take the third vote: no answer. not running on s2: db. to regain quorum, start these members or repair the network to them: s1 | unknown | no_majority:s2 take_failed:s2<no_majority:s2"
    );
}

#[test]
fn a_held_vote_is_a_trouble_only_when_it_lasts_beside_the_other_server() {
    let mut scene = pair();
    scene.story.apply(Command::TakeVote(TakeVote {
        server: S2,
        take: Round {
            incarnation: Incarnation(1),
            number: 1,
        },
        set_at: scene.story.index,
    }));
    side(&mut scene, S1).is_ready = false;
    let said = "s2 still holds the third vote, so the other server could not continue without it | ready |";
    assert_eq!(scene.look(0), format!("under_way: {said}"));
    assert_eq!(scene.look(60_000), format!("at_risk: {said} vote_held:s2!"));
    scene.of(S1).is_live = false;
    assert!(!scene.look(0).contains("vote_held"));
}

#[test]
fn a_tiebreaker_that_works_now_may_still_not_allow_a_failover() {
    let cases: [(Change, &str); 4] = [
        (
            |it| side(it, S2).expires_unix_ms = Some(it.now_unix_ms + 15 * DAY_MS),
            "| ready |",
        ),
        (
            |it| side(it, S2).expires_unix_ms = Some(it.now_unix_ms + DAY_MS),
            "| at_risk | credentials_expire:s2!",
        ),
        (
            |it| side(it, S2).proxy_server = Some("s1".to_owned()),
            "| at_risk | proxy_on_server:s1!",
        ),
        (|it| side(it, S2).is_overdue = true, "| unknown |"),
    ];
    for (change, expected) in cases {
        let mut scene = pair();
        change(&mut scene);
        let status = scene.look(0);
        assert!(status.ends_with(expected), "{status}");
    }
}
