//! Goal: the plan that a person reads is what would happen, and names every risk. Method: the real `apply` makes and changes
//! states, and the tests compare them.

use super::*;
use crate::services::story::{S1, S2, Story};
use consensus::state::command::{Force, RemoveMember, SetWanted};

fn risks_of(story: &Story, command: Command) -> Vec<String> {
    let mut after = Story {
        state: story.state.clone(),
        index: story.index,
    };
    after.apply(command);
    risks(&story.state, &after.state)
}

#[test]
fn stopping_the_primary_shows_that_the_other_takes_over() {
    let story = Story::mirrored();
    let risks = risks_of(
        &story,
        Command::SetWanted(SetWanted {
            module: story.record().name.clone(),
            server: S1,
            wanted: Wanted::Stopped,
        }),
    );
    assert_eq!(
        risks,
        ["db stops on s1 and starts on s2: clients wait until that has finished"]
    );
}

#[test]
fn stopping_the_secondary_leaves_one_copy() {
    let mut story = Story::mirrored();
    let risks = risks_of(
        &story,
        Command::SetWanted(SetWanted {
            module: story.record().name.clone(),
            server: S2,
            wanted: Wanted::Stopped,
        }),
    );
    assert_eq!(
        risks,
        ["only the copy of db on s1 gets new writes: while it is lost, db waits for it"]
    );
    // Then the primary as well: nobody is left.
    story.want(S2, Wanted::Stopped);
    let risks = risks_of(
        &story,
        Command::SetWanted(SetWanted {
            module: story.record().name.clone(),
            server: S1,
            wanted: Wanted::Stopped,
        }),
    );
    assert_eq!(
        risks,
        ["db stops on s1 and runs nowhere until it is started again"]
    );
}

#[test]
fn a_force_says_what_is_given_up_and_that_the_other_lives() {
    let mut story = Story::mirrored();
    story.want(S2, Wanted::Stopped);
    let risks = risks_of(
        &story,
        Command::Force(Force {
            module: story.record().name.clone(),
            epoch: story.record().epoch,
            server: S2,
            reason: "drill".to_owned(),
        }),
    );
    assert_eq!(risks.len(), 3, "{risks:?}");
    assert!(
        risks[1].contains("every write that db acknowledged on s1 since event #"),
        "{risks:?}"
    );
    assert!(
        risks[2].contains("s1 counts as up and currently serves db"),
        "{risks:?}"
    );
}

#[test]
fn regression_the_plan_without_the_witness_names_the_only_voter() {
    let server = ServerId(3);
    let risks = risks_of(
        &Story::mirrored(),
        Command::RemoveMember(RemoveMember { server }),
    );
    let named = "s1 is the only voter, so its loss stops db on the other server too";
    assert!(
        risks.iter().any(|risk| risk.starts_with(named)),
        "{risks:?}"
    );
}

#[test]
fn changing_nothing_risks_nothing() {
    let story = Story::mirrored();
    assert_eq!(risks(&story.state, &story.state), Vec::<String>::new());
    let mut followed = story.state.clone();
    follow(&mut followed, story.index, 0);
    assert_eq!(followed, story.state);
}

/// A plan left out what was applied between its making and its printing, and took names from another state.
#[test]
fn regression_a_plan_is_compared_with_the_state_it_was_made_on() {
    let mut story = Story::mirrored();
    let applied = Applied {
        position: consensus::LogPosition {
            term: 1,
            index: story.index,
        },
        state: Arc::new(story.state.clone()),
    };
    let mut trial = Trial::on(&applied);
    let command = Command::SetWanted(SetWanted {
        module: story.record().name.clone(),
        server: S2,
        wanted: Wanted::Stopped,
    });
    let proposal = Proposal {
        command,
        author: "ann".to_owned(),
        evidence: "command".to_owned(),
        at_unix_ms: unix_ms(),
    };
    trial.apply(&proposal).expect("it would be accepted");
    // Other people change things meanwhile.
    story.want(S1, Wanted::Stopped);
    story.want(S1, Wanted::Started);
    drop(applied);
    let lines = trial
        .lines(&[Line::risk("one that no state shows")])
        .printed();
    let (planned, risks): (Vec<_>, Vec<_>) = lines
        .iter()
        .partition(|line| line.starts_with("would be: "));
    assert_eq!(planned[0], "would be: db: stop requested on s2");
    assert_eq!(
        risks,
        [
            "risk: one that no state shows",
            "risk: only the copy of db on s1 gets new writes: while it is lost, db waits for it"
        ]
    );
}

#[test]
fn a_member_that_replaces_the_third_vote_costs_no_voter() {
    let mut story = Story::with_tiebreaker(consensus::state::TiebreakerKind::Store);
    let token = [9; 32];
    story.apply(Command::CreateToken(CreateToken {
        token,
        witness: true,
        expires_at_unix_s: 1 << 40,
    }));
    let member = crate::services::story::member(9, "w", MemberKind::Witness);
    let risks = risks_of(&story, Command::AddMember(AddMember { token, member }));
    assert_eq!(risks, Vec::<String>::new());
}
