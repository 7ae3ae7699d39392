//! The status as the result of a monitoring plugin.

use api::alerts::Severity;
use api::console::v1::Overview;

use crate::failure::Failure;

/// Its number is the exit code.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum State {
    Ok,
    Warning,
    Critical,
    Unknown,
}

pub(crate) fn of(overview: &Overview) -> (State, String) {
    let headline = overview.headline.clone().unwrap_or_default();
    let open = Vec::from_iter(overview.troubles.iter().filter(|it| it.is_open));
    let [critical, warnings] = [Severity::Critical, Severity::Warning].map(|severity| {
        open.iter()
            .filter(|it| it.weight == severity.name())
            .count()
    });
    let state = match headline.sign.as_str() {
        sign if sign == "down" || critical > 0 => State::Critical,
        sign if sign == "at_risk" || warnings > 0 => State::Warning,
        "ready" | "off" | "under_way" => State::Ok,
        _ => State::Unknown,
    };
    let mut sentences = Vec::from_iter(headline.sentences.into_iter().map(|it| it.text));
    // The headline omits a resync that takes long.
    let first = open.first().and_then(|it| Some(it.what.clone()?.text));
    sentences.extend(first.filter(|it| !sentences.contains(it)));
    (
        state,
        format!(
            "{} | critical={critical} warnings={warnings}",
            line(state, &sentences.join(". "))
        ),
    )
}

pub(crate) fn of_failure(failure: &Failure) -> (State, String) {
    let lines = Vec::from_iter(
        super::failure(failure)
            .lines()
            .map(|it| it.trim().to_owned()),
    );
    (State::Unknown, line(State::Unknown, &lines.join(", ")))
}

/// A bar would begin the performance data.
fn line(state: State, text: &str) -> String {
    format!(
        "SIDEKICK {} - {}",
        format!("{state:?}").to_uppercase(),
        text.replace(['\n', '|'], " ")
    )
}

#[test]
fn the_text_of_a_script_stays_on_the_line_and_out_of_the_performance_data() {
    assert_eq!(
        line(State::Critical, "a|b=1\nc"),
        "SIDEKICK CRITICAL - a b=1 c"
    );
}
