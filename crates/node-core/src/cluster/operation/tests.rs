//! Interrupts each plan before and after each of its steps, on a model of the servers.

use super::*;

#[derive(Clone, Debug, Default, PartialEq)]
struct World {
    view: View,
    runs_without_module: bool,
    fails_as_module: bool,
    is_matched: bool,
}

impl World {
    fn plain() -> World {
        World {
            runs_without_module: true,
            ..World::default()
        }
    }

    fn protected() -> World {
        let mut world = World::plain();
        world.run(plan(&world, Step::PROTECT), false);
        world
    }

    fn perform(&mut self, step: Step) -> bool {
        let view = &mut self.view;
        match step {
            Step::Prepare => view.installation = Some(7),
            Step::Promote | Step::Adopt => {
                [
                    view.has_run,
                    view.is_primary,
                    view.is_in_sync,
                    view.is_started,
                ] = [true; 4];
                self.runs_without_module = false;
            }
            Step::AwaitStart => return !self.fails_as_module,
            Step::StartPeer => view.is_peer_started = true,
            Step::StopPeer => view.is_peer_started = false,
            Step::Stop => {
                (view.is_started, view.is_primary, view.is_in_sync) =
                    (false, false, !view.is_peer_started)
            }
            Step::Release => {
                assert!(view.is_in_sync && !view.is_started && !view.is_peer_started);
                self.runs_without_module = true;
            }
            Step::Uninstall => *view = View::default(),
            Step::Match => self.is_matched = true,
            Step::BlockPeer | Step::ReleaseFarm | Step::Unknown => {}
        }
        true
    }

    /// Returns the world and the stored plan at each point at which a daemon can die.
    fn run(&mut self, mut plan: Operation, is_resumed: bool) -> Vec<(World, Operation)> {
        let mut points = Vec::new();
        loop {
            let stored: Operation = serde_json::from_value(serde_json::json!(plan)).unwrap();
            points.push((self.clone(), stored.clone()));
            let has_succeeded = match plan.next(&self.view, is_resumed) {
                Action::Perform(step) => self.perform(step),
                Action::Fail(_) => false,
                Action::Cancel(_) | Action::Finish => return points,
            };
            points.push((self.clone(), stored));
            if has_succeeded {
                plan.advance(&self.view);
            } else if !plan.undo(&self.view, "it has failed") {
                return points;
            }
        }
    }
}

fn plan(world: &World, steps: &[Step]) -> Operation {
    Operation::new("", "root", ServerId(1), world.view.installation, steps)
}

#[test]
fn an_interrupted_plan_is_completed_if_and_only_if_it_has_stopped_the_application() {
    let failing = World {
        fails_as_module: true,
        ..World::plain()
    };
    let how_it_runs = |it: &World| (it.runs_without_module, it.view.is_started);
    for (start, steps, end) in [
        (World::plain(), Step::PROTECT, World::protected()),
        (failing.clone(), Step::PROTECT, failing),
        (World::protected(), Step::UNPROTECT, World::plain()),
    ] {
        let mut has_stopped = false;
        for (mut world, stored) in start.clone().run(plan(&start, steps), false) {
            has_stopped |= how_it_runs(&world) != how_it_runs(&start);
            let mut expected = if has_stopped { &end } else { &start }.clone();
            // A module that has never run stays installed.
            if !has_stopped {
                expected.view.installation = world.view.installation;
            }
            for (mut world, stored) in world.run(stored, true) {
                world.run(stored.clone(), true);
                assert_eq!(world, expected, "interrupted again at {stored:?}");
            }
        }
        assert!(has_stopped);
    }
}

#[test]
fn an_old_plan_changes_nothing_after_an_operator_has_intervened() {
    let changes: [fn(&mut View); 3] = [
        |it| it.installation = Some(9),
        |it| (it.is_started, it.is_peer_started) = (true, true),
        |it| (it.is_in_sync, it.is_peer_started) = (false, true),
    ];
    for (start, steps) in [
        (World::plain(), Step::PROTECT),
        (World::protected(), Step::UNPROTECT),
    ] {
        for change in changes {
            for (mut world, stored) in start.clone().run(plan(&start, steps), false) {
                change(&mut world.view);
                let before = world.clone();
                world.run(stored.clone(), true);
                assert_eq!(world, before, "{stored:?}");
            }
        }
    }
}

#[test]
fn an_application_that_was_given_up_meanwhile_is_restarted_as_before() {
    let mut world = World::protected();
    (world.view.is_started, world.view.is_peer_started) = (false, false);
    world.view.given_up = Some("it exits".to_owned());
    world.run(plan(&world, &[Step::StartPeer]), true);
    assert_eq!(world, World::plain());
}

#[test]
fn the_sample_opens_and_a_replacement_is_matched_unless_it_serves() {
    let sample = r#"{"command":"module match","author":"root","runner":3,"had_peer":false,"server":3,"installation":7,"steps":["match","later"],"undoes":null}"#;
    for is_primary in [false, true] {
        let mut start = World::protected();
        start.view.is_primary = is_primary;
        for (mut world, stored) in start.run(serde_json::from_str(sample).unwrap(), false) {
            world.run(stored, true);
            assert_eq!(world.is_matched, !is_primary);
        }
    }
}
