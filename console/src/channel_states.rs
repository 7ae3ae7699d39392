//! How the channels of notifications are doing: what the task in `notify` shares with the routes and the metrics.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use utoipa::ToSchema;

/// Further tests are refused.
const TESTS_MAX: usize = 4;

/// In memory, on this server alone.
pub(crate) struct ChannelStates {
    /// By the names of the channels.
    pub(crate) health: Mutex<BTreeMap<String, Health>>,
    pub(crate) tests: Semaphore,
}

#[derive(Clone, Default)]
pub(crate) struct Health {
    pub(crate) waiting: usize,
    pub(crate) failure: Option<ChannelFailure>,
    pub(crate) failed_total: u64,
    /// A test has gone through, and the task does not know that yet.
    pub(crate) is_tested: bool,
}

/// The first failed delivery since the last good one.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub(crate) struct ChannelFailure {
    pub since_unix_ms: u64,
    /// The response of the mail server, the webhook or the command.
    pub answer: String,
    /// The server that tried.
    pub server: String,
}

impl Default for ChannelStates {
    fn default() -> ChannelStates {
        ChannelStates {
            health: Mutex::default(),
            tests: Semaphore::new(TESTS_MAX),
        }
    }
}

impl ChannelStates {
    /// For each channel, how many deliveries of this console have failed.
    pub(crate) fn failed_totals(&self) -> Vec<(String, u64)> {
        self.health
            .lock()
            .iter()
            .map(|(name, health)| (name.clone(), health.failed_total))
            .collect()
    }
}
