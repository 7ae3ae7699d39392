//! A pair with a store whose link works in only one direction.

use super::*;
use crate::state::command::DropSecondary;
use crate::state::{ClusterState, Command, Epoch, Round, Tiebreaker, TiebreakerKind, VoteHolder};

const LOG: LogFacts = LogFacts {
    end: crate::LogPosition { term: 0, index: 0 },
    kept: crate::LogPosition { term: 0, index: 0 },
    has_third_voter: true,
    is_configured: true,
    unconnected_ns: 0,
};

fn pair() -> ClusterState {
    let mut script = Script::new();
    script.set_up("cluster s1 s2");
    script.state.third_vote.tiebreaker = Some(Tiebreaker {
        kind: TiebreakerKind::Store,
        name: "store".to_owned(),
        settings: String::new(),
    });
    script.state
}

fn keeper() -> VoteKeeper {
    let mut keeper = VoteKeeper::new(Timing::default(), S1, run(1), 0, VoteNote::default(), ms(0));
    keeper.on_applied(&pair(), 1);
    keeper.allow();
    keeper
}

#[test]
fn a_drop_waits_for_the_response_to_a_later_heartbeat() {
    for (primary, server) in [(S1, S2), (S2, S1)] {
        let drop = Command::DropSecondary(DropSecondary {
            module: "db".parse().unwrap(),
            epoch: Epoch(1),
            primary,
            server,
        });
        let mut keeper = keeper();
        keeper.on_tick(LOG, ms(0));
        keeper.on_answer(S2, &Stance::default(), ms(99), true, ms(101));
        assert!(!keeper.may_append(&drop, ms(100)));
        keeper.on_answer(S2, &Stance::default(), ms(100), false, ms(102));
        assert!(keeper.may_append(&drop, ms(100)));
    }
}

/// Goal: a server gives up working heartbeats only if the store can replace their grants, and not at every check.
#[test]
fn heartbeats_are_closed_only_while_the_store_responds() {
    let closed_at = |store: Answer| {
        let (mut keeper, mut times) = (keeper(), Vec::new());
        for now in (0..12_000).step_by(100) {
            keeper.on_answer(S2, &Stance::default(), ms(now), true, ms(now));
            let unconnected_ns = ms(now).0;
            for action in keeper.on_tick(
                LogFacts {
                    unconnected_ns,
                    ..LOG
                },
                ms(now),
            ) {
                match action {
                    KeeperAction::Ask(number, _) => {
                        keeper.on_tiebreaker(number, store.clone(), ms(now))
                    }
                    KeeperAction::Save(note) => keeper.on_saved(note),
                    KeeperAction::Reconnect => times.push(now),
                    KeeperAction::Propose(..) | KeeperAction::Seize(_) => panic!("{action:?}"),
                }
            }
        }
        times
    };
    assert_eq!(closed_at(Answer::Found(None)), [5500, 11_100]);
    assert_eq!(closed_at(Answer::Failed("unreachable".to_owned())), [0; 0]);
}

/// Goal: only the holder declares a peer that does not respond, and only after its last grant has expired (R7).
#[test]
fn the_holder_declares_a_peer_that_only_sends_heartbeats() {
    let watch = |holder: Option<ServerId>| {
        let mut state = pair();
        let take = Round {
            incarnation: run(1),
            number: 1,
        };
        state.third_vote.holder = holder.map(|server| VoteHolder { server, take });
        let mut watcher = Watcher::new(Timing::default(), S1, run(1), ms(0));
        watcher.on_applied(&state, ms(0));
        let mut granted_at = 0;
        for now in (0..10_000).step_by(100) {
            if now <= 1000 {
                watcher.on_response(S2, ms(now));
            }
            let heartbeat = Heartbeat {
                from: S2,
                incarnation: run(1),
                sent: ms(now),
                applied: u64::MAX,
                lan: 0,
            };
            if watcher.on_heartbeat(&heartbeat, ms(now)) == GRANT {
                granted_at = now;
            }
            if !watcher.on_tick(ms(now)).is_empty() {
                return Some((granted_at, now));
            }
        }
        None
    };
    assert_eq!(watch(Some(S1)), Some((1700, 3600)));
    assert_eq!(watch(None), None);
}
