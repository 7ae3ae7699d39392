//! Plans are played on a state that the real `apply` made.

use std::collections::BTreeMap;

use consensus::state::command::Switchover;
use consensus::state::{Command, Document};

use super::planning::{forecast, obstacle};
use super::*;
use crate::story::{S1, S2, Story};

const NEW: &str = "2.0.0";

fn wishes() -> Wishes {
    Wishes {
        settle_s: 30,
        timeout_s: 300,
        ..Wishes::default()
    }
}

fn planned(story: &Story, wishes: Wishes) -> Plan {
    let members = story.state.members.keys();
    let versions = members.map(|id| (*id, NEW.to_owned())).collect();
    planning::plan(&story.state, versions, wishes, "root")
}

fn view(story: &Story, me: ServerId) -> View<'_> {
    View {
        state: &story.state,
        me,
        version: NEW,
        waited: Duration::ZERO,
        obstacle: None,
        calm: Duration::from_secs(30),
        has_connections: false,
    }
}

fn start_anew(story: &mut Story, server: ServerId) {
    let member = story.state.members.get_mut(&server).unwrap();
    member.incarnation = member.incarnation.next();
}

/// Plays the plan to its end. Returns that, and what the members did.
fn play(story: &mut Story, mut plan: Plan) -> (Outcome, String) {
    let mut done = Vec::new();
    for _ in 0..100 {
        let me = plan.present().unwrap().server;
        match plan.next(&view(story, me)) {
            Action::Wait | Action::SetDrained(_) => break,
            Action::Record(next) => plan = next,
            Action::Restart => {
                start_anew(story, me);
                done.push(story.state.name_of(me));
            }
            Action::Swap(module) => {
                let record = story.record();
                let (epoch, from) = (record.epoch, record.primary.unwrap());
                let to = record.peer_of(from).unwrap();
                story.apply(Command::Switchover(Switchover {
                    module,
                    epoch,
                    from,
                    to,
                }));
                done.push("swap".to_owned());
            }
        }
    }
    (plan.outcome, done.join(" "))
}

/// The plan at `step` of the turn of s1, which is the last one.
fn at(story: &Story, step: Step) -> Plan {
    let mut plan = planned(story, wishes());
    plan.turn = 2;
    plan.at(&story.state, step)
}

fn failure(action: Action) -> String {
    match action {
        Action::Record(Plan {
            outcome: Outcome::Failed(why),
            ..
        }) => why,
        other => panic!("no failure: {other:?}"),
    }
}

#[test]
fn the_primary_goes_last_and_switches_over_once_unless_it_is_to_return() {
    for (returns_roles, expected) in [(false, "w s2 swap s1"), (true, "w s2 swap s1 swap")] {
        let mut story = Story::mirrored();
        let wishes = Wishes {
            returns_roles,
            ..wishes()
        };
        let plan = planned(&story, wishes);
        assert_eq!(play(&mut story, plan), (Outcome::Done, expected.to_owned()));
    }
}

#[test]
fn an_abort_lets_the_present_member_finish() {
    let mut story = Story::mirrored();
    let plan = planned(&story, wishes()).at(&story.state, Step::Restart);
    let plan = plan.aborted(&story.state).unwrap();
    assert_eq!(play(&mut story, plan), (Outcome::Aborted, "w".to_owned()));
}

#[test]
fn only_a_restart_excuses_a_member_and_only_for_a_time() {
    let mut story = Story::mirrored();
    story.state.members.get_mut(&S1).unwrap().is_down = true;
    let mut seen = view(&story, S2);
    for step in [Step::Check, Step::Drain, Step::HandOver, Step::Settle] {
        assert_eq!(failure(at(&story, step).next(&seen)), "s1 is down");
    }
    let plan = at(&story, Step::Restart);
    assert_eq!(plan.next(&seen), Action::Wait);
    seen.waited = Duration::from_secs(300);
    assert!(failure(plan.next(&seen)).contains("not started within 300 s"));
}

#[test]
fn a_crash_or_another_version_ends_the_plan() {
    let mut story = Story::mirrored();
    let (settling, restarting) = (at(&story, Step::Settle), at(&story, Step::Restart));
    start_anew(&mut story, S1);
    assert!(failure(settling.next(&view(&story, S2))).contains("unexpectedly"));
    let mut seen = view(&story, S1);
    seen.version = "1.0.0";
    let why = failure(restarting.next(&seen));
    assert_eq!(why, "it runs 1.0.0 instead of 2.0.0");
}

#[test]
fn nothing_moves_past_an_obstacle_or_a_connection() {
    let story = Story::mirrored();
    for step in [Step::Check, Step::Drain, Step::HandOver, Step::Settle] {
        let (plan, mut seen) = (at(&story, step), view(&story, S1));
        seen.obstacle = Some("db is not ready".to_owned());
        seen.has_connections = true;
        assert_eq!(plan.next(&seen), Action::Wait, "{step:?}");
        seen.waited = Duration::from_secs(330);
        assert!(failure(plan.next(&seen)).starts_with("after 3"));
    }
    let mut seen = view(&story, S1);
    seen.calm = Duration::from_secs(29);
    assert_eq!(at(&story, Step::Settle).next(&seen), Action::Wait);
}

#[test]
fn a_single_copy_is_an_obstacle_and_a_single_voter_must_be_accepted() {
    let mut story = Story::pair();
    let none = BTreeMap::new();
    let mut plan = planned(&story, wishes());
    let objection = forecast(&story.state, &plan, &none).unwrap_err();
    assert!(objection.why.starts_with("s1 is the only voter"));
    plan.wishes.accepts_pause = true;
    let lines = forecast(&story.state, &plan, &none).unwrap();
    assert!(
        lines[0]
            .to_string()
            .starts_with("would be: db switches over to s2;")
    );
    assert_eq!(obstacle(&story.state, S1, &wishes()), None);
    story.want(S2, Wanted::Stopped);
    assert!(obstacle(&story.state, S1, &wishes()).is_some());
}

#[test]
fn a_server_is_not_planned_to_run_two_modules_of_one_group() {
    let mut story = Story::mirrored();
    let mut other = story.record().clone();
    other.name = "mail".parse().unwrap();
    other.primary = Some(S2);
    story.state.modules.insert(other.name.clone(), other);
    let groups = BTreeMap::from(["db", "mail"].map(|name| (name.to_owned(), "big".to_owned())));
    let plan = planned(&story, wishes());
    let why = forecast(&story.state, &plan, &groups).unwrap_err().why;
    assert!(why.starts_with("s2 would refuse db"), "{why}");
}

#[test]
fn a_stored_plan_opens() {
    let stored = r#"{"id":1,"author":"root","wishes":{"reboots":false,"returns_roles":false,"accepts_pause":false,
        "settle_s":30,"timeout_s":300},"turns":[{"server":1,"version":"2.0.0","modules":["db"],"led":["db"],"drains":false}],
        "turn":0,"step":"hand_over","run":1,"is_last_turn":false,"outcome":{"failed":"s2 is down"},"log":[]}"#;
    let mut state = Story::mirrored().state;
    let document = Document {
        version: 9,
        content: stored.into(),
    };
    state.documents.insert(DOCUMENT.to_owned(), document);
    let plan = Plan::of(&state).unwrap();
    assert_eq!((plan.step, &plan.wishes), (Step::HandOver, &wishes()));
    assert_eq!(plan.outcome, Outcome::Failed("s2 is down".to_owned()));
    assert!(!is_running(&state));
}
