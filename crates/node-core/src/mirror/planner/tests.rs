use consensus::state::{ServerId, Wanted};

use super::*;
use crate::mirror::plan::Stage;
use crate::story::record;

const ME: ServerId = ServerId(1);
const PEER: ServerId = ServerId(2);
const LEASE: Duration = Duration::from_millis(1500);
const SERVING: Running = Running::Leading(Stage::Serving);
const NOTHING_KNOWN: Failures = Failures {
    disk: None,
    not_applied: None,
};

/// A server whose daemon started a minute ago, and whose lease is renewed.
fn view(record: &MirrorRecord, running: Running) -> View<'_> {
    View {
        now: Duration::from_secs(60),
        record: Some(record),
        standing: DaemonFacts {
            me: ME,
            is_fresh: true,
            addition_open: None,
            is_out: false,
        },
        has_lease: true,
        lease_length: LEASE,
        running,
        scripts: ScriptActivity::Idle,
        asked: AgentRequests::default(),
        failures: &NOTHING_KNOWN,
        is_prepared: true,
        has_lost_mount: false,
        has_tenure_ended: false,
    }
}

fn agent() -> Planner {
    Planner::new(Duration::ZERO, LEASE)
}

fn next(agent: &mut Planner, view: &View<'_>) -> Next {
    let goal = agent.look(view);
    agent.next(view, goal)
}

/// Goal: a primary that loses its majority waits for one lease and serves nothing meanwhile. Then it is fenced, even during the pause after
/// a failed step.
#[test]
fn a_lost_right_is_waited_for_and_then_fenced() {
    let both = record(7, Some(ME), &[ME, PEER]);
    let mut agent = agent();
    let mut view = view(&both, SERVING);
    assert_eq!(next(&mut agent, &view), Next::InOrder(None));
    view.has_lease = false;
    assert_eq!(next(&mut agent, &view), Next::Wait);
    assert!(agent.is_right_lost());
    view.now += LEASE / 2;
    assert_eq!(next(&mut agent, &view), Next::Wait);
    agent.pause(view.now, Duration::from_secs(60));
    view.now += LEASE;
    assert_eq!(next(&mut agent, &view), Next::AtOnce(Step::Fence));
}

/// Goal: the only whole copy looks for a majority for two leases after its start, then leads without one.
#[test]
fn only_copy_asks_first_after_a_start() {
    let alone = record(7, Some(ME), &[ME]);
    let mut agent = agent();
    let mut view = view(&alone, Running::Nothing);
    view.standing.is_fresh = false;
    view.has_lease = false;
    view.now = LEASE;
    assert_eq!(next(&mut agent, &view), Next::Wait);
    view.now = 2 * LEASE;
    let mounts = Step::MountPrimary {
        epoch: Epoch(7),
        counts_peer: false,
    };
    assert_eq!(next(&mut agent, &view), Next::InOrder(Some(mounts)));
}

/// Goal: a daemon that is asked to stop ends its application and hands the role over before it has left.
#[test]
fn who_leaves_hands_over_first() {
    let both = record(7, Some(ME), &[ME, PEER]);
    let mut agent = agent();
    let mut view = view(&both, SERVING);
    view.asked.is_leaving = true;
    let stops = Next::InOrder(Some(Step::StopApplication));
    assert_eq!(next(&mut agent, &view), stops);
    assert!(!agent.has_left(&view));
    view.running = Running::Nothing;
    let gives = Step::ProposeHandOver {
        epoch: Epoch(7),
        to: None,
    };
    assert_eq!(next(&mut agent, &view), Next::InOrder(Some(gives)));
    assert!(!agent.has_left(&view));
    let given = record(8, Some(PEER), &[ME, PEER]);
    view.record = Some(&given);
    assert_eq!(next(&mut agent, &view), Next::Wait);
    assert!(agent.has_left(&view));
}

/// Goal: a daemon that stops does not leave the role to a secondary that has not confirmed, also with acknowledgement on receipt.
#[test]
fn who_leaves_drops_a_secondary_in_doubt_first() {
    let mut both = record(7, Some(ME), &[ME, PEER]);
    both.received_only.insert(PEER);
    let mut view = view(&both, Running::Nothing);
    view.asked.is_leaving = true;
    for was_attached in [false, true] {
        let mut agent = agent();
        let ending = Ending {
            was_attached,
            ..Ending::default()
        };
        agent.end_tenure(Some(both.epoch), ending);
        assert_eq!(agent.has_left(&view), !was_attached);
    }
}

/// Goal: a copy that cannot be trusted is left before anything else is done; it leads on when no other copy counts.
#[test]
fn a_bad_copy_is_left_when_another_one_counts() {
    let failures = Failures {
        disk: Some("no medium".to_owned()),
        not_applied: None,
    };
    let (both, alone) = (record(7, Some(ME), &[ME, PEER]), record(7, Some(ME), &[ME]));
    let mut agent = agent();
    let mut view = view(&both, SERVING);
    view.failures = &failures;
    view.scripts = ScriptActivity::Stopping;
    let left = next(&mut agent, &view);
    assert!(matches!(
        left,
        Next::LeaveCopy {
            epoch: Epoch(7),
            ..
        }
    ));
    view.scripts = ScriptActivity::Idle;
    view.record = Some(&alone);
    assert_eq!(next(&mut agent, &view), Next::InOrder(None));
}

/// Goal: a server takes a role only when it is ready for it, because another one may lead meanwhile.
#[test]
fn a_role_is_prepared_before_it_is_taken() {
    let nobody = record(7, None, &[ME, PEER]);
    let mut agent = agent();
    let mut view = view(&nobody, Running::Nothing);
    view.is_prepared = false;
    assert_eq!(next(&mut agent, &view), Next::Prepare);
    view.scripts = ScriptActivity::Starting;
    assert_eq!(next(&mut agent, &view), Next::Wait);
    view.scripts = ScriptActivity::Idle;
    view.is_prepared = true;
    assert_eq!(next(&mut agent, &view), Next::TakeOver { epoch: Epoch(7) });
}

/// Goal: a mirror that somebody unmounted is mounted again, on either server. A tenure that ended unnoticed begins anew.
#[test]
fn a_lost_mount_is_mounted_anew() {
    let mine = record(7, Some(ME), &[ME, PEER]);
    let theirs = record(7, Some(PEER), &[ME, PEER]);
    let mut agent = agent();
    let table = [
        (&mine, SERVING, Step::Fence),
        (&theirs, Running::Following, Step::StopFollowing),
    ];
    for (record, running, step) in table {
        let mut view = view(record, running);
        view.has_lost_mount = true;
        assert_eq!(next(&mut agent, &view), Next::AtOnce(step));
    }
    let mut view = view(&mine, SERVING);
    view.has_tenure_ended = true;
    assert_eq!(next(&mut agent, &view), Next::AtOnce(Step::Fence));
}

/// Goal: the only whole copy keeps its role when its daemon stops, also while `poststop` runs: it leads again after the restart, without a
/// majority.
#[test]
fn regression_a_lone_primary_that_leaves_keeps_its_role() {
    let alone = record(7, Some(ME), &[ME]);
    let mut agent = agent();
    let mut view = view(&alone, Running::Nothing);
    view.asked.is_leaving = true;
    for scripts in [ScriptActivity::Idle, ScriptActivity::Stopping] {
        view.scripts = scripts;
        assert_eq!(next(&mut agent, &view), Next::Wait);
        assert!(agent.has_left(&view));
    }
}

/// Goal: a secondary that was told to rest after its primary, and leads by now, stops all the same.
#[test]
fn regression_a_stop_of_all_reaches_who_took_over_meanwhile() {
    let mut mine = record(8, Some(ME), &[ME, PEER]);
    mine.wanted = [(ME, Wanted::Started), (PEER, Wanted::Stopped)].into();
    let mut agent = agent();
    agent.set_stop_last(StopLast::Waits);
    assert_eq!(next(&mut agent, &view(&mine, SERVING)), Next::Rest);
}

/// Goal: a server that a failover rule forbids to lead gives the role to nobody by name, keeps its copy up to date, and takes no role
/// before the rule ends. While its checkers have just begun to look, it waits without giving a role away.
#[test]
fn a_wait_rule_keeps_a_server_from_leading() {
    let (mine, theirs, nobody) = (
        record(7, Some(ME), &[ME, PEER]),
        record(8, Some(PEER), &[ME, PEER]),
        record(8, None, &[ME, PEER]),
    );
    let mut agent = agent();
    let gives = Step::ProposeHandOver {
        epoch: Epoch(7),
        to: None,
    };
    let table = [
        (
            MayLead::No,
            &mine,
            SERVING,
            Next::InOrder(Some(Step::StopApplication)),
        ),
        (
            MayLead::No,
            &mine,
            Running::Nothing,
            Next::InOrder(Some(gives)),
        ),
        (
            MayLead::No,
            &nobody,
            Running::Nothing,
            Next::InOrder(Some(Step::StartFollowing)),
        ),
        (
            MayLead::No,
            &nobody,
            Running::Following,
            Next::InOrder(None),
        ),
        (
            MayLead::No,
            &theirs,
            Running::Following,
            Next::InOrder(None),
        ),
        (
            MayLead::Yes,
            &nobody,
            Running::Following,
            Next::TakeOver { epoch: Epoch(8) },
        ),
        (
            MayLead::Undecided,
            &nobody,
            Running::Following,
            Next::InOrder(None),
        ),
        (MayLead::Undecided, &mine, Running::Nothing, Next::Wait),
        (MayLead::Undecided, &mine, SERVING, Next::InOrder(None)),
    ];
    for (may_lead, record, running, expected) in table {
        let mut view = view(record, running);
        view.asked.may_lead = may_lead;
        assert_eq!(
            next(&mut agent, &view),
            expected,
            "{may_lead:?} {running:?}"
        );
    }
}

/// Goal: a server that reboots keeps the role when no other one would take it, so that it leads again afterwards.
#[test]
fn a_role_that_nobody_would_take_stays_when_the_daemon_stops() {
    let mine = record(7, Some(ME), &[ME, PEER]);
    let agent = agent();
    for keeps_role in [false, true] {
        let mut view = view(&mine, Running::Nothing);
        view.asked.is_leaving = true;
        view.asked.keeps_role = keeps_role;
        assert_eq!(agent.has_left(&view), keeps_role);
        view.running = SERVING;
        assert!(!agent.has_left(&view));
    }
}

/// Goal: an application that was given up without a majority is not started again, whatever the record still says. The role is given away once
/// the stop is on record.
#[test]
fn regression_a_module_that_was_given_up_starts_nothing() {
    let (mine, nobody) = (
        record(7, Some(ME), &[ME, PEER]),
        record(8, None, &[ME, PEER]),
    );
    let reachable = Running::Leading(Stage::Reachable);
    let table = [
        (&mine, SERVING, Next::InOrder(Some(Step::StopApplication))),
        (&mine, reachable, Next::InOrder(Some(Step::DropAddresses))),
        (&mine, Running::Nothing, Next::Wait),
        (&nobody, Running::Nothing, Next::InOrder(None)),
    ];
    let mut agent = agent();
    for (record, running, expected) in table {
        let mut view = view(record, running);
        view.asked.has_given_up = true;
        assert_eq!(next(&mut agent, &view), expected, "{running:?}");
    }
    let mut stopped = mine.clone();
    stopped.wanted.insert(ME, Wanted::Stopped);
    let gives = Step::ProposeHandOver {
        epoch: Epoch(7),
        to: None,
    };
    let found = next(&mut agent, &view(&stopped, Running::Nothing));
    assert_eq!(found, Next::InOrder(Some(gives)));
}
