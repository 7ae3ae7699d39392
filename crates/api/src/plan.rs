//! What a change would do, or has done, as typed lines. The text that `skcli` prints is derived from them.

use std::fmt;

use crate::v1::ChangeReply;
pub use crate::v1::{Plan, PlanLine as Line, PlanLineKind as Kind};

impl Line {
    /// A line of any kind.
    pub fn new(kind: Kind, text: impl Into<String>) -> Line {
        Line {
            kind: kind.into(),
            text: text.into(),
        }
    }

    /// A fact, or something that was done.
    pub fn info(text: impl Into<String>) -> Line {
        Line::new(Kind::Info, text)
    }

    /// Something that the real run would do.
    pub fn step(text: impl Into<String>) -> Line {
        Line::new(Kind::Step, text)
    }

    /// What the change may cost.
    pub fn risk(text: impl Into<String>) -> Line {
        Line::new(Kind::Risk, text)
    }

    /// States that no risk was found. A [`Plan`] with a risk omits it.
    pub fn no_risk() -> Line {
        Line::new(Kind::NoRisk, "")
    }

    /// Something to know that is no risk of this change.
    pub fn notice(text: impl Into<String>) -> Line {
        Line::new(Kind::Notice, text)
    }

    /// A fact with a command that the operator may have to run next.
    pub fn advice(text: impl Into<String>) -> Line {
        Line::new(Kind::Advice, text)
    }

    /// Whether the change may cost data or service.
    pub fn is_risk(&self) -> bool {
        matches!(self.kind(), Kind::Risk | Kind::UnknownRisk)
    }
}

impl From<String> for Line {
    fn from(text: String) -> Line {
        Line::info(text)
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let label = match self.kind() {
            Kind::Info | Kind::Advice | Kind::Difference => "",
            Kind::Step => "would be: ",
            Kind::Risk | Kind::UnknownRisk => "risk: ",
            Kind::NoRisk if self.text.is_empty() => "risk: none seen",
            Kind::NoRisk => "risk: none seen; ",
            Kind::Notice => "notice: ",
            Kind::Command => "to do it: ",
        };
        write!(f, "{label}{}", self.text)
    }
}

/// A plan of one step with one risk.
pub fn simple(step: impl Into<String>, risk: impl Into<String>) -> Plan {
    Plan::from_iter([Line::step(step), Line::risk(risk)])
}

impl Plan {
    /// Appends a line. A risk replaces the statement that there is none, whichever comes first.
    pub fn push(&mut self, line: impl Into<Line>) {
        let line = line.into();
        if line.is_risk() {
            self.lines.retain(|it| it.kind() != Kind::NoRisk);
        }
        if line.kind() != Kind::NoRisk || !self.lines.iter().any(Line::is_risk) {
            self.lines.push(line);
        }
    }

    /// The lines as `skcli` prints them.
    pub fn printed(&self) -> Vec<String> {
        self.lines.iter().map(Line::to_string).collect()
    }
}

impl<L: Into<Line>> Extend<L> for Plan {
    fn extend<I: IntoIterator<Item = L>>(&mut self, lines: I) {
        lines.into_iter().for_each(|line| self.push(line));
    }
}

impl<L: Into<Line>> FromIterator<L> for Plan {
    fn from_iter<I: IntoIterator<Item = L>>(lines: I) -> Plan {
        let mut plan = Plan::default();
        plan.extend(lines);
        plan
    }
}

impl IntoIterator for Plan {
    type Item = Line;
    type IntoIter = std::vec::IntoIter<Line>;

    fn into_iter(self) -> Self::IntoIter {
        self.lines.into_iter()
    }
}

impl ChangeReply {
    /// A reply with the plan in both forms: typed and as printed.
    pub fn new(lines: impl IntoIterator<Item: Into<Line>>, epoch: u64) -> ChangeReply {
        let plan = Plan::from_iter(lines);
        ChangeReply {
            lines: plan.printed(),
            typed: Some(plan),
            epoch,
        }
    }

    /// A reply without lines.
    pub fn empty(epoch: u64) -> ChangeReply {
        ChangeReply::new(Plan::default(), epoch)
    }

    /// Its lines.
    pub fn into_plan(self) -> Plan {
        self.typed.unwrap_or_default()
    }

    /// The same reply with further lines.
    #[must_use]
    pub fn followed_by(self, lines: impl IntoIterator<Item: Into<Line>>) -> ChangeReply {
        let epoch = self.epoch;
        let lines = lines.into_iter().map(Into::into);
        ChangeReply::new(self.into_plan().into_iter().chain(lines), epoch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_with_a_risk_never_says_that_there_is_none() {
        let [step, risk, none] = [Line::step("a"), Line::risk("b"), Line::no_risk()];
        for order in [[&step, &none, &risk], [&step, &risk, &none]] {
            let plan = Plan::from_iter(order.map(Line::clone));
            assert_eq!(plan.printed(), ["would be: a", "risk: b"]);
        }
        let safe = Plan::from_iter([step, none]);
        assert_eq!(safe.printed(), ["would be: a", "risk: none seen"]);
    }

    #[test]
    fn the_text_of_a_line_does_not_change_its_kind() {
        let reply = ChangeReply::new(["risk: the name of a user".to_owned()], 1);
        let plan = reply.followed_by([Line::risk("none seen")]).into_plan();
        let kinds = Vec::from_iter(plan.lines.iter().map(Line::kind));
        assert_eq!(kinds, [Kind::Info, Kind::Risk]);
    }
}
