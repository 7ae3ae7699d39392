//! Reads what systemd has logged about a unit in this boot, because its properties do not show the runs before the present one.
//!
//! A journal may be disabled or damaged, so a missing entry proves something only beside one that is there.

use super::runtime::Inside;
use super::subject::Subject;

// The identifiers of messages in the catalog of systemd.
const STARTED: &str = "39f53479d3a045ac8e11786248231fbf";
const STOPPING: &str = "de5b426a63be47a7b6ac3eaac82e2f6f";
const STOPPED: &str = "9d1aaa27d60140bd96365438aad20286";
const FAILED: &str = "d9b373ed55a64feb8242e02dbe79a49c";
const RESTART_SCHEDULED: &str = "5eb03494b6584870a536b337290809b3";

/// Whether systemd has restarted `unit` after successful exits, and lately after no failure.
pub(super) fn has_restarted_without_failure(inside: &Inside, unit: Subject<'_>) -> bool {
    are_only(
        RESTART_SCHEDULED,
        &last_messages(inside, unit, 6, &[RESTART_SCHEDULED, FAILED]),
    )
}

/// Whether `unit` has started, and has neither failed nor been asked to stop since.
pub(super) fn has_started_last(inside: &Inside, unit: Subject<'_>) -> bool {
    are_only(
        STARTED,
        &last_messages(inside, unit, 1, &[STARTED, STOPPING, STOPPED, FAILED]),
    )
}

fn are_only(kind: &str, messages: &str) -> bool {
    !messages.is_empty() && messages.lines().all(|message| message == kind)
}

/// The identifiers of the last `count` messages of these `kinds`, one on each line. Empty if the journal cannot be read.
fn last_messages(inside: &Inside, unit: Subject<'_>, count: u32, kinds: &[&str]) -> String {
    let origin = match unit.manager.user {
        Some(user) => [format!("USER_UNIT={}", unit.name), format!("_UID={user}")],
        None => [format!("UNIT={}", unit.name), "_PID=1".to_owned()],
    };
    let query = inside
        .query()
        .args("journalctl --quiet --boot --output=cat --output-fields=MESSAGE_ID".split(' '))
        .arg(format!("--lines={count}"))
        .args(origin)
        .args(kinds.iter().map(|kind| format!("MESSAGE_ID={kind}")));
    query.run().unwrap_or_default()
}

#[test]
fn regression_an_empty_journal_proves_no_success() {
    for (messages, is_proof) in [
        (String::new(), false),
        (format!("{FAILED}\n{RESTART_SCHEDULED}\n"), false),
        (format!("{RESTART_SCHEDULED}\n{RESTART_SCHEDULED}\n"), true),
    ] {
        assert_eq!(are_only(RESTART_SCHEDULED, &messages), is_proof);
    }
}
