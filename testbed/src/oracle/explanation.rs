//! Checks `skcli module explain`: for every role change it must show, on one screen, the evidence, the entry that decided, its
//! author and the cost (P10).

use anyhow::ensure;
use serde_json::Value;

/// Lines of a terminal that a tired operator does not scroll.
const SCREEN_LINES: usize = 40;

/// Checks the answer of a server, as text and as JSON.
///
/// # Errors
/// Names the step, and the part that is missing.
pub fn verify(text: &str, answer: &Value) -> anyhow::Result<()> {
    let lines = text.lines().count();
    ensure!(
        lines <= SCREEN_LINES,
        "module explain prints {lines} lines:\n{text}"
    );
    let steps = answer["steps"].as_array().map_or(&[][..], Vec::as_slice);
    ensure!(!steps.is_empty(), "module explain tells nothing: {text}");
    steps.iter().try_for_each(verify_step)
}

fn verify_step(step: &Value) -> anyhow::Result<()> {
    let told = |key: &str| step[key].as_str().unwrap_or_default();
    let what = told("what");
    ensure!(!what.is_empty(), "a step without a name: {step}");
    ensure!(step["entry"].as_u64() > Some(0), "no entry: {step}");
    ensure!(!told("author").is_empty(), "no author: {step}");
    let because: Vec<&str> = step["because"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .collect();
    // A command of an operator needs no further reason.
    ensure!(
        !is_daemon(told("author")) || !because.is_empty(),
        "nobody saw a reason: {step}"
    );
    // For a former primary that counts as down, the step names who missed it and its last LAN, or says that it restarted.
    let was_missed = what.contains("counts as down");
    let is_seen = |reason: &&str| {
        let has_any = |texts: [&str; 2]| texts.iter().any(|text| reason.contains(text));
        // The second text of each pair is that of the earlier releases.
        let by_lan = has_any(["got no heartbeat from", "not heard by"]) && reason.contains("LAN");
        let is_dropped = has_any(["no longer stored", "not kept any more"]);
        let is_new_run = reason.contains("daemon of ") && reason.contains(" started");
        // A voter may hear the new run before its start is committed.
        let is_new_run = is_new_run || reason.contains("its start is not committed");
        let is_one_way = reason.contains("got no response from");
        by_lan || is_new_run || is_dropped || is_one_way
    };
    ensure!(
        !was_missed || because.iter().any(is_seen),
        "nobody says when the former primary was heard last: {step}"
    );
    Ok(())
}

/// True when a daemon, and not an operator, is the author of an entry.
pub fn is_daemon(author: &str) -> bool {
    ["server ", "witness "]
        .iter()
        .any(|daemon| author.starts_with(daemon))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn took_over(because: &[&str]) -> Value {
        json!({ "steps": [{
            "what": "s2 took over: s1, which was primary, counts as down",
            "because": because, "entry": 31, "author": "server s2",
        }] })
    }

    #[test]
    fn silence_about_who_heard_whom_is_found() {
        let down = "s1 counts as down: declared by s2 and w, 2 of 3 votes (entry 31)";
        let heard = "s2 got no heartbeat from s1 for 1.9 s on any LAN; last on LAN 1 1.9 s ago";
        verify("one line", &took_over(&[down, heard])).expect("explained");
        let earlier = "s1 not heard by s2 for 1.9 s on any LAN; last on LAN 1 1.9 s ago";
        verify("one line", &took_over(&[down, earlier])).expect("explained");
        let new_run =
            "w has had heartbeats from run 4 of s1 for 2.1 s, but its start is not committed";
        verify("one line", &took_over(&[down, new_run])).expect("explained");
        let error = verify("one line", &took_over(&[down])).expect_err("who heard it?");
        assert!(error.to_string().contains("heard last"), "{error}");
        let error = verify("one line", &took_over(&[])).expect_err("no reason");
        assert!(error.to_string().contains("reason"), "{error}");
    }

    #[test]
    fn more_than_a_screen_and_nothing_at_all_are_found() {
        let long = "x\n".repeat(SCREEN_LINES + 1);
        assert!(verify(&long, &took_over(&["s1 not heard by s2, last on LAN 1"])).is_err());
        assert!(verify("", &json!({ "steps": [] })).is_err());
    }
}
