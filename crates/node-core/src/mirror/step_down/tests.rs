use consensus::state::command::{Declare, ServerStarted};
use consensus::state::{Incarnation, Round};

use super::*;
use crate::story::{S1, S2, Story};

const W: ServerId = ServerId(3);
const READY: OtherCopy = OtherCopy {
    is_ready: true,
    was_equal: true,
};

/// The kind of proposal of `me`, and the same after it was applied.
fn proposed(story: &Story, me: ServerId, other: OtherCopy, used: Option<Epoch>) -> Option<Command> {
    let module = &story.record().name;
    let disk = StepDownReason::DiskFailed;
    proposal(&story.state, module, me, other, disk, used)
}

fn start(story: &mut Story, server: ServerId) {
    let run = story.state.members[&server].incarnation;
    story.apply(Command::ServerStarted(ServerStarted {
        server,
        incarnation: Incarnation(run.0 + 1),
    }));
}

fn declare_down(story: &mut Story, server: ServerId, voters: [ServerId; 2]) {
    for voter in voters {
        let round = Round {
            incarnation: story.state.members[&voter].incarnation,
            number: 1,
        };
        story.apply(Command::Declare(Declare {
            voter,
            round,
            server,
            incarnation: story.state.members[&server].incarnation,
            evidence: String::new(),
        }));
    }
}

/// Goal: after a power cut of both servers, the one without its disk does not keep the role. Method: s1 returns alone, gets the role, and its
/// disk is missing; then s2 returns with a whole copy.
#[test]
fn regression_a_whole_copy_does_not_wait_for_a_missing_disk() {
    let mut story = Story::mirrored();
    let used = Some(story.record().epoch);
    start(&mut story, S1);
    declare_down(&mut story, S2, [S1, W]);
    assert_eq!(story.record().primary, Some(S1));
    assert_eq!(proposed(&story, S1, READY, used), None, "s2 counts as down");
    start(&mut story, S2);
    let replaced = OtherCopy {
        was_equal: false,
        ..READY
    };
    assert_eq!(proposed(&story, S1, replaced, used), None);
    assert_eq!(proposed(&story, S1, READY, None), None, "s1 was open");
    let led_since = Some(story.record().epoch);
    assert_eq!(proposed(&story, S1, READY, led_since), None);

    let count_again = proposed(&story, S1, READY, used).expect("a proposal");
    assert!(matches!(count_again, Command::AddSecondary(_)));
    story.apply(count_again);
    let step_down = proposed(&story, S1, READY, used).expect("a proposal");
    assert!(matches!(step_down, Command::StepDown(_)));
    story.apply(step_down);
    assert_eq!(story.record().primary, Some(S2));
    assert_eq!(proposed(&story, S1, READY, used), None);
}

/// Goal: a server whose disk is late gives its role only to one that can lead, because otherwise both wait for the disk that comes last.
#[test]
fn regression_the_role_stays_while_the_other_disk_is_missing_too() {
    let mut story = Story::mirrored();
    let missing = OtherCopy::default();
    assert_eq!(proposed(&story, S1, missing, None), None);
    assert!(proposed(&story, S1, READY, None).is_some());
    story.want(S2, Wanted::Stopped);
    assert_eq!(proposed(&story, S1, READY, None), None);
}

/// `stop --all --wait` waited in vain, because the record went on naming the primary.
#[test]
fn regression_a_primary_without_its_copy_can_be_stopped() {
    let mut story = Story::mirrored();
    let module = story.record().name.clone();
    // `Story::want` would also play the step-down of a healthy primary.
    let want_stopped = |story: &mut Story, server: ServerId| {
        let record = story.state.modules.get_mut(&module).unwrap();
        record.wanted.insert(server, Wanted::Stopped);
    };
    want_stopped(&mut story, S1);
    assert_eq!(stop(&story.state, &module, S1, None), None, "s2 may lead");
    want_stopped(&mut story, S2);
    assert_eq!(stop(&story.state, &module, S2, None), None);
    let mut on_receipt = story.state.clone();
    let record = on_receipt.modules.get_mut(&module).unwrap();
    record.received_only.insert(S2);
    assert_eq!(
        stop(&on_receipt, &module, S1, None),
        Some(StoppedRole::Stays)
    );
    let Some(StoppedRole::Ends(step_down)) = stop(&story.state, &module, S1, None) else {
        panic!("no proposal");
    };
    story.apply(Command::StepDown(step_down));
    assert_eq!(story.record().primary, None);
    assert_eq!(story.record().in_sync, [S1, S2].into());
}

#[test]
fn a_stopped_primary_keeps_its_role_while_it_can_count_the_other_copy_again() {
    let mut story = Story::mirrored();
    let (module, used) = (story.record().name.clone(), Some(story.record().epoch));
    story.want(S2, Wanted::Stopped);
    let record = story.state.modules.get_mut(&module).unwrap();
    record.wanted.insert(S1, Wanted::Stopped);
    assert_eq!(
        stop(&story.state, &module, S1, used),
        Some(StoppedRole::Stays)
    );
}
