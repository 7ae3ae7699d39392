//! A line of the report that is one figure and its goal.

/// Two runs of one build differ by up to a quarter on a shared machine.
const TIMES_EARLIER_MIN: f64 = 0.7;

/// One figure and its goal.
#[derive(Debug, serde::Serialize)]
pub(super) struct CostLine {
    name: String,
    value: f64,
    at_most: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    at_least: Option<f64>,
    #[serde(skip)]
    pub(super) is_regression: bool,
}

impl CostLine {
    pub(super) fn new(
        case: &str,
        unit: &str,
        value: f64,
        at_most: impl Into<Option<f64>>,
    ) -> CostLine {
        CostLine {
            name: format!("{case}: {unit}"),
            value,
            at_most: at_most.into(),
            at_least: None,
            is_regression: false,
        }
    }

    /// A figure of which more is better.
    pub(super) fn share(
        case: &str,
        unit: &str,
        value: f64,
        at_least: impl Into<Option<f64>>,
    ) -> CostLine {
        CostLine {
            at_least: at_least.into(),
            ..CostLine::new(case, unit, value, None)
        }
    }

    /// The speed as a multiple of that of an earlier release.
    pub(super) fn against_earlier(case: &str, ratio: f64) -> CostLine {
        CostLine {
            is_regression: ratio < TIMES_EARLIER_MIN,
            ..CostLine::share(case, "times the earlier release", ratio, TIMES_EARLIER_MIN)
        }
    }

    pub(super) fn without_goal(self) -> CostLine {
        CostLine {
            at_most: None,
            at_least: None,
            ..self
        }
    }

    pub(super) fn is_met(&self) -> bool {
        self.at_most.is_none_or(|most| self.value <= most)
            && self.at_least.is_none_or(|least| self.value >= least)
    }
}

impl std::fmt::Display for CostLine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:<84}{:>8.2}", self.name, self.value)?;
        let mark = if self.is_met() { "met" } else { "MISSED" };
        match (self.at_most, self.at_least) {
            (Some(most), _) => write!(f, " ({mark}: at most {most:.2})"),
            (None, Some(least)) => write!(f, " ({mark}: at least {least:.2})"),
            (None, None) => Ok(()),
        }
    }
}
