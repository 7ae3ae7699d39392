use super::*;
use crate::story::{S1, S2, Story};

fn plan(steps: &[Step]) -> Operation {
    Operation::new("protect", "root", S1, Some(7), steps)
}

/// A mirror that has run on this server, and is stopped on both.
fn stopped() -> View {
    View {
        installation: Some(7),
        has_run: true,
        is_in_sync: true,
        ..View::default()
    }
}

fn started() -> View {
    View {
        is_started: true,
        ..stopped()
    }
}

#[test]
fn a_view_shows_a_mirror_from_the_side_of_one_server() {
    let (mut story, module) = (Story::mirrored(), "db".parse().unwrap());
    story.want(S2, Wanted::Stopped);
    let host = |server, is_active| Host {
        server,
        is_up: true,
        is_active,
        is_unfilled: false,
    };
    let primary = View {
        installation: Some(story.record().installation),
        is_primary: true,
        own: Some(host(S1, true)),
        others: vec![host(S2, false)],
        ..started()
    };
    assert_eq!(View::of(&story.state, &module, S1), primary);
    let standby = View::of(&story.state, &module, S2);
    assert!(standby.is_peer_started && !standby.is_started && !standby.is_primary);
    let unknown = "mail".parse().unwrap();
    assert_eq!(View::of(&story.state, &unknown, S1), View::default());
}

#[test]
fn one_server_continues_a_plan_and_only_while_the_server_of_the_application_is_up() {
    let mut plan = plan(Step::PROTECT);
    plan.runner = S2;
    for (down, expected) in [(None, vec![S2]), (Some(S2), vec![S1]), (Some(S1), vec![])] {
        let mut state = Story::mirrored().state;
        for member in state.members.values_mut() {
            member.is_down = down == Some(member.id);
        }
        let mut servers = Vec::from_iter(state.members.keys().copied());
        servers.retain(|server| down != Some(*server) && plan.is_left_to(&state, *server));
        assert_eq!(servers, expected, "{down:?} is down");
    }
}

#[test]
fn a_stale_copy_is_never_released() {
    let stale = View {
        is_in_sync: false,
        ..stopped()
    };
    for step in [Step::Stop, Step::Release] {
        for is_resumed in [false, true] {
            let plan = plan(&[step]);
            assert_eq!(plan.next(&stopped(), is_resumed), Action::Perform(step));
            assert!(matches!(plan.next(&stale, is_resumed), Action::Cancel(_)));
        }
    }
}

#[test]
fn a_resumed_plan_leaves_a_running_module_alone() {
    let failed_over = View {
        is_peer_started: true,
        ..stopped()
    };
    for view in [started(), failed_over] {
        let action = plan(&[Step::Stop]).next(&view, true);
        assert!(matches!(action, Action::Cancel(_)), "{view:?}");
    }
    let action = plan(&[Step::StartOthers]).next(&started(), true);
    assert_eq!(action, Action::Finish);
    let action = plan(&[Step::Uninstall]).next(&View::default(), true);
    assert_eq!(action, Action::Finish);
}

#[test]
fn a_standby_that_does_not_start_undoes_nothing_while_the_application_runs() {
    let mut plan = plan(&[Step::StartPeer]);
    assert!(!plan.undo(&started(), "it exits") && plan.is_at(Step::StartPeer));
    assert!(plan.undo(&stopped(), "it exits") && !plan.is_at(Step::StartPeer));
}

#[test]
fn a_plan_holds_the_application_only_while_it_is_down() {
    let plan = plan(&[Step::Release]);
    assert!(plan.holds_application(&stopped()));
    assert!(!plan.holds_application(&started()));
}
