use std::fs;

use tempfile::TempDir;

use super::*;

const FIRST_FILE: &str = "changes-000000000001.jsonl";

fn event(id: u64, kind: &str) -> Event {
    Event {
        id,
        kind: kind.to_owned(),
        author: format!("person {id}, console"),
        ..Event::default()
    }
}

fn three_changes() -> (TempDir, History) {
    let directory = tempfile::tempdir().unwrap();
    let mut history = History::open(directory.path()).unwrap();
    (1..=3).for_each(|id| history.append("a", event(id, "change")).unwrap());
    (directory, history)
}

fn ids(directory: &TempDir, cluster: &str, request: &HistoryRequest) -> Vec<u64> {
    let reply = read(directory.path(), cluster, request).unwrap();
    assert_eq!(reply.damage, "");
    reply.events.iter().map(|event| event.id).collect()
}

#[test]
fn logins_and_changes_are_read_in_one_order_by_pages_and_filters() {
    let (directory, mut history) = three_changes();
    history.append("a", event(0, LOGGED_IN)).unwrap();
    history.append("a", event(9, "change")).unwrap();
    let all = HistoryRequest::default;
    for (request, expected) in [
        (all(), &[9, 8, 0, 3, 2, 1][..]),
        (
            HistoryRequest {
                before: 5,
                limit: 2,
                ..all()
            },
            &[0, 3],
        ),
        (
            HistoryRequest {
                author: "son 2".to_owned(),
                ..all()
            },
            &[2],
        ),
        (
            HistoryRequest {
                kind: GAP.to_owned(),
                ..all()
            },
            &[8],
        ),
        (
            HistoryRequest {
                module: "db".to_owned(),
                ..all()
            },
            &[],
        ),
    ] {
        assert_eq!(ids(&directory, "a", &request), expected, "{request:?}");
    }
}

#[test]
fn refused_logins_can_be_left_out() {
    let (directory, mut history) = three_changes();
    (0..5).for_each(|_| history.append("a", event(0, LOGIN_REFUSED)).unwrap());
    let request = HistoryRequest {
        limit: 2,
        without_refused_logins: true,
        ..HistoryRequest::default()
    };
    assert_eq!(ids(&directory, "a", &request), [3, 2]);
}

/// Goal: wherever a power cut or a full disk ends the file, each event is there once afterwards.
#[test]
fn a_torn_end_is_written_again() {
    let (directory, _) = three_changes();
    let path = directory.path().join(FIRST_FILE);
    let whole = fs::read(&path).unwrap();
    for length in (0..whole.len())
        .step_by(37)
        .chain([whole.len() - 1, whole.len()])
    {
        fs::write(&path, &whole[..length]).unwrap();
        let mut history = History::open(directory.path()).unwrap();
        for id in history.last_event("a") + 1..=3 {
            history.append("a", event(id, "change")).unwrap();
        }
        assert_eq!(fs::read(&path).unwrap(), whole, "{length}");
    }
}

#[test]
fn a_changed_line_is_named() {
    let (directory, _) = three_changes();
    let path = directory.path().join(FIRST_FILE);
    let whole = fs::read_to_string(&path).unwrap();
    for forged in ["somebody else", "\""] {
        fs::write(&path, whole.replace("person 2", forged)).unwrap();
        let reply = read(directory.path(), "a", &HistoryRequest::default()).unwrap();
        assert!(reply.damage.starts_with("line 2 of"), "{reply:?}");
    }
}

#[test]
fn a_new_cluster_counts_from_one_and_does_not_see_the_former() {
    let (directory, mut history) = three_changes();
    assert_eq!(history.last_event("b"), 0);
    history.append("b", event(1, "change")).unwrap();
    assert_eq!(ids(&directory, "b", &HistoryRequest::default()), [1]);
}

#[test]
fn refused_logins_push_out_only_each_other() {
    let (directory, mut history) = three_changes();
    for _ in 0..10 {
        let large = Event {
            text: "x".repeat(500_000),
            ..event(0, LOGIN_REFUSED)
        };
        history.append("a", large).unwrap();
    }
    assert_eq!(
        ids(&directory, "a", &HistoryRequest::default()),
        [0, 0, 0, 0, 0, 0, 0, 0, 3, 2, 1]
    );
}

/// The events of `node/testdata/history`.
fn sample() -> [Event; 4] {
    let takeover = Event {
        at_unix_ms: 1_798_000_000_000,
        fields: [("to".to_owned(), "s2".to_owned())].into(),
        text: "s2 took over".to_owned(),
        module: "db".to_owned(),
        epoch: 7,
        evidence: "s1 was silent".to_owned(),
        cause: 1,
        ..event(2, "failed_over")
    };
    let mut events = [
        event(1, "server_down"),
        event(0, LOGIN_REFUSED),
        event(0, LOGGED_IN),
        takeover,
    ];
    for (event, line) in events.iter_mut().zip(1..) {
        event.line = line;
    }
    events
}

/// Goal: files that an earlier version wrote keep their meaning, and their chain goes on.
#[test]
fn the_stored_history_is_read_and_continued() {
    let directory = tempfile::tempdir().unwrap();
    for file in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/history")).unwrap() {
        let file = file.unwrap();
        fs::copy(file.path(), directory.path().join(file.file_name())).unwrap();
    }
    let mut history = History::open(directory.path()).unwrap();
    assert_eq!(history.last_event("a"), 2);
    history.append("a", event(3, "change")).unwrap();
    let mut reply = read(directory.path(), "a", &HistoryRequest::default()).unwrap();
    assert_eq!(reply.damage, "");
    reply.events.reverse();
    assert_eq!(
        reply.events.pop().map(|last| (last.id, last.line)),
        Some((3, 5))
    );
    assert_eq!(reply.events, sample());
}

#[test]
fn after_a_fork_the_history_goes_on_from_the_last_shared_event() {
    let (directory, history) = three_changes();
    let written = |times: &[u64]| {
        let time_of = |id: u64| times.get(id as usize - 1).copied();
        history.written(directory.path(), "a", time_of).unwrap()
    };
    assert_eq!(written(&[0, 0, 0, 7]), 3);
    assert_eq!(written(&[0, 7, 7, 7]), 1);
    assert_eq!(written(&[0, 7]), 1);
    assert_eq!(written(&[]), 3, "the state has forgotten all of them");
}
