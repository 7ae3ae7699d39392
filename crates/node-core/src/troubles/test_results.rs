//! The results of verifications and drills. They are in the cluster state, so that a fault outlasts the server that has found it.

use api::peer::v1::{ModuleTestResults, TestResults};
use consensus::state::ClusterState;
use prost::Message as _;

/// The name of their document.
pub const TEST_RESULTS: &str = "test-results";

/// The results of all modules.
pub fn test_results(state: &ClusterState) -> Vec<ModuleTestResults> {
    let document = state.documents.get(TEST_RESULTS);
    let decoded = document.and_then(|it| TestResults::decode(it.content.as_slice()).ok());
    decoded.unwrap_or_default().modules
}

/// The results of one installation of a module.
pub fn test_results_of(state: &ClusterState, installation: u64) -> ModuleTestResults {
    let found = test_results(state)
        .into_iter()
        .find(|it| it.installation == installation);
    ModuleTestResults {
        installation,
        ..found.unwrap_or_default()
    }
}
