//! The status as the result of a monitoring plugin.

use api::alerts::{Kind, Severity};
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
    let listed = || overview.troubles.iter().filter(|it| it.accepted.is_none());
    let [critical, warnings] = [Severity::Critical, Severity::Warning]
        .map(|severity| listed().filter(|it| it.weight == severity.name()).count());
    let open = |severity: Severity| listed().find(|it| it.is_open && it.weight == severity.name());
    // No other server takes the clients of a mirror.
    let closed = listed().find(|it| {
        let mut mirrors = overview.modules.iter().filter(|it| it.mode == "mirror");
        it.kind == Kind::PortClosed.name() && mirrors.any(|mirror| mirror.name == it.module)
    });
    // The headline may understate an open alert, such as that of a long resync.
    let (state, alert) = match (
        headline.sign.as_str(),
        open(Severity::Critical).or(closed),
        open(Severity::Warning),
    ) {
        ("down", ..) => (State::Critical, None),
        (_, alert @ Some(_), _) => (State::Critical, alert),
        ("at_risk", ..) => (State::Warning, None),
        (_, _, alert @ Some(_)) => (State::Warning, alert),
        ("ready" | "off" | "under_way", ..) => (State::Ok, None),
        _ => (State::Unknown, None),
    };
    let mut sentences = Vec::from_iter(headline.sentences.into_iter().map(|it| it.text));
    let alert = alert.and_then(|it| Some(it.what.clone()?.text));
    sentences.extend(alert.filter(|it| !sentences.contains(it)));
    (
        state,
        format!(
            "{} | critical={critical} warnings={warnings}",
            line(state, &sentences.join(". "))
        ),
    )
}

pub(crate) fn of_failure(failure: &Failure) -> (State, String) {
    let text = format!("{failure}: {}", failure.why());
    (
        State::Unknown,
        line(State::Unknown, text.trim_end_matches(": ")),
    )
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
fn regression_a_closed_port_is_critical_unless_other_servers_have_it() {
    use api::console::v1::{Headline, ModuleView, Trouble};
    for (mode, expected) in [("mirror", State::Critical), ("farm", State::Warning)] {
        let overview = Overview {
            headline: Some(Headline {
                sign: "at_risk".to_owned(),
                ..Headline::default()
            }),
            modules: vec![ModuleView {
                name: "shop".to_owned(),
                mode: mode.to_owned(),
                ..ModuleView::default()
            }],
            troubles: vec![Trouble {
                kind: "port_closed".to_owned(),
                weight: "warning".to_owned(),
                module: "shop".to_owned(),
                ..Trouble::default()
            }],
            ..Overview::default()
        };
        assert_eq!(of(&overview).0, expected, "{mode}");
    }
}

#[test]
fn the_text_of_a_script_stays_on_the_line_and_out_of_the_performance_data() {
    assert_eq!(
        line(State::Critical, "a|b=1\nc"),
        "SIDEKICK CRITICAL - a b=1 c"
    );
}
