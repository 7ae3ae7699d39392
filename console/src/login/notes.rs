//! Logins, good and refused, go into the journal and into the history of the daemon.
//!
//! A flood must not push the rest out of the history. So only some are noted each minute, and one line counts the others.

use crate::daemon::{Daemon, answer};
use crate::problem::cut;
use crate::quota::client_of;
use api::console::v1::Login;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;

const PERIOD: Duration = Duration::from_secs(60);
/// In a period: the refusals of one address, or the logins of one person.
const NOTES_OF_SOURCE_MAX: u32 = 20;
/// In a period. Good logins are noted beyond it.
const REFUSALS_MAX: u32 = 100;
/// They wait for the daemon. Further ones are in the journal only.
const WAITING_MAX: usize = 256;
const RETRY_AFTER: Duration = Duration::from_secs(1);
const NAME_CHARS_MAX: usize = 61;
const REFUSAL_CHARS_MAX: usize = 200;

#[derive(Clone)]
pub(crate) struct LoginNotes {
    waiting: mpsc::Sender<Login>,
    budget: Arc<Mutex<Budget>>,
    refused: Arc<AtomicU64>,
}

impl LoginNotes {
    pub(crate) fn start(daemon: Daemon) -> LoginNotes {
        let (waiting, logins) = mpsc::channel(WAITING_MAX);
        let notes = LoginNotes {
            waiting,
            budget: Arc::default(),
            refused: Arc::default(),
        };
        tokio::spawn(deliver(daemon, logins));
        tokio::spawn(notes.clone().end_periods());
        notes
    }

    pub(crate) fn admitted(&self, name: &str, address: IpAddr) {
        self.note(name, address, "");
    }

    pub(crate) fn refused(&self, name: &str, address: IpAddr, why: &str) {
        self.refused.fetch_add(1, Ordering::Relaxed);
        self.note(name, address, why);
    }

    /// Since the console started.
    pub(crate) fn refused_total(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }

    fn note(&self, name: &str, address: IpAddr, refusal: &str) {
        let login = Login {
            name: cut(name, NAME_CHARS_MAX),
            address: address.to_string(),
            refusal: cut(refusal, REFUSAL_CHARS_MAX),
        };
        if self.budget.lock().admits(&login) {
            self.write(login);
        }
    }

    fn write(&self, login: Login) {
        let Login {
            name,
            address,
            refusal,
        } = &login;
        // The quotes of `?` also escape line ends and terminal codes.
        match refusal.as_str() {
            "" => tracing::info!(%address, ?name, "login"),
            why => tracing::info!(%address, ?name, ?why, "login refused"),
        }
        if self.waiting.try_send(login).is_err() {
            tracing::warn!(
                "this login is not recorded in the history, because the daemon does not respond"
            );
        }
    }

    async fn end_periods(self) {
        loop {
            tokio::time::sleep(PERIOD).await;
            let ended = std::mem::take(&mut *self.budget.lock());
            if let Some(summary) = ended.summary() {
                self.write(summary);
            }
        }
    }
}

async fn deliver(daemon: Daemon, mut logins: mpsc::Receiver<Login>) {
    while let Some(login) = logins.recv().await {
        while let Err(problem) = answer(daemon.observer().note_login(login.clone())).await {
            if problem.status != 503 {
                tracing::warn!("a login is not recorded in the history: {problem}");
                break;
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }
}

/// The notes of one period.
#[derive(Default)]
struct Budget {
    noted: HashMap<String, u32>,
    refusals: u32,
    skipped: u64,
    last_skipped_from: String,
}

impl Budget {
    fn admits(&mut self, login: &Login) -> bool {
        let is_refusal = !login.refusal.is_empty();
        let source = if is_refusal {
            login.address.parse().map_or_else(
                |_| login.address.clone(),
                |address| client_of(address).to_string(),
            )
        } else {
            login.name.clone()
        };
        let noted = self.noted.get(&source).copied().unwrap_or(0);
        if noted >= NOTES_OF_SOURCE_MAX || is_refusal && self.refusals >= REFUSALS_MAX {
            self.skipped += 1;
            self.last_skipped_from.clone_from(&login.address);
            return false;
        }
        self.noted.insert(source, noted + 1);
        self.refusals += u32::from(is_refusal);
        true
    }

    fn summary(self) -> Option<Login> {
        (self.skipped > 0).then(|| Login {
            name: String::new(),
            refusal: format!(
                "{} more attempts within a minute are not listed; the last came from this address",
                self.skipped
            ),
            address: self.last_skipped_from,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_counted_and_hides_no_good_login() {
        let login = |host: u32, refusal: &str| Login {
            name: "marie".into(),
            address: host.to_string(),
            refusal: refusal.into(),
        };
        let mut budget = Budget::default();
        assert_eq!(
            (0..1000)
                .filter(|_| budget.admits(&login(0, "wrong")))
                .count(),
            20
        );
        assert_eq!(
            (1..=1000)
                .filter(|host| budget.admits(&login(*host, "wrong")))
                .count(),
            80
        );
        assert!(budget.admits(&login(0, "")));
        assert!(budget.summary().unwrap().refusal.starts_with("1900 more"));
    }
}
