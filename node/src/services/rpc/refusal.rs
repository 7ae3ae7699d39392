//! The refusals that come from the log and the cluster state.

pub use api::refusal::Refusal;
use consensus::state::Rejection;
use consensus::{ProposeError, ReadError};

use super::facts::Facts;

/// The next command on a server that is no longer a member.
pub(super) const REJOIN: &str = "skcli cluster leave --alone    then    skcli cluster join ADDRESS TOKEN --replaces ITS-NAME ...    # `skcli cluster token` on another server prints the address and the token";
pub(super) const NO_MAJORITY: &str = "this server cannot reach a quorum of the voters";

/// The cluster state has rejected a command.
pub(crate) fn rejected(what: &str, rejection: &Rejection) -> Refusal {
    let Facts { kind, fields } = Facts::of_rejection(rejection);
    let refusal = Refusal::not_now(what, rejection.to_string()).kind(&kind);
    fields
        .iter()
        .fold(refusal, |refusal, (name, value)| refusal.field(name, value))
}

/// The refusal after a proposal failed. `what` says what was not done.
pub(crate) fn not_proposed(what: &str, error: &ProposeError) -> Refusal {
    match error {
        ProposeError::Rejected(rejection) => rejected(what, rejection),
        ProposeError::NoLeader { .. } => {
            Refusal::unavailable(what, error.to_string()).next("skcli cluster status")
        }
        ProposeError::Stopped => {
            Refusal::failed(what, error.to_string()).next("journalctl -u sidekick")
        }
        ProposeError::Restricted => crate::services::restriction::refusal(what),
        ProposeError::TimedOut { .. } => {
            Refusal::unavailable(what, format!("{error}; it may still be done"))
                .next("skcli cluster events")
        }
        ProposeError::Removed { .. } => Refusal::not_now(what, error.to_string()).next(REJOIN),
    }
}

/// The refusal after this server could not read the newest state. `what` says what was not done.
pub(crate) fn not_read(what: &str, error: &ReadError) -> Refusal {
    match error {
        ReadError::NoLeader { .. } => {
            Refusal::unavailable(what, error.to_string()).next("skcli cluster status")
        }
        ReadError::Stopped => {
            Refusal::failed(what, error.to_string()).next("journalctl -u sidekick")
        }
        ReadError::Removed { .. } => Refusal::not_now(what, error.to_string()).next(REJOIN),
    }
}

/// The error with all its causes, in one line.
pub(crate) fn chain(error: impl Into<anyhow::Error>) -> String {
    format!("{:#}", error.into())
}

#[cfg(test)]
mod tests {
    use consensus::state::ServerId;

    use super::*;

    /// A removed server was told that there is no leader, and to look at the state of the cluster.
    #[test]
    fn regression_a_removed_server_is_told_how_to_join_again() {
        let by = ServerId(3);
        let refusals = [
            not_proposed("nothing was done", &ProposeError::Removed { by }),
            not_read("nothing was done", &ReadError::Removed { by }),
        ];
        for refusal in refusals {
            assert_eq!(
                tonic::Status::from(refusal.clone()).code(),
                tonic::Code::FailedPrecondition
            );
            assert_eq!(
                refusal.why(),
                "server 3 reports that this server was permanently removed from the cluster"
            );
            assert_eq!(refusal.next_command(), REJOIN);
        }
    }
}
