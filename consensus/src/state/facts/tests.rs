use super::*;
use crate::state::{StepDownReason, Who};

const S1: ServerId = ServerId(1);
const S2: ServerId = ServerId(2);

/// Each word is an event, and ends with the number of its server.
fn after(history: &str, has_past: bool) -> ModuleFacts {
    let mut facts = ModuleFacts::default();
    for (word, id) in history.split(' ').zip(1..) {
        let (verb, number) = word.split_at(word.len() - 1);
        let number: u64 = number.parse().unwrap();
        let [server, to] = [number, 3 - number].map(|id| Who {
            id: ServerId(id),
            name: "s".parse().unwrap(),
        });
        let kind = match verb {
            "ran" => EventKind::ApplicationStarted {
                server,
                after_ms: 1,
            },
            "lost" => EventKind::FailedOver { from: server, to },
            "restarted" => EventKind::HandedOver { from: server, to },
            "switched" => EventKind::SwitchedOver { from: server, to },
            "stopped" => EventKind::SteppedDown {
                server,
                reason: StepDownReason::Stopped,
                next: None,
            },
            "took" => EventKind::TookOver { server },
            "claimed" => EventKind::PrimaryClaimed { server },
            _ => panic!("{word}"),
        };
        let event = Event {
            id: EventId(id),
            entry: id,
            at_unix_ms: 0,
            module: None,
            epoch: Some(Epoch(id)),
            kind,
            author: String::new(),
            evidence: String::new(),
            cause: None,
        };
        facts.add(&event, has_past);
    }
    facts
}

#[test]
fn the_displaced_server_is_the_one_that_ran_and_then_stopped_or_was_lost() {
    for (history, has_past, expected) in [
        ("lost1 ran2", true, Some(S1)),
        ("stopped2 took1 ran1", false, None),
        ("ran1 lost1 ran2", false, Some(S1)),
        ("ran1 lost1 ran2 switched2 ran1", false, None),
        ("ran1 lost1 ran2 stopped2 took1 ran1", false, Some(S2)),
        ("ran1 lost1 stopped2 took1 ran1", true, Some(S1)),
    ] {
        assert_eq!(after(history, has_past).displaced, expected, "{history}");
    }
}

#[test]
fn only_an_operator_chooses_a_server() {
    for (history, is_choice) in [
        ("switched1", true),
        ("claimed1", true),
        ("lost1", false),
        ("restarted1", false),
    ] {
        assert_eq!(
            after(history, true).last_choice.is_some(),
            is_choice,
            "{history}"
        );
    }
}

#[test]
fn the_sample_opens() {
    let sample = r#"{"modules":{"db":{"last_served":1,"displaced":2,"last_choice":7,"primary_changes":3,
        "requests":{"2":{"kind":"BootRefusal","event":9,"epoch":4,"at_unix_ms":5,"reason":"why","is_reconfigured":false}},
        "modified_at_most":1,"tenure":{"Served":1},"since_mirrored":{"dropped":[4,1,2],"unclear":0}}},"joined":{"2":[3,5]},"had_mirror_without_files":true,"first_event":1}"#;
    let facts: Facts = serde_json::from_str(sample).unwrap();
    assert_eq!(
        serde_json::to_string(&facts).unwrap(),
        sample
            .replace([' ', '\n'], "")
            .replace(r#""had_mirror_without_files":true,"#, "")
    );
}
