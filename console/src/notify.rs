//! Notifications: troubles and news become mails, webhooks and commands. `docs/guide/notifications.md` has the rules.
//!
//! `ledger` decides what a channel is told and `sender` which server does it; both are pure. `task` gives them the picture and
//! the time, and carries out what they decide.

mod channel;
mod command;
mod isolation;
mod ledger;
mod mail;
mod message;
mod progress;
mod routes;
mod sender;
mod task;
mod webhook;
mod words;

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::sync::Semaphore;

pub(crate) use routes::routes;
pub(crate) use task::run;

/// Further tests are refused.
const TESTS_MAX: usize = 4;

/// What the task shares with the routes and the metrics.
pub(crate) struct Notifier {
    /// By the names of the channels.
    health: Mutex<BTreeMap<String, Health>>,
    tests: Semaphore,
}

#[derive(Clone, Default)]
struct Health {
    waiting: usize,
    failure: Option<ledger::ChannelFailure>,
    failed_total: u64,
    /// A test has gone through, and the task does not know that yet.
    is_tested: bool,
}

impl Default for Notifier {
    fn default() -> Notifier {
        Notifier {
            health: Mutex::default(),
            tests: Semaphore::new(TESTS_MAX),
        }
    }
}

impl Notifier {
    /// For each channel, how many deliveries of this console have failed.
    pub(crate) fn failed_totals(&self) -> Vec<(String, u64)> {
        self.health
            .lock()
            .iter()
            .map(|(name, health)| (name.clone(), health.failed_total))
            .collect()
    }
}

#[cfg(test)]
mod tests;
