//! The conditions of a module's health, and the states of their evidence.

use crate::console::v1::{EvidenceView, ModuleView};
use crate::peer::v1::{ProbeOutcome, ProbeResult};

/// A module is healthy only while there is fresh evidence for each of these.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Condition {
    /// The application responds.
    Application,
    /// Clients can reach it.
    Clients,
    /// Its data is inside the mirror.
    Data,
    /// The standby could start it.
    Standby,
    /// The copies are equal, and replication keeps up.
    Copies,
    /// A failover would be allowed.
    Failover,
}

impl Condition {
    /// The stable name in the API and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Condition::Application => "application",
            Condition::Clients => "clients",
            Condition::Data => "data",
            Condition::Standby => "standby",
            Condition::Copies => "copies",
            Condition::Failover => "failover",
        }
    }
}

/// Of several results for one condition, the greatest counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum State {
    /// The module has nothing that could be probed.
    NotChecked,
    /// There is fresh evidence.
    Confirmed,
    /// It has failed, and an operator has accepted that.
    Accepted,
    /// The first result is not there yet.
    Pending,
    /// The evidence is missing or too old.
    Unknown,
    /// There is evidence to the contrary.
    Failed,
}

impl State {
    /// The stable name in the API and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            State::NotChecked => "not_checked",
            State::Confirmed => "confirmed",
            State::Accepted => "accepted",
            State::Pending => "pending",
            State::Unknown => "unknown",
            State::Failed => "failed",
        }
    }
}

impl ModuleView {
    /// The evidence for those of `conditions` that are in one of `states`.
    pub fn evidence_in(&self, conditions: &[Condition], states: &[State]) -> Vec<&EvidenceView> {
        let matches = |view: &&EvidenceView| {
            conditions.iter().any(|it| it.name() == view.kind)
                && states.iter().any(|it| it.name() == view.state)
        };
        self.evidence.iter().filter(matches).collect()
    }
}

impl ProbeOutcome {
    /// A result with this outcome.
    pub fn with(self, detail: impl Into<String>) -> ProbeResult {
        ProbeResult {
            outcome: self.into(),
            detail: detail.into(),
        }
    }
}
