//! `testbed explore --model FILE`: the exploration against an independent model of the rules.

use std::io::Write;
use std::path::Path;

use consensus::state::AckMode;

use super::observed::{ModelBounds, compare, violation_in};
use super::{Begin, Bounds, ExplorationCase, ExplorationOutcome, case_for, explore};
use crate::planted::Bug;

/// The bugs that both sides know, by the model's name and by ours.
const BUGS: [(&str, Bug); 5] = [
    ("ackfirst", Bug::AcknowledgeFirst),
    ("pending", Bug::AdditionForgotten),
    ("flag", Bug::AdditionForgottenOverRestart),
    ("regrant", Bug::LeaseWhileDeclared),
    ("stalegrant", Bug::LeaseOnStaleRecord),
];
/// The model's bounds for one fault of the exploration: a crash, a cut, and the declarations of two voters.
const MODEL_BOUNDS: ModelBounds = [1, 1, 1, 2, 4];

/// Moments that only the exploration has. A primary with an unacknowledged write restarted before a voter declared it. In the
/// exploration the other server then leads with both copies on record, and drops the former primary's copy before it answers
/// anything. The model drops that copy at once.
const EXPLAINED: [&str; 2] = ["b ab - 1 0 0", "b ab b 1 0 0"];

/// Runs both sides with each bug, then without a bug within `bounds`. True when they agree.
///
/// # Errors
/// The model can't be run, or nobody reads the output.
pub(super) fn run(
    model: &Path,
    states: usize,
    bounds: Bounds,
    out: &mut impl Write,
) -> anyhow::Result<bool> {
    let mut agree = true;
    for (theirs, bug) in BUGS {
        let there = violation_in(model, MODEL_BOUNDS, theirs)?;
        let here = case_for(bug, states).map(explore);
        let here = match here {
            Some(ExplorationOutcome::Violated { what, .. }) => Some(what),
            Some(ExplorationOutcome::Holds { .. }) | None => None,
        };
        agree &= there.is_some() && here.is_some();
        let told = |found: Option<String>| found.unwrap_or_else(|| "nothing found".to_owned());
        writeln!(out, "{theirs}: the model: {}", told(there))?;
        writeln!(out, "  {}: here: {}", bug.name(), told(here))?;
        out.flush()?;
    }
    let case = ExplorationCase {
        ack: AckMode::Disk,
        begin: Begin::InSync,
        bounds,
        bug: None,
        states_max: states,
    };
    let compared = compare(case, model, MODEL_BOUNDS)?;
    let holds = matches!(compared.outcome, ExplorationOutcome::Holds { .. });
    writeln!(out, "without a bug: here: {:?}", compared.outcome)?;
    writeln!(out, "  the model: {} states", compared.model_states)?;
    writeln!(
        out,
        "  {} kinds of moments here, {} of them not in the model; {} of the model not here",
        compared.kinds,
        compared.here_only.len(),
        compared.model_only.len()
    )?;
    let is_explained = |kind: &String| EXPLAINED.contains(&kind.as_str());
    for kind in &compared.here_only {
        let explained = if is_explained(kind) {
            " (explained)"
        } else {
            ""
        };
        writeln!(out, "    here only: {kind}{explained}")?;
    }
    for kind in &compared.model_only {
        writeln!(out, "    model only: {kind}")?;
    }
    if !compared.model_only.is_empty() {
        writeln!(
            out,
            "not all of the model was seen here: explore more --states or --faults"
        )?;
    }
    let are_same = compared.model_only.is_empty() && compared.here_only.iter().all(is_explained);
    Ok(agree && holds && are_same)
}
